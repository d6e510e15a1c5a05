//! The configuration of one member (`config.toml`) and the paths of the files in its directory.
//!
//! It holds only what differs between members; nodes, instances and policies are in the replicated state. It contains no secrets, reads
//! no clock, and rejects unknown keys.
//!
//! The first paragraph of the comment of each key, and of each file in [`Home`], is its description in `docs/reference/configuration.md`.

mod console;

pub use console::Console;

use ha_api::base::address::host_port;
use ha_api::base::document::{self, DocumentError};
use ha_api::base::files::{self, FileError};
use policies::{MemberId, Millis};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read this member's configuration")]
    File(#[source] FileError),
    #[error("cannot read this member's configuration")]
    Document(#[source] DocumentError),
    #[error("{file}: {key}: {reason}")]
    Value {
        file: String,
        /// The configuration key, with its TOML table.
        key: &'static str,
        reason: String,
    },
}

/// The files of a member's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    dir: PathBuf,
}

impl Home {
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Home { dir: dir.into() }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The keys above.
    pub fn config(&self) -> PathBuf {
        self.dir.join("config.toml")
    }

    /// The certificate of the cluster's CA.
    pub fn ca_cert(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// The CA's key, which issues and renews certificates; present only where `init`, `restore` or `rotate-ca` last ran. Keep an offline copy.
    pub fn ca_key(&self) -> PathBuf {
        self.dir.join("ca.key")
    }

    /// The member's certificate.
    pub fn member_cert(&self) -> PathBuf {
        self.dir.join("member.pem")
    }

    /// Its key.
    pub fn member_key(&self) -> PathBuf {
        self.dir.join("member.key")
    }

    /// The member's certificate from a new CA; present only during `rotate-ca`.
    pub fn next_member_cert(&self) -> PathBuf {
        self.dir.join("member-next.pem")
    }

    /// Its key.
    pub fn next_member_key(&self) -> PathBuf {
        self.dir.join("member-next.key")
    }

    /// A certificate chain that browsers trust, for the web console; optional.
    pub fn console_cert(&self) -> PathBuf {
        self.dir.join("console.pem")
    }

    /// The console's certificate if there is no `console.pem`; the member obtains it from the CA automatically.
    pub fn issued_console_cert(&self) -> PathBuf {
        self.dir.join("console-issued.pem")
    }

    /// The key of `console.pem`.
    pub fn console_key(&self) -> PathBuf {
        self.dir.join("console.key")
    }

    /// Certificate of the first operator, `admin` (PEM).
    pub fn admin_cert(&self) -> PathBuf {
        self.dir.join("admin.pem")
    }

    /// Its key.
    pub fn admin_key(&self) -> PathBuf {
        self.dir.join("admin.key")
    }

    /// Encrypts passwords, keys and tokens before they enter the log; the same on every member. `rotate-ca` adds a key; keep the earlier ones.
    pub fn seal_key(&self) -> PathBuf {
        self.dir.join("seal.key")
    }

    /// Hashes of the tokens that only this member accepts; optional, and reloaded when it changes.
    pub fn tokens(&self) -> PathBuf {
        self.dir.join("tokens.toml")
    }

    /// The URL of this member's own webhook; optional.
    pub fn webhook(&self) -> PathBuf {
        self.dir.join("webhook.url")
    }

    /// The last known addresses of host names, for a start while the name server is down; it may be deleted.
    pub fn names(&self) -> PathBuf {
        self.dir.join("names.json")
    }

    /// The `hactl` context of the first operator.
    pub fn hactl(&self) -> PathBuf {
        self.dir.join("hactl.toml")
    }

    /// A marker file that allows one bootstrap of a new cluster: written by `init`, removed after the bootstrap.
    ///
    /// A member that has lost its store has no marker, so it cannot come back as an empty cluster with the old name.
    pub fn bootstrap_marker(&self) -> PathBuf {
        self.dir.join("founding")
    }

    /// Directory of the flight record; it may be deleted while the member is stopped.
    pub fn flight(&self) -> PathBuf {
        self.dir.join("flight")
    }

    /// Directory of the programs of `exec` providers; optional, and the same on every member.
    pub fn providers(&self) -> PathBuf {
        self.dir.join("providers")
    }

    /// Directory of the replicated log, the snapshots and the history.
    pub fn store(&self) -> PathBuf {
        self.dir.join("store")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub cluster: Cluster,
    pub member: Member,
    #[serde(default)]
    pub raft: Raft,
    #[serde(default)]
    pub history: History,
    #[serde(default)]
    pub flight: Flight,
    #[serde(default)]
    pub api: Api,
    #[serde(default)]
    pub console: Console,
    #[serde(default)]
    pub log: Log,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// Human-readable name.
    pub name: String,
    /// Random. It keeps out members of other clusters, and encrypted secrets are bound to it.
    pub id: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Never reused for a member with a different store.
    pub id: u64,
    /// The member's failure domain (a site, a room, a rack). Policies may require verdicts from several domains.
    #[serde(default = "default_domain")]
    pub domain: String,
    /// `host:port` where other members reach it (TCP, mutual TLS).
    pub member_addr: String,
    /// `host:port` where operators and members reach its HTTPS API.
    pub api_addr: String,
    /// `host:port` where agents send heartbeats (UDP) and the nodes' holder processes fetch their orders (TCP).
    pub heartbeat_addr: String,
    /// Listen address for other members, if not `member_addr`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_listen: Option<SocketAddr>,
    /// Listen address of the API, if not `api_addr`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_listen: Option<SocketAddr>,
    /// Listen address for heartbeats, if not `heartbeat_addr`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_listen: Option<SocketAddr>,
    /// Listen address for booting nodes (plain HTTP); without it there is no boot service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_listen: Option<SocketAddr>,
}

fn default_domain() -> String {
    "default".to_owned()
}

/// Raft timing. Must be the same on every member, or the lease that permits a leader to act (R5) is not safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    /// The leader's heartbeat interval.
    ///
    /// Lower: more packets; higher: later detection of a dead leader. The default is 80 ms because a new
    /// leader has to act within 1.5 s.
    pub heartbeat: Millis,
    /// Minimum election timeout; at least 3 times `heartbeat`.
    ///
    /// Below 3 heartbeats, one lost packet triggers an election.
    pub election_min: Millis,
    /// Maximum election timeout; at least 1.5 times `election_min`.
    ///
    /// The spread keeps two members from starting an election at once.
    pub election_max: Millis,
}

impl Default for Raft {
    fn default() -> Self {
        Raft { heartbeat: Millis(80), election_min: Millis(250), election_max: Millis(450) }
    }
}

/// The searchable history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct History {
    /// How long events are kept, in whole days.
    ///
    /// 90 d is enough for a quarterly report.
    pub keep: Millis,
}

impl Default for History {
    fn default() -> Self {
        History { keep: Millis(90 * 86_400_000) }
    }
}

/// The flight record: what this member observed, for `hactl policy replay`. The age limit and the size limit both drop whole days.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Flight {
    /// How long the flight record is kept, in whole days.
    ///
    /// 30 d covers a monthly cycle of backups, maintenance and incidents.
    pub keep: Millis,
    /// Its maximum size; the oldest days are deleted first.
    ///
    /// 10,000 nodes with ten records a day each fill a third of 1 GiB in 30 days.
    pub bytes_max: u64,
}

impl Default for Flight {
    fn default() -> Self {
        Flight { keep: Millis(30 * 86_400_000), bytes_max: 1 << 30 }
    }
}

/// Limits of the HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Api {
    /// Maximum open connections.
    ///
    /// Further ones wait in the kernel. Dashboards, Prometheus and a team of operators need tens; each
    /// costs about 60 kB, so 512 take 30 MB at worst.
    pub connections_max: usize,
    /// Largest body of `apply`.
    ///
    /// 16 MiB fits an inventory of some thousand nodes in one `apply`.
    pub body_bytes_max: usize,
    /// Time limit for a TLS handshake, a request's headers, and a connection's first authenticated request.
    ///
    /// Higher: idle unauthenticated peers occupy connections.
    pub header_time_max: Millis,
    /// Time limit for a response, except for event streams; at least twice `raft.election_max`. `apply` and reading a cloud get 60 s more.
    pub request_time_max: Millis,
}

impl Default for Api {
    fn default() -> Self {
        Api {
            connections_max: 512,
            body_bytes_max: 16 << 20,
            header_time_max: Millis::secs(5),
            request_time_max: Millis::secs(10),
        }
    }
}

/// What is written to standard error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// Level, or levels by module: `info`, `warn,supervisor=debug`. The `HA_LOG` environment variable overrides it.
    ///
    /// openraft is off because it logs an ERROR ten times a second while a member is down; the store logs what an operator needs to know.
    pub filter: String,
    /// `text` or `json`.
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Self {
        Log { filter: "info,openraft=off".to_owned(), format: LogFormat::Text }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// One human-readable line per event.
    Text,
    /// One JSON object per line.
    Json,
}

impl Config {
    /// Reads and checks the configuration of a member's directory.
    ///
    /// # Errors
    /// [`ConfigError`], naming file, line and key.
    pub fn load(home: &Home) -> Result<Config, ConfigError> {
        let path = home.config();
        let text = files::read_text(&path).map_err(ConfigError::File)?;
        Config::parse(&path.display().to_string(), &text)
    }

    pub fn parse(file: &str, text: &str) -> Result<Config, ConfigError> {
        let config: Config = document::read(file, text).map_err(ConfigError::Document)?;
        config.validate().map_err(|(key, reason)| ConfigError::Value {
            file: file.to_owned(),
            key,
            reason,
        })?;
        Ok(config)
    }

    pub fn me(&self) -> MemberId {
        MemberId(self.member.id)
    }

    /// Checks the relations between values. The error is the key and a message.
    fn validate(&self) -> Result<(), (&'static str, String)> {
        let must =
            |holds: bool, key, reason: &str| if holds { Ok(()) } else { Err((key, reason.to_owned())) };
        must(
            (1..=63).contains(&self.cluster.name.chars().count()),
            "cluster.name",
            "must be 1 to 63 characters long",
        )?;
        must(
            is_cluster_id(&self.cluster.id),
            "cluster.id",
            "must be the 32 hexadecimal digits that `init` wrote",
        )?;
        self.member.validate()?;
        self.console.validate()?;
        let raft = &self.raft;
        must(raft.heartbeat.0 >= 10, "raft.heartbeat", "must be at least 10ms")?;
        must(raft.election_max.0 <= 60_000, "raft.election_max", "must be at most 1m")?;
        must(
            raft.election_min.0 >= raft.heartbeat.0.saturating_mul(3),
            "raft.election_min",
            "must be at least three times raft.heartbeat, or one lost packet triggers an election",
        )?;
        must(
            2 * raft.election_max.0 >= raft.election_min.0.saturating_mul(3),
            "raft.election_max",
            "must be at least 1.5 times raft.election_min, or members start elections at the same time",
        )?;
        must(
            self.history.keep.0 >= 86_400_000,
            "history.keep",
            "must be at least 1d, because data expires in whole days",
        )?;
        must(
            self.flight.keep.0 >= 86_400_000,
            "flight.keep",
            "must be at least 1d, because data expires in whole days",
        )?;
        must(
            self.flight.bytes_max >= 16 << 20,
            "flight.bytes_max",
            "must be at least 16777216 (16 MiB), because the store writes 512 kB at a time",
        )?;
        let api = &self.api;
        must((1..=65_536).contains(&api.connections_max), "api.connections_max", "must be 1 to 65536")?;
        must(
            (4096..=64 << 20).contains(&api.body_bytes_max),
            "api.body_bytes_max",
            "must be 4096 to 67108864 bytes",
        )?;
        must(api.header_time_max.0 >= 100, "api.header_time_max", "must be at least 100ms")?;
        must(
            api.request_time_max.0 >= 2 * raft.election_max.0,
            "api.request_time_max",
            "must be at least twice raft.election_max, or requests fail during each election",
        )
    }
}

impl Member {
    fn validate(&self) -> Result<(), (&'static str, String)> {
        if self.id == 0 {
            return Err(("member.id", "must be 1 or more".to_owned()));
        }
        if !(1..=63).contains(&self.domain.len()) {
            return Err(("member.domain", "must be 1 to 63 bytes long".to_owned()));
        }
        self.member_socket()?;
        self.api_socket()?;
        self.heartbeat_socket()?;
        let member = host_port(&self.member_addr);
        if member.is_some() && member == host_port(&self.api_addr) {
            return Err(("member.api_addr", "must differ from member.member_addr".to_owned()));
        }
        Ok(())
    }

    /// Where to listen for other members.
    ///
    /// # Errors
    /// The key and a message, if there is no usable listen address.
    pub fn member_socket(&self) -> Result<SocketAddr, (&'static str, String)> {
        listen_at(self.member_listen, &self.member_addr, "member.member_addr", "member_listen")
    }

    /// Where to listen for the API.
    ///
    /// # Errors
    /// The key and a message, if there is no usable listen address.
    pub fn api_socket(&self) -> Result<SocketAddr, (&'static str, String)> {
        listen_at(self.api_listen, &self.api_addr, "member.api_addr", "api_listen")
    }

    /// Where to listen for heartbeats.
    ///
    /// # Errors
    /// The key and a message, if there is no usable listen address.
    pub fn heartbeat_socket(&self) -> Result<SocketAddr, (&'static str, String)> {
        listen_at(self.heartbeat_listen, &self.heartbeat_addr, "member.heartbeat_addr", "heartbeat_listen")
    }
}

fn listen_at(
    listen: Option<SocketAddr>,
    addr: &str,
    key: &'static str,
    listen_key: &str,
) -> Result<SocketAddr, (&'static str, String)> {
    let Some((host, port)) = host_port(addr) else {
        return Err((key, format!("{addr:?} is not host:port")));
    };
    match (listen, host.parse::<IpAddr>()) {
        (Some(listen), _) => Ok(listen),
        (None, Ok(ip)) => Ok(SocketAddr::new(ip, port)),
        (None, Err(_)) => {
            Err((key, format!("is a host name, so set member.{listen_key} to the ip:port to listen on")))
        }
    }
}

fn is_cluster_id(id: &str) -> bool {
    id.len() == 32 && id.bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "[cluster]\nname = \"demo\"\nid = \"00112233445566778899aabbccddeeff\"\n[member]\nid = 1\n\
        member_addr = \"127.0.0.1:7101\"\napi_addr = \"127.0.0.1:7201\"\nheartbeat_addr = \"127.0.0.1:7301\"\n";

    fn refused(text: &str) -> String {
        let error = Config::parse("config.toml", text).unwrap_err();
        match std::error::Error::source(&error) {
            Some(source) => format!("{error}: {source}"),
            None => error.to_string(),
        }
    }

    #[test]
    fn the_shortest_configuration_has_the_defaults() {
        let config = Config::parse("config.toml", GOOD).unwrap();
        assert_eq!(config.raft, Raft::default());
        assert_eq!(config.api, Api::default());
        assert_eq!(config.me(), MemberId(1));
        assert_eq!(config.member.api_socket().unwrap().to_string(), "127.0.0.1:7201");
    }

    #[test]
    fn each_relation_names_its_key() {
        for (more, key) in [
            ("[raft]\nheartbeat = \"200ms\"\n", "raft.election_min"),
            ("[raft]\nelection_max = \"310ms\"\n", "raft.election_max"),
            ("[raft]\nheartbeat = \"1ms\"\n", "raft.heartbeat"),
            ("[history]\nkeep = \"1h\"\n", "history.keep"),
            ("[flight]\nkeep = \"1h\"\n", "flight.keep"),
            ("[flight]\nbytes_max = 1\n", "flight.bytes_max"),
            ("[console]\nurl = \"http://ha\"\n", "console.url"),
            ("[console]\nothers = [\"https://ha/path\"]\n", "console.others"),
            ("[api]\nconnections_max = 0\n", "api.connections_max"),
            ("[api]\nbody_bytes_max = 1\n", "api.body_bytes_max"),
            ("[api]\nheader_time_max = \"1ms\"\n", "api.header_time_max"),
            ("[api]\nrequest_time_max = \"800ms\"\n", "api.request_time_max"),
        ] {
            let error_text = refused(&format!("{GOOD}{more}"));
            assert!(error_text.starts_with(&format!("config.toml: {key}: ")), "{error_text}");
        }
        assert!(refused(&GOOD.replace("id = 1", "id = 0")).contains("member.id"));
        assert!(refused(&GOOD.replace("ff\"", "\"")).contains("cluster.id"));
        assert!(refused(&GOOD.replace("7201", "7101")).contains("member.api_addr"));
    }

    #[test]
    fn a_mistyped_key_is_named_with_its_line() {
        let error_text = refused(&format!("{GOOD}[api]\nconections_max = 3\n"));
        assert!(error_text.contains("config.toml:10: unknown field `conections_max`"), "{error_text}");
        assert!(error_text.ends_with("did you mean `connections_max`?"), "{error_text}");
    }

    #[test]
    fn a_name_needs_an_address_to_listen_on() {
        let named = GOOD.replace("127.0.0.1:7101", "ha1.example:7101");
        assert!(refused(&named).contains("member_listen"));
        let config = Config::parse("c", &format!("{named}member_listen = \"0.0.0.0:7101\"\n")).unwrap();
        assert_eq!(config.member.member_socket().unwrap().to_string(), "0.0.0.0:7101");
    }

    #[test]
    fn host_and_port_are_split() {
        assert_eq!(host_port("[::1]:80"), Some(("::1", 80)));
        assert_eq!(host_port("a.b:1"), Some(("a.b", 1)));
        for bad in ["", "a", "a:", ":1", "a:0", "a:65536", "::1:80", "[::1:80", "a b:1"] {
            assert_eq!(host_port(bad), None, "{bad}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_address_is_split_or_refused(text in "\\PC{0,40}") {
            if let Some((host, port)) = host_port(&text) {
                assert!(!host.is_empty() && port > 0);
            }
        }
    }
}
