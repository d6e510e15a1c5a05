//! Arguments of `hactl instance`.

use super::{Force, NodeConsole, PowerOn, PowerOrder, Wait, Watch, WriteOptions, Yes};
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
    /// Describe a service; its node starts it.
    ///
    /// The node mounts the volumes, adds the addresses and starts the units. After a failure, a spare does. Both must have joined
    /// with --allow-unit and --allow-path for them.
    #[command(
        after_help = "Example:\n  hactl instance add web --node node-1 --address 192.0.2.50/24 --unit nginx.service\n  hactl instance add orders --node node-2 --volume nas/orders --mount orders:/srv/orders --unit postgresql@15-main.service --check postgresql:5432"
    )]
    Add(Box<InstanceAdd>),
    /// Change single keys of an instance.
    #[command(
        after_help = "Example:\n  hactl instance set web units=php-fpm.service,nginx.service check=tcp:443\n  hactl instance set web addresses.1.gateway=192.0.2.1 labels.old- --dry-run"
    )]
    Set(InstanceSet),
    /// Stop an instance cleanly and start it on a spare.
    ///
    /// An instance with addresses, mounts or units is stopped, and its node becomes a spare; the node is fenced only if that
    /// fails. With any other instance the node is shut down and fenced, which you must confirm.
    #[command(
        after_help = "Example:\n  hactl instance move orders --reason 'kernel update' --wait\n  hactl instance move orders --to node-2 --reason rehearsal"
    )]
    Move(InstanceMove),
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
    /// None is failed over while it waits for its turn. Instances that were shut down on purpose stay off without --stopped.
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
    /// Compare an instance's local disk with its copy, while it runs.
    ///
    /// With --wait, exits with 1 if they differ.
    #[command(
        after_help = "Example:\n  hactl instance verify-disk web --reason 'after a rescue' --wait=4h\n  hactl instance verify-disk web --repair --reason 'they differed'"
    )]
    VerifyDisk {
        /// Instance name.
        name: String,
        /// First overwrite the copy where it differs from the local disk.
        #[arg(long)]
        repair: bool,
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
    /// Stop an instance. It stays stopped and does not fail over.
    ///
    /// An instance with addresses, mounts or units is stopped, and its node stays on. With any other, the node is shut down.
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
    /// Delete an instance; a service that the cluster started is stopped.
    ///
    /// An instance without addresses, mounts or units keeps running with its volumes and ports; to stop it too, first cordon its
    /// spares and fence its node. The node stays cordoned until `node uncordon`.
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
pub(crate) struct InstanceAdd {
    /// Instance name.
    pub(crate) name: policies::InstanceId,
    /// The node that runs it first.
    #[arg(long)]
    pub(crate) node: policies::NodeId,
    /// A volume; may be repeated.
    #[arg(long, value_name = "PROVIDER/VOLUME")]
    pub(crate) volume: Vec<String>,
    /// Where a volume is mounted; may be repeated. Append ,type=TYPE ,partition=N or ,options=A,B if needed.
    #[arg(long, value_name = "VOLUME:PATH")]
    pub(crate) mount: Vec<String>,
    /// An address that moves with it; may be repeated. Append ,link=NAME ,vlan=N or ,gateway=IP if needed.
    #[arg(long, value_name = "CIDR")]
    pub(crate) address: Vec<String>,
    /// A systemd unit, with its suffix; may be repeated.
    #[arg(long)]
    pub(crate) unit: Vec<String>,
    /// How to tell that it answers: tcp:PORT, postgresql:PORT, a URL, or a one-shot unit.
    #[arg(long)]
    pub(crate) check: Option<String>,
    /// Its policy (default: the one that applies to it).
    #[arg(long)]
    pub(crate) policy: Option<String>,
    /// A label; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) label: Vec<String>,
    #[command(flatten)]
    pub(crate) writing: WriteOptions,
}

#[derive(Debug, Args)]
pub(crate) struct InstanceSet {
    /// Instance name.
    pub(crate) name: String,
    /// KEY=VALUE sets a key of the instance's document, KEY- removes it. Lists count from 1. `volumes`, `mounts`, `addresses`,
    /// `units` and `check` also take what `instance add` takes, with commas between items.
    #[arg(required = true, value_name = "KEY=VALUE")]
    pub(crate) changes: Vec<String>,
    #[command(flatten)]
    pub(crate) writing: WriteOptions,
}

#[derive(Debug, Args)]
pub(crate) struct InstanceMove {
    /// Instance name.
    pub(crate) name: String,
    /// The spare (default: the one that a failover would take).
    #[arg(long, value_name = "NODE")]
    pub(crate) to: Option<policies::NodeId>,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) yes: Yes,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct ColdStart {
    /// Instance names.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Vec<String>,
    /// Every instance whose node is off.
    #[arg(long)]
    pub(crate) all: bool,
    /// Also start instances that were stopped with `instance shutdown`.
    #[arg(long)]
    pub(crate) stopped: bool,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    /// Pause between two nodes, to spare the power supply and the boot service.
    #[arg(long, value_name = "TIME", value_parser = super::parse_duration, default_value = "2s")]
    pub(crate) pause: Duration,
    /// How long a group may take to come up; later groups are then not started.
    #[arg(long, value_name = "TIME", value_parser = super::parse_duration, default_value = "10m")]
    pub(crate) boot_time: Duration,
    /// Print the order and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}
