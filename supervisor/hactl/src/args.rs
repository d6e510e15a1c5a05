//! The subcommands of `hactl`, with their arguments and help texts.

pub(crate) mod complete;
mod debug;
mod instance;
mod inventory;
mod node;
mod openstack;
mod order;
mod policy;
#[cfg(test)]
pub(crate) mod schema;
mod tenant;
pub(crate) mod until;
mod user;
mod webhook;

pub(crate) use debug::{BundleArgs, DebugVerb};
pub(crate) use instance::{ColdStart, InstanceAdd, InstanceMove, InstanceSet, InstanceVerb};
pub(crate) use inventory::{ExportArgs, ImportArgs, NodeSet, WriteOptions};
pub(crate) use node::{
    NodeAdd, NodeDelete, NodeOfferDisk, NodeRelease, OnOff, PowerOn, PowerOrder, PowerVerb,
};
pub(crate) use openstack::OpenstackVerb;
pub(crate) use order::OrderVerb;
pub(crate) use policy::PolicyVerb;
pub(crate) use tenant::TenantOptions;
pub(crate) use user::{UserAdd, UserVerb};
pub(crate) use webhook::WebhookVerb;

use clap::{Args, Parser, Subcommand, ValueEnum};
use policies::{BootDevice, Mac};
use std::path::PathBuf;
use std::time::Duration;

/// Exit codes, as documented in `--help`.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  refused, not found, stuck or cancelled; or a check found something
     (status, coverage, node check, policy lint/plan/replay, openstack drift)
  2  invalid arguments or input file; nothing was changed
  3  cluster unreachable; nothing was changed
  4  no quorum; nothing was changed, and any data shown is stale
  5  outcome unknown, or --wait timed out; check before you retry
  6  not authenticated or not permitted
  255  any error of policy plan, policy replay or openstack drift

As an OpenStack tenant, limited to your own instances:
  hactl --os-cloud shop instance list

Environment:
  OS_CLIENT_CONFIG_FILE  path of clouds.yaml
  NO_COLOR               turns colours off";

/// Help heading that separates global options from a subcommand's own.
const GLOBAL: &str = "Global options";

/// Inspect and control a bare-metal failover cluster. Start with `hactl status`.
#[derive(Debug, Parser)]
#[command(name = "hactl", version, arg_required_else_help = true, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    /// File with the cluster's addresses and your credentials (default: /etc/ha/hactl.toml, else /var/lib/ha/hactl.toml).
    #[arg(
        long,
        global = true, help_heading = GLOBAL,
        env = "HACTL_CONFIG",
        value_name = "FILE",
        default_value = default_context(),
        hide_default_value = true
    )]
    pub(crate) context: PathBuf,
    /// Use this context of the file instead of the current one.
    #[arg(long, global = true, help_heading = GLOBAL, env = "HACTL_CLUSTER", value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    #[command(flatten)]
    pub(crate) tenant: TenantOptions,
    /// Output format; `wide` adds columns and never wraps.
    #[arg(short, long, global = true, help_heading = GLOBAL, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// How long to wait for the cluster to answer.
    #[arg(long, global = true, help_heading = GLOBAL, value_parser = parse_duration, default_value = "10s")]
    pub(crate) timeout: Duration,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Wide,
    Json,
    Yaml,
}

/// The `--watch` option.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Watch {
    /// Keep running and show every change.
    #[arg(long, short)]
    pub(crate) watch: bool,
}

/// The `--wait` option.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Wait {
    /// Wait until it is done (default: 10m), with progress on standard error. Exits with 1 if it is stuck, refused or
    /// cancelled, and with 5 on timeout.
    #[arg(
        long,
        value_name = "TIME",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "10m",
        value_parser = parse_duration
    )]
    pub(crate) wait: Option<Duration>,
}

/// The `--yes` option, which confirms a dangerous command.
#[derive(Clone, Debug, Args)]
pub(crate) struct Yes {
    /// Confirm without a prompt: give the node's serial number if it has one on record, otherwise the name.
    #[arg(long, value_name = "NAME-OR-SERIAL")]
    pub(crate) yes: Option<String>,
}

/// The `--force` option, which allows a loss of coverage.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Force {
    /// Proceed even if an instance or a failure domain loses its protection. This is logged.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show what is protected, what is wrong and what to do.
    #[command(after_help = "Example:\n  hactl status --watch\n  hactl status --check")]
    Status {
        #[command(flatten)]
        watch: Watch,
        /// Act as a monitoring plug-in: exit with 0 (OK), 1 (warning), 2 (critical) or 3 (unknown).
        #[arg(long, conflicts_with = "watch")]
        check: bool,
    },
    /// Open a live full-screen view; `q` quits.
    #[command(after_help = "Example:\n  hactl watch\n  hactl watch --cluster lab")]
    Watch,
    /// Sign in to the web console: print a link that works once, and open it on a desktop.
    #[command(after_help = "Example:\n  hactl console\n  hactl console --print")]
    Console {
        /// Only print the link.
        #[arg(long)]
        print: bool,
    },
    /// Create or update providers, nodes, instances and policies.
    ///
    /// The file is applied completely or not at all. Each document replaces its object, so keys that it omits are removed.
    #[command(
        after_help = "Example:\n  hactl apply -f inventory.toml\n  hactl apply -f inventory.yaml --dry-run\n  generate-inventory | hactl apply -f -"
    )]
    Apply {
        /// TOML, YAML or JSON with the lists `provider`, `node`, `instance`, `policy`; `-` is standard input.
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        writing: WriteOptions,
    },
    /// Print the inventory in a format that `apply` accepts: TOML, or YAML or JSON with -o.
    Export(ExportArgs),
    /// Add or update nodes from a spreadsheet (CSV) or an Ansible inventory.
    Import(ImportArgs),
    /// Manage physical servers.
    #[command(subcommand)]
    Node(NodeVerb),
    /// Manage instances, the workloads that fail over.
    #[command(subcommand)]
    Instance(InstanceVerb),
    /// Manage standby servers.
    #[command(subcommand)]
    Spare(SpareVerb),
    /// Manage storage, network and boot back ends.
    #[command(subcommand)]
    Provider(ProviderVerb),
    /// Import from an OpenStack cloud, or compare with it.
    #[command(subcommand)]
    Openstack(OpenstackVerb),
    /// List, approve or cancel failovers.
    #[command(subcommand)]
    Failover(FailoverVerb),
    /// List or cancel orders that have not begun.
    #[command(subcommand)]
    Order(OrderVerb),
    /// Manage who may use the cluster.
    #[command(subcommand)]
    User(UserVerb),
    /// Post failovers and problems to Slack, Teams, Google Chat, Alertmanager or another HTTP receiver.
    #[command(subcommand)]
    Webhook(WebhookVerb),
    /// Save the inventory, policies and placements in an encrypted file.
    ///
    /// `ha-supervisord restore` needs the file and a copy of the members' seal.key. Keep that copy elsewhere.
    #[command(
        after_help = "Example:\n  hactl backup prod.backup\n  hactl backup /var/lib/ha-backup --keep 30"
    )]
    Backup {
        /// A file, or a directory in which to create one with the time in its name.
        path: PathBuf,
        /// In a directory, delete all but this many backups.
        #[arg(long, value_name = "COUNT")]
        keep: Option<std::num::NonZeroUsize>,
    },
    /// Compare the cluster's records with power, heartbeats and volumes.
    ///
    /// Run it after a restore or recovery, before you arm the cluster. Exits with 1 if anything differs.
    #[command(after_help = "Example:\n  hactl verify")]
    Verify,
    /// List recent actions on BMCs, storage, switches and clouds, newest first.
    #[command(after_help = "Example:\n  hactl operations --watch\n  hactl operations --limit 200 -o wide")]
    Operations {
        /// Maximum number of operations.
        #[arg(long, default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        watch: Watch,
    },
    /// Explain why the cluster acted, or what it is waiting for.
    #[command(
        after_help = "Example:\n  hactl explain node-3 --watch\n  hactl explain instance/web\n  hactl explain f1234"
    )]
    Explain {
        /// A node, an instance or a failover.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Power off and isolate a node.
    ///
    /// Cuts its power, volumes and network, even if it is healthy. Its instance moves to a spare.
    #[command(
        after_help = "Example:\n  hactl fence node-3 --reason 'smoke in rack 4' --wait\n  hactl fence node-3 --reason drill --yes node-3"
    )]
    Fence {
        /// Node name.
        node: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        wait: Wait,
    },
    /// Confirm manually that a node being fenced is off.
    ///
    /// Only do this if you have checked it yourself. If the node is still running, its volumes can be corrupted.
    #[command(after_help = "Example:\n  hactl confirm-off node-3 --reason 'cable pulled, INC-4711'")]
    ConfirmOff {
        /// Node name.
        node: String,
        /// How you checked; recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
    },
    /// Turn automatic failover on.
    #[command(after_help = "Example:\n  hactl arm --reason 'inventory checked'")]
    Arm {
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        /// After a restore or recovery, arm although `hactl verify` finds differences. This is logged.
        #[arg(long)]
        force: bool,
    },
    /// Turn automatic failover off; running failovers continue.
    #[command(
        after_help = "Example:\n  hactl disarm --until 06:00 --reason 'work on the core switch'\n  hactl disarm --reason 'investigating INC-4711'"
    )]
    Disarm {
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        /// Re-arm automatically: 2h, 06:00 or 2026-11-26T06:00 (local time unless an offset is given).
        #[arg(long, value_name = "TIME", value_parser = until::from_now)]
        until: Option<policies::Wall>,
    },
    /// Show which failures the spares can cover.
    ///
    /// Lists each instance's spare, and whether losing a rack, PDU or switch would cause an outage. Exits with 1 if anything
    /// is not covered.
    #[command(after_help = "Example:\n  hactl coverage\n  hactl coverage --losing rack/r2")]
    Coverage {
        /// Show what happens if this failure domain (KIND/NAME) is lost.
        #[arg(long, value_name = "DOMAIN")]
        losing: Option<String>,
    },
    /// Manage the supervisors that form the cluster.
    #[command(subcommand)]
    Member(MemberVerb),
    /// Manage failover policies.
    #[command(subcommand)]
    Policy(PolicyVerb),
    /// Show the event log, oldest first.
    #[command(
        after_help = "Example:\n  hactl events --about node/node-3 --since 2h\n  hactl events --follow -o json"
    )]
    Events {
        /// Keep printing new events.
        #[arg(long, short = 'F')]
        follow: bool,
        /// Filter by node/NAME, instance/NAME, failover/ID, policy/NAME or member/mID.
        #[arg(long)]
        about: Option<String>,
        /// Only events newer than this, e.g. 30m, 2h, 7d.
        #[arg(long, value_parser = parse_duration)]
        since: Option<Duration>,
        /// Maximum number of events; the newest are shown.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// List or switch the clusters in the context file.
    #[command(subcommand)]
    Context(ContextVerb),
    /// Collect data for troubleshooting.
    #[command(subcommand)]
    Debug(DebugVerb),
    /// Print a shell completion script.
    ///
    /// It completes commands, options, and the names of nodes, instances and other objects.
    #[command(after_help = "Example:\n  hactl completion bash > /etc/bash_completion.d/hactl")]
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages to a directory.
    #[command(after_help = "Example:\n  hactl man /usr/local/share/man/man1")]
    Man {
        /// The directory; it must exist.
        dir: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeVerb {
    /// Add a server, and print the command that sets up its agent.
    ///
    /// The cluster first logs in to the BMC and reads its GUID. Nothing is added if that fails.
    #[command(
        after_help = "Example:\n  hactl node add db-1 --address 10.0.1.11 --bmc 10.0.9.11 --user ha --instance orders\n  hactl node add spare-1 --address 10.0.1.13 --bmc 10.0.9.13 --user ha --password-file bmc.pw"
    )]
    Add(Box<NodeAdd>),
    /// Print a new one-time command that sets up a node's agent or replaces its key.
    #[command(after_help = "Example:\n  hactl node join-code db-1 --ttl 10m")]
    JoinCode {
        /// Node name.
        name: String,
        /// How long the code is valid; at most 24h.
        #[arg(long, value_name = "TIME", default_value_t = crate::session::node::join_code::TTL)]
        ttl: policies::Millis,
    },
    /// List nodes.
    #[command(
        after_help = "Example:\n  hactl node list --watch\n  hactl node list -o json | jq '.[] | select(.state_name == \"spare\")'"
    )]
    List(Watch),
    /// Show a node's details, without secrets.
    #[command(after_help = "Example:\n  hactl node show node-3")]
    Show {
        /// Node name.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Change or remove individual keys of a node.
    Set(NodeSet),
    /// Rename a node; its instance keeps running.
    ///
    /// Its agent needs no change. Change the name in your inventory files too.
    #[command(after_help = "Example:\n  hactl node rename node-3 db-1")]
    Rename {
        /// Node name.
        name: String,
        /// Its new name.
        #[arg(value_name = "NEW")]
        to: policies::NodeId,
        /// Reason, recorded in the event log.
        #[arg(long, default_value = "new name")]
        reason: String,
    },
    /// Test a node's fence devices without switching power.
    ///
    /// Says how to fix each problem, and exits with 1 if there is one.
    #[command(after_help = "Example:\n  hactl node check node-3")]
    Check {
        /// Node name.
        name: String,
    },
    /// Stop using a node as a failover target.
    #[command(after_help = "Example:\n  hactl node cordon node-3\n  hactl node cordon node-3 --force")]
    Cordon {
        /// Node name.
        name: String,
        #[command(flatten)]
        force: Force,
    },
    /// Allow a node as a failover target again.
    #[command(after_help = "Example:\n  hactl node uncordon node-3")]
    Uncordon {
        /// Node name.
        name: String,
    },
    /// Suspend (`on`) or resume (`off`) automatic fencing of a node.
    #[command(
        after_help = "Example:\n  hactl node maintenance on node-3 --until 2h --reason 'new DIMMs'\n  hactl node maintenance off node-3"
    )]
    Maintenance {
        /// Start or end maintenance.
        switch: OnOff,
        /// Node name.
        name: String,
        /// Reason; required for `on`.
        #[arg(long, required_if_eq("switch", "on"))]
        reason: Option<String>,
        /// End automatically: 2h, 06:00 or 2026-11-26T06:00 (local time unless an offset is given).
        #[arg(long, value_name = "TIME", value_parser = until::from_now)]
        until: Option<policies::Wall>,
        #[command(flatten)]
        force: Force,
    },
    /// Remove a spare from the inventory.
    ///
    /// Only spares can be deleted. To delete a quarantined node, cordon it, release it, then delete it.
    #[command(
        after_help = "Example:\n  hactl node delete node-3 --reason 'sent back, RMA-4711'\n  hactl node delete node-3 --reason scrapped --yes node-3 --force"
    )]
    Delete(NodeDelete),
    /// Cordon a node and move its instance cleanly to a spare.
    ///
    /// An instance with addresses, mounts or units is stopped, and the node stays on. With any other, the node is asked to shut
    /// down, and then fenced.
    #[command(
        after_help = "Example:\n  hactl node drain node-3 --reason 'new DIMMs' --wait\n  hactl node drain node-3 --reason 'new DIMMs' --shutdown 10m --yes node-3"
    )]
    Drain {
        /// Node name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        /// Time allowed to stop or shut down, e.g. 10m (default: the policy's takeover.shutdown_deadline).
        #[arg(long, value_name = "TIME")]
        shutdown: Option<policies::Millis>,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        force: Force,
        #[command(flatten)]
        wait: Wait,
    },
    /// Return a quarantined node to the spares.
    ///
    /// An OpenStack node is cleaned first, which erases its disks.
    #[command(
        after_help = "Example:\n  hactl node release node-3 --reason 'disk replaced, memory tested' --wait"
    )]
    Release(NodeRelease),
    /// Show or attach to a node's serial console.
    Console(NodeConsole),
    /// Read or switch a node's power.
    #[command(subcommand)]
    Power(PowerVerb),
    /// Crash a node's kernel with an NMI to get a dump.
    ///
    /// The kernel must be set up to write one. The node's instance fails over.
    #[command(
        after_help = "Example:\n  hactl node nmi node-3 --reason 'hangs, we want the dump' --wait\n  hactl node nmi node-3 --reason 'hangs' --yes node-3"
    )]
    Nmi(PowerOrder),
    /// Read the local disk of a quarantined node over the network.
    ///
    /// Powers the node on without starting its system. It serves the disk read-only over NBD (port 10809), to one host,
    /// until `node power off` or `node release`.
    #[command(
        after_help = "Example:\n  hactl node offer-disk node-3 --to 192.0.2.7 --reason 'recover the last orders' --wait"
    )]
    OfferDisk(NodeOfferDisk),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SpareVerb {
    /// List spares and the instances they can take over.
    #[command(after_help = "Example:\n  hactl spare list --watch\n  hactl spare list -o wide")]
    List(Watch),
    /// Add a spare (like `node add --no-agent --no-check`).
    #[command(
        after_help = "Example:\n  hactl spare add node-9 --bmc 10.1.0.9 --user ha --password-file node-9.pw --domain rack=r2 --port rack/sw1/9\n  pass bmc/node-9 | hactl spare add node-9 --bmc 10.1.0.9:7623 --user ha --password-file - --cipher-suite 3"
    )]
    Add(Box<NewNode>),
    /// Test that a spare boots.
    ///
    /// Powers it on, waits for its agent or a probe reply, and powers it off. Always waits; exits with 1 unless it passes.
    #[command(after_help = "Example:\n  hactl spare drill node-9")]
    Drill {
        /// Spare name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long, default_value = "routine test")]
        reason: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a spare from the inventory (same as `node delete`).
    #[command(
        after_help = "Example:\n  hactl spare remove node-9 --reason 'sent back, RMA-4711' --yes node-9"
    )]
    Remove(NodeDelete),
    /// Return a quarantined node to the spares (same as `node release`).
    #[command(after_help = "Example:\n  hactl spare release node-9 --reason 'disk replaced' --wait")]
    Release(NodeRelease),
}

#[derive(Debug, Args)]
pub(crate) struct NewNode {
    /// Node name; a deleted node's name can be reused.
    pub(crate) name: String,
    /// BMC address (default port: 623).
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) bmc: String,
    /// BMC user name.
    #[arg(long)]
    pub(crate) user: String,
    /// File with the BMC password on its first line; `-` is standard input (default: prompt).
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// IPMI cipher suite: 17, or 3 for old BMCs.
    #[arg(long, value_name = "NUMBER", default_value_t = 17)]
    pub(crate) cipher_suite: u8,
    /// Failure domain, e.g. rack=r2; may be repeated.
    #[arg(long, value_name = "KIND=NAME")]
    pub(crate) domain: Vec<String>,
    /// A label; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) label: Vec<String>,
    /// Switch port, in the order of an instance's networks; may be repeated.
    #[arg(long, value_name = "PROVIDER/PORT")]
    pub(crate) port: Vec<String>,
    /// iSCSI initiator name.
    #[arg(long, value_name = "IQN")]
    pub(crate) initiator: Option<String>,
    /// MAC address for network boot; may be repeated.
    #[arg(long, value_name = "MAC")]
    pub(crate) boot_mac: Vec<Mac>,
    /// Boot device to set at each power-on: pxe, pxe-uefi, disk, disk-uefi.
    #[arg(long, value_name = "DEVICE")]
    pub(crate) boot_device: Option<BootDevice>,
    /// The server's own address, probed by ping and on TCP port 22.
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<std::net::IpAddr>,
    /// TCP address to probe, e.g. its SSH port.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) probe_tcp: Option<String>,
    /// Chassis serial number; you must then type it to fence or remove the node.
    #[arg(long)]
    pub(crate) serial: Option<String>,
    /// The GUID that its BMC must report before any power-off.
    #[arg(long)]
    pub(crate) guid: Option<String>,
    /// The member that runs on this server.
    #[arg(long, value_name = "ID")]
    pub(crate) member: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderVerb {
    /// List providers and how many nodes and instances use them.
    #[command(after_help = "Example:\n  hactl provider list")]
    List(Watch),
    /// Delete an unused provider.
    #[command(after_help = "Example:\n  hactl provider delete old-array --reason 'emptied, INC-4711'")]
    Delete {
        /// Provider name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum FailoverVerb {
    /// List failovers, newest first.
    #[command(after_help = "Example:\n  hactl failover list --watch -o json")]
    List(Watch),
    /// Show a failover's phases, steps and proof of fencing.
    #[command(after_help = "Example:\n  hactl failover show f1234 --watch")]
    Show {
        /// Failover id, e.g. f1234.
        id: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Approve a pending failover (acting.mode = approval).
    #[command(after_help = "Example:\n  hactl failover approve web --reason 'confirmed on site' --wait")]
    Approve {
        /// Instance to move; a failover has no id until it starts.
        instance: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Cancel a failover that has not taken any action yet.
    #[command(after_help = "Example:\n  hactl failover cancel f1234 --reason 'it is only rebooting'")]
    Cancel {
        /// Failover id, e.g. f1234.
        id: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
    },
    /// Let a stuck failover go on after you have done its failing step by hand.
    ///
    /// The cluster cannot verify this. After a confirmed revoke or port closure, the old node must be off and stay off.
    #[command(after_help = "Example:\n  hactl failover confirm f1234 --reason 'attached it on the array'")]
    Confirm {
        /// Failover id, e.g. f1234.
        id: String,
        /// The step, as `hactl failover show` lists it (default: the only failing one).
        step: Option<policies::LogIndex>,
        /// How you know; recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
    },
    /// End a failover that cannot finish.
    ///
    /// Nothing is undone. The node that has the instance is quarantined and powered off, and the instance is stopped.
    /// `hactl instance start` then begins a new failover.
    #[command(after_help = "Example:\n  hactl failover abort f1234 --reason 'the array is gone' --yes f1234")]
    Abort {
        /// Failover id, e.g. f1234.
        id: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        yes: Yes,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberVerb {
    /// List members and open invitations; works without a quorum.
    #[command(after_help = "Example:\n  hactl member list --watch")]
    List(Watch),
    /// Add a running member; it votes once it has caught up.
    ///
    /// Nothing is changed unless it answers at both addresses within --timeout (or --wait).
    #[command(
        after_help = "Example:\n  hactl member add 2 --member-addr 10.0.0.2:7101 --api-addr 10.0.0.2:7201"
    )]
    Add {
        /// Member id, as given to `ha-supervisord invite`.
        id: u64,
        #[command(flatten)]
        addrs: Box<MemberAddrs>,
        /// Add it without a vote; its addresses are not checked.
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a member, or withdraw its invitation or an unfinished `member add`.
    ///
    /// Refused if the remaining voters would have no quorum. Give a replacement a new id.
    #[command(after_help = "Example:\n  hactl member remove 2 --wait=30s")]
    Remove {
        /// Member id.
        id: u64,
        #[command(flatten)]
        wait: Wait,
        /// Proceed even if most remaining voters receive no heartbeats from a node, or the invitation is not listed.
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another voter.
    #[command(after_help = "Example:\n  hactl member transfer 2 --wait=30s")]
    Transfer {
        /// Member id.
        id: u64,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MemberAddrs {
    /// Its HOST:PORT for traffic between members.
    #[arg(long)]
    pub(crate) member_addr: String,
    /// Its HOST:PORT for the API.
    #[arg(long)]
    pub(crate) api_addr: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextVerb {
    /// List contexts.
    #[command(after_help = "Example:\n  hactl context list -o wide")]
    List,
    /// Set the current context.
    #[command(after_help = "Example:\n  hactl context use prod")]
    Use {
        /// Context name.
        name: String,
    },
    /// Show a context's addresses and file paths.
    #[command(after_help = "Example:\n  hactl context show\n  hactl context show prod")]
    Show {
        /// Context name (default: the current one).
        name: Option<String>,
    },
}

/// Falls back to the member's own context file, so `hactl` needs no setup on a member.
fn default_context() -> &'static str {
    let (configured, member) = ("/etc/ha/hactl.toml", "/var/lib/ha/hactl.toml");
    // An inaccessible file counts as present, so that the error names the missing permission.
    let is_missing = |file| matches!(std::fs::exists(file), Ok(false));
    if is_missing(configured) && !is_missing(member) { member } else { configured }
}

/// Parses a duration such as `10s` or `2h`, with the same syntax as everywhere else.
fn parse_duration(text: &str) -> Result<Duration, policies::BadMillis> {
    text.parse::<policies::Millis>().map(|length| Duration::from_millis(length.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_verb_has_an_example_that_is_accepted() {
        Cli::command().debug_assert();
        let mut found = 0;
        for (path, verb) in crate::args::schema::leaves() {
            let path = format!("hactl {path}");
            let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.starts_with("Example:\n"), "{path} has no example");
            for line in help.lines().skip(1).filter(|line| line.trim_start().starts_with("hactl ")) {
                let line = line.split(['|', '>']).next().unwrap_or_default();
                let argv = line.split('\'').enumerate().flat_map(|(part, text)| match part % 2 {
                    0 => text.split_whitespace().collect::<Vec<_>>(),
                    _ => vec![text],
                });
                assert!(line.trim_start().starts_with(&path), "{path}: {line}");
                if let Err(error) = Cli::try_parse_from(argv) {
                    panic!("{line}: {error}");
                }
                found += 1;
            }
        }
        assert!(found > 25, "{found}");
    }
}

/// A node's console. It needs `console = true` in the node's first fencing device.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hactl node console node-3\n  hactl node console node-3 --once | tail -40\n  hactl node console node-3 -i"
)]
pub(crate) struct NodeConsole {
    /// Node or instance name.
    pub name: String,
    /// Print the buffered output and exit.
    #[arg(long)]
    pub once: bool,
    /// Attach: what you type goes to the node. `~.` at the beginning of a line detaches
    #[arg(long, short, conflicts_with = "once")]
    pub interactive: bool,
}
