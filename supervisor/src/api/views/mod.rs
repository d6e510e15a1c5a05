//! Builds responses from the committed state and the leader's view.

pub(crate) mod assessment;
pub mod compare;
pub(crate) mod diff;
pub mod explain;
pub mod facts;
pub(crate) mod member_issues;
pub(crate) mod owner;
