//! Whether the "off" of a fencing level of the driver `agent` counts.
//!
//! Why it exists: a fence agent does not know which machine it switches, and calls an outlet that does not exist "off". So its
//! "off" counts only after every outlet of the level has read on while the node was heard. That is kept in the log: a new
//! leader cannot repeat the test on a dead node. What it never does: carry a result over to other parameters.

pub(crate) mod rounds;

use crate::command::Rejected;
use crate::state::{ClusterState, NodeRecord, NodeState};
use vocabulary::words::*;
use vocabulary::{AgentDevice, FenceDevice, FenceFault, FenceFinding, Node, Wiring};

/// For how long a confirmation counts once the node is no longer heard: a weekly drill keeps a cold spare's. Longer: outlets
/// may have been recabled since.
const CONFIRMED_MAX: Millis = Millis(8 * 86_400_000);

impl NodeRecord {
    pub fn wiring(&self, level: usize) -> Wiring {
        self.wirings.get(level).copied().unwrap_or_default()
    }

    /// Why "off" at this level proves nothing, and what to do about it. `None` for every driver but `agent`.
    pub fn distrust(&self, level: usize, now: Wall) -> Option<String> {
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
                "outlet {} reported off while {node} was running, so its \"off\" proves nothing; switch it on, or correct `plug`",
                device.agents().get(outlet).map(AgentDevice::place).unwrap_or_default()
            ),
            Wiring::Wrong => format!(
                "{} is misconfigured: it reported off while {node} was running; \
                 correct `plug` and list every power supply, or recable with {node} in maintenance",
                device.place()
            ),
        })
    }

    /// The same for the fence check. It must not keep a cold spare from being started, which is how it gets confirmed.
    pub(crate) fn wiring_finding(&self, level: usize, now: Wall) -> Option<FenceFinding> {
        let why = self.distrust(level, now)?;
        Some(match matches!(self.state, NodeState::Active { .. }) || self.wiring(level) == Wiring::Wrong {
            true => FenceFinding::blocking(FenceFault::Wiring, &why),
            false => FenceFinding::warning(FenceFault::Wiring, &why),
        })
    }

    /// True if the judge may take "off" from the first level as a sign of death.
    pub(crate) fn is_off_evidence(&self, is_heard: bool) -> bool {
        !self.node.fencing.first().is_some_and(FenceDevice::is_agent)
            || !is_heard && matches!(self.wiring(0), Wiring::Confirmed { .. })
    }

    /// What still holds once the node is described so.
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

impl ClusterState {
    /// Records what the leader found. Returns the line for the history, unless a confirmation was only renewed.
    pub(crate) fn wired(
        &mut self,
        node: &NodeId,
        level: usize,
        device: &FenceDevice,
        wiring: Wiring,
        at: Wall,
    ) -> Result<Option<String>, Rejected> {
        let is_same =
            |record: &&mut NodeRecord| device.is_agent() && record.node.fencing.get(level) == Some(device);
        let Some(record) = self.nodes.get_mut(node).filter(is_same) else {
            let why = "its fencing levels changed after their outlets were read".to_owned();
            return Err(Rejected::BadValue { what: format!("node/{node}"), why });
        };
        let before = record.distrust(level, at);
        record.wirings.resize(record.node.fencing.len(), Wiring::Unconfirmed);
        if let Some(slot) = record.wirings.get_mut(level) {
            *slot = wiring;
        }
        let confirmed =
            |_| format!("{} reports on while {node} is running, so its \"off\" is trusted", device.place());
        let news = record.distrust(level, at).or(before.map(confirmed));
        Ok(news.map(|news| format!("fencing level {} of {node}: {news}", level + 1)))
    }
}
