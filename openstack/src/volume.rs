//! Cinder: volumes, access to them (attachments), and snapshots.
//!
//! Only Cinder can make its storage revoke access. Cinder also refuses a second attachment of a volume that is not multiattach. This module
//! reveals no storage secrets (CHAP) and never resets a volume's state in the database.

use crate::baremetal::VolumeConnector;
use crate::catalog::Service;
use crate::error::CallError;
use crate::ids::{AttachmentId, NodeUuid, SnapshotId, VolumeId};
use crate::session::{ApiCall, Cloud};
use crate::version::Microversion;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::time::Instant;
use vocabulary::{Chap, Permit};

/// From this API version on, a snapshot of an in-use volume needs no `force` (`SNAPSHOT_IN_USE` in cinder/api/microversions.py).
const SNAPSHOT_WITHOUT_FORCE: Microversion = Microversion::new(3, 66);

#[derive(Clone, Copy, Debug)]
pub struct Volumes<'a>(&'a Cloud);

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Volume {
    pub id: VolumeId,
    pub name: Option<String>,
    pub status: VolumeState,
    /// Its size in GiB.
    pub size: u64,
    /// True if several nodes may attach it at once.
    #[serde(default)]
    pub multiattach: bool,
    pub volume_type: Option<String>,
    /// User-defined metadata; Ironic records its nodes there.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// ISO 8601 in UTC, so it sorts as text.
    #[serde(default)]
    pub created_at: String,
    /// `host@backend#pool`; shown to administrators only.
    #[serde(rename = "os-vol-host-attr:host")]
    host: Option<String>,
}

impl Volume {
    /// The back end that holds it, as `host@backend`.
    pub fn backend(&self) -> Option<String> {
        self.host.as_deref()?.split('#').next().map(crate::error::line)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VolumeState {
    Available,
    Reserved,
    Attaching,
    InUse,
    Detaching,
    Creating,
    Reverting,
    Error,
    /// Any other state, including ones newer than this program.
    #[serde(untagged)]
    Other(String),
}

/// One client's access to a volume.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Attachment {
    pub id: AttachmentId,
    pub volume_id: VolumeId,
    pub status: AttachmentState,
    /// The instance that the attachment belongs to, as set by the attachment's creator.
    pub instance: Option<String>,
    /// The volume's target, once it is connected over iSCSI. Its secrets, if any, are not read.
    #[serde(default, rename = "connection_info", deserialize_with = "target")]
    pub target: Option<IscsiTarget>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttachmentState {
    /// Nothing is connected yet.
    Reserved,
    /// The storage has granted access, but the client has not completed the attachment yet.
    Attaching,
    Attached,
    Detaching,
    /// Any other state, including ones newer than this program.
    #[serde(untagged)]
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IscsiTarget {
    /// Address and port.
    pub portal: String,
    pub iqn: String,
    pub lun: u32,
}

impl IscsiTarget {
    /// Reads the only iSCSI path, or the first of several. The Pure driver returns only the list form of the keys; 3PAR does the same for a
    /// multipath connector (cinder/volume/drivers/pure.py, hpe/hpe_3par_iscsi.py).
    fn of(info: &Value) -> Option<IscsiTarget> {
        let path = |end: &str| {
            let get = |key: &str| info.pointer(&format!("/target_{key}{end}"));
            let (text, lun) = (|key| Some(get(key)?.as_str()?.to_owned()), get("lun")?);
            let lun = u32::deserialize(lun).ok().or_else(|| lun.as_str()?.parse().ok())?;
            Some(IscsiTarget { portal: text("portal")?, iqn: text("iqn")?, lun })
        };
        path("").or_else(|| path("s/0"))
    }
}

/// Parses the iSCSI target from an attachment's `connection_info`. That object is flat, is `{}` until the attachment is connected, and has
/// other keys for other protocols.
fn target<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<IscsiTarget>, D::Error> {
    Ok(IscsiTarget::of(&Value::deserialize(deserializer)?))
}

/// Tells the storage which host is to get access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Connector {
    /// The name of its iSCSI initiator.
    pub initiator: String,
    /// The node's human-readable name.
    pub host: String,
    /// Its address in the storage network.
    pub ip: String,
    /// True if it reaches storage over several paths.
    pub multipath: bool,
    pub platform: String,
    pub os_type: String,
}

/// The connector that Ironic builds from a node's volume connectors when it attaches a volume (`_generate_connector` in
/// ironic/drivers/modules/storage/cinder.py).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IronicConnector {
    host: NodeUuid,
    #[serde(skip_serializing_if = "Option::is_none")]
    initiator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wwpns: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wwnns: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    multipath: bool,
}

impl IronicConnector {
    /// Builds it from the node's connectors, using the first IQN and IP; `None` if there is no IQN, WWPN or WWNN.
    pub fn new(node: &NodeUuid, connectors: &[VolumeConnector]) -> Option<IronicConnector> {
        let all = |kind: &str| {
            let its = connectors.iter().filter(|it| it.kind.contains(kind));
            its.map(|it| it.connector_id.clone()).collect::<Vec<_>>()
        };
        let first = |kind: &str| all(kind).into_iter().next();
        let (initiator, ip, wwpns, wwnns) = (first("iqn"), first("ip"), all("wwpn"), all("wwnn"));
        let is_known = initiator.is_some() || !wwpns.is_empty() || !wwnns.is_empty();
        let (host, multipath) = (node.clone(), connectors.len() > 1);
        is_known.then_some(IronicConnector { host, initiator, ip, wwpns, wwnns, multipath })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Snapshot {
    pub id: SnapshotId,
    pub volume_id: VolumeId,
    pub name: Option<String>,
    pub status: SnapshotState,
    /// The volume's size when the snapshot was taken, in GiB.
    #[serde(default)]
    pub size: u64,
    /// ISO 8601 in UTC, so it sorts as text.
    #[serde(default)]
    pub created_at: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SnapshotState {
    Creating,
    Available,
    Deleting,
    Error,
    /// Any other state, including ones newer than this program.
    #[serde(untagged)]
    Other(String),
}

#[derive(Deserialize)]
struct OneVolume {
    volume: Volume,
}

#[derive(Deserialize)]
struct OneAttachment {
    attachment: Attachment,
}

#[derive(Deserialize)]
struct OneSnapshot {
    snapshot: Snapshot,
}

impl<'a> Volumes<'a> {
    pub(crate) fn new(cloud: &'a Cloud) -> Volumes<'a> {
        Volumes(cloud)
    }

    /// Reads a volume.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn volume(&self, volume: &VolumeId, deadline: Instant) -> Result<Volume, CallError> {
        let call = new_call(Method::GET, &["volumes", volume.as_str()], format!("read volume {volume}"));
        self.0.read(call, deadline).await.map(|it: OneVolume| it.volume)
    }

    /// Reads our own project's volumes of this name.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn named(&self, name: &str, deadline: Instant) -> Result<Vec<Volume>, CallError> {
        #[derive(Deserialize)]
        struct VolumeList {
            volumes: Vec<Volume>,
        }
        let call = new_call(Method::GET, &["volumes", "detail"], format!("look for volume {name}"));
        self.0.read(call.query("name", name), deadline).await.map(|it: VolumeList| it.volumes)
    }

    /// Requests an empty volume of the project's default type. `Ok` means that the volume is being created. Cinder allows duplicate names,
    /// so first check whether the name exists.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn create(
        &self,
        name: &str,
        gib: u64,
        (key, value): (&str, &str),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Volume, CallError> {
        let body = json!({ "volume": { "name": name, "size": gib, "metadata": { key: value } } });
        let call = new_call(Method::POST, &["volumes"], format!("create volume {name}")).body(body);
        self.0.change_for(call, permit, deadline).await.map(|it: OneVolume| it.volume)
    }

    /// Sets one key of a volume's metadata.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn set_metadata(
        &self,
        volume: &VolumeId,
        (key, value): (&str, &str),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("set {key} of volume {volume}");
        let call = new_call(Method::POST, &["volumes", volume.as_str(), "metadata"], doing);
        self.0.change(call.body(json!({ "metadata": { key: value } })), permit, deadline).await
    }

    // ---- attachments

    /// Lists a volume's attachments, without their targets.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn attachments(
        &self,
        volume: &VolumeId,
        deadline: Instant,
    ) -> Result<Vec<Attachment>, CallError> {
        #[derive(Deserialize)]
        struct AttachmentList {
            attachments: Vec<Attachment>,
        }
        let call = new_call(Method::GET, &["attachments"], format!("list attachments of volume {volume}"));
        let call = call.query("volume_id", volume).query("all_tenants", 1);
        self.0.read(call, deadline).await.map(|it: AttachmentList| it.attachments)
    }

    /// Reads one attachment.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn attachment(
        &self,
        attachment: &AttachmentId,
        deadline: Instant,
    ) -> Result<Attachment, CallError> {
        self.read_attachment(attachment, deadline).await.map(|it: OneAttachment| it.attachment)
    }

    async fn read_attachment<T: DeserializeOwned>(
        &self,
        id: &AttachmentId,
        deadline: Instant,
    ) -> Result<T, CallError> {
        self.0
            .read(
                new_call(Method::GET, &["attachments", id.as_str()], format!("read attachment {id}")),
                deadline,
            )
            .await
    }

    /// Reads an attachment's target and CHAP secret. `None` unless it is connected over iSCSI.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn connection(
        &self,
        attachment: &AttachmentId,
        deadline: Instant,
    ) -> Result<Option<(IscsiTarget, Option<Chap>)>, CallError> {
        // Parse as untyped JSON, because a type error would quote the secret.
        let response: Value = self.read_attachment(attachment, deadline).await?;
        let Some(info) = response.pointer("/attachment/connection_info") else { return Ok(None) };
        let text = |key| Some(info.get(key)?.as_str()?.to_owned());
        let chap =
            text("auth_username").zip(text("auth_password")).map(|(user, secret)| Chap { user, secret });
        Ok(IscsiTarget::of(info).map(|target| (target, chap)))
    }

    /// Reserves a volume, and with a connector also connects it. `instance` is the owner's UUID. Cinder treats that owner as a Nova server,
    /// so only a service may then detach the volume.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Other`]`(400)` if the volume is already attached and is not multiattach.
    pub async fn create_attachment(
        &self,
        volume: &VolumeId,
        instance: Option<&str>,
        connector: Option<&Connector>,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Attachment, CallError> {
        #[derive(Serialize)]
        struct AttachmentSpec<'a> {
            volume_uuid: &'a VolumeId,
            #[serde(skip_serializing_if = "Option::is_none")]
            instance_uuid: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            connector: Option<&'a Connector>,
        }
        let spec = AttachmentSpec { volume_uuid: volume, instance_uuid: instance, connector };
        let call = new_call(Method::POST, &["attachments"], format!("attach volume {volume}"));
        let made = self.0.change_for(call.body(json!({ "attachment": spec })), permit, deadline);
        made.await.map(|it: OneAttachment| it.attachment)
    }

    /// Connects a reserved volume: the storage grants access to a [`Connector`] or [`IronicConnector`], and the response has the
    /// target.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn update_attachment(
        &self,
        attachment: &AttachmentId,
        connector: &(impl Serialize + Sync),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Attachment, CallError> {
        let doing = format!("connect attachment {attachment}");
        let call = new_call(Method::PUT, &["attachments", attachment.as_str()], doing);
        let made = self.0.change_for(
            call.body(json!({ "attachment": { "connector": connector } })),
            permit,
            deadline,
        );
        made.await.map(|it: OneAttachment| it.attachment)
    }

    /// Completes an attachment, which marks the volume as in use.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn complete_attachment(
        &self,
        attachment: &AttachmentId,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("complete attachment {attachment}");
        let call = new_call(Method::POST, &["attachments", attachment.as_str(), "action"], doing);
        self.0.change(call.body(json!({ "os-complete": {} })), permit, deadline).await
    }

    /// Deletes an attachment; the storage is notified only if Cinder has recorded a connector for it. The call carries a service token,
    /// because Cinder would otherwise check with Nova first.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn delete_attachment(
        &self,
        attachment: &AttachmentId,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("delete attachment {attachment}");
        let call =
            new_call(Method::DELETE, &["attachments", attachment.as_str()], doing).with_service_token();
        self.0.change(call, permit, deadline).await
    }

    /// Removes the volume's export, which ends the sessions of *all* its users, and then removes the attachment. If the attachment is
    /// already gone, the export stays, so a late duplicate request does no harm (`detach_volume` in cinder/volume/manager.py).
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn detach(
        &self,
        attachment: &Attachment,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let Attachment { id, volume_id, .. } = attachment;
        let call = new_call(
            Method::POST,
            &["volumes", volume_id.as_str(), "action"],
            format!("detach volume {volume_id}"),
        );
        let call = call.body(json!({ "os-detach": { "attachment_id": id } })).with_service_token();
        self.0.change(call, permit, deadline).await
    }

    /// Asks the volume's driver to withdraw one node's access, whatever Cinder has recorded. The call may be repeated. Some drivers do
    /// nothing and report success, including the default driver, LVM with tgtadm (cinder/volume/targets/iscsi.py).
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn end_connection(
        &self,
        volume: &VolumeId,
        peer: &IronicConnector,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("terminate the connection of {} to volume {volume}", peer.host);
        let body = json!({ "os-terminate_connection": { "connector": peer } });
        let call = new_call(Method::POST, &["volumes", volume.as_str(), "action"], doing)
            .body(body)
            .with_service_token();
        self.0.change(call, permit, deadline).await
    }

    // ---- snapshots

    /// Reads a volume's snapshots.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn snapshots(&self, volume: &VolumeId, deadline: Instant) -> Result<Vec<Snapshot>, CallError> {
        #[derive(Deserialize)]
        struct SnapshotList {
            snapshots: Vec<Snapshot>,
        }
        let call =
            new_call(Method::GET, &["snapshots", "detail"], format!("list snapshots of volume {volume}"));
        let call = call.query("volume_id", volume).query("all_tenants", 1);
        self.0.read(call, deadline).await.map(|it: SnapshotList| it.snapshots)
    }

    /// Requests a snapshot of a volume. `Ok` means that the snapshot is being created. Check the name and the volume's state first: Cinder
    /// allows duplicate names, and from API version 3.66 on it also snapshots a volume that is in use. `in_use` allows such a snapshot on
    /// older versions too.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn create_snapshot(
        &self,
        volume: &VolumeId,
        name: &str,
        in_use: bool,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Snapshot, CallError> {
        let call =
            new_call(Method::POST, &["snapshots"], format!("create snapshot {name} of volume {volume}"));
        let version = self.0.version(Service::BlockStorage, deadline).await?;
        let spec = match in_use && version.is_some_and(|version| version < SNAPSHOT_WITHOUT_FORCE) {
            true => json!({ "volume_id": volume, "name": name, "force": true }),
            false => json!({ "volume_id": volume, "name": name }),
        };
        let body = json!({ "snapshot": spec });
        self.0.change_for(call.body(body), permit, deadline).await.map(|it: OneSnapshot| it.snapshot)
    }

    /// Requests a revert of a volume to its newest snapshot. `Ok` means that the volume is `reverting`. Cinder refuses unless the volume is
    /// `available` (`revert_to_snapshot` in cinder/volume/api.py).
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn revert(
        &self,
        to: &Snapshot,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let Snapshot { id, volume_id, .. } = to;
        let doing = format!("revert volume {volume_id} to snapshot {id}");
        let call = new_call(Method::POST, &["volumes", volume_id.as_str(), "action"], doing);
        self.0.change(call.body(json!({ "revert": { "snapshot_id": id } })), permit, deadline).await
    }

    /// Requests the deletion of a snapshot. `Ok` means that it is being deleted.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn delete_snapshot(
        &self,
        snapshot: &SnapshotId,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let call = new_call(
            Method::DELETE,
            &["snapshots", snapshot.as_str()],
            format!("delete snapshot {snapshot}"),
        );
        self.0.change(call, permit, deadline).await
    }
}

fn new_call(method: Method, path: &[&str], doing: String) -> ApiCall {
    ApiCall::new(Service::BlockStorage, method, path, doing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_read_from_single_keys_or_from_lists() {
        let target = Some(IscsiTarget { portal: "a:3260".to_owned(), iqn: "iqn.a".to_owned(), lun: 1 });
        for info in [
            json!({ "target_portal": "a:3260", "target_iqn": "iqn.a", "target_lun": 1 }),
            json!({ "target_portal": "a:3260", "target_iqn": "iqn.a", "target_lun": "1" }),
            json!({ "target_portals": ["a:3260", "b:3260"], "target_iqns": ["iqn.a", "iqn.b"], "target_luns": [1, 2] }),
            json!({ "target_lun": 9, "target_portals": ["a:3260"], "target_iqns": ["iqn.a"], "target_luns": [1] }),
        ] {
            assert_eq!(IscsiTarget::of(&info), target, "{info}");
        }
        let fibre_channel = json!({ "target_wwns": ["5001"], "target_luns": [1] });
        for info in [json!({}), json!(null), json!({ "target_portals": [] }), fibre_channel] {
            assert_eq!(IscsiTarget::of(&info), None, "{info}");
        }
    }
}
