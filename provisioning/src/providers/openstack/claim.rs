//! Claims a spare by creating an Ironic allocation for exactly that node. Ironic allocates a node in one transaction.
//!
//! Why it exists: an allocation sets the node's `instance_uuid`, so Nova and other allocations cannot take it. What it never does:
//! release a claimed node. Undeploying the node ends the claim.

use super::*;
use ::openstack::{Allocation, AllocationName, AllocationSpec, AllocationState, AllocationUuid, ProjectId};
use std::collections::BTreeSet;
use vocabulary::Millis;

/// The cluster on whose behalf nodes are claimed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claimant(pub(super) String);

impl Claimant {
    pub(crate) fn new(cluster: &str) -> Claimant {
        Claimant(cluster.to_owned())
    }

    /// The id of our claim on this node. It is derived from the cluster and the node, so `instance_uuid` alone shows whether a claim is
    /// ours. A version 8 (custom) UUID (RFC 9562, section 5.8).
    fn claim_of(&self, node: &NodeUuid) -> String {
        let hash = blake3::Hasher::new_derive_key("ha-supervisor 2026-11-30 claim of an Ironic node")
            .update(self.0.as_bytes())
            .update(node.as_str().to_ascii_lowercase().as_bytes())
            .finalize();
        let hex = hash.to_hex();
        let part = |from: usize, to: usize| hex.get(from..to).unwrap_or_default();
        format!("{}-{}-8{}-8{}-{}", part(0, 8), part(8, 12), part(12, 15), part(15, 18), part(18, 30))
    }

    /// True if the node is claimed for this cluster.
    fn has(&self, node: &Node) -> bool {
        node.instance_uuid.as_ref() == Some(&self.claim_of(&node.uuid))
    }

    /// Another party's claim on the node, if any.
    pub(super) fn other<'n>(&self, node: &'n Node) -> Option<&'n String> {
        node.instance_uuid.as_ref().filter(|_| !self.has(node))
    }

    /// Why the node is not free to be deployed by us.
    pub(crate) fn in_use(&self, node: &Node) -> Option<String> {
        if node.provision_state != ProvisionState::Available {
            return Some(format!("it is {}", describe_node(node)));
        }
        if node.maintenance {
            return Some(format!("it is in maintenance: {}", maintenance_reason(node)));
        }
        if node.retired {
            return Some("it is retired".to_owned());
        }
        self.other(node).map(|claim| format!("it is claimed (instance_uuid {claim})"))
    }

    /// Whether the node is free and claimed by this cluster, so that nobody else can get it.
    pub(super) fn finding(&self, node: &Node) -> Finding {
        match self.in_use(node) {
            Some(reason) => Finding::Faulty(reason),
            None if self.has(node) => Finding::Fine,
            None => Finding::Unclaimed,
        }
    }
}

/// The refusal for a node that another party has claimed.
pub(super) fn claimed_by_other(claim: &str) -> Refusal {
    Refusal::HeldByOther(format!("another Ironic user (instance_uuid {claim})"))
}

impl Openstack {
    pub(super) async fn is_claimed(
        &self,
        holder: &str,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let node = self.node(Some(holder), deadline).await?;
        let claim = node.instance_uuid.as_ref().map(|claim| format!(", claimed as {claim}"));
        let reading = format!("{}{}", describe_node(&node), claim.unwrap_or_default());
        Ok(ProviderReading::new(self.claimant.has(&node), reading))
    }

    /// Claims the node and waits for the result, because a failed allocation stays in Ironic and would block our next attempt.
    pub(super) async fn claim(
        &self,
        desired: Change<'_>,
        (name, holder): (&NodeId, &str),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let refused = |reason| ProviderError::Refused { doing: desired.to_string(), reason };
        let (node, baremetal) = (self.node(Some(holder), deadline).await?, self.cloud.baremetal());
        if let Some(claim) = self.claimant.other(&node) {
            return Err(refused(claimed_by_other(claim)));
        }
        if let Some(reason) = self.claimant.in_use(&node) {
            return Err(refused(Refusal::DeviceRefused(reason)));
        }
        let Some(resource_class) = node.resource_class.clone() else {
            let command = format!("openstack baremetal node set --resource-class CLASS {}", node.uuid);
            let reason =
                format!("it has no resource class in Ironic, so it cannot be claimed; run `{command}`");
            return Err(refused(Refusal::DeviceRefused(reason)));
        };
        let uuid = self.claimant.claim_of(&node.uuid);
        let claim = match self.claim_in_ironic(&uuid, permit, deadline).await? {
            Some(claim) => claim,
            None => {
                let short = uuid.get(..8).unwrap_or_default();
                let desired = AllocationSpec {
                    uuid: Some(id::<AllocationUuid>(&uuid)?),
                    name: id(&format!("ha-{name}-{short}"))?,
                    resource_class,
                    owner: self.claim_owner(&node, deadline).await?,
                    traits: BTreeSet::new(),
                    candidate_nodes: vec![node.uuid.clone()],
                    extra: [("ha_cluster".to_owned(), json!(self.claimant.0))].into(),
                };
                baremetal.create_allocation(&desired, permit, deadline).await?
            }
        };
        let (claim, waited) = self.wait_for_allocation(&id(&uuid)?, claim, deadline).await?;
        let is_decided = match claim.state {
            AllocationState::Active | AllocationState::Other(_) => return Ok(()),
            AllocationState::Error => true,
            AllocationState::Allocating => false,
        };
        baremetal.delete_allocation(&id(&uuid)?, permit, deadline).await?;
        if is_decided {
            let reason = claim.last_error.unwrap_or_else(|| "Ironic gave no reason".to_owned());
            let advice = match node.owner.or(node.lessee) {
                Some(_) => String::new(),
                None => format!(
                    " (from 2024.1 on Ironic allocates only nodes with an owner or a lessee: \
                     `openstack baremetal node set --owner PROJECT_ID {holder}`)"
                ),
            };
            return Err(refused(Refusal::DeviceRefused(format!(
                "it could not be claimed: {reason}{advice}"
            ))));
        }
        // The allocation was still `allocating`. It was deleted above, because after a conductor crash or a database failure it would stay
        // in that state forever.
        tracing::warn!(node = %name, claim = uuid, %waited, "Ironic did not complete the allocation in time; deleted it");
        Ok(())
    }

    /// The project to claim the node for; `None` if that is our own project, because naming another project requires more rights. Ironic
    /// considers only nodes that the allocation's owner owns or leases (`_candidate_nodes` in ironic/conductor/allocations.py).
    async fn claim_owner(&self, node: &Node, deadline: Instant) -> Result<Option<ProjectId>, ProviderError> {
        let ours = self.cloud.grant(deadline).await?.project;
        let is_ours = ours.is_some() && (ours == node.owner || ours == node.lessee);
        Ok(node.owner.as_ref().or(node.lessee.as_ref()).filter(|_| !is_ours).cloned())
    }

    /// Our existing allocation, if any. A failed one is deleted and counts as none.
    async fn claim_in_ironic(
        &self,
        uuid: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Option<Allocation>, ProviderError> {
        let (name, baremetal) = (id(uuid)?, self.cloud.baremetal());
        match baremetal.allocation(&name, deadline).await {
            Ok(claim) if claim.state == AllocationState::Error => {
                baremetal.delete_allocation(&name, permit, deadline).await?;
                Ok(None)
            }
            Ok(claim) => Ok(Some(claim)),
            Err(error) if error.is_absent() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Polls the allocation until Ironic has decided or time runs out, and returns its last state.
    async fn wait_for_allocation(
        &self,
        name: &AllocationName,
        mut claim: Allocation,
        deadline: Instant,
    ) -> Result<(Allocation, Millis), ProviderError> {
        let (started, until) = (Instant::now(), poll_deadline(deadline));
        while claim.state == AllocationState::Allocating && wait_for_next_poll(started, until).await {
            claim = self.cloud.baremetal().allocation(name, deadline).await?;
        }
        let waited = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Ok((claim, Millis(waited)))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A node with these fields in addition to the common ones.
    pub(crate) fn node(entries: &Value) -> Node {
        let mut all = json!({ "uuid": "11111111-1111-4111-8111-111111111111", "driver": "redfish",
            "provision_state": "active", "power_state": "power off", "maintenance": false });
        for (key, value) in entries.as_object().unwrap() {
            all[key] = value.clone();
        }
        serde_json::from_value(all).unwrap()
    }

    #[test]
    fn a_spare_is_ours_if_nobody_else_has_it_in_ironic() {
        let us = Claimant::new("c1");
        let faulty = |reason: &str| Finding::Faulty(reason.to_owned());
        let ours = us.claim_of(&node(&json!({})).uuid);
        for (entries, finding) in [
            (json!({ "provision_state": "available" }), Finding::Unclaimed),
            (json!({ "provision_state": "available", "instance_uuid": ours }), Finding::Fine),
            (
                json!({ "provision_state": "available", "instance_uuid": "a7" }),
                faulty("it is claimed (instance_uuid a7)"),
            ),
            (json!({ "provision_state": "available", "retired": true }), faulty("it is retired")),
            (
                json!({ "provision_state": "available", "maintenance": true, "maintenance_reason": "fans" }),
                faulty("it is in maintenance: fans"),
            ),
            (json!({ "extra": { "ha_boots": "web e2" } }), faulty("it is Active, assigned to web e2")),
        ] {
            assert_eq!(us.finding(&node(&entries)), finding, "{entries}");
        }
    }

    #[test]
    fn a_claim_is_one_clusters_and_one_nodes() {
        let (one, other) = (node(&json!({})).uuid, "22222222-2222-4222-8222-222222222222".parse().unwrap());
        let claim = Claimant::new("c1").claim_of(&one);
        assert_eq!(claim.parse::<AllocationUuid>().unwrap().as_str(), claim);
        assert_eq!((claim.as_bytes()[14], claim.as_bytes()[19]), (b'8', b'8'));
        assert_ne!(claim, Claimant::new("c2").claim_of(&one));
        assert_ne!(claim, Claimant::new("c1").claim_of(&other));
    }
}
