//! Uses the nodes as witnesses of this member's progress. Gives the ingest this member's watermarks, and gives the store those that agents
//! echo.

use crate::detect::ingest::{Command, Echoes};
use agent_protocol::watermark::MemberWatermark;
use policies::Millis;
use raft_store::Store;
use std::cmp::Reverse;
use tokio::sync::mpsc;

/// The value of [`raft_store::Timing::startup_grace`]: how long a restarted member waits for nodes to echo its watermarks. At the default
/// heartbeat interval a node is queried within 250 ms and replies within another 250. Lower: a rolled-back member may be elected before it
/// is detected. Higher: a cluster whose members all restart is leaderless for longer.
pub const WITNESS_WAIT: Millis = Millis(1000);

/// Runs until the store or the ingest is gone.
pub async fn run(store: Store, ingest_tx: mpsc::Sender<Command>, echoes: Echoes) {
    tokio::select! {
        () = store.save_watermarks_promptly() => {}
        () = distribute(&store, &ingest_tx) => {}
        () = collect_echoes(&store, echoes) => {}
    }
}

async fn distribute(store: &Store, ingest_tx: &mpsc::Sender<Command>) {
    let (mut news, mut sent) = (store.status_changes(), None);
    loop {
        if let Some(own) = store.own_watermark().filter(|own| sent.replace(*own) != Some(*own)) {
            let watermark =
                MemberWatermark { member: store.me(), incarnation: own.incarnation, sequence: own.sequence };
            if ingest_tx.send(Command::Watermark(watermark)).await.is_err() {
                return;
            }
        }
        if news.changed().await.is_err() {
            return;
        }
    }
}

async fn collect_echoes(store: &Store, mut echoes: Echoes) {
    while echoes.changed().await.is_ok() {
        let mut watermarks = Vec::from_iter(echoes.borrow_and_update().clone());
        // Check the newest watermark first: it covers all older ones.
        watermarks.sort_by_key(|(_, sequence)| Reverse(*sequence));
        for (incarnation, sequence) in watermarks {
            store.check_echoed_watermark(raft_store::Watermark { incarnation, sequence }).await;
        }
    }
}
