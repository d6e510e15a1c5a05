//! `hactl instance`.

pub(crate) mod cold_start;
pub(crate) mod failover;
pub(crate) mod moves;
pub(crate) mod power;
pub(crate) mod restart;

use crate::args::{Force, Wait, Watch, Yes};
use crate::render::{self, Screen};
use crate::session::follow::wait::OrderKind;
use crate::session::instance::cold_start::ColdStart;
use crate::session::instance::moves::InstanceMove;
use crate::session::instance::restart::InstanceRestart;
use crate::session::inventory::instance::{InstanceAdd, InstanceSet};
use crate::session::node::console::{self, NodeConsole};
use crate::session::node::power::{PowerOn, PowerOrder};
use crate::session::{CliResult, Session, segment};
use clap::Subcommand;
use ha_api::types::{
    AcceptSpareRequest, AdoptRequest, Committed, InstanceDetail, InstanceLine, ReasonRequest, RestoreRequest,
    VerifyDiskRequest,
};
use policies::NodeId;
use reqwest::Method;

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
    /// Add an instance, and start its service on its node.
    ///
    /// The node mounts the volumes, adds the addresses and starts the units. After a failure, a spare does the same. The node and the spare
    /// must allow these units and mounts; see `ha-agent allow`.
    #[command(
        after_help = "Example:\n  hactl instance add web --node node-1 --address 192.0.2.50/24 --unit nginx.service\n  hactl instance add orders --node node-2 --volume nas/orders --mount orders:/srv/orders --unit postgresql@15-main.service --check postgresql:5432\n  hactl instance add files --node node-5 --volume san/lun1 --mount lun1/data/files:/srv/files --address 192.0.2.53/24 --unit nfs-server.service --addresses-after nfs-server.service --check tcp:2049\n  hactl instance add shop --node node-3 --address 192.0.2.51/24 --unit mariadb.service --unit nginx.service --check mariadb.service=mariadb:3306 --check nginx.service=https://shop.example/health,timeout=5s\n  hactl instance add cache --node node-4 --address 192.0.2.52/24 --unit memcached.service --check 'tcp:11211,send=version\\r\\n,expect=VERSION'"
    )]
    Add(Box<InstanceAdd>),
    /// Change single keys of an instance.
    ///
    /// Removing or changing a mount restarts the service, and removing a unit stops that unit. --dry-run says so beforehand.
    #[command(
        after_help = "Example:\n  hactl instance set web units=php-fpm.service,nginx.service check=tcp:443\n  hactl instance set web addresses.1.gateway=192.0.2.1 labels.old- --dry-run\n  hactl instance set shop check- checks.redis.service=redis:6379 checks.nginx.service.failures=5"
    )]
    Set(InstanceSet),
    /// Restart an instance's service on its node.
    ///
    /// The units are stopped and started again; mounts and addresses stay. A failed service is tried again at once. With --wait, exits with
    /// 1 if the service fails again.
    #[command(
        after_help = "Example:\n  hactl instance restart shop --reason 'configuration corrected' --wait\n  hactl instance restart shop --unit nginx.service --reason 'new certificate'"
    )]
    Restart(InstanceRestart),
    /// Stop an instance cleanly and start it on a spare.
    ///
    /// If the instance has addresses, mounts or units, it is stopped and its node stays on. The node is powered off if a unit fails
    /// to stop, or if it has not freed everything after `takeover.shutdown_deadline`. While that is known in advance, the move waits.
    /// For any other instance, the node is shut down and fenced, which you must confirm.
    #[command(
        after_help = "Example:\n  hactl instance move orders --reason 'kernel update' --wait\n  hactl instance move orders --to node-2 --reason rehearsal"
    )]
    Move(InstanceMove),
    /// Fence an instance's node, even if healthy, and move the instance to a spare.
    ///
    /// This cuts the power, once the node's other instances have moved away cleanly. If the node still works, use `instance restart` or `instance move`.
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
    /// Instances start in groups, sorted by their label `start-order` (a number; default 0), and each group waits for the previous one. An
    /// instance does not fail over while it waits for its turn. Instances that were shut down on purpose stay off unless you pass --stopped.
    #[command(
        after_help = "Example:\n  hactl instance cold-start --all --reason 'mains are back'\n  hactl instance cold-start db web --reason 'PDU replaced' --dry-run"
    )]
    ColdStart(ColdStart),
    /// After a restore or recovery, record that an instance runs on another node.
    ///
    /// This changes nothing on the nodes. The previously recorded node becomes a cordoned spare.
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
    /// Make an instance backup: a snapshot of each volume, while the instance runs.
    ///
    /// Each snapshot (`ha-bN`) is crash-consistent, but volumes are not captured at the same instant. The policy key backups.kept sets how
    /// many backups are kept.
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
    /// Accept a spare as it is now, and end the warnings about it.
    ///
    /// That covers its differing files until one of them changes, a new firewall between the nodes, and a failed start of the service.
    /// Nothing tests a repair; `instance move --to` does.
    #[command(
        after_help = "Example:\n  hactl instance accept shop --spare node-2 --reason 'each has its own host name'"
    )]
    Accept {
        /// Instance name.
        name: String,
        /// The spare's name.
        #[arg(long, value_name = "NODE")]
        spare: NodeId,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
    },
    /// Compare a running instance's local disk with its mirror copy.
    ///
    /// With --wait, exits with 1 if they differ.
    #[command(
        after_help = "Example:\n  hactl instance verify-disk web --reason 'after a rescue' --wait=4h\n  hactl instance verify-disk web --repair --reason 'they differed'"
    )]
    VerifyDisk {
        /// Instance name.
        name: String,
        /// First overwrite the mirror copy where it differs from the local disk.
        #[arg(long)]
        repair: bool,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Start an instance from an instance backup. Later writes are lost.
    ///
    /// Fences the instance's node, and restores all the instance's volumes and the mirror copy of its local disk from the backup. The instance
    /// starts on a spare. The old node's own disk is left unchanged while that node is quarantined.
    #[command(
        after_help = "Example:\n  hactl instance restore web b12 --reason 'the upgrade failed' --wait\n  hactl instance restore web b12 --in-place --reason 'no spare left'"
    )]
    Restore {
        /// Instance name.
        name: String,
        /// One of the backups in `hactl instance show`.
        backup: String,
        /// Start the instance on the same node instead of a spare. This overwrites a protected local disk.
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
    /// Shut an instance down. It stays stopped and does not fail over.
    ///
    /// If the instance has addresses, mounts or units, it is stopped and its node stays on. Otherwise the node is shut down.
    #[command(after_help = "Example:\n  hactl instance shutdown web --reason 'not needed this week' --wait")]
    Shutdown(PowerOrder),
    /// Start an instance that was shut down.
    ///
    /// The instance is protected again once it is up. It fails over if starting takes longer than the policy's takeover.start_deadline.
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
    /// An instance without addresses, mounts or units keeps running with its volumes and ports; to stop it too, first run
    /// `instance shutdown`. The node stays cordoned until `node uncordon`.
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

impl Session {
    pub(crate) async fn instance(&self, verb: InstanceVerb) -> CliResult {
        match verb {
            InstanceVerb::List(watch) => {
                let screen = |list: &Vec<InstanceLine>, screen: &Screen| render::instances(list, screen);
                self.show_or_watch(watch, "/v1/instances", screen).await
            }
            InstanceVerb::Show { name, watch } => {
                let path = format!("/v1/instances/{}", segment(&name));
                let screen = render::instance as fn(&InstanceDetail, &Screen) -> String;
                self.show_or_watch(watch, &path, screen).await
            }
            InstanceVerb::Evacuate { name, reason, yes, wait } => {
                self.confirm_node_of(&name, yes, &self.evacuation_warning(&name).await?).await?;
                let path = format!("/v1/instances/{}/evacuate", segment(&name));
                let order = self.commit(&path, &ReasonRequest { reason }).await?;
                self.wait_for_order(wait.wait, order, OrderKind::Move, &name).await
            }
            InstanceVerb::Add(add) => self.add_instance(*add).await,
            InstanceVerb::Set(set) => self.set_instance(set).await,
            InstanceVerb::Restart(order) => self.restart_instance(order).await,
            InstanceVerb::Move(order) => self.move_instance(order).await,
            InstanceVerb::ColdStart(start) => self.cold_start(start).await,
            InstanceVerb::Adopt { name, node, reason } => {
                self.order(&format!("/v1/instances/{}/adopt", segment(&name)), &AdoptRequest { node, reason })
                    .await
            }
            InstanceVerb::Accept { name, spare, reason } => {
                let path = format!("/v1/instances/{}/accept", segment(&name));
                self.order(&path, &AcceptSpareRequest { spare, reason }).await
            }
            InstanceVerb::Backup { name, reason, wait } => {
                let path = format!("/v1/instances/{}/backup", segment(&name));
                let order = self.commit(&path, &ReasonRequest { reason }).await?;
                self.wait_for_order(wait.wait, order, OrderKind::Backup, &name).await
            }
            InstanceVerb::VerifyDisk { name, repair, reason, wait } => {
                let path = format!("/v1/instances/{}/verify-disk", segment(&name));
                let order = self.commit(&path, &VerifyDiskRequest { repair, reason }).await?;
                self.wait_for_verification(wait.wait, order, &name).await
            }
            InstanceVerb::Restore { name, backup, in_place, reason, yes, wait } => {
                self.confirm_name(
                    &name,
                    yes,
                    "Its node will be fenced, and all that was written after the backup is lost",
                )?;
                let path = format!("/v1/instances/{}/restore", segment(&name));
                let order = self.commit(&path, &RestoreRequest { backup, in_place, reason }).await?;
                self.wait_for_order(wait.wait, order, OrderKind::Move, &name).await
            }
            InstanceVerb::Shutdown(order) => self.shut_down_instance(order).await,
            InstanceVerb::Start(PowerOn { name, reason, wait }) => {
                self.power_instance(&name, "start", &reason, wait.wait).await
            }
            InstanceVerb::Reboot(order) => self.reboot_instance(order).await,
            InstanceVerb::Nmi(order) => self.interrupt_instance(order).await,
            InstanceVerb::Console(console) => console::attach(&self.client, "instances", &console).await,
            InstanceVerb::Delete { name, reason, yes, force } => {
                self.confirm_name(&name, yes, self.delete_warning(&name).await?)?;
                let path = format!("/v1/instances/{}", segment(&name));
                let committed: Committed =
                    self.order_gated(Method::DELETE, &path, &ReasonRequest { reason }, force.force).await?;
                self.print(&committed, render::committed)
            }
        }
    }
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("instance accept", Api("post", "/v1/instances/{name}/accept")),
        ("instance add", DESCRIBED),
        ("instance adopt", COMMITTED),
        ("instance backup", Api("post", "/v1/instances/{name}/backup")),
        ("instance cold-start", Text("its progress")),
        ("instance console", Text("the raw console output")),
        ("instance delete", Api("delete", "/v1/instances/{name}")),
        ("instance evacuate", Api("post", "/v1/instances/{name}/evacuate")),
        ("instance list", Api("get", "/v1/instances")),
        ("instance move", Api("post", "/v1/instances/{name}/move")),
        ("instance nmi", Api("post", "/v1/instances/{name}/nmi")),
        ("instance reboot", Api("post", "/v1/instances/{name}/start")),
        ("instance restart", Api("post", "/v1/instances/{name}/restart")),
        ("instance restore", Api("post", "/v1/instances/{name}/restore")),
        ("instance set", DESCRIBED),
        ("instance show", Api("get", "/v1/instances/{name}")),
        ("instance shutdown", Api("post", "/v1/instances/{name}/shutdown")),
        ("instance start", Api("post", "/v1/instances/{name}/start")),
        ("instance verify-disk", Api("post", "/v1/instances/{name}/verify-disk")),
    ]
};
