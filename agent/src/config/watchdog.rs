//! The section `[watchdog]`: which watchdogs the agent feeds, and under which conditions.

use super::{MEMBERS_MAX, PathConfig};
use serde::Deserialize;
use std::fmt;
use std::path::PathBuf;
use vocabulary::Millis;

/// One in this many heartbeats requests a reply, on each path in turn. Lower: more redundant replies, and at 1, older members (which refuse
/// such requests) accept no heartbeat. Higher: the loss of a member is noticed later.
pub const REQUEST_REPLY_EVERY: u64 = 4;
/// Minimum reply requests per path within `heard_within`. Lower: a few lost datagrams reset a healthy node.
const REPLY_REQUESTS_MIN: u64 = 4;

/// The default if neither `device` nor `bmc` is set.
const DEVICE: &str = "/dev/watchdog";
/// Default timeout. Most watchdogs of servers and virtual machines support it, and it outlasts any stall of a healthy system.
const TIMEOUT: Millis = Millis::secs(10);
/// The default of `heard_within`, long enough to outlast a switch restart. Members keep replying during an election or a rolling upgrade.
const REPLY_WITHIN: Millis = Millis::secs(10);
/// The default of `write_within` if a write probe is configured.
const WRITE_WITHIN: Millis = Millis::secs(60);

/// Shortest timeout. The watchdog is fed four times per timeout, and half-second stalls are normal. The kernel counts in whole seconds.
const TIMEOUT_MIN: Millis = Millis::secs(2);
/// Upper limit for each duration in `[watchdog]`. Self-fencing after a longer time would be useless.
const LONGEST: Millis = Millis::secs(600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchdogConfig {
    pub device: Option<PathBuf>,
    /// The kernel device of this node's BMC, whose watchdog powers the node off.
    pub bmc: Option<PathBuf>,
    /// The watchdogs fire if they are not fed for this long. The kernel device may use a different value, which is logged on arming.
    pub timeout: Millis,
    /// The number of cluster members.
    pub members: usize,
    pub rules: FeedRules,
}

impl fmt::Display for WatchdogConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let devices = [&self.device, &self.bmc].into_iter().flatten();
        let devices: Vec<String> = devices.map(|device| device.display().to_string()).collect();
        let (FeedRules { quorum, reply_within, write_within }, of) = (self.rules, self.members);
        write!(
            f,
            "{} with timeout {}: fed while {quorum} of {of} members have answered",
            devices.join(", "),
            self.timeout
        )?;
        write!(f, " in the last {reply_within}")?;
        if let Some(write_within) = write_within {
            write!(f, " and a disk write succeeded in the last {write_within}")?;
        }
        write!(f, "; otherwise it fires within {}", bound(reply_within, self.timeout))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawWatchdog {
    device: Option<PathBuf>,
    bmc: Option<PathBuf>,
    timeout: Option<Millis>,
    heard_within: Option<Millis>,
    write_within: Option<Millis>,
    members: Option<usize>,
}

impl RawWatchdog {
    /// Validates the section against the rest of the configuration.
    pub(super) fn check(
        self,
        paths: &[PathConfig],
        interval: Millis,
        has_write_probe: bool,
    ) -> Result<WatchdogConfig, String> {
        // Count the members of the longest path, because a path may omit members outside its network. Overcounting only requires more
        // replies.
        let listed = paths.iter().map(|path| path.members.len()).max().unwrap_or(0);
        let members = self.members.unwrap_or(listed);
        if !(listed..=MEMBERS_MAX).contains(&members) {
            let wrong = "it must be at least the number of members on the longest path, and at most";
            return Err(format!("watchdog.members is {members}; {wrong} {MEMBERS_MAX}"));
        }
        let quorum = members / 2 + 1;
        let timeout = self.timeout.unwrap_or(TIMEOUT);
        if !(TIMEOUT_MIN..=LONGEST).contains(&timeout) || !timeout.0.is_multiple_of(1000) {
            return Err(format!(
                "watchdog.timeout {timeout} must be a whole number of seconds from {TIMEOUT_MIN} \
                 to {LONGEST}"
            ));
        }
        let reply_within = self.heard_within.unwrap_or(REPLY_WITHIN);
        let count = paths.len() as u64;
        let reply_within_min = Millis(interval.0 * REQUEST_REPLY_EVERY * REPLY_REQUESTS_MIN * count);
        if !(reply_within_min..=LONGEST).contains(&reply_within) {
            return Err(format!(
                "watchdog.heard_within {reply_within} is not between {reply_within_min} and {LONGEST}: it \
                 must cover {REPLY_REQUESTS_MIN} requests on each of {count} paths, and only one heartbeat in \
                 {REQUEST_REPLY_EVERY} (interval {interval}) requests a reply"
            ));
        }
        let write_within = match (self.write_within, has_write_probe) {
            (Some(_), false) => {
                return Err(
                    "watchdog.write_within needs a [write_probe]; add one or remove write_within".into()
                );
            }
            (None, false) => None,
            (within, true) => Some(within.unwrap_or(WRITE_WITHIN)),
        };
        if let Some(within) = write_within.filter(|within| !(Millis::secs(1)..=LONGEST).contains(within)) {
            return Err(format!("watchdog.write_within {within} is not between 1s and {LONGEST}"));
        }
        let device = match (self.device, &self.bmc) {
            (None, None) => Some(PathBuf::from(DEVICE)),
            (device, _) => device,
        };
        let rules = FeedRules { quorum, reply_within, write_within };
        Ok(WatchdogConfig { device, bmc: self.bmc, timeout, members, rules })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedRules {
    /// The number of members that must have replied.
    pub quorum: usize,
    /// A reply counts only while the heartbeat that it acknowledges is at most this old.
    pub reply_within: Millis,
    /// Maximum age of the last acknowledged disk write. Applies only after the first write. `None`: writes are ignored.
    pub write_within: Option<Millis>,
}

/// The longest time that a node keeps running after the last heartbeat that a quorum acknowledged.
pub fn bound(reply_within: Millis, timeout: Millis) -> Millis {
    Millis(reply_within.0.saturating_add(timeout.0.saturating_mul(2)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, ConfigError};
    use std::path::Path;

    const GOOD: &str = r#"
node = "n1"
key = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
boot_id = "life one"
paths = [
    { name = "blue", members = ["127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1"] },
    { name = "green", members = ["127.0.1.1:1", "127.0.1.2:1"] },
]
"#;

    fn read(section: &str) -> Result<WatchdogConfig, String> {
        let no_file = |file: &Path, what| {
            Err(ConfigError::Read {
                what,
                file: file.to_owned(),
                source: std::io::ErrorKind::NotFound.into(),
            })
        };
        let text = format!("{GOOD}{section}");
        let config =
            Config::parse(Path::new("agent.toml"), &text, no_file).map_err(|error| error.to_string())?;
        Ok(config.watchdog.unwrap())
    }

    #[test]
    fn an_empty_section_is_the_kernels_device_and_a_majority_of_the_longest_path() {
        let config = read("[watchdog]").unwrap();
        assert_eq!((config.device, config.bmc), (Some("/dev/watchdog".into()), None));
        assert_eq!((config.timeout, config.members), (Millis::secs(10), 3));
        let rules = FeedRules { quorum: 2, reply_within: Millis::secs(10), write_within: None };
        assert_eq!(config.rules, rules);
        let message =
            read("[watchdog]\nmembers = 5\nbmc = \"/dev/ipmi0\"\ntimeout = \"1m\"").unwrap().to_string();
        let expected = "/dev/ipmi0 with timeout 1m: fed while 3 of 5 members have answered in the last 10s; otherwise it fires within 130s";
        assert_eq!(message, expected);
    }

    #[test]
    fn disk_writes_count_where_they_are_probed() {
        let probe = "[write_probe]\nfile = \"/w\"\nmode = \"age-of-file\"\n[watchdog]\n";
        assert_eq!(read(probe).unwrap().rules.write_within, Some(Millis::secs(60)));
        let other = read(&format!("{probe}write_within = \"5s\"")).unwrap();
        assert_eq!(other.rules.write_within, Some(Millis::secs(5)));
    }

    #[test]
    fn what_does_not_fit_together_is_refused_with_a_reason() {
        for (line, expected) in [
            ("device = 1", "invalid type"),
            ("devise = \"/d\"", "unknown field `devise`"),
            ("members = 2", "watchdog.members is 2; it must be at least the number of members"),
            ("members = 17", "and at most 16"),
            ("timeout = \"1s\"", "watchdog.timeout 1s must be a whole number of seconds from 2s to 10m"),
            ("timeout = \"2500ms\"", "watchdog.timeout 2500ms must be"),
            ("timeout = \"11m\"", "watchdog.timeout 11m must be"),
            ("heard_within = \"7s\"", "watchdog.heard_within 7s is not between 8s and 10m"),
            ("write_within = \"5s\"", "watchdog.write_within needs a [write_probe]"),
        ] {
            let error = read(&format!("[watchdog]\n{line}")).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
