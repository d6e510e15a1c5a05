//! Times are [`Millis`] since the node's boot, which stay comparable across restarts of the holder.

use vocabulary::Millis;

/// Interval between rounds. Higher: a failed unit or a deleted address is noticed later.
pub const TICK: Millis = Millis::secs(1);

pub(crate) fn has_lasted(since: Millis, length: Millis, now: Millis) -> bool {
    now.0.saturating_sub(since.0) >= length.0
}

pub(crate) fn after(start: Millis, length: Millis) -> Millis {
    Millis(start.0.saturating_add(length.0))
}
