//! Reports nodes together that have fallen silent together.
//!
//! A member that has lost its network abstains once most nodes are reported silent. A node with a shorter `suspect_after` than most would
//! be fenced before that. Spares have the default policy, so one instance under `quick` is enough for this.

use super::{WatchPhase, WatchRecord};
use crate::detect::abstention::mass_silence_min;
use vocabulary::{Millis, Mono};

/// An overdue node does not wait for others that need longer than this. It must cover the default `suspect_after`. Higher: nodes with rare
/// heartbeats or probes look unheard, and delay a single failure for longer.
pub(super) const WAIT_MAX: Millis = Millis::secs(3);

/// If most nodes have fallen silent together with the overdue ones: when enough of them will be overdue for the member to abstain.
pub(super) fn common_deadline(records: &[WatchRecord], overdue: &[u32]) -> Option<Mono> {
    let overdue = overdue.iter().filter_map(|slot| records.get(*slot as usize));
    let overdue = overdue.filter(|it| it.phase == WatchPhase::Alive);

    // The network may have failed up to one interval after a node's last heartbeat, and `suspect_after` covers at least two.
    let lost_after = overdue.clone().map(|it| it.at).min()?;
    let lost_before = overdue.map(|it| it.at + Millis(u64::from(it.suspect_after_ms / 2))).max()?;

    let was_alive = |it: &&WatchRecord| {
        it.phase.has_heartbeat() && it.down_report.is_none() && it.deadline() > lost_after
    };
    let watched = records.iter().filter(was_alive);
    let unheard = watched.clone().filter(|it| it.at <= lost_before);

    let mut deadlines = Vec::from_iter(unheard.map(WatchRecord::deadline));
    deadlines.sort_unstable();

    let needed = mass_silence_min(u32::try_from(watched.count()).ok()?) as usize;
    deadlines.get(needed - 1).copied()
}
