//! Detail views, each of a single object.

mod failover;
mod instance;
mod local;
mod node;
mod policy;
mod view;

pub(crate) use failover::failover;
pub(crate) use instance::instance;
pub(crate) use local::{bundle, context};
pub(crate) use node::{node, power};
pub(crate) use policy::{effective_policy, policy, policy_history};
