//! **A machine loses power only on an order that said so, or if it could not be asked to stop, or was asked and could not, for the
//! policy's time, while the members could have heard it.** After an outage that it shared, it gets the time to return.
//!
//! All times are in ms.

use super::history::{Absence, Episode};
use super::{Defect, Evidence, MachineState, RETURN_TIME, TICK};
use policies::Power;

/// From the end of the grounds to the last command that may rest on them: reports, the log, a handover, a retry.
const DECISION_TIME: u64 = 5_000;
/// The same for a decision that was not made for longer than that, although it could have been.
const LATE_DECISION_TIME: u64 = 700;
/// Members that have regained their quorum elect a leader and act within this.
const ELECTION_TIME: u64 = 4_000;
/// A silence counts from the last heartbeat, and clocks differ.
const SILENCE_MARGIN: u64 = 500;
/// The same for the longer limits.
const MARGIN: u64 = 2_000;
/// A command that a BMC did not answer is repeated after a pause that grows with each attempt, up to this many times `retry_after`.
const PAUSE_GROWTH_MAX: u64 = 30;
/// Silences that begin within this time are one outage.
const AT_ONCE: u64 = 1_000;
/// What a holder gets to release a volume that returns errors, less a margin.
const STOP_WITH_ERRORS: u64 = 4_000;
/// What it gets at most to release a service that has failed.
const STOP_AFTER_FAILURE: u64 = 60_000;
/// What a service gets to answer a spare once none of our processes on its node does.
const HANG_TIME: u64 = 3_000;

#[derive(Debug)]
pub(super) struct PowerOffRule(Vec<NodeWatch>);

#[derive(Clone, Debug, Default)]
struct NodeWatch {
    /// Of its present silence, the time in which the members had a quorum.
    witnessed_silence: u64,
    without_heartbeats: Option<Episode>,
    without_holder: Option<Episode>,
    asked_for: u64,
    /// Set once in a silence, when the outage that it shared has ended.
    may_return_until: Option<u64>,
    /// For how long there have been grounds while the cluster could act.
    grounds_for: u64,
    /// For how much longer a power-off is in order.
    allowed_for: u64,
    powered_on_at: Option<u64>,
    /// It was off when it was fenced, and so may be kept off.
    must_stay_off: bool,
    /// Its BMC has the command to power it off, which may be repeated.
    is_going_off: bool,
}

impl PowerOffRule {
    pub(super) fn new(nodes: usize) -> PowerOffRule {
        PowerOffRule(vec![NodeWatch::default(); nodes])
    }

    pub(super) fn check(&mut self, evidence: Evidence<'_>) -> Result<(), String> {
        for (number, watch) in self.0.iter_mut().enumerate() {
            let machine = &evidence.now.machines[number];
            // A command in the first observation has switched a cold spare off, before the site was ready.
            let was_allowed = watch.allowed_for > 0 || watch.is_going_off || evidence.now.at == 0;
            watch.follow(evidence, machine);
            watch.follow_return(evidence, number);
            watch.follow_grounds(evidence, number);

            if machine.command == Some(Power::Off) && !was_allowed && watch.allowed_for == 0 {
                return Err(format!(
                    "machine {number} is powered off {}",
                    watch.objection(evidence, machine)
                ));
            }
        }
        Ok(())
    }
}

impl NodeWatch {
    fn follow(&mut self, Evidence { now, history, policy, .. }: Evidence<'_>, machine: &MachineState) {
        let suspect_after = policy.detection.suspect_after.0;
        let unheard_for = self.without_heartbeats.map_or(0, |it| it.present_for);

        if !machine.is_silent() {
            // A silence counts from the last heartbeat, unless the holder has had the time to be heard after that.
            let has_just_lost_agent = machine.has(Defect::AgentDown) && unheard_for < suspect_after;
            (self.witnessed_silence, self.may_return_until) =
                (if has_just_lost_agent { unheard_for } else { 0 }, None);
        } else if now.has_quorum {
            self.witnessed_silence += TICK;
        }

        // Members do not notice a very short loss of their quorum, so the silence counts through it.
        if let Some(Absence { began, ended: Some(ended) }) = history.lost_quorum
            && ended == now.at
            && ended - began < suspect_after + MARGIN
            && machine.is_silent()
        {
            self.witnessed_silence += unheard_for.min(ended - began);
        }

        if machine.is_silent() || machine.has(Defect::AgentDown) {
            self.without_heartbeats = Some(Episode::extended(self.without_heartbeats, now.at));
        }
        if !machine.can_be_asked() {
            self.without_holder = Some(Episode::extended(self.without_holder, now.at));
        }
        self.asked_for = if machine.is_asked_to_stop { self.asked_for + TICK } else { 0 };

        if machine.command == Some(Power::On) {
            self.powered_on_at = Some(now.at);
        }
        self.is_going_off =
            (self.is_going_off || machine.command == Some(Power::Off)) && !machine.has(Defect::Off);
        self.must_stay_off = machine.standing.is_fenced && (self.must_stay_off || machine.has(Defect::Off));
    }

    /// Begins the time to return, once the quorum or a machine that fell silent with this one is back.
    fn follow_return(&mut self, Evidence { now, history, policy, .. }: Evidence<'_>, number: usize) {
        let Some(Absence { began, ended: None }) = history.silences[number] else { return };
        if self.may_return_until.is_some() || !now.has_quorum {
            return;
        }

        let noticed_after = policy.detection.suspect_after.0 + MARGIN;
        let has_ended = |it: &Absence| it.ended.is_some_and(|end| end >= it.began.max(began) + noticed_after);
        let is_quorum_back =
            history.lost_quorum.is_some_and(|it| it.began <= began + AT_ONCE && has_ended(&it));
        let mut others = history.silences.iter().flatten();
        let is_other_back = others.any(|it| it.began.abs_diff(began) <= AT_ONCE && has_ended(it));

        if is_quorum_back || is_other_back {
            self.may_return_until = Some(now.at + RETURN_TIME - MARGIN);
            if self.grounds_for > DECISION_TIME {
                self.allowed_for = LATE_DECISION_TIME;
            }
        }
    }

    fn follow_grounds(&mut self, evidence: Evidence<'_>, number: usize) {
        let Evidence { now, history, policy, .. } = evidence;
        let machine = &now.machines[number];

        // A power-off waits until an earlier power-on can no longer take effect.
        let drained_after = policy.fencing.power_effect_max.0 + MARGIN;
        let is_draining = self.powered_on_at.is_some_and(|at| now.at < at + drained_after);

        // A fence that has begun is not withdrawn (R6), and its next attempt may come a whole pause after the BMC's return.
        let retry_pause =
            if machine.standing.is_fenced { policy.fencing.retry_after.0 * PAUSE_GROWTH_MAX } else { 0 };
        let awaits_bmc =
            history.episode(number, Defect::BmcDown).is_some_and(|it| now.at <= it.last_seen + retry_pause);

        let can_act = history.quorum_age(now.at) >= ELECTION_TIME && !awaits_bmc && !is_draining;
        let passed = if can_act { TICK } else { 0 };

        let reads_off = now.has_quorum && machine.has(Defect::Off) && !machine.has(Defect::BmcDown);
        let has_grounds = machine.standing.is_ordered_off
            || self.must_stay_off
            || reads_off
            || self.cannot_be_asked(evidence, machine)
            || self.cannot_stop(evidence, number);

        if has_grounds {
            (self.grounds_for, self.allowed_for) = (self.grounds_for + passed, DECISION_TIME);
        } else {
            (self.grounds_for, self.allowed_for) = (0, self.allowed_for.saturating_sub(passed));
        }
    }

    fn is_returning(&self, at: u64) -> bool {
        self.may_return_until.is_some_and(|until| at < until)
    }

    fn cannot_be_asked(&self, Evidence { now, policy, .. }: Evidence<'_>, machine: &MachineState) -> bool {
        if !now.has_quorum || self.is_returning(now.at) {
            return false;
        }

        let short = policy.detection.suspect_after.0.saturating_sub(SILENCE_MARGIN);
        let long = policy.detection.gray_after.0 - MARGIN;
        let has_lasted =
            |episode: Option<Episode>, length| episode.is_some_and(|it| it.has_lasted(now.at, length));

        let is_dead = self.witnessed_silence > short && machine.is_silent();
        let unheard_max = if now.answer.is_none() { long.min(short + HANG_TIME) } else { long };
        let has_only_kernel =
            has_lasted(self.without_heartbeats, unheard_max) && has_lasted(self.without_holder, short);
        let needs_holder = now.answer.is_none() || now.orders.has_move;
        is_dead || has_only_kernel || (needs_holder && has_lasted(self.without_holder, long))
    }

    fn cannot_stop(&self, Evidence { now, history, policy, site, .. }: Evidence<'_>, number: usize) -> bool {
        let machine = &now.machines[number];
        let fails_service =
            |defect| Defect::OF_DEPENDENCIES.contains(&defect) || Defect::OF_SERVICE.contains(&defect);
        let has_failed = history.of_outage().any(|(it, defect, _)| it == number && fails_service(defect));

        let deadline = policy.takeover.shutdown_deadline.0;
        let stop_max = if has_failed { deadline.min(STOP_AFTER_FAILURE) } else { deadline };
        let is_overdue = self.asked_for + MARGIN >= stop_max;
        if self.asked_for > 0 && (is_overdue || machine.has(Defect::FailedStop)) {
            return true;
        }
        if machine.has(Defect::FailedStop) && now.answer.is_none() {
            return true;
        }

        // Storage that fails for all is no fault of this machine.
        let reaches_storage = |it: &MachineState| !it.has(Defect::Off) && !it.has_any(&Defect::OF_STORAGE);
        if !now.machines[..site.nodes()].iter().any(reaches_storage) {
            return false;
        }

        let hang_max = policy.fault_limits().silence.0 - MARGIN;
        let hangs =
            history.episode(number, Defect::StorageHangs).is_some_and(|it| it.has_lasted(now.at, hang_max));
        hangs || (machine.has_any(&Defect::OF_STORAGE) && self.asked_for >= STOP_WITH_ERRORS)
    }

    fn objection(&self, Evidence { now, .. }: Evidence<'_>, machine: &MachineState) -> String {
        let why = if self.is_returning(now.at) {
            "in its time to return from an outage that it shared"
        } else if machine.can_be_asked() {
            "although its holder is heard"
        } else {
            "before the policy's time"
        };
        format!("{why}; it has {:?}", machine.defects)
    }
}
