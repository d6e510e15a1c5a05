//! Decides whether an "off" from a fencing level with the driver `agent` can be trusted.
//!
//! A fence agent does not know which machine it switches, and reports a nonexistent outlet as "off". So its "off" counts only after every
//! outlet of the fencing level has reported "on" while the node was alive. This wiring confirmation is stored in the log, because a new
//! leader cannot repeat the test on a dead node. It is dropped when the device's parameters change.

use crate::state::{NodeRecord, NodeState};
use vocabulary::*;

/// How long a wiring confirmation stays valid once the node is silent. A weekly drill renews the confirmation of a cold spare. Longer: the
/// outlets may have been recabled in the meantime.
const CONFIRMED_MAX: Millis = Millis(8 * 86_400_000);

impl NodeRecord {
    pub fn wiring(&self, level: usize) -> Wiring {
        self.wirings.get(level).copied().unwrap_or_default()
    }

    /// Why "off" at this fencing level proves nothing, and what to do about it. `None` for every driver but `agent`.
    pub fn untrusted_reason(&self, level: usize, now: Wall) -> Option<String> {
        let device = self.node.fencing.get(level).filter(|device| device.is_agent())?;
        let node = &self.node.name;
        Some(match self.wiring(level) {
            Wiring::Confirmed { at } if now.since(at) <= CONFIRMED_MAX => return None,
            Wiring::Confirmed { .. } | Wiring::Unconfirmed => format!(
                "{} has not recently reported on while {node} was running, so its \"off\" proves nothing; \
                 let {node} run with the device reachable (for a spare: `hactl spare drill {node}`)",
                device.place()
            ),
            Wiring::OutletOff { outlet } => format!(
                "outlet {} reported off while {node} was running, so its \"off\" proves nothing; power it on, or correct `plug`",
                device.agents().get(outlet).map(AgentDevice::place).unwrap_or_default()
            ),
            Wiring::Wrong => format!(
                "{} is misconfigured: it reported off while {node} was running; \
                 correct `plug` and list every power supply, or recable with {node} in maintenance",
                device.place()
            ),
        })
    }

    /// Returns `untrusted_reason` as the finding of a fence check. Unconfirmed wiring must not block the start of a cold spare, because
    /// starting the spare is how its wiring gets confirmed.
    pub(crate) fn wiring_finding(&self, level: usize, now: Wall) -> Option<FenceFinding> {
        let reason = self.untrusted_reason(level, now)?;
        Some(match matches!(self.state, NodeState::Active { .. }) || self.wiring(level) == Wiring::Wrong {
            true => FenceFinding::blocking(FenceFault::Wiring, &reason),
            false => FenceFinding::warning(FenceFault::Wiring, &reason),
        })
    }

    /// True if a verdict may take "off" from the first fencing level as evidence that the node is dead.
    pub(crate) fn is_off_evidence(&self, is_alive: bool) -> bool {
        !self.node.fencing.first().is_some_and(FenceDevice::is_agent)
            || !is_alive && matches!(self.wiring(0), Wiring::Confirmed { .. })
    }

    /// The wiring results that remain valid for the node's new configuration.
    pub(crate) fn wirings_for(&self, new: &Node) -> Vec<Wiring> {
        if self.wirings.is_empty() {
            return vec![];
        }
        let old_level = |device| self.node.fencing.iter().position(|old| old == device);
        new.fencing
            .iter()
            .map(|device| old_level(device).map(|at| self.wiring(at)).unwrap_or_default())
            .collect()
    }
}
