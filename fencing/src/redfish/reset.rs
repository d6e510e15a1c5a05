//! Chooses and sends the reset for a power command (DSP2046, ComputerSystem, Reset).

use super::client::Change;
use super::model::{ActionInfo, AllowedResets, Reset, System};
use super::{Redfish, boot};
use crate::power::{DriverError, PowerCommand, PowerDriver};
use hyper::StatusCode;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use vocabulary::{Permit, Power};

/// The pause before a power-on is repeated. An iDRAC10 refuses it for a while after a power-off (Ironic, bug 2162995).
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);

impl Redfish {
    pub(super) async fn reset(
        &self,
        command: PowerCommand,
        path: &str,
        system: &System,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let refusal =
            |reason: String| DriverError::Refused(format!("{}{path}: {reason}", self.0.settings.url()));

        let target = system.reset_target().map_err(refusal)?;
        let reset = self.choose_reset(command, system, deadline).await.map_err(refusal)?;

        // Set the boot override before each power-on, because BMCs clear it after one boot. If it is refused, do not power on: the wrong
        // system could boot.
        if let (PowerCommand::On, Some(device)) = (command, self.0.settings.boot_device) {
            let set = boot::set(&self.0.client, path, system, device, permit, deadline).await;
            set.map_err(DriverError::before_power)?;
        }

        let body = json!({ "ResetType": reset.as_str() });
        let change = Change { doing: reset.as_str(), path: &target, body: &body, permit };
        let mut answer = self.0.client.post(change, deadline).await?;

        while command == PowerCommand::On
            && answer.status() == StatusCode::CONFLICT
            && Instant::now() + 2 * CONFLICT_PAUSE < deadline
        {
            if self.look(deadline).await.map_err(DriverError::before_power)?.power == Power::On {
                return Ok(());
            }
            sleep(CONFLICT_PAUSE).await;
            answer = self.0.client.post(change, deadline).await?;
        }

        // For a system that is off, an iDRAC answers 409 (openstack-k8s-operators/infra-operator, issue 434), and an iLO 400
        // (goldyfruit/ansible-ilo, issue 1).
        let is_of_state = matches!(answer.status(), StatusCode::CONFLICT | StatusCode::BAD_REQUEST);
        answer
            .check_accepted()
            .map_err(|it| if is_of_state { DriverError::WrongState(it.into()) } else { it })
    }

    async fn choose_reset(
        &self,
        command: PowerCommand,
        system: &System,
        deadline: Instant,
    ) -> Result<Reset, String> {
        let wanted: &[Reset] = match command {
            // Some BMCs list only what fits the power state that they believe in, so the list is not asked.
            PowerCommand::Off => return Ok(Reset::ForceOff),
            // A failover waits for this one, so it takes no further request.
            PowerCommand::On => return system.allowed_resets().first_of(&[Reset::On, Reset::ForceOn]),
            // In any other state, the button could switch the system on.
            PowerCommand::SoftOff if system.is_running() => {
                &[Reset::GracefulShutdown, Reset::PushPowerButton]
            }
            PowerCommand::SoftOff => &[Reset::GracefulShutdown],
            PowerCommand::Interrupt => &[Reset::Nmi],
        };

        self.allowed_resets(system, deadline).await.first_of(wanted)
    }

    /// The system's own list, or else that of its `ActionInfo`.
    pub(super) async fn allowed_resets(&self, system: &System, deadline: Instant) -> AllowedResets {
        let listed = system.allowed_resets();
        let Some(path) = system.reset_info().filter(|_| !listed.is_known()) else { return listed };

        match self.0.client.read::<ActionInfo>(&path, deadline).await {
            Ok(info) => info.allowed_resets(),
            Err(error) => {
                tracing::debug!(%error, "cannot read the allowed resets; the usual one is tried");
                listed
            }
        }
    }
}
