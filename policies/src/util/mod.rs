//! Containers and helpers that know nothing about failover.

pub mod flatten;
pub(crate) mod invariant;
pub(crate) mod pace;
pub mod periodic;
pub mod records;
pub mod schedule;
pub mod text;
pub(crate) mod values;
