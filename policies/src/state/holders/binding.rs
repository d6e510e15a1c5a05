//! Binds a node's orders to one boot of one machine.
//!
//! A server that was installed from another's image has that node's name and key. Only the bound holder process gets orders, and only its
//! reports are committed. The leader decides when another boot takes its place (`engine/services/boots.rs`).

use crate::model::Verdict;
use crate::model::holder_identity::HolderIdentity;
use crate::state::{ClusterState, NodeRecord};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{BootId, HolderReport, LevelRule, LogIndex, NodeId};

/// The holder process that gets a node's orders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderBinding {
    pub identity: HolderIdentity,
    /// The log entry that bound this boot.
    pub since: LogIndex,
    /// The boot that was bound before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<BootId>,
    /// The holder process of another machine also reports under the node's name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_second_holder: bool,
}

impl NodeRecord {
    /// `None` until a holder process has reported at cluster level 4.
    pub fn binding(&self) -> Option<&HolderBinding> {
        self.holder.as_ref()?.binding.as_ref()
    }

    pub fn has_second_holder(&self) -> bool {
        self.binding().is_some_and(|binding| binding.has_second_holder)
    }

    /// True if only an operator can say that the machine of the bound holder process is off: the holder is not heard, and it has left
    /// strays or another machine waits for its place.
    pub(crate) fn awaits_holder_confirmed_off(&self) -> bool {
        let is_heard = self.verdict == Verdict::Healthy && !self.has_silent_holder();
        let is_in_the_way = self.has_second_holder() || self.strays().next().is_some();
        is_in_the_way && !is_heard
    }
}

impl ClusterState {
    /// Checks that the report comes from the boot that gets the node's orders.
    ///
    /// # Errors
    /// Why the sender has to wait.
    pub fn check_holder_bound(&self, node: &NodeId, report: &HolderReport) -> Result<(), String> {
        if !self.level.has(LevelRule::BoundHolders) {
            return Ok(());
        }

        let Some(record) = self.nodes.get(node) else { return Ok(()) };
        match record.binding() {
            None => Err("its first report is being recorded, unless its BMC says that it is off".to_owned()),
            Some(binding) if binding.identity.has_sent(report) => Ok(()),
            Some(binding) if binding.has_second_holder => {
                Err(format!("another machine gets the orders of {node}; see `hactl status`"))
            }
            Some(_) => Err(format!("another boot gets the orders of {node}, until it has been silent")),
        }
    }

    /// True if the bound holder process may have a volume, an address or a unit of any instance.
    pub(crate) fn may_hold_parts(&self, record: &NodeRecord) -> bool {
        if record.is_proven_off() {
            return false;
        }

        let has_reported_parts =
            record.holds_anything() || record.leftovers.is_some() || record.strays().next().is_some();
        let node = &record.node.name;
        let runs_service = self.residents(node).any(|it| it.instance.is_held() && !self.is_stopped(it));
        let may_take_reservations = self.arrivals(node).next().is_some();
        has_reported_parts || runs_service || may_take_reservations
    }
}
