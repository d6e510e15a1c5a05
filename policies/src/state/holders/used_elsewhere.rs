//! Tells an instance's holder process which of its parts other nodes use: their strays and their leftovers.
//!
//! The holder's gate does the rest (`agent/holder/src/instance/gate.rs`). Holders of releases 0.3 and 0.4 have none, and get the order
//! that comes closest.

use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use crate::util::records::Tag;
use vocabulary::*;
use vocabulary::{Feature, InstanceOrder};

/// How a holder of release 0.4 begins its warning of an addition that it goes on trying.
const FAILED_ADDITION_0_4: &str = "a new mount or address is not added";

impl ClusterState {
    pub(super) fn used_elsewhere(&self, record: &InstanceRecord) -> UsedElsewhere {
        let instance = &record.instance;
        let strays = self.others_with_strays(record).filter_map(|other| {
            let (_, strays) = other.strays().find(|(of, _)| **of == instance.name)?;
            Some((&other.node.name, &strays.volumes, &strays.addresses))
        });
        let others = self.nodes.tagged(Tag::Leftovers).filter(|it| it.node.name != record.node);
        let leftovers = others.filter_map(|other| {
            let left = other.leftovers.as_ref()?;
            Some((&other.node.name, &left.volumes, &left.addresses))
        });

        let mut used = UsedElsewhere::default();
        for (node, volumes, addresses) in leftovers.chain(strays) {
            let own_volumes = instance.volumes.iter().filter(|it| volumes.contains(it));
            used.volumes.extend(own_volumes.map(|it| (it.volume.clone(), node.clone())));

            let own_addresses = instance.addresses.iter().filter(|it| addresses.contains(&it.address.ip));
            used.addresses.extend(own_addresses.map(|it| (it.address.ip, node.clone())));
        }
        used
    }

    /// An order to wait. A holder repairs its instance under that order too, so it says what is in use elsewhere.
    pub(super) fn instance_waits(
        &self,
        record: &InstanceRecord,
        host: &NodeRecord,
        why: &str,
    ) -> InstanceOrder {
        let used_elsewhere = host.holding_of(record).map(|_| self.used_elsewhere(record));
        InstanceOrder::Wait { why: why.to_owned(), used_elsewhere }
    }

    /// The same for all that the node has, also for what the records do not know.
    pub(super) fn order_to_wait(&self, host: &NodeRecord, why: &str) -> HolderOrder {
        let held = self.residents(&host.node.name).filter(|it| host.holding_of(it).is_some());
        let used_elsewhere = held.map(|it| self.used_elsewhere(it)).reduce(|mut all, more| {
            all.volumes.extend(more.volumes);
            all.addresses.extend(more.addresses);
            all
        });
        HolderOrder::Wait { why: why.to_owned(), used_elsewhere }
    }

    /// Adapts an assignment to a holder that ignores [`ServiceAssignment::used_elsewhere`], or returns why that holder must wait.
    ///
    /// Such a holder takes nothing new while it is told to wait, and repairs nothing without supervision. No order does both, so the choice
    /// follows what it is about to do.
    pub(super) fn make_up_for_gate(
        &self,
        record: &InstanceRecord,
        host: &NodeRecord,
        assignment: &mut ServiceAssignment,
    ) -> Option<String> {
        let has_gate = host.holder.as_ref().is_some_and(|it| it.has(Feature::UsedElsewhere));
        if has_gate || assignment.used_elsewhere.is_empty() {
            return None;
        }

        assignment.supervision = None;
        let is_taking = host.holding_of(record).is_none_or(|it| is_taking(host, it, assignment));
        self.held_elsewhere(record).filter(|_| is_taking).map(|it| it.to_string())
    }
}

/// True if the holder may be about to acquire, for the first time, a part that is in use elsewhere.
fn is_taking(host: &NodeRecord, holding: &Holding, assignment: &ServiceAssignment) -> bool {
    if holding.reached < Some(Milestone::AddressesAdded) {
        return true;
    }

    // Release 0.3 lists no parts, and starts the service anew for each addition.
    if host.may_have_old_holder() {
        return matches!(holding.state, ServiceState::Starting { .. });
    }

    let has_failed_addition = holding.warnings.iter().any(|it| it.starts_with(FAILED_ADDITION_0_4));
    let mut lacking = holding.parts.iter().filter(|it| is_used_elsewhere(&it.part, assignment));
    lacking.any(|it| it.condition == PartCondition::Starting || has_failed_addition)
}

fn is_used_elsewhere(part: &ServicePart, assignment: &ServiceAssignment) -> bool {
    let UsedElsewhere { volumes, addresses } = &assignment.used_elsewhere;
    match part {
        ServicePart::Mount { path } => {
            let mut mounts = assignment.service.mounts.iter().map(|it| &it.mount);
            mounts.any(|it| it.path == *path && volumes.contains_key(&it.volume))
        }
        ServicePart::Address { address } => addresses.contains_key(address),
        ServicePart::Unit { .. } | ServicePart::Check { .. } => false,
    }
}
