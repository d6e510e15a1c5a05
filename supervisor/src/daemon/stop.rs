//! A leader that is told to stop hands the leadership over first.
//!
//! Its followers would also notice the closed port, but not if the machine's network goes down right afterwards, as in a shutdown.

use policies::MemberId;
use raft_store::Store;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Lower: a handover to a distant member is cut short, and an election follows. Higher: the last members of a cluster stop later.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

/// The order to stop, delayed by the handover.
pub(super) fn after_handover(store: Store, mut order: watch::Receiver<bool>) -> watch::Receiver<bool> {
    let (stopper, stop) = watch::channel(false);
    tokio::spawn(async move {
        let is_ordered = order.wait_for(|it| *it).await.is_ok();
        if is_ordered
            && store.is_leader()
            && tokio::time::timeout(HANDOVER_MAX, hand_over(&store)).await.is_err()
        {
            tracing::warn!("stopping before another member leads");
        }

        drop(store);
        stopper.send_replace(true);
    });
    stop
}

async fn hand_over(store: &Store) {
    let Some(to) = first_voter_to_answer(store).await else { return };

    tracing::info!(%to, "handing the leadership over before stopping");
    if let Err(error) = store.transfer(to).await {
        tracing::warn!(%to, %error, "cannot hand the leadership over");
    }
}

async fn first_voter_to_answer(store: &Store) -> Option<MemberId> {
    let mut attempts = JoinSet::new();
    for member in store.members().into_iter().filter(|it| it.voter && it.id != store.me()) {
        let store = store.clone();
        attempts.spawn(async move { store.reach(&member).await.map(|()| member.id) });
    }

    while let Some(attempt) = attempts.join_next().await {
        if let Ok(Ok(id)) = attempt {
            return Some(id);
        }
    }
    None
}
