//! Containers and helpers that know nothing about failover.

pub mod flatten;
pub(crate) mod invariant;
pub(crate) mod pace;
pub mod periodic;
pub mod records;
pub mod schedule;
pub mod text;
pub(crate) mod values;

/// A number of things, as limits and messages hold it.
pub(crate) fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
