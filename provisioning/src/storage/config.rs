//! The configuration of `ha-storage`.
//!
//! Why it exists: the administrator's file is parsed once, here, and errors give the location and the reason.
//! What it never does: hold or show a secret; secrets are in separate files that only their owner may read.

use super::disk::DiskResolver;
use super::new_volumes::NewVolumes;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use vocabulary::VolumeId;
use zeroize::Zeroizing;

/// Longest configuration, key or bearer token file that is read, in bytes. A configuration with a thousand volumes takes a fifth of this
/// limit.
const FILE_MAX: u64 = 1024 * 1024;
/// The well-known port (RFC 7143).
const ISCSI_PORT: u16 = 3260;
/// Longest iSCSI name, in bytes (RFC 7143 §4.2.7.2).
const NAME_MAX: usize = 223;
/// Longest volume name, in bytes: tgt's `SCSI_SN_LEN`, because the name becomes the disk's serial number.
const VOLUME_NAME_MAX: usize = 36;
/// Shortest CHAP secret, in bytes (RFC 7143 §9.2.1: 96 bits).
const CHAP_SECRET_MIN: usize = 12;
/// Shortest bearer token, in bytes: 96 bits of base64.
const TOKEN_MIN: usize = 16;
/// Longest CHAP secret or bearer token, in bytes; tgt truncates longer secrets.
const SECRET_MAX: usize = 255;

/// The contents of `/etc/ha-storage.toml`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The address at which members reach `ha-storage`.
    pub listen: SocketAddr,
    /// The address at which nodes reach tgt to mount a `[[volume]]`.
    pub portal: Option<SocketAddr>,
    /// The server's certificate chain, PEM; absent only on loopback.
    pub certificate: Option<PathBuf>,
    /// The certificate's private key, PEM.
    pub key: Option<PathBuf>,
    /// The bearer token of members, in a file of one line.
    pub token_file: PathBuf,
    /// Directory for the desired state.
    pub state: PathBuf,
    #[serde(default = "tgtadm")]
    pub tgtadm: PathBuf,
    /// The path of tgtd's control socket, without its trailing number (`TGT_IPC_SOCKET`). If absent, tgt's default is used.
    pub socket: Option<PathBuf>,
    /// tgtd's control port (`tgtd -C`).
    #[serde(default)]
    pub control_port: u16,
    /// The program that snapshots the volumes' backings; if absent, snapshots are unsupported.
    pub snapshot_program: Option<PathBuf>,
    /// True if the snapshot program's snapshots are point-in-time even while the volume is written to. That holds for LVM and ZFS, but not
    /// for a plain copy. Required for backups of volumes in use.
    #[serde(default)]
    pub snapshot_in_use: bool,
    /// True if the snapshot program supports `restore`.
    #[serde(default)]
    pub snapshot_restores: bool,
    /// Where to create the volumes that members request; if absent, such requests fail.
    pub new_volumes: Option<NewVolumes>,
    #[serde(default, rename = "volume")]
    pub volumes: Vec<VolumeConfig>,
    /// The initiators that may be given volumes.
    #[serde(default, rename = "initiator")]
    pub initiators: Vec<InitiatorConfig>,
}

/// A volume. Only `ha-storage` manages its tgt target.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumeConfig {
    /// The name that instances refer to it by.
    pub name: VolumeId,
    /// The target's iSCSI name.
    pub target: String,
    /// Device or file.
    pub backing: PathBuf,
    /// tgt's backing store type.
    #[serde(default)]
    pub backing_type: BackingType,
    /// Each write is durable when it is acknowledged. Copies of local disks need this, because the kernel's mirror ignores a failed flush.
    #[serde(skip)]
    pub is_synchronous: bool,
}

/// How tgt reads and writes the backing (`tgtadm --bstype`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackingType {
    /// `rdwr` with `--bsoflags direct`.
    #[default]
    Direct,
    /// `rdwr` through the page cache. Use only for disposable data.
    Cached,
    /// Linux AIO.
    Aio,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitiatorConfig {
    /// The initiator's iSCSI name, as in the node's `initiator` setting.
    pub name: String,
    /// Its CHAP account, which must be unique.
    pub chap_user: Option<String>,
    /// The secret, in a file of one line.
    pub chap_secret_file: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{}", path.display())]
    Document { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{0}")]
    Value(String),
}

fn tgtadm() -> PathBuf {
    PathBuf::from("tgtadm")
}

impl Config {
    /// Loads the configuration from a file.
    ///
    /// # Errors
    /// [`ConfigError`] that says where and why.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let text = read(path)?;
        let config: Config = toml::from_str(&text)
            .map_err(|source| ConfigError::Document { path: path.to_owned(), source: Box::new(source) })?;
        config.check()?;
        Ok(config)
    }

    /// The bearer token.
    ///
    /// # Errors
    /// [`ConfigError`] if the file has none.
    pub fn token(&self) -> Result<Zeroizing<String>, ConfigError> {
        secret(&self.token_file, TOKEN_MIN)
    }

    /// The secret of a CHAP account.
    pub(super) fn chap_secret(&self, user: &str) -> Result<Zeroizing<String>, ConfigError> {
        let has_user = |initiator: &&InitiatorConfig| initiator.chap_user.as_deref() == Some(user);
        match self.initiators.iter().find(has_user).and_then(|owner| owner.chap_secret_file.as_ref()) {
            Some(path) => secret(path, CHAP_SECRET_MIN),
            None => Err(ConfigError::Value(format!("no [[initiator]] has the chap_user {user}"))),
        }
    }

    /// Reads every CHAP secret, so that a missing one is detected before a failover.
    pub(super) fn check_secrets(&self) -> Result<(), ConfigError> {
        let mut users = self.initiators.iter().filter_map(|initiator| initiator.chap_user.as_ref());
        users.try_for_each(|user| self.chap_secret(user).map(drop))
    }

    /// Checks that every volume's backing can be opened.
    pub(super) fn check_backings(&self) -> Result<(), ConfigError> {
        self.all_volumes()?.iter().try_for_each(|volume| open(&volume.backing).map(drop))
    }

    /// Fails if two volumes overlap on a disk. A backing whose path cannot be resolved yet is checked when it is used.
    pub(super) fn check_overlaps(&self) -> Result<(), ConfigError> {
        let mut disks = DiskResolver::default();
        for (at, one) in self.volumes.iter().enumerate() {
            let mut later = self.volumes.iter().skip(at + 1);
            if let Some(other) = later.find(|other| disks.overlap(&one.backing, &other.backing) == Ok(true)) {
                return Err(ConfigError::Value(format!(
                    "volumes {} ({:?}) and {} ({:?}) are the same disk or overlap; remove one [[volume]]",
                    one.name, one.backing, other.name, other.backing
                )));
            }
        }
        Ok(())
    }

    /// `portal`, or else that of `[new_volumes]`, or else the usual port at the address of `listen`.
    pub(super) fn portal(&self) -> Option<SocketAddr> {
        let usual =
            Some(self.listen.ip()).filter(|ip| !ip.is_unspecified()).map(|ip| (ip, ISCSI_PORT).into());
        self.portal.or(self.new_volumes.as_ref().map(|new| new.portal)).or(usual)
    }

    pub(super) fn initiator(&self, name: &str) -> Option<&InitiatorConfig> {
        self.initiators.iter().find(|initiator| initiator.name == name)
    }

    pub(super) fn volume(&self, name: &str) -> Option<VolumeConfig> {
        let made = || self.new_volume(name).filter(|volume| volume.backing.exists());
        self.volumes.iter().find(|volume| volume.name.as_str() == name).cloned().or_else(made)
    }

    /// The configuration of an on-demand volume with this name. `None` if the name is already configured or is invalid for tgt.
    pub(super) fn new_volume(&self, name: &str) -> Option<VolumeConfig> {
        let new = self.new_volumes.as_ref()?.describe(&name.parse().ok()?);
        let is_taken = self.volumes.iter().any(|it| it.name == new.name || it.target == new.target);
        (!is_taken && name.len() <= VOLUME_NAME_MAX).then_some(new)
    }

    /// The configured volumes and those created on demand.
    pub(super) fn all_volumes(&self) -> Result<Vec<VolumeConfig>, ConfigError> {
        let Some(new) = &self.new_volumes else { return Ok(self.volumes.clone()) };
        let made = new.all().map_err(|source| ConfigError::Read { path: new.directory.clone(), source })?;
        let made = made.into_iter().filter(|volume| self.new_volume(volume.name.as_str()).is_some());
        Ok(self.volumes.iter().cloned().chain(made).collect())
    }

    fn check(&self) -> Result<(), ConfigError> {
        let bad = |reason: String| Err(ConfigError::Value(reason));
        if self.snapshot_in_use && self.snapshot_program.is_none() {
            return bad(
                "snapshot_in_use needs a snapshot_program; set one or remove snapshot_in_use".to_owned()
            );
        }
        if self.snapshot_restores && self.snapshot_program.is_none() {
            return bad(
                "snapshot_restores needs a snapshot_program; set one or remove snapshot_restores".to_owned()
            );
        }
        if let Some(NewVolumes { directory, target_prefix, .. }) = &self.new_volumes {
            let is_plain = directory.to_str().is_some_and(|path| !path.contains(char::is_control));
            if !directory.is_absolute() || !is_plain {
                return bad(format!("new_volumes: directory {directory:?} is not an absolute path"));
            }
            if self.volumes.iter().any(|volume| volume.backing.starts_with(directory)) {
                return bad(format!(
                    "new_volumes: {directory:?} holds a [[volume]]; give new volumes a directory of their own"
                ));
            }
            if !is_iscsi_name(target_prefix) || target_prefix.len() + VOLUME_NAME_MAX >= NAME_MAX {
                return bad(format!("new_volumes: {target_prefix:?} is not the start of a valid iSCSI name"));
            }
        }
        match (&self.certificate, &self.key) {
            (Some(_), Some(_)) => {}
            (None, None) if self.listen.ip().is_loopback() => {}
            (None, None) => {
                return bad(format!("listening on {} needs `certificate` and `key`", self.listen));
            }
            (Some(_), None) | (None, Some(_)) => {
                return bad("`certificate` and `key` must be set together".to_owned());
            }
        }
        if let Some(program) = self.snapshot_program.as_ref().filter(|program| !program.is_absolute()) {
            return bad(format!("snapshot_program {program:?} is not an absolute path"));
        }
        let (mut names, mut targets, mut backings) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for VolumeConfig { name, target, backing, .. } in &self.volumes {
            if name.as_str().len() > VOLUME_NAME_MAX {
                return bad(format!(
                    "volume {name}: the name must have at most {VOLUME_NAME_MAX} characters"
                ));
            }
            if !is_iscsi_name(target) {
                return bad(format!("volume {name}: {target:?} is not a valid iSCSI name"));
            }
            let is_plain = backing.to_str().is_some_and(|path| !path.contains(char::is_control));
            if !backing.is_absolute() || !is_plain {
                return bad(format!("volume {name}: backing {backing:?} is not an absolute path"));
            }
            if !names.insert(name) || !targets.insert(target) || !backings.insert(backing) {
                return bad(format!(
                    "volume {name}: another volume has the same name, target or backing; each must be unique"
                ));
            }
        }
        let (mut names, mut users) = (BTreeSet::new(), BTreeSet::new());
        for InitiatorConfig { name, chap_user, chap_secret_file } in &self.initiators {
            if !is_iscsi_name(name) {
                return bad(format!("initiator {name:?} is not a valid iSCSI name"));
            }
            if chap_user.is_some() != chap_secret_file.is_some() {
                return bad(format!(
                    "initiator {name}: `chap_user` and `chap_secret_file` must be set together"
                ));
            }
            let is_user = |user: &String| {
                (1..=NAME_MAX).contains(&user.len())
                    && user.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
            };
            if let Some(user) = chap_user.as_ref().filter(|user| !is_user(user)) {
                return bad(format!(
                    "initiator {name}: chap_user {user:?} is invalid; use only a-z, A-Z, 0-9, '-._'"
                ));
            }
            let is_new = chap_user.as_ref().is_none_or(|user| users.insert(user));
            if !names.insert(name.to_ascii_lowercase()) || !is_new {
                return bad(format!(
                    "initiator {name}: another initiator has the same name or chap_user; each must be unique"
                ));
            }
        }
        Ok(())
    }
}

/// Whether this is an iSCSI name (RFC 7143 §4.2.7) that tgt's access list cannot mistake for an address or `ALL`.
fn is_iscsi_name(name: &str) -> bool {
    let begins = ["iqn.", "eui.", "naa."].iter().any(|begin| name.starts_with(begin));
    begins
        && name.len() <= NAME_MAX
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-.:".contains(&b))
}

fn open(path: &Path) -> Result<File, ConfigError> {
    File::open(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

/// A text file of bounded length.
pub(super) fn read(path: &Path) -> Result<Zeroizing<String>, ConfigError> {
    let mut text = Zeroizing::new(String::new());
    let length = open(path)?.take(FILE_MAX + 1).read_to_string(&mut text);
    match length.map_err(|source| ConfigError::Read { path: path.to_owned(), source })? as u64 > FILE_MAX {
        true => {
            Err(ConfigError::Value(format!("{}: the file is longer than {FILE_MAX} bytes", path.display())))
        }
        false => Ok(text),
    }
}

/// Like [`read`], for a file that only its owner may access.
pub(super) fn read_private(path: &Path) -> Result<Zeroizing<String>, ConfigError> {
    let metadata = open(path)?.metadata();
    match metadata.map_err(|source| ConfigError::Read { path: path.to_owned(), source })?.mode() & 0o077 {
        0 => read(path),
        _ => Err(ConfigError::Value(format!(
            "{}: other users can access the file; run `chmod 600` on it",
            path.display()
        ))),
    }
}

fn secret(path: &Path, min: usize) -> Result<Zeroizing<String>, ConfigError> {
    let secret = Zeroizing::new(read_private(path)?.trim().to_owned());
    let is_plain = secret.bytes().all(|b| b.is_ascii_graphic() && b != b',');
    match is_plain && (min..=SECRET_MAX).contains(&secret.len()) {
        true => Ok(secret),
        false => Err(ConfigError::Value(format!(
            "{}: a secret must be one line of {min} to {SECRET_MAX} printable ASCII characters \
             without spaces or commas",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        listen = "127.0.0.1:7400"
        token_file = "/t"
        state = "/s"
        [[volume]]
        name = "v1"
        target = "iqn.2026-01.lab:v1"
        backing = "/dev/vg/v1"
        [[initiator]]
        name = "iqn.2026-01.lab:n1"
    "#;

    fn check(text: &str) -> Result<(), String> {
        let config: Config = toml::from_str(text).map_err(|error| error.to_string())?;
        config.check().map_err(|error| error.to_string())
    }

    #[test]
    fn what_cannot_be_right_is_refused_with_its_place() {
        assert_eq!(check(GOOD), Ok(()));
        for (old, new, says) in [
            ("127.0.0.1", "10.0.0.1", "needs `certificate`"),
            ("token_file", "key = \"/k\"\ntoken_file", "set together"),
            ("iqn.2026-01.lab:v1", "ALL", "valid iSCSI name"),
            ("iqn.2026-01.lab:n1", "10.0.0.1", "valid iSCSI name"),
            ("iqn.2026-01.lab:n1", "iqn.2026-01.lab:N1", "valid iSCSI name"),
            ("/dev/vg/v1", "vg/v1", "absolute"),
            ("lab:n1\"", "lab:n1\"\nchap_user = \"u\"", "set together"),
            ("state", "stat", "unknown field"),
            ("state", "snapshot_program = \"snap\"\nstate", "absolute"),
        ] {
            let reason = check(&GOOD.replace(old, new)).unwrap_err();
            assert!(reason.contains(says), "{reason}");
        }
        let twice =
            GOOD.replace("[[initiator]]", "[[initiator]]\nname = \"iqn.2026-01.lab:n1\"\n[[initiator]]");
        assert!(check(&twice).unwrap_err().contains("must be unique"));
    }

    #[test]
    fn the_portal_defaults_to_the_address_that_members_use() {
        let portal = |old, new| toml::from_str::<Config>(&GOOD.replace(old, new)).unwrap().portal();
        assert_eq!(portal("7400", "7401"), "127.0.0.1:3260".parse().ok());
        assert_eq!(portal("state", "portal = '10.0.0.2:860'\nstate"), "10.0.0.2:860".parse().ok());
        assert_eq!(portal("127.0.0.1", "0.0.0.0"), None);
    }

    #[test]
    fn a_secret_is_read_from_a_file_of_ones_own_only() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        let read = |mode: u32, text: &str| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            secret(&path, CHAP_SECRET_MIN).map(|secret| secret.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(read(0o600, "twelve-chars\n").as_deref(), Ok("twelve-chars"));
        for (mode, text, says) in [
            (0o640, "twelve-chars\n", "other users can access"),
            (0o600, "eleven-char\n", "one line of 12 to"),
            (0o600, "twelve-chars\nand more", "without spaces"),
        ] {
            let reason = read(mode, text).unwrap_err();
            assert!(reason.contains(says) && !reason.contains("twelve"), "{reason}");
        }
    }
}
