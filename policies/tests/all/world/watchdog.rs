//! The nodes' watchdogs: their requests for a lease, the members' grants, and their resets.

use super::machine::BOOT;
use super::{Event, World};
use engine_world::System;
use policies::{BootId, MemberId, Millis, NodeId};

impl World {
    pub(super) fn run_watchdogs(&mut self) {
        let with_watchdog =
            self.machines.iter().filter(|(_, it)| it.holder.as_ref().is_some_and(|it| it.has_watchdog()));

        for node in Vec::from_iter(with_watchdog.map(|(node, _)| node.clone())) {
            if self.run_watchdog(&node) {
                self.say("is", &format!("the watchdog of {node} resets it"));
            }
        }
    }

    /// True if it has reset the node.
    fn run_watchdog(&mut self, node: &NodeId) -> bool {
        let (now, granting) = (Millis(self.cluster.now), self.members_that_grant(node));
        let Some(machine) = self.machines.get_mut(node) else { return false };
        let Some(holder) = &mut machine.holder else { return false };

        if machine.server.kernel_answers() {
            holder.follow_boot(BootId(machine.server.starts), now);
            holder.run_feeder(&granting, now);
        }

        let Some(watchdog) = holder.watchdog() else { return false };
        if matches!(machine.server.system, System::Off | System::Booting) {
            watchdog.lose_power();
        }
        if !watchdog.fires(now) {
            return false;
        }

        let start = machine.server.begin_boot();
        self.cluster.after(BOOT, Event::Booted(node.clone(), start));
        true
    }

    fn members_that_grant(&self, node: &NodeId) -> Vec<MemberId> {
        let grants = |id: &MemberId| {
            !self.out_of_reach(*id).contains(node) && self.members[id].engine.state().grants_lease(node)
        };
        self.up().into_iter().filter(grants).collect()
    }
}
