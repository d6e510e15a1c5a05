//! The Ironic driver: power of a node that OpenStack's Ironic owns.
//!
//! Why it exists: Ironic powers a node back on if it was switched off without Ironic's knowledge, so the command goes through Ironic.
//! What it never does: treat Ironic's stored power state as a reading (docs/development/decisions.md), or undo the maintenance that it has set.
//!
//! A new driver is created for each effect (one executed action), because the confidence of a power reading depends on the requests sent in
//! that effect.
//!
//! A power-off sets maintenance, reads it back, and only then sends `power off`. That is sent even to a node that is off, or Ironic's power
//! sync would power it on again. Power is polled with one request per node.

use crate::check::{DeviceAccess, tls_cause};
use crate::power::{Bmc, Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus};
use openstack::{CallError, Cloud, FENCED_BY, Node, NodeUuid, PowerState, PowerTarget, RefusalKind};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{FenceFault, FenceFinding, Identity, Permit, Power};

/// Timeout for Ironic to accept a command. That takes four calls, one of which may wait for the node's lock. Ironic itself waits two or
/// three seconds for the lock before it refuses.
const ACT_MAX: Duration = Duration::from_secs(10);
/// Timeout for a power reading from Ironic's database: a log-in at Keystone and one call.
const LOOK_MAX: Duration = Duration::from_secs(5);
/// Prefix of Ironic's error message for a failed power change (`ironic/conductor/utils.py`).
const POWER_FAILED: &str = "Failed to change power state";

/// One node of one cloud, for one effect.
pub struct Ironic {
    cloud: Cloud,
    node: NodeUuid,
    bmc: Option<Arc<Bmc>>,
    progress: Mutex<IronicProgress>,
}

/// The state of the requests sent to Ironic in this effect.
#[derive(Clone, Default)]
struct IronicProgress {
    /// The node was seen in maintenance, so Ironic does not change its power.
    in_maintenance: bool,
    accepted: bool,
    /// The node's `last_error` right before the command.
    previous_error: Option<String>,
}

impl fmt::Debug for Ironic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ironic({} of {:?})", self.node, self.cloud)
    }
}

impl Ironic {
    /// Creates a driver for `node` in `cloud`. If `bmc` is given, power is read from it.
    pub fn new(cloud: Cloud, node: NodeUuid, bmc: Option<Arc<Bmc>>) -> Ironic {
        Ironic { cloud, node, bmc, progress: Mutex::default() }
    }

    pub(crate) fn bmc(&self) -> Option<&Bmc> {
        self.bmc.as_deref()
    }

    async fn read(&self, deadline: Instant) -> Result<Node, DriverError> {
        let read = self.cloud.baremetal().node(&self.node, deadline).await.map_err(unsent)?;
        match read.uuid == self.node {
            true => Ok(read),
            false => Err(DriverError::Unclear(format!(
                "Ironic returned node {} instead of {}",
                read.uuid, self.node
            ))),
        }
    }

    /// Reads the power state stored in Ironic's database.
    async fn stored_status(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let node = self.read(deadline).await?;
        // `fake` reports whatever it was last told (ironic/drivers/modules/fake.py); hardware type `manual-management` uses it.
        if node.power_interface.as_deref() == Some("fake") {
            return Err(DriverError::Refused(format!(
                "node {} has power_interface=fake, so Ironic neither switches nor reads its power; \
                 give it a real power interface or another fencing device",
                self.node
            )));
        }
        let power = match &node.power_state {
            Some(PowerState::On) => Power::On,
            Some(PowerState::Off) => Power::Off,
            other => {
                let detail = node.last_error.as_deref().unwrap_or("no reason given");
                return Err(DriverError::Unclear(format!(
                    "Ironic does not know the power state of node {} ({other:?}): {detail}",
                    self.node
                )));
            }
        };
        let confidence =
            if self.progress().has_done(&node) { Confidence::Stable } else { Confidence::Cached };
        Ok(PowerStatus { power, identity: Identity::default(), confidence })
    }

    fn progress(&self) -> IronicProgress {
        self.progress.lock().clone()
    }

    fn update_progress(&self, change: impl FnOnce(&mut IronicProgress)) {
        change(&mut self.progress.lock());
    }

    /// Puts the node into maintenance, so that Ironic does not change its power. Existing maintenance is sufficient.
    async fn ensure_maintenance(&self, permit: &dyn Permit, deadline: Instant) -> Result<(), DriverError> {
        let mut node = self.read(deadline).await?;
        if !node.maintenance {
            let reason = format!("{FENCED_BY}, token {}", permit.token());
            let set = self.cloud.baremetal().set_maintenance(&self.node, &reason, permit, deadline).await;
            set.map_err(unsent)?;
            node = self.read(deadline).await?;
        }
        if !node.maintenance {
            let detail = format!(
                "node {} is not in maintenance, although Ironic accepted the request; check Ironic's log",
                self.node
            );
            return Err(DriverError::Refused(detail));
        }
        self.update_progress(|progress| {
            (progress.in_maintenance, progress.previous_error) = (true, node.last_error);
        });
        Ok(())
    }

    async fn switch(
        &self,
        target: PowerTarget,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let sent = Instant::now();
        let accepted = self.cloud.baremetal().set_power(&self.node, target, permit, deadline).await;
        accepted.map_err(|error| match error {
            CallError::NoResponse { .. } => {
                let waited = crate::fence::millis(sent.elapsed());
                DriverError::NoAnswer { what: vocabulary::causes(&error), waited }
            }
            CallError::Unclear { .. } => DriverError::Unclear(vocabulary::causes(&error)),
            CallError::Unreachable { .. }
            | CallError::NotPermitted { .. }
            | CallError::Locked { .. }
            | CallError::Refused { .. }
            | CallError::Unusable { .. } => unsent(error),
        })?;
        self.update_progress(|progress| progress.accepted = true);
        Ok(())
    }

    /// Refuses to power on a node that is in maintenance.
    async fn may_run(&self, deadline: Instant) -> Result<(), DriverError> {
        let node = self.read(deadline).await?;
        self.update_progress(|progress| progress.previous_error = node.last_error);
        if !node.maintenance {
            return Ok(());
        }
        let reason = node.maintenance_reason.as_deref().unwrap_or("no reason given");
        Err(DriverError::Refused(format!(
            "node {0} is in maintenance ({reason}); when it is safe to start, run: openstack \
             baremetal node maintenance unset {0}",
            self.node
        )))
    }
}

impl IronicProgress {
    /// True if Ironic has completed the accepted command without a new error, which means that Ironic has read the BMC. An error counts as
    /// old only if it was present before the command and is not about power. An old error remains only on a node whose deployment or
    /// cleaning failed; otherwise Ironic clears `last_error` when it starts a command.
    fn has_done(&self, node: &Node) -> bool {
        let is_old =
            |error: &String| self.previous_error.as_ref() == Some(error) && !error.starts_with(POWER_FAILED);
        self.accepted
            && node.is_settled()
            && node.fault.is_none()
            && node.last_error.as_ref().is_none_or(is_old)
    }
}

/// Returns a finding if Ironic's node record shows a problem with Ironic's own access to the BMC. Ironic's power sync sets the fault after
/// repeated failures, and skips nodes in maintenance (`ironic/conductor/manager.py`).
fn no_contact(node: &Node, has_bmc: bool) -> Option<FenceFinding> {
    let reason = node.maintenance_reason.as_deref().unwrap_or("no reason given");
    if node.fault.as_deref() == Some("power failure") {
        Some(FenceFinding::blocking(FenceFault::Ironic, &format!("power failure: {reason}")))
    } else if node.power_interface.as_deref() == Some("fake") {
        Some(FenceFinding::blocking(FenceFault::Ironic, "power_interface=fake switches nothing"))
    } else if node.maintenance && !has_bmc && !reason.starts_with(FENCED_BY) {
        let detail = format!("Ironic does not poll a node in maintenance: {reason}");
        Some(FenceFinding::warning(FenceFault::Ironic, &detail))
    } else {
        None
    }
}

impl PowerDriver for Ironic {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let Some(bmc) = self.bmc() else { return self.stored_status(deadline).await };
        let status = bmc.look(deadline).await?;
        let confidence = if self.progress().in_maintenance {
            status.confidence
        } else {
            status.confidence.min(Confidence::Revertible)
        };
        Ok(PowerStatus { confidence, ..status })
    }

    fn look_max(&self) -> Duration {
        self.bmc().map_or(LOOK_MAX, Bmc::look_max)
    }

    /// Checks Ironic too, because Ironic switches the power. We only read from the BMC, so the BMC user needs only read access.
    async fn access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        let contact = no_contact(&self.read(deadline).await?, self.bmc.is_some());
        let Some(bmc) = self.bmc() else {
            return Ok(DeviceAccess { findings: Vec::from_iter(contact), ..DeviceAccess::default() });
        };
        let DeviceAccess { peer, request_time, mut findings, .. } = bmc.access(deadline).await?;
        findings.retain(|finding| !finding.blocks && finding.fault != FenceFault::BootOverride);
        findings.extend(contact);
        Ok(DeviceAccess { peer, request_time, findings, ..DeviceAccess::default() })
    }

    fn act_max(&self) -> Duration {
        ACT_MAX
    }

    fn pause(&self, waited: Duration) -> Duration {
        match self.bmc() {
            Some(bmc) => bmc.pause(waited),
            None => openstack::pause(waited),
        }
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        match (act, self.bmc()) {
            (PowerCommand::Off, _) => {
                self.ensure_maintenance(permit, deadline).await?;
                self.switch(PowerTarget::Off, permit, deadline).await
            }
            (PowerCommand::On, _) => {
                self.may_run(deadline).await?;
                self.switch(PowerTarget::On, permit, deadline).await
            }
            (PowerCommand::SoftOff, _) => self.switch(PowerTarget::SoftOff, permit, deadline).await,
            // Send the NMI directly to the BMC: it does not affect Ironic's power sync.
            (PowerCommand::Interrupt, Some(bmc)) => bmc.act(PowerCommand::Interrupt, permit, deadline).await,
            (PowerCommand::Interrupt, None) => {
                let detail =
                    "an NMI needs direct access to the node's BMC; add `bmc` to its `ironic` fencing device";
                Err(DriverError::Refused(detail.to_owned()))
            }
        }
    }
}

/// Converts the error of a call that does not switch power, so power is certainly unchanged.
fn unsent(error: CallError) -> DriverError {
    let what = vocabulary::causes(&error);
    match error {
        CallError::NotPermitted { reason, .. } => DriverError::NotPermitted(reason),
        CallError::Refused { kind: RefusalKind::NotAdmitted, .. } => {
            DriverError::NotAdmitted(FenceFault::Password, what)
        }
        CallError::Refused { .. } | CallError::Locked { .. } | CallError::Unclear { .. } => {
            DriverError::Refused(what)
        }
        CallError::Unreachable { .. } | CallError::NoResponse { .. } | CallError::Unusable { .. } => {
            match tls_cause(&error) {
                Some((fault, _)) => DriverError::Handshake(fault, what),
                None => DriverError::Unreachable { what, source: None },
            }
        }
    }
}
