//! An OpenStack cloud as a provider: Cinder's volumes, Neutron's ports, Ironic's deployments.
//!
//! What this is: the mapping of desired states to calls of those services (docs/development/decisions.md).
//! Why it exists: where Ironic owns the nodes, their resources must be assigned and removed through OpenStack.
//! What it never does: wait for an Ironic lock when taking something from a node, take a volume or port from any other node, or deploy on a
//! node that runs something else. If a change takes several calls and one call is refused, all earlier calls were answered, so no call is
//! still in flight.
//!
//! The steps of a failover, each with what completes it:
//!
//! * Close ports: Neutron unbinds each, with `If-Match`. No port is bound to the node.
//! * Revoke volumes: `os-terminate_connection`, then `os-detach`; Nova's and multi-attach attachments are deleted instead. The node has no
//!   attachment, nor has any other unless the volume is multi-attach.
//! * Snapshot: `POST /snapshots`. The snapshot is `available`.
//! * Attach volumes: Ironic records a volume target on the spare. It exists, and no other node is attached.
//! * Attach VIFs: Ironic detaches each from the old node, then `POST /nodes/N/vifs`. Ironic lists it, and it is bound to no other node.
//! * Deploy: set `instance_info` and `extra.ha_boots`, then request `active` with a config drive. The node is `active` with this epoch.
//!
//! After an unanswered request, the result is polled. A spare's volume connector and boot interface are not checked in advance: that would
//! take two calls for each spare and volume, every minute.

use crate::kind::{self, Kind, ProviderConfig};
use crate::{Backend, Initiators, ProviderError, ProviderReading};
use ::openstack::{
    Attachment, CallError, Cloud, ConfigDrive, IronicConnector, Node, NodeUuid, Port, PortChange, PortId,
    PortUuid, ProvisionState, ProvisionTarget, RefusalKind, Snapshot, SnapshotState, Volume, VolumeId,
    VolumeState, VolumeTarget, VolumeTargetSpec,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{
    CloudTrust, Deployment, Epoch, Finding, InstanceId, LogIndex, NodeId, Permit, ProviderKind, Refusal,
    SnapshotName,
};

mod claim;
mod clean;
mod disk_copy;
mod network_data;
mod parts;
mod ports;
mod revert;
mod volumes;

pub(crate) use claim::Claimant;

/// Key in a node's `extra`: the instance and epoch that we deployed on it.
pub(crate) const MARK: &str = "ha_boots";

/// Maximum time reserved for the last read-back of a snapshot or claim. With less, a slow service cannot report its last state in time. With
/// more, a slow snapshot leaves one surplus snapshot behind until the next snapshot is taken.
const FINAL_READ_MAX: Duration = Duration::from_secs(1);

pub(super) const KIND: Kind = Kind { name: "openstack", capabilities: &[], addresses, build };

fn addresses(kind: &ProviderKind) -> Vec<String> {
    let ProviderKind::Openstack { cloud, .. } = kind else { return vec![] };
    vec![cloud.keystone.clone()]
}

fn build(config: &ProviderConfig) -> Result<Backend, ProviderError> {
    let ProviderKind::Openstack { cloud, secret, deployments, trust } = config.kind else {
        return Err(kind::unknown(config.kind));
    };
    let cloud = Arc::new(Openstack {
        cloud: ::openstack::Settings::new(cloud, &config.secret(Some(secret))?).and_then(Cloud::new)?,
        deployments: deployments.clone(),
        trust: trust.clone(),
        claimant: Claimant::new(config.context.cluster),
    });
    Ok(Backend {
        volumes: Some(cloud.clone()),
        ports: Some(cloud.clone()),
        boot: Some(cloud.clone()),
        nodes: Some(cloud),
        pause: ::openstack::pause,
    })
}

/// The change in progress, for error messages.
type Change<'a> = &'a (dyn std::fmt::Display + Sync);

#[derive(Debug)]
struct Openstack {
    cloud: Cloud,
    deployments: BTreeMap<String, Deployment>,
    trust: CloudTrust,
    claimant: Claimant,
}

impl Openstack {
    // ---- snapshots

    /// Our snapshots of the volume, oldest first.
    async fn snapshots(
        &self,
        volume: &str,
        deadline: Instant,
    ) -> Result<BTreeMap<SnapshotName, Snapshot>, ProviderError> {
        let all = self.cloud.volumes().snapshots(&id(volume)?, deadline).await?;
        let named = |it: Snapshot| Some((it.name.as_deref()?.parse().ok()?, it));
        Ok(all.into_iter().filter_map(named).collect())
    }

    /// Creates a snapshot. A failover snapshot requires an unattached volume; a backup does not. Cinder itself would allow duplicate names
    /// and volumes in use. Older snapshots are deleted only once the new one exists, because creating it may fail.
    async fn snapshot(
        &self,
        desired: Change<'_>,
        volume: &str,
        (name, keep): (SnapshotName, u32),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let in_use = match name {
            SnapshotName::Failover(_) => {
                self.ensure_unattached(desired, volume, deadline).await?;
                false
            }
            SnapshotName::Backup(_) => true,
        };
        let known = self.snapshots(volume, deadline).await?;
        if !known.contains_key(&name) {
            // Also prune here: if every snapshot outlasts its deadline, the pruning below never runs.
            self.prune_snapshots(name, keep.saturating_add(1), &known, permit, deadline).await;
            let text = name.to_string();
            let volumes = self.cloud.volumes();
            volumes.create_snapshot(&id(volume)?, &text, in_use, permit, deadline).await?;
        }
        if let Some(known) = self.wait_for_snapshot(desired, volume, name, permit, deadline).await? {
            self.prune_snapshots(name, keep, &known, permit, deadline).await;
        }
        Ok(())
    }

    /// Deletes our surplus snapshots other than `name`. A failed deletion is only logged, and is retried with the next snapshot.
    async fn prune_snapshots(
        &self,
        name: SnapshotName,
        keep: u32,
        known: &BTreeMap<SnapshotName, Snapshot>,
        permit: &dyn Permit,
        deadline: Instant,
    ) {
        for old in name.surplus(keep, &known.keys().copied().collect()) {
            let Some(Snapshot { id, volume_id, .. }) = known.get(&old) else { continue };
            if let Err(error) = self.cloud.volumes().delete_snapshot(id, permit, deadline).await {
                let error = vocabulary::causes(&error);
                tracing::warn!(volume = %volume_id, snapshot = %old, error, "cannot delete an old snapshot");
            }
        }
    }

    /// Waits for the snapshot and returns all of our snapshots of the volume; `None` on timeout. Deletes the snapshot if Cinder failed to
    /// create it.
    async fn wait_for_snapshot(
        &self,
        desired: Change<'_>,
        volume: &str,
        name: SnapshotName,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Option<BTreeMap<SnapshotName, Snapshot>>, ProviderError> {
        let (started, until) = (Instant::now(), poll_deadline(deadline));
        loop {
            // Ignore a failed query; the next one may succeed.
            let known = self.snapshots(volume, deadline).await.unwrap_or_default();
            match known.get(&name) {
                Some(Snapshot { status: SnapshotState::Available, .. }) => return Ok(Some(known)),
                Some(Snapshot { status: SnapshotState::Error, id, .. }) => {
                    self.cloud.volumes().delete_snapshot(id, permit, deadline).await?;
                    let reason = "Cinder could not create the snapshot (status error); check Cinder's log";
                    return Err(refused(desired, reason.to_owned()));
                }
                Some(_) | None => {}
            }
            if !wait_for_next_poll(started, until).await {
                return Ok(None);
            }
        }
    }

    // ---- deployments

    async fn node(&self, holder: Option<&str>, deadline: Instant) -> Result<Node, ProviderError> {
        let node = id::<NodeUuid>(holder.ok_or_else(no_ironic_device)?)?;
        Ok(self.cloud.baremetal().node(&node, deadline).await?)
    }

    async fn deploy(
        &self,
        desired: Change<'_>,
        node: &Node,
        request: &DeployRequest<'_>,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let Some(deployment) = self.deployments.get(request.image) else {
            return Err(ProviderError::Configuration(format!(
                "{desired}: no deployment is called {}; add it to [provider.deployments]",
                request.image
            )));
        };
        if let Some(claim) = self.claimant.other(node) {
            let reason = claim::claimed_by_other(claim);
            return Err(ProviderError::Refused { doing: desired.to_string(), reason });
        }
        let mark = mark(request.instance, request.epoch);
        let is_ours = mark_of(node) == Some(mark.as_str());
        match &node.provision_state {
            ProvisionState::Available | ProvisionState::DeployFailed if !node.maintenance => {}
            // Our deployment is already under way, or done.
            ProvisionState::Deploying | ProvisionState::DeployWait | ProvisionState::Active if is_ours => {
                return Ok(());
            }
            _ => return Err(refused(desired, format!("it is {}", describe_node(node)))),
        }
        let network_data = self.network_data(&node.uuid, deadline).await.map_err(unsent(desired))?;
        let baremetal = self.cloud.baremetal();
        let info =
            deployment.instance_info.iter().map(|(key, text)| (key.clone(), json!(request.filled(text))));
        let extra = [(MARK.to_owned(), json!(mark))].into();
        baremetal.set_instance(&node.uuid, &info.collect(), &extra, permit, deadline).await?;
        let target = ProvisionTarget::Active(Some(request.config_drive(deployment, network_data)));
        Ok(baremetal.set_provision(&node.uuid, &target, permit, deadline).await?)
    }
}

/// What is to be deployed, as the plan says.
struct DeployRequest<'a> {
    node: &'a NodeId,
    instance: &'a InstanceId,
    image: &'a str,
    epoch: Epoch,
}

impl DeployRequest<'_> {
    /// Fills in `{node}`, `{instance}` and `{epoch}`. The boot image template syntax is not used, because these texts are JSON, YAML or
    /// Jinja and have their own braces.
    fn filled(&self, text: &str) -> String {
        let text = text.replace("{node}", self.node.as_str()).replace("{instance}", self.instance.as_str());
        text.replace("{epoch}", &self.epoch.0.to_string())
    }

    /// The config drive. It tells the node's agent which instance the node runs, and gives cloud-init its setup.
    fn config_drive(&self, deployment: &Deployment, network_data: BTreeMap<String, Value>) -> ConfigDrive {
        let ha = json!({ "instance": self.instance, "epoch": self.epoch, "node": self.node });
        let meta_data = [("name".to_owned(), json!(self.instance)), ("ha".to_owned(), ha)].into();
        let user_data = deployment.user_data.as_ref().map(|text| self.filled(text));
        ConfigDrive { meta_data, network_data, user_data }
    }
}

fn mark(instance: &InstanceId, epoch: Epoch) -> String {
    format!("{instance} {epoch}")
}

/// Our mark on the node (the instance and epoch that we deployed), if it has one.
fn mark_of(node: &Node) -> Option<&str> {
    node.extra.get(MARK).and_then(Value::as_str)
}

fn maintenance_reason(node: &Node) -> &str {
    node.maintenance_reason.as_deref().unwrap_or("no reason given")
}

fn describe_node(node: &Node) -> String {
    let runs = mark_of(node).map(|mark| format!(", assigned to {mark}")).unwrap_or_default();
    let maintenance = if node.maintenance { ", in maintenance" } else { "" };
    let error = node.last_error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    format!("{:?}{runs}{maintenance}{error}", node.provision_state)
}

/// The time to stop polling, which leaves room for the final read-back.
fn poll_deadline(deadline: Instant) -> Instant {
    let reserve = FINAL_READ_MAX.min(deadline.saturating_duration_since(Instant::now()) / 4);
    deadline.checked_sub(reserve).unwrap_or(deadline)
}

/// Sleeps until the next poll; returns false if that would be too late.
async fn wait_for_next_poll(started: Instant, until: Instant) -> bool {
    let next = Instant::now() + ::openstack::pause(started.elapsed());
    if next >= until {
        return false;
    }
    tokio::time::sleep_until(next).await;
    true
}

/// The result for a node that the provider reports as isolated: the isolation is proven, unless there is a caveat.
fn isolated(reading: String, caveat: Option<String>) -> ProviderReading {
    match caveat {
        Some(reason) => ProviderReading::unprovable(reading, reason),
        None => ProviderReading::new(true, reading),
    }
}

/// Parses an id that becomes part of a URL path.
fn id<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, ProviderError> {
    text.parse().map_err(|error: T::Err| ProviderError::Configuration(error.to_string()))
}

fn refused(desired: Change<'_>, reason: String) -> ProviderError {
    ProviderError::Refused { doing: desired.to_string(), reason: Refusal::DeviceRefused(reason) }
}

/// Converts a read error into a refusal. Use it before any change is sent, when there is no result to wait for.
fn unsent(desired: Change<'_>) -> impl FnOnce(ProviderError) -> ProviderError {
    move |error| ProviderError::Refused { doing: desired.to_string(), reason: error.into_refusal() }
}

fn no_ironic_device() -> ProviderError {
    ProviderError::Configuration("the node has no `ironic` fencing device for this cloud; add one".to_owned())
}

impl From<CallError> for ProviderError {
    fn from(error: CallError) -> ProviderError {
        let text = vocabulary::causes(&error);
        match error {
            CallError::Unreachable { doing, source } => ProviderError::Unreachable { doing, source },
            CallError::NotPermitted { doing, reason: why } => ProviderError::Refused { doing, reason: why },
            CallError::Refused { doing, kind: RefusalKind::NotAdmitted, reason: why } => {
                ProviderError::Refused { doing, reason: Refusal::NotAdmitted(why) }
            }
            CallError::Refused { doing, reason: why, .. } => {
                ProviderError::Refused { doing, reason: Refusal::DeviceRefused(why) }
            }
            CallError::Locked { doing, waited, reason: why } => {
                let reason = Refusal::DeviceRefused(format!("locked for {waited}: {why}"));
                ProviderError::Refused { doing, reason }
            }
            CallError::Unclear { doing, reason: why } => ProviderError::Garbled { doing, reason: why },
            CallError::NoResponse { doing, source } => ProviderError::NoAnswer { doing, source },
            CallError::Unusable { .. } => ProviderError::Configuration(text),
        }
    }
}
