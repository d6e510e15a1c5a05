//! The kinds of failure that the demo shows.
//!
//! Why it exists: each kind is a promise: what happens to the node, and what must hold afterwards in spite of it.
//! What it never does: it carries nothing out and judges nothing.

use crate::rack::{BehaviorChange, Fault, Path};
use policies::Millis;

/// How long a BMC takes to switch off where a kind needs time in the middle of a fence: 0.5 s, as quick as real boards
/// are. Less, and the leader may be through before it can be killed.
pub(crate) const OFF_DELAY: Millis = Millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// The node freezes: it is powered on, but does not respond.
    Hang,
    /// The node and its BMC lose power, so the power state cannot be read.
    PowerLoss,
    /// Both networks of a healthy node are cut: it looks dead but keeps writing.
    Partition,
    /// The node hangs, and the leader is killed right after it commits the decision to fence.
    LeaderDeath,
    /// The node is cut off, and its BMC reports "off" while it keeps writing.
    LyingBmc,
}

impl FailureKind {
    /// All, in the order in which they are shown.
    pub const ALL: [FailureKind; 5] = [
        FailureKind::Hang,
        FailureKind::PowerLoss,
        FailureKind::Partition,
        FailureKind::LeaderDeath,
        FailureKind::LyingBmc,
    ];

    /// A short name for tables.
    pub(crate) fn title(self) -> &'static str {
        match self {
            FailureKind::Hang => "hang",
            FailureKind::PowerLoss => "power loss with the BMC",
            FailureKind::Partition => "partition of a node",
            FailureKind::LeaderDeath => "leader killed meanwhile",
            FailureKind::LyingBmc => "lying BMC",
        }
    }

    /// Describes the failure for a first-time viewer.
    pub(crate) fn description(self) -> &'static str {
        match self {
            FailureKind::Hang => "a node freezes: it is powered on, but does not respond",
            FailureKind::PowerLoss => "a node and its BMC lose power, so the power state cannot be read",
            FailureKind::Partition => "both networks of a node are cut, but it keeps writing",
            FailureKind::LeaderDeath => {
                "a node hangs, and the leader is killed once it has decided to fence it"
            }
            FailureKind::LyingBmc => "a node is cut off, and its BMC reports \"off\" while it keeps writing",
        }
    }

    /// A name for a directory, as on the command line.
    pub(crate) fn word(self) -> &'static str {
        match self {
            FailureKind::Hang => "hang",
            FailureKind::PowerLoss => "power-loss",
            FailureKind::Partition => "partition",
            FailureKind::LeaderDeath => "leader-death",
            FailureKind::LyingBmc => "lying-bmc",
        }
    }

    /// The BMC misbehaviour that is set before the fault, if any.
    pub(crate) fn bmc_behavior(self) -> Option<BehaviorChange> {
        match self {
            FailureKind::Hang | FailureKind::PowerLoss | FailureKind::Partition => None,
            FailureKind::LeaderDeath => Some(BehaviorChange::OffDelay(OFF_DELAY)),
            FailureKind::LyingBmc => Some(BehaviorChange::Lying),
        }
    }

    pub(crate) fn fault(self) -> Fault {
        match self {
            FailureKind::Hang | FailureKind::LeaderDeath => Fault::Hang,
            FailureKind::PowerLoss => Fault::PowerLoss,
            FailureKind::Partition | FailureKind::LyingBmc => Fault::CutNic { path: Path::All },
        }
    }

    pub(crate) fn kills_leader(self) -> bool {
        match self {
            FailureKind::Hang | FailureKind::PowerLoss | FailureKind::Partition | FailureKind::LyingBmc => {
                false
            }
            FailureKind::LeaderDeath => true,
        }
    }

    /// Whether the old node goes on writing until somebody stops it.
    pub(crate) fn writes_on(self) -> bool {
        match self {
            FailureKind::Hang | FailureKind::PowerLoss | FailureKind::LeaderDeath => false,
            FailureKind::Partition | FailureKind::LyingBmc => true,
        }
    }
}
