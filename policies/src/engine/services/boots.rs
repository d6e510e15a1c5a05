//! Decides which of the boots that report under one node's name gets the node's orders (`state/holders/binding.rs`).
//!
//! | the other boot runs on | it replaces the bound boot |
//! | --- | --- |
//! | the same machine | once the bound boot has missed one poll, or three hellos |
//! | an unknown machine | once the bound boot has been silent |
//! | another machine | once the bound boot has been silent, and is known to hold nothing |
//!
//! A boot that reports while the BMC of a cold spare reads "off" runs on a copy, and is not bound: no fence would reach it. The BMC may
//! have been wrong, though. So that ends once the spare has been on for long enough to report by itself, and has not.

use super::silence::HOLDER_SILENT_AFTER;
use crate::model::Step;
use crate::rules::holder_contacts::RestState;
use crate::rules::lease_clock::LeaseTime;
use crate::state::{ClusterState, NodeRecord, NodeState};
use std::collections::BTreeMap;
use vocabulary::Holding;
use vocabulary::{BootId, HELLO_EVERY, HOLDER_POLL, HolderReport, Millis, NodeId, Power};

/// A boot that runs reports within this time. Lower: a copy of a virtual machine with the same hardware ids replaces the original.
/// Higher: a service returns later after a fast reboot.
const POLL_MISSED_AFTER: Millis = Millis(HOLDER_POLL.0 + 1_000);
/// The same for a boot that rests. Nothing repeats a lost hello, so one is not enough.
const HELLOS_MISSED_AFTER: Millis = Millis(3 * HELLO_EVERY.0 + 500);
/// A second holder is forgotten after this long without a report. Lower: its alert comes and goes on a bad network.
const FORGET_AFTER: Millis = Millis::secs(15);

/// When the boots were heard. It is lost with the leadership.
#[derive(Clone, Debug, Default)]
pub(super) struct HolderBoots {
    bound_polled: BTreeMap<NodeId, LeaseTime>,
    waiting: BTreeMap<NodeId, WaitingBoot>,
    heard_while_off: BTreeMap<NodeId, BootHeardWhileOff>,
}

/// A boot that has reported for a spare whose latest power reading was "off". The spare may have been powered on since that reading.
#[derive(Clone, Copy, Debug)]
struct BootHeardWhileOff {
    boot: BootId,
    first_heard: LeaseTime,
    /// The boot has reported before and after one reading.
    is_copy: bool,
    /// Since when the node has been a spare whose power reads "on".
    on_since: Option<LeaseTime>,
}

/// A boot that reports, and gets no orders.
#[derive(Clone, Copy, Debug)]
struct WaitingBoot {
    heard: LeaseTime,
    /// False while it may be the node itself, after a reboot.
    is_second_machine: bool,
}

/// The leader's time, for judging the silence of a bound boot.
#[derive(Clone, Copy)]
pub(super) struct Listening {
    pub(super) now: LeaseTime,
    /// When the leader took over.
    pub(super) since: LeaseTime,
    pub(super) rest: RestState,
    /// The node's latest power reading, and when it was requested.
    pub(super) power: Option<(Power, LeaseTime)>,
}

impl HolderBoots {
    /// Notes the report. Returns true if it comes from the bound boot, or from one that takes its place.
    pub(super) fn admit(
        &mut self,
        state: &ClusterState,
        record: &NodeRecord,
        report: &HolderReport,
        listening: Listening,
    ) -> bool {
        let (node, now) = (&record.node.name, listening.now);
        let bound_heard = self.bound_polled.get(node).copied().max(listening.rest.last_hello());
        let quiet_for = now.since(bound_heard.unwrap_or_default().max(listening.since));
        let is_silent = quiet_for >= HOLDER_SILENT_AFTER;

        let is_bound = record.binding().is_some_and(|it| it.identity.has_sent(report));
        if !is_bound && self.may_be_copy(state, record, report, listening) {
            return false;
        }

        let Some(binding) = record.binding() else {
            // A record of level 3 names no boot. The boot that holds its instance is the node, and not a copy that reports first.
            let is_admitted = is_silent || repeats_holdings(record, report);
            if is_admitted {
                self.bound_polled.insert(node.clone(), now);
            }
            return is_admitted;
        };
        if is_bound {
            self.bound_polled.insert(node.clone(), now);
            return true;
        }
        // A boot that has ended never saw the entry that replaced it, so this may be a replay.
        if report.seen < binding.since {
            return false;
        }

        let is_other_machine = binding.identity.is_other_machine(&report.machine);
        let was_replaced = binding.replaced == Some(report.boot);
        let is_reboot = binding.identity.machine.is_same_as(&report.machine) && !was_replaced;
        let replaces = if is_reboot {
            quiet_for
                >= if listening.rest == RestState::Polling { POLL_MISSED_AFTER } else { HELLOS_MISSED_AFTER }
        } else if is_other_machine {
            is_silent && !state.may_hold_parts(record)
        } else {
            is_silent
        };
        if replaces {
            if !is_reboot {
                self.waiting.remove(node);
            }
            return true;
        }

        let earlier = self.waiting.get(node);
        let both_run = earlier.is_some_and(|it| it.is_second_machine || bound_heard > Some(it.heard));
        let is_second_machine = is_other_machine || was_replaced || both_run;
        self.waiting.insert(node.clone(), WaitingBoot { heard: now, is_second_machine });
        false
    }

    /// True if the boot runs although the spare is off, or has done so.
    fn may_be_copy(
        &mut self,
        state: &ClusterState,
        record: &NodeRecord,
        report: &HolderReport,
        listening: Listening,
    ) -> bool {
        let node = &record.node.name;
        let is_spare = matches!(record.state, NodeState::Spare);
        let known = self.heard_while_off.get_mut(node).filter(|it| it.boot == report.boot);
        let first_heard = known.as_ref().map_or(listening.now, |it| it.first_heard);

        if let Some(copy) = known.filter(|it| it.is_copy) {
            let is_on = matches!(listening.power, Some((Power::On, _)));
            copy.on_since = (is_spare && is_on).then(|| copy.on_since.unwrap_or(listening.now));

            // A spare that is powered on reports within its start deadline.
            let start_deadline = state.policy_of_node(node).map(|(_, it)| it.policy.takeover.start_deadline);
            return copy
                .on_since
                .zip(start_deadline)
                .is_none_or(|(on, limit)| listening.now.since(on) < limit);
        }

        if !is_spare {
            return false;
        }
        let Some((Power::Off, off_at)) = listening.power else { return false };
        let is_copy = first_heard < off_at;
        let heard = BootHeardWhileOff { boot: report.boot, first_heard, is_copy, on_since: None };
        self.heard_while_off.insert(node.clone(), heard);
        true
    }

    /// Gives a second holder that an earlier leader has committed the time to report to this one.
    pub(super) fn sync(&mut self, record: &NodeRecord, now: LeaseTime) {
        if record.has_second_holder() {
            let waiting = WaitingBoot { heard: now, is_second_machine: true };
            self.waiting.entry(record.node.name.clone()).or_insert(waiting);
        }
    }

    /// Starts the silence of a boot that has just been bound, and forgets that it waited.
    pub(super) fn note_bound(&mut self, record: &NodeRecord, now: LeaseTime) {
        self.bound_polled.insert(record.node.name.clone(), now);
        if !record.has_second_holder() {
            self.waiting.remove(&record.node.name);
        }
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.bound_polled.remove(node);
        self.heard_while_off.remove(node);
        self.waiting.remove(node);
    }

    /// The steps that commit which nodes have a second holder.
    pub(super) fn updates(&mut self, state: &ClusterState, now: LeaseTime) -> Vec<Step> {
        let mut steps = vec![];
        self.waiting.retain(|node, waiting| {
            let Some(binding) = state.nodes.get(node).and_then(NodeRecord::binding) else { return false };
            let is_recent = now.since(waiting.heard) < FORGET_AFTER;
            let is_reporting = is_recent && waiting.is_second_machine;
            if is_reporting != binding.has_second_holder {
                steps.push(Step::SecondHolder { node: node.clone(), is_reporting });
            }
            is_recent || binding.has_second_holder
        });
        steps
    }
}

/// True if the report has all that the node is known to hold, in the same epochs.
fn repeats_holdings(record: &NodeRecord, report: &HolderReport) -> bool {
    let is_reported =
        |known: &Holding| report.status.holding_of(&known.instance).is_some_and(|it| it.epoch == known.epoch);
    record.holdings().all(is_reported)
}
