//! Lookups that cannot fail, because `apply` keeps the state consistent.
//!
//! If one fails all the same, that is a bug. A debug build panics, so every test notices. A release counts it and leaves that one object
//! alone: all members have the same state, so a panic would stop the whole cluster. No decision reads the count.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

static COUNT: AtomicU64 = AtomicU64::new(0);
static FIRST: OnceLock<&str> = OnceLock::new();

/// How often this process has found an invariant broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenInvariants {
    pub count: u64,
    /// What should have held the first time.
    pub first: &'static str,
}

impl BrokenInvariants {
    pub fn so_far() -> Option<BrokenInvariants> {
        Some(BrokenInvariants { first: FIRST.get()?, count: COUNT.load(Ordering::Relaxed) })
    }
}

/// Returns `found`. `statement` says why it must be `Some`.
#[track_caller]
pub(crate) fn invariant<T>(found: Option<T>, statement: &'static str) -> Option<T> {
    if found.is_none() {
        record_broken(statement);
    }
    found
}

#[cold]
#[track_caller]
fn record_broken(statement: &'static str) {
    COUNT.fetch_add(1, Ordering::Relaxed);
    FIRST.get_or_init(|| statement);

    #[cfg(invariants_panic)]
    {
        unreachable!("broken invariant: {statement}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_invariant_is_counted_and_panics_in_a_debug_build() {
        assert_eq!(invariant(Some(1), "it is there"), Some(1));
        assert_eq!(BrokenInvariants::so_far(), None);

        let result = std::panic::catch_unwind(|| invariant(None::<u8>, "it is there"));
        assert_eq!(result.is_err(), cfg!(invariants_panic));
        assert_eq!(BrokenInvariants::so_far(), Some(BrokenInvariants { count: 1, first: "it is there" }));
    }
}
