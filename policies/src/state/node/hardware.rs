//! The fault that a node's BMC reports of the hardware. It ranks spares and may move a service, but never leads to a verdict.

use crate::state::{NodeRecord, Order};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{HardwareHealth, HealthSeverity, Wall};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HardwareFault {
    pub health: HardwareHealth,
    /// Since when the hardware has not been ok.
    pub since: Wall,
    /// The last acknowledgement. It holds only for what it has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledgement: Option<Acknowledgement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Acknowledgement {
    pub order: Order,
    pub accepts: HardwareHealth,
}

impl HardwareFault {
    /// The order that has accepted the fault as it is now.
    pub fn acknowledged(&self) -> Option<&Order> {
        self.acknowledgement.as_ref().filter(|it| it.accepts.covers(&self.health)).map(|it| &it.order)
    }
}

impl NodeRecord {
    /// The fault of the hardware, unless an operator has acknowledged it.
    pub(crate) fn open_hardware_fault(&self) -> Option<&HardwareFault> {
        self.hardware_fault.as_deref().filter(|it| it.acknowledged().is_none())
    }

    /// An acknowledged fault counts as none.
    pub(crate) fn hardware_severity(&self) -> HealthSeverity {
        self.open_hardware_fault().map_or(HealthSeverity::Ok, |it| it.health.severity)
    }

    pub(crate) fn serves_on_critical_hardware(&self) -> bool {
        self.hardware_severity() == HealthSeverity::Critical && self.holds_anything()
    }

    /// True if the record would change with this reading.
    pub(crate) fn has_other_health(&self, health: &HardwareHealth) -> bool {
        self.hardware_fault.as_ref().map_or(!health.is_ok(), |it| it.health != *health)
    }
}
