//! The verbs about instances.

use super::{Force, NodeConsole, PowerOn, PowerOrder, Wait, Watch, Yes};
use clap::{Args, Subcommand};
use std::time::Duration;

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
    /// Power on the nodes of instances that are off, e.g. after a power cut.
    ///
    /// Instances start in the order of their label `start-order` (a number; default 0), and each group waits for the one before.
    /// Their nodes are in maintenance until they are up, so that none is failed over meanwhile.
    #[command(
        after_help = "Example:\n  hactl instance cold-start --all --reason 'mains are back'\n  hactl instance cold-start db web --reason 'PDU replaced' --dry-run"
    )]
    ColdStart(ColdStart),
    /// After a restore or recovery, record that an instance runs on another node.
    ///
    /// Touches no server. The node on record becomes a cordoned spare.
    #[command(
        after_help = "Example:\n  hactl instance adopt web --node node-4 --reason 'logged in and saw it'"
    )]
    Adopt {
        /// Instance name.
        name: String,
        /// The node that runs it.
        #[arg(long)]
        node: String,
        /// How you know; recorded in the event log.
        #[arg(long)]
        reason: String,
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
    /// Start an instance from a backup. Later writes are lost.
    ///
    /// Fences the instance's node and puts all its volumes, and the copy of its local disk, back to the backup. It starts on a
    /// spare; the old node's own disk stays as it is while the node is quarantined.
    #[command(
        after_help = "Example:\n  hactl instance restore web b12 --reason 'the upgrade failed' --wait\n  hactl instance restore web b12 --in-place --reason 'no spare left'"
    )]
    Restore {
        /// Instance name.
        name: String,
        /// One of the backups in `hactl instance show`.
        backup: String,
        /// Start it on the same node instead of a spare. This overwrites a protected local disk.
        #[arg(long)]
        in_place: bool,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        wait: Wait,
    },
    /// Shut an instance's operating system down. It stays off and does not fail over.
    #[command(after_help = "Example:\n  hactl instance shutdown web --reason 'not needed this week' --wait")]
    Shutdown(PowerOrder),
    /// Start an instance that was shut down.
    ///
    /// It is protected again once it is up. It fails over if that takes longer than the policy's takeover.start_deadline.
    #[command(after_help = "Example:\n  hactl instance start web --reason 'needed again' --wait")]
    Start(PowerOn),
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
pub(crate) struct ColdStart {
    /// Instance names.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Vec<String>,
    /// Every instance whose node is off.
    #[arg(long)]
    pub(crate) all: bool,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    /// Pause between two nodes, to spare the power supply and the boot service.
    #[arg(long, value_name = "TIME", value_parser = super::length, default_value = "2s")]
    pub(crate) pause: Duration,
    /// How long a group may take to come up; later groups are then not started.
    #[arg(long, value_name = "TIME", value_parser = super::length, default_value = "10m")]
    pub(crate) boot_time: Duration,
    /// Print the order and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}
