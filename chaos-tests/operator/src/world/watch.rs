//! Agent input to the member. Heartbeats are not simulated individually: the engine gets the changes that its watch table would detect.

use super::{Event, System, World};
use crate::checks;
use crate::site::{NODES, SiteKind};
use policies::detect::watch::{WatchChange, WatchLimits};
use policies::*;

#[derive(Clone, Debug)]
pub(super) struct WatchModel {
    suspect_after: u64,
    last: HeartbeatState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeartbeatState {
    Heard(BootId, Epoch),
    /// It is reported once `suspect_after` has passed.
    Quiet {
        since: u64,
        was_heard: bool,
    },
    Silent,
}

impl World {
    pub(super) fn watch(&mut self, node: NodeId, limits: WatchLimits) {
        let (suspect_after, last) =
            (limits.suspect_after.0, HeartbeatState::Quiet { since: self.now, was_heard: false });
        self.watched.entry(node.clone()).or_insert(WatchModel { suspect_after, last }).suspect_after =
            suspect_after;
        self.after(HEARTBEAT_INTERVAL.0, Event::Listen(node));
    }

    pub(super) fn send_heartbeat(&mut self, number: usize) {
        if let Some(node) = self.record_of(number).map(|it| it.node.name.clone()) {
            self.after(0, Event::Listen(node));
        }
    }

    pub(super) fn listen(&mut self, node: &NodeId) {
        let (now, heartbeat) = (self.now, self.machine(node).heartbeat());
        let Some(WatchModel { suspect_after, last }) = self.watched.get_mut(node) else { return };
        if heartbeat.is_none() && matches!(last, HeartbeatState::Heard(..)) {
            *last = HeartbeatState::Quiet { since: now, was_heard: true };
        }
        let (next, change) = match (heartbeat, *last) {
            (Some((boot, epoch)), _) => {
                (HeartbeatState::Heard(boot, epoch), WatchChange::Alive { boot, epoch })
            }
            (None, HeartbeatState::Quiet { since, .. }) if now < since + *suspect_after => {
                let left = since + *suspect_after - now;
                return self.after(left, Event::Listen(node.clone()));
            }
            (None, HeartbeatState::Quiet { since, was_heard: true }) => {
                (HeartbeatState::Silent, WatchChange::Silent { since: Mono(since) })
            }
            (None, HeartbeatState::Quiet { since, .. }) => {
                (HeartbeatState::Silent, WatchChange::NeverSeen { since: Mono(since) })
            }
            (None, HeartbeatState::Heard(..) | HeartbeatState::Silent) => return,
        };
        if std::mem::replace(last, next) != next {
            self.last_change = now;
            self.feed(Input::Changed { node: node.clone(), change });
        }
    }

    pub(super) fn wake_holders(&mut self) {
        if self.site == SiteKind::Held && !std::mem::replace(&mut self.holders_poll, true) {
            self.after(50, Event::HoldersPoll);
        }
    }

    /// Each holder takes one step. It reports if `is_due`, or if the leader needs that; true if one has.
    pub(super) fn poll_holders(&mut self, is_due: bool) -> bool {
        let Some(leader) = self.engine.leads().filter(|_| self.site == SiteKind::Held) else { return false };
        let mut has_reported = false;
        for number in 0..NODES {
            let is_up = |it: &&NodeRecord| self.machine(&it.node.name).system == System::Up;
            let Some(record) = self.record_of(number).filter(is_up) else { continue };
            let (node, is_awaited) =
                (record.node.name.clone(), record.leftovers.is_some() || record.holder.is_none());
            let before = self.machine(&node).holder.clone();
            let order = self.state.holder_order(&node, &before);
            let machine = self.machine_mut(number);
            machine.obey(order);
            let (is_changed, is_new) =
                (machine.holder != before, machine.reports_to.replace(leader) != Some(leader));
            let (boot, status) = (BootId(machine.starts), machine.holder.clone());
            if is_changed {
                self.send_heartbeat(number);
                self.wake_holders();
                checks::writers::check(self);
            }
            if is_changed || is_due || is_new || is_awaited {
                self.queued += 1;
                let report = Box::new(HolderReport {
                    boot,
                    machine: Default::default(),
                    sequence: self.queued,
                    seen: self.state.applied,
                    status,
                });
                self.observe(Input::Holder { node, report });
                has_reported = true;
            }
        }
        has_reported
    }
}
