//! The configuration of providers, which manage volumes, networks and boot sources.
//!
//! Why it exists: sealing, display, validation and provisioning share one definition of a provider. What it never does: contact a
//! provider.

mod capability;
mod document;

pub use capability::ProviderCapability;

use crate::base::http_url::HttpUrl;
use crate::base::level::Level;
use crate::base::primitives::*;
use crate::inventory::agent::AgentSwitch;
use crate::inventory::drbd_volume::DrbdVolume;
use crate::inventory::image::Image;
use crate::inventory::shared_volume::SharedVolume;
use crate::schema_as;
use document::ProviderDocument;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// Maximum number of images, deployments or shared volumes per provider. Bounds the snapshot: 1 MB at 1 kB each.
const IMAGES_MAX: usize = 1000;
/// Maximum size of cloud-init user data, in bytes, that clouds accept (Nova's limit is 65,535 in base 64).
const USER_DATA_MAX: usize = 48 * 1024;

/// A configured back end for storage, network or boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "ProviderDocument")]
pub struct Provider {
    pub name: ProviderId,
    pub kind: ProviderKind,
}

schema_as!(Provider, ProviderDocument);

/// The kinds of back end. A kind has a variant only if `apply` reads or validates its keys; every other is [`ProviderKind::Generic`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderKind {
    /// The emulated rack's storage array, switch and boot service.
    Rack {
        /// Base URL, e.g. `http://127.0.0.1:7300`.
        url: String,
        /// Bearer token, sealed.
        token: Sealed,
    },
    /// A switch whose configuration is an OVSDB database (Open vSwitch, RFC 7047).
    Ovsdb {
        /// `tcp://host:port` or `ssl://host:port`.
        url: String,
        /// VLAN of closed ports; nothing else may be in it.
        park_vlan: u16,
        /// For `ssl`.
        tls: Option<OvsdbTls>,
    },
    /// A switch whose ports a fence agent enables and disables (`docs/devices/fence-agents.md`).
    Agent(AgentSwitch),
    /// The members' own boot service (`docs/devices/boot.md`).
    Boot {
        /// Where nodes reach it: `http://host:port` of each member.
        urls: Vec<HttpUrl>,
        /// What it serves, by name.
        images: BTreeMap<String, Image>,
    },
    /// A site-specific program that is run for each request (`docs/devices/exec.md`).
    Exec {
        /// Its name in each member's directory of programs.
        program: ProgramName,
        /// Program-defined settings, passed with each request.
        settings: BTreeMap<String, String>,
        /// A secret that is passed to the program, sealed.
        secret: Option<Sealed>,
    },
    /// A storage host on which `ha-storage` runs beside tgt (`docs/devices/iscsi.md`).
    Iscsi {
        /// `https://host:port`; `http` on loopback only.
        url: String,
        /// The authority that signed its certificate, PEM; for `https`.
        ca: Option<String>,
        /// Bearer token, sealed.
        token: Sealed,
    },
    /// Volumes that every node can reach, on storage that the members do not talk to (`docs/devices/shared-volumes.md`).
    Shared {
        volumes: BTreeMap<VolumeId, SharedVolume>,
        /// The node that has a SCSI volume holds a persistent reservation on it.
        reservations: bool,
    },
    /// Volumes that DRBD replicates between two nodes' own disks (`docs/devices/drbd.md`).
    Drbd {
        volumes: BTreeMap<VolumeId, DrbdVolume>,
    },
    /// An OpenStack cloud (`docs/openstack.md`).
    Openstack {
        /// The Keystone address and the account.
        cloud: CloudAccess,
        /// The password or credential secret, sealed.
        secret: Sealed,
        /// What it can deploy, by name.
        deployments: BTreeMap<String, Deployment>,
        trust: CloudTrust,
    },
    Generic(GenericProvider),
}

/// A provider whose settings only its own module in `provisioning` understands. The API validates them before they enter the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GenericProvider {
    pub kind: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, Sealed>,
    /// The cluster sets this; in a document it is ignored.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub capabilities: BTreeSet<ProviderCapability>,
    #[serde(flatten)]
    pub settings: BTreeMap<String, serde_json::Value>,
}

/// The kinds of isolation that the cloud really enforces, according to the operator. Cinder and Neutron report their databases, not the
/// storage or the switch. Isolation that is not listed here is still requested, but proves nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CloudTrust {
    /// Cinder back ends (`host@backend`) that end a detached initiator's sessions and refuse its next login.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub volume_backends: BTreeSet<String>,
    /// Unbinding a Neutron port takes a node with `network_interface = neutron` off the network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub port_unbinding: bool,
}

impl CloudTrust {
    pub fn is_empty(&self) -> bool {
        *self == CloudTrust::default()
    }

    fn check(&self) -> Result<(), String> {
        let is_bad = |name: &String| is_long(name) || !name.contains('@') || name.contains('#');
        if self.volume_backends.len() > LIST_MAX || self.volume_backends.iter().any(is_bad) {
            return Err(format!(
                "trust.volume_backends takes up to {LIST_MAX} names of the form host@backend, without #pool; \
                 `openstack volume service list` shows them"
            ));
        }
        Ok(())
    }
}

/// What a cloud deploys. In each text `{node}`, `{instance}` and `{epoch}` are filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Deployment {
    /// Ironic's `instance_info`: `image_source`, `boot_iso`, `capabilities`, ...
    pub instance_info: BTreeMap<String, String>,
    /// User data for cloud-init. Do not put secrets here: the text is displayed, and stored unsealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_data: Option<String>,
}

/// How to connect and log in to a cloud, except for the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloudAccess {
    /// Keystone's address: `https://host:port/v3`, or `http` in a trusted network.
    pub keystone: String,
    /// The authority that signed the certificates of all its services, PEM; for `https`.
    pub ca: Option<String>,
    /// The region in the cloud's catalog; optional if there is only one.
    pub region: Option<String>,
    /// Which endpoints of the catalog to use.
    pub interface: CloudInterface,
    /// The account to log in with.
    pub user: CloudUser,
}

impl CloudAccess {
    fn check(&self) -> Result<(), String> {
        let CloudAccess { keystone, ca, region, interface: _, user } = self;
        let names: Vec<&String> = match user {
            CloudUser::ApplicationCredential { id } => vec![id],
            CloudUser::Password { name, domain, project, project_domain } => {
                vec![name, domain, project, project_domain]
            }
        };
        if names.into_iter().chain(region).any(|text| text.is_empty() || is_long(text)) {
            return Err(format!("region and each value in user must be 1 to {TEXT_MAX} bytes long"));
        }
        check_url("keystone", "https://host:port/v3", keystone, ca.as_ref())
    }
}

fn check_volume_count(count: usize) -> Result<(), String> {
    if count > IMAGES_MAX {
        return Err(format!("more than {IMAGES_MAX} volumes; describe another provider"));
    }
    Ok(())
}

fn is_long(text: &str) -> bool {
    text.len() > TEXT_MAX
}

/// Checks that a CA is given for an HTTPS URL, and none for HTTP.
fn check_url(key: &str, form: &str, url: &str, ca: Option<&String>) -> Result<(), String> {
    match (url.split_once("://"), ca) {
        (Some(("https", _)), Some(_)) | (Some(("http", _)), None) => Ok(()),
        (Some(("https", _)), None) => Err(format!("{key} is https://, which needs `ca`")),
        (Some(("http", _)), Some(_)) => {
            Err(format!("{key} is http://, which uses no `ca`; did you mean https://?"))
        }
        (_, _) => Err(format!("{key} must be {form}")),
    }
}

/// Which endpoint of a cloud's service to use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum CloudInterface {
    /// For everybody.
    #[default]
    Public,
    /// For services of the cloud.
    Internal,
    /// For administrators; few services still have a separate one.
    Admin,
}

impl CloudInterface {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's skip_serializing_if wants a reference")]
    fn is_public(&self) -> bool {
        *self == CloudInterface::Public
    }
}

/// The account for logging in to a cloud (Identity API v3). Its secret is the provider's `secret`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "by", rename_all = "kebab-case", deny_unknown_fields)]
pub enum CloudUser {
    /// An application credential, whose project and roles were fixed when it was made.
    ApplicationCredential { id: String },
    /// A user with a password.
    Password {
        /// The user's name.
        name: String,
        /// Id of the user's domain.
        #[serde(default = "default_domain")]
        domain: String,
        /// Name of the project to log in to.
        project: String,
        /// Id of the project's domain.
        #[serde(default = "default_domain")]
        project_domain: String,
    },
}

fn default_domain() -> String {
    "default".to_owned()
}

/// Mutual TLS settings for an OVSDB server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OvsdbTls {
    /// The authority that signed the switch's certificate, PEM.
    pub ca: String,
    /// Our certificate, PEM.
    pub certificate: String,
    /// Its key, PEM, sealed.
    pub key: Sealed,
}

impl ProviderKind {
    /// The value of the key `kind`.
    pub fn name(&self) -> &str {
        match self {
            ProviderKind::Rack { .. } => "rack",
            ProviderKind::Ovsdb { .. } => "ovsdb",
            ProviderKind::Agent(_) => "agent",
            ProviderKind::Boot { .. } => "boot",
            ProviderKind::Exec { .. } => "exec",
            ProviderKind::Iscsi { .. } => "iscsi",
            ProviderKind::Shared { .. } => "shared",
            ProviderKind::Drbd { .. } => "drbd",
            ProviderKind::Openstack { .. } => "openstack",
            ProviderKind::Generic(generic) => &generic.kind,
        }
    }

    /// The lowest cluster level whose members can read this configuration.
    pub fn required_level(&self) -> Level {
        match self {
            ProviderKind::Generic(it) if it.kind == "netconf" && it.settings.contains_key("try_edits") => {
                Level::INSPECTIONS
            }
            ProviderKind::Drbd { .. } => Level::INSPECTIONS,
            ProviderKind::Shared { .. } | ProviderKind::Generic(_) => Level::SERVICES,
            ProviderKind::Agent(_) => Level::PROOFS,
            ProviderKind::Openstack { trust, .. } if !trust.is_empty() => Level::PROOFS,
            ProviderKind::Rack { .. }
            | ProviderKind::Ovsdb { .. }
            | ProviderKind::Boot { .. }
            | ProviderKind::Exec { .. }
            | ProviderKind::Iscsi { .. }
            | ProviderKind::Openstack { .. } => Level::FIRST,
        }
    }

    /// The URLs and images of a boot service; `None` for other kinds.
    pub fn boot_service(&self) -> Option<(&[HttpUrl], &BTreeMap<String, Image>)> {
        if let ProviderKind::Boot { urls, images } = self { Some((urls, images)) } else { None }
    }

    /// What a cloud can deploy, by name; `None` for other kinds.
    pub fn deployments(&self) -> Option<&BTreeMap<String, Deployment>> {
        if let ProviderKind::Openstack { deployments, .. } = self { Some(deployments) } else { None }
    }

    /// Validates the configuration without contacting the provider. Secrets and certificates are checked where they are used.
    pub fn check(&self) -> Result<(), String> {
        match self {
            ProviderKind::Rack { .. } | ProviderKind::Generic(_) => Ok(()),
            ProviderKind::Agent(switch) => switch.check(),
            ProviderKind::Drbd { volumes } => check_volume_count(volumes.len()),
            ProviderKind::Shared { volumes, .. } => {
                check_volume_count(volumes.len())?;
                volumes.iter().try_for_each(|(name, volume)| {
                    volume.check().map_err(|reason| format!("volume {name}: {reason}"))
                })
            }
            ProviderKind::Boot { urls, images } => {
                if !(1..=LIST_MAX).contains(&urls.len()) {
                    return Err(format!("urls must list 1 to {LIST_MAX} members' boot services"));
                }
                urls.iter().try_for_each(HttpUrl::check_no_path).map_err(|reason| format!("url {reason}"))?;
                if images.len() > IMAGES_MAX || images.keys().any(|name| is_long(name)) {
                    return Err(format!(
                        "more than {IMAGES_MAX} images, or a name of more than {TEXT_MAX} bytes"
                    ));
                }
                images.iter().try_for_each(|(name, image)| {
                    image.check().map_err(|reason| format!("image {name}: {reason}"))
                })
            }
            ProviderKind::Exec { settings, .. } => {
                let mut texts = settings.iter().flat_map(|(key, value)| [key, value]);
                match settings.len() > LIST_MAX || texts.any(|text| is_long(text)) {
                    true => {
                        Err(format!("more than {LIST_MAX} settings, or one has more than {TEXT_MAX} bytes"))
                    }
                    false => Ok(()),
                }
            }
            ProviderKind::Iscsi { url, ca, .. } => check_url("url", "https://host:port", url, ca.as_ref()),
            ProviderKind::Openstack { cloud, deployments, trust, .. } => {
                let pairs = deployments.values().flat_map(|it| &it.instance_info);
                let mut texts = pairs.flat_map(|(key, value)| [key, value]).chain(deployments.keys());
                if deployments.len() > IMAGES_MAX || texts.any(|text| is_long(text)) {
                    return Err(format!(
                        "more than {IMAGES_MAX} deployments, or one has a value of more than {TEXT_MAX} bytes"
                    ));
                }
                let mut data = deployments.values().filter_map(|it| it.user_data.as_ref());
                if data.any(|text| text.len() > USER_DATA_MAX) {
                    return Err(format!("user_data has more than {USER_DATA_MAX} bytes"));
                }
                trust.check()?;
                cloud.check()
            }
            ProviderKind::Ovsdb { park_vlan, .. } if !(1..=4094).contains(park_vlan) => {
                Err("park_vlan is out of range (1 to 4094)".to_owned())
            }
            ProviderKind::Ovsdb { url, tls, .. } => Err(match (url.split_once("://"), tls) {
                (Some(("tcp", _)), None) | (Some(("ssl", _)), Some(_)) => return Ok(()),
                (Some(("tcp", _)), Some(_)) => "url is tcp://, which uses no `tls`; did you mean ssl://?",
                (Some(("ssl", _)), None) => "url is ssl://, which needs `tls` (ca, certificate, key)",
                (_, _) => "url must be tcp://host:port or ssl://host:port",
            }
            .to_owned()),
        }
    }

    /// The switch, if a fence agent enables and disables its ports.
    pub fn agent_switch(&self) -> Option<&AgentSwitch> {
        if let ProviderKind::Agent(switch) = self { Some(switch) } else { None }
    }

    /// The provider's volumes, if every node can reach them. The members then neither revoke nor attach them.
    pub fn shared_volumes(&self) -> Option<&BTreeMap<VolumeId, SharedVolume>> {
        if let ProviderKind::Shared { volumes, .. } = self { Some(volumes) } else { None }
    }

    /// The provider's volumes, if DRBD replicates them. The members neither revoke nor attach these either.
    pub fn drbd_volumes(&self) -> Option<&BTreeMap<VolumeId, DrbdVolume>> {
        if let ProviderKind::Drbd { volumes } = self { Some(volumes) } else { None }
    }

    /// The volume's location, if the node that has it holds a persistent reservation on it.
    pub fn reserved_volume(&self, name: &VolumeId) -> Option<&SharedVolume> {
        let ProviderKind::Shared { volumes, reservations: true } = self else { return None };
        volumes.get(name).filter(|volume| volume.is_scsi())
    }
}
