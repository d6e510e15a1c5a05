//! When a member abstains because it suspects its own connectivity, and when that ends.
//!
//! An abstaining member casts no vote, so permanently silent nodes must not prolong the abstention: no node would ever be judged again.
//! Nodes that are judged failed are expected to be silent. Silent spares can start an abstention but cannot prolong it, because operators
//! power spares off. An abstention is prolonged only while most active nodes are silent, until they are back or an operator acts.

use crate::model::{RETURN_TIME, Verdict};
use std::collections::BTreeMap;
use vocabulary::{Abstention, Mono, NodeId};

/// A member abstains when more than half of its nodes, and at least this many, are silent. Lower: two nodes that die together make a
/// small cluster abstain. Higher: a member that lost its network reports nodes as dead.
const ABSTAIN_SILENT_MIN: u32 = 3;

/// Whether this member receives heartbeats from a node that should be alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    ActiveAlive,
    ActiveSilent,
    SpareAlive,
    SpareSilent,
    /// Silent, and judged failed.
    Failed,
}

impl Liveness {
    /// Classifies a node. Returns `None` if no member has ever seen the node, because its silence says nothing about this member's
    /// connectivity. If the argument of `is_silent` is true, a node that this member has never seen counts as silent too.
    pub(crate) fn of(is_spare: bool, verdict: &Verdict, is_silent: impl Fn(bool) -> bool) -> Option<Self> {
        Some(match (is_spare, is_silent(true)) {
            (_, true) if *verdict == Verdict::Unknown && !is_silent(false) => return None,
            (_, true) if matches!(verdict, Verdict::Failed(_)) => Liveness::Failed,
            (false, false) => Liveness::ActiveAlive,
            (false, true) => Liveness::ActiveSilent,
            (true, false) => Liveness::SpareAlive,
            (true, true) => Liveness::SpareSilent,
        })
    }
}

/// The number of nodes with each `Liveness`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LivenessCounts {
    active_alive: u32,
    active_silent: u32,
    spare_alive: u32,
    spare_silent: u32,
    failed: u32,
}

impl LivenessCounts {
    pub(crate) fn count_mut(&mut self, liveness: Liveness) -> &mut u32 {
        match liveness {
            Liveness::ActiveAlive => &mut self.active_alive,
            Liveness::ActiveSilent => &mut self.active_silent,
            Liveness::SpareAlive => &mut self.spare_alive,
            Liveness::SpareSilent => &mut self.spare_silent,
            Liveness::Failed => &mut self.failed,
        }
    }
}

/// Each node's liveness, with incrementally updated counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct LivenessTable {
    nodes: BTreeMap<NodeId, Liveness>,
    counts: LivenessCounts,
}

impl LivenessTable {
    pub(crate) fn set(&mut self, node: &NodeId, liveness: Option<Liveness>) {
        if let Some(old) = self.nodes.remove(node) {
            *self.counts.count_mut(old) -= 1;
        }
        if let Some(new) = liveness {
            self.nodes.insert(node.clone(), new);
            *self.counts.count_mut(new) += 1;
        }
    }

    pub(crate) fn get(&self, node: &NodeId) -> Option<Liveness> {
        self.nodes.get(node).copied()
    }

    pub(crate) fn counts(&self) -> LivenessCounts {
        self.counts
    }
}

/// Whether losing this many nodes at once makes a member abstain.
pub(crate) fn is_mass_silence(silent: u32, watched: u32) -> bool {
    silent >= mass_silence_min(watched)
}

pub(crate) fn mass_silence_min(watched: u32) -> u32 {
    (watched / 2 + 1).max(ABSTAIN_SILENT_MIN)
}

/// True if so many voters abstain that the rest are not a majority.
pub(crate) fn prevents_verdicts(abstaining: usize, voters: usize) -> bool {
    abstaining > 0 && abstaining * 2 >= voters
}

/// Tracks a member's abstention because of mass silence.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MassSilence {
    /// When the abstention ends unless it is prolonged; `None` if the member is not abstaining.
    until: Option<Mono>,
    /// Whether most nodes were silent at the last update. One period of silence starts only one abstention.
    is_ongoing: bool,
}

impl MassSilence {
    /// Returns the numbers of silent and watched nodes if one more silent active node would cause a lasting abstention.
    pub(crate) fn after_one_more(mut self, mut counts: LivenessCounts, now: Mono) -> Option<(u32, u32)> {
        counts.active_alive = counts.active_alive.checked_sub(1)?;
        counts.active_silent += 1;
        self.abstention(counts, now);
        let Abstention::MostNodesSilent { silent, watched } = self.abstention(counts, now + RETURN_TIME)?
        else {
            return None;
        };
        Some((silent, watched))
    }

    /// Updates the state, and returns the member's current abstention, if any.
    pub(crate) fn abstention(&mut self, counts: LivenessCounts, now: Mono) -> Option<Abstention> {
        let alive = counts.active_alive + counts.spare_alive;
        let unexplained = counts.active_silent + counts.spare_silent;
        let silent = unexplained + counts.failed;
        // A running abstention ends only when most nodes are alive, even if a fence brings the silent count below the minimum.
        let most = unexplained > alive && (self.until.is_some() || silent >= ABSTAIN_SILENT_MIN);
        let begins = !self.is_ongoing && self.until.is_none();
        let is_cut_off = alive == 0 || counts.active_silent > counts.active_alive;
        if most && (begins || is_cut_off) {
            self.until = Some(now + RETURN_TIME);
        }
        self.is_ongoing = most;
        self.until = self.until.filter(|until| silent > 0 && now < *until);
        let watched = silent + alive;
        self.until.map(|_| match most {
            true => Abstention::MostNodesSilent { silent, watched },
            false => Abstention::NotAllBack { silent, watched },
        })
    }
}
