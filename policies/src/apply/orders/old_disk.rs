//! The local disk that an instance has left behind in a fenced node, and the operator's order to offer that disk to a host for reading. Part
//! of `apply`.
//!
//! Such a disk offer is the only reason for the cluster to power on a quarantined node. The node gets no volume and no port, and its system
//! does not start. The offer is refused if the node is not isolated, because then only the power-off keeps it from writing (R3).

use crate::apply::events::Events;
use crate::apply::{node_key, wrong_state};
use crate::model::Rejected;
use crate::state::steps::OperationPermit;
use crate::state::{ClusterState, NodeRecord, NodeState, Order};
use core::net::IpAddr;
use vocabulary::*;

impl NodeRecord {
    pub(in crate::apply) fn end_offer(&mut self) {
        self.old_disk.iter_mut().for_each(|disk| disk.offered_to = None);
    }
}

impl ClusterState {
    /// Records the offer of the node's old disk, together with the intent that must precede the node's power-on (R1).
    pub(in crate::apply) fn offer_disk(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        to: IpAddr,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        let NodeState::Quarantined { .. } = record.state else {
            return Err(wrong_state(record, "quarantined"));
        };
        self.check_no_plan(node)?;
        let refusals = [
            (record.old_disk.is_none(), "no protected local disk was left on it"),
            (record.must_stay_off(), "it must stay off, because its isolation is not proven"),
            (record.cloud().is_some(), "a cloud manages it; use the cloud's rescue mode"),
            (record.node.fencing.is_empty(), "it has no fence device, so it cannot be powered on"),
            (self.unverified().is_some(), "the cluster's records may be out of date; run `hactl verify`"),
            (to.is_unspecified() || to.is_multicast(), "give the address of the one host that may read it"),
        ];
        if let Some((_, why)) = refusals.into_iter().find(|(is_so, _)| *is_so) {
            let why = format!("cannot offer its disk: {why}");
            return Err(Rejected::BadValue { what: node_key(node), why });
        }
        let Order { by, reason, .. } = &order;
        let event = format!(
            "{by} asked to power on {node} and let {to} read its old disk (NBD, port {OFFER_PORT}): {reason}"
        );
        self.begin(events, &Action::PowerOn { node: node.clone() }, OperationPermit::Node { order, event })?;
        self.node_mut(node)?.old_disk.iter_mut().for_each(|disk| disk.offered_to = Some(to));
        Ok(())
    }
}
