//! The table of excuses: when it is not a node's fault that its task is not done, and what that does to its deadline.

use super::Task::{self, Attach, Boot, Drill, Resume, Return, ShutDown, Stop, TakeOver, WakeUp};
use super::stopwatch::Effect::{self, Pauses, Restarts};
use crate::model::{Intent, Plan, Verdict};
use crate::rules::holder_contacts::{ARRIVING_FOR, Contact, is_recent};
use crate::rules::leader_state::LeaderState;
use crate::rules::lease_clock::LeaseTime;
use crate::state::{ClusterState, NodeRecord};
use vocabulary::{Action, Millis, Mono, NodeId};

/// The name of a row of [`TABLE`], which says what it means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Excuse {
    Unverified,
    MembersAbstain,
    HoldersCutOff,
    Resting,
    OnlyHellos,
    NoPolls,
    ExpectedBack,
    OldNodeMayWrite,
    Restoring,
    Queued,
    Reconnecting,
    JustSilent,
    NoLease,
}

pub(super) struct Row {
    pub(super) excuse: Excuse,
    pub(super) effect: Effect,
    pub(super) tasks: &'static [Task],
    holds: fn(&Case) -> bool,
}

const FAILOVER: &[Task] = &[WakeUp, Stop, ShutDown, Attach, Boot, TakeOver];
/// An excuse makes a rebooted node count as healthy, so [`Task::Resume`] gets only those that say something about the node.
const ALL_BUT_RESUME: &[Task] = &[WakeUp, Stop, ShutDown, Attach, Boot, TakeOver, Drill, Return];
const ALL: &[Task] = &[WakeUp, Stop, ShutDown, Attach, Boot, TakeOver, Drill, Return, Resume];

/// The first row that holds decides, so those that restart come first.
pub(super) const TABLE: &[Row] = &[
    // The cluster sends no commands, and tells the holders to wait.
    row(Excuse::Unverified, Restarts, FAILOVER, is_unverified),
    // The members suspect their own network, which the node may need too.
    row(Excuse::MembersAbstain, Restarts, ALL_BUT_RESUME, do_members_abstain),
    // No holder can fetch an order or report.
    row(Excuse::HoldersCutOff, Restarts, &[WakeUp, Stop, TakeOver], is_cut_off),
    // The holder does not know of its order yet.
    row(Excuse::Resting, Restarts, &[WakeUp], is_resting),
    // The holder runs, and the leader may be what loses its polls.
    row(Excuse::OnlyHellos, Restarts, &[WakeUp], sends_only_hellos),
    // Nothing shows that the holder's poll would arrive.
    row(Excuse::NoPolls, Restarts, &[WakeUp], do_no_polls_arrive),
    // A member has lost the node in an outage that it shared, and no order has reached the node meanwhile.
    row(Excuse::ExpectedBack, Restarts, ALL, is_expected_back),
    // The failover gives the spare nothing meanwhile.
    row(Excuse::OldNodeMayWrite, Restarts, &[Attach, Boot, TakeOver], is_failover_paused),
    // A restore has its own time limit, and the volumes are attached after it.
    row(Excuse::Restoring, Restarts, &[Attach], is_restoring),
    // The leader keeps the holder waiting for its turn.
    row(Excuse::Queued, Restarts, &[Resume], is_queued),
    // The holders are cut off or have just been, and this one still tries to poll.
    row(Excuse::Reconnecting, Restarts, &[Resume], is_reconnecting),
    // The other holders may yet fall silent too. A stop needs no such row: it ends only on a report from after its deadline.
    row(Excuse::JustSilent, Pauses, &[TakeOver], has_just_fallen_silent),
    // The leader sends nothing and takes no report. It knows exactly for how long, and a lease that is often lost must not stop failovers.
    row(Excuse::NoLease, Pauses, ALL_BUT_RESUME, lacks_lease),
];

const fn row(excuse: Excuse, effect: Effect, tasks: &'static [Task], holds: fn(&Case) -> bool) -> Row {
    Row { excuse, effect, tasks, holds }
}

impl Row {
    /// The row that excuses the node from this task now.
    pub(super) fn find(
        state: &ClusterState,
        leader_state: &LeaderState,
        node: &NodeId,
        task: Task,
        now: Mono,
    ) -> Option<&'static Row> {
        let (record, lease_time) = (state.nodes.get(node)?, leader_state.lease.read(now));
        let case = Case { state, leader_state, record, task, now, lease_time };
        Row::first(task, |row| (row.holds)(&case))
    }

    pub(super) fn first(task: Task, holds: impl Fn(&Row) -> bool) -> Option<&'static Row> {
        TABLE.iter().find(|row| row.tasks.contains(&task) && holds(row))
    }
}

/// One node with a task, and what is known of it.
struct Case<'a> {
    state: &'a ClusterState,
    leader_state: &'a LeaderState,
    record: &'a NodeRecord,
    task: Task,
    now: Mono,
    lease_time: LeaseTime,
}

impl Case<'_> {
    fn node(&self) -> &NodeId {
        &self.record.node.name
    }

    /// The failovers to the node. An excuse of one is an excuse for all: that costs time, and nobody's power.
    fn take_overs(&self) -> impl Iterator<Item = &Plan> {
        self.state.plans_of_node(self.node()).filter(|plan| plan.decision.spare.as_ref() == Some(self.node()))
    }

    fn contact(&self) -> Contact {
        self.leader_state.holders.contact(self.record, self.lease_time)
    }

    /// The holder on the leader's own machine needs no network.
    fn hosts_leader(&self) -> bool {
        self.state.leadership.is_some_and(|it| self.state.member_on(self.node()) == Some(it.member))
    }
}

fn is_unverified(case: &Case) -> bool {
    case.state.unverified().is_some()
}

fn do_members_abstain(case: &Case) -> bool {
    case.leader_state.turnout(case.state, case.node(), case.now).is_too_low()
}

fn is_cut_off(case: &Case) -> bool {
    if !case.leader_state.are_holders_cut_off(case.state, case.now) {
        return false;
    }

    let reports_locally = case.hosts_leader() && !case.record.has_silent_holder();
    let is_dark_spare = case.task == TakeOver && !case.leader_state.shows_life(case.record, case.now);
    !reports_locally && !is_dark_spare
}

/// A node that has never been heard gets no verdict, and its holder never counts as silent. Nothing would end this excuse if it is off.
fn is_resting(case: &Case) -> bool {
    let is_unheard =
        case.record.verdict == Verdict::Unknown && !case.leader_state.shows_life(case.record, case.now);
    case.contact() == Contact::Resting && !is_unheard
}

fn sends_only_hellos(case: &Case) -> bool {
    case.contact() == Contact::OnlyHellos
}

fn do_no_polls_arrive(case: &Case) -> bool {
    !case.leader_state.holders.do_polls_arrive(case.lease_time)
}

fn is_expected_back(case: &Case) -> bool {
    case.leader_state.may_be_in_outage(case.node(), case.now)
}

fn is_failover_paused(case: &Case) -> bool {
    case.take_overs().any(|plan| case.leader_state.paused.contains(&plan.id))
}

fn is_restoring(case: &Case) -> bool {
    let restores = |intent: &Intent| matches!(intent.action, Action::Restore { .. }) && intent.end.is_none();
    case.take_overs().any(|plan| plan.intents.iter().any(restores))
}

fn is_queued(case: &Case) -> bool {
    is_recent(case.leader_state.holders.wakeable_at(case.node()), case.lease_time) && !case.hosts_leader()
}

fn is_reconnecting(case: &Case) -> bool {
    let were_cut_off =
        case.leader_state.holders.cut_off_at.is_some_and(|at| case.now.since(at) < ARRIVING_FOR);
    were_cut_off && case.leader_state.may_try_to_poll(case.record, case.now) && !case.hosts_leader()
}

fn has_just_fallen_silent(case: &Case) -> bool {
    case.record.has_silent_holder() && case.leader_state.report_awaited_for(case.node(), case.now) > Millis(0)
}

fn lacks_lease(case: &Case) -> bool {
    !case.leader_state.lease.is_running(case.now)
}
