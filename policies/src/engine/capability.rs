//! Whether this member is able to lead. A member that is unable to lead hands the leadership over, and does not stand for election.

use super::*;
use crate::detect::reachability::{Targets, is_failover_pending, is_needed_now};
use vocabulary::{Abstention, HOLDER_POLL, Observation, Reachability};

const ASSESS_EVERY: Millis = Millis(250);
/// Some holder polls every member within this time, even if all of them rest.
const POLL_GAP_MAX: Millis = Millis(REST_MIN.0 + 1_000);
/// How long a leader keeps the leadership after the other members' reports have expired. After a stall of all members, new reports take two
/// rounds to arrive.
const NO_REPORTS_MAX: Millis = Millis(2 * REPORT_EVERY.0);
/// How long a commit failure disqualifies a member from leading. This must time out, because only a leader can show that it can commit
/// again. Lower: the member may be elected while it still has the fault.
const NO_COMMITS_FOR: Millis = Millis(600_000);
/// A member that has given up the leadership within [`HANDOVERS_WITHIN`] and is elected again stays leader for at least this long. The time
/// doubles with each further handover. This stops an intermittent fault from moving the leadership constantly.
const TENURE_MIN: Millis = Millis(10_000);
const HANDOVERS_WITHIN: Millis = Millis(3_600_000);
/// How long a leader must be cut off before it hands over, for each full thousand nodes. An overloaded leader misses answers that an idle
/// follower gets, and a successor would have the same load plus a login to every BMC. Lower: overload moves the leadership round. Higher:
/// an operator's orders are refused for longer.
const CUT_OFF_DELAY_PER_1000_NODES: Millis = Millis(6_000);

/// Why a member should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncapableReason {
    NoCommits,
    NoReports,
    CutOff,
}

impl std::fmt::Display for IncapableReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            IncapableReason::NoCommits => {
                "its log entries do not reach the other members, although its heartbeats do"
            }
            IncapableReason::NoReports => "it gets no reports from a majority of the members",
            IncapableReason::CutOff => "it cannot reach devices or nodes that another member reaches",
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Capability {
    pub(super) targets: Targets,
    /// The reachability of each target, for this member's report.
    pub(super) reach: Vec<(ReachTarget, Reachability)>,
    /// The other voters that could lead.
    pub(super) capable: Vec<MemberId>,
    /// When this member first compared its reach.
    started: Option<Mono>,
    /// The last poll that shows that the holders reach this member.
    holder_polled: Option<Mono>,
    /// The last poll of the holder on this member's own machine. It passes no firewall.
    own_holder_polled: Option<Mono>,
    pub(super) commit_failed: Option<Mono>,
    /// The reason last sent in `Output::Incapable`, and since when it has applied.
    incapable: Option<(IncapableReason, Mono)>,
    next: Mono,
    /// When this member became the leader.
    elected: Option<Mono>,
    /// The times at which this member lost the leadership while unable to lead.
    handovers: Vec<Mono>,
}

impl Engine {
    pub(super) fn holder_polled(&mut self, node: &NodeId, now: Mono) {
        if self.runs_on(node) {
            self.capability.own_holder_polled = Some(now);
        } else {
            self.capability.holder_polled = Some(now);
        }
    }

    pub(super) fn assess(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        if now < self.capability.next || self.leader_state.voters.is_empty() {
            return;
        }
        self.capability.next = now + ASSESS_EVERY;
        self.compare_reach(now, outputs);
        let better = self.better_placed(now);
        let leads = self.leader == Some(self.me);
        // A member that is elected despite a commit failure gets another chance.
        let counts = |at| !leads || self.capability.elected.is_some_and(|since| at >= since);
        let reason =
            if self.capability.commit_failed.is_some_and(|at| now.since(at) < NO_COMMITS_FOR && counts(at)) {
                Some(IncapableReason::NoCommits)
            } else if self.others(now).count() + 1 < self.leader_state.majority() as usize {
                Some(IncapableReason::NoReports)
            } else {
                (!better.is_empty()).then_some(IncapableReason::CutOff)
            };
        let own = &mut self.capability;
        if !leads && own.elected.take().is_some() && own.incapable.is_some() {
            own.handovers.push(now);
        }
        own.handovers.retain(|at| now.since(*at) < HANDOVERS_WITHIN);
        if own.incapable.map(|(reason, _)| reason) != reason {
            own.incapable = reason.map(|reason| (reason, now));
            outputs.push(Output::Incapable(reason));
        }
        if leads {
            self.step_aside(better, now, outputs);
        }
    }

    /// The fresh reports of the other voters.
    fn others(&self, now: Mono) -> impl Iterator<Item = &Report> {
        self.leader_state.fresh_reports(now).filter(|report| report.member != self.me)
    }

    fn own_report(&self) -> Option<&Report> {
        self.leader_state.reports.get(&self.me).map(|(report, _)| report)
    }

    /// True if a holder on another machine should be polling this member.
    fn expects_remote_polls(&self, now: Mono) -> bool {
        let polls_from_elsewhere = |record: &NodeRecord| {
            let node = &record.node.name;
            record.is_reporting() && !self.runs_on(node) && self.leader_state.is_seen(node, now)
        };

        let misses_all = self.leads.is_some() && self.leader_state.are_holders_cut_off(&self.state, now);
        misses_all || self.state.nodes.values().any(polls_from_elsewhere)
    }

    fn compare_reach(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        let own_poll = self.capability.own_holder_polled;
        if own_poll > self.capability.holder_polled && !self.expects_remote_polls(now) {
            self.capability.holder_polled = own_poll;
        }

        let receives_heartbeats = self.own_report().is_some_and(|own| {
            !matches!(own.abstention, Some(Abstention::MostNodesSilent { .. })) && hears_any_node(own)
        });
        let targets = &mut self.capability.targets;
        targets.record(
            ReachTarget::Heartbeats,
            if receives_heartbeats { Contact::Answered } else { Contact::Failed },
            now,
        );

        // Holder processes poll the members at different moments. After the polls stop, record no result for one interval, so that a stopped
        // holder does not appear to reach some members but not others. A member that has just started waits as long for its first poll.
        let (polled, started) = (self.capability.holder_polled, *self.capability.started.get_or_insert(now));
        if polled.is_some_and(|at| now < at + POLL_GAP_MAX) {
            targets.record(ReachTarget::Holders, Contact::Answered, now);
        } else if now < polled.unwrap_or(started) + POLL_GAP_MAX + HOLDER_POLL {
            targets.forget(&ReachTarget::Holders);
        } else {
            targets.record(ReachTarget::Holders, Contact::Failed, now);
        }

        let others =
            self.leader_state.fresh_reports(now).filter(|it| it.member != self.me).flat_map(|it| &it.reach);
        let due;
        (self.capability.reach, due) = targets.compare(&self.state, others, self.leads.is_some(), now);
        // Without another voter there is nothing to compare with.
        if self.leader_state.voters.len() > 1 {
            outputs.extend(due.iter().filter_map(|target| self.contact_request(target)));
        }
    }

    fn contact_request(&self, target: &ReachTarget) -> Option<Output> {
        match target {
            ReachTarget::FenceDevice(node) => {
                Some(Output::ReadPower(self.state.fence_level(&self.state.nodes.get(node)?.node, 0)))
            }
            ReachTarget::Provider(name) => {
                let (check, user) = crate::preflight::readiness::any_check(&self.state, name)?;
                let provider = self.state.provider(name).ok()?;
                let expected = user.map(|user| self.state.initiators(user, &provider)).unwrap_or_default();
                Some(Output::Check { check, provider, expected, networks: vec![] })
            }
            ReachTarget::Heartbeats | ReachTarget::Holders => None,
        }
    }

    /// The voters that reach a target that this member cannot, and that have fewer unreachable targets. Targets that a failover needs now
    /// are compared first. A tie is not enough, so that the leadership does not rotate.
    fn better_placed(&self, now: Mono) -> Vec<MemberId> {
        let cut_off = |reach: &[(ReachTarget, Reachability)]| {
            let targets = reach.iter().filter(|(_, reach)| *reach == Reachability::CutOff);
            (targets.clone().filter(|(it, _)| is_needed_now(&self.state, it)).count(), targets.count())
        };
        let own = &self.capability.reach;
        let helps = |(target, reach): &(ReachTarget, Reachability)| {
            *reach == Reachability::Reached && own.contains(&(target.clone(), Reachability::CutOff))
        };
        let is_better = |it: &&Report| it.reach.iter().any(helps) && cut_off(&it.reach) < cut_off(own);
        self.others(now)
            .filter(is_better)
            .map(|it| it.member)
            .filter(|it| !self.leader_state.unfit.contains(it))
            .collect()
    }

    fn step_aside(&mut self, better: Vec<MemberId>, now: Mono, outputs: &mut Vec<Output>) {
        let elected = *self.capability.elected.get_or_insert(now);
        let own = &self.capability;
        let Some((reason, since)) = own.incapable else { return };

        let tenure = own.handovers.len().checked_sub(1).map_or(0, |more| TENURE_MIN.0 << more.min(8));
        if now.since(elected).0 < tenure {
            return;
        }

        let mut successors = match reason {
            // No successor can catch up with the log, so resign and let the other voters elect a leader. That needs at least three voters.
            IncapableReason::NoCommits => {
                if self.leader_state.voters.len() > 2 && !own.capable.is_empty() && self.may_try_handover(now)
                {
                    self.leader_state.handed_over = Some((now, self.me));
                    outputs.push(Output::Resign);
                }
                return;
            }
            IncapableReason::NoReports if now.since(since) >= NO_REPORTS_MAX => own.capable.clone(),
            IncapableReason::NoReports => return,
            IncapableReason::CutOff if now.since(since) < self.cut_off_delay() => return,
            IncapableReason::CutOff => better.into_iter().filter(|it| own.capable.contains(it)).collect(),
        };
        // Skip a member whose node is about to be stopped: it would hand the leadership back.
        let homes = self.state.member_nodes();
        let is_stopped = |node: &&NodeId| self.state.plans_of_node(node).any(|it| it.may_stop(node));
        successors.retain(|successor| !homes.get(successor).is_some_and(is_stopped));
        self.hand_over(&successors, now, outputs);
    }

    /// How long a leader that is cut off waits for that to end. It does not wait if a failover could suffer, or if it could miss a failure.
    fn cut_off_delay(&self) -> Millis {
        let is_cut_off_from = |target| self.capability.reach.contains(&(target, Reachability::CutOff));
        let hears_no_node =
            is_cut_off_from(ReachTarget::Heartbeats) && !self.own_report().is_some_and(hears_any_node);
        if hears_no_node || is_cut_off_from(ReachTarget::Holders) || is_failover_pending(&self.state) {
            return Millis(0);
        }

        let thousands = self.state.nodes.len() as u64 / 1000;
        Millis(thousands * CUT_OFF_DELAY_PER_1000_NODES.0)
    }

    /// Returns the candidates that are able to lead, or all of them if none is.
    pub(super) fn prefer_capable(&self, successors: Vec<MemberId>) -> Vec<MemberId> {
        let capable =
            Vec::from_iter(successors.iter().copied().filter(|it| self.capability.capable.contains(it)));
        if capable.is_empty() { successors } else { capable }
    }
}

fn hears_any_node(report: &Report) -> bool {
    report.observations.values().any(|observation| matches!(observation, Observation::Alive { .. }))
}

#[cfg(test)]
mod tests;
