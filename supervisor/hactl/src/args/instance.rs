//! The verbs about instances.

use super::{Force, NodeConsole, Wait, Watch, Yes};
use clap::{Args, Subcommand};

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
    /// Shut an instance's operating system down. It stays off and does not fail over.
    #[command(after_help = "Example:\n  hactl instance shutdown web --reason 'not needed this week' --wait")]
    Shutdown(PowerOrder),
    /// Start an instance that was shut down.
    ///
    /// It is protected again after the policy's takeover.start_deadline, and fails over then if it has not come up.
    #[command(after_help = "Example:\n  hactl instance start web --reason 'needed again' --wait")]
    Start {
        /// Instance name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Shut an instance down, wait until it is off, and start it.
    ///
    /// If this command is interrupted, the instance stays off until `instance start`.
    #[command(after_help = "Example:\n  hactl instance reboot web --reason 'new kernel' --yes web")]
    Reboot(PowerOrder),
    /// Send an NMI to crash an instance's kernel and get a dump.
    #[command(after_help = "Example:\n  hactl instance nmi web --reason 'hangs, need a dump'")]
    Nmi(PowerOrder),
    /// Show an instance's serial console, or attach to it.
    #[command(after_help = "Example:\n  hactl instance console web --once\n  hactl instance console web -i")]
    Console(NodeConsole),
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

#[derive(Debug, Args)]
pub(crate) struct PowerOrder {
    /// Instance name.
    pub(crate) name: String,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) yes: Yes,
    #[command(flatten)]
    pub(crate) wait: Wait,
}
