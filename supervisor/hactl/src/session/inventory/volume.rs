//! `hactl provider add-volume` and `remove-volume`.
//!
//! Both read the provider, change one volume, and send it back with what they have read. The leader refuses that if the provider has
//! changed meanwhile, so nobody's volume is lost. They never contact the storage.

use super::{WriteOptions, usage};
use crate::session::{CliError, CliResult, Session};
use clap::Args;
use ha_api::types::AmendRequest;
use policies::{
    Documents, DrbdVolume, InstanceId, Provider, ProviderId, ProviderKind, SharedVolume, Volume, VolumeId,
    VolumeUrl, Wwid,
};
use std::collections::BTreeMap;

#[derive(Debug, Args)]
pub(crate) struct VolumeAdd {
    /// Provider name.
    pub(crate) provider: ProviderId,
    /// The name by which instances refer to the volume.
    pub(crate) volume: VolumeId,
    /// Where nodes connect to it: iscsi://HOST/TARGET/LUN, nvme+tcp://HOST/NQN/NAMESPACE or nfs://HOST/PATH.
    // Plain text, because clap repeats a value that it refuses, and a URL may contain a password.
    #[arg(long, required_unless_present_any = ["wwid", "drbd"])]
    pub(crate) url: Option<String>,
    /// Its WWID, from `lsblk -o NAME,WWN`; any other disk is refused. Without --url, the nodes must connect it at boot (FC, SAS, multipath).
    #[arg(long)]
    pub(crate) wwid: Option<Wwid>,
    /// The DRBD resource that has it, as RESOURCE or RESOURCE/NUMBER.
    #[arg(long, value_name = "RESOURCE", conflicts_with_all = ["url", "wwid", "reservations"])]
    pub(crate) drbd: Option<DrbdVolume>,
    /// Create the provider if it does not exist: of kind `drbd` with --drbd, or else `shared`.
    #[arg(long)]
    pub(crate) create: bool,
    /// Also turn on SCSI persistent reservations, for all volumes of the provider.
    #[arg(long)]
    pub(crate) reservations: bool,
    #[command(flatten)]
    pub(crate) writing: WriteOptions,
}

/// Where a volume is, in the terms of its provider's kind.
enum Location {
    Shared(SharedVolume),
    Drbd(DrbdVolume),
}

impl Location {
    fn empty_provider(&self) -> ProviderKind {
        match self {
            Location::Shared(_) => ProviderKind::Shared { volumes: BTreeMap::new(), reservations: false },
            Location::Drbd(_) => ProviderKind::Drbd { volumes: BTreeMap::new() },
        }
    }
}

impl VolumeAdd {
    fn location(&self) -> Result<Location, CliError> {
        if let Some(volume) = &self.drbd {
            return Ok(Location::Drbd(volume.clone()));
        }

        let url = self.url.as_deref().map(str::parse::<VolumeUrl>).transpose().map_err(usage)?;
        let location = SharedVolume { url, wwid: self.wwid.clone() };
        location.check().map_err(|reason| usage(format!("volume {}: {reason}", self.volume)))?;
        Ok(Location::Shared(location))
    }

    /// The command that adds this volume and creates its provider.
    fn with_create(&self, location: &Location) -> String {
        let mut words = vec![format!("hactl provider add-volume {} {}", self.provider, self.volume)];
        match location {
            Location::Shared(SharedVolume { url, wwid }) => {
                words.extend(url.iter().map(|url| format!("--url {url}")));
                words.extend(wwid.iter().map(|wwid| format!("--wwid {wwid}")));
            }
            Location::Drbd(volume) => words.push(format!("--drbd {volume}")),
        }
        words.extend(self.reservations.then(|| "--reservations".to_owned()));
        words.push("--create".to_owned());
        words.join(" ")
    }

    fn add_to(&self, kind: &mut ProviderKind, location: Location) -> Result<(), VolumeError> {
        let (provider, volume) = (self.provider.clone(), self.volume.clone());
        let is_added = match (kind, location) {
            (ProviderKind::Shared { volumes, reservations }, Location::Shared(location)) => {
                *reservations |= self.reservations;
                insert_unless_taken(volumes, &volume, &location)
            }
            (ProviderKind::Drbd { volumes }, Location::Drbd(location)) => {
                insert_unless_taken(volumes, &volume, &location)
            }
            (ProviderKind::Shared { .. }, Location::Drbd(_)) => {
                return Err(VolumeError::OtherFlags { provider, kind: "shared", flags: "--url or --wwid" });
            }
            (ProviderKind::Drbd { .. }, Location::Shared(_)) => {
                return Err(VolumeError::OtherFlags { provider, kind: "drbd", flags: "--drbd" });
            }
            (other, _) => return Err(VolumeError::OtherKind { provider, kind: other.name().to_owned() }),
        };

        if is_added { Ok(()) } else { Err(VolumeError::NameTaken(Volume { provider, volume })) }
    }
}

/// False if the name has another location. The same volume again is no error, so that a command whose outcome is unknown can be repeated.
fn insert_unless_taken<L: Clone + PartialEq>(
    volumes: &mut BTreeMap<VolumeId, L>,
    name: &VolumeId,
    location: &L,
) -> bool {
    volumes.entry(name.clone()).or_insert_with(|| location.clone()) == location
}

#[derive(Debug, Args)]
pub(crate) struct VolumeRemove {
    /// Provider name.
    pub(crate) provider: ProviderId,
    /// Volume name.
    pub(crate) volume: VolumeId,
    #[command(flatten)]
    pub(crate) writing: WriteOptions,
}

#[derive(Debug)]
enum VolumeError {
    NoProvider { provider: ProviderId },
    NoProviderYet { provider: ProviderId, command: String },
    OtherKind { provider: ProviderId, kind: String },
    OtherFlags { provider: ProviderId, kind: &'static str, flags: &'static str },
    NameTaken(Volume),
    NoVolume(Volume),
    InUse { volume: Volume, instance: InstanceId },
}

impl From<VolumeError> for CliError {
    fn from(error: VolumeError) -> CliError {
        let (reason, hint) = match error {
            VolumeError::NoProvider { provider } => {
                (format!("there is no provider {provider}"), "see `hactl provider list`".to_owned())
            }
            VolumeError::NoProviderYet { provider, command } => (
                format!("there is no provider {provider}"),
                format!("see `hactl provider list`, or create it: {command}"),
            ),
            VolumeError::OtherKind { provider, kind } => (
                format!(
                    "provider {provider} is of kind `{kind}`; only a `shared` provider lists volumes, or a `drbd` one"
                ),
                format!(
                    "if {provider} is storage, manage the volume there, and name it in the instance as {provider}/VOLUME"
                ),
            ),
            VolumeError::OtherFlags { provider, kind, flags } => (
                format!("provider {provider} is of kind `{kind}`"),
                format!("give {flags}, or name a new provider with --create"),
            ),
            VolumeError::NameTaken(Volume { provider, volume }) => (
                format!(
                    "provider {provider} already has a volume {volume}, with another url or wwid, or another resource"
                ),
                format!(
                    "choose another name, or change it in the output of `hactl export provider/{provider}` and apply that"
                ),
            ),
            VolumeError::NoVolume(Volume { provider, volume }) => (
                format!("provider {provider} has no volume {volume}"),
                format!("`hactl export provider/{provider}` lists its volumes"),
            ),
            VolumeError::InUse { volume: Volume { provider, volume }, instance } => (
                format!("instance {instance} uses {provider}/{volume}"),
                format!("first remove it from `volumes` and `mounts` with `hactl instance set {instance}`"),
            ),
        };
        CliError::EndedWithHint { reason, hint }
    }
}

impl Session {
    pub(crate) async fn add_volume(&self, add: VolumeAdd) -> CliResult {
        let location = add.location()?;
        let known = self.exported("provider", true).await?;
        let old = known.providers.into_iter().find(|it| it.name == add.provider);

        let mut kind = match &old {
            Some(old) => old.kind.clone(),
            None if add.create => location.empty_provider(),
            None => {
                let command = add.with_create(&location);
                return Err(VolumeError::NoProviderYet { provider: add.provider, command }.into());
            }
        };

        add.add_to(&mut kind, location)?;
        self.amend(replacement(old, Provider { name: add.provider, kind }), add.writing).await
    }

    pub(crate) async fn remove_volume(&self, remove: VolumeRemove) -> CliResult {
        let volume = Volume { provider: remove.provider, volume: remove.volume };
        let known = self.exported("provider,instance", true).await?;
        let Some(old) = known.providers.into_iter().find(|it| it.name == volume.provider) else {
            return Err(VolumeError::NoProvider { provider: volume.provider }.into());
        };

        let mut kind = old.kind.clone();
        let was_listed = match &mut kind {
            ProviderKind::Shared { volumes, .. } => volumes.remove(&volume.volume).is_some(),
            ProviderKind::Drbd { volumes } => volumes.remove(&volume.volume).is_some(),
            other => {
                return Err(VolumeError::OtherKind {
                    provider: volume.provider,
                    kind: other.name().to_owned(),
                }
                .into());
            }
        };
        if !was_listed {
            return Err(VolumeError::NoVolume(volume).into());
        }

        // The leader refuses this too, but as an instance that names an unknown volume.
        if let Some(user) = known.instances.into_iter().find(|it| it.volumes.contains(&volume)) {
            return Err(VolumeError::InUse { volume, instance: user.name }.into());
        }

        let new = Provider { name: volume.provider, kind };
        self.amend(replacement(Some(old), new), remove.writing).await
    }
}

/// A change that is made only if the provider is still `old`, or still absent.
fn replacement(old: Option<Provider>, new: Provider) -> AmendRequest {
    AmendRequest {
        before: Documents { providers: Vec::from_iter(old), ..Documents::default() },
        documents: Documents { providers: vec![new], ..Documents::default() },
    }
}
