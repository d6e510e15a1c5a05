//! Finds what a spare lacks for the instances that it may take over. Read-only; runs in its own thread.

use super::client::Client;
use super::instance::volumes;
use super::storage::{self, StorageTarget, VolumeLocation, VolumeSharing};
use super::system::mounts::{self, MountState, MountTable};
use super::system::systemd::{self, Unit};
use super::system::unit_files::{self, Files, GUARD};
use super::system::{conditions, owners};
use super::{admission, network, units_and_check};
use crate::config::HoldConfig;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use vocabulary::{HolderRequest, InstanceId, Service, ServiceMount, SpareReadiness, Volume, VolumeSource};

/// Where systemd looks for a program that is named without a path; see systemd.service(5).
const PROGRAM_DIRS: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// How long a volume's address from a provider is cached. Lower: every spare adds load on the storage's API.
const LOGIN_CACHED_FOR: Duration = Duration::from_secs(300);
/// The same for an answer that depends on the node's `storage_addresses`, so that a correction shows soon.
const LOGIN_CACHED_BRIEFLY_FOR: Duration = Duration::from_secs(15);

/// The cached volume addresses from providers, with the time of each lookup.
pub(super) type Logins = BTreeMap<Volume, (Instant, Result<StorageTarget, String>)>;

pub(super) struct Inspection {
    pub(super) allowed: Option<HoldConfig>,
    pub(super) run_dir: PathBuf,
    pub(super) client: Arc<Client>,
    pub(super) logins: Logins,
}

pub(super) struct Readiness {
    pub(super) prepared: BTreeMap<InstanceId, SpareReadiness>,
    /// The unit files to load in advance. If two instances need different contents for one file, the later instance loads its version at
    /// take-over.
    pub(super) files: Files,
    pub(super) logins: Logins,
}

impl Inspection {
    pub(super) fn run<'a>(mut self, services: impl Iterator<Item = &'a Service>) -> Readiness {
        self.logins.retain(|_, (at, login)| is_fresh(*at, login));
        let (mut prepared, mut files) = (BTreeMap::new(), Files::new());
        let network = network::Network::read();
        for service in services {
            let mut lacks = self.obstacles(service).unwrap_or_else(|error| vec![error]);
            // Load the unit files only if there is no obstacle: tying a running unit to an absent mount would stop the unit.
            if lacks.is_empty() {
                for (file, text) in unit_files::of_service(&self.run_dir, service) {
                    files.entry(file).or_insert(text);
                }
            }
            match &network {
                Ok(network) => lacks.extend(service.addresses.iter().flat_map(|it| network.lacks(it, &[]))),
                Err(error) => lacks.push(error.to_string()),
            }
            lacks.extend(service.mounts.iter().flat_map(|it| self.volume_lacks(it)));
            lacks.extend(owners::differences(&service.owners));
            let unique =
                lacks.iter().enumerate().filter(|(at, it)| !lacks.iter().take(*at).any(|other| other == *it));
            prepared.insert(
                service.instance.clone(),
                SpareReadiness { lacks: unique.map(|(_, it)| it.clone()).collect() },
            );
        }
        Readiness { prepared, files, logins: self.logins }
    }

    /// The problems with the service's units and mount points.
    fn obstacles(&self, service: &Service) -> Result<Vec<String>, String> {
        let (units, table) =
            (systemd::show(units_and_check(service).map(|it| it.as_str()))?, MountTable::read()?);
        let mut lacks = admission::not_allowed(self.allowed.as_ref(), service);
        lacks.extend(admission::unusable(service, &units));
        for unit in units.iter().filter(|it| admission::not_loaded(it).is_none()) {
            let name = &unit.name;
            if !unit.is_stopped() && unit.get("Type") != "oneshot" {
                lacks.push(format!(
                    "{name} runs here, although this node does not hold it; run `systemctl stop {name}`"
                ));
            }
            let is_allowed = self.allowed.iter().flat_map(|it| &it.units).any(|it| it.as_str() == name);
            if is_allowed && !unit.list("DropInPaths").any(|it| it.ends_with(GUARD)) {
                lacks.push(format!("{name} could start without an order, for its drop-in {GUARD} is not loaded; see `journalctl -u ha-agent-hold`"));
            }
            lacks.extend(missing_program(unit, service));
            let mounts = Vec::from_iter(service.mounts.iter().map(|it| Path::new(it.mount.path.as_str())));
            // Ignore files that appear only at take-over: those on the mounts, and the unit's start permit.
            let later = [mounts.as_slice(), &[&self.run_dir]].concat();
            let missing = conditions::missing_files(name, &systemd::cat(name)?, &later);
            lacks.extend(
                missing.iter().map(|file| format!("{name} needs {}; install or copy it", file.display())),
            );
        }
        for path in service.mounts.iter().map(|it| &it.mount.path) {
            lacks.extend(mounts::mounted_at_boot(path));
            if let MountState::Other { source, .. } = table.at(path, None) {
                lacks.push(format!(
                    "{source} is mounted at {path}, although this node does not hold it; run `umount {path}`"
                ));
            }
        }
        Ok(lacks)
    }

    fn volume_lacks(&mut self, wanted: &ServiceMount) -> Vec<String> {
        let target = || volumes::target(&self.client, wanted, HolderRequest::Login);
        let (target, sharing) = match (&wanted.source, wanted.reservation_key) {
            (VolumeSource::Shared(_), None) => (target(), VolumeSharing::Open),
            (VolumeSource::Shared(_), Some(_)) => (target(), VolumeSharing::Reserved),
            (VolumeSource::Provider, _) => (
                self.logins.entry(wanted.volume()).or_insert_with(|| (Instant::now(), target())).1.clone(),
                VolumeSharing::Exclusive,
            ),
        };
        match target {
            Ok(target) => storage::lacks(&target, &wanted.mount, sharing),
            // Some providers return a volume's address only to the node that has the volume. A spare then has nothing to test.
            Err(_) if is_installed("iscsiadm") => vec![],
            Err(reason) => {
                vec![format!(
                    "{reason}; if it is an iSCSI volume: iscsiadm is not installed; install open-iscsi"
                )]
            }
        }
    }
}

fn is_fresh(at: Instant, login: &Result<StorageTarget, String>) -> bool {
    let is_brief = match login {
        Ok(target) => matches!(target.volume, VolumeLocation::Rbd(_)),
        Err(_) => !is_installed("iscsiadm"),
    };
    at.elapsed() < if is_brief { LOGIN_CACHED_BRIEFLY_FOR } else { LOGIN_CACHED_FOR }
}

fn is_installed(program: &str) -> bool {
    // If `program` is an absolute path, `join` ignores the directory.
    PROGRAM_DIRS.iter().any(|dir| Path::new(dir).join(program).is_file())
}

fn missing_program(unit: &Unit, service: &Service) -> Option<String> {
    let program = unit.program()?;
    let is_elsewhere = ["RootDirectory", "RootImage"].iter().any(|it| !unit.get(it).is_empty())
        || service.mounts.iter().any(|it| Path::new(program).starts_with(it.mount.path.as_str()));
    (!is_elsewhere && !is_installed(program))
        .then(|| format!("{} runs {program}, which is not installed; install it", unit.name))
}
