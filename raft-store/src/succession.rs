//! A quick election after the leader's process has ended.
//!
//! openraft waits `election_max` and an election timeout more, which suits a leader that is only slow. When the leader's connection
//! closes and its port refuses new ones, its followers campaign as soon as the lease is over that it named in its hello. That is safe
//! even if it lives (R5): a lease counts from the sending of a call, and a follower's wait from its arrival.
//!
//! A follower refuses votes until it is a candidate itself, and among the candidates of one term openraft prefers the higher id.
//! So they campaign in the order of their ids. If that elects nobody, openraft's timer takes over.

use crate::ground::Wire;
use crate::types::{Types, Vote};
use openraft::Raft;
use policies::Millis;
use std::time::Duration;

/// Turns in one heartbeat interval. More: a vote request may overtake its receiver's own turn. Fewer: a later election.
const TURNS_PER_HEARTBEAT: u64 = 3;

/// For how long we must not have heard the leader before we campaign; `None` if we do not vote.
pub(crate) fn turn(raft: &Raft<Types>, leader: Vote, lease: Millis, heartbeat: Millis) -> Option<Duration> {
    let metrics = raft.server_metrics().borrow().clone();
    let heirs = metrics.membership_config.voter_ids().filter(|id| *id != leader.member);
    let (before, _) = (0..).zip(heirs).find(|(_, id)| *id == metrics.id)?;
    Some(Duration::from_millis(lease.0.saturating_add(before * heartbeat.0 / TURNS_PER_HEARTBEAT)))
}

/// True if nothing listens at the leader's address. A living leader closes connections too, when they stall.
pub(crate) async fn is_gone(raft: &Raft<Types>, wire: &dyn Wire, leader: u64, heartbeat: Millis) -> bool {
    let members = raft.server_metrics().borrow().membership_config.clone();
    let Some(address) = members.membership().get_node(&leader) else { return false };
    let heartbeat = Duration::from_millis(heartbeat.0);
    // A dying process closes its sockets one by one.
    tokio::time::sleep(heartbeat).await;
    let dialled = tokio::time::timeout(heartbeat * 2, wire.dial(leader, &address.peer)).await;
    matches!(dialled, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
}
