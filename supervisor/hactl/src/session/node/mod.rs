//! `hactl node`.

pub(crate) mod add;
pub(crate) mod check;
pub(crate) mod console;
pub(crate) mod drill;
pub(crate) mod join_code;
pub(crate) mod power;
pub(crate) mod spare;
mod watchdog;

use crate::CliError;
use crate::args::{Force, Wait, Watch, Yes, until};
use crate::render::{self, Screen};
use crate::session::follow::wait::OrderKind;
use crate::session::inventory::{NodeSet, NodeShare, print_warnings};
use crate::session::node::add::NodeAdd;
use crate::session::node::console::NodeConsole;
use crate::session::node::power::{PowerOrder, PowerVerb};
use crate::session::{CliResult, Exit, Session, segment};
use clap::{Args, Subcommand, ValueEnum};
use ha_api::types::{
    Committed, DrainRequest, NodeDetail, NodeLine, OfferDiskRequest, ReasonRequest, RenameRequest,
    ToggleRequest, listed,
};
use policies::NodeState;
use reqwest::Method;

#[derive(Debug, Subcommand)]
pub(crate) enum NodeVerb {
    /// Add a node, and print the command that sets up its agent.
    ///
    /// The cluster first logs in to the BMC and reads its GUID. Nothing is added if that fails.
    #[command(
        after_help = "Example:\n  hactl node add db-1 --address 10.0.1.11 --bmc 10.0.9.11 --user ha --instance orders\n  hactl node add spare-1 --address 10.0.1.13 --bmc https://10.0.9.13 --user ha --password-file bmc.pw"
    )]
    Add(Box<NodeAdd>),
    /// Print a new one-time command that sets up a node's agent or replaces its key.
    #[command(after_help = "Example:\n  hactl node join-code db-1 --ttl 10m")]
    JoinCode {
        /// Node name.
        name: String,
        /// How long the code is valid; at most 24h.
        #[arg(long, value_name = "TIME", default_value_t = join_code::TTL)]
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
    /// Let nodes run several services at a time.
    ///
    /// Such a node is a spare for other nodes' services while it runs its own. Name every node that a service may fail over to.
    #[command(after_help = "Example:\n  hactl node share node-1 node-2\n  hactl node share node-3 --max 4")]
    Share(NodeShare),
    /// Rename a node; its instances keep running.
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
    /// Test a node's fence devices without powering it off.
    ///
    /// Says how to fix each problem, and exits with 1 if there is one.
    #[command(after_help = "Example:\n  hactl node check node-3")]
    Check {
        /// Node name.
        name: String,
    },
    /// Accept the hardware fault that a node's BMC reports.
    ///
    /// The node then counts as healthy, until the fault gets worse or has a new cause.
    #[command(
        after_help = "Example:\n  hactl node acknowledge node-3 --reason 'the rack has one power feed'"
    )]
    Acknowledge {
        /// Node name.
        name: String,
        /// Why the fault is harmless; recorded in the event log.
        #[arg(long)]
        reason: String,
    },
    /// Test that a spare's watchdog resets it in time.
    ///
    /// A watchdog counts as a fence only after this. The command waits until the node has booted, and exits with 1 unless the test passes.
    #[command(after_help = "Example:\n  hactl node drill-watchdog node-3 --yes node-3")]
    DrillWatchdog(watchdog::DrillWatchdog),
    /// Stop using a node as a failover target.
    #[command(after_help = "Example:\n  hactl node cordon node-3 --reason 'to be replaced'")]
    Cordon {
        /// Node name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: Option<String>,
        #[command(flatten)]
        force: Force,
    },
    /// Allow a node as a failover target again.
    #[command(after_help = "Example:\n  hactl node uncordon node-3 --reason patched")]
    Uncordon {
        /// Node name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Suspend (`on`) or resume (`off`) automatic fencing of a node.
    ///
    /// It is not used as a spare meanwhile. The command says which instances that leaves unprotected.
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
        after_help = "Example:\n  hactl node delete node-3 --reason 'sent back, RMA-4711'\n  hactl node delete node-3 --reason scrapped --yes node-3"
    )]
    Delete(NodeDelete),
    /// Cordon a node and move its instances cleanly to spares.
    ///
    /// If an instance has addresses, mounts or units, it is stopped and the node stays on. Otherwise the node is asked to shut down, and is
    /// then fenced. The command says which instances have no spare until `node uncordon`.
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
        /// Kill other processes that use the service's file systems (default: the move waits for them).
        #[arg(long)]
        end_users: bool,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        force: Force,
        #[command(flatten)]
        wait: Wait,
    },
    /// End a node's quarantine.
    ///
    /// It becomes a spare. An OpenStack node is cleaned first, which erases its disks. A node gets back the instances that have not left
    /// it instead: it is powered off, and then starts those that are not stopped.
    #[command(
        after_help = "Example:\n  hactl node release node-3 --reason 'disk replaced, memory tested' --wait"
    )]
    Release(NodeRelease),
    /// Show or attach to a node's serial console.
    Console(NodeConsole),
    /// Power a node on or off, or read its power state.
    #[command(subcommand)]
    Power(PowerVerb),
    /// Crash a node's kernel with an NMI to get a dump.
    ///
    /// The kernel must be set up to write one. The node's instances fail over.
    #[command(
        after_help = "Example:\n  hactl node nmi node-3 --reason 'hangs, we want the dump' --wait\n  hactl node nmi node-3 --reason 'hangs' --yes node-3"
    )]
    Nmi(PowerOrder),
    /// Read the local disk of a quarantined node over the network.
    ///
    /// Powers the node on without starting its installed system. The node serves the disk read-only over NBD (port 10809), to one host,
    /// until `node power off` or `node release`.
    #[command(
        after_help = "Example:\n  hactl node offer-disk node-3 --to 192.0.2.7 --reason 'recover the last orders' --wait"
    )]
    OfferDisk(NodeOfferDisk),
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
    /// Why the node is safe to use again; recorded in the event log.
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

impl Session {
    pub(crate) async fn node(&self, verb: NodeVerb) -> CliResult {
        let path = |name: &str, verb: &str| format!("/v1/nodes/{}/{verb}", segment(name));
        match verb {
            NodeVerb::List(watch) => {
                let screen = |list: &Vec<NodeLine>, screen: &Screen| render::nodes(list, screen);
                self.show_or_watch(watch, "/v1/nodes", screen).await
            }
            NodeVerb::Show { name, watch } => {
                let path = format!("/v1/nodes/{}", segment(&name));
                self.show_or_watch(watch, &path, render::node as fn(&NodeDetail, &Screen) -> String).await
            }
            NodeVerb::Cordon { name, reason, force } => {
                let switch = ToggleRequest { on: true, reason, until: None };
                self.switch(&path(&name, "cordon"), &switch, force.force).await
            }
            NodeVerb::Uncordon { name, reason } => {
                self.order(&path(&name, "cordon"), &ToggleRequest { on: false, reason, until: None }).await
            }
            NodeVerb::Maintenance { switch, name, reason, until, force } => {
                let on = match switch {
                    OnOff::On => true,
                    OnOff::Off => false,
                };
                self.switch(&path(&name, "maintenance"), &ToggleRequest { on, reason, until }, force.force)
                    .await?;
                self.print_deadline("maintenance ends", until.filter(|_| on))
            }
            NodeVerb::Drain { name, reason, shutdown, end_users, yes, force, wait } => {
                self.confirm_node(&name, yes, self.drain_warning(&name).await?).await?;
                let node: NodeDetail = self.client.get(&format!("/v1/nodes/{}", segment(&name))).await?;
                let (path, request) = (path(&name, "drain"), DrainRequest { reason, shutdown, end_users });
                let committed: Committed =
                    self.order_gated(Method::POST, &path, &request, force.force).await?;
                self.print(&committed, render::committed)?;
                print_warnings(&committed.warnings)?;
                match node.record.state {
                    NodeState::Active { .. } => {
                        let instances = Vec::from_iter(node.residents().iter().map(|it| it.as_str()));
                        self.wait_for_parts(wait.wait, committed.index, OrderKind::Move, &instances).await
                    }
                    // The node runs no instance that could move.
                    NodeState::Spare
                    | NodeState::Reserved { .. }
                    | NodeState::Fencing { .. }
                    | NodeState::Quarantined { .. }
                    | NodeState::Cleaning { .. } => Ok(Exit::Success),
                }
            }
            NodeVerb::Add(add) => self.add_node(*add).await,
            NodeVerb::JoinCode { name, ttl } => self.join_code(&name, ttl).await,
            NodeVerb::Set(set) => self.set_node(set).await,
            NodeVerb::Share(share) => self.share_nodes(share).await,
            NodeVerb::Rename { name, to, reason } => {
                self.order_with_upgrade_hint(&path(&name, "rename"), &RenameRequest { to, reason }).await
            }
            NodeVerb::Acknowledge { name, reason } => {
                self.order_with_upgrade_hint(&path(&name, "acknowledge"), &ReasonRequest { reason }).await
            }
            NodeVerb::DrillWatchdog(drill) => self.drill_watchdog(drill).await,
            NodeVerb::Check { name } => self.check_node(&name).await,
            NodeVerb::Delete(delete) => self.delete_node(delete).await,
            NodeVerb::Release(release) => self.release(release).await,
            NodeVerb::Console(console) => console::attach(&self.client, "nodes", &console).await,
            NodeVerb::Power(verb) => self.power(verb).await,
            NodeVerb::OfferDisk(NodeOfferDisk { name, to, reason, wait }) => {
                let order = self.commit(&path(&name, "offer-disk"), &OfferDiskRequest { to, reason }).await?;
                self.wait_for_order(wait.wait, order, OrderKind::Power, &name).await
            }
            NodeVerb::Nmi(PowerOrder { name, reason, yes, wait }) => {
                self.warn_if_shared(&name).await?;
                let warning = "Its kernel will crash, and its instance will fail over";
                self.confirm_node(&name, yes, warning).await?;
                let order = self.commit(&path(&name, "nmi"), &ReasonRequest { reason }).await?;
                self.wait_for_order(wait.wait, order, OrderKind::Power, &name).await
            }
        }
    }

    async fn switch(&self, path: &str, switch: &ToggleRequest, force: bool) -> CliResult {
        let committed: Committed = self.order_gated(Method::POST, path, switch, force).await?;
        let done = self.print(&committed, render::committed)?;
        print_warnings(&committed.warnings).map(|()| done)
    }

    pub(crate) async fn warn_before_fence(&self, name: &str) -> Result<(), CliError> {
        let node: Option<NodeDetail> = self.find(&format!("/v1/nodes/{}", segment(name))).await?;
        let Some(node) = node else { return Ok(()) };
        print_warnings(&Vec::from_iter(shared_warning(&node).into_iter().chain(node.fence_warning)))
    }

    /// Lists the instances that an order for a whole node hits, if there are several.
    pub(crate) async fn warn_if_shared(&self, name: &str) -> Result<(), CliError> {
        let node: Option<NodeDetail> = self.find(&format!("/v1/nodes/{}", segment(name))).await?;
        print_warnings(node.as_ref().and_then(shared_warning).as_slice())
    }

    pub(crate) async fn release(&self, NodeRelease { name, reason, wait }: NodeRelease) -> CliResult {
        let order =
            self.commit(&format!("/v1/nodes/{}/release", segment(&name)), &ReasonRequest { reason }).await?;
        self.wait_for_order(wait.wait, order, OrderKind::Release, &name).await
    }

    pub(crate) async fn delete_node(&self, delete: NodeDelete) -> CliResult {
        let NodeDelete { name, reason, yes, force } = delete;
        self.confirm_node(&name, yes, "It will no longer be monitored or used as a spare").await?;
        let path = format!("/v1/nodes/{}", segment(&name));
        let committed: Committed =
            self.order_gated(Method::DELETE, &path, &ReasonRequest { reason }, force.force).await?;
        self.print(&committed, render::committed)
    }
}

fn shared_warning(node: &NodeDetail) -> Option<String> {
    let hit = [node.residents(), &node.arrivals].concat();
    (hit.len() > 1)
        .then(|| format!("this interrupts every instance on {}: {}", node.record.node.name, listed(&hit)))
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("node acknowledge", Api("post", "/v1/nodes/{name}/acknowledge")),
        ("node add", Own("`Described`, and `join` as `node join-code` prints it (absent with `--no-agent`)")),
        ("node check", Api("get", "/v1/nodes/{name}/check")),
        ("node console", Text("the raw console output")),
        ("node cordon", Api("post", "/v1/nodes/{name}/cordon")),
        ("node delete", Api("delete", "/v1/nodes/{name}")),
        ("node drain", Api("post", "/v1/nodes/{name}/drain")),
        ("node drill-watchdog", Api("post", "/v1/nodes/{name}/drill-watchdog")),
        (
            "node join-code",
            Own(
                "`JoinCommand`: `node`, `command`, `expires`, `allow` (options for the services that exist, if any)",
            ),
        ),
        ("node list", Api("get", "/v1/nodes")),
        ("node maintenance", Api("post", "/v1/nodes/{name}/maintenance")),
        ("node nmi", Api("post", "/v1/nodes/{name}/nmi")),
        ("node offer-disk", Api("post", "/v1/nodes/{name}/offer-disk")),
        ("node power off", Api("post", "/v1/nodes/{name}/power")),
        ("node power on", Api("post", "/v1/nodes/{name}/power")),
        ("node power shutdown", Api("post", "/v1/nodes/{name}/shutdown")),
        ("node power status", Api("get", "/v1/nodes/{name}/power")),
        ("node release", Api("post", "/v1/nodes/{name}/release")),
        ("node rename", Api("post", "/v1/nodes/{name}/rename")),
        ("node set", DESCRIBED),
        ("node share", DESCRIBED),
        ("node show", Api("get", "/v1/nodes/{name}")),
        ("node uncordon", Api("post", "/v1/nodes/{name}/cordon")),
    ]
};
