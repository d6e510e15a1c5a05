//! A cluster and a rack, ready for a fault.
//!
//! Why it exists: every failover of the demo begins with the same healthy scene, on fresh directories.
//! What it never does: let anything fail; that is `failover.rs`.

use super::cluster::{CLUSTER_NAME, Cluster};
use super::environment::RigEnvironment;
use super::error::{HarnessError, system};
use super::history::History;
use super::process::{Process, ProcessEnvironment, ProcessSpawner, answer, end_all};
use super::wait::{WaitStatus, until};
use super::work_dir::WorkDir;
use crate::rack::client::Client as RackClient;
use crate::rack::{Description, Report, Status};
use ha_api::types::NodeLine;
use policies::{NodeState, Verdict, causes};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// From the start of the rack to its first answer; with `ipmi_sim` six more programs start.
const RACK_START_MAX: Duration = Duration::from_secs(20);
/// From arming the cluster to a healthy verdict on each node that works.
const HEALTHY_MAX: Duration = Duration::from_secs(20);
/// How long programs are given to end when asked to.
const END_MAX: Duration = Duration::from_secs(5);

/// Writes of each instance that are awaited before a fault: something that could be lost, and a second in which all
/// members have heard every node and read its power.
const WRITES_BEFORE_MIN: u64 = 100;

/// What the demo's rack holds.
pub const NODES: usize = 6;
pub const SPARES: usize = 2;

pub struct DemoRig {
    pub cluster: Cluster,
    pub history: History,
    pub description: Description,
    dir: PathBuf,
    rack_dir: PathBuf,
    rack: Process,
    rack_client: RackClient,
}

impl DemoRig {
    /// Builds it in `dir`, an empty directory, telling each step; returns when every node that carries an instance is
    /// judged healthy.
    pub async fn build(
        home: &WorkDir,
        dir: PathBuf,
        print: impl FnMut(&str) -> Result<(), HarnessError>,
    ) -> Result<DemoRig, HarnessError> {
        DemoRig::build_on(home, dir, RigEnvironment::loopback()?, print).await
    }

    /// The same on other ground.
    pub async fn build_on(
        home: &WorkDir,
        dir: PathBuf,
        environment: RigEnvironment,
        mut print: impl FnMut(&str) -> Result<(), HarnessError>,
    ) -> Result<DemoRig, HarnessError> {
        let RigEnvironment { seats, rack, rack_around, policy, before_run } = environment;
        let starter = ProcessSpawner::new(home.program("rack"))?;
        print(
            "creating a cluster of three members (ha-supervisord init, invite, join, run; hactl member add)",
        )?;
        let cluster = Cluster::start(home, CLUSTER_NAME, &dir, &starter, seats, before_run).await?;
        print("creating a rack of six nodes and powering on four (rack init, run)")?;
        let rack_dir = dir.join("rack");
        let place = RackSetup { address: rack, around: rack_around, policy };
        let (description, rack) = start_rack(home, &starter, &rack_dir, &cluster, place).await?;
        let rack_client = RackClient::new(&description)
            .map_err(|source| HarnessError::Rack { doing: "set up the rack client", source })?;
        let history = History::follow(cluster.clients()?);
        let mut rig = DemoRig { cluster, history, description, dir, rack_dir, rack, rack_client };
        rig.wait_for_rack().await?;
        print("loading the inventory (hactl apply) and turning on automatic failover (hactl arm)")?;
        let inventory = rig.rack_dir.join("inventory.toml");
        rig.cluster.hactl(["apply", "-f", &inventory.to_string_lossy()]).await?;
        rig.cluster.hactl(["arm", "--reason", "the demo begins"]).await?;
        rig.wait_for_health().await?;
        Ok(rig)
    }

    async fn wait_for_rack(&mut self) -> Result<(), HarnessError> {
        let (rack, client) = (&mut self.rack, &self.rack_client);
        let log = rack.log().to_owned();
        until("the rack to answer", RACK_START_MAX, &log, async || {
            rack.check()?;
            Ok(match client.status().await {
                Ok(_) => WaitStatus::There(()),
                Err(error) => WaitStatus::NotYet(causes(&error)),
            })
        })
        .await
    }

    async fn wait_for_health(&mut self) -> Result<(), HarnessError> {
        let log = self.cluster.logs().into_values().next().unwrap_or_default();
        until("every active node to be healthy and writing", HEALTHY_MAX, &log, async || {
            self.check()?;
            let nodes: Vec<NodeLine> = match self.cluster.get("list the nodes", "/v1/nodes").await {
                Ok(nodes) => nodes,
                Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
            };
            let healthy = |node: &&NodeLine| {
                matches!(node.state, NodeState::Active { .. }) && node.verdict == Verdict::Healthy
            };
            let writes = self
                .report()
                .await?
                .volumes
                .iter()
                .filter(|volume| volume.writes >= WRITES_BEFORE_MIN)
                .count();
            let healthy = nodes.iter().filter(healthy).count();
            if (healthy, writes) == (NODES - SPARES, NODES - SPARES) {
                return Ok(WaitStatus::There(()));
            }
            let seen = nodes.iter().map(|node| format!("{} {} {}", node.name, node.state, node.verdict));
            Ok(WaitStatus::NotYet(format!(
                "{}; {writes} volumes with {WRITES_BEFORE_MIN} writes",
                seen.collect::<Vec<_>>().join(", ")
            )))
        })
        .await
    }

    /// Makes sure that everything still runs.
    pub fn check(&mut self) -> Result<(), HarnessError> {
        self.cluster.check()?;
        self.check_rack()
    }

    pub fn check_rack(&mut self) -> Result<(), HarnessError> {
        self.rack.check()
    }

    /// What the array has seen.
    pub async fn report(&self) -> Result<Report, HarnessError> {
        let doing = "get the storage array's report";
        self.rack_client.report().await.map_err(|source| HarnessError::Rack { doing, source })
    }

    pub async fn status(&self) -> Result<Status, HarnessError> {
        self.rack_client
            .status()
            .await
            .map_err(|source| HarnessError::Rack { doing: "query the rack", source })
    }

    pub fn rack(&self) -> &RackClient {
        &self.rack_client
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn rack_dir(&self) -> &Path {
        &self.rack_dir
    }

    /// Ends everything: all are asked at once, and killed if they do not end.
    pub async fn end(self) -> Result<(), HarnessError> {
        drop(self.history);
        end_all(self.cluster.into_processes().chain([self.rack]).collect(), END_MAX).await
    }
}

/// The rack's address and environment, and the policy of its instances.
struct RackSetup {
    address: IpAddr,
    around: ProcessEnvironment,
    policy: String,
}

async fn start_rack(
    home: &WorkDir,
    starter: &ProcessSpawner,
    dir: &Path,
    cluster: &Cluster,
    place: RackSetup,
) -> Result<(Description, Process), HarnessError> {
    let text = dir.to_string_lossy();
    let members = cluster.heartbeat_addresses().join(",");
    let (machines, spares) = (NODES.to_string(), SPARES.to_string());
    let program = home.program("rack");
    let init = ["init", "--dir", &text, "--machines", &machines, "--spares", &spares];
    let address = place.address.to_string();
    let rest = ["--members", &members, "--bmc", home.bmcs().word()];
    let rest = rest.into_iter().chain(["--policy", &place.policy, "--address", &address]);
    answer(&program, init.into_iter().chain(rest), &[]).await?;
    let log = dir.with_extension("log");
    let rack = starter.start("the rack", &program, ["run", "--dir", &text], &place.around, log).await?;
    let description = Description::read(dir).map_err(HarnessError::Description)?;
    Ok((description, rack))
}

/// Writes something that a reader of the logs may want to see later.
pub fn keep(path: &Path, text: &str) -> Result<(), HarnessError> {
    std::fs::write(path, text).map_err(system(format!("write {}", path.display())))
}
