//! Names of volume snapshots: `ha-fN` for failover N, `ha-bN` for backup N.
//!
//! Why it exists: providers delete our old snapshots and must never mistake someone else's for ours, and names are passed to programs
//! on the command line. The name also shows whether the volume may have been in use.
//! What it never does: accept a name that is not exactly of this form.

use crate::base::primitives::{BackupId, PlanId};
use crate::schema_as;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The prefix of all our snapshot names. The kind and the number follow.
const PREFIX: &str = "ha-";

/// The name of a snapshot that the cluster took. Within a kind, later snapshots have greater numbers. Numbers are not reused, so a name
/// is unique per volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum SnapshotName {
    /// `ha-fN`: the volume's content after all writers were cut off, before failover N attached it to the spare.
    Failover(PlanId),
    /// `ha-bN`: a crash-consistent snapshot for backup N, taken while the volume may have been in use.
    Backup(BackupId),
}

schema_as!(SnapshotName, String);

impl SnapshotName {
    /// Returns the oldest snapshots in `ours` to delete so that at most `keep` snapshots of this kind remain. `self` counts toward `keep`
    /// and is never returned. Failover and backup snapshots are counted separately.
    pub fn surplus(self, keep: u32, ours: &BTreeSet<SnapshotName>) -> Vec<SnapshotName> {
        let kind = std::mem::discriminant(&self);
        let is_other = |name: &SnapshotName| *name != self && std::mem::discriminant(name) == kind;
        let others: Vec<SnapshotName> = ours.iter().copied().filter(is_other).collect();
        let retained = usize::try_from(keep).unwrap_or(usize::MAX).saturating_sub(1);
        let surplus = others.len().saturating_sub(retained);
        others.into_iter().take(surplus).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid snapshot name: expected {PREFIX}fN (failover N) or {PREFIX}bN (backup N)")]
pub struct BadSnapshotName {
    text: String,
}

impl FromStr for SnapshotName {
    type Err = BadSnapshotName;
    fn from_str(text: &str) -> Result<Self, BadSnapshotName> {
        let read = || {
            let (kind, number) = text.strip_prefix(PREFIX)?.split_at_checked(1)?;
            let number = number.parse().ok()?;
            match kind {
                "f" => Some(SnapshotName::Failover(PlanId(number))),
                "b" => Some(SnapshotName::Backup(BackupId(number))),
                _ => None,
            }
        };
        // Accept only the canonical form: no sign, no leading zero.
        let name = read().filter(|name| name.to_string() == text);
        name.ok_or_else(|| BadSnapshotName { text: text.chars().take(80).collect() })
    }
}

impl TryFrom<String> for SnapshotName {
    type Error = BadSnapshotName;
    fn try_from(text: String) -> Result<Self, BadSnapshotName> {
        text.parse()
    }
}

impl From<SnapshotName> for String {
    fn from(name: SnapshotName) -> String {
        name.to_string()
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotName::Failover(plan) => write!(f, "{PREFIX}{plan}"),
            SnapshotName::Backup(backup) => write!(f, "{PREFIX}{backup}"),
        }
    }
}

impl fmt::Debug for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_are_names_and_later_ones_are_greater() {
        let name = SnapshotName::Failover(PlanId(12));
        assert_eq!(name.to_string(), "ha-f12");
        assert_eq!("ha-f12".parse(), Ok(name));
        assert_eq!("ha-b12".parse(), Ok(SnapshotName::Backup(BackupId(12))));
        assert!(SnapshotName::Failover(PlanId(9)) < name, "by number, not by letter");
        for bad in [
            "",
            "ha-",
            "ha-f",
            "ha-b",
            "ha-x1",
            "ha-\u{e4}1",
            "ha-f012",
            "ha-ff1",
            "ha-bb1",
            "ha-f+1",
            "ha-f-1",
            "ha-f1 ",
            "HA-f1",
            "f1",
            "ha-f1/..",
            "ha-f99999999999999999999",
        ] {
            assert!(bad.parse::<SnapshotName>().is_err(), "{bad}");
        }
        let read = serde_json::from_str::<SnapshotName>("\"nightly\"").unwrap_err().to_string();
        assert!(read.contains("nightly") && read.contains("ha-fN"), "{read}");
    }

    #[test]
    fn backups_and_failovers_do_not_push_each_other_out() {
        let names = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<BTreeSet<_>>();
        let there = names(&["ha-f3", "ha-f9", "ha-b4", "ha-b5", "ha-b20"]);
        let surplus = |name: &str, keep| name.parse::<SnapshotName>().unwrap().surplus(keep, &there);
        assert_eq!(surplus("ha-b20", 1), ["ha-b4".parse().unwrap(), "ha-b5".parse().unwrap()]);
        assert_eq!(surplus("ha-f9", 1), ["ha-f3".parse().unwrap()]);
        assert_eq!(surplus("ha-f9", 5), []);
        assert_eq!(surplus("ha-b20", 3), []);
    }
}
