//! The second witness of a system's power: its own chassis.
//!
//! OpenBMC's system reports the state of the host's software. After a restart of the BMC, a host that hangs reads off while it has power
//! (openbmc/openbmc, issue 2224). The chassis reports the power itself.

use super::Redfish;
use super::model::{Chassis, System};
use crate::power::DriverError;
use tokio::time::Instant;
use vocabulary::Power;

/// Whether the chassis has ever reported the power. Each check of the device asks it again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Witness {
    Unknown,
    Absent,
    Present,
}

impl Redfish {
    /// `None` if the system at `path` has no chassis of its own that reports the power.
    ///
    /// # Errors
    /// The BMC may have such a chassis, and has not answered for it. Or the chassis used to report the power, and now does not, as while an
    /// OpenBMC starts.
    pub(super) async fn chassis_power(
        &self,
        path: &str,
        system: &System,
        deadline: Instant,
    ) -> Result<Option<Power>, DriverError> {
        if self.0.settings.ignores_chassis {
            return Ok(None);
        }
        let Some(chassis) = system.chassis() else { return Ok(None) };

        let answer = self.0.session.get(&chassis, deadline).await?;
        let power = answer.parse::<Chassis>().map(|it| it.power_of(path));
        if answer.is_temporary_failure() {
            return power;
        }

        let mut witness = self.0.witness.lock();
        match (power, *witness) {
            (Ok(Some(power)), _) => {
                *witness = Witness::Present;
                Ok(Some(power))
            }
            (Err(error), Witness::Present) => Err(error),
            (Ok(None), Witness::Present) => {
                Err(DriverError::Unclear(format!("{chassis} no longer reports the power")))
            }
            (Ok(None), Witness::Unknown | Witness::Absent) => {
                *witness = Witness::Absent;
                Ok(None)
            }
            (Err(error), Witness::Unknown | Witness::Absent) => {
                tracing::debug!(%error, "the BMC does not give the chassis, so the system is the only witness");
                Ok(None)
            }
        }
    }
}
