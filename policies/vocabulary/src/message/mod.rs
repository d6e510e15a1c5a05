//! What members, agents and devices report to each other.

pub(crate) mod booting;
pub(crate) mod check;
pub(crate) mod comparison;
pub(crate) mod dependency;
pub(crate) mod disk;
pub(crate) mod fence_check;
pub(crate) mod hello;
pub(crate) mod holder;
pub(crate) mod holder_version;
pub(crate) mod initiators;
pub(crate) mod reachability;
pub(crate) mod replica;
pub(crate) mod reservation;
pub(crate) mod service_part;
pub(crate) mod signed_assignment;
pub(crate) mod used_elsewhere;
