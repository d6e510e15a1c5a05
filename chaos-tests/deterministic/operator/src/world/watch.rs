//! Agent input to the member. Heartbeats are not simulated individually: the engine gets the changes that its watch table would detect.

use super::holder::Storage;
use super::{Event, System, World};
use crate::checks;
use engine_world::LeaderAnswer;
use policies::detect::watch::{WatchChange, WatchLimits};
use policies::*;

/// The time from a change to the poll that brings it to the holders.
const POLL_DELAY: u64 = 50;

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
            (limits.suspect_after.0, HeartbeatState::Quiet { since: self.cluster.now, was_heard: false });
        self.watched.entry(node.clone()).or_insert(WatchModel { suspect_after, last }).suspect_after =
            suspect_after;
        self.cluster.after(HEARTBEAT_INTERVAL.0, Event::Listen(node));
    }

    pub(super) fn send_heartbeat(&mut self, number: usize) {
        if let Some(node) = self.record_of(number).map(|it| it.node.name.clone()) {
            self.cluster.after(0, Event::Listen(node));
        }
    }

    pub(super) fn listen(&mut self, node: &NodeId) {
        let (now, heartbeat) = (self.cluster.now, self.machine(node).heartbeat());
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
                return self.cluster.after(left, Event::Listen(node.clone()));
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
        if self.site.has_holders() {
            self.poll_holders_by(self.cluster.now);
        }
    }

    /// Makes sure that the holders poll at about this time, or earlier.
    fn poll_holders_by(&mut self, time: u64) {
        let time = time.max(self.cluster.now + POLL_DELAY);
        if self.holders_poll.is_some_and(|poll| poll.time <= time) {
            return;
        }

        if let Some(later) = self.holders_poll {
            self.cluster.queue.cancel(later);
        }
        self.holders_poll = Some(self.cluster.queue.add(time, Event::HoldersPoll));
    }

    /// Each holder follows its order. It reports if `is_due`, or if the leader needs that; true if one has.
    pub(super) fn poll_holders(&mut self, is_due: bool) -> bool {
        let Some(leader) = self.engine.leads().filter(|_| self.site.has_holders()) else { return false };
        let mut has_reported = false;

        for number in self.numbers() {
            let is_up = |it: &&NodeRecord| self.machine(&it.node.name).server.system == System::Up;
            let Some(record) = self.record_of(number).filter(is_up) else { continue };
            let (node, has_leftovers) = (record.node.name.clone(), record.leftovers.is_some());

            let sequence = self.cluster.queue.next_number();
            let mut report = self.machine(&node).holder.link.report(sequence, self.cluster.state.applied);
            let is_bound = self.cluster.state.check_holder_bound(&node, &report).is_ok();
            let has_changed = self.run_holder(number, self.cluster.state.answer_holder(&node, &report));
            if has_changed {
                report.status = self.machine(&node).holder.link.status();
            }

            let is_new_leader = self.machine_mut(number).reports_to.replace(leader) != Some(leader);
            if has_changed || is_due || is_new_leader || has_leftovers || !is_bound {
                self.observe(Input::Holder { node, report: Box::new(report) });
                has_reported = true;
            }
        }
        has_reported
    }

    /// True if the holder's status has changed.
    fn run_holder(&mut self, number: usize, answer: LeaderAnswer) -> bool {
        let (now, site, damaged) = (self.cluster.now, self.site, self.damaged.clone());
        let machine = self.machine_mut(number);
        let served = machine.served(site);

        let admitted = site.guards_volumes().then_some(&machine.volumes);
        let holder = &mut machine.holder;
        let had_mounted = Vec::from_iter(holder.mounted().cloned());
        let has_changed = holder.follow(answer, now, &mut Storage { damaged: damaged.as_ref(), admitted });
        let newly_mounted = Vec::from_iter(holder.mounted().filter(|it| !had_mounted.contains(it)).cloned());

        if let Some(timer) = holder.timer() {
            self.poll_holders_by(timer);
        }
        if has_changed {
            self.send_heartbeat(number);
            self.wake_holders();
        }

        for instance in &newly_mounted {
            checks::writers::after_mount(self, number, instance);
        }
        checks::writers::check_addresses(self, number);
        checks::neighbours::after_round(self, number, &served);
        has_changed
    }
}
