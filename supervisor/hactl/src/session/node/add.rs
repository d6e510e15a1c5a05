//! `hactl node add` and `spare add`: build a new node's document from options, test its BMC, and apply it.

use crate::output::eprint_screen;
use crate::session::follow::wait::{ProgressLog, is_refused_as};
use crate::session::inventory::probe::{self, BmcHosts};
use crate::session::inventory::{read_secret, with_upgrade_hint};
use crate::session::node::join_code::{JoinCommand, TTL};
use crate::session::{CliError, CliResult, Session, read_input, segment};
use crate::{encode, render};
use clap::{ArgGroup, Args};
use ha_api::ErrorCode;
use ha_api::security::secrets::generate_key;
use ha_api::types::{ApplyRequest, ApplyResponse, BmcCheckRequest, InstanceDetail, NodeDetail};
use policies::{
    BootDevice, DeviceCheck, Documents, FenceDevice, FenceFault, Identity, Mac, Node, Power, Probe, Sealed,
    SwitchPort,
};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

/// Where IPMI over LAN listens (IPMI 2.0 §13.1.2).
const RMCP_PORT: u16 = 623;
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
        let device = device(&add.node)?;
        let mut node = node(&add.node, device.clone())?;
        if !add.no_check {
            let found = self.check_bmc(device, &add).await?;
            node.identity.guid = node.identity.guid.or(found);
        }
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
        let next = match (&add.instance, add.node.member) {
            (Some(instance), _) => {
                format!(
                    "\nThen give {instance} its units, addresses and mounts with `hactl instance set {instance}`.\n"
                )
            }
            (None, Some(_)) => String::new(),
            (None, None) => format!(
                "\nWith these options, leave {name} on. Without them, shut it down, then run `hactl spare drill {name}`.\n"
            ),
        };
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

    /// Tests the BMC and returns its GUID, if that is unique.
    async fn check_bmc(&self, device: FenceDevice, add: &NodeAdd) -> Result<Option<String>, CliError> {
        let bmc = BmcCheckRequest { device, guid: add.node.guid.clone() };
        let checked = self.client.order(Method::POST, "/v1/bmc-check", &bmc).await;
        let DeviceCheck { device, power, guid, findings, .. } = checked.map_err(with_upgrade_hint)?;
        let refuse = |reason: &str, fix: &str| {
            Err(CliError::EndedWithHint {
                reason: format!("{device}: {reason}; nothing was changed"),
                hint: format!("{fix}; --no-check skips this test"),
            })
        };
        let mut warnings = vec![];
        for finding in findings {
            let reason = format!("{} ({})", finding.fault, finding.detail);
            let fixes = [
                (FenceFault::Password, "check --user and the password"),
                (FenceFault::Login, "check --user, or try --cipher-suite 3"),
                (FenceFault::Identity, "check --bmc and --guid"),
            ];
            let fix = fixes
                .iter()
                .find(|(fault, _)| *fault == finding.fault)
                .map_or(finding.fault.fix(), |it| it.1);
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
        ProgressLog::default().print(warnings)?;
        Ok(guid)
    }
}

fn device(add: &NewNode) -> Result<FenceDevice, CliError> {
    if add.bmc.contains("://") {
        let reason = "--bmc takes an IPMI address. Add a Redfish node with `hactl apply`, then run `hactl node join-code`";
        return Err(CliError::Usage(reason.to_owned()));
    }
    let (source, text) = match &add.password_file {
        Some(file) => read_input(file)?,
        None => ("standard input".to_owned(), read_secret(&format!("BMC password of {}: ", add.name))?),
    };
    let password = text.lines().next().unwrap_or_default();
    if password.is_empty() {
        return Err(CliError::Usage(format!(
            "{source}: no password in its first line; enter it at the prompt, or give --password-file"
        )));
    }
    Ok(FenceDevice::Ipmi {
        address: bmc_address(&add.bmc),
        user: add.user.clone(),
        password: Sealed(password.to_owned()),
        cipher_suite: add.cipher_suite,
        boot_device: add.boot_device,
        console: false,
    })
}

fn node(add: &NewNode, device: FenceDevice) -> Result<Node, CliError> {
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
        fencing: vec![device],
        ports: add.port.iter().map(port).collect::<Result<_, CliError>>()?,
        boot_macs: add.boot_mac.clone(),
        standby: None,
        initiator: add.initiator.clone(),
        probe: Probe { tcp, icmp: add.address.map(|ip| ip.to_string()), ..Probe::default() },
        agent_key: None,
        links: BTreeMap::new(),
        member: add.member.map(policies::MemberId),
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

/// `host:port`, with the usual port if none was typed.
fn bmc_address(typed: &str) -> String {
    if let Ok(address) = typed.parse::<Ipv6Addr>() {
        return format!("[{address}]:{RMCP_PORT}");
    }
    match typed.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => typed.to_owned(),
        Some(_) | None => format!("{typed}:{RMCP_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bmc_has_its_usual_port_unless_another_is_typed() {
        for (typed, address) in [
            ("10.1.0.9", "10.1.0.9:623"),
            ("10.1.0.9:7623", "10.1.0.9:7623"),
            ("bmc-9.lan", "bmc-9.lan:623"),
            ("fd00::9", "[fd00::9]:623"),
            ("[fd00::9]", "[fd00::9]:623"),
            ("[fd00::9]:7623", "[fd00::9]:7623"),
        ] {
            assert_eq!(bmc_address(typed), address);
        }
    }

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
