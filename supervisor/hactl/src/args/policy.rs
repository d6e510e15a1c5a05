//! Arguments of `hactl policy`.

use super::{Force, Watch, parse_duration};
use clap::Subcommand;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyVerb {
    /// List policies.
    #[command(after_help = "Example:\n  hactl policy list")]
    List(Watch),
    /// Print a policy in the format that `policy set -f` reads.
    #[command(
        after_help = "Example:\n  hactl policy get quick > quick.toml\n  hactl policy get quick --watch"
    )]
    Get {
        /// Policy name.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show which policy applies to an instance, and why.
    #[command(after_help = "Example:\n  hactl policy effective web")]
    Effective {
        /// Instance name.
        instance: String,
    },
    /// Check a policy file, or the active policies.
    ///
    /// A file is checked offline for unknown keys, bad values and contradictions. Without a file, lists what the active
    /// policies need and providers cannot do, and exits with 1 if there is anything.
    #[command(after_help = "Example:\n  hactl policy lint mine.toml\n  hactl policy lint")]
    Lint {
        /// The file; `-` is standard input.
        file: Option<PathBuf>,
    },
    /// Open a policy in $VISUAL or $EDITOR and apply your changes.
    ///
    /// Refused if someone else changed the policy in the meantime.
    #[command(after_help = "Example:\n  hactl policy edit quick --reason 'the new switches settle faster'")]
    Edit {
        /// Policy name.
        name: String,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
    },
    /// Show who changed a policy, when and why.
    ///
    /// Newest first. Also works for deleted policies.
    #[command(
        after_help = "Example:\n  hactl policy history quick\n  hactl policy history quick -o json | jq '.[0].changes'"
    )]
    History {
        /// Policy name.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Restore an earlier version of a policy.
    #[command(
        after_help = "Example:\n  hactl policy rollback quick --reason 'two false alarms since'\n  hactl policy rollback quick --to i4711 --reason 'as it was in May'"
    )]
    Rollback {
        /// Policy name; may be a deleted one.
        name: String,
        /// Version from `policy history` (default: the previous one).
        #[arg(long, value_name = "VERSION")]
        to: Option<policies::LogIndex>,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
    },
    /// Delete an unused policy; `policy rollback` restores it.
    #[command(after_help = "Example:\n  hactl policy delete mine --reason 'nobody uses it'")]
    Delete {
        /// Policy name.
        name: String,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
        /// Only if it is still at this version (`policy list` shows it).
        #[arg(long, value_name = "VERSION")]
        check: Option<policies::LogIndex>,
    },
    /// Preview a policy change without applying it.
    ///
    /// Exits with 0 if nothing would change, 1 if something would, and 255 on error.
    #[command(
        after_help = "Example:\n  hactl policy plan quick detection.members_min=2 spares.differs_in=rack\n  hactl policy plan mine -f mine.toml"
    )]
    Plan {
        /// Policy name.
        name: String,
        /// section.key=value
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        changes: Vec<String>,
        /// Read the whole policy from a file.
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
    /// Test a policy against recorded history.
    ///
    /// Replays what the members observed, with the active policies and with the candidate. Exits with 0 if both act alike, 1
    /// if they differ, and 255 on error.
    #[command(
        after_help = "Example:\n  hactl policy replay mine.toml --since 30d\n  hactl policy replay mine.toml --name quick --since 7d -o json"
    )]
    Replay {
        /// Candidate policy file; `-` is standard input.
        file: PathBuf,
        /// The policy that it would replace (default: the one that `policy get` named in the file, else cautious).
        #[arg(long)]
        name: Option<policies::PolicyId>,
        /// How far back to start, e.g. 12h, 30d.
        #[arg(long, value_parser = parse_duration, default_value = "30d")]
        since: Duration,
        /// Assumed failover duration, e.g. 90s (default: this cluster's median).
        #[arg(long, value_parser = parse_duration)]
        failover_takes: Option<Duration>,
    },
    /// Create a policy, change its keys, or replace it from a file.
    #[command(
        after_help = "Example:\n  hactl policy set quick detection.suspect_after=1s brakes.fences_in_flight_max=1 --reason 'INC-4711'\n  hactl policy set mine -f mine.toml --reason 'for the database'"
    )]
    Set {
        /// Policy name.
        name: String,
        /// section.key=value
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        changes: Vec<String>,
        /// Read the whole policy from a file.
        #[arg(short, long)]
        file: Option<PathBuf>,
        /// Only if it is still at this version (`policy list` shows it).
        #[arg(long, value_name = "VERSION")]
        check: Option<policies::LogIndex>,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
    },
}
