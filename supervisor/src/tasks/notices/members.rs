//! Finds out which members have their own webhook, so that a missing webhook is noticed before its member leads.

use crate::api::ApiState;
use crate::base::config::Home;
use crate::tasks::renewal::client;
use crate::webhook;
use futures::future::join_all;
use ha_api::types::OwnWebhook;
use raft_store::Member;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How soon a change of this member's webhook file, of the member list or of the leader is noticed.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// How soon a change of another member's webhook file is noticed. Each query costs a TLS handshake per member.
const QUERY_EVERY: Duration = Duration::from_secs(15);

/// Runs until it is dropped.
pub(super) async fn poll(home: &Home, member: &ApiState) {
    let (store, me) = (&member.store, member.store.me());
    let (mut queried_for, mut queried_at) = (None, Instant::now());
    loop {
        // An unreadable webhook file counts as none; `check` and each notice report the error.
        let has_own = webhook::own(home).await.is_ok();
        let (members, leader) = (store.members(), store.leader().map(|it| it.id));
        member.cache.own_webhooks().retain(|id, _| members.iter().any(|it| it.id == *id));
        member.cache.own_webhooks().insert(me, has_own);
        let situation = Some((Vec::from_iter(members.iter().map(|it| (it.id, it.voter))), leader, has_own));
        if situation != queried_for || queried_at.elapsed() >= QUERY_EVERY {
            (queried_for, queried_at) = (situation, Instant::now());
            // Only the leader and members with their own webhook report a missing webhook, so only they query the other members.
            if leader == Some(me) || has_own {
                join_all(members.iter().filter(|it| it.id != me).map(|it| query_member(home, member, it)))
                    .await;
            }
        }
        sleep(POLL_EVERY).await;
    }
}

async fn query_member(home: &Home, member: &ApiState, other: &Member) {
    match async { client(home, &other.api)?.get_once("/v1/webhook/own").await }.await {
        Ok(OwnWebhook { is_set }) => drop(member.cache.own_webhooks().insert(other.id, is_set)),
        // A member that is down or runs an older release is reported elsewhere.
        Err(error) => tracing::debug!(member = %other.id, %error, "cannot ask a member about its webhook"),
    }
}
