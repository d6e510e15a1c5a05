//! Progress of membership changes and disk comparisons. For other orders, see `ha_api::progress`.

use OrderProgress::{Done, Ended, UnderWay};
use ha_api::progress::OrderProgress;
use ha_api::types::ClusterStatus;
use policies::{DiskCopy, LogIndex, MemberId};

/// Maximum lag, in log entries, of a member that counts as caught up: what a busy cluster writes between two polls.
pub(crate) const BEHIND_MAX: u64 = 16;

/// Progress of `instance verify-disk`.
pub(crate) fn verification(order: LogIndex, name: &str, copy: Option<&DiskCopy>) -> OrderProgress {
    let running = copy.and_then(|copy| copy.verifying).filter(|it| it.order.id == order);
    match (running, copy.and_then(|copy| copy.verified).filter(|it| it.id >= order)) {
        (Some(running), _) => UnderWay(vec![running.to_string()]),
        (None, Some(result)) if result.is_identical() => Done(vec![result.to_string()]),
        (None, Some(result)) => Ended(vec![], format!("{result}; `hactl status` says what to do")),
        (None, None) => Ended(vec![], format!("{name} has moved or lost its mirror copy meanwhile")),
    }
}

/// Progress of `member add`.
pub(crate) fn joined(id: MemberId, as_learner: bool, status: &ClusterStatus) -> OrderProgress {
    let Some(line) = status.members.iter().find(|line| line.id == id) else {
        return Ended(vec![], format!("{id} is no longer a member"));
    };
    let behind = line.behind.unwrap_or(u64::MAX);
    // Only voters send reports, and a voter is useful only once its reports arrive.
    let has_reported = as_learner || line.is_reachable_from(status.answered_by);
    match (line.voter || as_learner, behind <= BEHIND_MAX, has_reported) {
        (true, true, true) => Done(vec![format!("{id} has caught up")]),
        (false, _, _) => UnderWay(vec![format!("{id} does not vote yet")]),
        (true, false, _) if line.behind.is_none() => UnderWay(vec![format!("{id} does not answer yet")]),
        (true, false, _) => UnderWay(vec![format!("{id} is {behind} log entries behind")]),
        (true, true, false) => UnderWay(vec![format!("{id} has not reported yet")]),
    }
}

pub(crate) fn removed(id: MemberId, status: &ClusterStatus) -> OrderProgress {
    match status.members.iter().any(|line| line.id == id) {
        true => UnderWay(vec![format!("{id} is still a member")]),
        false => Done(vec![format!("{id} is no longer a member")]),
    }
}

pub(crate) fn transferred(to: MemberId, status: &ClusterStatus) -> OrderProgress {
    let line = status.members.iter().find(|it| it.id == status.answered_by);
    let leader = line.map_or_else(|| status.answered_by.to_string(), |it| it.machine());

    match &status.not_acting {
        _ if status.answered_by != to => UnderWay(vec![format!("{leader} leads")]),
        Some(reason) => UnderWay(vec![format!("{leader} leads but is not active yet: {reason}")]),
        None => Done(vec![format!("{leader} leads")]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{ClusterFixture, mid_failover, name};
    use crate::render::tests::{members, status_of};
    use ha_api::progress::from_state::{approval, evacuation, fence, manual_power, release};
    use ha_api::types::{FailoverDetail, InstanceDetail};
    use policies::*;
    use supervisor::api::views::facts::Facts;

    fn instance(fixture: &ClusterFixture) -> InstanceDetail {
        fixture.facts().instance(&name("web")).unwrap()
    }

    fn plans(facts: Facts<'_>) -> Vec<FailoverDetail> {
        facts.state.plans.keys().map(|id| facts.failover(*id).unwrap()).collect()
    }

    fn evacuated(fixture: &ClusterFixture, order: u64) -> OrderProgress {
        evacuation(LogIndex(order), &instance(fixture), &plans(fixture.facts()))
    }

    fn texts(lines: &[&str]) -> Vec<String> {
        lines.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_failover_is_told_phase_by_phase_until_it_is_done_or_stuck() {
        let mut fixture = mid_failover();
        let begun = ["failover f9: web moves from n1 to n2", "failover f9: reserved (after 0ms)"];
        let fencing = [&begun[..], &["failover f9: fencing (after 0ms)"]].concat();
        assert_eq!(
            evacuated(&fixture, 1),
            Ended(
                texts(&fencing),
                "failover f9 is stuck: port sw1/1 of n1 is not closed; see `hactl failover show f9`".into()
            )
        );
        let plan = fixture.state.plans.get_mut(&PlanId(9)).unwrap();
        plan.stuck = None;
        let waits = "failover f9 is waiting: not isolated: close port sw1/1 of n1 is not proven";
        let UnderWay(lines) = evacuated(&fixture, 1) else { panic!("{:?}", evacuated(&fixture, 1)) };
        assert_eq!(lines[..3], texts(&fencing));
        assert!(lines[3].starts_with("failover f9 is waiting: ") && lines.len() == 4, "{lines:?} {waits}");

        let plan = fixture.state.plans.get_mut(&PlanId(9)).unwrap();
        plan.phase = Phase::Done;
        plan.entered.push((Phase::Done, Wall(plan.at.0 + 65_000)));
        let Done(lines) = evacuated(&fixture, 1) else { panic!("{:?}", evacuated(&fixture, 1)) };
        assert_eq!(lines[3], "failover f9: done (after 1m 5s)");
        assert_eq!(lines[4..], ["web was down for 1m 5s", "web runs on n2"]);
        fixture.state.plans.get_mut(&PlanId(9)).unwrap().phase = Phase::Cancelled;
        assert!(
            matches!(evacuated(&fixture, 1), Ended(_, reason) if reason == "failover f9 was cancelled"),
            "{:?}",
            evacuated(&fixture, 1)
        );
        // The wait also covers a failover that replaces this one.
        fixture.state.plans.get_mut(&PlanId(9)).unwrap().phase = Phase::Replaced;
        assert!(matches!(evacuated(&fixture, 1), UnderWay(_)));
    }

    #[test]
    fn failovers_from_before_the_order_are_not_its_doing() {
        let mut fixture = mid_failover();
        assert_eq!(evacuated(&fixture, 9), Ended(vec![], "the request to move web was withdrawn".into()));
        let order = Order::new(&"admin".into(), "fan", Wall(1));
        let order = Evacuation::new(order);
        fixture.state.instances.get_mut(&name("web")).unwrap().evacuate = Some(order);
        fixture.view.instances.insert(name("web"), vec![Waiting::PlanRunning { plan: PlanId(3) }]);
        let UnderWay(lines) = evacuated(&fixture, 9) else { panic!("{:?}", evacuated(&fixture, 9)) };
        assert!(lines.len() == 1 && lines[0].starts_with("web is waiting: "), "{lines:?}");
    }

    #[test]
    fn an_approval_is_withdrawn_when_the_node_is_well_again() {
        let mut fixture = mid_failover();
        let approved = |fixture: &ClusterFixture, order| {
            let node = fixture.facts().node(&name("n1")).unwrap();
            approval(LogIndex(order), Some(&node), &instance(fixture), &plans(fixture.facts()))
        };
        assert!(matches!(approved(&fixture, 1), Ended(_, reason) if reason.contains("stuck")));
        let order = Order::new(&"admin".into(), "seen", Wall(1));
        fixture.state.nodes.get_mut(&name("n1")).unwrap().approved = Some(order);
        assert_eq!(approved(&fixture, 9), UnderWay(vec![]));
        let node = fixture.state.nodes.get_mut(&name("n1")).unwrap();
        (node.approved, node.verdict) = (None, Verdict::Healthy);
        assert_eq!(approved(&fixture, 9), Ended(vec![], "web was not moved: n1 is healthy".into()));
    }

    #[test]
    fn a_fence_is_done_when_it_is_proven() {
        let mut fixture = mid_failover();
        let fenced = |fixture: &ClusterFixture, order| {
            let node = fixture.facts().node(&name("n1")).unwrap();
            fence(LogIndex(order), &node, &plans(fixture.facts()))
        };
        assert!(matches!(fenced(&fixture, 1), Ended(_, reason) if reason.contains("stuck")));
        fixture.state.plans.get_mut(&PlanId(9)).unwrap().phase = Phase::Starting;
        let Done(lines) = fenced(&fixture, 1) else { panic!() };
        assert_eq!(lines.last().unwrap(), "n1 is fenced");
        assert!(
            matches!(fenced(&fixture, 9), Ended(_, reason) if reason == "the request to fence n1 was withdrawn")
        );
        let order = Order::new(&"admin".into(), "smoke", Wall(1));
        fixture.state.nodes.get_mut(&name("n1")).unwrap().fence_order = Some(order.clone());
        assert_eq!(fenced(&fixture, 9), UnderWay(vec![]));
        // After its release from quarantine, the node is cleaned and becomes a spare.
        let mut node = fixture.facts().node(&name("n1")).unwrap();
        assert_eq!(release(&node), Ended(vec![], "n1 is being fenced by f9 again".into()));
        node.record.state = NodeState::Cleaning { plan: Some(PlanId(9)), order, proof: None };
        assert_eq!(release(&node), UnderWay(vec!["n1 is being released".into()]));
        node.record.state = NodeState::Spare;
        assert_eq!(release(&node), Done(vec!["n1 is a spare".into()]));
    }

    #[test]
    fn what_is_done_by_hand_is_told_by_its_own_end() {
        let mut node = mid_failover().facts().node(&name("n2")).unwrap();
        let action = Action::Interrupt { node: name("n2") };
        let intent = Intent {
            token: LogIndex(12),
            leader: LeaderEpoch(1),
            at: Wall(1),
            action,
            end: None,
            is_final: false,
        };
        node.record.operations =
            vec![NodeOperation { order: Order::new(&"admin".into(), "hangs", Wall(1)), intent }];
        assert_eq!(manual_power(LogIndex(12), &node), UnderWay(vec![]));
        let mut ended = |outcome| {
            node.record.operations[0].intent.end = Some((outcome, Wall(2)));
            manual_power(LogIndex(12), &node)
        };
        let done = Done(texts(&["interrupt n2 (NMI): done: accepted"]));
        assert_eq!(ended(Outcome::Done(Confirmation::Accepted)), done);
        let Ended(_, reason) = ended(Outcome::Unknown(UnknownReason::LeadershipEnded)) else { panic!() };
        assert!(reason.starts_with("interrupt n2 (NMI): outcome unknown: the leader changed"), "{reason}");
        let lost = "the request for n2 is no longer on record; see `hactl events`";
        assert_eq!(manual_power(LogIndex(3), &node), Ended(vec![], lost.into()));
    }

    #[test]
    fn a_member_has_joined_when_it_votes_has_the_log_and_is_heard() {
        let mut status = status_of(&mid_failover());
        status.members = members();
        let message = |status: &ClusterStatus, id| match joined(MemberId(id), false, status) {
            UnderWay(lines) | Done(lines) => lines.join(""),
            Ended(_, reason) => reason,
        };
        assert_eq!(message(&status, 2), "m2 has caught up");
        assert_eq!(message(&status, 3), "m3 has not reported yet");
        assert_eq!(message(&status, 4), "m4 does not vote yet");
        assert_eq!(message(&status, 5), "m5 is no longer a member");
        let lacks = UnderWay(vec!["m4 is 1200 log entries behind".into()]);
        assert_eq!(joined(MemberId(4), true, &status), lacks);
        assert_eq!(removed(MemberId(4), &status), UnderWay(vec!["m4 is still a member".into()]));
        assert!(matches!(removed(MemberId(5), &status), Done(_)));
        assert_eq!(transferred(MemberId(2), &status), UnderWay(vec!["m1 leads".into()]));
        assert_eq!(transferred(MemberId(1), &status), Done(vec!["m1 leads".into()]));
        status.not_acting = Some("it has just been elected".into());
        assert!(matches!(transferred(MemberId(1), &status), UnderWay(_)));
    }
}
