//! What a patch waits for: that a node is back, and that protection has returned. Pure functions of the API's responses.

use crate::render::why_none_fails_over;
use crate::session::CliError;
use crate::session::follow::progress::BEHIND_MAX;
use OrderProgress::{Done, Ended, UnderWay};
use ha_api::base::variant::variant_name;
use ha_api::progress::OrderProgress;
use ha_api::types::{ClusterStatus, MemberLine, NodeDetail, ProblemLine, listed};
use policies::query::problems::{Impact, ProblemCode, Severity};
use policies::{BootId, InstanceId, NodeId, NodeRecord, Verdict};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// `reboot` returns before the machine goes down. A node that has not begun to within this time is taken not to reboot.
const REBOOT_BEGINS_WITHIN: Duration = Duration::from_secs(20);

/// With one of these, the node that is to reboot may have the only good copy of the data.
const COPY_FAULTS: [ProblemCode; 2] = [ProblemCode::SplitBrain, ProblemCode::DiskCopyFault];

fn has_code(problem: &ProblemLine, code: ProblemCode) -> bool {
    problem.code == variant_name(&code)
}

pub(super) fn boot(node: &NodeDetail) -> Option<BootId> {
    node.record.binding().map(|it| it.identity.boot)
}

/// Watches a node after the command.
pub(super) struct NodeReturn {
    old_boot: Option<BootId>,
    has_rebooted: bool,
    /// Since when it has been up without a break.
    up_since: Option<Instant>,
}

impl NodeReturn {
    pub(super) fn after(old_boot: Option<BootId>) -> NodeReturn {
        NodeReturn { old_boot, has_rebooted: false, up_since: None }
    }

    pub(super) fn has_rebooted(&self) -> bool {
        self.has_rebooted
    }

    pub(super) fn note_down(&mut self) {
        self.up_since = None;
    }

    pub(super) fn observe(
        &mut self,
        node: &NodeDetail,
        status: &ClusterStatus,
        now: Instant,
    ) -> OrderProgress {
        let name = &node.record.node.name;
        self.has_rebooted = boot(node) != self.old_boot;

        if let Some(why) = why_not_up(node, status) {
            self.note_down();
            return UnderWay(vec![format!("{name} {why}")]);
        }

        let up_for = now.saturating_duration_since(*self.up_since.get_or_insert(now));
        if self.has_rebooted {
            Done(vec![format!("{name} has rebooted")])
        } else if up_for >= REBOOT_BEGINS_WITHIN {
            Done(vec![format!("{name} has not rebooted")])
        } else {
            UnderWay(vec![format!("{name} is up; waiting {REBOOT_BEGINS_WITHIN:?} in case it reboots")])
        }
    }
}

fn why_not_up(node: &NodeDetail, status: &ClusterStatus) -> Option<&'static str> {
    let record = &node.record;
    let holder = record.holder.as_ref().filter(|it| !it.is_silent);

    let member = status.members.iter().find(|it| it.voter && it.node.as_ref() == Some(&record.node.name));
    let has_member_caught_up = member.is_none_or(|it| {
        it.is_reachable_from(status.answered_by)
            && (it.leader || it.behind.is_some_and(|it| it <= BEHIND_MAX))
    });

    if record.verdict != Verdict::Healthy || node.view.heartbeat_epoch().is_none() {
        Some("sends no heartbeats")
    } else if holder.is_some_and(|it| it.status.is_shutting_down) {
        Some("is shutting down")
    } else if holder.is_none() {
        Some("has no holder that reports")
    } else if !has_member_caught_up {
        Some("has a member that has not caught up")
    } else {
        None
    }
}

/// The instances that are down, unprotected or have only a doubtful spare, each with a problem that says so.
pub(super) fn exposed_instances(status: &ClusterStatus) -> impl Iterator<Item = (&InstanceId, &ProblemLine)> {
    let is_exposure = |it: &&ProblemLine| it.impact.is_some() || has_code(it, ProblemCode::LastResort);
    let problems = status.problems.iter().flatten().filter(is_exposure);
    problems.filter_map(|it| Some((it.instance.as_ref()?, it)))
}

/// Ends the wait if an instance is down that nobody has planned to be.
pub(super) fn outage(status: &ClusterStatus, tolerated: &BTreeSet<InstanceId>) -> Option<OrderProgress> {
    let is_outage =
        |it: &ProblemLine| it.severity == Severity::Critical && it.impact.is_some_and(Impact::is_down);
    let (instance, problem) =
        exposed_instances(status).find(|(name, it)| !tolerated.contains(*name) && is_outage(it))?;

    Some(Ended(vec![], format!("{instance} is down: {}; see `hactl status`", problem.line.what)))
}

/// True if the voters on the other machines are no majority.
pub(super) fn is_needed_for_quorum(status: &ClusterStatus, node: &NodeId) -> bool {
    let voters = status.members.iter().filter(|it| it.voter);
    let elsewhere = voters.clone().filter(|it| it.node.as_ref() != Some(node));
    elsewhere.count() <= voters.count() / 2
}

/// What in the cluster forbids a reboot, if anything. The member on `leaving` may be down.
pub(super) fn cluster_obstacle(status: &ClusterStatus, leaving: Option<&NodeId>) -> Option<String> {
    let Some(problems) = &status.problems else {
        return Some("the leader runs a release that does not list its problems".to_owned());
    };
    if let Some((reason, _)) = why_none_fails_over(status, problems) {
        return Some(reason);
    }

    let is_needed = |it: &&MemberLine| it.voter && leaving.is_none_or(|node| it.node.as_ref() != Some(node));
    if let Some(down) =
        status.members.iter().filter(is_needed).find(|it| !it.is_reachable_from(status.answered_by))
    {
        return Some(format!("the member on {} is down", down.machine()));
    }

    if let Some(node) = leaving.filter(|node| is_needed_for_quorum(status, node)) {
        return Some(format!("the members have no quorum without {node}"));
    }

    let problem = problems.iter().find(|it| COPY_FAULTS.iter().any(|code| has_code(it, *code)))?;
    Some(format!("{}: {}", problem.line.about, problem.line.what))
}

/// Done when the next node may be taken out of service.
pub(super) fn protection(status: &ClusterStatus, tolerated: &BTreeSet<InstanceId>) -> OrderProgress {
    let exposed = exposed_instances(status).find(|(name, _)| !tolerated.contains(*name));
    let exposed =
        exposed.map(|(name, problem)| format!("{name} is not protected yet: {}", problem.line.what));
    unless_outage(status, tolerated, cluster_obstacle(status, None).or(exposed))
}

/// Done when every instance runs, and the cluster can spare the node. Instances may be unprotected, as the node is out of service.
pub(super) fn may_reboot(
    status: &ClusterStatus,
    tolerated: &BTreeSet<InstanceId>,
    node: &NodeId,
) -> OrderProgress {
    let is_down = |it: &ProblemLine| it.impact.is_some_and(Impact::is_down);
    let down = exposed_instances(status).find(|(name, it)| !tolerated.contains(*name) && is_down(it));
    let down = down.map(|(name, problem)| format!("{name} does not run yet: {}", problem.line.what));
    unless_outage(status, tolerated, cluster_obstacle(status, Some(node)).or(down))
}

/// Done when none of the failovers runs whose problem `is_meant`. One that is stuck ends the wait.
pub(super) fn moves_ended(
    status: &ClusterStatus,
    tolerated: &BTreeSet<InstanceId>,
    is_meant: impl Fn(&ProblemLine) -> bool,
) -> OrderProgress {
    let find = |code| {
        let problem = status.problems.iter().flatten().find(|it| has_code(it, code) && is_meant(it))?;
        Some(format!("{}: {}", problem.line.about, problem.line.what))
    };

    match find(ProblemCode::FailoverStuck) {
        Some(stuck) => Ended(vec![], format!("{stuck}; see `hactl status`")),
        None => unless_outage(status, tolerated, find(ProblemCode::FailoverRunning)),
    }
}

/// Whether the node is in the maintenance that a patch with this reason has started. Somebody else's is an error: the patch must
/// neither reboot the node under that person, nor end it.
pub(super) fn is_in_own_maintenance(record: &NodeRecord, reason: &str) -> Result<bool, CliError> {
    let node = &record.node.name;
    match &record.maintenance {
        Some(order) if order.reason != reason => Err(CliError::EndedWithHint {
            reason: format!("{} has put {node} into maintenance ({})", order.by, order.reason),
            hint: format!("when that work is done, run `hactl node maintenance off {node}`"),
        }),
        order => Ok(order.is_some()),
    }
}

/// The last check before the command: the node is still in the patch's maintenance, and has no instance.
pub(super) fn check_out_of_service(detail: &NodeDetail, reason: &str) -> Result<(), CliError> {
    let node = &detail.record.node.name;
    if !is_in_own_maintenance(&detail.record, reason)? {
        return Err(CliError::Ended(format!("somebody has ended the maintenance of {node}")));
    }
    if !detail.residents().is_empty() {
        return Err(CliError::Ended(format!("{node} still has {}", listed(detail.residents()))));
    }
    Ok(())
}

fn unless_outage(
    status: &ClusterStatus,
    tolerated: &BTreeSet<InstanceId>,
    awaited: Option<String>,
) -> OrderProgress {
    outage(status, tolerated).unwrap_or_else(|| awaited.map_or(Done(vec![]), |it| UnderWay(vec![it])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{held, mid_failover, name};
    use crate::render::tests::status_of;
    use policies::query::problems::Problem;
    use policies::{
        Epoch, HolderBinding, HolderIdentity, LogIndex, MachineId, MemberId, Observation, Order, Wall,
    };

    /// A node that is up in this boot.
    fn node(boot: u64) -> NodeDetail {
        let mut node = held().facts().node(&name("n1")).unwrap();
        let identity = HolderIdentity { boot: BootId(boot), machine: MachineId::default() };
        let binding =
            HolderBinding { identity, since: LogIndex(1), replaced: None, has_second_holder: false };

        node.record.holder.as_mut().unwrap().binding = Some(binding);
        let alive = Observation::Alive { epoch: Epoch(1), write_stale: None, few_paths: None };
        node.view.observations.insert(MemberId(1), alive);
        node
    }

    fn line(progress: OrderProgress) -> String {
        match progress {
            UnderWay(lines) => lines.concat(),
            Done(lines) => format!("done: {}", lines.concat()),
            Ended(_, reason) => format!("ended: {reason}"),
        }
    }

    #[test]
    fn a_node_that_goes_down_after_its_command_has_returned_is_not_back_before_its_next_boot() {
        let (status, began) = (status_of(&held()), Instant::now());
        let mut watch = NodeReturn::after(Some(BootId(1)));
        let mut at = |second, node: &NodeDetail| {
            line(watch.observe(node, &status, began + Duration::from_secs(second)))
        };

        let mut shutting_down = node(1);
        shutting_down.record.holder.as_mut().unwrap().status.is_shutting_down = true;

        assert_eq!(at(0, &node(1)), "n1 is up; waiting 20s in case it reboots");
        assert_eq!(at(19, &shutting_down), "n1 is shutting down");
        assert_eq!(at(90, &shutting_down), "n1 is shutting down");
        assert_eq!(at(200, &node(2)), "done: n1 has rebooted");
    }

    #[test]
    fn a_node_that_does_not_reboot_is_back_once_it_has_stayed_up() {
        let (status, began) = (status_of(&held()), Instant::now());
        let mut watch = NodeReturn::after(Some(BootId(1)));
        let mut at = |second, node: &NodeDetail| {
            line(watch.observe(node, &status, began + Duration::from_secs(second)))
        };

        let mut upgrading_agent = node(1);
        upgrading_agent.view.observations.clear();

        at(0, &node(1));
        assert_eq!(at(10, &upgrading_agent), "n1 sends no heartbeats");
        at(12, &node(1));
        assert!(!at(31, &node(1)).starts_with("done"));
        assert_eq!(at(32, &node(1)), "done: n1 has not rebooted");
    }

    #[test]
    fn an_outage_ends_the_wait_unless_it_is_older_than_the_patch() {
        let status = status_of(&mid_failover());
        assert!(line(protection(&status, &BTreeSet::new())).starts_with("ended: web is down: "));
        assert!(!line(protection(&status, &[name("web")].into())).starts_with("ended"));
    }

    #[test]
    fn a_reboot_needs_every_other_voter_and_a_majority_of_them() {
        let mut status = status_of(&held());
        status.members.truncate(1);
        assert_eq!(line(may_reboot(&status, &BTreeSet::new(), &name("n2"))), "done: ");

        let silent = MemberLine {
            id: MemberId(2),
            node: Some(name("n1")),
            report_age_ms: None,
            ..status.members[0].clone()
        };
        status.members.push(silent);
        assert_eq!(line(may_reboot(&status, &BTreeSet::new(), &name("n2"))), "the member on n1 is down");
        assert_eq!(
            line(may_reboot(&status, &BTreeSet::new(), &name("n1"))),
            "the members have no quorum without n1"
        );

        status.members.push(MemberLine {
            id: MemberId(3),
            report_age_ms: Some(0),
            ..status.members[0].clone()
        });
        assert_eq!(line(may_reboot(&status, &BTreeSet::new(), &name("n1"))), "done: ");
    }

    #[test]
    fn the_command_runs_only_for_an_empty_node_in_the_patchs_own_maintenance() {
        let refusal = |node: &str, maintenance: Option<&str>| {
            let mut detail = held().facts().node(&name(node)).unwrap();
            detail.record.maintenance = maintenance.map(|reason| Order::new(&"anna".into(), reason, Wall(0)));
            check_out_of_service(&detail, "patch").err().map(|it| it.to_string())
        };

        assert_eq!(refusal("n2", Some("patch")), None);
        assert_eq!(refusal("n2", None).unwrap(), "hactl: somebody has ended the maintenance of n2");
        assert!(
            refusal("n2", Some("new fan")).unwrap().contains("anna has put n2 into maintenance (new fan)")
        );
        assert_eq!(refusal("n1", Some("patch")).unwrap(), "hactl: n1 still has orders");
    }

    /// The status of a cluster whose one member leads, with only this problem.
    fn status_with(problem: &Problem) -> ClusterStatus {
        let mut status =
            ClusterStatus { problems: Some(vec![ProblemLine::of(problem)]), ..status_of(&held()) };
        status.members.truncate(1);
        status
    }

    #[test]
    fn protection_has_not_returned_while_the_cluster_is_disarmed_or_the_spare_is_doubtful() {
        let with =
            |code| status_with(&Problem { code, impact: None, ..Problem::power_on_only(&name("web")) });
        let mut disarmed = with(ProblemCode::Disarmed);
        disarmed.armed.armed = false;

        assert_eq!(line(protection(&with(ProblemCode::PowerOnOnly), &BTreeSet::new())), "done: ");
        for status in [disarmed, with(ProblemCode::DiskCopyFault), with(ProblemCode::LastResort)] {
            assert!(matches!(protection(&status, &BTreeSet::new()), UnderWay(_)), "{:?}", status.problems);
        }
    }

    #[test]
    fn a_node_waits_only_for_its_own_moves_and_not_for_one_that_is_stuck() {
        let ended = |code, node: &str| {
            let of_n1 = Problem {
                code,
                node: Some(name("n1")),
                impact: None,
                ..Problem::power_on_only(&name("web"))
            };
            moves_ended(&status_with(&of_n1), &BTreeSet::new(), |it| it.node == Some(name(node)))
        };

        assert!(matches!(ended(ProblemCode::FailoverRunning, "n1"), UnderWay(_)));
        assert!(matches!(ended(ProblemCode::FailoverStuck, "n1"), Ended(..)));
        assert!(matches!(ended(ProblemCode::FailoverRunning, "n2"), Done(_)));
        assert!(matches!(ended(ProblemCode::FailoverStuck, "n2"), Done(_)));
    }
}
