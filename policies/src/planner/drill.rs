//! The next step of each drill, and which spare a policy drills next.
//!
//! A drill only powers off a spare that it powered on itself, and yields to a failover that needs a spare.

use super::{PlanContext, PlanOutput};
use crate::model::DrillResult::{Aborted, Failed, Passed};
use crate::model::{DrillResult, DrillStep, Intent, Step, Verdict, Waiting};
use crate::rules::leader_state::deadlines::{Deadline, Task};
use crate::rules::leader_state::{LastPower, POWER_AGE_MAX};
use crate::state::{Drill, DrillStage, NodeRecord, NodeState};
use vocabulary::*;

/// Default for `spares.drill_every`.
const DRILL_EVERY: Millis = Millis(7 * 24 * 3_600_000);
/// Delay before an aborted drill is due again. Lower: a lasting obstacle fills the history with retries. Higher: the drill misses its
/// window.
const ABORTED_RETRY_AFTER: Millis = Millis(3_600_000);
/// Power-off attempts before the drill fails and leaves the spare to an operator. A leader change can use up one attempt.
const OFF_TRIES_MAX: usize = 3;
/// Extra time after `suspect_after`, in which every member can probe a powered-off spare and report it silent.
const SILENCE_MARGIN: Millis = Millis(10_000);

impl PlanContext<'_> {
    /// Plans the drills. Call this after planning the instances, whose wait reasons show whether a spare is needed.
    pub(super) fn drills(&self, nodes: &[&NodeRecord], output: &mut PlanOutput) {
        let is_needed =
            output.waiting.values().flatten().any(|reason| matches!(reason, Waiting::NoFittingSpare { .. }));
        for record in nodes {
            if let Some(step) = record.drilling().and_then(|drill| self.drill(record, drill, is_needed)) {
                output.propose(self.leader, Step::Drill { node: record.node.name.clone(), step });
            }
        }
        if !is_needed
            && output.commands.is_empty()
            && let Some(step) = self.scheduled_drill()
        {
            output.propose(self.leader, step);
        }
    }

    fn drill(&self, record: &NodeRecord, drill: &Drill, is_needed: bool) -> Option<DrillStep> {
        if record.has_open_operation() {
            return None;
        }
        if !self.state.is_free_for_drill(record) {
            return Some(DrillStep::End(Aborted("the spare was fenced or put into maintenance".to_owned())));
        }
        let abort = is_needed
            .then_some("a failover needs a spare")
            .or(record.cordoned.then_some("the spare was cordoned"));
        let abort = abort.map(|reason| Aborted(reason.to_owned()));
        let (node, last) = (&record.node.name, record.drill_intents().next_back());
        match &drill.stage {
            DrillStage::Ordered => abort.map(DrillStep::End).or_else(|| self.begin_drill(node)),
            DrillStage::Starting => self.await_drill_start(drill, last?, abort),
            DrillStage::Stopping(result) => self.end_drill(record, last?, result),
            DrillStage::Ended { .. } => None,
        }
    }

    /// The first step of a drill. Checks the fence device first: a wrong address may belong to a machine that is in service or fenced.
    fn begin_drill(&self, node: &NodeId) -> Option<DrillStep> {
        let check = self.leader_state.fences.levels(node).first()?;
        let shared = [FenceFault::SharedAddress, FenceFault::SharedGuid];
        let fault =
            check.findings.iter().find(|it| it.blocks || shared.contains(&it.fault)).map(|it| it.fault);
        let is_unreachable = self.leader_state.presence(node, self.now).power == LastPower::NoReply;
        if let Some(fault) = fault.or(is_unreachable.then_some(FenceFault::Unreachable)) {
            return Some(DrillStep::End(Failed(format!("{fault}; run `hactl node check {node}`"))));
        }
        // The power reading's age counts from the response; otherwise a slow BMC's reading would never be fresh.
        let reading =
            self.leader_state.powers.get(node).filter(|it| self.now.since(it.received) <= POWER_AGE_MAX)?;
        Some(match (reading.power?, self.is_responding(node)) {
            (Power::Off, false) => DrillStep::SwitchOn,
            (_, _) => {
                DrillStep::End(Aborted("the spare is already on; a drill needs it powered off".to_owned()))
            }
        })
    }

    fn await_drill_start(&self, drill: &Drill, on: &Intent, abort: Option<DrillResult>) -> Option<DrillStep> {
        let node = on.action.node();
        if let Some((Outcome::Refused(reason), _)) = &on.end {
            return Some(DrillStep::End(Failed(format!(
                "power-on refused ({reason}); run `hactl node check {node}`"
            ))));
        }
        let is_late = self.elapsed(&Deadline::of(Task::Drill, on)).has_reached(drill.start_max);
        // Keep the spare on until its outlets' wiring is confirmed, which is possible only while the spare runs.
        let record = self.state.nodes.get(node)?;
        let is_confirmed =
            (0..record.node.fencing.len()).all(|level| record.untrusted_reason(level, self.wall).is_none());
        let result = if self.is_responding(node) && (is_confirmed || is_late) {
            let took = self.leader_state.age(on.token, self.now);
            Passed(format!("answered {} after power-on", Millis::secs(took.0.div_ceil(1000))))
        } else if is_late {
            let trouble = on.trouble().map(|reason| format!(" ({reason})")).unwrap_or_default();
            let max = drill.start_max;
            let hint = "check what it boots, and that it has a network while its switch ports are closed";
            Failed(format!("no heartbeat or probe reply {max} after power-on{trouble}; {hint}"))
        } else {
            abort?
        };
        Some(DrillStep::SwitchOff(result))
    }

    /// Ends the drill only once no member sees the spare alive; otherwise the spare would be judged healthy and then failed.
    fn end_drill(&self, record: &NodeRecord, off: &Intent, result: &DrillResult) -> Option<DrillStep> {
        let node = &record.node.name;
        let policy = &self.state.policy_for(node)?.1.policy;
        let since = self.leader_state.ended_ago(off.token, self.now);
        let failed = |reason| DrillStep::End(Failed(reason));
        match off.trouble() {
            Some(reason) if record.drill_intents().count() > OFF_TRIES_MAX => {
                Some(failed(format!("power-off failed ({reason}); run `hactl node power off {node}`")))
            }
            Some(_) => (since >= policy.fencing.retry_after).then(|| DrillStep::SwitchOff(result.clone())),
            None if self.is_responding(node) => {
                let is_late = since.0 >= policy.detection.suspect_after.0.saturating_add(SILENCE_MARGIN.0);
                let device = record.node.power_device();
                is_late.then(|| {
                    failed(format!(
                        "its {device} reports off, but it still answers; cordon it and check the {device}"
                    ))
                })
            }
            None => Some(DrillStep::End(result.clone())),
        }
    }

    /// True if any member receives heartbeats or a probe reply from the node.
    fn is_responding(&self, node: &NodeId) -> bool {
        self.leader_state.fresh_observations(node, self.now).any(|observation| {
            matches!(
                observation,
                Observation::Alive { .. } | Observation::Silent { probe: ProbeResult::Replied, .. }
            )
        })
    }

    /// Picks the spare that has waited longest, for a policy whose drill window is open.
    fn scheduled_drill(&self) -> Option<Step> {
        self.state.policies.iter().find_map(|(name, policy)| {
            let spares = &policy.policy.spares;
            spares.drill_windows.iter().find_map(|window| window.open_for(self.wall))?;
            self.add_spare_search_work();
            let every = spares.drill_every.unwrap_or(DRILL_EVERY);
            let is_due = |drill: &Drill| {
                let is_aborted = matches!(drill.ended(), Some((Aborted(_), _)));
                self.wall.since(drill.order.at) >= if is_aborted { ABORTED_RETRY_AFTER } else { every }
            };
            let due = self.state.nodes.values().filter(|record| {
                record.undrillable().is_none()
                    && record.drill.as_deref().is_none_or(is_due)
                    && spares.labels.iter().all(|(key, value)| record.node.labels.get(key) == Some(value))
                    && self.leader_state.presence(&record.node.name, self.now).power
                        == LastPower::Read(Power::Off)
            });
            let spare = due.min_by_key(|record| record.drill.as_ref().map(|drill| drill.id))?;
            let step =
                || Step::Drill { node: spare.node.name.clone(), step: DrillStep::Schedule(name.clone()) };
            self.is_idle().then(step)
        })
    }

    /// True if the cluster is armed, no failover is running or imminent, and no spare is being drilled or cooling down.
    fn is_idle(&self) -> bool {
        let is_busy = |record: &NodeRecord| {
            let is_unhealthy = matches!(
                (&record.state, &record.verdict),
                (NodeState::Active { .. }, Verdict::Degraded | Verdict::Failed(_))
            );
            let cools = || record.drill.is_some() && self.undrained_operation(record, |_| true).is_some();
            is_unhealthy && !self.state.may_be_silent(record) || record.drilling().is_some() || cools()
        };
        self.state.armed.armed
            && self.state.running().next().is_none()
            && !self.state.nodes.values().any(is_busy)
    }
}
