//! The volume for the copy of a local disk: made in Cinder, and attached without Ironic.
//!
//! Ironic attaches volume targets only when it deploys a node or powers it on. The copy has to reach a node that is running, so we attach it
//! as Nova does: reserve, connect, complete. Each of the three steps can be read back, so a second attempt continues where the first ended.

use super::volumes::VolumeAttachments;
use super::*;
use ::openstack::AttachmentState;
use vocabulary::{Bytes, VolumeLogin};

/// Key in a volume's metadata: the cluster that created it.
const MADE_BY: &str = "ha_disk_copy";

pub(super) fn is_copy(volume: &Volume) -> bool {
    volume.metadata.contains_key(MADE_BY)
}

impl Openstack {
    /// Finds our volume with this name. Takes the oldest, in case a seemingly lost request created a duplicate.
    async fn copy_named(&self, name: &str, deadline: Instant) -> Result<Option<Volume>, ProviderError> {
        let all = self.cloud.volumes().named(name, deadline).await?.into_iter();
        let ours = all.filter(|it| it.metadata.get(MADE_BY) == Some(&self.claimant.0));
        Ok(ours.min_by_key(|it| (it.created_at.clone(), it.id.clone())))
    }

    pub(super) async fn is_made(
        &self,
        name: &str,
        holder: &str,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let Some(volume) = self.copy_named(name, deadline).await? else {
            return Ok(ProviderReading::new(false, "not created".to_owned()));
        };
        let held = self.held(volume.id.as_str(), holder, deadline).await?;
        Ok(match held.connected() {
            Some(_) => ProviderReading::new(true, volume.id.to_string()),
            None => ProviderReading::new(false, held.reading()),
        })
    }

    pub(super) async fn make(
        &self,
        desired: Change<'_>,
        (name, size): (&str, Bytes),
        holder: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        // Do not create a volume for a node that could never attach it.
        self.connector(desired, holder, deadline).await?;
        let (volumes, mark) = (self.cloud.volumes(), (MADE_BY, self.claimant.0.as_str()));
        let mut volume = match self.copy_named(name, deadline).await.map_err(unsent(desired))? {
            Some(volume) => volume,
            None => volumes.create(name, size.0.div_ceil(1 << 30), mark, permit, deadline).await?,
        };
        let (started, until) = (Instant::now(), poll_deadline(deadline));
        while volume.status == VolumeState::Creating {
            if !wait_for_next_poll(started, until).await {
                return Ok(());
            }
            volume = volumes.volume(&volume.id, deadline).await?;
        }
        let id = &volume.id;
        if volume.status == VolumeState::Error {
            return Err(refused(
                desired,
                format!("volume {id} has the status error; check Cinder's log, and delete it"),
            ));
        }
        if volume.multiattach {
            let reason =
                format!("volume {id} is multi-attach; delete it, and give the project another default type");
            return Err(refused(desired, reason));
        }
        match self.held(id.as_str(), holder, deadline).await? {
            held if held.is_taken() => Err(held.by_other(desired)),
            held => self.connect(desired, &held, holder, permit, deadline).await,
        }
    }

    async fn connector(
        &self,
        desired: Change<'_>,
        holder: &str,
        deadline: Instant,
    ) -> Result<IronicConnector, ProviderError> {
        let reason = "the node's initiator is unknown; give it a volume connector in Ironic";
        self.peer(holder, deadline)
            .await
            .map_err(unsent(desired))?
            .ok_or_else(|| refused(desired, reason.to_owned()))
    }

    pub(super) async fn connect(
        &self,
        desired: Change<'_>,
        held: &VolumeAttachments,
        holder: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (volumes, peer) = (self.cloud.volumes(), self.connector(desired, holder, deadline).await?);
        let attachment = match held.by_ironic.first() {
            Some(begun) => begun.clone(),
            None => volumes.create_attachment(&held.volume.id, Some(holder), None, permit, deadline).await?,
        };
        if attachment.status == AttachmentState::Reserved {
            volumes.update_attachment(&attachment.id, &peer, permit, deadline).await?;
        }
        Ok(volumes.complete_attachment(&attachment.id, permit, deadline).await?)
    }

    pub(crate) async fn iscsi_login(
        &self,
        volume: &str,
        holder: &str,
        deadline: Instant,
    ) -> Result<VolumeLogin, ProviderError> {
        let held = self.held(volume, holder, deadline).await?;
        let refusal = |reason: String| ProviderError::Refused {
            doing: format!("look up the address of {volume}"),
            reason: Refusal::DeviceRefused(reason),
        };
        let attachment = held.connected().ok_or_else(|| refusal(format!("it is {}", held.reading())))?;
        let (target, chap) =
            self.cloud.volumes().connection(&attachment.id, deadline).await?.ok_or_else(|| {
                refusal(
                    "its back end does not use iSCSI; give the project another default volume type"
                        .to_owned(),
                )
            })?;
        // Some drivers add the portal group: `192.0.2.1:3260,1`.
        let portal = target.portal.split(',').next().unwrap_or_default();
        Ok(VolumeLogin { address: format!("iscsi://{portal}/{}/{}", target.iqn, target.lun), chap })
    }
}
