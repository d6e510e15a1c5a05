//! A switch whose ports' state may differ from the configuration that it has accepted.

use super::world::WorldState;
use policies::NodeId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Switch {
    /// It shows only its configuration. A port that carries an address closes only when its link goes down.
    pub(super) hides_state: bool,
    /// No port follows its configuration until then, in µs.
    lags_until: u64,
    /// The configured VLANs of the ports that have not followed.
    pub(super) pending: BTreeMap<NodeId, Option<u16>>,
}

impl WorldState {
    pub(super) fn configure_port(&mut self, node: &NodeId, vlan: Option<u16>) {
        let is_in_use = self.checkers.scene.truth.parts.iter().any(|(holder, _)| holder == node);
        let switch = &mut self.array.switch;
        if self.now < switch.lags_until || switch.hides_state && vlan.is_none() && is_in_use {
            switch.pending.insert(node.clone(), vlan);
            self.checkers.scene.sometimes("a port does not follow its configuration");
        } else {
            switch.pending.remove(node);
            self.set_port(node, vlan);
        }
    }

    /// `length`: in µs; 0 ends the lag.
    pub(super) fn lag_switch(&mut self, length: u64) {
        if self.array.switch.hides_state {
            return;
        }
        self.array.switch.lags_until = self.now + length;
        self.after(length, |inner| {
            if inner.now >= inner.array.switch.lags_until {
                for (node, vlan) in std::mem::take(&mut inner.array.switch.pending) {
                    inner.set_port(&node, vlan);
                }
            }
        });
    }

    pub(super) fn lose_link(&mut self, node: &NodeId) {
        if self.array.switch.hides_state
            && let Some(vlan) = self.array.switch.pending.remove(node)
        {
            self.set_port(node, vlan);
        }
    }
}
