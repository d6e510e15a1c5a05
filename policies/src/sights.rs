//! What this member sees: changes of the watch table and answers of kernels, folded into one sight a node.
//! Never compares members and never decides.

use crate::doubt::Witness;
use crate::schedule::Schedule;
use crate::state::{NodeRecord, NodeState};
use crate::watch::Change;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::words::*;
use vocabulary::{FewPaths, Kernel, LastGasp, ProbeFault, ProbeFaults, Sight};

/// Pause between two rounds of questions to a silent node's kernel; finds the end of a gray node.
pub(crate) const ASK_AGAIN_AFTER: Millis = Millis(1000);

/// One member's eyes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sights {
    nodes: BTreeMap<NodeId, Local>,
    pub(crate) probe_faults: ProbeFaults,
    /// Nodes that were heard once and are silent.
    pub(crate) fallen_silent: BTreeSet<NodeId>,
    /// When a node's sight may next differ from the one that was taken.
    changes: Schedule,
    probes: Schedule,
}

/// One member's eye on one node.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    last: Last,
    kernel: Kernel,
    /// Since when, in this silence, no probe can be used.
    unusable_since: Option<Mono>,
}

#[derive(Clone, Debug)]
enum Last {
    Alive { epoch: Epoch, write_stale: Option<Millis>, few_paths: Option<FewPaths> },
    Silent { since: Mono, never: bool },
    Gasped(LastGasp),
}

impl Local {
    /// Nothing was heard yet.
    pub(crate) fn new(has_probe: bool, now: Mono) -> Self {
        let kernel = if has_probe { Kernel::Asking } else { Kernel::NoProbe };
        Local { last: Last::Silent { since: now, never: true }, kernel, unusable_since: None }
    }

    /// Takes a change of the watch table. True if the node's kernel must be asked now.
    pub(crate) fn change(&mut self, change: &Change, has_probe: bool) -> bool {
        match (change, &mut self.last) {
            (Change::Heard { epoch, .. }, last) => {
                *last = Last::Alive { epoch: *epoch, write_stale: None, few_paths: None };
            }
            (Change::WriteStale { age }, Last::Alive { write_stale, .. }) => *write_stale = Some(*age),
            (Change::WriteFresh, Last::Alive { write_stale, .. }) => *write_stale = None,
            (Change::PathsFew(few), Last::Alive { few_paths, .. }) => *few_paths = Some(*few),
            (Change::PathsEnough, Last::Alive { few_paths, .. }) => *few_paths = None,
            (
                Change::WriteStale { .. } | Change::WriteFresh | Change::PathsFew(_) | Change::PathsEnough,
                Last::Silent { .. } | Last::Gasped(_),
            ) => {}
            // After an orderly farewell, silence is what was announced.
            (Change::Silent { .. }, Last::Gasped(_)) => {}
            (Change::Silent { since }, last @ (Last::Alive { .. } | Last::Silent { .. })) => {
                *last = Last::Silent { since: *since, never: false };
            }
            (Change::NeverHeard { since }, last) => *last = Last::Silent { since: *since, never: true },
            (Change::LastGasp(gasp), last) => *last = Last::Gasped(*gasp),
        }
        let silent = matches!(self.last, Last::Silent { .. });
        if silent {
            self.kernel = if has_probe { Kernel::Asking } else { Kernel::NoProbe };
            self.unusable_since = None;
        }
        silent && has_probe
    }

    /// Takes the answer, or the missing one, of the node's kernel.
    pub(crate) fn answered(&mut self, answers: Option<bool>) {
        self.kernel = match answers {
            Some(true) => Kernel::Answers,
            Some(false) => Kernel::Mute,
            None => Kernel::Asking,
        };
    }

    /// True if it is silent; one that was never heard only if others know it.
    pub(crate) fn is_silent(&self, known: bool) -> bool {
        matches!(self.last, Last::Silent { never, .. } if known || !never)
    }

    /// What the other members are told of it.
    pub(crate) fn sight(&self, now: Mono) -> Sight {
        match &self.last {
            Last::Alive { epoch, write_stale, few_paths } => {
                Sight::Alive { epoch: *epoch, write_stale: *write_stale, few_paths: *few_paths }
            }
            Last::Silent { since, never } => {
                let lasting = coarse(now.since(*since));
                Sight::Silent { lasting, never: *never, kernel: self.kernel }
            }
            Last::Gasped(gasp) => Sight::Gasped(*gasp),
        }
    }
}

impl Sights {
    /// Takes a change of the watch table. True if the node's kernel must be asked now.
    pub(crate) fn change(&mut self, node: &NodeId, change: &Change, has_probe: bool, now: Mono) -> bool {
        let local = self.nodes.entry(node.clone()).or_insert_with(|| Local::new(has_probe, now));
        self.probe_faults.nodes.remove(node);
        let asks = local.change(change, has_probe);
        match local.is_silent(false) {
            true => self.fallen_silent.insert(node.clone()),
            false => self.fallen_silent.remove(node),
        };
        self.changes.set(node, Some(now));
        self.probes.set(node, asks.then(|| now + ASK_AGAIN_AFTER));
        asks
    }

    /// Takes what probing a node found. `without_after`: the silence after which a probe with this fault is left out.
    pub(crate) fn answered(
        &mut self,
        node: &NodeId,
        answers: Result<bool, ProbeFault>,
        without_after: Option<Millis>,
        now: Mono,
    ) {
        let Some(local) = self.nodes.get_mut(node).filter(|local| local.is_silent(true)) else { return };
        local.answered(answers.ok());
        // Counted from when the probe became unusable: silence during a lost route is not the node's.
        local.unusable_since = without_after.map(|_| local.unusable_since.unwrap_or(now));
        if local.unusable_since.zip(without_after).is_some_and(|(since, after)| now.since(since) >= after) {
            local.kernel = Kernel::NoProbe;
        }
        match answers {
            Ok(_) => self.probe_faults.nodes.remove(node),
            Err(fault) => self.probe_faults.nodes.insert(node.clone(), fault),
        };
        self.changes.set(node, Some(now));
        self.probes.set(node, Some(now + ASK_AGAIN_AFTER));
    }

    /// Silent nodes whose kernel is to be asked again: what it said last may have changed.
    pub(crate) fn due_again(&mut self, now: Mono) -> Vec<NodeId> {
        let nodes = self.probes.take_due(now);
        for node in &nodes {
            self.probes.set(node, Some(now + ASK_AGAIN_AFTER));
        }
        nodes
    }

    /// Forgets a node that is no longer watched.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
        self.fallen_silent.remove(node);
        self.changes.set(node, Some(Mono(0)));
        self.probes.set(node, None);
        self.probe_faults.nodes.remove(node);
    }

    /// The epoch in which this node is heard now.
    pub(crate) fn heard_in(&self, node: &NodeId) -> Option<Epoch> {
        match self.nodes.get(node).map(|local| &local.last) {
            Some(Last::Alive { epoch, .. }) => Some(*epoch),
            Some(Last::Silent { .. } | Last::Gasped(_)) | None => None,
        }
    }

    /// For how long the node has been silent; 0 if it is not.
    pub(crate) fn silent_for(&self, node: &NodeId, now: Mono) -> Millis {
        match self.nodes.get(node).map(|local| &local.last) {
            Some(Last::Silent { since, .. }) => now.since(*since),
            Some(Last::Alive { .. } | Last::Gasped(_)) | None => Millis(0),
        }
    }

    /// True if the node was heard once and is silent now.
    pub(crate) fn fell_silent(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(|local| local.is_silent(false))
    }

    /// Of a node that should be alive. One that this member never heard, but others did, is silent for it.
    pub(crate) fn witness(&self, record: &NodeRecord) -> Option<Witness> {
        let local = self.nodes.get(&record.node.name);
        let is_silent = |known| local.is_some_and(|local| local.is_silent(known));
        Witness::of(record.state == NodeState::Spare, &record.verdict, is_silent)
    }

    /// What the other members are told of the node.
    pub(crate) fn of(&self, node: &NodeId, now: Mono) -> Option<Sight> {
        self.nodes.get(node).map(|local| local.sight(now))
    }

    /// The nodes whose sight may have changed since the last call, by news or because their silence has grown.
    pub(crate) fn take_changed(&mut self, now: Mono) -> Vec<NodeId> {
        let nodes = self.changes.take_due(now);
        for node in &nodes {
            if let Some(Local { last: Last::Silent { since, .. }, .. }) = self.nodes.get(node) {
                let lasting = now.since(*since);
                self.changes.set(node, Some(*since + coarse(lasting) + Millis(grain(lasting))));
            }
        }
        nodes
    }
}

/// A length of silence for people: coarser the longer it is, so that reports do not change all the time.
fn coarse(length: Millis) -> Millis {
    Millis(length.0 / grain(length) * grain(length))
}

fn grain(length: Millis) -> u64 {
    match length.0 {
        0..2_000 => 100,
        2_000..60_000 => 1_000,
        _ => 60_000,
    }
}
