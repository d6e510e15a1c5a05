//! Keeps work that grows with the cluster from filling the loop: the more there is of it, the less often it is done.

use vocabulary::Millis;

/// Work on up to this many items is not paced. Lower: small failures are handled later. Higher: each input can cost more.
const UNPACED_MAX: usize = 100;
/// Items for each millisecond of pause. One takes a few microseconds, so paced work takes about a tenth of a core.
const ITEMS_PER_MS: usize = 25;

/// The pause after work on this many nodes.
pub(crate) fn pause_after(items: usize) -> Millis {
    Millis((items.saturating_sub(UNPACED_MAX) / ITEMS_PER_MS) as u64)
}
