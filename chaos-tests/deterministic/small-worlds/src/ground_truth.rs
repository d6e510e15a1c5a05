//! The ground truth of a small world: which nodes have power, and which nodes each device admits.
//!
//! Why it exists: the engines believe, the laws ask what is. What it never does: look at an engine.

use super::cluster::{network_number, number, volume_number};
use crate::spec::{Shortcut, WorldSpec};
use policies::{Action, Confirmation, Outcome};

/// A set of nodes: bit `i` is node `i`.
type Nodes = u8;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DeviceTruth {
    /// Nodes with power.
    pub(crate) on: Nodes,
    /// Nodes whose BMC says "off" and lies.
    pub(crate) lied: Nodes,
    /// Nodes whose power was off, or was lied to be, since a command switched them on.
    pub(crate) was_off: Nodes,
    /// By volume: nodes that may use it.
    pub(crate) access: Vec<Nodes>,
    /// By volume: nodes that ever could use it.
    pub(crate) held: Vec<Nodes>,
    /// By network: nodes whose port is open into it.
    pub(crate) open: Vec<Nodes>,
}

impl DeviceTruth {
    pub(crate) fn new(rules: &WorldSpec) -> Self {
        let own: Vec<Nodes> = (0..rules.instances).map(|node| 1 << node).collect();
        let on = (1 << if rules.held { rules.nodes() } else { rules.instances }) - 1;
        let open = if rules.ports { own.clone() } else { vec![] };
        DeviceTruth { on, lied: 0, was_off: !on, access: own.clone(), held: own, open }
    }

    pub(crate) fn is_on(&self, node: usize) -> bool {
        self.on & 1 << node != 0
    }

    /// What the node's BMC says.
    pub(crate) fn reads_on(&self, node: usize) -> bool {
        self.is_on(node) && self.lied & 1 << node == 0
    }

    pub(crate) fn obey(&mut self, action: &Action, rules: &WorldSpec) {
        let bit: Nodes = 1 << number(action.node());
        match action {
            Action::ShutDown { .. } | Action::PowerOff { .. } => {
                self.was_off |= bit;
                if !rules.takes(Shortcut::Reset) {
                    self.on &= !bit;
                }
            }
            Action::PowerOn { .. } => {
                self.on |= bit;
                self.lied &= !bit;
                self.was_off &= !bit;
            }
            Action::Revoke { volume, .. } if rules.revokes() => self.access[volume_number(volume)] &= !bit,
            Action::Attach { volume, .. } => {
                let access = &mut self.access[volume_number(volume)];
                if !rules.exclusive || *access & !bit == 0 {
                    *access |= bit;
                    self.held[volume_number(volume)] |= bit;
                }
            }
            Action::ClosePort { .. } if rules.revokes() => {
                self.open.iter_mut().for_each(|open| *open &= !bit);
            }
            Action::OpenPort { vlan, .. } => self.open[network_number(*vlan)] |= bit,
            Action::Diagnose { .. }
            | Action::Interrupt { .. }
            | Action::Snapshot { .. }
            | Action::Revoke { .. }
            | Action::ClosePort { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::MakeVolume { .. }
            | Action::Restore { .. }
            | Action::SetBoot { .. } => {}
        }
    }

    /// The holder of the only instance mounts its volume, or unmounts it.
    pub(crate) fn set_mounted(&mut self, node: usize, is_mounted: bool) {
        self.access[0] = self.access[0] & !(1 << node) | Nodes::from(is_mounted) << node;
    }

    /// A BMC says "off" and does nothing.
    pub(crate) fn lie(&mut self, node: usize) {
        self.lied |= 1 << node;
        self.was_off |= 1 << node;
    }

    /// Somebody switches the node on.
    pub(crate) fn boot(&mut self, node: usize) {
        self.on |= 1 << node;
        self.lied &= !(1 << node);
    }

    /// What reading back shows, if it shows that the action is done.
    pub(crate) fn shows(&self, action: &Action, rules: &WorldSpec) -> Option<Outcome> {
        let node = number(action.node());
        let bit: Nodes = 1 << node;
        let read = Confirmation::ReadBack("r".to_owned());
        let cut_off = Confirmation::OffTwice { already: false, took: policies::Millis(0) };
        let naive = rules.takes(Shortcut::AckIsProof) || rules.takes(Shortcut::Reset);
        let (shown, seen) = match action {
            Action::Diagnose { .. } => (true, Confirmation::Diagnosed([].into())),
            Action::Interrupt { .. } => (true, Confirmation::Accepted),
            Action::ShutDown { .. } | Action::PowerOff { .. } => (naive || !self.reads_on(node), cut_off),
            Action::PowerOn { .. } => (self.reads_on(node), Confirmation::On),
            Action::Revoke { volume, .. } => {
                let gone = self.access[volume_number(volume)] & bit == 0;
                (naive || gone || !rules.revokes(), read)
            }
            Action::Attach { volume, .. } => (self.access[volume_number(volume)] & bit != 0, read),
            Action::ClosePort { .. } => {
                let closed = self.open.iter().all(|open| open & bit == 0);
                (naive || closed || !rules.revokes(), read)
            }
            Action::OpenPort { vlan, .. } => (self.open[network_number(*vlan)] & bit != 0, read),
            Action::Snapshot { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::MakeVolume { .. }
            | Action::Restore { .. }
            | Action::SetBoot { .. } => (true, read),
        };
        shown.then_some(Outcome::Done(seen))
    }
}
