//! The leader's rules: verdicts, gates, fencing limits and the choice of a spare.

pub(crate) mod absent_guard;
pub(crate) mod gates;
pub(crate) mod holder_contacts;
pub(crate) mod judge;
pub(crate) mod leader_state;
pub(crate) mod lease_clock;
pub(crate) mod limits;
pub(crate) mod outlet_checks;
pub(crate) mod placement;
pub(crate) mod quorum;
pub(crate) mod testers;
