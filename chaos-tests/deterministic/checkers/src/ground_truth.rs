//! The ground truth, independent of what any member believes.
//!
//! Why it exists: several properties compare the program with it.
//! What it never does: forget what is under way.

use super::fact::{DeviceCommand, Fact, HeldResource};
use super::{OutageHistory, rename_key, rename_member};
use policies::{BootId, Epoch, Heartbeat, MemberId, Millis, NodeId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// Heartbeats that are farther apart than this, in µs, are not an unbroken row: the node was silent for `suspect_after` of
/// the simulator's policy (quick), and whoever could not reach its kernel then either may have called it dead.
const GAP: u64 = 500_000;
/// A node whose newest heartbeat is younger than this, in µs, is not silent: heartbeats come every 250 ms.
const JUST_NOW: u64 = 350_000;

/// A last write that is younger is no trouble: half the least `write_stale_after` of the simulator's policies.
const WRITE_FRESH: Millis = Millis(1_000);

/// The log may show a node as impaired for this long after the impairment has ended, in µs: a holder waits up to 5 s before its next
/// attempt, and 4 s for a lost poll.
pub(super) const AFTERMATH: u64 = 6_000_000;

/// What is really wrong with a node that has a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    /// It does not run, its messages are lost or late, or its holder cannot see the machine.
    Unheard,
    /// A fault of its own keeps it from taking an instance.
    CannotStart,
    /// A mount, a device or a process cannot be freed.
    Busy,
    FailedStop,
    BrokenService,
    AbortedFileSystem,
}

/// The actual state of nodes and devices.
#[derive(Debug, Default)]
pub struct GroundTruth {
    pub powered: BTreeSet<NodeId>,
    /// Whose writes arrive, by volume.
    pub writers: BTreeMap<VolumeId, BTreeSet<NodeId>>,
    pub networks: BTreeMap<NodeId, u16>,
    pub parts: BTreeSet<(NodeId, HeldResource)>,
    /// Commands on their way to devices, with their numbers.
    pub commands: BTreeMap<DeviceCommand, i64>,
    /// Since when each member has received heartbeats of each node without a gap, and the last one, in µs.
    pub heard: BTreeMap<NodeId, BTreeMap<MemberId, (u64, u64)>>,
    /// Since when the heartbeats of each node have shown no trouble, in µs, and in which boot and epoch.
    sound: BTreeMap<NodeId, (u64, BootId, Epoch)>,
    pub up: BTreeSet<MemberId>,
    /// The last time at which each node has each impairment, in µs.
    impaired: BTreeMap<NodeId, BTreeMap<Impairment, u64>>,
    pub outages: OutageHistory,
    /// When each node was last told to start an instance, in µs.
    ordered_at: BTreeMap<NodeId, u64>,
}

impl GroundTruth {
    pub fn take(&mut self, now: u64, fact: &Fact) {
        match fact {
            Fact::Power { node, on: true } => drop(self.powered.insert(node.clone())),
            Fact::Power { node, on: false } => {
                self.powered.remove(node);
                self.parts.retain(|(holder, _)| holder != node);
            }
            Fact::Has { node, part, has: true } => drop(self.parts.insert((node.clone(), part.clone()))),
            Fact::Has { node, part, has: false } => drop(self.parts.remove(&(node.clone(), part.clone()))),
            Fact::Session { node, volume, open } => {
                let writers = self.writers.entry(volume.clone()).or_default();
                match open {
                    true => drop(writers.insert(node.clone())),
                    false => drop(writers.remove(node)),
                }
            }
            Fact::Port { node, vlan: Some(vlan) } => drop(self.networks.insert(node.clone(), *vlan)),
            Fact::Port { node, vlan: None } => drop(self.networks.remove(node)),
            Fact::Outage { node, outage, has } => self.outages.record(now, node, *outage, *has),
            Fact::ToldToStart { node, .. } => drop(self.ordered_at.insert(node.clone(), now)),
            Fact::Started { member, .. } => drop(self.up.insert(*member)),
            Fact::Died { member, .. } => drop(self.up.remove(member)),
            Fact::Sent { .. }
            | Fact::Struck { .. }
            | Fact::Looked { .. }
            | Fact::Applied { .. }
            | Fact::Installed { .. }
            | Fact::Viewed { .. }
            | Fact::Mounted { .. }
            | Fact::Wrote { .. }
            | Fact::Released { .. }
            | Fact::GaveUp { .. }
            | Fact::Stray { .. }
            | Fact::Lies { .. }
            | Fact::Asked { .. }
            | Fact::Answered { .. }
            | Fact::Copied { .. }
            | Fact::PutBack { .. }
            | Fact::InTouch { .. }
            | Fact::Holds { .. }
            | Fact::AgentGone { .. }
            | Fact::Warned { .. }
            | Fact::Trouble { .. } => {}
        }
    }

    pub fn heard(&mut self, now: u64, node: &NodeId, member: MemberId) {
        let heard = self.heard.entry(node.clone()).or_default().entry(member).or_insert((now, now));
        if now - heard.1 > GAP {
            heard.0 = now;
        }
        heard.1 = now;
    }

    /// For how long a member has heard a node without a gap, up to now.
    pub fn hears_for(&self, node: &NodeId, member: MemberId, now: u64) -> Option<u64> {
        let (since, last) = self.heard.get(node)?.get(&member)?;
        (now - last <= JUST_NOW).then_some(now - since)
    }

    /// A node has sent a heartbeat.
    pub fn said(&mut self, now: u64, node: &NodeId, said: &Heartbeat) {
        let is_sound = said.down_report.is_none() && said.write_age.is_none_or(|age| age < WRITE_FRESH);
        let goes_on = self.sound.get(node).is_some_and(|it| (it.1, it.2) == (said.boot, said.epoch));
        if !is_sound || !goes_on {
            self.sound.insert(node.clone(), (now, said.boot, said.epoch));
        }
    }

    /// For how long the node's heartbeats have shown no trouble, and in which epoch.
    pub fn sound_for(&self, node: &NodeId, now: u64) -> Option<(u64, Epoch)> {
        self.sound.get(node).map(|(since, _, epoch)| (now - since, *epoch))
    }

    /// The node has the impairment at least `until` then. It is told of too often to be a fact.
    pub fn impair(&mut self, node: &NodeId, impairment: Impairment, until: u64) {
        let last = self.impaired.entry(node.clone()).or_default().entry(impairment).or_default();
        *last = until.max(*last);
    }

    pub fn was_impaired_since(&self, node: &NodeId, impairment: Impairment, since: u64) -> bool {
        self.impaired.get(node).and_then(|it| it.get(&impairment)).is_some_and(|last| *last >= since)
    }

    /// True if the node has had the impairment since `at`, or so shortly before that a leader could not know of its end.
    pub fn may_seem_impaired(&self, node: &NodeId, impairment: Impairment, at: u64) -> bool {
        self.was_impaired_since(node, impairment, at.saturating_sub(AFTERMATH))
    }

    /// Since when the node's holder has reported on its instance without a break, in µs.
    pub(super) fn reports_since(&self, node: &NodeId) -> u64 {
        let unheard_until = self.impaired.get(node).and_then(|it| it.get(&Impairment::Unheard));
        unheard_until.max(self.ordered_at.get(node)).copied().unwrap_or_default()
    }

    /// Facts call a node as the state does. What only nodes with holders have is not renamed.
    pub(super) fn rename(&mut self, old: &NodeId, new: &NodeId) {
        rename_member(&mut self.powered, old, new);
        self.writers.values_mut().for_each(|nodes| rename_member(nodes, old, new));
        rename_key(&mut self.networks, old, new);
        rename_key(&mut self.heard, old, new);
        rename_key(&mut self.sound, old, new);
        rename_key(&mut self.impaired, old, new);
        for (mut command, count) in std::mem::take(&mut self.commands) {
            command.node_mut().into_iter().filter(|node| *node == old).for_each(|node| node.clone_from(new));
            self.under_way(&command, count);
        }
    }

    /// A command is on its way (+1) or no longer (-1).
    pub fn under_way(&mut self, command: &DeviceCommand, change: i64) {
        let count = self.commands.entry(command.clone()).or_default();
        *count += change;
        if *count == 0 {
            self.commands.remove(command);
        }
    }

    pub fn has(&self, node: &NodeId, part: HeldResource) -> bool {
        self.parts.contains(&(node.clone(), part))
    }

    /// True if nothing keeps the node from the volume or network. A volume that has no sessions at all is shared.
    pub fn reaches(&self, node: &NodeId, part: &HeldResource) -> bool {
        match part {
            HeldResource::Mount(volume) => self.writers.get(volume).is_none_or(|nodes| nodes.contains(node)),
            HeldResource::Address { vlan, .. } => {
                vlan.is_none_or(|vlan| self.networks.get(node) == Some(&vlan))
            }
            HeldResource::Units(..) => true,
        }
    }

    /// Nodes with power whose writes to the volume arrive.
    pub fn live_writers(&self, volume: &VolumeId) -> Vec<&NodeId> {
        let writers = self.writers.get(volume).into_iter().flatten();
        writers.filter(|node| self.powered.contains(*node)).collect()
    }
}
