//! Takes a Cinder volume from one node and gives it to another.
//!
//! Cinder reports its database, not the storage. With its default back end (LVM with tgtadm) a detached node regains access as soon as the
//! volume is exported for the spare: the target keeps its name and CHAP secret and admits any initiator
//! (cinder/volume/targets/{iscsi,tgt}.py). The API does not distinguish such back ends from others, so the operator must say which back ends
//! are safe.
//!
//! What happens to a node that keeps writing to an LVM volume that Ironic attached (`make test-lvm`; Cinder 29.0, tgt 1.0.85, Linux 6.1):
//!
//! ```text
//! after                      tgtadm                      lioadm
//! deleting the attachment    keeps writing               keeps writing
//! os-terminate_connection    keeps writing               locked out
//! os-detach                  locked out                  locked out, under any initiator name
//! attaching the spare        logs in again and writes    stays locked out
//! ```

use super::*;
use ::openstack::AttachmentState;

pub(super) struct VolumeAttachments {
    pub(super) volume: Volume,
    /// Attachments that Ironic made for the node (these record no connector), and attachments that we made for the copy of a local disk.
    pub(super) by_ironic: Vec<Attachment>,
    /// Attachments that Nova made for the server on the node, which record a connector.
    by_nova: Vec<Attachment>,
    others: Vec<Attachment>,
}

impl Openstack {
    pub(super) async fn is_revoked(
        &self,
        volume: &str,
        holder: &str,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let held = self.held_with_server(volume, holder, deadline).await?;
        let is_free = !held.is_own() && !held.is_taken() && held.volume.status != VolumeState::Detaching;
        // A multi-attach volume does not count as revoked while Ironic has a volume target for it. Cinder would let Ironic attach the volume
        // again, even if another node has it by then.
        if !is_free
            || held.volume.multiattach && self.target(&held.volume.id, holder, deadline).await?.is_some()
        {
            return Ok(ProviderReading::new(false, held.reading()));
        }
        Ok(isolated(held.reading(), self.revocation_caveat(&held.volume, holder, deadline).await?))
    }

    /// Checks whether anything would prevent revoking the volume from the active node, or would leave the revocation unproven.
    pub(super) async fn check_revocation(
        &self,
        volume: &Volume,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let Some((node, holder)) = &configured.active else {
            return Ok(self.volume_caveat(volume).map_or(Finding::Fine, Finding::Unprovable));
        };
        // Run both queries in parallel, because a check has only seconds.
        let (held, caveat) = tokio::try_join!(
            self.held_with_server(volume.id.as_str(), holder, deadline),
            self.revocation_caveat(volume, holder, deadline)
        )?;
        if held.is_taken() {
            return Ok(Finding::Faulty(format!(
                "held by a server other than {node} ({}); correct the instance's `volumes`, or detach \
                 it in Cinder",
                held.reading()
            )));
        }
        Ok(caveat.map_or(Finding::Fine, Finding::Unprovable))
    }

    /// Why any detached node might still reach this volume.
    fn volume_caveat(&self, volume: &Volume) -> Option<String> {
        // A multi-attach volume stays exported, and LIO reports success even for an initiator name that it does not know (`delete_initiator`
        // in cinder/cmd/rtstool.py).
        if volume.multiattach {
            let reason = "a multi-attach volume stays exported, and Cinder does not report who still uses it; \
                       give the node a second fencing device";
            return Some(reason.to_owned());
        }
        match volume.backend() {
            Some(backend) if self.trust.volume_backends.contains(&backend) => None,
            Some(backend) => Some(format!(
                "Cinder does not report whether back end {backend} locks a detached node out (LVM with tgtadm does not); \
                 if yours does, add it to the provider's trust.volume_backends"
            )),
            None => Some(
                "Cinder does not show the volume's back end; give the members' user the role admin"
                    .to_owned(),
            ),
        }
    }

    /// Why this node might still reach the volume without an attachment.
    async fn revocation_caveat(
        &self,
        volume: &Volume,
        holder: &str,
        deadline: Instant,
    ) -> Result<Option<String>, ProviderError> {
        if let Some(reason) = self.volume_caveat(volume) {
            return Ok(Some(reason));
        }
        let (node, peer) = tokio::try_join!(self.node(Some(holder), deadline), self.peer(holder, deadline))?;
        // In a transitional status, a node may have access without an attachment: Ironic gets access first and records the attachment
        // afterwards (`attach_volumes` in ironic/common/cinder.py).
        let reason = if !matches!(volume.status, VolumeState::Available | VolumeState::InUse) {
            "in this status a node may have access without an attachment; check the volume in Cinder"
        } else if node.storage_interface.as_deref() != Some("cinder") && !disk_copy::is_copy(volume) {
            "the node does not get its volumes through Cinder; set its storage_interface to cinder"
        } else if peer.is_none() {
            "the initiator to lock out is unknown; give the node a volume connector in Ironic"
        } else {
            return Ok(None);
        };
        Ok(Some(reason.to_owned()))
    }

    pub(super) async fn revoke(
        &self,
        desired: Change<'_>,
        volume: &str,
        holder: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (held, volumes) = (self.held_with_server(volume, holder, deadline).await?, self.cloud.volumes());
        if !held.is_own() && held.is_taken() {
            return Err(held.by_other(desired));
        }
        // End the connection at the storage first. Only the attachment can be read back, so the attachment must be removed last.
        if held.is_own()
            && let Some(peer) = self.peer(holder, deadline).await?
        {
            volumes.end_connection(&held.volume.id, &peer, permit, deadline).await?;
        }
        // Deleting Ironic's attachment leaves the export in place. Detaching removes the export for every user of the volume, so detach only
        // a volume that is not shared.
        let is_shared = held.volume.multiattach || !held.others.is_empty();
        for attachment in &held.by_ironic {
            match is_shared {
                true => volumes.delete_attachment(&attachment.id, permit, deadline).await?,
                false => volumes.detach(attachment, permit, deadline).await?,
            }
        }
        // Delete attachments that survived the detach, because they would keep the spare out. On a trusted back end they must stay, because
        // the proof that the node is fenced relies on them.
        if !is_shared && self.volume_caveat(&held.volume).is_some() {
            let left = volumes.attachments(&held.volume.id, deadline).await?;
            for attachment in held.by_ironic.iter().filter(|own| left.iter().any(|it| it.id == own.id)) {
                volumes.delete_attachment(&attachment.id, permit, deadline).await?;
            }
        }
        for attachment in &held.by_nova {
            volumes.delete_attachment(&attachment.id, permit, deadline).await?;
        }
        if held.volume.multiattach
            && let Some(target) = self.target(&held.volume.id, holder, deadline).await?
        {
            self.cloud.baremetal().delete_volume_target(&target.uuid, permit, deadline).await?;
        }
        Ok(())
    }

    pub(super) async fn is_attached(
        &self,
        volume: &str,
        holder: &str,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let held = self.held(volume, holder, deadline).await?;
        if disk_copy::is_copy(&held.volume) {
            return Ok(ProviderReading::new(held.connected().is_some(), held.reading()));
        }
        let is_noted = self.target(&held.volume.id, holder, deadline).await?.is_some();
        let noted = if is_noted {
            "the node has a volume target for it"
        } else {
            "the node has no volume target for it"
        };
        Ok(ProviderReading::new(!held.is_taken() && is_noted, format!("{}; {noted}", held.reading())))
    }

    pub(super) async fn attach(
        &self,
        desired: Change<'_>,
        (volume, boot_index): (&str, u32),
        holder: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let held = self.held(volume, holder, deadline).await?;
        if held.is_taken() {
            return Err(held.by_other(desired));
        }
        if disk_copy::is_copy(&held.volume) {
            return self.connect(desired, &held, holder, permit, deadline).await;
        }
        let (node_uuid, volume_type) = (id(holder)?, "iscsi".to_owned());
        let target = VolumeTargetSpec { node_uuid, volume_type, boot_index, volume_id: held.volume.id };
        self.cloud.baremetal().create_volume_target(&target, permit, deadline).await?;
        Ok(())
    }

    /// Refuses the change if the volume has any attachment.
    pub(super) async fn ensure_unattached(
        &self,
        desired: Change<'_>,
        volume: &str,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let held = self.attachments(volume, deadline).await?;
        if held.others.is_empty() { Ok(()) } else { Err(held.by_other(desired)) }
    }

    /// Reads the volume, with all its attachments in `others`.
    async fn attachments(&self, volume: &str, deadline: Instant) -> Result<VolumeAttachments, ProviderError> {
        let volume = self.cloud.volumes().volume(&id(volume)?, deadline).await?;
        let others = self.cloud.volumes().attachments(&volume.id, deadline).await?;
        Ok(VolumeAttachments { volume, by_ironic: vec![], by_nova: vec![], others })
    }

    /// Like `attachments`, and also identifies the attachments of the node `holder`. Ironic attaches under the node's UUID, or under an
    /// instance UUID that it records in the volume's metadata.
    pub(super) async fn held(
        &self,
        volume: &str,
        holder: &str,
        deadline: Instant,
    ) -> Result<VolumeAttachments, ProviderError> {
        let mut held = self.attachments(volume, deadline).await?;
        let noted = held.volume.metadata.get(&format!("ironic_node_{holder}"));
        let noted: Option<Value> = noted.and_then(|text| serde_json::from_str(text).ok());
        let noted = noted.as_ref().and_then(|noted| noted.get("instance_uuid")).and_then(Value::as_str);
        held.by_ironic =
            held.others.extract_if(.., |it| is_for(it, Some(holder)) || is_for(it, noted)).collect();
        Ok(held)
    }

    /// Like `held`, and also identifies Nova's attachments. Nova attaches under the id of its server, which is the node's `instance_uuid`,
    /// and Ironic then records nothing (`attach_volumes` in ironic/common/cinder.py). Do not use this for a spare: a server on a spare
    /// belongs to somebody else.
    async fn held_with_server(
        &self,
        volume: &str,
        holder: &str,
        deadline: Instant,
    ) -> Result<VolumeAttachments, ProviderError> {
        let mut held = self.held(volume, holder, deadline).await?;
        if !held.others.is_empty() {
            let server = self.node(Some(holder), deadline).await?.instance_uuid;
            held.by_nova = held.others.extract_if(.., |it| is_for(it, server.as_deref())).collect();
        }
        Ok(held)
    }

    /// The node's storage connector. Reads from Ironic do not wait for a lock.
    pub(super) async fn peer(
        &self,
        holder: &str,
        deadline: Instant,
    ) -> Result<Option<IronicConnector>, ProviderError> {
        let node = id::<NodeUuid>(holder)?;
        let connectors = self.cloud.baremetal().volume_connectors(Some(&node), deadline).await?;
        Ok(IronicConnector::new(&node, &connectors))
    }

    /// The node's volume target in Ironic for this volume.
    async fn target(
        &self,
        volume: &VolumeId,
        holder: &str,
        deadline: Instant,
    ) -> Result<Option<VolumeTarget>, ProviderError> {
        let targets = self.cloud.baremetal().volume_targets(Some(&id(holder)?), deadline).await?;
        Ok(targets.into_iter().find(|target| target.volume_id == *volume))
    }
}

impl VolumeAttachments {
    fn is_own(&self) -> bool {
        !self.by_ironic.is_empty() || !self.by_nova.is_empty()
    }

    /// True if the volume is exclusive and attached to somebody else.
    pub(super) fn is_taken(&self) -> bool {
        !self.volume.multiattach && !self.others.is_empty()
    }

    /// The attachment that gives this node, and no other node, access to the volume.
    pub(super) fn connected(&self) -> Option<&Attachment> {
        self.by_ironic.iter().find(|it| it.status == AttachmentState::Attached && self.others.is_empty())
    }

    pub(super) fn reading(&self) -> String {
        let whose = |it: &Attachment| it.instance.clone().unwrap_or_else(|| format!("attachment {}", it.id));
        let all: Vec<String> =
            self.by_ironic.iter().chain(&self.by_nova).chain(&self.others).map(whose).collect();
        match all.is_empty() {
            true => format!("{:?}, not attached", self.volume.status),
            false => format!("{:?}, attached to {}", self.volume.status, all.join(", ")),
        }
    }

    /// The refusal for a volume that somebody else has attached, naming who has it.
    pub(super) fn by_other(&self, desired: Change<'_>) -> ProviderError {
        ProviderError::Refused { doing: desired.to_string(), reason: Refusal::HeldByOther(self.reading()) }
    }
}

fn is_for(attachment: &Attachment, instance: Option<&str>) -> bool {
    instance.is_some() && attachment.instance.as_deref() == instance
}
