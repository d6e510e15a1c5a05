//! `hactl node add` and `spare add`: build a new node's document from options, test its BMC, and apply it.

mod bmc;

use crate::output::eprint_screen;
use crate::session::bmc::access::{BmcAccess, fix_with_options};
use crate::session::follow::wait::{ProgressLog, is_refused_as};
use crate::session::inventory::probe::{self, BmcHosts};
use crate::session::node::join_code::{JoinCommand, TTL};
use crate::session::{CliError, CliResult, Session, segment};
use crate::{encode, render};
use bmc::NewBmc;
use clap::{ArgGroup, Args};
use ha_api::ErrorCode;
use ha_api::security::secrets::generate_key;
use ha_api::types::{ApplyRequest, ApplyResponse, InstanceDetail, NodeDetail};
use policies::{
    DeviceCheck, Documents, FenceDevice, Identity, Mac, Node, Power, Probe, Sealed, SwitchPort, WatchdogLevel,
};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The default port for TCP probes. A refused connection counts as a reply too, so nothing has to listen there.
const PROBE_PORT: u16 = 22;

#[derive(Serialize, Deserialize)]
struct NodeAddOutput {
    #[serde(flatten)]
    described: ApplyResponse,
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<JoinCommand>,
}

// A probe is required, because without one a crashed agent looks like a dead server.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("probe").args(["address", "probe_tcp"]).multiple(true).required(true))]
pub(crate) struct NodeAdd {
    #[command(flatten)]
    pub(crate) node: NewNode,
    /// Name of the instance that runs on the node (default: none, the node is a spare).
    #[arg(long, value_name = "NAME")]
    pub(crate) instance: Option<policies::InstanceId>,
    /// Monitor the node by probes only.
    #[arg(long)]
    pub(crate) no_agent: bool,
    /// Do not test the BMC or read its GUID.
    #[arg(long)]
    pub(crate) no_check: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("user", |it| it.required(false).requires("bmc")))]
pub(crate) struct NewNode {
    /// Node name; a deleted node's name can be reused.
    pub(crate) name: String,
    /// BMC address: HOST for IPMI, or else Redfish; https://HOST[:PORT] for Redfish; HOST:PORT for IPMI.
    #[arg(long, value_name = "HOST", required_unless_present = "watchdog", requires = "user")]
    bmc: Option<String>,
    #[command(flatten)]
    access: Option<BmcAccess>,
    /// Let the node's watchdog complete a fence. Without --bmc it is the only fencing level.
    #[arg(long)]
    watchdog: bool,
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
    /// The node's own address, probed by ping and on TCP port 22.
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<std::net::IpAddr>,
    /// TCP address to probe, e.g. its SSH port.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) probe_tcp: Option<String>,
    /// Chassis serial number; you must then type it to fence or remove the node.
    #[arg(long)]
    pub(crate) serial: Option<String>,
    /// The GUID that the node's BMC must report before any power-off.
    #[arg(long)]
    pub(crate) guid: Option<String>,
    /// The member that runs on this node.
    #[arg(long, value_name = "ID")]
    pub(crate) member: Option<u64>,
}

impl Session {
    pub(crate) async fn add_node(&self, add: NodeAdd) -> CliResult {
        let name = &add.node.name;
        self.refuse_existing(&add).await?;
        let mut node = self.node_with_bmc(&add).await?;

        let mut members = None;
        if !add.no_agent {
            members = Some(self.heartbeat_addresses().await?);
            // Set a placeholder key that no agent has. No heartbeat is then accepted, and the node is never judged failed before its server
            // joins.
            let key = generate_key().map_err(|error| CliError::local("generate a key", &error))?;
            node.agent_key = Some(Sealed(key.to_string()));
        }
        let instances =
            add.instance.iter().map(|instance| serde_json::json!({ "name": instance, "node": name }));
        let instances = encode::from_json_value(&instances.collect())
            .map_err(|error| CliError::local("describe the instance", &error))?;
        let documents = Documents { nodes: vec![node], instances, ..Documents::default() };
        eprint_screen(&probe::warning(&documents.nodes))?;
        let described = self.client.order(Method::POST, "/v1/apply", &ApplyRequest { documents }).await?;
        let mut added = NodeAddOutput { described, join: None };
        if let Some(members) = members {
            let join = self.join_command(name, TTL, &members).await;
            if join.is_err() {
                ProgressLog::default().print(vec![format!(
                    "{name} was added, but has no code; run `hactl node join-code {name}`"
                )])?;
            }
            added.join = Some(join?);
        }
        let mut next = match (&add.instance, add.node.member) {
            (Some(instance), _) => {
                format!(
                    "\nThen give {instance} its units, addresses and mounts with `hactl instance set {instance}`.\n"
                )
            }
            (None, Some(_)) => String::new(),
            (None, None) if add.node.bmc.is_none() => String::new(),
            (None, None) => format!(
                "\nWith these options, leave {name} on. Without them, shut it down, then run `hactl spare drill {name}`.\n"
            ),
        };
        if add.node.watchdog {
            next.push_str(&format!("\nThen arm its watchdog. On {name}, run `ha-agent watchdog enable`.\n"));
        }

        self.print(&added, |NodeAddOutput { described, join }| {
            let join = join.as_ref().map(|join| self.render_join(join) + &next).unwrap_or_default();
            render::applied(described, &self.printer.screen()) + &join
        })
    }

    async fn refuse_existing(&self, add: &NodeAdd) -> Result<(), CliError> {
        let name = &add.node.name;
        match self.client.get::<NodeDetail>(&format!("/v1/nodes/{}", segment(name))).await {
            Err(error) if is_refused_as(&error, ErrorCode::NotThere) => {}
            known => {
                return Err(CliError::Ended(format!(
                    "{name} already exists ({}); change it with `hactl node set`, or get a code with `hactl node join-code`",
                    known?.record.state
                )));
            }
        }
        let Some(instance) = &add.instance else { return Ok(()) };
        match self.client.get::<InstanceDetail>(&format!("/v1/instances/{instance}")).await {
            Err(error) if is_refused_as(&error, ErrorCode::NotThere) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => Err(CliError::Ended(format!(
                "instance {instance} already exists; choose another name, or leave out --instance to add a spare"
            ))),
        }
    }

    async fn node_with_bmc(&self, add: &NodeAdd) -> Result<Node, CliError> {
        let Some((address, access)) = add.node.bmc.as_deref().zip(add.node.access.as_ref()) else {
            return node(&add.node, vec![]);
        };
        let bmc = NewBmc { address, access, guid: add.node.guid.as_deref() };

        let password = access.read_password(&add.node.name)?;
        let described = bmc::described(&bmc, &password)?;
        if add.no_check && bmc::needs_fingerprint(&described) {
            return Err(CliError::Usage("with --no-check, an https BMC needs --fingerprint".to_owned()));
        }

        let mut node = node(&add.node, vec![described])?;
        if !add.no_check {
            let (device, check) = self.find_bmc(&bmc, &password).await?;
            let found = accept_check(check, add)?;
            node.identity.guid = node.identity.guid.or(found);
            node.fencing = vec![device];
        }
        Ok(node)
    }
}

/// Returns the GUID that the BMC reports, if that is unique.
fn accept_check(check: DeviceCheck, add: &NodeAdd) -> Result<Option<String>, CliError> {
    let DeviceCheck { device, power, guid, findings, health, .. } = check;
    let refuse = |reason: &str, fix: &str| {
        Err(CliError::EndedWithHint {
            reason: format!("{device}: {reason}; nothing was changed"),
            hint: format!("{fix}; --no-check skips this test"),
        })
    };

    let mut warnings = vec![];
    for finding in findings {
        let (reason, fix) =
            (format!("{} ({})", finding.fault, finding.detail), fix_with_options(finding.fault));
        if finding.blocks {
            return refuse(&reason, fix);
        }
        warnings.push(format!("warning: {device}: {reason}; {fix}"));
    }
    if add.instance.is_some() && power == Some(Power::Off) {
        return refuse("the node is powered off, so it cannot be running an instance", "check --bmc");
    }

    let guid = guid.filter(|guid| ha_api::base::guid::is_unique(guid));
    if guid.is_none() {
        warnings.push(format!(
            "warning: {device} reports no unique GUID; make sure that it is this server's BMC"
        ));
    }
    if let Some(health) = health.filter(|it| !it.is_ok()) {
        warnings.push(format!("warning: {device} reports the hardware as {health}"));
    }

    ProgressLog::default().print(warnings)?;
    Ok(guid)
}

fn node(add: &NewNode, fencing: Vec<FenceDevice>) -> Result<Node, CliError> {
    let name = add.name.parse().map_err(|error| CliError::Usage(format!("{error}")))?;
    let port = |text: &String| {
        let (provider, port) = text.split_once('/').ok_or_else(|| {
            CliError::Usage(format!("--port {text:?} is not PROVIDER/PORT, as in rack/sw1/3"))
        })?;
        let provider =
            provider.parse().map_err(|error| CliError::Usage(format!("--port {text:?}: {error}")))?;
        Ok(SwitchPort { provider, port: port.to_owned() })
    };
    let tcp = add.probe_tcp.clone().or(add.address.map(|ip| SocketAddr::new(ip, PROBE_PORT).to_string()));
    let node = Node {
        name,
        identity: Identity { guid: add.guid.clone(), serial: add.serial.clone() },
        domains: pairs("--domain", &add.domain)?,
        labels: pairs("--label", &add.label)?,
        fencing,
        watchdog: WatchdogLevel { fence: add.watchdog, ..WatchdogLevel::default() },
        ports: add.port.iter().map(port).collect::<Result<_, CliError>>()?,
        boot_macs: add.boot_mac.clone(),
        standby: None,
        initiator: add.initiator.clone(),
        probe: Probe { tcp, icmp: add.address.map(|ip| ip.to_string()), ..Probe::default() },
        agent_key: None,
        links: BTreeMap::new(),
        member: add.member.map(policies::MemberId),
        instances_max: None,
        capabilities: policies::Capabilities::default(),
        storage_addresses: [].into(),
    };
    if BmcHosts::default().is_probed(&node) {
        return Err(CliError::Usage(format!(
            "the probe is the BMC's address, and {}; give the server's own address in --address or --probe-tcp",
            probe::REASON
        )));
    }
    Ok(node)
}

pub(crate) fn pairs(option: &str, texts: &[String]) -> Result<BTreeMap<String, String>, CliError> {
    let mut pairs = BTreeMap::new();
    for text in texts {
        let pair = text.split_once('=').filter(|(key, value)| !key.is_empty() && !value.is_empty());
        let (key, value) =
            pair.ok_or_else(|| CliError::Usage(format!("{option} {text:?} is not KEY=VALUE")))?;
        if pairs.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(CliError::Usage(format!("{option} {key} is given twice")));
        }
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_pair_is_given_once_and_whole() {
        let pairs = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            super::pairs("--domain", &texts).map_err(|failure| failure.to_string())
        };
        assert_eq!(pairs(&["rack=r2", "pdu=a"]).unwrap().len(), 2);
        assert_eq!(pairs(&["rack"]), Err("hactl: --domain \"rack\" is not KEY=VALUE".to_owned()));
        assert_eq!(pairs(&["rack=1", "rack=2"]), Err("hactl: --domain rack is given twice".to_owned()));
    }
}
