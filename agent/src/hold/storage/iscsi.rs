//! Manages iSCSI sessions through `iscsiadm` and the system's `iscsid`.

pub(super) mod record;

use super::StorageError;
use super::block::{BlockDevice, file_name};
use super::cache::Cache;
use super::session::{LOGIN_MAX, RemoteVolume, StorageSession, Transport};
use crate::node::file::text;
use crate::node::iscsi::{self, IscsiSession};
use crate::node::program::{self, ProcessOutput};
use record::RecordOwner;
use std::time::Duration;
use vocabulary::Chap;

// Exit statuses of iscsiadm(8).
const SESSION_EXISTS: i32 = 15;
const DAEMON_FAILED: i32 = 18;
const DAEMON_UNREACHABLE: i32 = 20;
const NOT_FOUND: i32 = 21;
const NOT_AUTHORIZED: i32 = 24;

/// The list of all sockets is long, so one reading serves all volumes of an inspection.
const SOCKETS_KEPT_FOR: Duration = Duration::from_secs(2);

/// The sessions with the target `wanted`, or with any target.
pub(super) fn sessions(wanted: Option<&str>) -> Vec<StorageSession> {
    let is_wanted = |session: &IscsiSession| wanted.is_none_or(|target| target == session.target);
    iscsi::sessions().filter(is_wanted).map(describe).collect()
}

fn describe(session: IscsiSession) -> StorageSession {
    let (host, port) = session.portal();
    let is_up = session.is_logged_in();
    let disks =
        session.disks().map(|disk| (disk.lun, BlockDevice::named(file_name(&disk.block_device)))).collect();

    StorageSession {
        transport: Transport::Iscsi,
        sysfs: session.sysfs,
        name: session.target,
        host,
        port,
        is_up,
        disks,
    }
}

fn node(remote: &RemoteVolume, more: &[&str]) -> Result<ProcessOutput, String> {
    let record = ["--mode", "node", "--targetname", remote.name, "--portal", &remote.portal.to_string()];
    program::output("iscsiadm", record.iter().chain(more), LOGIN_MAX)
}

fn load_modules() -> Result<(), String> {
    program::load_module("iscsi_tcp", "/sys/class/iscsi_transport/tcp")?;
    program::load_module("sd_mod", "/sys/class/scsi_disk")
}

pub(super) fn log_in(remote: &RemoteVolume, chap: Option<&Chap>) -> Result<(), StorageError> {
    let RemoteVolume { name, portal, .. } = remote;
    load_modules().map_err(StorageError::Client)?;
    let owner = record::prepare(remote, chap)
        .map_err(|cause| StorageError::Client(format!("cannot prepare the login to {name}: {cause}")))?;

    let remote = &match &owner {
        RecordOwner::Holder => remote.at(portal.host),
        RecordOwner::Administrator { host } => remote.at(host),
    };
    let output = node(remote, &["--login"]).map_err(StorageError::Login)?;
    match output.code() {
        Some(0 | SESSION_EXISTS) => Ok(()),
        Some(NOT_AUTHORIZED) => Err(StorageError::LoginRefused {
            name: (*name).to_owned(),
            initiator: initiator().unwrap_or_else(|| "its initiator".to_owned()),
            settings: match &owner {
                RecordOwner::Holder => "/etc/iscsi/iscsid.conf".to_owned(),
                RecordOwner::Administrator { .. } => {
                    format!("its record (`{}`)", record::show_command(remote))
                }
            },
        }),
        Some(DAEMON_FAILED | DAEMON_UNREACHABLE) => Err(StorageError::Client(format!(
            "cannot log in to {name}: iscsid does not answer; see `systemctl status iscsid`"
        ))),
        Some(_) | None => {
            // Extract the reason from stderr, whose first line only repeats the node record.
            let reason = output.stderr.lines().find_map(|it| it.split_once("reported error ")).map(|it| it.1);
            let cause = reason.map_or_else(|| output.error_message(), str::to_owned);
            Err(StorageError::Login(format!(
                "cannot log in to {name} at {portal}: {cause}; check the `url` and the storage"
            )))
        }
    }
}

fn initiator() -> Option<String> {
    let file = text("/etc/iscsi/initiatorname.iscsi").ok()?;
    file.lines().find_map(|it| it.strip_prefix("InitiatorName=")).map(str::to_owned)
}

/// Finds a LUN that was mapped or has grown since the login.
pub(super) fn rescan(session: &StorageSession, lun: u32) -> Result<(), StorageError> {
    match session.disks.get(&lun) {
        Some(disk) => disk.rescan(),
        None => on_session(session, "--rescan").map_err(StorageError::Client),
    }
}

pub(super) fn log_out(session: &StorageSession) -> Result<(), String> {
    on_session(session, "--logout")
}

fn on_session(session: &StorageSession, action: &str) -> Result<(), String> {
    let id = iscsi::session_id(&session.sysfs);
    program::run("iscsiadm", ["--mode", "session", "--sid", id, action], LOGIN_MAX).map(drop)
}

pub(super) fn lacks() -> Vec<String> {
    static IS_SERVED: Cache<(), bool> = Cache::new();
    // iscsid listens on this abstract socket, or systemd listens on its behalf.
    let has_socket = || text("/proc/net/unix").is_ok_and(|it| it.contains("@ISCSIADM_ABSTRACT_NAMESPACE"));
    let is_served = IS_SERVED.get((), || (has_socket(), SOCKETS_KEPT_FOR));

    let daemon =
        || (!is_served).then(|| "iscsid is not running; run `systemctl enable --now iscsid`".to_owned());
    program::missing("iscsiadm").or_else(daemon).into_iter().chain(load_modules().err()).collect()
}
