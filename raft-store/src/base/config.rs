//! The configuration of a member's store.
//!
//! Why it exists: every number that election, lease and time limits depend on is in one place, with the relations
//! between them checked once, before anything is opened.
//! What it never does: read files or environment variables. The supervisor parses; this crate only checks.

use policies::{Level, MemberId, Millis};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// The configuration for opening a member's store. Not `Debug`, because it holds private keys.
#[derive(Clone)]
pub struct Config {
    /// This member's private directory. Created if missing.
    pub dir: PathBuf,
    /// Our member id. It is written into the store when the store is first opened, and must not change afterwards.
    pub me: MemberId,
    /// Id of the cluster, 1 to 128 bytes. Sent in every hello; a peer with a different id is refused.
    pub cluster: String,
    /// Where to accept the traffic of other members. Port 0 takes a free one; see `Store::local_address`.
    pub listen: SocketAddr,
    /// Keys and certificates for the traffic between members.
    pub tls: MemberTls,
    pub timing: Timing,
    /// When to make snapshots and how much log to keep behind them.
    pub snapshots: SnapshotConfig,
    /// History older than this is dropped, a day at a time. Losing history never affects the cluster.
    pub history_keep: Millis,
    /// The kinds of provider that this member knows, which it announces in every handshake.
    pub provider_kinds: BTreeSet<String>,
}

/// Mutual TLS. Both sides must require a certificate from the cluster's CA. Each certificate carries its owner's DNS name
/// `member-<number>` as subject alternative name, and ours must match [`Config::me`].
#[derive(Clone)]
pub struct MemberTls {
    /// For accepted connections; must require a client certificate.
    pub server: Arc<rustls::ServerConfig>,
    /// For our own connections; must present our certificate.
    pub client: Arc<rustls::ClientConfig>,
}

/// The protocol between members has no pre-vote.
pub(crate) const PRE_VOTE: bool = false;

/// Election, lease and time limits.
///
/// With the defaults a silent leader is replaced 0.7 s to 1.0 s after its last heartbeat: followers first wait out its lease
/// (`election_max`), then a random time between `election_min` and `election_max`. A leader
/// whose process has ended is replaced after `election_min` (`succession.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The heartbeat interval. A lower value costs CPU; a higher one needs longer election timeouts.
    pub heartbeat: Millis,
    /// The shortest election timeout, after which a follower may campaign. It is also the usual length of the lease that a leader needs in
    /// order to act (R5).
    pub election_min: Millis,
    /// The longest election timeout. For this long after contact with the leader, a follower also refuses to vote for anyone else (openraft
    /// 0.10.2 `EngineConfig::new`, `Engine::handle_vote_req`).
    pub election_max: Millis,
    /// After this long a proposal or barrier returns "outcome unknown"; a proposal later while large entries are still arriving.
    pub propose_limit: Millis,
    /// After a restart the member joins no quorum for this long. That gives nodes time to echo the member's progress watermarks, which would
    /// reveal a rolled-back store.
    pub startup_grace: Millis,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            heartbeat: Millis(80),
            election_min: Millis(250),
            election_max: Millis(450),
            propose_limit: Millis(3000),
            startup_grace: Millis(0),
        }
    }
}

/// Compaction of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// A snapshot is made when this many entries have been committed since the last snapshot. A lower value writes the whole state more
    /// often; a higher one makes opening slower, since these entries are applied again.
    pub after_entries: u64,
    /// This many entries stay in the log behind a snapshot, so that a member that was away for a moment need not be
    /// sent the whole state.
    pub keep_entries: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        SnapshotConfig { after_entries: 5000, keep_entries: 1000 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadConfig {
    #[error("{what} is {found}, but must be {bound}: {reason}")]
    Timing {
        what: &'static str,
        found: Millis,
        bound: String,
        /// What would break if the bound were ignored.
        reason: &'static str,
    },
    #[error("the cluster id must have 1 to {CLUSTER_BYTES_MAX} bytes, but has {found}")]
    Cluster {
        /// The cluster id's length in bytes.
        found: usize,
    },
}

/// Maximum length of a cluster id. It fits in a hello frame with room to spare.
pub(crate) const CLUSTER_BYTES_MAX: usize = 128;

impl Config {
    /// Validates the configuration without any I/O.
    ///
    /// # Errors
    /// The first relation that does not hold.
    pub fn validate(&self) -> Result<(), BadConfig> {
        self.settings().validate()
    }

    /// Returns the machine-independent settings.
    pub(crate) fn settings(&self) -> StoreSettings {
        let (me, cluster) = (self.me, self.cluster.clone());
        StoreSettings {
            me,
            cluster,
            timing: self.timing,
            snapshots: self.snapshots,
            supports: Level::NEWEST,
            provider_kinds: self.provider_kinds.clone(),
        }
    }
}

/// The part of the configuration that applies in every environment.
#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// See [`Config::me`].
    pub me: MemberId,
    /// See [`Config::cluster`].
    pub cluster: String,
    /// See [`Config::timing`].
    pub timing: Timing,
    /// See [`Config::snapshots`].
    pub snapshots: SnapshotConfig,
    /// The highest cluster level that this member announces.
    pub supports: Level,
    /// See [`Config::provider_kinds`].
    pub provider_kinds: BTreeSet<String>,
}

impl StoreSettings {
    pub(crate) fn validate(&self) -> Result<(), BadConfig> {
        if !(1..=CLUSTER_BYTES_MAX).contains(&self.cluster.len()) {
            return Err(BadConfig::Cluster { found: self.cluster.len() });
        }
        self.timing.validate()
    }
}

impl Timing {
    /// The lease that a leader asks a distant voter for, and the longest that a voter grants. It is limited to twice the usual one, because a successor must wait for it.
    pub(crate) fn long_lease(&self) -> Millis {
        self.election_max.min(Millis(self.election_min.0.saturating_mul(2)))
    }

    /// Checks the relations between the times.
    ///
    /// # Errors
    /// The first relation that does not hold.
    pub fn validate(&self) -> Result<(), BadConfig> {
        let at_least = |what, found: Millis, least: Millis, reason| {
            if found >= least {
                return Ok(());
            }
            Err(BadConfig::Timing { what, found, bound: format!("at least {least}"), reason })
        };
        at_least(
            "heartbeat",
            self.heartbeat,
            Millis(2),
            "some timers are half a heartbeat, in whole milliseconds",
        )?;
        at_least(
            "election_min",
            self.election_min,
            Millis(self.heartbeat.0.saturating_mul(3)),
            "a lease must outlive one lost heartbeat, and older releases send one only every 1.5 intervals",
        )?;
        at_least(
            "election_max",
            self.election_max,
            Millis(self.election_min.0.saturating_add(self.heartbeat.0)),
            "election timeouts are random between election_min and election_max; equal timeouts \
             split every vote",
        )?;
        at_least(
            "propose_limit",
            self.propose_limit,
            Millis(self.election_max.0.saturating_mul(2)),
            "a proposal must be able to survive an election",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_hold_and_each_broken_relation_is_named() {
        let good = Timing::default();
        assert_eq!(good.validate(), Ok(()));
        let broken = [
            ("heartbeat", Timing { heartbeat: Millis(1), ..good }),
            ("election_min", Timing { election_min: Millis(239), ..good }),
            ("election_max", Timing { election_max: good.election_min, ..good }),
            ("propose_limit", Timing { propose_limit: Millis(899), ..good }),
        ];
        for (name, timing) in broken {
            let error = timing.validate().unwrap_err();
            assert!(error.to_string().starts_with(name), "{error}");
        }
    }
}
