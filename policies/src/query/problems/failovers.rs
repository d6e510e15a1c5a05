//! Problems of running or stuck failovers, and of operators' orders that are still pending.

use super::advice::{end_abstention, holder_journal, power_alone};
use super::services::is_start_late;
use super::{
    Advice, Impact, PLANNED_OUTAGE_MAX, Problem, ProblemCode, ProblemContext, ProblemSubject, Remedy,
    Severity,
};
use crate::model::{Phase, Plan, Request, StartMethod, Verdict, Waiting};
use crate::policy::window::utc;
use crate::state::service_health::ServiceCondition;
use crate::state::{ClusterState, InstanceRecord, Order};
use vocabulary::{Action, LogIndex, NodeId};

/// All that an operator can do about a running failover, safest first. Empty unless it is stuck or has a failing step.
pub fn failover_advice(state: &ClusterState, plan: &Plan) -> Vec<Advice> {
    let failing = state.confirmable(plan);
    if plan.stuck.is_none() && failing.is_empty() {
        return vec![];
    }

    // Nothing continues until the records are verified, and an abort leaves the node and the instance alone.
    if state.unverified().is_some() {
        return vec![Advice::manual("hactl verify"), Advice::when("end it", Remedy::Abort(plan.id))];
    }

    // No device takes part in a holder's stop.
    if plan.open_service_stop().is_some() {
        return vec![Advice::manual("fix the cause, and it continues"), way_to_end(state, plan)];
    }

    let mut all = vec![Advice::manual("repair the device, or correct the inventory: hactl apply")];
    all.extend(confirm_off(state, plan));
    all.extend(failing.iter().map(|intent| confirm_step(plan, &intent.action.to_string(), intent.token)));
    all.push(way_to_end(state, plan));
    all
}

/// `None` if the failover needs no confirmation any more.
fn confirm_off(state: &ClusterState, plan: &Plan) -> Option<Advice> {
    let from = &plan.decision.from;
    let is_known_off = plan.powered_off().is_some() || state.nodes.get(from)?.confirmed_off.is_some();

    // Without a fence device, there may be no step that begins the phase `fencing`.
    (plan.phase.is_before_proof() && !is_known_off).then(|| {
        Advice::when(format!("only if you have seen that {from} is off"), Remedy::ConfirmOff(from.clone()))
    })
}

/// The advice to do a failing step by hand.
pub fn confirm_step(plan: &Plan, action: &str, token: LogIndex) -> Advice {
    Advice::when(format!("{action} yourself, then"), Remedy::ConfirmStep(plan.id, token))
}

/// Like [`give_up`], but a release that one of its failovers has begun ends only with that one.
fn way_to_end(state: &ClusterState, plan: &Plan) -> Advice {
    let has_begun_release = |it: &&Plan| it.decision.is_resumption() && !it.intents.is_empty();
    let first = state.plans_of_node(&plan.decision.from).find(has_begun_release);
    give_up(first.filter(|_| plan.phase == Phase::Reserved).unwrap_or(plan))
}

/// The advice to end the failover unfinished.
pub fn give_up(plan: &Plan) -> Advice {
    if plan.phase == Phase::Reserved {
        return Advice::when("cancel it", Remedy::Cancel(plan.id));
    }

    let effect =
        "its instance stays stopped, and its node is powered off and quarantined unless it runs others";
    Advice::when(format!("end it ({effect})"), Remedy::Abort(plan.id))
}

/// True if a planned move has not yet touched its instance.
pub fn still_runs(state: &ClusterState, plan: &Plan) -> bool {
    plan.phase == Phase::Reserved && is_planned(state, plan)
}

/// True if the failover was ordered, and does not end an outage.
fn is_planned(state: &ClusterState, plan: &Plan) -> bool {
    let should_run = state.carried(plan).filter(|record| !state.is_stopped(record));
    plan.decision.is_planned() && !should_run.is_some_and(|it| was_down(state, plan, it))
}

/// True if the instance was down before the failover stopped it.
fn was_down(state: &ClusterState, plan: &Plan, record: &InstanceRecord) -> bool {
    let Some(from) = state.nodes.get(&plan.decision.from) else { return false };
    // After the first step, a new verdict may just reflect the failover's own shutdown or fence.
    let is_before_first_step = plan.phase == Phase::Reserved || from.judged <= plan.at;
    let node_had_failed = matches!(from.verdict, Verdict::Failed(_)) && is_before_first_step;

    let condition = state.service_health(record).map(|health| health.condition);
    let is_untouched = plan.phase == Phase::Reserved && from.maintenance.is_none();
    let service_has_failed =
        matches!(condition, Some(ServiceCondition::Failed | ServiceCondition::Restarting));

    node_had_failed || (is_untouched && service_has_failed)
}

impl ProblemContext<'_> {
    pub(super) fn of_failovers(&self) -> Vec<Problem> {
        self.state.running().map(|plan| self.of_failover(plan)).collect()
    }

    fn of_failover(&self, plan: &Plan) -> Problem {
        let (subject, from) = (ProblemSubject::Failover(plan.id), &plan.decision.from);
        let reasons = self.view.plans.get(&plan.id).map_or(&[][..], Vec::as_slice);
        let carried = self.state.carried(plan);
        let should_run = carried.filter(|record| !self.state.is_stopped(record));
        let is_planned = is_planned(self.state, plan);
        let still_runs = still_runs(self.state, plan);

        let stranded = self.stranded_neighbours(reasons).zip(carried);
        let problem = match (stranded, &plan.stuck) {
            (Some((stranded, record)), _) => {
                let text = format!("stuck: {}; {stranded}", self.text([stranded.reason], None));
                Problem::new(ProblemCode::FailoverStuck, Severity::Critical, subject, text)
                    .because(Some(stranded.reason))
                    .next(stranded.advice(&record.instance.name))
            }
            (None, Some(stuck)) => {
                // The stored message includes advice; only the leader still has the structured reason.
                let reason = reasons.iter().find(|why| plan.wait_text(why) == *stuck);
                let mut text = reason.map_or_else(|| stuck.clone(), |why| self.text([why], None));

                // A holder whose volume hangs reports no error, so only the comparison with other nodes says what is wrong.
                let is_fault = |why: &&Waiting| {
                    matches!(why, Waiting::SharedFault { .. } | Waiting::UnknownFault { .. })
                };
                let fault = reasons.iter().find(is_fault).filter(|fault| Some(*fault) != reason);
                text.extend(fault.map(|fault| format!("; {}", self.text([fault], None))));

                let severity = if still_runs { Severity::Warning } else { Severity::Critical };
                Problem::new(ProblemCode::FailoverStuck, severity, subject, format!("stuck: {text}"))
                    .because(reason)
                    .next(self.advice_for_stuck(plan, reasons))
            }
            (None, None) => {
                let waits =
                    if reasons.is_empty() { "in progress".to_owned() } else { self.text(reasons, None) };
                let has_fault = should_run.is_some_and(|it| self.state.dependency_outage(it).is_some());
                let has_error = has_fault || reasons.iter().any(Waiting::is_error);
                let lacks_holder = should_run.is_some_and(|it| self.waits_for_absent_holder(plan, it));
                let is_slow = should_run.is_some_and(|it| self.is_slow(plan, it));
                let is_blocked = has_error || lacks_holder || is_slow;
                let severity = if is_planned && !is_blocked { Severity::Info } else { Severity::Warning };

                let mut text = format!("{}: {waits}", plan.phase);
                text.extend(
                    plan.decision.fault.as_ref().map(|_| format!("; {}", plan.decision.cause_text())),
                );
                Problem::new(ProblemCode::FailoverRunning, severity, subject, text)
                    .because(reasons.first())
                    .explained()
            }
        };
        Problem {
            instance: carried.map(|record| record.instance.name.clone()),
            node: Some(from.clone()),
            impact: should_run.map(|_| if still_runs { Impact::Unprotected } else { Impact::Down }),
            since: Some(plan.at),
            ..problem
        }
    }

    /// True if the failover waits for a holder that should be running, but is missed or has rebooted.
    fn waits_for_absent_holder(&self, plan: &Plan, record: &InstanceRecord) -> bool {
        let is_warm = plan.decision.start == StartMethod::Warm;
        let warm_start = plan.service_start().filter(|start| is_warm && start.end.is_none());
        let Some(step) = plan.open_service_stop().or(warm_start) else { return false };
        let Some(node) = self.state.nodes.get(step.action.node()) else { return false };

        let is_missed = matches!(node.verdict, Verdict::Failed(_))
            || self.node_reasons(&node.node.name).iter().any(Waiting::delays_verdict);
        let has_rebooted = node.holder.as_ref().is_some_and(|it| it.is_interrupted)
            || self.unconfirmed_service(record, node).is_some_and(|it| it.is_outage());

        is_missed || has_rebooted
    }

    /// True if the failover has taken longer than anybody planned for. Whoever orders one that boots a machine expects to wait for that,
    /// but nobody has ordered a neighbour's.
    fn is_slow(&self, plan: &Plan, record: &InstanceRecord) -> bool {
        let now = self.view.at;
        let needs_boot = !record.instance.is_held() || plan.decision.start != StartMethod::Warm;
        if needs_boot
            && !plan.decision.makes_way()
            && let Some((Phase::Starting, since)) = plan.entered.last()
        {
            return is_start_late(self.state, record, *since, now);
        }

        let first_step = plan.entered.iter().find(|(phase, _)| *phase != Phase::Reserved);
        record.instance.is_held() && first_step.is_some_and(|(_, at)| now.since(*at) >= PLANNED_OUTAGE_MAX)
    }

    /// The least drastic step that unblocks a stuck failover, or else ends it.
    fn advice_for_stuck(&self, plan: &Plan, reasons: &[Waiting]) -> Advice {
        if self.state.unverified().is_some() {
            return Advice::manual("hactl verify");
        }
        if let Some(intent) = self.state.confirmable(plan).first() {
            let condition =
                format!("fix the cause, and it continues; or, only if you did `{}` yourself", intent.action);
            return Advice::when(condition, Remedy::ConfirmStep(plan.id, intent.token));
        }

        let has_failed_power_off = plan
            .intents
            .iter()
            .any(|it| matches!(it.action, Action::PowerOff { .. }) && it.trouble().is_some());
        let lacks_power_proof =
            has_failed_power_off || reasons.iter().any(|it| matches!(it, Waiting::PowerProofMissing { .. }));
        if lacks_power_proof && let Some(advice) = confirm_off(self.state, plan) {
            return advice;
        }

        reasons.iter().rev().find_map(|reason| self.advice_for_wait(plan, reason)).unwrap_or_else(|| {
            let Advice { condition, remedy } = way_to_end(self.state, plan);
            let condition = condition.map(|it| format!("fix the cause, and it continues; or {it}"));
            Advice { condition, remedy }
        })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "an abort ends any other wait")]
    fn advice_for_wait(&self, plan: &Plan, reason: &Waiting) -> Option<Advice> {
        match reason {
            Waiting::ServiceStarting { node, trouble: Some(_), .. }
                if self.state.nodes.get(node)?.has_current_report() =>
            {
                Some(Advice::manual(format!("fix the cause, and it continues; {}", holder_journal(node))))
            }
            Waiting::Retrying { .. }
                if plan.phase == Phase::Stopping
                    && plan.service_stop().is_some()
                    && !self.state.old_node_of(plan)?.has_silent_holder() =>
            {
                let journal = holder_journal(&plan.decision.from);
                Some(Advice::manual(format!("fix the cause, and it continues; {journal}")))
            }
            Waiting::SharedFault { .. } | Waiting::UnknownFault { .. } => {
                let record = self.state.carried(plan)?;
                Some(super::dependencies::advice(record, &self.state.dependency_outage(record)?))
            }
            Waiting::Recovering { .. } | Waiting::SparesTesting { .. } | Waiting::Neighbours { .. } => {
                Some(Advice::manual("wait; it continues by itself"))
            }
            Waiting::HeldElsewhere { .. } | Waiting::Strays { .. } => {
                self.advice_for_obstacle(self.state.carried(plan)?, reason)
            }
            Waiting::MembersAbstain { .. } => Some(end_abstention()),
            loss if loss.is_data_loss() && plan.decision.is_resumption() => {
                let condition = "only a new failover can be approved; end this one, then start the instance";
                Some(Advice::when(condition, Remedy::Abort(plan.id)))
            }
            Waiting::NothingToIsolate { .. } => Some(power_alone(&plan.decision.policy.0)),
            Waiting::OldNodeOn { node } if self.state.nodes.get(node)?.maintenance.is_none() => {
                let condition = format!("only after you have unplugged {node}");
                Some(Advice::when(condition, Remedy::BeginMaintenance(node.clone())))
            }
            Waiting::NotBlocklisted { node, .. } => {
                let condition =
                    format!("if the entry cannot be put back, once you have seen that {node} is off");
                Some(Advice::when(condition, Remedy::ConfirmOff(node.clone())))
            }
            Waiting::BlocklistUnread { node, provider } => {
                let condition =
                    format!("if {provider} cannot be read, once you have seen that {node} is off");
                Some(Advice::when(condition, Remedy::ConfirmOff(node.clone())))
            }
            Waiting::Disarmed { .. } if !self.state.armed.armed => {
                let purpose = if plan.phase.is_before_proof() {
                    format!("to let the cluster fence {}", plan.decision.from)
                } else {
                    "to fence the spare that did not start, and take another".to_owned()
                };
                Some(Advice::when(purpose, Remedy::Arm))
            }
            _ => None,
        }
    }

    pub(super) fn of_orders(&self, all: &mut Vec<Problem>) {
        all.extend(
            self.state.pending().into_iter().filter_map(|(request, order)| self.of_order(request, order)),
        );
    }

    fn of_order(&self, request: Request, order: &Order) -> Option<Problem> {
        let Order { by, reason, at, until, .. } = order;
        let (subject, node, records) = match &request {
            Request::Evacuate(name) | Request::Move(name) => {
                let record = self.state.instances.get(name)?;
                (ProblemSubject::Instance(name.clone()), record.node.clone(), vec![record])
            }
            Request::Drain(node) | Request::Fence(node) | Request::Release(node) => {
                (ProblemSubject::Node(node.clone()), node.clone(), self.state.ordered_by(&request))
            }
        };

        let (reasons, mut waits) = if records.is_empty() {
            let reasons = Vec::from_iter(self.node_reasons(&node));
            (reasons.clone(), self.text(reasons, None))
        } else {
            let names_instances = matches!(subject, ProblemSubject::Node(_)) && self.is_shared(&node);
            let reasons = Vec::from_iter(records.iter().flat_map(|it| self.blockers(it)));
            (reasons, self.blockers_text(&records, names_instances))
        };
        let stranded = self.stranded_neighbours(reasons.iter().copied()).zip(records.first());
        waits.extend(stranded.as_ref().map(|(it, _)| format!("; {it}")));

        let mut text = format!("the order by {by} to {request} ({reason}) is waiting");
        text.extend(until.map(|until| format!(", at most until {}", utc(until))));
        text.extend((!waits.is_empty()).then(|| format!(": {waits}")));

        let has_error = reasons.iter().any(|reason| reason.is_error());
        let (severity, next) = match stranded {
            Some((stranded, record)) => (Severity::Critical, stranded.advice(&record.instance.name)),
            None if has_error => (Severity::Warning, withdraw(request, &reasons)),
            None => (Severity::Info, withdraw(request, &reasons)),
        };

        let concerned = records.first().copied().or_else(|| self.state.any_resident(&node));
        let problem = Problem::new(ProblemCode::OrderWaiting, severity, subject, text);
        Some(Problem {
            instance: concerned.map(|record| record.instance.name.clone()),
            node: Some(node),
            since: Some(*at),
            ..problem.because(reasons.first().copied()).next(next)
        })
    }

    fn is_shared(&self, node: &NodeId) -> bool {
        self.state.nodes.get(node).is_some_and(|it| it.is_shared())
    }

    fn blockers_text(&self, records: &[&InstanceRecord], names_instances: bool) -> String {
        let describe = |record: &&InstanceRecord| {
            let text = Some(self.text(self.blockers(record), None)).filter(|it| !it.is_empty())?;
            Some(if names_instances { format!("for {}, {text}", record.instance.name) } else { text })
        };
        Vec::from_iter(records.iter().filter_map(describe)).join("; ")
    }
}

fn withdraw(request: Request, reasons: &[&Waiting]) -> Advice {
    let condition = match reasons.first() {
        Some(Waiting::WouldPowerOff { .. }) => "repair that, and the move begins; or withdraw it",
        Some(Waiting::VolumeInUse { .. }) => {
            "end those processes, or repeat the order with `--end-users`; or withdraw it"
        }
        Some(_) | None => "to withdraw it",
    };
    Advice::when(condition, Remedy::Withdraw(request))
}
