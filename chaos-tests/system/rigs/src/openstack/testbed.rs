//! The OpenStack testbed: its addresses, actions on it, and its actual state.
//!
//! Why it exists: trials judge by what the services and BMCs themselves say, not by what the members believe.
//! What it never does: start or stop the testbed.

use super::{InstanceResources, Pool, TestbedNode};
use crate::trials::observed_cluster::PATIENCE;
use demo::harness::error::{HarnessError, system};
use demo::harness::process::answer;
use demo::harness::wait::{WaitStatus, until_every};
use openstack::{
    AllocationName, AllocationSpec, BadId, CallError, Cloud, Node, NodeFilter, NodeUuid, Port, PortChange,
    PortId, PowerState, PowerTarget, ProvisionState, ProvisionTarget, Settings, VolumeId,
};
use policies::{CloudAccess, CloudInterface, CloudUser, LogIndex, NodeId, Permit, Refusal, causes};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;
use transport::http;

/// Pause between two questions to a service: they all share this computer.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(500);
pub(super) const PASSWORD: &str = "secret";
/// Ports are this and a constant (`common.sh`), unless `OPENSTACK_PORT_BASE` says otherwise.
const PORT_BASE: u16 = 17_000;
/// The first BMC of the iPXE nodes comes after those of the nodes `ipmi1` to `ipmi3`.
const IPMI_NODES: u8 = 3;

/// The permit for actions that a person would take manually.
pub(super) struct ManualPermit;

impl Permit for ManualPermit {
    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn token(&self) -> LogIndex {
        LogIndex(0)
    }
}

/// How Ironic cleans a node (`lib/seed.py`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleaning {
    /// With a step that leaves a note at the BMC.
    Cleans,
    /// With a step that no BMC knows.
    Fails,
}

/// The running testbed.
#[derive(Clone)]
pub(super) struct Testbed {
    base: u16,
    scripts: PathBuf,
    /// Its data and logs.
    work: PathBuf,
    http: http::Client,
    pub(super) cloud: Cloud,
}

impl Testbed {
    /// Finds it.
    ///
    /// # Errors
    /// If its services are not all there; says how to start them.
    pub(super) async fn find() -> Result<Testbed, HarnessError> {
        let base = match std::env::var("OPENSTACK_PORT_BASE") {
            Ok(text) => {
                text.parse().map_err(|_| unexpected(format!("OPENSTACK_PORT_BASE={text} is no port")))?
            }
            Err(_) => PORT_BASE,
        };
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../openstack");
        let work = std::env::var_os("OPENSTACK_WORK").map(PathBuf::from);
        let work = work.unwrap_or_else(|| scripts.join("../../../target/openstack"));
        let failed = |error: &dyn std::error::Error| unexpected(causes(error));
        let http = http::Client::plain(usize::MAX).map_err(|error| failed(&error))?;
        let settings = Settings::new(&access(base), PASSWORD.as_bytes()).map_err(|error| failed(&error))?;
        let cloud = Cloud::new(settings).map_err(|error| failed(&error))?;
        let bed = Testbed { base, scripts, work, http, cloud };
        match bed.script("ready", &[]).await {
            Ok(_) => Ok(bed),
            Err(error) => Err(unexpected(format!(
                "the testbed does not run: chaos-tests/system/openstack/setup && chaos-tests/system/openstack/start\n{error}"
            ))),
        }
    }

    pub(super) fn access(&self) -> CloudAccess {
        access(self.base)
    }

    pub(super) fn address(&self, offset: u16) -> String {
        format!("127.0.0.1:{}", self.base + offset)
    }

    /// Its BMC, as the members reach it.
    pub(super) fn ipmi(&self, node: &TestbedNode) -> String {
        self.address(230 + u16::from(node.bmc))
    }

    async fn script(&self, name: &str, words: &[&str]) -> Result<String, HarnessError> {
        answer(&self.scripts.join(name), words, &[]).await
    }

    /// What befalls a service: `kill`, `start`, `freeze`, `thaw`.
    pub(super) async fn service(&self, name: &str, what: &str) -> Result<(), HarnessError> {
        self.script("service", &[name, what]).await.map(drop)
    }

    /// Makes the token that the members have invalid.
    pub(super) async fn revoke_tokens(&self) -> Result<(), HarnessError> {
        self.script("revoke", &[]).await.map(drop)
    }

    /// Has Cinder's book say this of a volume, whatever is true.
    pub(super) async fn set_status(&self, volume: &VolumeId, status: &str) -> Result<(), HarnessError> {
        self.script("volume", &[volume.as_str(), status]).await.map(drop)
    }

    /// How Ironic is to clean a node of [`Pool::Pxe`] from now on.
    pub(super) async fn set_cleaning(&self, node: &NodeId, how: Cleaning) -> Result<(), HarnessError> {
        let runbook = match how {
            Cleaning::Cleans => "CUSTOM_CLEANS",
            Cleaning::Fails => "CUSTOM_FAILS",
        };
        self.script("runbook", &[node.as_str(), runbook]).await.map(drop)
    }

    /// How often Ironic has cleaned a node of [`Pool::Pxe`], by the notes at its BMC.
    pub(super) async fn cleaned(&self, node: &TestbedNode) -> Result<u64, HarnessError> {
        let said = self.bmc(node, "cleaned").await?;
        said.trim().parse().map_err(|_| unexpected(format!("no number of cleanings: {said}")))
    }

    /// What befalls a BMC.
    pub(super) async fn bmc(&self, node: &TestbedNode, what: &str) -> Result<String, HarnessError> {
        let kind = match node.pool {
            Pool::Redfish => "redfish",
            Pool::Pxe => "ipmi",
        };
        self.script("bmc", &[kind, &node.bmc.to_string(), what]).await
    }

    // ---- what there is

    /// The nodes of both pools.
    pub(super) async fn nodes(&self) -> Result<Vec<TestbedNode>, HarnessError> {
        let baremetal = self.cloud.baremetal();
        let all = baremetal.nodes(&NodeFilter::default(), soon()).await.map_err(cloud("list the nodes"))?;
        let mut found = vec![];
        for node in all {
            let Some((name, pool, number)) = node.name.as_deref().and_then(named) else { continue };
            let nics =
                baremetal.ports(Some(&node.uuid), soon()).await.map_err(cloud("list a node's NICs"))?;
            let nic = nics.into_iter().next().ok_or_else(|| unexpected(format!("{name} has no NIC")))?;
            let agent_key = demo::rack::hex(&rand::random::<[u8; 32]>());
            let bmc = if pool == Pool::Pxe { number + IPMI_NODES } else { number };
            let name = name.parse().map_err(HarnessError::Name)?;
            let (nic, mac) = (nic.uuid, nic.address);
            found.push(TestbedNode { name, pool, bmc, uuid: node.uuid, nic, mac, agent_key });
        }
        found.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    /// What the instance of a pool keeps, made if need be.
    pub(super) async fn belongings(&self, pool: Pool) -> Result<InstanceResources, HarnessError> {
        let said = self.script("instance", &[pool.instance()]).await?;
        let ids = said.split_once(char::is_whitespace).and_then(|(port, volume)| {
            Some(InstanceResources { port: port.parse().ok()?, volume: volume.trim().parse().ok()? })
        });
        ids.ok_or_else(|| unexpected(format!("no ids of a port and a volume: {said}")))
    }

    // ---- what is true

    pub(super) async fn node(&self, node: &NodeUuid) -> Result<Node, HarnessError> {
        self.cloud.baremetal().node(node, soon()).await.map_err(cloud("read a node"))
    }

    pub(super) async fn port(&self, port: &PortId) -> Result<Port, HarnessError> {
        self.cloud.network().port(port, soon()).await.map_err(cloud("read a port"))
    }

    /// For whom a volume is attached.
    pub(super) async fn holders(&self, volume: &VolumeId) -> Result<Vec<String>, HarnessError> {
        let attachments = self.cloud.volumes().attachments(volume, soon()).await;
        let attachments = attachments.map_err(cloud("list a volume's attachments"))?;
        Ok(attachments.into_iter().map(|it| it.instance.unwrap_or_else(|| it.id.to_string())).collect())
    }

    /// Whether the node's power is on, by the BMC itself and whatever is between it and others.
    pub(super) async fn is_on(&self, node: &TestbedNode) -> Result<bool, HarnessError> {
        match node.pool {
            Pool::Redfish => {
                let system = self.redfish(node, "").await?;
                Ok(system.get("PowerState").and_then(Value::as_str) == Some("On"))
            }
            // No file: it was never switched.
            Pool::Pxe => {
                let file = self.work.join(format!("data/ipmi/power{}", node.bmc));
                match std::fs::read_to_string(&file) {
                    Ok(state) => Ok(state.trim() == "1"),
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
                    Err(error) => Err(system(format!("read {}", file.display()))(error)),
                }
            }
        }
    }

    /// The address of the configuration drive that hangs on a Redfish BMC.
    pub(super) async fn drive(&self, node: &TestbedNode) -> Result<Option<String>, HarnessError> {
        let media = self.redfish(node, "/VirtualMedia/Floppy").await?;
        let is_in = media.get("Inserted") == Some(&Value::Bool(true));
        Ok(media.get("Image").and_then(Value::as_str).filter(|_| is_in).map(str::to_owned))
    }

    async fn redfish(&self, node: &TestbedNode, path: &str) -> Result<Value, HarnessError> {
        let emulator = self.address(1);
        let number = node.bmc;
        let url = format!("http://{emulator}/redfish/v1/Systems/00000000-0000-0000-0000-{number:012}{path}");
        let bytes = self.fetch(&url).await?;
        serde_json::from_slice(&bytes).map_err(|error| unexpected(format!("{url}: {error}")))
    }

    /// The iPXE script that Ironic has written for a NIC.
    pub(super) async fn ipxe(&self, mac: &str) -> Result<String, HarnessError> {
        let url = format!("http://{}/pxelinux.cfg/{}", self.address(380), mac.replace(':', "-"));
        self.fetch(&url).await.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    pub(super) async fn fetch(&self, url: &str) -> Result<Vec<u8>, HarnessError> {
        let request = http::request(reqwest::Method::GET, url).body(vec![].into());
        match self.http.send(request, None, Instant::now() + PATIENCE).await {
            Ok(http::Response { status, body: Some(body), .. }) if status.is_success() => Ok(body),
            Ok(response) => Err(unexpected(format!("fetch {url}: {}", response.status))),
            Err(error) => Err(unexpected(format!("fetch {url}: {}", causes(&error)))),
        }
    }

    /// Whether this initiator can reach the volume: a login and an INQUIRY by libiscsi.
    pub(super) async fn reaches(&self, initiator: &str, volume: &VolumeId) -> bool {
        let portal = self.address(260);
        let url = format!("iscsi://{portal}/iqn.2010-10.org.openstack:volume-{volume}/1");
        answer(Path::new("iscsi-inq"), ["-i", initiator, &url], &[]).await.is_ok()
    }

    // ---- what a person does

    /// Ends a node's maintenance and switches it on at its BMC. (Ironic itself would not: the node's volume is somebody else's.)
    pub(super) async fn switch_on(&self, node: &TestbedNode) -> Result<(), HarnessError> {
        let ended = self.cloud.baremetal().clear_maintenance(&node.uuid, &ManualPermit, soon()).await;
        ended.map_err(cloud("end a maintenance"))?;
        self.bmc(node, "on").await.map(drop)
    }

    /// Waits until a node is in a maintenance of ours, and off by its BMC.
    pub(super) async fn fenced(&self, node: &TestbedNode) -> Result<(), HarnessError> {
        self.off(node, "to be fenced again", Node::is_fenced).await
    }

    /// Waits until a node is off by its BMC, and like this by Ironic.
    async fn off(
        &self,
        node: &TestbedNode,
        what: &str,
        is_so: impl Fn(&Node) -> bool,
    ) -> Result<(), HarnessError> {
        let log = self.log("ironic");
        until_every(LOOK_EVERY, &format!("{} {what}", node.name), PATIENCE, &log, async || {
            let (read, is_on) = (self.node(&node.uuid).await?, self.is_on(node).await?);
            Ok(match is_so(&read) && !is_on {
                true => WaitStatus::There(()),
                false => WaitStatus::NotYet(format!("on: {is_on}; {read:?}")),
            })
        })
        .await
    }

    /// Takes a spare that is claimed for us, as an administrator can: ends our claim and makes another. Tells its name.
    pub(super) async fn take(&self, node: &TestbedNode) -> Result<String, HarnessError> {
        let (baremetal, doing) = (self.cloud.baremetal(), || cloud("claim a node"));
        let read = self.node(&node.uuid).await?;
        let claim = read.instance_uuid.ok_or_else(|| unexpected(format!("{} is not claimed", node.name)))?;
        self.unclaim(&claim).await?;
        let name = "somebody-elses".to_owned();
        let request = AllocationSpec {
            owner: read.owner,
            uuid: None,
            name: allocation(&name)?,
            resource_class: read.resource_class.unwrap_or_default(),
            traits: BTreeSet::new(),
            candidate_nodes: vec![node.uuid.clone()],
            extra: BTreeMap::new(),
        };
        baremetal.create_allocation(&request, &ManualPermit, soon()).await.map_err(doing())?;
        self.until(&node.uuid, "to be claimed", |node| node.instance_uuid.is_some()).await?;
        Ok(name)
    }

    /// Ends a claim, by its name or UUID.
    pub(super) async fn unclaim(&self, claim: &str) -> Result<(), HarnessError> {
        let deleted =
            self.cloud.baremetal().delete_allocation(&allocation(claim)?, &ManualPermit, soon()).await;
        deleted.map_err(cloud("give a node back"))
    }

    /// Mends a node's BMC, ends what Ironic has begun because of it (a maintenance of ours stays), and waits until it is off.
    pub(super) async fn mend(&self, node: &TestbedNode) -> Result<(), HarnessError> {
        self.bmc(node, if node.pool == Pool::Redfish { "up" } else { "thaw" }).await?;
        let read = self.until(&node.uuid, "to be let go", |_| true).await?;
        if read.maintenance && !read.is_fenced() {
            let ended = self.cloud.baremetal().clear_maintenance(&node.uuid, &ManualPermit, soon()).await;
            ended.map_err(cloud("mend a node"))?;
        }
        self.off(node, "to be off", Node::is_settled).await
    }

    /// Unbinds a port that no node has by Ironic's note, as an administrator can: of a failover that was never ended.
    pub(super) async fn unbind(&self, port: &PortId) -> Result<(), HarnessError> {
        let read = self.port(port).await?;
        if read.host_id.is_none_or(|host| host.is_empty()) {
            return Ok(());
        }
        let change = PortChange { host_id: Some(String::new()), ..PortChange::default() };
        let unbound = self
            .cloud
            .network()
            .update_port(port, &change, read.revision_number, &ManualPermit, soon())
            .await;
        unbound.map(drop).map_err(cloud("unbind a port"))
    }

    /// Gives a node back as it was in the beginning: well, off, available, with nothing.
    pub(super) async fn clear(&self, node: &TestbedNode) -> Result<(), HarnessError> {
        self.bmc(node, if node.pool == Pool::Redfish { "up" } else { "thaw" }).await?;
        let (baremetal, uuid, name) = (self.cloud.baremetal(), &node.uuid, &node.name);
        self.until(uuid, "to be let go", |_| true).await?;
        let doing = || cloud("clear a node");
        baremetal.clear_maintenance(uuid, &ManualPermit, soon()).await.map_err(doing())?;
        let mut read = self.until(uuid, "to be out of maintenance", |node| !node.maintenance).await?;
        // Undeploying a node whose BMC was dead a moment ago may fail once, and is done again, as a person would.
        for _ in 0..2 {
            if read.provision_state == ProvisionState::Available {
                break;
            }
            let deleted = ProvisionTarget::Deleted;
            baremetal.set_provision(uuid, &deleted, &ManualPermit, soon()).await.map_err(doing())?;
            let is_over = |node: &Node| {
                matches!(node.provision_state, ProvisionState::Available | ProvisionState::Error)
            };
            read = self.until(uuid, "to be undeployed", is_over).await?;
        }
        if read.provision_state != ProvisionState::Available {
            return Err(unexpected(format!("{name} is {:?} and cannot be undeployed", read.provision_state)));
        }
        // Of a cluster that is no more.
        if let Some(claim) = &read.instance_uuid {
            self.unclaim(claim).await?;
        }
        // From its NICs: listing the VIFs of all nodes at once is too much for the conductor on a loaded machine.
        for nic in baremetal.ports(Some(uuid), soon()).await.map_err(doing())? {
            let Some(vif) = nic.vif() else { continue };
            let vif = vif.parse().map_err(|error: BadId| unexpected(error.to_string()))?;
            baremetal.detach_vif(uuid, &vif, &ManualPermit, soon()).await.map_err(doing())?;
        }
        // Ironic only says what it has noted: the BMC is asked.
        if self.is_on(node).await? {
            baremetal.set_power(uuid, PowerTarget::Off, &ManualPermit, soon()).await.map_err(doing())?;
        }
        self.until(uuid, "to be off", |node| node.power_state == Some(PowerState::Off)).await?;
        for target in baremetal.volume_targets(Some(uuid), soon()).await.map_err(doing())? {
            baremetal.delete_volume_target(&target.uuid, &ManualPermit, soon()).await.map_err(doing())?;
        }
        Ok(())
    }

    /// Waits until nothing is under way at the node and it is as wished.
    async fn until(
        &self,
        node: &NodeUuid,
        what: &str,
        is_so: impl Fn(&Node) -> bool,
    ) -> Result<Node, HarnessError> {
        let log = self.log("ironic");
        until_every(LOOK_EVERY, &format!("node {node} {what}"), PATIENCE, &log, async || {
            let read = self.node(node).await?;
            let is_there = read.is_settled() && is_so(&read);
            Ok(if is_there { WaitStatus::There(read) } else { WaitStatus::NotYet(format!("{read:?}")) })
        })
        .await
    }

    fn log(&self, service: &str) -> PathBuf {
        self.work.join(format!("log/{service}.log"))
    }
}

fn access(base: u16) -> CloudAccess {
    let user = CloudUser::Password {
        name: "failover".to_owned(),
        domain: "default".to_owned(),
        project: "service".to_owned(),
        project_domain: "default".to_owned(),
    };
    let keystone = format!("http://127.0.0.1:{}/v3", base + 500);
    CloudAccess { keystone, ca: None, region: None, interface: CloudInterface::Public, user }
}

/// `pxe2`: of which pool, and which of it.
fn named(name: &str) -> Option<(&str, Pool, u8)> {
    Pool::ALL.into_iter().find_map(|pool| Some((name, pool, name.strip_prefix(pool.prefix())?.parse().ok()?)))
}

fn allocation(claim: &str) -> Result<AllocationName, HarnessError> {
    claim.parse().map_err(|error: BadId| unexpected(error.to_string()))
}

fn soon() -> Instant {
    Instant::now() + PATIENCE
}

pub(super) fn unexpected(what: String) -> HarnessError {
    HarnessError::Unexpected(what)
}

fn cloud(doing: &'static str) -> impl FnOnce(CallError) -> HarnessError {
    move |error| unexpected(format!("{doing}: {}", causes(&error)))
}
