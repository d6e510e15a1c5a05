//! Arguments of `hactl node`.

use super::{Force, NewNode, Wait, Yes};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

// Without a probe, a crashed agent looks like a dead server.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("probe").args(["address", "probe_tcp"]).multiple(true).required(true))]
pub(crate) struct NodeAdd {
    #[command(flatten)]
    pub(crate) node: NewNode,
    /// Name of the workload that runs on it (default: none, the node is a spare).
    #[arg(long, value_name = "NAME")]
    pub(crate) instance: Option<policies::InstanceId>,
    /// Monitor the node by probes only.
    #[arg(long)]
    pub(crate) no_agent: bool,
    /// Do not test the BMC or read its GUID.
    #[arg(long)]
    pub(crate) no_check: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PowerVerb {
    /// Read the power state from each fence device.
    #[command(after_help = "Example:\n  hactl node power status node-3")]
    Status {
        /// Node name.
        name: String,
    },
    /// Power on a free spare or a node in maintenance.
    ///
    /// A quarantined node must be released first.
    #[command(after_help = "Example:\n  hactl node power on node-3 --reason 'new DIMMs are in' --wait")]
    On(PowerOn),
    /// Shut down the operating system of a free spare or a node in maintenance.
    ///
    /// Fails if the node is still on after the policy's takeover.shutdown_deadline. It never cuts the power.
    #[command(after_help = "Example:\n  hactl node power shutdown node-3 --reason 'new DIMMs' --wait")]
    Shutdown(PowerOrder),
    /// Power off a node immediately, without a shutdown.
    ///
    /// For free spares, quarantined nodes and nodes in maintenance. Use `node drain` for a node in service.
    #[command(
        after_help = "Example:\n  hactl node power off node-3 --reason 'new DIMMs' --wait\n  hactl node power off node-3 --reason 'new DIMMs' --yes node-3"
    )]
    Off(PowerOrder),
}

// `PowerOn` and `PowerOrder` are also used for instances.
#[derive(Debug, Args)]
pub(crate) struct PowerOn {
    /// Node or instance name.
    pub(crate) name: String,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct PowerOrder {
    /// Node or instance name.
    pub(crate) name: String,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) yes: Yes,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct NodeOfferDisk {
    /// Node name.
    pub(crate) name: String,
    /// IP address of the host that may read the disk.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) to: std::net::IpAddr,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct NodeDelete {
    /// Node name.
    pub(crate) name: String,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) yes: Yes,
    #[command(flatten)]
    pub(crate) force: Force,
}

#[derive(Debug, Args)]
pub(crate) struct NodeRelease {
    /// Node name.
    pub(crate) name: String,
    /// Why it is safe to use again; recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnOff {
    On,
    Off,
}
