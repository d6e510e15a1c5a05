//! This member's observations: watch table changes and probe results, combined into one observation per node. This module never compares
//! members or decides anything.

use crate::detect::abstention::Liveness;
use crate::detect::outages::{Hearing, Silence};
use crate::detect::watch::WatchChange;
use crate::state::{NodeRecord, NodeState};
use crate::util::schedule::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// Pause between rounds of probes to a silent node. These probes detect when a degraded node dies.
pub(crate) const REPROBE_AFTER: Millis = Millis(1000);

/// One member's observations of all nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observations {
    nodes: BTreeMap<NodeId, LocalObservation>,
    pub(crate) probe_faults: ProbeFaults,
    /// Nodes that were seen alive and have fallen silent without a notice.
    pub(crate) fallen_silent: BTreeSet<NodeId>,
    /// Spares that have answered no probe since an active node fell silent (`engine/spare_probes.rs`).
    pub(crate) unconfirmed: BTreeSet<NodeId>,
    /// When each node's observation may next change.
    changes: Schedule,
    probes: Schedule,
}

/// One member's observation state for one node.
#[derive(Clone, Debug)]
pub(crate) struct LocalObservation {
    state: ObservedState,
    probe: ProbeResult,
    /// Since when no probe has been usable, within the current silence.
    unusable_since: Option<Mono>,
    /// When a probe last got a reply or the holder was heard, within the current silence.
    alive_at: Option<Mono>,
    /// A probe has got no reply within the current silence.
    was_lost: bool,
    /// The current silence began with the node's notice of a shutdown, so it says nothing about this member's network.
    is_announced: bool,
    /// The node has a new watch, which has reported nothing yet.
    is_renamed: bool,
}

#[derive(Clone, Debug)]
enum ObservedState {
    Alive { epoch: Epoch, write_stale: Option<Millis>, few_paths: Option<FewPaths> },
    Silent { since: Mono, never: bool },
    ReportedDown { report: DownReport, silent_since: Option<Mono> },
}

impl LocalObservation {
    /// The state of a node that has not been seen yet.
    pub(crate) fn new(has_probe: bool, now: Mono) -> Self {
        let probe = if has_probe { ProbeResult::Pending } else { ProbeResult::NoProbe };
        LocalObservation {
            state: ObservedState::Silent { since: now, never: true },
            probe,
            unusable_since: None,
            alive_at: None,
            was_lost: false,
            is_announced: false,
            is_renamed: false,
        }
    }

    /// Applies a watch table change. Returns true if the node must be probed now.
    pub(crate) fn change(&mut self, change: &WatchChange, has_probe: bool) -> bool {
        let was_renamed = std::mem::take(&mut self.is_renamed);

        match (change, &mut self.state) {
            (WatchChange::Alive { epoch, .. }, state) => {
                *state = ObservedState::Alive { epoch: *epoch, write_stale: None, few_paths: None };
            }
            (WatchChange::WriteStale { age }, ObservedState::Alive { write_stale, .. }) => {
                *write_stale = Some(*age);
            }
            (WatchChange::WriteFresh, ObservedState::Alive { write_stale, .. }) => *write_stale = None,
            (WatchChange::PathsFew(few), ObservedState::Alive { few_paths, .. }) => *few_paths = Some(*few),
            (WatchChange::PathsEnough, ObservedState::Alive { few_paths, .. }) => *few_paths = None,
            (
                WatchChange::WriteStale { .. }
                | WatchChange::WriteFresh
                | WatchChange::PathsFew(_)
                | WatchChange::PathsEnough,
                ObservedState::Silent { .. } | ObservedState::ReportedDown { .. },
            ) => {}
            // Silence is expected after a down report.
            (WatchChange::Silent { since }, ObservedState::ReportedDown { silent_since, .. }) => {
                *silent_since = Some(*since);
            }
            (
                WatchChange::Silent { since },
                state @ (ObservedState::Alive { .. } | ObservedState::Silent { .. }),
            ) => {
                *state = ObservedState::Silent { since: *since, never: false };
            }
            // Only the watch is new. This member has listened to the node all the time.
            (WatchChange::NeverSeen { since }, state @ ObservedState::Alive { .. }) if was_renamed => {
                *state = ObservedState::Silent { since: *since, never: false };
            }
            (WatchChange::NeverSeen { .. }, _) if was_renamed => return false,
            (WatchChange::NeverSeen { since }, state) => {
                *state = ObservedState::Silent { since: *since, never: true }
            }
            (WatchChange::DownReport(report), state) => {
                *state = ObservedState::ReportedDown { report: *report, silent_since: None };
            }
        }
        let silent = matches!(self.state, ObservedState::Silent { .. });
        if silent {
            self.probe = if has_probe { ProbeResult::Pending } else { ProbeResult::NoProbe };
            self.unusable_since = None;
            self.alive_at = None;
            self.was_lost = false;
            self.is_announced = false;
        }
        silent && has_probe
    }

    pub(crate) fn record_probe(&mut self, replied: Option<bool>) {
        self.was_lost |= replied == Some(false);
        self.probe = match replied {
            Some(true) => ProbeResult::Replied,
            Some(false) => ProbeResult::NoReply,
            None => ProbeResult::Pending,
        };
    }

    /// True if the node is silent. A node that this member has never seen counts as silent only if other members have seen it (`known`).
    pub(crate) fn is_silent(&self, known: bool) -> bool {
        matches!(self.state, ObservedState::Silent { never, .. } if known || !never)
    }

    /// The observation that is reported to the other members.
    pub(crate) fn observation(&self, now: Mono) -> Observation {
        match &self.state {
            ObservedState::Alive { epoch, write_stale, few_paths } => {
                Observation::Alive { epoch: *epoch, write_stale: *write_stale, few_paths: *few_paths }
            }
            ObservedState::Silent { since, never } => {
                let lasting = coarse(now.since(*since));
                Observation::Silent { lasting, never: *never, probe: self.probe }
            }
            ObservedState::ReportedDown { report, .. } => Observation::ReportedDown(*report),
        }
    }
}

impl Observations {
    /// Applies a watch table change. Returns true if the node must be probed now.
    pub(crate) fn change(&mut self, node: &NodeId, change: &WatchChange, has_probe: bool, now: Mono) -> bool {
        let local = self.nodes.entry(node.clone()).or_insert_with(|| LocalObservation::new(has_probe, now));
        self.probe_faults.nodes.remove(node);
        let needs_probe = local.change(change, has_probe);
        let is_probed = has_probe && local.is_silent(true);
        match local.is_silent(false) {
            true => self.fallen_silent.insert(node.clone()),
            false => self.fallen_silent.remove(node),
        };
        self.changes.set(node, Some(now));
        self.probes.set(node, is_probed.then(|| now + REPROBE_AFTER));
        needs_probe
    }

    /// Records a probe result. If the probe stays unusable for `without_after`, the node is judged without it.
    pub(crate) fn record_probe(
        &mut self,
        node: &NodeId,
        replied: Result<bool, ProbeFault>,
        without_after: Option<Millis>,
        now: Mono,
    ) {
        if replied == Ok(true) {
            self.unconfirmed.remove(node);
        }

        let Some(local) = self.nodes.get_mut(node).filter(|local| local.is_silent(true)) else { return };
        local.record_probe(replied.ok());
        if replied == Ok(true) {
            local.alive_at = Some(now);
        }

        // Count from when the probe became unusable: a lost route is not the node's fault.
        local.unusable_since = without_after.map(|_| local.unusable_since.unwrap_or(now));
        if local.unusable_since.zip(without_after).is_some_and(|(since, after)| now.since(since) >= after) {
            local.probe = ProbeResult::NoProbe;
        }
        match replied {
            Ok(_) => self.probe_faults.nodes.remove(node),
            Err(fault) => self.probe_faults.nodes.insert(node.clone(), fault),
        };
        self.changes.set(node, Some(now));
        self.probes.set(node, Some(now + REPROBE_AFTER));
    }

    /// Records that a node without heartbeats still lived at `at`.
    pub(crate) fn record_sign_of_life(&mut self, node: &NodeId, at: Mono) {
        if let Some(local) = self.nodes.get_mut(node) {
            local.alive_at = local.alive_at.max(Some(at));
        }
    }

    /// If the node's notice of a shutdown is older than `after`, the node becomes silent like any other. Returns true if it must be probed now.
    pub(crate) fn expire_shutdown_notice(
        &mut self,
        node: &NodeId,
        after: Millis,
        has_probe: bool,
        now: Mono,
    ) -> bool {
        let Some(local) = self.nodes.get_mut(node) else { return false };
        let ObservedState::ReportedDown { report: DownReport::Shutdown, silent_since: Some(since) } =
            local.state
        else {
            return false;
        };
        if now.since(since) < after {
            return false;
        }

        local.state = ObservedState::Silent { since, never: false };
        let needs_probe = self.change(node, &WatchChange::Silent { since }, has_probe, now);
        self.nodes.entry(node.clone()).and_modify(|local| local.is_announced = true);
        self.fallen_silent.remove(node);
        needs_probe
    }

    /// The silent nodes that are due for another probe.
    pub(crate) fn due_probes(&mut self, now: Mono) -> Vec<NodeId> {
        let nodes = self.probes.take_due(now);
        for node in &nodes {
            self.probes.set(node, Some(now + REPROBE_AFTER));
        }
        nodes
    }

    /// Keeps what this member has seen of a node under its new name.
    pub(crate) fn rename(&mut self, old: &NodeId, new: &NodeId, now: Mono) {
        let Some(local) = self.nodes.remove(old) else { return };

        if self.fallen_silent.remove(old) {
            self.fallen_silent.insert(new.clone());
        }
        self.nodes.insert(new.clone(), LocalObservation { is_renamed: true, ..local });
        self.changes.set(new, Some(now));
    }

    /// Forgets a node that is no longer watched.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
        self.fallen_silent.remove(node);
        self.unconfirmed.remove(node);
        self.changes.set(node, Some(Mono(0)));
        self.probes.set(node, None);
        self.probe_faults.nodes.remove(node);
    }

    /// The node's current epoch, if it is alive.
    pub(crate) fn alive_epoch(&self, node: &NodeId) -> Option<Epoch> {
        match self.nodes.get(node).map(|local| &local.state) {
            Some(ObservedState::Alive { epoch, .. }) => Some(*epoch),
            Some(ObservedState::Silent { .. } | ObservedState::ReportedDown { .. }) | None => None,
        }
    }

    /// For how long the node has been silent; 0 if it is not.
    pub(crate) fn silent_for(&self, node: &NodeId, now: Mono) -> Millis {
        match self.nodes.get(node).map(|local| &local.state) {
            Some(ObservedState::Silent { since, .. }) => now.since(*since),
            Some(ObservedState::Alive { .. } | ObservedState::ReportedDown { .. }) | None => Millis(0),
        }
    }

    /// Like `silent_for`, but also after a down report. `None` if this member has never heard the node.
    pub(crate) fn unheard_for(&self, node: &NodeId, now: Mono) -> Option<Millis> {
        match self.nodes.get(node)?.state {
            ObservedState::Alive { .. } => Some(Millis(0)),
            ObservedState::Silent { since, never } => (!never).then(|| now.since(since)),
            ObservedState::ReportedDown { silent_since, .. } => Some(now.since(silent_since.unwrap_or(now))),
        }
    }

    /// Whether a node that should be alive is heard. A node is lost only once it answers no probe either.
    pub(crate) fn hearing(&self, node: &NodeId) -> Hearing {
        let Some(local) = self.nodes.get(node) else { return Hearing::NotMissed };

        match (&local.state, local.alive_at) {
            (ObservedState::Alive { .. }, _) => Hearing::Heard,
            // Its machine may run on, and be lost in an outage like any other.
            (
                ObservedState::ReportedDown { report: DownReport::Shutdown, silent_since: Some(since) },
                alive_at,
            ) => {
                let last_sign_of_life = alive_at.unwrap_or(*since).max(*since);
                Hearing::Silent(Silence { is_announced: true, ..Silence::since(last_sign_of_life) })
            }
            (ObservedState::ReportedDown { .. }, _) => Hearing::NotMissed,
            (ObservedState::Silent { .. }, _) if local.probe == ProbeResult::Replied => {
                if local.was_lost {
                    Hearing::Heard
                } else {
                    Hearing::NotMissed
                }
            }
            (ObservedState::Silent { .. }, Some(since)) => Hearing::Silent(Silence::since(since)),
            (ObservedState::Silent { since, never }, None) => {
                Hearing::Silent(Silence { is_from_start: *never, ..Silence::since(*since) })
            }
        }
    }

    /// True if the node was seen alive and has fallen silent without a notice.
    pub(crate) fn fell_silent(&self, node: &NodeId) -> bool {
        self.fallen_silent.contains(node)
    }

    /// The liveness of a node that should be alive. A node that only other members have seen counts as silent.
    pub(crate) fn witness(&self, record: &NodeRecord) -> Option<Liveness> {
        let local = self.nodes.get(&record.node.name);
        let is_silent = |known| local.is_some_and(|local| local.is_silent(known) && !local.is_announced);
        Liveness::of(record.state == NodeState::Spare, &record.verdict, is_silent)
    }

    /// The observation that is reported to the other members.
    pub(crate) fn of(&self, node: &NodeId, now: Mono) -> Option<Observation> {
        self.nodes.get(node).map(|local| local.observation(now))
    }

    /// The nodes whose observation may have changed since the last call, through an event or a longer silence.
    pub(crate) fn take_changed(&mut self, now: Mono) -> Vec<NodeId> {
        let nodes = self.changes.take_due(now);
        for node in &nodes {
            if let Some(LocalObservation { state: ObservedState::Silent { since, .. }, .. }) =
                self.nodes.get(node)
            {
                let lasting = now.since(*since);
                self.changes.set(node, Some(*since + coarse(lasting) + Millis(granularity(lasting))));
            }
        }
        nodes
    }
}

/// Rounds a silence down, more coarsely as it grows, so that reports do not change all the time.
fn coarse(length: Millis) -> Millis {
    Millis(length.0 / granularity(length) * granularity(length))
}

fn granularity(length: Millis) -> u64 {
    match length.0 {
        0..2_000 => 100,
        2_000..60_000 => 1_000,
        _ => 60_000,
    }
}
