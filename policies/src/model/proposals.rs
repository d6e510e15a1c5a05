//! Tracks this member's open proposals. Allows one proposal in flight per subject, and enforces a pause after a failure. This module never
//! proposes anything itself.

use crate::model::Decision;
use crate::model::command::{Command, OperationOwner, Step, Topic};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// Pause after a lost or rejected proposal. Lower: a busy loop while the log accepts nothing. Higher: a superseded decision is made
/// again later.
const RETRY_AFTER: Millis = Millis(100);

/// Maximum number of open proposals that only record something about a node (`Step::topic`). Lower: a large cluster gets its verdicts later
/// after startup. Higher: Raft heartbeats and failover steps queue behind these proposals.
const OPEN_MAX: usize = 16;
/// Minimum and maximum steps per batch. With fewer steps, each gets its own entry, so that a rejected step blocks no others. A full batch is
/// about 50 kB.
const BATCH: (usize, usize) = (8, 100);

/// Open proposals by ticket.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proposals {
    open: BTreeMap<u64, OpenProposal>,
    last: u64,
}

#[derive(Clone, Debug)]
struct OpenProposal {
    command: Command,
    status: ProposalStatus,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ProposalStatus {
    /// No response yet.
    InFlight,
    /// In the log at this index, but not yet applied on this member.
    At(LogIndex),
    /// Lost or rejected. The same subject may be proposed again from `retry_at` on.
    Failed { retry_at: Mono },
}

impl Proposals {
    /// Returns a ticket for the command, unless a proposal on the same subject is open.
    pub(crate) fn admit(&mut self, command: &Command) -> Option<u64> {
        if self.open.values().any(|open| same_subject(&open.command, command)) {
            return None;
        }
        self.last += 1;
        self.open
            .insert(self.last, OpenProposal { command: command.clone(), status: ProposalStatus::InFlight });
        Some(self.last)
    }

    /// Returns the commands that may be proposed now, batching steps with a topic if there are many. The caller must submit the omitted
    /// commands again.
    pub(crate) fn gather(
        &self,
        mut commands: Vec<Command>,
        leader: LeaderEpoch,
        may_batch: bool,
    ) -> Vec<Command> {
        if commands.is_empty() {
            return commands;
        }
        let open: BTreeSet<_> = self.open.values().flat_map(|open| topics(&open.command)).collect();
        let has_topic = |command: &Command| topics(command).next().is_some();
        let room =
            OPEN_MAX.saturating_sub(self.open.values().filter(|open| has_topic(&open.command)).count());
        commands.retain(|command| !topics(command).any(|topic| open.contains(&topic)));
        if commands.iter().filter(|command| has_topic(command)).count() < BATCH.0.min(room + 1) {
            return commands;
        }
        let (many, mut others): (Vec<_>, Vec<_>) = commands.into_iter().partition(has_topic);
        let batch = |some: &[Command]| Step::Batch(some.iter().flat_map(steps).cloned().collect());
        match may_batch {
            true => others.extend(
                many.chunks(BATCH.1).take(room).map(|some| Command::Lead { leader, step: batch(some) }),
            ),
            false => others.extend(many.into_iter().take(room)),
        }
        others
    }

    /// True until each proposed failover has begun, or has failed to and has had its pause (`planner/round.rs`).
    pub(crate) fn is_round_open(&self) -> bool {
        self.open_steps().any(Step::creates_plan)
    }

    /// The failovers that are proposed, and have not failed to begin. Some may have been applied already.
    pub(crate) fn beginning(&self) -> impl Iterator<Item = &Decision> {
        let underway =
            self.open.values().filter(|open| !matches!(open.status, ProposalStatus::Failed { .. }));
        underway
            .flat_map(|open| steps(&open.command))
            .filter_map(|step| if let Step::Begin(decision) = step { Some(&**decision) } else { None })
    }

    /// The operations whose outcomes are proposed.
    pub(crate) fn resolving(&self) -> BTreeSet<LogIndex> {
        self.open_steps().filter_map(Step::resolves).collect()
    }

    /// The number of entries with outcomes that are on their way to the log.
    pub(crate) fn outcome_entries(&self) -> usize {
        let in_flight = self.open.values().filter(|open| open.status == ProposalStatus::InFlight);
        in_flight.filter(|open| steps(&open.command).iter().any(|it| it.resolves().is_some())).count()
    }

    fn open_steps(&self) -> impl Iterator<Item = &Step> {
        self.open.values().flat_map(|open| steps(&open.command))
    }

    /// Records the store's response: the entry's index, or `None` if it was lost. `applied` is this member's applied index.
    pub(crate) fn on_response(&mut self, ticket: u64, index: Option<LogIndex>, applied: LogIndex, now: Mono) {
        let Some(open) = self.open.get_mut(&ticket) else { return };
        match (&open.status, index) {
            (ProposalStatus::Failed { .. }, _) => {}
            (ProposalStatus::InFlight | ProposalStatus::At(_), Some(index)) if index > applied => {
                open.status = ProposalStatus::At(index);
            }
            (ProposalStatus::InFlight | ProposalStatus::At(_), Some(_)) => {
                self.open.remove(&ticket);
            }
            (ProposalStatus::InFlight | ProposalStatus::At(_), None) => {
                open.status = ProposalStatus::Failed { retry_at: now + RETRY_AFTER }
            }
        }
    }

    pub(crate) fn applied(&mut self, index: LogIndex, command: &Command, rejected: bool, now: Mono) {
        for open in self.open.values_mut().filter(|open| rejected && open.command == *command) {
            open.status = ProposalStatus::Failed { retry_at: now + RETRY_AFTER };
        }
        self.reached(index);
    }

    /// Closes the proposals up to the applied index, however the state reached that index.
    pub(crate) fn reached(&mut self, applied: LogIndex) {
        self.open.retain(|_, open| match open.status {
            ProposalStatus::InFlight | ProposalStatus::Failed { .. } => true,
            ProposalStatus::At(index) => index > applied,
        });
    }

    /// Drops failed proposals whose pause is over.
    pub(crate) fn tick(&mut self, now: Mono) {
        self.open.retain(|_, open| match open.status {
            ProposalStatus::InFlight | ProposalStatus::At(_) => true,
            ProposalStatus::Failed { retry_at } => now < retry_at,
        });
    }

    /// Drops all proposals after a leadership change.
    pub(crate) fn forget(&mut self) {
        self.open.clear();
    }
}

fn steps(command: &Command) -> &[Step] {
    if let Command::Lead { step, .. } = command { step.each() } else { &[] }
}

pub(crate) fn topics(command: &Command) -> impl Iterator<Item = (Topic, &NodeId)> {
    steps(command).iter().filter_map(Step::topic)
}

/// True if two commands have the same subject, so that the second must wait. [`Proposals::gather`] compares topics.
fn same_subject(a: &Command, b: &Command) -> bool {
    match (a, b) {
        (Command::Lead { step: a, .. }, Command::Lead { step: b, .. }) => match (a, b) {
            // Propose one drill step at a time, so that policies never begin two drills at once.
            (Step::Drill { .. }, Step::Drill { .. }) => true,
            // One node at a time is powered on.
            (
                Step::Operate { owner: OperationOwner::Node(_), action: Action::PowerOn { .. } },
                Step::Operate { owner: OperationOwner::Node(_), action: Action::PowerOn { .. } },
            ) => true,
            (Step::MarkStuck { plan: a, .. }, Step::MarkStuck { plan: b, .. }) => a == b,
            (Step::Resolve { token: a, .. }, Step::Resolve { token: b, .. }) => a == b,
            (Step::Place { plan: a, .. }, Step::Place { plan: b, .. }) => a == b,
            (Step::Finish { plan: a, .. }, Step::Finish { plan: b, .. }) => a == b,
            (Step::Fail { plan: a, .. }, Step::Fail { plan: b, .. }) => a == b,
            (a, b) => a == b,
        },
        (a, b) => a == b,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(text: &str) -> Command {
        Command::Note { text: text.to_owned() }
    }

    #[test]
    fn one_matter_has_one_proposal_until_its_entry_is_applied() {
        let mut proposals = Proposals::default();
        let ticket = proposals.admit(&note("a")).unwrap();
        assert_eq!(proposals.admit(&note("a")), None);
        assert!(proposals.admit(&note("b")).is_some());
        proposals.on_response(ticket, Some(LogIndex(7)), LogIndex(6), Mono(0));
        assert_eq!(proposals.admit(&note("a")), None);
        proposals.applied(LogIndex(7), &note("a"), false, Mono(0));
        assert!(proposals.admit(&note("a")).is_some());
    }

    #[test]
    fn an_answer_after_the_entry_closes_the_matter() {
        let mut proposals = Proposals::default();
        let ticket = proposals.admit(&note("a")).unwrap();
        proposals.applied(LogIndex(7), &note("a"), false, Mono(0));
        proposals.on_response(ticket, Some(LogIndex(7)), LogIndex(7), Mono(0));
        assert!(proposals.admit(&note("a")).is_some());
    }

    #[test]
    fn a_snapshot_closes_what_it_contains() {
        let mut proposals = Proposals::default();
        let ticket = proposals.admit(&note("a")).unwrap();
        proposals.on_response(ticket, Some(LogIndex(7)), LogIndex(1), Mono(0));
        proposals.reached(LogIndex(6));
        assert_eq!(proposals.admit(&note("a")), None);
        proposals.reached(LogIndex(9));
        assert!(proposals.admit(&note("a")).is_some());
    }

    #[test]
    fn what_failed_is_not_proposed_again_at_once() {
        for lost in [true, false] {
            let mut proposals = Proposals::default();
            let ticket = proposals.admit(&note("a")).unwrap();
            if lost {
                proposals.on_response(ticket, None, LogIndex(1), Mono(1000));
            } else {
                proposals.applied(LogIndex(7), &note("a"), true, Mono(1000));
                proposals.on_response(ticket, Some(LogIndex(7)), LogIndex(7), Mono(1000));
            }
            proposals.tick(Mono(1000 + RETRY_AFTER.0 - 1));
            assert_eq!(proposals.admit(&note("a")), None);
            proposals.tick(Mono(1000 + RETRY_AFTER.0));
            assert!(proposals.admit(&note("a")).is_some());
        }
    }
}
