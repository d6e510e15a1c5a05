//! Which holder process has sent a report.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{BootId, HolderReport, MachineId};

/// One boot of one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderIdentity {
    pub boot: BootId,
    #[serde(default, skip_serializing_if = "MachineId::is_unknown")]
    pub machine: MachineId,
}

impl HolderIdentity {
    pub fn of(report: &HolderReport) -> HolderIdentity {
        HolderIdentity { boot: report.boot, machine: report.machine.clone() }
    }

    /// True if the report comes from this boot. Its machine id may have changed, as when the holder was upgraded or a card was added.
    pub(crate) fn has_sent(&self, report: &HolderReport) -> bool {
        self.boot == report.boot && !self.is_other_machine(&report.machine)
    }

    /// True if both machines are known, and differ.
    pub(crate) fn is_other_machine(&self, machine: &MachineId) -> bool {
        !self.machine.is_unknown() && !machine.is_unknown() && !self.machine.is_same_as(machine)
    }
}
