//! The steps of a failover, in sequence. No step leads from the phase `Fencing` to `Moving`; only the completed fence proof does (R3).

use super::actions;
use crate::model::{Intent, Phase, Plan, Rejected, StartMethod};
use crate::policy::Policy;
use crate::state::ClusterState;
use crate::state::node::neighbours::Clearance;
use vocabulary::{Action, Effect, Millis};

pub(crate) struct StepRule {
    /// Whether an action belongs to this step. At most one rule matches.
    matches: fn(&Plan, &Action) -> bool,
    /// The step's actions; empty if the plan skips it.
    actions: fn(&ClusterState, &Plan) -> Vec<Action>,
    /// The plan enters this phase when the step begins.
    pub(crate) phase: Phase,
    needs: &'static [Prerequisite],
    /// If false, the step is attempted once, whatever the outcome.
    retried: bool,
    send_window: SendWindow,
    /// The time limit of one attempt.
    pub(crate) limit: fn(&Plan, &Policy) -> Millis,
}

/// A condition that must be met before a step begins.
enum Prerequisite {
    /// Every action of that step has ended, successfully or not.
    Ended(&'static StepRule),
    /// Every action of that step is confirmed done.
    Done(&'static StepRule),
    /// Like `Done`, but also met once the plan has left that step's phase.
    Passed(&'static StepRule),
    /// A spare that uses one of these start methods must be confirmed to be off.
    SpareOff(&'static [StartMethod]),
}

/// How long a committed step may be sent.
enum SendWindow {
    /// At any time. The step only reads or fences the old node, which is past the point of no return (R6). So a late command is harmless,
    /// unless that node gets the instance back.
    Always,
    InPhase,
    /// While the plan is in the step's phase and the step's rule still lists the action.
    WhileListed,
    /// While the plan is in the step's phase, and the action is the newest of its kind and not done.
    WhileNewest,
}

const RULES: [&StepRule; 14] = [
    &SHUT_DOWN,
    &DIAGNOSE,
    &CRASH_DUMP,
    &POWER_OFF,
    &END_LEASE,
    &ISOLATE,
    &PREEMPT,
    &SNAPSHOT,
    &RESTORE,
    &ATTACH,
    &BOOT,
    &RESTART,
    &POWER_ON,
    &START_SERVICE,
];

/// The clean stop in a planned move: either the old node's system shuts down, or its holder process stops the service.
pub(crate) const SHUT_DOWN: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::ShutDown { .. } | Action::StopService { .. }),
    actions: actions::shut_down,
    phase: Phase::Stopping,
    needs: &[],
    retried: false,
    send_window: SendWindow::InPhase,
    limit: |plan, _| plan.decision.shutdown.unwrap_or_default(),
};

pub(crate) const DIAGNOSE: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::Diagnose { .. }),
    actions: actions::diagnose,
    phase: Phase::Fencing,
    needs: &[Prerequisite::Ended(&SHUT_DOWN)],
    retried: false,
    send_window: SendWindow::Always,
    limit: |_, policy| policy.fencing.diagnose_max,
};

pub(crate) const CRASH_DUMP: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::Interrupt { .. }),
    actions: actions::crash_dump,
    phase: Phase::Fencing,
    needs: &[Prerequisite::Ended(&SHUT_DOWN)],
    retried: false,
    send_window: SendWindow::InPhase,
    limit: |_, policy| policy.fencing.crash_dump_max,
};

pub(crate) const POWER_OFF: StepRule = StepRule {
    matches: |plan, action| matches!(action, Action::PowerOff { .. }) && !plan.restarts(action),
    actions: |state, plan| {
        if plan.is_released() { vec![] } else { actions::power_offs(state, &plan.decision.from) }
    },
    phase: Phase::Fencing,
    needs: &[Prerequisite::Ended(&SHUT_DOWN)],
    retried: true,
    send_window: SendWindow::Always,
    limit: |_, policy| policy.fencing.level_deadline,
};

/// The leader ends this step when the wait is over, so it has no time limit.
pub(crate) const END_LEASE: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::EndLease { .. }),
    actions: actions::end_lease,
    phase: Phase::Fencing,
    needs: &[Prerequisite::Ended(&SHUT_DOWN)],
    retried: false,
    send_window: SendWindow::InPhase,
    limit: |_, _| Millis(0),
};

pub(crate) const ISOLATE: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::Revoke { .. } | Action::ClosePort { .. }),
    actions: actions::isolate,
    phase: Phase::Fencing,
    needs: &[Prerequisite::Ended(&SHUT_DOWN)],
    retried: true,
    send_window: SendWindow::Always,
    limit: |_, policy| policy.takeover.step_deadline,
};

/// The spare's holder process tries until it has a result or the fence is complete, so the step has no time limit.
pub(crate) const PREEMPT: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::Preempt { .. }),
    actions: |_, plan| plan.preemptions().collect(),
    phase: Phase::Fencing,
    needs: &[Prerequisite::Ended(&SHUT_DOWN)],
    retried: false,
    send_window: SendWindow::InPhase,
    limit: |_, _| Millis(0),
};

/// Snapshots the volumes. A volume's snapshot is listed only until the volume's attach begins, because the volume may be written to after
/// that.
pub(crate) const SNAPSHOT: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::Snapshot { .. }),
    actions: ClusterState::snapshot_actions,
    phase: Phase::Moving,
    needs: &[],
    retried: false,
    send_window: SendWindow::WhileListed,
    limit: |_, policy| policy.takeover.snapshot_max,
};

pub(crate) const RESTORE: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::Restore { .. }),
    actions: actions::restore,
    phase: Phase::Moving,
    needs: &[],
    retried: true,
    send_window: SendWindow::InPhase,
    limit: |_, policy| policy.backups.deadline,
};

/// Gives the spare the volumes, the networks and, if the spare is off, the boot source.
pub(crate) const ATTACH: StepRule = StepRule {
    matches: |plan, action| {
        matches!(action, Action::Attach { .. } | Action::OpenPort { .. } | Action::AttachVif { .. })
            || matches!(action, Action::SetBoot { .. }) && plan.decision.start == StartMethod::PowerOn
    },
    actions: ClusterState::move_actions,
    phase: Phase::Moving,
    needs: &[Prerequisite::Done(&RESTORE)],
    retried: true,
    send_window: SendWindow::InPhase,
    limit: |_, policy| policy.takeover.step_deadline,
};

/// Sets the boot source of a hot spare or a cloud's node. Both act on the boot source at once, so this step belongs to the start.
pub(crate) const BOOT: StepRule = StepRule {
    matches: |plan, action| {
        matches!(action, Action::SetBoot { .. }) && plan.decision.start != StartMethod::PowerOn
    },
    actions: |state, plan| {
        Vec::from_iter(state.boot_action(plan).filter(|_| plan.decision.start != StartMethod::PowerOn))
    },
    phase: Phase::Starting,
    needs: &[Prerequisite::Passed(&ATTACH), Prerequisite::SpareOff(&[StartMethod::PowerCycle])],
    retried: true,
    send_window: SendWindow::InPhase,
    limit: |_, policy| policy.takeover.step_deadline,
};

/// Switches a hot spare off, for a cold start.
pub(crate) const RESTART: StepRule = StepRule {
    matches: Plan::restarts,
    actions: actions::restart,
    phase: Phase::Starting,
    needs: &[Prerequisite::Passed(&ATTACH)],
    retried: true,
    send_window: SendWindow::WhileNewest,
    limit: |_, policy| policy.takeover.step_deadline,
};

pub(crate) const POWER_ON: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::PowerOn { .. }),
    actions: |_, plan| {
        let cold = plan
            .decision
            .spare
            .clone()
            .filter(|_| plan.decision.start != StartMethod::Warm && !plan.decision.stays_stopped);
        Vec::from_iter(cold.map(|node| Action::PowerOn { node }))
    },
    phase: Phase::Starting,
    needs: &[
        Prerequisite::Passed(&ATTACH),
        Prerequisite::SpareOff(&[StartMethod::Kexec, StartMethod::PowerCycle]),
        Prerequisite::Done(&BOOT),
    ],
    retried: true,
    send_window: SendWindow::InPhase,
    limit: |_, policy| policy.takeover.step_deadline,
};

pub(crate) const START_SERVICE: StepRule = StepRule {
    matches: |_, action| matches!(action, Action::StartService { .. }),
    actions: actions::start_service,
    phase: Phase::Starting,
    needs: &[Prerequisite::Done(&RESTORE), Prerequisite::Passed(&ATTACH), Prerequisite::Done(&POWER_ON)],
    retried: false,
    send_window: SendWindow::InPhase,
    limit: |_, policy| policy.takeover.start_deadline,
};

impl StepRule {
    pub(crate) fn of(plan: &Plan, action: &Action) -> Option<&'static StepRule> {
        RULES.into_iter().find(|rule| (rule.matches)(plan, action))
    }

    /// The step's actions, begun or not; empty until its prerequisites are met.
    pub(crate) fn ready(&self, state: &ClusterState, plan: &Plan) -> Vec<Action> {
        let all = |rule: &StepRule, holds: fn(&Plan, &Action) -> bool| {
            (rule.actions)(state, plan).iter().all(|action| holds(plan, action))
        };
        let is_met = |need: &Prerequisite| match need {
            Prerequisite::Ended(rule) => all(rule, Plan::ended),
            Prerequisite::Done(rule) => all(rule, Plan::did),
            Prerequisite::Passed(rule) => plan.phase > rule.phase || all(rule, Plan::did),
            Prerequisite::SpareOff(starts) => {
                !starts.contains(&plan.decision.start) || plan.restart().is_some_and(Intent::is_done)
            }
        };
        let is_ready = self.follows(plan.phase) && self.needs.iter().all(is_met);
        if is_ready { (self.actions)(state, plan) } else { vec![] }
    }

    fn follows(&self, phase: Phase) -> bool {
        match phase {
            Phase::Reserved | Phase::Stopping | Phase::Fencing => self.phase <= Phase::Fencing,
            Phase::Moving | Phase::Starting => self.phase >= phase,
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => false,
        }
    }

    /// Picks one of the step's alternative actions: the one that is in flight or done, or else the one after the last failure.
    pub(crate) fn current_alternative(&self, state: &ClusterState, plan: &Plan) -> Option<Action> {
        let last = plan.intents.iter().rev().find(|intent| (self.matches)(plan, &intent.action));
        if let Some(last) = last.filter(|last| last.end.is_none() || last.is_done()) {
            return Some(last.action.clone());
        }
        let all = self.ready(state, plan);
        let next = last.and_then(|last| all.iter().skip_while(|action| **action != last.action).nth(1));
        next.or(all.first()).cloned()
    }
}

/// Checks that the action may begin, and returns the phase that the plan then enters.
pub(super) fn admit(state: &ClusterState, plan: &Plan, action: &Action) -> Result<Phase, Rejected> {
    if plan.phase.is_over() {
        return Err(Rejected::WrongPhase { plan: plan.id, phase: plan.phase });
    }
    let is_used_up = |rule: &StepRule| !rule.retried && plan.tried(action);
    let rule = StepRule::of(plan, action)
        .filter(|rule| rule.ready(state, plan).contains(action) && !is_used_up(rule));
    let rule = rule.ok_or_else(|| Rejected::NotAStep { plan: plan.id, action: action.to_string() })?;
    // A node drain turns into a fence only at this step, so check the limit on concurrent fences now.
    if (plan.phase, rule.phase) == (Phase::Stopping, Phase::Fencing) {
        state.check_in_flight(&plan.decision)?;
        check_no_outage(state, plan)?;
    }
    if rule.phase == Phase::Fencing && !plan.is_released() {
        let from = state.node(&plan.decision.from)?;
        let neighbours = state.check_neighbours(from, plan.decision.instance.as_ref(), Clearance::Fence);
        neighbours.map_err(|missing| Rejected::NotProven { plan: plan.id, missing })?;
    }
    if rule.phase > Phase::Fencing && state.has_fenced_spare(plan) {
        return Err(Rejected::NotAStep { plan: plan.id, action: action.to_string() });
    }
    Ok(rule.phase)
}

/// Rejects the fence of a node whose stop has failed while its storage may be failing for all nodes.
fn check_no_outage(state: &ClusterState, plan: &Plan) -> Result<(), Rejected> {
    if !plan.has_failed_stop() {
        return Ok(());
    }

    match state.moved_by(plan).and_then(|record| state.outage_before_fence(record)) {
        Some(reason) => Err(Rejected::NotProven { plan: plan.id, missing: reason }),
        None => Ok(()),
    }
}

pub(super) fn wants(state: &ClusterState, plan: &Plan, effect: &Effect) -> bool {
    StepRule::of(plan, &effect.action).is_some_and(|rule| match rule.send_window {
        SendWindow::Always => plan.phase <= Phase::Fencing || !plan.decision.is_in_place(),
        SendWindow::InPhase | SendWindow::WhileListed | SendWindow::WhileNewest
            if plan.phase != rule.phase || state.has_fenced_spare(plan) =>
        {
            false
        }
        SendWindow::InPhase => true,
        SendWindow::WhileListed => (rule.actions)(state, plan).contains(&effect.action),
        SendWindow::WhileNewest => {
            let newest = plan.intents.iter().rev().find(|intent| (rule.matches)(plan, &intent.action));
            newest.is_some_and(|newest| newest.token == effect.token && !newest.is_done())
        }
    })
}

impl ClusterState {
    /// True if the plan has assigned its instance to a node that is being fenced, or was, for another of its instances. Such a node
    /// gets nothing.
    pub(crate) fn has_fenced_spare(&self, plan: &Plan) -> bool {
        !plan.phase.is_before_proof() && self.spare_of(plan).is_some_and(|it| !it.is_in_service())
    }

    /// The actions of the plan's present phase, whether they are ready or not.
    pub fn phase_actions(&self, plan: &Plan) -> Vec<Action> {
        self.actions_of(plan, |rule| rule.follows(plan.phase) && rule.phase <= plan.phase.max(Phase::Fencing))
    }

    /// All actions that may start the spare.
    pub fn start_actions(&self, plan: &Plan) -> Vec<Action> {
        self.actions_of(plan, |rule| rule.phase == Phase::Starting)
    }

    fn actions_of(&self, plan: &Plan, which: impl Fn(&StepRule) -> bool) -> Vec<Action> {
        RULES.into_iter().filter(|rule| which(rule)).flat_map(|rule| (rule.actions)(self, plan)).collect()
    }
}
