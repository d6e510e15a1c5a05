//! Handles the member issues that the store detects: reports them, and disarms a cluster whose state may be out of date.

use crate::api::views::member_issues::describe;
use crate::base::clock;
use policies::{Actor, Command, LevelRule, MemberId, Proposal};
use raft_store::{MemberIssue, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often a member that must disarm the cluster checks whether it leads. It has no lease until it has disarmed the cluster, so a longer
/// interval only means more refused attempts to act.
const LEADERSHIP_POLL_EVERY: Duration = Duration::from_millis(50);
/// How long a follower keeps an unlogged event, so that it can log the event if it becomes the leader: the return of a rolled-back member
/// causes an election.
const NOTE_RETENTION: Duration = Duration::from_secs(10);

/// Runs until the store shuts down.
pub async fn run(store: Store) {
    let mut news = store.status_changes();
    let mut reported: Vec<(MemberId, Discriminant<MemberIssue>)> = vec![];
    let mut old_copies = OldCopies::default();
    let mut entries: Vec<(Instant, Command)> = vec![];
    // Pass `suspects_loss` to the store only when it changes, or it could overwrite a suspicion that the store has raised itself.
    let mut suspects_loss = false;
    let mut forward = |entries: &[(Instant, Command)]| {
        if std::mem::replace(&mut suspects_loss, disarms(entries)) != suspects_loss {
            store.set_suspects_loss(suspects_loss);
        }
    };
    loop {
        let (issues, now) = (store.issues(), Instant::now());
        for (id, issue) in issues.iter().filter(|(id, it)| !reported.contains(&(*id, discriminant(it)))) {
            let (what, next) = describe(*id, issue);
            tracing::warn!("member {id}: {what}; {next}");
            let text = format!("{id}: {what}");
            let is_loss = matches!(issue, MemberIssue::Diverged | MemberIssue::FoundLate);
            entries.push((now, if is_loss { mark_unverified(&store, text) } else { Command::Note { text } }));
        }
        reported = issues.iter().map(|(id, it)| (*id, discriminant(it))).collect();
        let is_majority = old_copies.become_majority(&issues, &store.voters(), now);
        if is_majority || store.suspects_loss() && !disarms(&entries) {
            let who = if is_majority { "most members were" } else { "a member was" };
            let reason = format!("{who} rolled back, so confirmed changes may be lost");
            tracing::warn!("{reason}; repeat the orders that `hactl events` lacks, then run `hactl verify`");
            entries.push((now, mark_unverified(&store, reason)));
        }
        if store.leader().is_none() {
            entries.iter_mut().for_each(|(since, _)| *since = now);
        }
        entries.retain(|(since, _)| now.duration_since(*since) < NOTE_RETENTION);
        forward(&entries);
        if store.is_leader() {
            if store.is_copy() && disarm_copy(&store).await {
                store.accept_copy();
            }
            while let Some((_, entry)) = entries.first()
                && propose(&store, entry.clone()).await
            {
                entries.remove(0);
            }
            forward(&entries);
        }
        let limit = if store.is_copy() || disarms(&entries) { LEADERSHIP_POLL_EVERY } else { NOTE_RETENTION };
        if let Ok(Err(_gone)) = timeout(limit, news.changed()).await {
            return;
        }
    }
}

fn disarms(entries: &[(Instant, Command)]) -> bool {
    entries.iter().any(|(_, entry)| !matches!(entry, Command::Note { .. }))
}

/// When each member was last seen to be rolled back. This is remembered because one member may have caught up by the time the next is
/// detected.
#[derive(Default)]
struct OldCopies(BTreeMap<MemberId, Instant>);

impl OldCopies {
    /// Returns true once, when the rolled-back members become a majority: entries that only they had confirmed are then lost.
    fn become_majority(
        &mut self,
        issues: &[(MemberId, MemberIssue)],
        voters: &BTreeSet<MemberId>,
        now: Instant,
    ) -> bool {
        let is_majority =
            |old: &Self| voters.iter().filter(|id| old.0.contains_key(id)).count() * 2 > voters.len();
        let was_majority = is_majority(self);
        self.0.retain(|_, last| now.duration_since(*last) < NOTE_RETENTION);
        self.0.extend(issues.iter().filter(|(_, it)| *it == MemberIssue::OldCopy).map(|(id, _)| (*id, now)));
        is_majority(self) && !was_majority
    }
}

/// Returns the command that marks the state as unverified. At cluster level 1 that is a plain disarm, because the first software release
/// supports nothing else.
fn mark_unverified(store: &Store, reason: String) -> Command {
    match store.read(|state| state.level.has(LevelRule::Verification)) {
        true => Command::MarkUnverified { reason },
        false => Command::Disarm { reason, until: None },
    }
}

async fn disarm_copy(store: &Store) -> bool {
    let reason = "the members' data was restored from a copy".to_owned();
    store.barrier().await.is_ok()
        && (store.read(|state| state.nodes.is_empty() && !state.armed.armed)
            || propose(store, mark_unverified(store, reason)).await)
}

async fn propose(store: &Store, command: Command) -> bool {
    let proposal = Proposal { at: clock::wall(), by: Actor::Member(store.me()), command };
    let result = store.propose(proposal).await;
    result.inspect_err(|error| tracing::info!(%error, "cannot record a member's problem yet")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_copies_count_together_only_if_they_are_found_together() {
        let (voters, start) = ((1..=3).map(MemberId).collect(), Instant::now());
        let mut old_copies = OldCopies::default();
        let mut found = |id, seconds| {
            let now = start + Duration::from_secs(seconds);
            old_copies.become_majority(&[(MemberId(id), MemberIssue::OldCopy)], &voters, now)
        };
        assert_eq!([found(1, 0), found(2, 60), found(3, 62), found(3, 63)], [false, false, true, false]);
    }
}
