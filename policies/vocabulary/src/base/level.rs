//! The cluster level: the version of the rules for applying the log (`docs/upgrading.md`).

mod rule;

pub use rule::LevelRule;

use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// A version of the rules of `apply` and of the allowed log entries. An unknown level fails to parse, and so does a log or snapshot
/// that has reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "u32", into = "u32")]
#[schema(value_type = u32)]
pub struct Level(u32);

impl Level {
    /// The initial cluster level of every log. A program that announces no level supports only this one.
    pub const FIRST: Level = Level(1);
    /// Isolation may be recorded as not provable; fencing devices are checked more strictly.
    pub const PROOFS: Level = Level(2);
    /// Held instances, shared volumes, members on nodes, planned moves.
    pub const SERVICES: Level = Level(3);
    /// Orders are bound to a boot and volumes to a WWID; strays hold a start back; a spare that is heard is not fenced.
    pub const INSPECTIONS: Level = Level(4);
    /// An approval records what it accepts; a fenced node can be released with its instance; holders say their version.
    pub const APPROVALS: Level = Level(5);
    /// The highest cluster level that this program supports.
    pub const NEWEST: Level = Level::APPROVALS;

    /// The highest level that both this program and a peer that announced `theirs` support.
    pub fn shared_with(theirs: u32) -> Level {
        Level(theirs).clamp(Level::FIRST, Level::NEWEST)
    }

    pub fn has(self, rule: LevelRule) -> bool {
        self >= rule.since()
    }

    pub fn is_first(&self) -> bool {
        *self == Level::FIRST
    }
}

impl Default for Level {
    fn default() -> Self {
        Level::FIRST
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cluster level {0} is not supported by this program (1 to {newest}); upgrade it", newest = Level::NEWEST)]
pub struct UnknownLevel(u32);

impl TryFrom<u32> for Level {
    type Error = UnknownLevel;
    fn try_from(number: u32) -> Result<Level, UnknownLevel> {
        let known = (Level::FIRST..=Level::NEWEST).contains(&Level(number));
        known.then_some(Level(number)).ok_or(UnknownLevel(number))
    }
}

impl From<Level> for u32 {
    fn from(level: Level) -> u32 {
        level.0
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_level_is_accepted_of_a_peer_and_refused_in_a_log() {
        let later = Level::NEWEST.0 + 1;
        assert_eq!(Level::shared_with(later), Level::NEWEST);
        assert_eq!(Level::shared_with(0), Level::FIRST);
        assert_eq!(Level::try_from(later), Err(UnknownLevel(later)));
    }
}
