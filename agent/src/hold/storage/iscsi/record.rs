//! open-iscsi's node records, which hold the settings of a login.
//!
//! The holder's own record begins with [`MARK`]. It is made from `iscsid.conf` for each login, does not log in at boot, and is deleted
//! after the logout. Any other record is the administrator's, and is never changed or deleted. `iscsiadm` drops comments when it writes a
//! record, so one that the administrator has changed becomes theirs.

use super::{NOT_FOUND, node};
use crate::config::is_word;
use crate::hold::storage::session::{LOGIN_MAX, RemoteVolume};
use crate::node::file::entries;
use crate::node::program;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use vocabulary::Chap;

/// Where distributions keep the node records.
const DIRECTORIES: [&str; 2] = ["/etc/iscsi/nodes", "/var/lib/iscsi/nodes"];
/// Records outlast a reboot and an upgrade, so this line must never change.
const MARK: &str = "# Written by ha-agent, which deletes it after the logout.\n";

pub(super) enum RecordOwner {
    Holder,
    /// `host` is the portal's name or address, as the record has it.
    Administrator {
        host: String,
    },
}

struct FoundRecord {
    host: String,
    secret: Option<String>,
}

/// Makes sure that the target has a record at this portal. `chap` is ignored if the administrator has one.
pub(super) fn prepare(remote: &RemoteVolume, chap: Option<&Chap>) -> Result<RecordOwner, String> {
    delete_own(remote)?;

    let mut administrators_host = None;
    for FoundRecord { host, .. } in find(remote)? {
        // A crash can leave the holder's record under another name of the portal.
        if own_file(&remote.at(&host))?.is_some() {
            delete_own(&remote.at(&host))?;
        } else if administrators_host.is_none() {
            administrators_host = Some(host);
        }
    }
    if let Some(host) = administrators_host {
        return Ok(RecordOwner::Administrator { host });
    }

    create(remote, chap)?;
    Ok(RecordOwner::Holder)
}

/// The records of the portal, under any of its names. With `--portal`, open-iscsi 2.1.8 shows only those that spell it alike, although it
/// logs in with the others too.
fn find(remote: &RemoteVolume) -> Result<Vec<FoundRecord>, String> {
    let name = remote.name;
    let shown = program::output("iscsiadm", ["--mode", "node", "--targetname", name, "--show"], LOGIN_MAX)?;
    match shown.code() {
        Some(0) => {}
        Some(NOT_FOUND) => return Ok(Vec::new()),
        // The output has secrets, so no message may quote it.
        Some(_) | None => {
            return Err(format!("iscsiadm cannot read its records; see `iscsiadm -m node -T {name}`"));
        }
    }

    let mut found = Vec::new();
    for record in shown.stdout.split("\n# END RECORD") {
        let value = |key: &str| record.lines().find_map(|it| it.strip_prefix(key)?.strip_prefix(" = "));
        let Some((host, port)) = value("node.conn[0].address").zip(value("node.conn[0].port")) else {
            continue;
        };

        let host = host.trim_matches(['[', ']']);
        if remote.portal.is(host, port)? {
            let secret = value("node.session.auth.password").map(str::to_owned);
            found.push(FoundRecord { host: host.to_owned(), secret });
        }
    }
    Ok(found)
}

/// Does not use `iscsiadm --op delete`, which also deletes the records of other interfaces, and of other names of the portal.
pub(in crate::hold::storage) fn delete_own(remote: &RemoteVolume) -> Result<(), String> {
    let Some(file) = own_file(remote)? else { return Ok(()) };
    let cannot = |error| format!("cannot delete {}: {error}", file.display());

    fs::remove_file(&file).map_err(cannot)?;
    match file.parent().map_or(Ok(()), fs::remove_dir) {
        Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(cannot(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Fails if a login would use an administrator's record that lacks the provider's secret.
pub(in crate::hold::storage) fn expect_secret(remote: &RemoteVolume, chap: &Chap) -> Result<(), String> {
    let has_records = DIRECTORIES.iter().any(|it| !entries(Path::new(it).join(remote.name)).is_empty());
    if !has_records || own_file(remote)?.is_some() {
        return Ok(());
    }

    let records = find(remote)?;
    let has_secret = records.iter().any(|it| it.secret.as_ref() == Some(&chap.secret));
    let Some(record) = records.first().filter(|_| !has_secret) else { return Ok(()) };
    Err(format!(
        "this node's iSCSI record lacks the provider's CHAP secret; set it there, or run `{} -o delete`",
        show_command(&remote.at(&record.host))
    ))
}

pub(super) fn show_command(RemoteVolume { name, portal, .. }: &RemoteVolume) -> String {
    format!("iscsiadm -m node -T {name} -p {portal}")
}

/// The file that `iscsiadm --op new` writes for a portal without a group tag: `idbm_rec_write_old` in open-iscsi's `usr/idbm.c`.
fn file(RemoteVolume { name, portal, .. }: &RemoteVolume) -> Option<PathBuf> {
    let files =
        DIRECTORIES.map(|it| Path::new(it).join(name).join(format!("{},{}", portal.host, portal.port)));
    files.into_iter().find(|it| it.is_file())
}

fn own_file(remote: &RemoteVolume) -> Result<Option<PathBuf>, String> {
    let Some(file) = file(remote) else { return Ok(None) };
    let content = fs::read(&file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    Ok(content.starts_with(MARK.as_bytes()).then_some(file))
}

fn create(remote: &RemoteVolume, chap: Option<&Chap>) -> Result<(), String> {
    let mut settings = vec![
        ("node.startup", "manual"),
        ("node.conn[0].startup", "manual"),
        // The holder retries by itself. iscsid would repeat a login for two minutes, even to a target that LIO does not have.
        ("node.session.initial_login_retry_max", "0"),
    ];
    if let Some(Chap { user, secret }) = chap {
        if !is_word(user) || !is_word(secret) {
            return Err("the CHAP name or secret has spaces or control characters; change it".to_owned());
        }
        settings.extend([
            ("node.session.auth.authmethod", "CHAP"),
            ("node.session.auth.username", user),
            ("node.session.auth.password", secret),
        ]);
    }

    node(remote, &["--op", "new"])?.success()?;
    let file = file(remote).ok_or_else(|| {
        let directories = DIRECTORIES.join(" or ");
        format!("iscsiadm keeps no record in {directories}; set it up with `{}`", show_command(remote))
    })?;
    mark_and_set(&file, &settings).map_err(|error| format!("cannot update {}: {error}", file.display()))
}

/// Does not use `iscsiadm --op update`, because every user can read a secret on a command line.
fn mark_and_set(file: &Path, settings: &[(&str, &str)]) -> io::Result<()> {
    let defaults = fs::read_to_string(file)?;
    let is_replaced =
        |line: &str| line.split_once(" = ").is_some_and(|(key, _)| settings.iter().any(|it| it.0 == key));

    let mut record = MARK.to_owned();
    record.extend(settings.iter().map(|(key, value)| format!("{key} = {value}\n")));
    record.extend(defaults.split_inclusive('\n').filter(|line| !is_replaced(line)));

    fs::set_permissions(file, Permissions::from_mode(0o600))?;
    fs::write(file, record)
}
