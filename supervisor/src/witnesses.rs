//! Makes the nodes witnesses of this member's progress: its marks go to the ingest, and those that agents hand back to the store.

use crate::ingest::{Command, Echoes};
use ha_agent::mark::Mark;
use policies::Millis;
use raft_store::Store;
use std::cmp::Reverse;
use tokio::sync::mpsc;

/// For [`raft_store::Timing::hearing`]. At the default interval a node is asked within 250 ms and replies within another 250.
/// Lower: an old copy may be elected before it is found. Higher: a cluster whose members all restart is longer without a leader.
pub const HEARING: Millis = Millis(1000);

/// Runs until the store or the ingest is gone.
pub async fn tend(store: Store, ears: mpsc::Sender<Command>, echoes: Echoes) {
    tokio::select! {
        () = store.mark_promptly() => {}
        () = hand_out(&store, &ears) => {}
        () = take_back(&store, echoes) => {}
    }
}

async fn hand_out(store: &Store, ears: &mpsc::Sender<Command>) {
    let (mut news, mut told) = (store.news(), None);
    loop {
        if let Some(own) = store.own_mark().filter(|own| told.replace(*own) != Some(*own)) {
            let mark = Mark { member: store.me(), run: own.run, step: own.step };
            if ears.send(Command::Mark(mark)).await.is_err() {
                return;
            }
        }
        if news.changed().await.is_err() {
            return;
        }
    }
}

async fn take_back(store: &Store, mut echoes: Echoes) {
    while echoes.changed().await.is_ok() {
        let mut marks = Vec::from_iter(echoes.borrow_and_update().clone());
        // The newest settles all older ones.
        marks.sort_by_key(|(_, step)| Reverse(*step));
        for (run, step) in marks {
            store.handed_back(raft_store::Mark { run, step }).await;
        }
    }
}
