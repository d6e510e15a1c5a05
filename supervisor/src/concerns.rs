//! Acts on what the store finds out about members: sets this process's time, tells people, and disarms a cluster whose state
//! may be out of date.

use crate::{clock, time};
use policies::{Command, MemberId, Millis, Proposal};
use raft_store::{Concern, Store};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How soon a copied store notices that it leads. It has no lease until then, so only refused attempts depend on this.
const COPY_LOOKS_EVERY: Duration = Duration::from_millis(50);
/// How long a member keeps an event in case it becomes the leader: an old copy's return causes an election.
const NOTE_KEPT_FOR: Duration = Duration::from_secs(10);

/// What is wrong with the member, and the next step.
pub(crate) fn words(id: MemberId, concern: &Concern) -> (String, String) {
    let replace = format!("hactl member remove {}, then join it again under a new id", id.0);
    match concern {
        Concern::OldCopy => (
            "its data was rolled back to an older copy, so it does not vote".to_owned(),
            "start every other voter; it then catches up by itself. If one is lost for good, see docs/recovery.md".to_owned(),
        ),
        Concern::Diverged => (
            "holds confirmed changes that the cluster has lost in a rollback of other members".to_owned(),
            format!("compare `hactl events` on {id} with the leader's and repeat what is missing; then {replace}"),
        ),
        Concern::Clone { from } => (
            format!("a clone of it runs at {from} and is refused"),
            format!("stop ha-supervisord at {from} and delete its directory"),
        ),
        Concern::Removed => (
            "was removed from the cluster".to_owned(),
            "stop ha-supervisord there and delete its directory".to_owned(),
        ),
        Concern::Clock { ahead_ms } => (
            format!(
                "its clock is {} {} the cluster's time, which it does not change",
                time::length(Millis(ahead_ms.unsigned_abs().saturating_add(500) / 1000 * 1000)),
                if *ahead_ms > 0 { "ahead of" } else { "behind" }
            ),
            "correct that clock (timedatectl). If it is the right one, restart the members one at a time".to_owned(),
        ),
    }
}

/// Runs until the store is gone.
pub(crate) async fn tend(store: Store) {
    let mut news = store.news();
    let mut told: Vec<(MemberId, Discriminant<Concern>)> = vec![];
    let mut entries: Vec<(Instant, Command)> = vec![];
    loop {
        clock::follow(store.time_offset());
        let concerns = store.concerns();
        for (id, concern) in concerns.iter().filter(|(id, it)| !told.contains(&(*id, discriminant(it)))) {
            let (what, next) = words(*id, concern);
            tracing::warn!("member {id}: {what}; {next}");
            let text = format!("{id}: {what}");
            let entry =
                if *concern == Concern::Diverged { distrust(&store, text) } else { Command::Note { text } };
            entries.push((Instant::now(), entry));
        }
        told = concerns.iter().map(|(id, it)| (*id, discriminant(it))).collect();
        entries.retain(|(since, _)| since.elapsed() < NOTE_KEPT_FOR);
        if store.is_leader() {
            if store.is_copy() && disarm_copy(&store).await {
                store.accept_copy();
            }
            while let Some((_, entry)) = entries.first()
                && propose(&store, entry.clone()).await
            {
                entries.remove(0);
            }
        }
        let limit = if store.is_copy() { COPY_LOOKS_EVERY } else { NOTE_KEPT_FOR };
        if let Ok(Err(_gone)) = timeout(limit, news.changed()).await {
            return;
        }
    }
}

/// Members of the first release know only a plain disarm.
fn distrust(store: &Store, reason: String) -> Command {
    match store.read(|state| state.level.is_first()) {
        true => Command::Disarm { reason, until: None },
        false => Command::Distrust { reason },
    }
}

async fn disarm_copy(store: &Store) -> bool {
    let reason = "the members' data was restored from a copy".to_owned();
    store.barrier().await.is_ok()
        && (store.read(|state| state.nodes.is_empty() && !state.armed.armed)
            || propose(store, distrust(store, reason)).await)
}

async fn propose(store: &Store, command: Command) -> bool {
    let proposal = Proposal { at: clock::wall(), by: format!("member/{}", store.me()), command };
    let answer = store.propose(proposal).await;
    answer.inspect_err(|error| tracing::info!(%error, "cannot record a member's problem yet")).is_ok()
}
