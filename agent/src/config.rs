//! The agent's configuration: a TOML file, parsed and checked once at the start. `systemd/agent.toml` describes every key for operators.
//!
//! Every mistake in the file is reported here, with file, line and key. No error quotes a line of the file, because the line may
//! contain the secret key.

mod allowance;
pub mod disk;
mod hold;
mod watchdog;

use agent_protocol::MEMBERS_MAX;
use agent_protocol::heartbeat::boot_id_of;
use agent_protocol::key::Key;
pub use allowance::Allowance;
use disk::DiskConfig;
pub(crate) use hold::toml_list;
pub use hold::{CheckServer, HoldConfig};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;
use std::io::Read;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use vocabulary::{BootId, Epoch, HEARTBEAT_PATHS_MAX, HttpUrl, Millis, NodeId};
pub use watchdog::{FeedRules, REQUEST_REPLY_EVERY, WatchdogConfig, bound};
use zeroize::Zeroizing;

/// Shortest interval. Shorter ones only add load: in a simulation, 20 heartbeats a second gave no better verdicts than 4.
pub const INTERVAL_MIN: Millis = Millis(10);
/// Longest interval. With fewer heartbeats, a failure cannot be detected in useful time.
pub const INTERVAL_MAX: Millis = Millis::secs(60);
/// Maximum number of paths. Each heartbeat takes one datagram per path and member.
pub const PATHS_MAX: usize = HEARTBEAT_PATHS_MAX as usize;
/// Longest configuration, key, epoch or boot id file in bytes.
pub const FILE_MAX: u64 = 65_536;

/// The configuration that the systemd units name, and the default of the commands that an operator types.
pub(crate) const SYSTEM_FILE: &str = "/etc/ha-agent/agent.toml";
const KERNEL_BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const KERNEL_BOOT_ID_NAME: &str = "the kernel's boot id";

#[derive(Debug)]
pub struct Config {
    pub node: NodeId,
    pub key: Key,
    pub key_file: PathBuf,
    /// The file that stores the members discovered at run time.
    pub members_file: PathBuf,
    /// Identifies the current boot of the operating system.
    pub boot: BootId,
    pub epoch: EpochSource,
    /// Time between heartbeats.
    pub interval: Millis,
    /// Network paths to the members. Each heartbeat is sent over all of them.
    pub paths: Vec<PathConfig>,
    /// Where the age of the last acknowledged disk write comes from.
    pub write_probe: Option<WriteProbe>,
    /// Whether to report the hardware inventory.
    pub inventory: bool,
    /// The URLs of the members' boot services, which a hot spare and the disk guard use.
    pub boot_services: Vec<HttpUrl>,
    pub watchdog: Option<WatchdogConfig>,
    pub disk: Option<DiskConfig>,
    pub hold: Option<HoldConfig>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EpochSource {
    Fixed(Epoch),
    /// A file that the holder process or the boot source writes and the agent polls. A missing file means epoch 0, which marks a spare.
    File(PathBuf),
}

/// One network path to the members.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PathConfig {
    /// The path's name in log lines.
    pub name: String,
    /// Source address, which selects the network. Port 0 means any port. If absent, the kernel chooses.
    pub bind: Option<SocketAddr>,
    /// Where the members listen. Addresses only: a heartbeat must not depend on a name server.
    pub members: Vec<SocketAddr>,
}

impl PathConfig {
    pub fn source(&self) -> SocketAddr {
        let any = if self.members.iter().all(SocketAddr::is_ipv4) {
            SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))
        } else {
            SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))
        };
        self.bind.unwrap_or(any)
    }
}

/// How the age of the last acknowledged disk write is learned.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WriteProbe {
    pub file: PathBuf,
    pub mode: WriteProbeMode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WriteProbeMode {
    /// The workload touches the file after each acknowledged write; the age is that of its modification time.
    AgeOfFile,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {what} {}", file.display())]
    Read { what: &'static str, file: PathBuf, source: std::io::Error },
    #[error("{}:{line}: {message}", file.display())]
    Parse {
        file: PathBuf,
        /// Line, from 1.
        line: usize,
        /// What is wrong. It names the key, but never a value that could be secret.
        message: String,
    },
    /// Each line is valid, but the file as a whole is not.
    #[error("{}: {message}", file.display())]
    Invalid {
        file: PathBuf,
        /// What is wrong and what to do.
        message: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    node: NodeId,
    #[serde(default, deserialize_with = "key_from_hex")]
    key: Option<Key>,
    key_file: Option<PathBuf>,
    boot_id: Option<String>,
    epoch: Option<Epoch>,
    epoch_file: Option<PathBuf>,
    interval: Option<Millis>,
    paths: Vec<PathConfig>,
    write_probe: Option<WriteProbe>,
    inventory: Option<bool>,
    #[serde(default)]
    boot_services: Vec<HttpUrl>,
    watchdog: Option<watchdog::RawWatchdog>,
    disk: Option<DiskConfig>,
    hold: Option<HoldConfig>,
}

impl RawConfig {
    fn parse(file: &Path, text: &str) -> Result<RawConfig, ConfigError> {
        toml::from_str(text).map_err(|error| ConfigError::Parse {
            file: file.to_owned(),
            line: line_of(text, error.span().map_or(0, |span| span.start)),
            message: error.message().to_owned(),
        })
    }
}

/// The section `[hold]` of a configuration. Reads no other file, so it works before the node has its key.
pub(crate) fn parse_hold(file: &Path, text: &str) -> Result<Option<HoldConfig>, ConfigError> {
    let raw = RawConfig::parse(file, text)?;
    epoch_source(file, raw.epoch, raw.epoch_file, raw.hold.as_ref())
        .map_err(|message| ConfigError::Invalid { file: file.to_owned(), message })?;
    Ok(raw.hold)
}

fn key_from_hex<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Key>, D::Error> {
    let text = Zeroizing::new(String::deserialize(from)?);
    text.parse().map(Some).map_err(serde::de::Error::custom)
}

impl Config {
    /// Reads and validates a configuration file. Also reads the key file and the kernel's boot id if needed.
    ///
    /// # Errors
    /// [`ConfigError`], which names the file, the line and the key where it can.
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        Config::parse(file, &read_bounded(file, "configuration")?, |named, what| {
            read_bounded(credential(named).as_deref().unwrap_or(named), what)
        })
    }

    /// Validates the text of a configuration file. `read` reads the other files that it refers to.
    ///
    /// # Errors
    /// [`ConfigError`], which names the file, the line and the key where it can.
    pub fn parse(
        file: &Path,
        text: &str,
        read: impl Fn(&Path, &'static str) -> Result<Zeroizing<String>, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let raw = RawConfig::parse(file, text)?;
        let invalid = |message: String| ConfigError::Invalid { file: file.to_owned(), message };
        let interval = raw.interval.unwrap_or(Millis(250));
        check(&raw.paths, interval).map_err(invalid)?;
        let no_paths = raw.boot_services.iter().try_for_each(HttpUrl::check_no_path);
        no_paths.map_err(|reason| invalid(format!("boot_services: {reason}")))?;
        if raw.boot_services.len() > MEMBERS_MAX {
            return Err(invalid(format!("boot_services: more than {MEMBERS_MAX} members; remove some")));
        }
        let watchdog =
            raw.watchdog.map(|section| section.check(&raw.paths, interval, raw.write_probe.is_some()));
        let watchdog = watchdog.transpose().map_err(invalid)?;
        raw.disk.iter().try_for_each(DiskConfig::check).map_err(invalid)?;
        let key_file = raw.key_file.clone().unwrap_or_else(|| file.to_owned());
        let key = match (raw.key, raw.key_file) {
            (Some(key), None) => key,
            (None, Some(path)) => parse_key(&path, &read(&path, "key file")?)?,
            (None, None) => return Err(invalid("no key: set key = \"...\" or key_file = \"...\"".into())),
            (Some(_), Some(_)) => return Err(invalid("both key and key_file are set; remove one".into())),
        };
        let epoch = epoch_source(file, raw.epoch, raw.epoch_file, raw.hold.as_ref()).map_err(invalid)?;
        let boot = match raw.boot_id {
            Some(text) => boot_id_of(&text),
            None => boot_id_of(&read(Path::new(KERNEL_BOOT_ID), KERNEL_BOOT_ID_NAME)?),
        };
        let (node, paths, write_probe) = (raw.node, raw.paths, raw.write_probe);
        Ok(Config {
            node,
            key,
            key_file,
            members_file: match file == Path::new(SYSTEM_FILE) {
                true => PathBuf::from("/var/lib/ha-agent/members"),
                false => file.with_extension("members"),
            },
            boot,
            epoch,
            interval,
            paths,
            write_probe,
            inventory: raw.inventory.unwrap_or(true),
            boot_services: raw.boot_services,
            watchdog,
            disk: raw.disk,
            hold: raw.hold,
        })
    }
}

fn epoch_source(
    file: &Path,
    epoch: Option<Epoch>,
    epoch_file: Option<PathBuf>,
    hold: Option<&HoldConfig>,
) -> Result<EpochSource, String> {
    let given = match (epoch, epoch_file) {
        (Some(_), Some(_)) => return Err("both epoch and epoch_file are set; remove one".into()),
        (epoch, epoch_file) => epoch.map(EpochSource::Fixed).or(epoch_file.map(EpochSource::File)),
    };
    match (given, hold.map(|it| EpochSource::File(it.epoch_file()))) {
        (Some(given), Some(held)) if given != held => {
            Err("with [hold], the holder sets the epoch; remove `epoch` and `epoch_file`, or [hold]".into())
        }
        (Some(source), _) | (None, Some(source)) => Ok(source),
        // Poll the holder's default epoch file, so that [hold] can be added while the agent runs.
        (None, None) if file == Path::new(SYSTEM_FILE) => {
            Ok(EpochSource::File(HoldConfig::default().epoch_file()))
        }
        (None, None) => Ok(EpochSource::Fixed(Epoch(0))),
    }
}

/// Returns systemd's copy of the key (`LoadCredential` in the unit); only root may read the original. This lets the unit and root's
/// `check` and `gasp` commands share one configuration.
fn credential(file: &Path) -> Option<PathBuf> {
    let copy = PathBuf::from(std::env::var_os("CREDENTIALS_DIRECTORY")?).join("key");
    (file == Path::new("/etc/ha-agent/key") && copy.exists()).then_some(copy)
}

pub(crate) fn kernel_boot() -> Result<BootId, ConfigError> {
    Ok(boot_id_of(&read_bounded(Path::new(KERNEL_BOOT_ID), KERNEL_BOOT_ID_NAME)?))
}

pub(crate) fn read_bounded(file: &Path, what: &'static str) -> Result<Zeroizing<String>, ConfigError> {
    let read = |file: &Path| {
        let mut text = Zeroizing::new(String::new());
        std::fs::File::open(file)?.take(FILE_MAX + 1).read_to_string(&mut text)?;
        if text.len() as u64 > FILE_MAX {
            return Err(std::io::Error::other(format!("the file is longer than {FILE_MAX} bytes")));
        }
        Ok(text)
    };
    read(file).map_err(|source| ConfigError::Read { what, file: file.to_owned(), source })
}

fn parse_key(file: &Path, text: &str) -> Result<Key, ConfigError> {
    text.trim().parse().map_err(|error: agent_protocol::key::BadKey| ConfigError::Invalid {
        file: file.to_owned(),
        message: error.to_string(),
    })
}

fn line_of(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

fn check(paths: &[PathConfig], interval: Millis) -> Result<(), String> {
    if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) {
        return Err(format!("interval {interval} is not between {INTERVAL_MIN} and {INTERVAL_MAX}"));
    }
    if !(1..=PATHS_MAX).contains(&paths.len()) {
        return Err(format!("{} paths; there must be 1 to {PATHS_MAX}", paths.len()));
    }
    let mut names = BTreeSet::new();
    for path in paths {
        let (name, count) = (&path.name, path.members.len());
        if !names.insert(name) {
            return Err(format!("two paths are called {name:?}; rename one"));
        }
        if !(1..=MEMBERS_MAX).contains(&count) {
            return Err(format!("path {name:?} has {count} members; there must be 1 to {MEMBERS_MAX}"));
        }
        let source = path.source();
        if let Some(member) = path.members.iter().find(|member| member.is_ipv4() != source.is_ipv4()) {
            return Err(format!(
                "path {name:?} cannot reach {member} from {source}: IPv4 and IPv6 are mixed; use one \
                 address family per path"
            ));
        }
    }
    Ok(())
}

/// Whether the text is safe to use as a value in open-iscsi's configuration.
pub(crate) fn is_word(text: &str) -> bool {
    (1..=223).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
node = "n1"
key = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
boot_id = "life one"

[[paths]]
name = "blue"
bind = "127.0.0.1:0"
members = ["127.0.0.1:7201", "127.0.0.2:7201"]

[write_probe]
file = "/srv/written"
mode = "age-of-file"
"#;

    fn read(text: &str) -> Result<Config, ConfigError> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("agent.toml");
        std::fs::write(&file, text).unwrap();
        Config::read(&file)
    }

    fn refused(text: &str) -> String {
        read(text).unwrap_err().to_string()
    }

    #[test]
    fn a_good_file_is_read_with_the_defaults() {
        let config = read(GOOD).unwrap();
        assert_eq!(config.node.as_str(), "n1");
        assert_eq!(config.interval, Millis(250));
        assert_eq!(config.epoch, EpochSource::Fixed(Epoch(0)));
        assert_eq!(config.boot, boot_id_of("life one"));
        assert_eq!(config.paths[0].members.len(), 2);
        assert!(!format!("{config:?}").contains("0c0d"));
    }

    #[test]
    fn an_unknown_key_is_refused_with_file_line_and_key() {
        for (after, key, line) in [("node = \"n1\"", "intervall", 3), ("name = \"blue\"", "bindd", 8)] {
            let error = refused(&GOOD.replace(after, &format!("{after}\n{key} = 1")));
            assert!(error.contains(&format!("agent.toml:{line}: unknown field `{key}`")), "{error}");
        }
    }

    #[test]
    fn a_wrong_key_is_refused_at_its_line_and_not_shown() {
        let error = refused(&GOOD.replace("000102", "zz0102"));
        assert!(error.contains("agent.toml:3: invalid key: use 64 hexadecimal digits"), "{error}");
        assert!(!error.contains("zz0102"), "{error}");
        let error = refused(&GOOD.replace("1e1f\"", "1e1f"));
        assert!(error.contains("agent.toml:3: ") && !error.contains("000102"), "{error}");
    }

    #[test]
    fn what_does_not_fit_together_is_refused_with_a_reason() {
        let cases = [
            ("boot_id = ", "epoch = 1\nepoch_file = \"/e\"\nboot_id = ", "both epoch and epoch_file"),
            ("boot_id = ", "key_file = \"/k\"\nboot_id = ", "both key and key_file"),
            ("boot_id = ", "interval = \"5ms\"\nboot_id = ", "interval 5ms is not between 10ms and 1m"),
            ("\"127.0.0.2:7201\"", "\"[::1]:7201\"", "IPv4 and IPv6 are mixed"),
            ("\"127.0.0.2:7201\"", "\"m2:7201\"", "invalid socket address syntax"),
            ("[\"127.0.0.1:7201\", \"127.0.0.2:7201\"]", "[]", "has 0 members"),
            ("age-of-file", "age", "unknown variant `age`"),
            ("boot_id = ", "boot_services = [\"http://m1/x\"]\nboot_id = ", "leave out the path"),
            (
                "[write_probe]",
                "[[paths]]\nname=\"blue\"\nmembers=[\"127.0.0.1:1\"]\n[write_probe]",
                "two paths",
            ),
        ];
        for (from, to, expected) in cases {
            let error = refused(&GOOD.replace(from, to));
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_holder_sets_the_epoch() {
        let held = |file: &str| EpochSource::File(file.into());
        let with = |top: &str, section: &str| format!("{top}\n{GOOD}\n[hold]\n{section}");
        assert_eq!(read(&with("", "")).unwrap().epoch, held("/run/ha/epoch"));
        assert_eq!(read(&with("epoch_file = '/r/epoch'", "run_dir = '/r'")).unwrap().epoch, held("/r/epoch"));
        assert_eq!(epoch_source(Path::new(SYSTEM_FILE), None, None, None), Ok(held("/run/ha/epoch")));
        for other in ["epoch = 1", "epoch_file = '/e'"] {
            assert!(refused(&with(other, "")).contains("the holder sets the epoch"));
        }
        assert!(refused(&with("", "units = ['nginx']")).contains("write its whole name"));
        assert!(refused(&with("", "paths = ['/']")).contains("is not a mount point"));
        for server in ["localhost", "http://localhost:80", "localhost:80/up", "a/b:80", "[::1]", "::1:80"] {
            let section = format!("check_servers = ['{server}']");
            assert!(refused(&with("", &section)).contains("is not a host and a port"), "{server}");
        }
    }

    #[test]
    fn the_key_may_be_in_a_file_of_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        std::fs::write(&file, format!("{}\n", "ab".repeat(32))).unwrap();
        let text = GOOD.lines().filter(|line| !line.starts_with("key =")).collect::<Vec<_>>().join("\n");
        let with = |file: &Path| text.replacen("boot_id", &format!("key_file = {file:?}\nboot_id"), 1);
        assert_eq!(read(&with(&file)).unwrap().key, "ab".repeat(32).parse().unwrap());
        assert!(refused(&with(&folder.path().join("none"))).contains("read key file"));
        assert!(refused(&text).contains("no key"));
    }
}
