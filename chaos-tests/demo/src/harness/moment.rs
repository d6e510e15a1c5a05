//! The moments of a failover that a rig waits for. They are recognised by an event's kind, so rewording an event breaks no rig.

use policies::{Action, Actor, Event, EventKind, NodeId, Outcome};

#[derive(Clone, Debug)]
pub enum Moment {
    /// A failover has committed the intent of such a step.
    Begins(StepKind),
    BeginsOn(StepKind, NodeId),
    /// An attempt at such a step has ended, with any outcome.
    Ends(StepKind),
    /// An attempt at such a step was refused, or its outcome is unknown.
    Fails(StepKind),
    IsDoneOn(StepKind, NodeId),
    NodeFenced,
    SpareGivenUp(NodeId),
    /// The cluster powers off a quarantined node that was found on.
    PoweredOffAgain(NodeId),
}

#[derive(Clone, Copy, Debug)]
pub enum StepKind {
    PowerOff,
    Revoke,
    ClosePort,
    /// Of a volume or of a VIF.
    Attach,
    AttachVif,
    SetBoot,
    PowerOn,
}

impl Moment {
    pub fn is_at(&self, event: &Event) -> bool {
        let Some(kind) = event.kind() else { return false };

        match (self, &kind) {
            (Moment::Begins(step), EventKind::StepBegun { action, failover: Some(_), .. })
            | (Moment::Ends(step), EventKind::StepEnded { action, .. }) => step.covers(action),
            (Moment::BeginsOn(step, node), EventKind::StepBegun { action, failover: Some(_), .. })
            | (
                Moment::IsDoneOn(step, node),
                EventKind::StepEnded { action, outcome: Outcome::Done(_), .. },
            ) => step.covers(action) && action.node() == node,
            (Moment::Fails(step), EventKind::StepEnded { action, outcome, .. }) => {
                step.covers(action) && !matches!(outcome, Outcome::Done(_))
            }
            (Moment::NodeFenced, EventKind::NodeFenced { .. }) => true,
            (Moment::SpareGivenUp(node), EventKind::FailoverReplaced { spare, .. }) => spare == node,
            (
                Moment::PoweredOffAgain(node),
                EventKind::StepBegun { action, by: Some(Actor::Cluster), .. },
            ) => StepKind::PowerOff.covers(action) && action.node() == node,
            (_, _) => false,
        }
    }
}

impl StepKind {
    fn covers(self, action: &Action) -> bool {
        match self {
            StepKind::PowerOff => matches!(action, Action::PowerOff { .. }),
            StepKind::Revoke => matches!(action, Action::Revoke { .. }),
            StepKind::ClosePort => matches!(action, Action::ClosePort { .. }),
            StepKind::Attach => matches!(action, Action::Attach { .. } | Action::AttachVif { .. }),
            StepKind::AttachVif => matches!(action, Action::AttachVif { .. }),
            StepKind::SetBoot => matches!(action, Action::SetBoot { .. }),
            StepKind::PowerOn => matches!(action, Action::PowerOn { .. }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{LogIndex, PlanId, Wall};

    fn node(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    fn power_off(failover: Option<PlanId>, by: Option<Actor>) -> Event {
        let action = Action::PowerOff { node: node("n1"), level: 0 };
        let kind = EventKind::StepBegun { action, failover, backup: None, by, reason: None };
        Event::new(LogIndex(7), Wall(1), vec![], &kind, "any text".to_owned())
    }

    #[test]
    fn a_step_is_known_by_its_kind_its_node_and_who_began_it() {
        let of_failover = power_off(Some(PlanId(5)), None);
        assert!(Moment::Begins(StepKind::PowerOff).is_at(&of_failover));
        assert!(Moment::BeginsOn(StepKind::PowerOff, node("n1")).is_at(&of_failover));
        assert!(!Moment::BeginsOn(StepKind::PowerOff, node("n10")).is_at(&of_failover));
        assert!(!Moment::Begins(StepKind::PowerOn).is_at(&of_failover));
        assert!(!Moment::Ends(StepKind::PowerOff).is_at(&of_failover));
        assert!(!Moment::IsDoneOn(StepKind::PowerOff, node("n1")).is_at(&of_failover));

        let again = Moment::PoweredOffAgain(node("n1"));
        assert!(again.is_at(&power_off(None, Some(Actor::Cluster))));
        assert!(!again.is_at(&power_off(None, Some(Actor::from("admin")))));
        assert!(!again.is_at(&of_failover));
    }
}
