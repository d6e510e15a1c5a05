//! A watchdog that an operator has chosen as a fence, and that would not be one.

use super::{Advice, Problem, ProblemCode, ProblemContext, ProblemSubject, Severity};
use crate::state::{NodeRecord, NodeState, WatchdogObstacle};
use vocabulary::{Millis, NodeId};

/// A node confirms new terms within a second or two. Lower: each maintenance raises a warning.
const CONFIRMATION_MAX: Millis = Millis::secs(10);

impl ProblemContext<'_> {
    pub(super) fn watchdog_problem(&self, record: &NodeRecord) -> Option<Problem> {
        if !record.may_need_lease_terms()
            || !matches!(record.state, NodeState::Spare | NodeState::Active { .. })
        {
            return None;
        }

        let name = &record.node.name;
        let problem = |severity, text: &str, next: String| {
            let subject = ProblemSubject::Node(name.clone());
            Some(Problem::new(ProblemCode::WatchdogFault, severity, subject, text).next(Advice::manual(next)))
        };
        let is_overdue =
            record.lease.as_ref().is_some_and(|it| self.view.at.since(it.since) > CONFIRMATION_MAX);
        let check_holder = format!("on {name}, check `systemctl status ha-agent-hold ha-agent-watchdog`");

        if record.awaits_suspension() && record.holds_anything() {
            let severity = if is_overdue { Severity::Warning } else { Severity::Info };
            let text = "it has not confirmed that its lease is suspended, so it still needs a majority of the members";
            return problem(severity, text, check_holder);
        }
        if record.watchdog_report().is_some_and(|it| it.lacks_grants) {
            let severity =
                if self.state.any_resident(name).is_some() { Severity::Critical } else { Severity::Warning };
            let next =
                format!("let UDP pass between {name} and the members' heartbeat port, in both directions");
            return problem(
                severity,
                "no majority of the members grants its lease, so it can run no service",
                next,
            );
        }

        let obstacle = self.state.watchdog_obstacle(record)?;
        let severity = match obstacle {
            WatchdogObstacle::Suspended => return None,
            WatchdogObstacle::NotConfirmed if !is_overdue => return None,
            WatchdogObstacle::DrillRuns if !self.is_drill_overdue(record) => Severity::Info,
            WatchdogObstacle::DrillRuns
            | WatchdogObstacle::NotSetUp
            | WatchdogObstacle::NotArmed(_)
            | WatchdogObstacle::Softdog
            | WatchdogObstacle::NotDrilled
            | WatchdogObstacle::DrillFailed(_)
            | WatchdogObstacle::Changed
            | WatchdogObstacle::NotConfirmed
            | WatchdogObstacle::NotForInstance => Severity::Warning,
        };
        let next = next_step(&obstacle, name, record.state == NodeState::Spare).unwrap_or(check_holder);
        problem(severity, &format!("its watchdog is no fence: {obstacle}"), next)
    }

    /// After the reset, a node has as long to boot as a spare has in a failover.
    pub(super) fn is_drill_overdue(&self, record: &NodeRecord) -> bool {
        let Some(drill) = &record.watchdog_drill else { return false };
        let Some((_, policy)) = self.state.policy_for(&record.node.name) else { return false };
        self.view.at.since(drill.order.at) > policy.policy.takeover.start_deadline
    }
}

fn next_step(obstacle: &WatchdogObstacle, node: &NodeId, is_spare: bool) -> Option<String> {
    Some(match obstacle {
        WatchdogObstacle::NotSetUp | WatchdogObstacle::NotArmed(_) => {
            format!("on {node}, run `ha-agent watchdog enable`")
        }
        WatchdogObstacle::Softdog => {
            format!(
                "enable a hardware watchdog, or accept that with: hactl node set {node} watchdog.accept_softdog=true"
            )
        }
        WatchdogObstacle::NotDrilled | WatchdogObstacle::DrillFailed(_) | WatchdogObstacle::Changed => {
            let first = if is_spare { "" } else { "move its instance away, then: " };
            format!("{first}hactl node drill-watchdog {node}")
        }
        WatchdogObstacle::DrillRuns => {
            format!("wait until {node} has booted; if it does not, look at its console")
        }
        WatchdogObstacle::NotForInstance => format!("hactl node set {node} watchdog.fence=false"),
        WatchdogObstacle::Suspended | WatchdogObstacle::NotConfirmed => return None,
    })
}
