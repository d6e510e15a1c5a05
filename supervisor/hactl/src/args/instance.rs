//! The verbs about instances.

use super::{Force, Wait, Watch, Yes};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum InstanceVerb {
    /// List instances and where they run.
    #[command(after_help = "Example:\n  hactl instance list -o wide")]
    List(Watch),
    /// Show an instance's details.
    #[command(after_help = "Example:\n  hactl instance show web --watch")]
    Show {
        /// Instance name.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Fence an instance's node, even if healthy, and move to a spare.
    #[command(
        after_help = "Example:\n  hactl instance evacuate web --reason 'fan failing in node-3'\n  hactl instance evacuate web --reason drill --yes web --wait=5m || page-somebody"
    )]
    Evacuate {
        /// Instance name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        wait: Wait,
    },
    /// Snapshot an instance's volumes while it runs.
    ///
    /// Each snapshot (`ha-bN`) is crash-consistent, but volumes are not captured at the same instant. The policy key
    /// backups.kept sets how many are kept.
    #[command(
        after_help = "Example:\n  hactl instance backup web --reason 'before the upgrade' --wait\n  hactl instance backup web --reason nightly --wait=10m || page-somebody"
    )]
    Backup {
        /// Instance name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop protecting an instance.
    ///
    /// It keeps running with its volumes and ports, and its node stays cordoned until `node uncordon`. To stop it too, first
    /// cordon its spares and fence its node.
    #[command(
        after_help = "Example:\n  hactl instance delete web --reason 'moved to the cloud'\n  hactl instance delete web --reason 'moved to the cloud' --yes web"
    )]
    Delete {
        /// Instance name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        force: Force,
    },
}
