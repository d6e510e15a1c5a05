//! One assembled and running lab, with its actions and wait conditions.
//!
//! Why it exists: a trial reads as what happens. What it never does: wait for a fixed time without looking, or judge.

pub(crate) mod observe;

use super::guest::BootFileServer;
use super::hardware::Hardware;
use super::hardware::fabric::{Fabric, NicRole};
use super::hardware::storage::Storage;
use super::{INSTANCES, Layout, MACHINES, at, disks, documents, ledger};
use crate::trials::observed_cluster::{ObservedCluster, format_nodes};
use demo::harness::cluster::{CLUSTER_NAME, Cluster};
use demo::harness::environment::{MemberPlacement, serve_boot};
use demo::harness::error::HarnessError;
use demo::harness::process::{answer, end_all};
use demo::harness::wait::WaitStatus;
use demo::harness::work_dir::WorkDir;
use demo::rack::{BehaviorChange, Fault, Rack};
use ha_api::types::NodeLine;
use policies::{MemberId, NodeId, NodeState, causes};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a spare may take to start: as long as anything is waited for here.
pub(super) const START_DEADLINE: &str = "5m";
/// How long everything may take to end when it is asked to; then it is killed.
const END_MAX: Duration = Duration::from_secs(10);
/// Counts of the new node that are awaited after the first: a second writer would be seen among them.
pub(super) const COUNTS_AFTER_MIN: u64 = 20;

/// The members are processes of this computer, and tell the machines what to start.
pub(super) const OUTSIDE: Layout = Layout {
    instances: INSTANCES,
    volume_bytes: ledger::VOLUME_BYTES,
    agent_keys: || format!("epoch_file = \"/run/epoch\"\nboot_services = {:?}\n", documents::boot_services()),
    heartbeats: |number| SocketAddr::from((at::member_infra(number), 7300)),
    // Less than anything here takes.
    ask_every: Duration::from_millis(50),
    local_disks: None,
};

/// A lab that is up. Dropping it kills everything that it started.
pub struct Lab {
    pub(super) dir: PathBuf,
    pub(super) layout: Layout,
    pub(super) members: ObservedCluster,
    pub(super) rack: Rack,
    pub(super) fabric: Fabric,
    pub(super) storage: Storage,
    _files: BootFileServer,
}

impl Lab {
    /// Builds it; returns when both instances serve and the cluster is armed. Has to be called inside a [`super::Namespace`].
    ///
    /// # Errors
    /// [`HarnessError`] with what did not come, or did not start.
    pub async fn build(home: &WorkDir, print: &dyn Fn(&str)) -> Result<Lab, HarnessError> {
        let lab = Lab::start_outside(home, OUTSIDE, None, print).await?;
        lab.arm().await.map(|()| lab)
    }

    /// Returns when the instances serve.
    pub(super) async fn start_outside(
        home: &WorkDir,
        layout: Layout,
        first_agent: Option<&Path>,
        print: &dyn Fn(&str),
    ) -> Result<Lab, HarnessError> {
        let mut hardware = Hardware::build(home, layout, print).await?;
        print("three members");
        let dir = home.room("members")?;
        let boot = serve_boot((1..=3).map(|number| (at::member_infra(number), at::BOOT).into()).collect());
        let cluster = Cluster::start(home, CLUSTER_NAME, &dir, &hardware.starter, seats(), boot).await?;
        let members = ObservedCluster::new(cluster)?;
        let inventory =
            documents::inventory(&hardware.machines, &hardware.storage.ca, &hardware.storage.token, layout);
        introduce(&members, &home.dir().join("inventory.toml"), &inventory).await?;
        print(match layout.local_disks {
            None => "web-1 on node-1, web-2 on node-2: they start from the network",
            Some(_) => "web-1 on node-1: Debian is installed on its disk, and starts",
        });
        let files = hardware.start_instances(home, first_script(&members).await?, first_agent).await?;
        let lab = Lab::of(home, hardware, files, members);
        for number in 1..=layout.instances {
            lab.served(number, |_| true).await?;
        }
        Ok(lab)
    }

    pub(super) async fn arm(&self) -> Result<(), HarnessError> {
        self.await_health().await?;
        self.members.cluster.hactl(["arm", "--reason", "the lab is up"]).await.map(drop)
    }

    pub(super) fn of(
        home: &WorkDir,
        hardware: Hardware,
        files: BootFileServer,
        members: ObservedCluster,
    ) -> Lab {
        let Hardware { layout, rack, fabric, storage, .. } = hardware;
        Lab { dir: home.dir().to_owned(), layout, members, rack, fabric, storage, _files: files }
    }

    // --- what is done ---

    pub(super) async fn fault(&self, machine: u8, fault: Fault) -> Result<(), HarnessError> {
        match self.rack.fault(&node(machine)?, fault).await {
            true => Ok(()),
            false => Err(HarnessError::Unexpected(format!("the rack has no machine {machine}"))),
        }
    }

    pub(super) async fn set_bmc_behavior(
        &self,
        machine: u8,
        change: BehaviorChange,
    ) -> Result<(), HarnessError> {
        self.fault(machine, Fault::BmcBehavior { change }).await
    }

    /// Lets a spare wait hot, and returns which.
    pub(super) async fn warm(&self) -> Result<u8, HarnessError> {
        let spares = self.members.nodes().await?;
        let spare = spares.iter().find(|line| line.state == NodeState::Spare);
        let machine = spare.and_then(|line| number(&line.name));
        let machine = machine.ok_or_else(|| HarnessError::Unexpected("there is no spare".to_owned()))?;
        let before = self.console(machine).map_or(0, |console| console.len());
        self.fault(machine, Fault::PowerOn).await?;
        self.waits_hot(machine).await?;
        // Members hear it earlier than that: it has now fetched what can be fetched beforehand.
        self.members
            .look(&format!("node-{machine} to say that it waits"), async || {
                let console = self.console(machine)?;
                let said = console.get(before..).unwrap_or_default();
                Ok(match said.contains("ha-agent: waits as a hot spare") {
                    true => WaitStatus::There(()),
                    false => WaitStatus::NotYet("it has not said so".to_owned()),
                })
            })
            .await?;
        Ok(machine)
    }

    /// [`Lab::mend`], and the spares get blank disks.
    pub(super) async fn repair(&self) -> Result<(), HarnessError> {
        self.mend().await?;
        let Some(local) = self.layout.local_disks else { return Ok(()) };
        let (home, _) = self.placed(1).await?;
        (1..=MACHINES).filter(|it| *it != home).try_for_each(|it| disks::setup::wipe(&self.dir, local, it))
    }

    /// Makes everything whole again: cables, BMCs, and nodes that were fenced become spares, all off. As an operator would,
    /// who sees to it that they are.
    pub(super) async fn mend(&self) -> Result<(), HarnessError> {
        for number in 1..=MACHINES {
            for card in NicRole::ALL {
                Fabric::plug(number, card, true)?;
            }
            self.fault(number, Fault::Heal).await?;
        }
        for line in self.members.nodes().await? {
            let name = line.name.to_string();
            match line.state {
                NodeState::Quarantined { .. } => {
                    self.rack.fault(&line.name, Fault::PowerOff).await;
                    self.members.cluster.hactl(["node", "release", &name, "--reason", "repaired"]).await?;
                }
                NodeState::Spare => drop(self.rack.fault(&line.name, Fault::PowerOff).await),
                NodeState::Active { .. }
                | NodeState::Reserved { .. }
                | NodeState::Fencing { .. }
                | NodeState::Cleaning { .. } => {}
            }
            if line.cordoned {
                self.members.cluster.hactl(["node", "uncordon", &name]).await?;
            }
        }
        self.members
            .look("every node to be whole again", async || {
                let nodes = self.members.nodes().await?;
                let is_off = |line: &&NodeLine| line.power.as_deref() == Some("off");
                let spares = nodes.iter().filter(|line| line.state == NodeState::Spare).filter(is_off);
                Ok(match spares.count() {
                    spares if spares == usize::from(MACHINES - self.layout.instances) => {
                        WaitStatus::There(())
                    }
                    _ => WaitStatus::NotYet(format_nodes(&nodes)),
                })
            })
            .await?;
        self.await_health().await
    }

    /// Makes sure that everything still runs that should.
    pub(super) fn check(&mut self) -> Result<(), HarnessError> {
        self.fabric.check()?;
        self.storage.check()?;
        self.members.cluster.check()
    }

    /// The file that tells `hactl` where the cluster is.
    pub fn context(&self) -> &Path {
        self.members.cluster.context()
    }

    /// Ends everything, in order.
    pub async fn end(self) -> Result<(), HarnessError> {
        self.rack.stop().await;
        let processes = self.members.into_processes().chain(self.storage.into_processes());
        end_all(processes.chain(self.fabric.into_processes()).collect(), END_MAX).await
    }
}

pub(super) fn node(machine: u8) -> Result<NodeId, HarnessError> {
    format!("node-{machine}").parse().map_err(HarnessError::Name)
}

/// Of which machine this is the name.
pub(super) fn number(node: &NodeId) -> Option<u8> {
    node.as_str().rsplit('-').next()?.parse().ok()
}

fn seats() -> std::collections::BTreeMap<MemberId, MemberPlacement> {
    let seat = |number: u8| {
        let oob = |port| SocketAddr::from((at::member_oob(number), port));
        (
            MemberId(u64::from(number)),
            MemberPlacement::new(oob(7100), oob(7200), (OUTSIDE.heartbeats)(number)),
        )
    };
    (1..=3).map(seat).collect()
}

/// Tells the cluster what there is. The limits are those of a computer on which four machines are emulated, and a brake that
/// holds after the third failover in ten minutes would end every test.
async fn introduce(members: &ObservedCluster, file: &Path, inventory: &str) -> Result<(), HarnessError> {
    members.apply(file, inventory).await?;
    let start_deadline = format!("takeover.start_deadline={START_DEADLINE}");
    let limits = [
        "detection.suspect_after=2s",
        "fencing.power_effect_max=5s",
        &start_deadline,
        "takeover.kexec_max=90s",
        "brakes.fences_per_10min_max=1000",
        "brakes.hold_above_failed=1000",
        "brakes.hold_above_failed_per_domain=1000",
    ];
    members.set_policy(&limits, "a laboratory on one computer").await
}

/// What machines start with; the same whoever is asked, and so it is kept: no member may be needed for it.
async fn first_script(members: &ObservedCluster) -> Result<String, HarnessError> {
    let url = documents::first_script_url();
    members
        .look("the boot service", async || {
            let words = ["--silent", "--show-error", "--fail-with-body", &url];
            Ok(match answer(Path::new("curl"), words, &[]).await {
                Ok(script) => WaitStatus::There(script),
                Err(error) => WaitStatus::NotYet(causes(&error)),
            })
        })
        .await
}
