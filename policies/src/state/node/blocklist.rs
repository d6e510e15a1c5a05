//! Nodes that a fence has put on a storage's blocklist.
//!
//! An entry is all that stops a node that still runs with the volume mapped. So it is removed only once the node is known to have nothing
//! mapped: its power was seen off, or its holder process has reported so since the fence. Until then the leader watches it, and puts it back
//! if somebody else removes it (`planner/blocklist.rs`).

use crate::model::Intent;
use crate::state::{ClusterState, NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;
use vocabulary::*;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Blocklisting {
    /// The providers whose blocklist may have the node.
    pub providers: BTreeSet<ProviderId>,
    /// The token of the newest step that added it.
    pub since: LogIndex,
    /// The node may write again as soon as it is unblocked.
    pub may_write: bool,
    /// Its holder process mapped the volumes, and so can report that they are gone.
    pub by_holder: bool,
}

impl NodeRecord {
    pub fn may_write_if_unblocked(&self) -> bool {
        self.blocklisted.as_ref().is_some_and(|it| it.may_write)
    }

    /// True if a holder's report shows, for the first time since the fence, that the node has nothing mapped. A holder process that has seen
    /// the fence acquires nothing more.
    pub(crate) fn is_unmapped_by(&self, seen: LogIndex, status: &HolderStatus) -> bool {
        let is_held =
            self.blocklisted.as_ref().is_some_and(|it| it.may_write && it.by_holder && seen >= it.since);
        is_held && status.holdings().next().is_none() && status.stale.is_none()
    }

    /// The attempts to put the node back on this provider's blocklist since its last fence, newest first.
    pub(crate) fn blocks<'a>(&'a self, at: &'a ProviderId) -> impl Iterator<Item = &'a Intent> {
        let since = self.blocklisted.as_ref().map(|it| it.since).unwrap_or_default();
        let is_block =
            move |it: &&Intent| matches!(&it.action, Action::Block { provider, .. } if provider == at);
        self.operation_intents().rev().filter(is_block).take_while(move |it| it.token > since)
    }

    /// The next action that takes a released node off a blocklist. A node that is released with an instance is not cleaned, and an attach
    /// unblocks it only where that instance has a volume.
    pub(crate) fn unblock_action(&self) -> Option<Action> {
        let is_released =
            matches!(self.state, NodeState::Cleaning { .. }) || (self.is_shared() && self.is_in_service());
        if !is_released {
            return None;
        }

        let provider = self.blocklisted.as_ref().filter(|it| !it.may_write)?.providers.first()?;
        Some(Action::Unblock { node: self.node.name.clone(), provider: provider.clone() })
    }
}

impl ClusterState {
    /// The providers whose blocklist is all that stops this fenced node. An aborted failover has moved nothing, so nothing rests on its
    /// entries.
    pub(crate) fn watched_blocklists<'a>(
        &self,
        record: &'a NodeRecord,
    ) -> impl Iterator<Item = &'a ProviderId> + use<'a> {
        let is_fenced = record.proof().is_some_and(|proof| !proof.is_aborted());
        let is_watched =
            self.level.has(LevelRule::WatchedBlocklists) && is_fenced && record.may_write_if_unblocked();
        record.blocklisted.iter().filter(move |_| is_watched).flat_map(|it| &it.providers)
    }

    /// True if the cluster may put the node back on this blocklist, also in maintenance and while disarmed. But records that are out of
    /// date may have a node as fenced that serves by now.
    pub(crate) fn may_block(&self, record: &NodeRecord, provider: &ProviderId) -> bool {
        self.unverified().is_none() && self.watched_blocklists(record).any(|it| it == provider)
    }
}
