//! Which nodes a patch takes, and in which sequence.

use super::run::{PatchRun, Stage};
use super::{command, conditions, node_path};
use crate::output::eprint_line;
use crate::session::{CliError, Session};
use ha_api::types::{ClusterStatus, NodeDetail, NodeLine};
use policies::{InstanceId, Node, NodeId, NodeState, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};

impl Session {
    /// Takes every node that can be patched if none is `named`.
    pub(super) async fn plan_patch(
        &self,
        status: &ClusterStatus,
        named: &[NodeId],
        command: String,
        reason: String,
    ) -> Result<PatchRun, CliError> {
        command::check_names_a_node(&command)?;
        if let Some(why) = conditions::cluster_obstacle(status, None) {
            let hint = "`hactl status` has the next step".to_owned();
            return Err(CliError::EndedWithHint { reason: format!("nothing was done: {why}"), hint });
        }

        let mut nodes = self.patchable_nodes(status, named).await?;
        for detail in &nodes {
            command::for_node(&command, &detail.record.node)?;
        }

        let residents = BTreeSet::from_iter(nodes.iter().flat_map(NodeDetail::residents));
        let exposed = Vec::from_iter(conditions::exposed_instances(status));
        if let Some((instance, problem)) = exposed.iter().find(|(instance, _)| residents.contains(instance)) {
            return Err(CliError::EndedWithHint {
                reason: format!("{instance} is not protected, so nothing was done: {}", problem.line.what),
                hint: format!("next: {}", problem.line.next.as_deref().unwrap_or("hactl status")),
            });
        }
        let tolerated = exposed.into_iter().map(|(instance, _)| instance.clone()).collect();

        // With the spares first, each service moves to a node that is patched.
        nodes.sort_by_cached_key(|it| (is_this_machine(&it.record.node), !it.residents().is_empty()));
        if let Some(own) = nodes.last().map(|it| &it.record.node).filter(|it| is_this_machine(it)) {
            let name = &own.name;
            eprint_line(&format!(
                "note: hactl runs on {name}; if that reboots, go on there with `hactl patch --resume`"
            ))?;
        }

        let returns = self.places_to_return_to(&nodes).await?;
        let nodes = nodes.iter().map(|it| it.record.node.name.clone()).collect();
        Ok(PatchRun { command, reason, nodes, stage: Stage::Waiting, done: 0, tolerated, returns })
    }

    async fn patchable_nodes(
        &self,
        status: &ClusterStatus,
        named: &[NodeId],
    ) -> Result<Vec<NodeDetail>, CliError> {
        let mut names = BTreeSet::from_iter(named.iter().cloned());
        if names.is_empty() {
            let all: Vec<NodeLine> = self.client.get("/v1/nodes").await?;
            names.extend(all.into_iter().map(|it| it.name));
        }

        let mut nodes = vec![];
        for name in names {
            let detail: NodeDetail = self.client.get(&node_path(&name)).await?;
            let lost_quorum = conditions::is_needed_for_quorum(status, &name)
                .then(|| "the members have no quorum without it".to_owned());

            match obstacle(&detail).or(lost_quorum).or(self.obstacle_to_move(&detail).await?) {
                None => nodes.push(detail),
                Some(why) if named.is_empty() => eprint_line(&format!("warning: {name} is left out: {why}"))?,
                Some(why) => {
                    return Err(CliError::Ended(format!("cannot patch {name}: {why}; nothing was done")));
                }
            }
        }

        if nodes.is_empty() {
            return Err(CliError::Ended("no node can be patched; see `hactl node list`".to_owned()));
        }
        Ok(nodes)
    }

    /// Why a drain would not leave the node running, if it would not.
    pub(super) async fn obstacle_to_move(&self, node: &NodeDetail) -> Result<Option<String>, CliError> {
        for name in node.residents() {
            if !self.find_instance(name.as_str()).await?.is_some_and(|it| it.can_release) {
                return Ok(Some(format!("it would have to be powered off for {name} to move")));
            }
        }
        Ok(None)
    }

    /// An instance returns to its home. One without a home returns only to a shared node, where it would otherwise crowd another.
    async fn places_to_return_to(
        &self,
        nodes: &[NodeDetail],
    ) -> Result<BTreeMap<InstanceId, NodeId>, CliError> {
        let mut places = BTreeMap::new();
        for detail in nodes {
            let node = &detail.record.node.name;
            for name in detail.residents() {
                let home =
                    self.find_instance(name.as_str()).await?.and_then(|it| it.record.instance.home.clone());
                if home.map_or(detail.record.is_shared(), |home| home == *node) {
                    places.insert(name.clone(), node.clone());
                }
            }
        }
        Ok(places)
    }
}

/// Why the node cannot be patched now. A patch would end by returning it to service, which somebody may not want.
pub(super) fn obstacle(NodeDetail { record, .. }: &NodeDetail) -> Option<String> {
    if !matches!(record.state, NodeState::Spare | NodeState::Active { .. }) {
        Some(format!("it is {}", record.state))
    } else if record.maintenance.is_some() {
        Some("it is in maintenance".to_owned())
    } else if record.cordoned {
        Some("it is cordoned".to_owned())
    } else if record.verdict != Verdict::Healthy {
        Some(format!("its health is {}", record.verdict))
    } else if record.binding().is_none() || record.has_silent_holder() {
        Some("no holder reports from it".to_owned())
    } else {
        None
    }
}

/// A socket can be bound only to an address of this machine. It sends nothing.
fn is_this_machine(node: &Node) -> bool {
    let address = command::address(node).and_then(|it| it.parse::<IpAddr>().ok());
    address.is_some_and(|it| !it.is_loopback() && UdpSocket::bind((it, 0)).is_ok())
}
