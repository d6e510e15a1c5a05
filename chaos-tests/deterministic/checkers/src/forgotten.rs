//! **No acknowledged write is lost silently, even when disks are rolled back or cloned**; and no member is wrongly reported as an old
//! copy or a clone. (`docs/recovery.md`.)
//!
//! While one member can prove each old copy to be one before it votes, nothing may be lost, and all other checkers apply. Otherwise
//! the log may fork. The fork must then be reported, unless no disk and no running agent shows a sign of it; such runs are counted
//! as `LIMIT`. After a fork the other checkers go on with the history that has the newest entry; `excuses` lists what they
//! cannot expect then.

use super::{CheckContext, Checker, CopyWarning, Entries, Fact};
use crate::disk_tracker::DiskTracker;
use policies::{
    Cause, ClusterState, Command, Decision, LogIndex, MemberId, NodeState, OperationOwner, Proposal, Step,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// From a node's heartbeats to a decision that knows of them, in µs.
const KNOWN_AFTER: u64 = 1_000_000;

#[derive(Debug, Default)]
pub struct ForgottenChecker {
    disks: DiskTracker,
    /// The history before any fork.
    entries: Entries,
    /// When each of them was first applied.
    applied_at: BTreeMap<LogIndex, u64>,
    /// The running processes: when each started, and its state.
    lives: BTreeMap<MemberId, (u64, ClusterState)>,
    /// The entries since the fork, of any history.
    later: Vec<(LogIndex, Arc<Proposal>)>,
    /// Leaders of a history that was left, while they run.
    old_leaders: BTreeSet<MemberId>,
    can_lose: bool,
    fork: Option<Fork>,
    is_reported: bool,
}

#[derive(Debug)]
struct Fork {
    /// The last entry that both histories have.
    after: LogIndex,
    /// When the first lost entry was applied.
    since: u64,
    /// Processes that have applied a lost entry, and still run.
    knowing: BTreeSet<MemberId>,
    has_two_owners: bool,
}

/// How a fact affects the checkers' reference state.
#[derive(Debug, PartialEq)]
pub(super) enum HistoryEffect {
    Same,
    Ignored,
    /// It is a new entry that follows this state.
    Other(Box<ClusterState>),
}

impl Checker for ForgottenChecker {
    fn name(&self) -> &'static str {
        "forgotten"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        self.disks.take(context.now, fact);
        match fact {
            Fact::PutBack { member, host, .. } => {
                self.can_lose |= self.disks.can_lose();
                if member == host && context.state.running().next().is_some() {
                    context.sometimes("a member is rolled back in mid-failover");
                }
            }
            Fact::Died { member, .. } => {
                self.lives.remove(member);
                self.old_leaders.remove(member);
                if let Some(fork) = &mut self.fork {
                    fork.knowing.remove(member);
                }
            }
            Fact::Installed { member, state } => {
                self.lives.entry(*member).or_insert_with(|| (context.now, ClusterState::default())).1 =
                    ClusterState::clone(state);
            }
            Fact::Applied { member, index, proposal } => {
                return self.applied(context, *member, *index, proposal);
            }
            Fact::Warned { member, of } => return self.warned(context, *member, *of),
            Fact::Sent { member, command, .. } if self.disks.are_all_files() => {
                return Err(format!("{member} sent `{command}`, although all members came back from files"));
            }
            // A decision alone does no harm, and a leader may have proposed it before the rollback.
            Fact::Sent { member, command, .. }
                if self.is_forked() && !self.is_reported && self.are_most_witnessed() =>
            {
                return Err(format!("{member} sent `{command}`, although agents can expose most members"));
            }
            _ => {}
        }
        Ok(())
    }

    fn end(&mut self, context: &CheckContext) -> Result<(), String> {
        let (old, all) = (self.disks.rolled_back().len(), self.disks.members());
        match old {
            0 => return Ok(()),
            1 => context.sometimes("one member is rolled back"),
            _ if old < all => context.sometimes("several members are rolled back"),
            _ if self.disks.are_all_files() => context.sometimes("all members come back from files"),
            _ => context.sometimes("all members are rolled back"),
        }
        if self.disks.witnessed(0) > 0 {
            context.sometimes("a node holds a mark that is lost");
        }
        if let Some(sign) = self.unreported() {
            return Err(format!("confirmed changes are lost, and nothing says so, although {sign}"));
        }
        context.sometimes(match (&self.fork, self.is_reported) {
            (None, false) => "a rollback loses nothing",
            (None, true) => "a rollback loses nothing, but is reported as if it might have",
            (Some(_), true) => "a loss is reported",
            (Some(_), false) => {
                "LIMIT: changes are lost that no other member and no running agent saw a mark of"
            }
        });
        if self.has_lost_a_failover() {
            context.sometimes("a failover is forgotten");
        }
        if self.fork.as_ref().is_some_and(|fork| fork.has_two_owners) {
            context.sometimes("LIMIT: a failover is forgotten unnoticed, and its instance gets two owners");
        }
        Ok(())
    }
}

impl ForgottenChecker {
    pub fn is_forked(&self) -> bool {
        self.fork.is_some()
    }

    /// True once operators were told that changes may be lost.
    pub fn is_reported(&self) -> bool {
        self.is_reported
    }

    /// The sign by which the members must notice a loss that they have not reported yet.
    pub fn unreported(&self) -> Option<&'static str> {
        match self.fork.as_ref().filter(|_| !self.is_reported)? {
            _ if self.disks.are_all_files() => Some("all members came back from files"),
            fork if !fork.knowing.is_empty() => Some("a running member has applied them"),
            fork if self.disks.witnessed(fork.since) > 0 => Some("a running agent holds a later mark"),
            _ if self.disks.are_all_exposed() => Some("every old copy can be found out"),
            _ => None,
        }
    }

    /// True if steps of a failover are among what is lost.
    pub fn has_lost_a_failover(&self) -> bool {
        let mut lost =
            self.fork.iter().flat_map(|fork| self.entries.range((Excluded(fork.after), Unbounded)));
        lost.any(|(_, it)| {
            matches!(
                it.command,
                Command::Lead { step: Step::Operate { owner: OperationOwner::Failover(_), .. }, .. }
            )
        })
    }

    /// True if agents can expose so many old copies that the others are no quorum.
    fn are_most_witnessed(&self) -> bool {
        self.disks.witnessed(0) * 2 > self.disks.members()
    }

    /// Comes before the fact is applied to `followed`.
    pub(super) fn follow(&mut self, followed: &ClusterState, fact: &Fact) -> HistoryEffect {
        let (member, index, proposal) = match fact {
            Fact::Applied { member, index, proposal } => (member, *index, proposal),
            Fact::Installed { .. } if self.is_forked() => return HistoryEffect::Ignored,
            _ => return HistoryEffect::Same,
        };
        let Some((_, state)) = self.lives.get(member) else { return HistoryEffect::Same };
        if !self.is_forked() && !self.forks(state.applied, index, proposal) {
            return HistoryEffect::Same;
        }
        let entry = (index, Arc::clone(proposal));
        if self.entries.get(&index) == Some(proposal) || self.later.contains(&entry) {
            return HistoryEffect::Ignored;
        }
        self.later.push(entry);
        if state == followed {
            return HistoryEffect::Same;
        }
        self.old_leaders.extend(followed.leadership.map(|it| it.member).filter(|it| it != member));
        HistoryEffect::Other(Box::new(state.clone()))
    }

    /// True if the first history does not have this entry next after that one.
    fn forks(&self, after: LogIndex, index: LogIndex, proposal: &Arc<Proposal>) -> bool {
        let skips = after < index && self.entries.range((Excluded(after), Excluded(index))).next().is_some();
        skips || self.entries.range(index..).next().is_some_and(|known| known != (&index, proposal))
    }

    /// Whether another checker's objection to this fact follows from a documented limit.
    pub(super) fn excuses(&mut self, checker: &str, fact: Option<&Fact>) -> bool {
        let has_lost_steps = self.has_lost_a_failover();
        let is_unnoticed = has_lost_steps && !self.is_reported && !self.are_most_witnessed();
        let is_by_old_leader =
            matches!(fact, Some(Fact::Sent { member, .. }) if self.old_leaders.contains(member));
        match (checker, &mut self.fork) {
            ("writer" | "identity", Some(fork)) => {
                // A second owner stays one after the loss is reported.
                fork.has_two_owners |= is_unnoticed;
                fork.has_two_owners
            }
            // They say that there is one history.
            ("log" | "acknowledged" | "linear", Some(_)) => true,
            // Nobody waits for a command that is forgotten, or undoes it.
            ("drained" | "bystander" | "attach", Some(_)) if has_lost_steps => true,
            (_, Some(_)) => is_by_old_leader,
            // A read may come before the first entry of the other history.
            ("linear", None) => self.can_lose,
            (_, None) => false,
        }
    }

    fn applied(
        &mut self,
        context: &CheckContext,
        host: MemberId,
        index: LogIndex,
        proposal: &Arc<Proposal>,
    ) -> Result<(), String> {
        let Some((_, state)) = self.lives.get_mut(&host) else { return Ok(()) };
        let after = state.applied;
        let is_taken = state.apply(index, proposal).is_ok();
        self.is_reported |= is_taken && matches!(proposal.command, Command::MarkUnverified { .. });
        if self.fork.is_some() {
            return match &proposal.command {
                Command::Lead { step: Step::Begin(decision), .. } if is_taken => {
                    self.begun(context, host, decision)
                }
                _ => Ok(()),
            };
        }
        if !self.forks(after, index, proposal) {
            self.entries.insert(index, Arc::clone(proposal));
            self.applied_at.entry(index).or_insert(context.now);
            return Ok(());
        }
        let knows = |(other, (_, state)): (&MemberId, &(u64, ClusterState))| {
            (*other != host && state.applied > after).then_some(*other)
        };
        let knowing = self.lives.iter().filter_map(knows).collect();
        let since =
            self.applied_at.range((Excluded(after), Unbounded)).next().map_or(context.now, |(_, at)| *at);
        self.fork = Some(Fork { after, since, knowing, has_two_owners: false });
        match self.can_lose {
            true => Ok(()),
            false => Err(format!(
                "{host} has lost what followed {after}, although every old copy could be found out"
            )),
        }
    }

    /// No failover may begin for a node that no member has heard since it started, while a spare runs its instance.
    fn begun(&self, context: &CheckContext, host: MemberId, decision: &Decision) -> Result<(), String> {
        let Some((_, state)) = self.lives.get(&host).filter(|_| decision.cause != Cause::Ordered) else {
            return Ok(());
        };
        let heard = context.truth.heard.get(&decision.from);
        let has_heard = |(member, (started, _)): (&MemberId, &(u64, ClusterState))| {
            heard.and_then(|heard| heard.get(member)).is_some_and(|(_, last)| last >= started)
        };
        let instance = decision.instance.as_ref().and_then(|name| state.instances.get(name));
        let volumes = instance.into_iter().flat_map(|record| &record.instance.volumes);
        let mut writers = volumes.flat_map(|volume| context.truth.live_writers(&volume.volume));
        let running = writers.find(|node| {
            state.nodes.get(node).is_some_and(|record| record.state == NodeState::Spare)
                && context.truth.hears_for(node, host, context.now) > Some(KNOWN_AFTER + context.on_its_way)
        });
        match running.filter(|_| !self.lives.iter().any(has_heard)) {
            Some(spare) => {
                Err(format!("{} is failed over, although {spare} runs its instance", decision.from))
            }
            None => Ok(()),
        }
    }

    fn warned(&mut self, context: &CheckContext, member: MemberId, of: CopyWarning) -> Result<(), String> {
        let is_true = match of {
            CopyWarning::OldCopy => self.disks.rolled_back().contains(&member),
            CopyWarning::Clone => self.disks.is_cloned(member),
            CopyWarning::Loss => self.can_lose,
        };
        match of {
            _ if !is_true => return Err(format!("operators are warned of {member} ({of:?}) without cause")),
            CopyWarning::OldCopy => context.sometimes("an old copy is found"),
            CopyWarning::Clone => context.sometimes("a clone is refused"),
            CopyWarning::Loss => self.is_reported = true,
        }
        Ok(())
    }
}
