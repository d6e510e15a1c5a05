//! Records what a node's BMC reports of the hardware, and an operator's acknowledgement of it.

use crate::apply::events::{Events, about_node};
use crate::event::EventKind;
use crate::model::Rejected;
use crate::state::{Acknowledgement, ClusterState, HardwareFault, Order, node_key};
use vocabulary::{HardwareHealth, NodeId};

impl ClusterState {
    pub(in crate::apply) fn record_health(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        health: &HardwareHealth,
    ) -> Result<(), Rejected> {
        let record = self.node_mut(node)?;
        if !record.has_other_health(health) {
            return Ok(());
        }

        let health = health.clone();
        record.hardware_fault = match record.hardware_fault.take() {
            _ if health.is_ok() => None,
            Some(mut known) => {
                // What has been repaired is no longer accepted.
                if let Some(acknowledgement) = &mut known.acknowledgement {
                    acknowledgement.accepts.limit_to(&health);
                }
                Some(Box::new(HardwareFault { health: health.clone(), ..*known }))
            }
            None => Some(Box::new(HardwareFault {
                health: health.clone(),
                since: events.at,
                acknowledgement: None,
            })),
        };

        let text = format!("the BMC of {node} reports the hardware as {health}");
        events.push(
            &[about_node(node)],
            EventKind::HardwareHealthChanged { node: node.clone(), health },
            text,
        );
        Ok(())
    }

    pub(in crate::apply) fn acknowledge_hardware(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
    ) -> Result<(), Rejected> {
        let Some(fault) = &mut self.node_mut(node)?.hardware_fault else {
            let why = "its BMC reports no hardware fault".to_owned();
            return Err(Rejected::BadValue { what: node_key(node), why });
        };

        let (by, reason, health) = (order.by.clone(), order.reason.clone(), fault.health.clone());
        fault.acknowledgement = Some(Acknowledgement { order, accepts: health.clone() });

        let text = format!("{by} acknowledged the hardware fault of {node} ({health}): {reason}");
        let kind = EventKind::HardwareFaultAcknowledged { by, node: node.clone(), health, reason };
        events.push(&[about_node(node)], kind, text);
        Ok(())
    }
}
