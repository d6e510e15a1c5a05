//! The Ironic driver: power of a node that OpenStack's Ironic owns.
//!
//! Why it exists: Ironic switches a node on again that was switched off behind its back, so it is told first, and switches it. What it
//! never does: take what Ironic's database has for a reading (docs/adr/0024), or undo the maintenance that it has set.
//!
//! One of these is made for each effect: what Ironic was told in it decides what a reading is worth.

use crate::check::{Access, tls_cause};
use crate::power::{Act, Bmc, DriverError, Look, PowerDriver, Weight};
use openstack::{CallError, Cloud, FENCED_BY, No, Node, NodeUuid, PowerState, PowerTarget};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{FenceFault, FenceFinding, Identity, Permit, Power};

/// Longest time in which Ironic takes a command: four calls, one of which may wait for the node's lock, which Ironic itself does
/// for two or three seconds before it says no.
const ACT_MAX: Duration = Duration::from_secs(10);
/// Time for a reading from Ironic's database: a log-in at Keystone and one call.
const LOOK_MAX: Duration = Duration::from_secs(5);
/// How Ironic's own words for a change of power that failed begin (`ironic/conductor/utils.py`).
const POWER_FAILED: &str = "Failed to change power state";

/// One node of one cloud, for one effect.
pub struct Ironic {
    cloud: Cloud,
    node: NodeUuid,
    bmc: Option<Arc<Bmc>>,
    told: Mutex<Told>,
}

/// What Ironic was told in this effect.
#[derive(Clone, Default)]
struct Told {
    /// It was seen in maintenance: Ironic leaves its power alone.
    is_left_alone: bool,
    accepted: bool,
    /// What Ironic complained of right before.
    complaint: Option<String>,
}

impl fmt::Debug for Ironic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ironic({} of {:?})", self.node, self.cloud)
    }
}

impl Ironic {
    /// The node of that cloud. `bmc`, if its credentials are known, is what its power is read by.
    pub fn new(cloud: Cloud, node: NodeUuid, bmc: Option<Arc<Bmc>>) -> Ironic {
        Ironic { cloud, node, bmc, told: Mutex::default() }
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

    /// What Ironic's database has.
    async fn noted(&self, deadline: Instant) -> Result<Look, DriverError> {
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
                let why = node.last_error.as_deref().unwrap_or("no reason given");
                return Err(DriverError::Unclear(format!(
                    "Ironic does not know the power state of node {} ({other:?}): {why}",
                    self.node
                )));
            }
        };
        let weight = if self.told().has_done(&node) { Weight::Lasts } else { Weight::Noted };
        Ok(Look { power, identity: Identity::default(), weight })
    }

    fn told(&self) -> Told {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn learn(&self, change: impl FnOnce(&mut Told)) {
        change(&mut self.told.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Sees to it that Ironic leaves the node's power alone. Maintenance of somebody else's does that as well.
    async fn keep_out(&self, permit: &dyn Permit, deadline: Instant) -> Result<(), DriverError> {
        let mut node = self.read(deadline).await?;
        if !node.maintenance {
            let reason = format!("{FENCED_BY}, token {}", permit.token());
            let set = self.cloud.baremetal().set_maintenance(&self.node, &reason, permit, deadline).await;
            set.map_err(unsent)?;
            node = self.read(deadline).await?;
        }
        if !node.maintenance {
            let why = format!(
                "node {} is not in maintenance, although Ironic accepted the request; check Ironic's log",
                self.node
            );
            return Err(DriverError::Refused(why));
        }
        self.learn(|told| (told.is_left_alone, told.complaint) = (true, node.last_error));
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
            CallError::NoAnswer { .. } => {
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
        self.learn(|told| told.accepted = true);
        Ok(())
    }

    /// A node that somebody keeps switched off is not switched on.
    async fn may_run(&self, deadline: Instant) -> Result<(), DriverError> {
        let node = self.read(deadline).await?;
        self.learn(|told| told.complaint = node.last_error);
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

impl Told {
    /// True if Ironic has carried out what it took: it then has read the BMC, whatever it had noted before. A complaint is new
    /// unless it stood there before, which only one about something else can (Ironic clears it as it begins, but for a
    /// node whose deployment or cleaning failed).
    fn has_done(&self, node: &Node) -> bool {
        let is_old = |complaint: &String| {
            self.complaint.as_ref() == Some(complaint) && !complaint.starts_with(POWER_FAILED)
        };
        self.accepted
            && node.is_settled()
            && node.fault.is_none()
            && node.last_error.as_ref().is_none_or(is_old)
    }
}

/// What Ironic's record shows about its own access to the BMC. Its power sync sets the fault after repeated failures, and skips
/// nodes in maintenance (`ironic/conductor/manager.py`).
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
    async fn look(&self, deadline: Instant) -> Result<Look, DriverError> {
        let Some(bmc) = self.bmc() else { return self.noted(deadline).await };
        let look = bmc.look(deadline).await?;
        let weight = if self.told().is_left_alone { Weight::Lasts } else { Weight::Read };
        Ok(Look { weight, ..look })
    }

    fn look_max(&self) -> Duration {
        self.bmc().map_or(LOOK_MAX, Bmc::look_max)
    }

    /// Ironic switches, so it has to answer too; the BMC is only read, and its user needs no more than that.
    async fn access(&self, deadline: Instant) -> Result<Access, DriverError> {
        let contact = no_contact(&self.read(deadline).await?, self.bmc.is_some());
        let Some(bmc) = self.bmc() else {
            return Ok(Access { findings: Vec::from_iter(contact), ..Access::default() });
        };
        let Access { peer, request_time, mut findings, .. } = bmc.access(deadline).await?;
        findings.retain(|finding| !finding.blocks && finding.fault != FenceFault::BootOverride);
        findings.extend(contact);
        Ok(Access { peer, request_time, findings, ..Access::default() })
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

    async fn act(&self, act: Act, permit: &dyn Permit, deadline: Instant) -> Result<(), DriverError> {
        match (act, self.bmc()) {
            (Act::Off, _) => {
                self.keep_out(permit, deadline).await?;
                self.switch(PowerTarget::Off, permit, deadline).await
            }
            (Act::On, _) => {
                self.may_run(deadline).await?;
                self.switch(PowerTarget::On, permit, deadline).await
            }
            (Act::SoftOff, _) => self.switch(PowerTarget::SoftOff, permit, deadline).await,
            // Ironic's power sync does not mind it.
            (Act::Interrupt, Some(bmc)) => bmc.act(Act::Interrupt, permit, deadline).await,
            (Act::Interrupt, None) => {
                let why =
                    "an NMI needs direct access to the node's BMC; add `bmc` to its `ironic` fencing device";
                Err(DriverError::Refused(why.to_owned()))
            }
        }
    }
}

/// Of a call that does not switch power: however it ended, that was not switched.
fn unsent(error: CallError) -> DriverError {
    let what = vocabulary::causes(&error);
    match error {
        CallError::NotPermitted { why, .. } => DriverError::NotPermitted(why),
        CallError::Refused { no: No::NotAdmitted, .. } => {
            DriverError::NotAdmitted(FenceFault::Password, what)
        }
        CallError::Refused { .. } | CallError::Locked { .. } | CallError::Unclear { .. } => {
            DriverError::Refused(what)
        }
        CallError::Unreachable { .. } | CallError::NoAnswer { .. } | CallError::Unusable { .. } => {
            match tls_cause(&error) {
                Some((fault, _)) => DriverError::Handshake(fault, what),
                None => DriverError::Unreachable { what, source: None },
            }
        }
    }
}
