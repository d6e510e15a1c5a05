//! An OpenStack cloud as a provider: Cinder's volumes, Neutron's ports, Ironic's deployments.
//!
//! What this is: our wishes in the calls of those services (docs/adr/0025).
//! Why it exists: where Ironic owns the nodes, what they have is given and taken there.
//! What it never does: it waits for no lock of Ironic's when something is to be taken from a node, takes no volume or port
//! from anybody but that node, and deploys on no node that runs something else. Where a change takes several calls and one is refused,
//! those before it were answered: no copy of them is on its way.

use crate::inventory::Census;
use crate::{Initiators, ProviderError, State, Wish};
use ::openstack::{
    Attachment, CallError, Cloud, ConfigDrive, No, Node, NodeUuid, Peer, Port, PortChange, PortId, PortUuid,
    ProvisionState, ProvisionTarget, Snapshot, SnapshotState, Volume, VolumeId, VolumeState, VolumeTarget,
    VolumeTargetWish,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{
    Check, CloudTrust, Deployment, Epoch, Finding, InstanceId, LogIndex, NodeId, Permit, Refusal,
    SnapshotName,
};

mod claim;
mod clean;
mod disk_copy;
mod network_data;
mod ports;
mod revert;
mod volumes;

pub(crate) use claim::Claimant;

/// In a node's `extra`: what we told it to run.
pub(crate) const MARK: &str = "ha_boots";

/// What is left of the time for a snapshot or a claim, at most, for the look that tells how it ended. Lower: a slow service's answer
/// comes too late to tell what it last said. Higher: a snapshot that takes all of its time leaves one too many until the next.
const LAST_LOOK: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Openstack {
    cloud: Cloud,
    deployments: BTreeMap<String, Deployment>,
    trust: CloudTrust,
    claimant: Claimant,
}

impl Openstack {
    /// A client of the cloud, with what it can deploy by name; its nodes are claimed for the cluster of this id.
    pub fn new(
        cloud: Cloud,
        deployments: BTreeMap<String, Deployment>,
        trust: CloudTrust,
        cluster: &str,
    ) -> Openstack {
        Openstack { cloud, deployments, trust, claimant: Claimant::new(cluster) }
    }

    pub(crate) async fn look(&self, wish: &Wish, deadline: Instant) -> Result<State, ProviderError> {
        match wish {
            Wish::Revoked { volume, holder } => self.is_revoked(volume.as_str(), holder, deadline).await,
            Wish::Attached { volume, holder, .. } => {
                self.is_attached(volume.as_str(), holder, deadline).await
            }
            Wish::Snapshot { volume, name, .. } => {
                let snapshots = self.snapshots(volume.as_str(), deadline).await?;
                let is_made = snapshots.get(name).is_some_and(|it| it.status == SnapshotState::Available);
                let told = |(name, it): (&SnapshotName, &Snapshot)| match &it.status {
                    SnapshotState::Available => name.to_string(),
                    SnapshotState::Creating
                    | SnapshotState::Deleting
                    | SnapshotState::Error
                    | SnapshotState::Other(_) => format!("{name} ({:?})", it.status),
                };
                let names: Vec<String> = snapshots.iter().map(told).collect();
                Ok(State::new(is_made, names.join(", ")))
            }
            Wish::PortClosed { holder, .. } => self.is_closed(holder.as_deref(), deadline).await,
            Wish::VifAttached { vif, holder, .. } => self.has_vif(&id(holder)?, &id(vif)?, deadline).await,
            Wish::Boots { holder, instance, epoch, .. } => {
                let node = self.node(holder.as_deref(), deadline).await?;
                let is_ours = marked(&node) == Some(mark(instance, *epoch).as_str());
                Ok(match (is_ours, node.reservation.is_none(), &node.provision_state) {
                    (true, true, ProvisionState::DeployFailed) => State::failed(told(&node)),
                    (_, true, ProvisionState::Available) => State::idle(told(&node)),
                    (is_ours, is_unlocked, state) => {
                        State::new(is_ours && is_unlocked && *state == ProvisionState::Active, told(&node))
                    }
                })
            }
            Wish::Claimed { holder, .. } => self.is_claimed(holder, deadline).await,
            Wish::Cleaned { holder } => self.is_clean(holder, deadline).await,
            Wish::Made { volume, holder, .. } => self.is_made(volume.as_str(), holder, deadline).await,
            Wish::Restored { volume, name } => self.is_reverted(wish, volume.as_str(), *name, deadline).await,
            Wish::PortOpen { .. } => Err(unable(wish)),
        }
    }

    pub(crate) async fn act(
        &self,
        wish: &Wish,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        match wish {
            Wish::Revoked { volume, holder } => {
                self.revoke(wish, volume.as_str(), holder, permit, deadline).await
            }
            Wish::Attached { volume, holder, index } => {
                self.attach(wish, (volume.as_str(), *index), holder, permit, deadline).await
            }
            Wish::Snapshot { volume, name, keep } => {
                self.snapshot(wish, volume.as_str(), (*name, *keep), permit, deadline).await
            }
            Wish::PortClosed { holder, .. } => self.close(holder.as_deref(), permit, deadline).await,
            Wish::VifAttached { port, vif, holder } => {
                self.attach_vif(wish, (&id(holder)?, &id(port)?), &id(vif)?, permit, deadline).await
            }
            Wish::Boots { holder, node, instance, image, epoch } => {
                let target = self.node(holder.as_deref(), deadline).await?;
                let order = Order { node, instance, image, epoch: *epoch };
                self.deploy(wish, &target, &order, permit, deadline).await
            }
            Wish::Claimed { node, holder } => self.claim(wish, (node, holder), permit, deadline).await,
            Wish::Cleaned { holder } => self.clean(wish, holder, permit, deadline).await,
            Wish::Made { volume, size, holder } => {
                self.make(wish, (volume.as_str(), *size), holder, permit, deadline).await
            }
            Wish::Restored { volume, name } => {
                self.revert(wish, volume.as_str(), (*name, token), permit, deadline).await
            }
            Wish::PortOpen { .. } => Err(unable(wish)),
        }
    }

    pub(crate) async fn census(&self, deadline: Instant) -> Result<Census, ProviderError> {
        let (baremetal, network) = (self.cloud.baremetal(), self.cloud.network());
        let (everything, trunks) = tokio::join!(baremetal.everything(deadline), network.trunks(deadline));
        let trunks = trunks.map_err(|error| vocabulary::causes(&error));
        Ok(Census { everything: everything?, trunks, claimant: self.claimant.clone() })
    }

    pub(crate) async fn check(
        &self,
        check: &Check,
        described: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        match check {
            Check::Volume(volume) | Check::Snapshot(volume) | Check::Backup(volume) => {
                let read = self.cloud.volumes().volume(&id(volume.volume.as_str())?, deadline).await;
                Ok(match read {
                    Ok(Volume { status: VolumeState::Error, .. }) => {
                        Finding::Faulty("its status is error".to_owned())
                    }
                    Ok(volume) if matches!(check, Check::Volume(_)) => {
                        self.check_revocation(&volume, described, deadline).await?
                    }
                    Ok(_) => Finding::Fine,
                    Err(error) if error.is_absent() => Finding::Absent(vocabulary::causes(&error)),
                    Err(error) => return Err(error.into()),
                })
            }
            Check::Port(port) => self.check_nic(&id(&port.port)?, deadline).await,
            Check::Free(free) => Ok(match self.cloud.baremetal().node(&id(&free.node)?, deadline).await {
                Ok(node) => self.claimant.finding(&node),
                Err(error) if error.is_absent() => Finding::Absent(vocabulary::causes(&error)),
                Err(error) => return Err(error.into()),
            }),
            Check::Boot(boot) => Ok(match self.deployments.contains_key(&boot.image) {
                true => Finding::Fine,
                false => Finding::Absent(format!(
                    "no deployment is called {}; add it to [provider.deployments]",
                    boot.image
                )),
            }),
        }
    }

    // ---- snapshots

    /// The snapshots of ours, the oldest first.
    async fn snapshots(
        &self,
        volume: &str,
        deadline: Instant,
    ) -> Result<BTreeMap<SnapshotName, Snapshot>, ProviderError> {
        let all = self.cloud.volumes().snapshots(&id(volume)?, deadline).await?;
        let named = |it: Snapshot| Some((it.name.as_deref()?.parse().ok()?, it));
        Ok(all.into_iter().filter_map(named).collect())
    }

    /// For a failover of a volume that nobody has; for a backup whoever has it. Cinder makes two of one name, and one of a
    /// volume that is written to. Older ones go only once it is there: what was asked for may fail, and then they are the last.
    async fn snapshot(
        &self,
        wish: &Wish,
        volume: &str,
        (name, keep): (SnapshotName, u32),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let in_use = match name {
            SnapshotName::Failover(_) => {
                self.ensure_unattached(wish, volume, deadline).await?;
                false
            }
            SnapshotName::Backup(_) => true,
        };
        let known = self.snapshots(volume, deadline).await?;
        if !known.contains_key(&name) {
            // Where each takes longer than its time, nobody sees it made.
            self.thin_out(name, keep.saturating_add(1), &known, permit, deadline).await;
            let text = name.to_string();
            let volumes = self.cloud.volumes();
            volumes.create_snapshot(&id(volume)?, &text, in_use, permit, deadline).await?;
        }
        if let Some(known) = self.made(wish, volume, name, permit, deadline).await? {
            self.thin_out(name, keep, &known, permit, deadline).await;
        }
        Ok(())
    }

    /// Deletes those of ours that are too many beside this one. What cannot be deleted the next one tries again: what was asked
    /// for is the new one.
    async fn thin_out(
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

    /// All of ours once this one is there; `None` if that takes too long. One that Cinder could not make is deleted again.
    async fn made(
        &self,
        wish: &Wish,
        volume: &str,
        name: SnapshotName,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Option<BTreeMap<SnapshotName, Snapshot>>, ProviderError> {
        let (asked, until) = (Instant::now(), last_look(deadline));
        loop {
            // A reading that failed says nothing; the next one may succeed.
            let known = self.snapshots(volume, deadline).await.unwrap_or_default();
            match known.get(&name) {
                Some(Snapshot { status: SnapshotState::Available, .. }) => return Ok(Some(known)),
                Some(Snapshot { status: SnapshotState::Error, id, .. }) => {
                    self.cloud.volumes().delete_snapshot(id, permit, deadline).await?;
                    let why = "Cinder could not create the snapshot (status error); check Cinder's log";
                    return Err(refused(wish, why.to_owned()));
                }
                Some(_) | None => {}
            }
            if !next_look(asked, until).await {
                return Ok(None);
            }
        }
    }

    // ---- deployments

    async fn node(&self, holder: Option<&str>, deadline: Instant) -> Result<Node, ProviderError> {
        let node = id::<NodeUuid>(holder.ok_or_else(unknown)?)?;
        Ok(self.cloud.baremetal().node(&node, deadline).await?)
    }

    async fn deploy(
        &self,
        wish: &Wish,
        node: &Node,
        order: &Order<'_>,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let Some(deployment) = self.deployments.get(order.image) else {
            return Err(ProviderError::Configuration(format!(
                "{wish}: no deployment is called {}; add it to [provider.deployments]",
                order.image
            )));
        };
        if let Some(claim) = self.claimant.other(node) {
            let why = claim::claimed_by_other(claim);
            return Err(ProviderError::Refused { doing: wish.to_string(), why });
        }
        let mark = mark(order.instance, order.epoch);
        let is_ours = marked(node) == Some(mark.as_str());
        match &node.provision_state {
            ProvisionState::Available | ProvisionState::DeployFailed if !node.maintenance => {}
            // It is under way, or done.
            ProvisionState::Deploying | ProvisionState::DeployWait | ProvisionState::Active if is_ours => {
                return Ok(());
            }
            _ => return Err(refused(wish, format!("it is {}", told(node)))),
        }
        let network_data = self.network_data(&node.uuid, deadline).await.map_err(unsent(wish))?;
        let baremetal = self.cloud.baremetal();
        let info =
            deployment.instance_info.iter().map(|(key, text)| (key.clone(), json!(order.filled(text))));
        let extra = [(MARK.to_owned(), json!(mark))].into();
        baremetal.set_instance(&node.uuid, &info.collect(), &extra, permit, deadline).await?;
        let target = ProvisionTarget::Active(Some(order.drive(deployment, network_data)));
        Ok(baremetal.set_provision(&node.uuid, &target, permit, deadline).await?)
    }
}

/// What is to be deployed, as the plan says.
struct Order<'a> {
    node: &'a NodeId,
    instance: &'a InstanceId,
    image: &'a str,
    epoch: Epoch,
}

impl Order<'_> {
    /// The text with `{node}`, `{instance}` and `{epoch}` filled in. No template as of boot images: these texts are other languages'
    /// (JSON, YAML, Jinja), with braces of their own.
    fn filled(&self, text: &str) -> String {
        let text = text.replace("{node}", self.node.as_str()).replace("{instance}", self.instance.as_str());
        text.replace("{epoch}", &self.epoch.0.to_string())
    }

    /// What the node's agent reads to know what it runs, and cloud-init to set it up.
    fn drive(&self, deployment: &Deployment, network_data: BTreeMap<String, Value>) -> ConfigDrive {
        let ha = json!({ "instance": self.instance, "epoch": self.epoch, "node": self.node });
        let meta_data = [("name".to_owned(), json!(self.instance)), ("ha".to_owned(), ha)].into();
        let user_data = deployment.user_data.as_ref().map(|text| self.filled(text));
        ConfigDrive { meta_data, network_data, user_data }
    }
}

fn mark(instance: &InstanceId, epoch: Epoch) -> String {
    format!("{instance} {epoch}")
}

/// What the node was told to run.
fn marked(node: &Node) -> Option<&str> {
    node.extra.get(MARK).and_then(Value::as_str)
}

/// Why it is in maintenance.
fn reason(node: &Node) -> &str {
    node.maintenance_reason.as_deref().unwrap_or("no reason given")
}

fn told(node: &Node) -> String {
    let runs = marked(node).map(|mark| format!(", assigned to {mark}")).unwrap_or_default();
    let maintenance = if node.maintenance { ", in maintenance" } else { "" };
    let error = node.last_error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    format!("{:?}{runs}{maintenance}{error}", node.provision_state)
}

/// When to wait no longer: what is left then is for the look that has to tell how it is.
fn last_look(deadline: Instant) -> Instant {
    let last_look = LAST_LOOK.min(deadline.saturating_duration_since(Instant::now()) / 4);
    deadline.checked_sub(last_look).unwrap_or(deadline)
}

/// Waits until it is time for the next look at what was asked for; false if that would be too late.
async fn next_look(asked: Instant, until: Instant) -> bool {
    let next = Instant::now() + ::openstack::pause(asked.elapsed());
    if next >= until {
        return false;
    }
    tokio::time::sleep_until(next).await;
    true
}

/// Isolation that reads as wished: proven, unless there is a reason to doubt the reading.
fn isolated(reading: String, doubt: Option<String>) -> State {
    match doubt {
        Some(why) => State::unprovable(reading, why),
        None => State::new(true, reading),
    }
}

/// A name that becomes part of a path.
fn id<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, ProviderError> {
    text.parse().map_err(|error: T::Err| ProviderError::Configuration(error.to_string()))
}

fn refused(wish: &Wish, why: String) -> ProviderError {
    ProviderError::Refused { doing: wish.to_string(), why: Refusal::DeviceRefused(why) }
}

/// For a reading that failed before any change was sent: there is no result to wait for.
fn unsent(wish: &Wish) -> impl FnOnce(ProviderError) -> ProviderError {
    move |error| ProviderError::Refused { doing: wish.to_string(), why: error.into_refusal() }
}

fn unknown() -> ProviderError {
    ProviderError::Configuration("the node has no `ironic` fencing device for this cloud; add one".to_owned())
}

fn unable(wish: &Wish) -> ProviderError {
    ProviderError::Configuration(format!("a cloud cannot {wish}; describe the network with a `vif`"))
}

impl From<CallError> for ProviderError {
    fn from(error: CallError) -> ProviderError {
        let text = vocabulary::causes(&error);
        match error {
            CallError::Unreachable { doing, source } => ProviderError::Unreachable { doing, source },
            CallError::NotPermitted { doing, why } => ProviderError::Refused { doing, why },
            CallError::Refused { doing, no: No::NotAdmitted, why } => {
                ProviderError::Refused { doing, why: Refusal::NotAdmitted(why) }
            }
            CallError::Refused { doing, why, .. } => {
                ProviderError::Refused { doing, why: Refusal::DeviceRefused(why) }
            }
            CallError::Locked { doing, waited, why } => {
                let why = Refusal::DeviceRefused(format!("locked for {waited}: {why}"));
                ProviderError::Refused { doing, why }
            }
            CallError::Unclear { doing, why } => ProviderError::Garbled { doing, why },
            CallError::NoAnswer { doing, source } => ProviderError::NoAnswer { doing, source },
            CallError::Unusable { .. } => ProviderError::Configuration(text),
        }
    }
}
