//! A holder on an emulated node, with its end of the link to the leader. The driver says when it polls and when it runs.

use emulated_node::{EmulatedNode, Heard, Surroundings};
use policies::{
    BootId, HolderOrder, HolderReport, HolderStatus, LogIndex, MachineId, Millis, Volume, WatchList,
    WatchdogOrder,
};

/// Where a person mounts a volume.
pub const MOUNTED_BY_HAND: &str = "/mnt";

/// What a leader answers to a poll.
pub type LeaderAnswer = (HolderOrder, Option<WatchList>);

#[derive(Clone, Debug)]
pub struct HolderLink {
    pub node: EmulatedNode,
    machine_id: MachineId,
    /// The last answer that this holder process has got, and when.
    heard: Option<(LeaderAnswer, Millis)>,
    watchdog_order: Option<WatchdogOrder>,
}

impl HolderLink {
    pub fn new(machine_number: u32, boot: BootId, now: Millis) -> HolderLink {
        HolderLink {
            node: EmulatedNode::new(boot, now),
            machine_id: MachineId([machine_number].into()),
            heard: None,
            watchdog_order: None,
        }
    }

    /// The machine starts again.
    pub fn reboot(&mut self, boot: BootId, now: Millis) {
        self.node.reboot(boot, now);
        self.heard = None;
    }

    /// Only the holder process starts again.
    pub fn restart(&mut self, now: Millis) {
        self.node.restart_holder(now);
        self.heard = None;
    }

    pub fn hear(&mut self, answer: LeaderAnswer, now: Millis) {
        self.heard = Some((answer, now));
    }

    /// Belongs to the last answer.
    pub fn hear_of_watchdog(&mut self, order: Option<WatchdogOrder>) {
        self.watchdog_order = order;
    }

    pub fn last_answer(&self) -> Option<&LeaderAnswer> {
        self.heard.as_ref().map(|(answer, _)| answer)
    }

    pub fn order(&self) -> Option<&HolderOrder> {
        self.last_answer().map(|(order, _)| order)
    }

    pub fn watch(&self) -> Option<&WatchList> {
        self.last_answer().and_then(|(_, watch)| watch.as_ref())
    }

    /// Lets the holder follow the last answer. Returns when its next round is due.
    pub fn run(&mut self, now: Millis, surroundings: &mut impl Surroundings) -> Millis {
        let heard = match &self.heard {
            Some(((order, watch), at)) => Heard {
                order: Some(order),
                watch: watch.as_ref(),
                watchdog: self.watchdog_order.as_ref(),
                confirmed_at: Some(*at),
            },
            None => Heard::default(),
        };
        self.node.run(now, heard, surroundings)
    }

    pub fn status(&self) -> HolderStatus {
        self.node.status().cloned().unwrap_or_default()
    }

    /// `seen` is the index of the state from which the holder's order comes.
    pub fn report(&self, sequence: u64, seen: LogIndex) -> HolderReport {
        HolderReport {
            boot: self.node.boot(),
            machine: self.machine_id.clone(),
            sequence,
            seen,
            status: self.status(),
        }
    }

    pub fn mount_by_hand(&mut self, volume: Volume) {
        let path = MOUNTED_BY_HAND.parse().unwrap_or_else(|why| unreachable!("the path is valid: {why}"));
        self.node.machine.mounts.insert(path, volume);
    }

    pub fn unmount_by_hand(&mut self) {
        self.node.machine.mounts.retain(|path, _| path.as_str() != MOUNTED_BY_HAND);
    }
}
