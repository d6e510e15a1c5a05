//! A quick election after the leader's process has ended.
//!
//! openraft waits for `election_max` plus an election timeout, which suits a leader that is only slow. When the leader's connection closes
//! and its port refuses new ones, its followers campaign as soon as the lease announced in its hello has expired. Even if the leader is
//! alive, no election overlaps its lease (R5): the lease counts from when a call is sent, and a follower's wait from when the call arrives.
//! A follower that has granted a long lease waits for that too.
//!
//! A follower refuses to vote until it is a candidate itself, and among the candidates of one term openraft prefers the higher id. So the
//! followers take turns to campaign, in ascending order of their ids. If that elects nobody, openraft's timer takes over.

use crate::base::environment::Dialer;
use crate::base::types::Vote;
use crate::storage::machine::Raft;
use openraft::async_runtime::WatchReceiver;
use policies::Millis;
use std::time::Duration;

/// Number of campaign turns per heartbeat interval. With more, a vote request may reach a follower before that follower's own turn. With
/// fewer, the election takes longer.
const TURNS_PER_HEARTBEAT: u64 = 3;

/// How long after the last contact with the leader we may campaign; `None` if we are not a voter.
pub(crate) fn turn(raft: &Raft, leader: Vote, lease: Millis, heartbeat: Millis) -> Option<Duration> {
    let metrics = raft.server_metrics().borrow_watched().clone();
    let successors = metrics.membership_config.voter_ids().filter(|id| *id != leader.member);
    let (before, _) = (0..).zip(successors).find(|(_, id)| *id == metrics.id)?;
    Some(Duration::from_millis(lease.0.saturating_add(before * heartbeat.0 / TURNS_PER_HEARTBEAT)))
}

/// Whether nothing listens at the leader's address. A closed connection does not prove that, because a live leader closes stalled
/// connections.
pub(crate) async fn is_gone(raft: &Raft, dialer: &dyn Dialer, leader: u64, heartbeat: Millis) -> bool {
    let members = raft.server_metrics().borrow_watched().membership_config.clone();
    let Some(address) = members.membership().get_node(&leader) else { return false };
    let heartbeat = Duration::from_millis(heartbeat.0);
    // Wait before connecting: a dying process closes its sockets one by one, so its port may still be open.
    tokio::time::sleep(heartbeat).await;
    let dialled = tokio::time::timeout(heartbeat * 2, dialer.dial(leader, &address.peer)).await;
    matches!(dialled, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
}
