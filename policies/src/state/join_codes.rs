//! Which join codes are valid, and which expiry a new one can have.

use crate::model::Actor;
use crate::model::access::{Access, JoinCode};
use crate::state::ClusterState;
use vocabulary::{LevelRule, NodeId, Wall};

impl ClusterState {
    /// Whether a join code with this expiry was issued, and its issuer is still authorized.
    pub fn accepts_join_code(&self, node: &NodeId, expires: Wall, now: Wall) -> bool {
        let Access { join_codes, unrecorded_codes_until, users, .. } = &*self.access;
        let has_expired = |by: &Actor| {
            let Actor::User(name) = by else { return false };
            users.get(name).and_then(|user| user.until).is_some_and(|until| now >= until)
        };

        match join_codes.iter().find(|code| code.node == *node && code.expires == expires) {
            Some(code) => !code.is_withdrawn && !has_expired(&code.by),
            None => {
                !self.level.has(LevelRule::IssuedCredentials)
                    || unrecorded_codes_until.is_some_and(|until| now < until)
            }
        }
    }
}

/// The latest unused expiry time, up to `latest`, for a new join code. Codes with the same node and expiry are identical, so this skips the
/// expiry times of withdrawn codes and of other issuers' codes.
pub fn free_expiry(access: &Access, node: &NodeId, by: &Actor, latest: Wall) -> Wall {
    let is_taken = |it: &&JoinCode| it.node == *node && (it.is_withdrawn || it.by != *by);
    let taken = Vec::from_iter(access.join_codes.iter().filter(is_taken).map(|it| it.expires));
    let mut seconds = (0..=latest.0 / 1000).rev().map(|second| Wall(second * 1000));
    seconds.find(|expires| !taken.contains(expires)).unwrap_or(Wall(0))
}
