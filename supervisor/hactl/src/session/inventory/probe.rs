//! Finds probes that point at a BMC or at the member itself. These reply regardless of the server's state, so a hung server would look healthy.
//!
//! Addresses are compared as written. Names are not resolved, because the members may resolve them differently.

use policies::{FenceDevice, Node, Probe};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(crate) const REASON: &str = "a BMC answers even when its server hangs";
/// Where a BMC itself listens: SSH, HTTP, HTTPS and IPMI.
const BMC_PORTS: [u16; 4] = [22, 80, 443, 623];

/// A host and port. Without a port it is the whole host.
struct ProbeEndpoint {
    host: String,
    port: Option<u16>,
}

impl ProbeEndpoint {
    fn new(address: &str) -> ProbeEndpoint {
        let address = address.split_once("://").map_or(address, |(_, rest)| rest);
        let address = address.split('/').next().unwrap_or_default();
        let split = address.rsplit_once(':').filter(|_| address.parse::<IpAddr>().is_err());
        let split = split.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
        let (host, port) = split.unwrap_or((address, None));
        let host = host.trim_matches(['[', ']', '.']);
        let host =
            host.parse::<IpAddr>().map_or_else(|_| host.to_lowercase(), |ip| ip.to_canonical().to_string());
        ProbeEndpoint { host, port }
    }

    fn has_usual_port(&self) -> bool {
        self.port.is_none_or(|port| BMC_PORTS.contains(&port))
    }
}

/// Whether the address is one of the usual ways to write "this machine".
pub(crate) fn is_localhost(address: &str) -> bool {
    const HOSTS: &str = "127.0.0.1 ::1 0.0.0.0 :: localhost localhost4 localhost6 localhost.localdomain ip6-localhost ip6-loopback";
    let host = ProbeEndpoint::new(address).host;
    HOSTS.split(' ').any(|it| it == host) || host.ends_with(".localhost")
}

pub(crate) fn is_loopback(address: &str) -> bool {
    ProbeEndpoint::new(address).host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn bmcs(node: &Node) -> impl Iterator<Item = ProbeEndpoint> {
    node.fencing.iter().flat_map(|device| match device.bmc().unwrap_or(device) {
        FenceDevice::Ipmi { address, .. } | FenceDevice::Redfish { url: address, .. } => {
            vec![ProbeEndpoint::new(address)]
        }
        // Ignore devices with a plug: such a device is shared, and may be a hypervisor that is itself a node.
        FenceDevice::Agent { devices } => {
            let own = devices.iter().filter(|it| !it.parameters.contains_key("plug"));
            own.filter_map(|it| it.parameters.get("ip")).map(|ip| ProbeEndpoint::new(ip)).collect()
        }
        FenceDevice::Ironic { .. } => vec![],
    })
}

/// The hosts that are BMCs. A host with an unusual port is excluded, because it may be a server that runs virtual BMCs.
#[derive(Default)]
pub(crate) struct BmcHosts(BTreeSet<String>);

impl BmcHosts {
    pub(crate) fn of<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> BmcHosts {
        BmcHosts(
            nodes
                .into_iter()
                .flat_map(bmcs)
                .filter(ProbeEndpoint::has_usual_port)
                .map(|bmc| bmc.host)
                .collect(),
        )
    }

    /// Whether the probe reaches a known BMC host or the node's own BMC. If the probe and the BMC use different unusual ports on one host,
    /// the ports are assumed to be forwarded to different machines.
    pub(crate) fn is_reached(&self, node: &Node, probe: &str) -> bool {
        let probe = ProbeEndpoint::new(probe);
        let is_same = |bmc: ProbeEndpoint| {
            bmc.host == probe.host
                && (bmc.has_usual_port() || probe.has_usual_port() || bmc.port == probe.port)
        };
        self.0.contains(&probe.host) || bmcs(node).any(is_same)
    }

    pub(crate) fn is_probed(&self, node: &Node) -> bool {
        let Probe { tcp, icmp, http, .. } = &node.probe;
        let probes = [tcp.as_deref(), icmp.as_deref(), http.as_ref().map(|url| url.authority())];
        probes.into_iter().flatten().any(|probe| self.is_reached(node, probe))
    }
}

/// Returns warnings of probes that something other than the server answers, or an empty string.
pub(crate) fn warning(nodes: &[Node]) -> String {
    [bmc_warning(nodes), localhost_warning(nodes), shared_host_warning(nodes)].concat()
}

fn localhost_warning(nodes: &[Node]) -> String {
    let is_local = |node: &&Node| {
        let Probe { tcp, icmp, http, .. } = &node.probe;
        let probes = [tcp.as_deref(), icmp.as_deref(), http.as_ref().map(|url| url.authority())];
        probes.into_iter().flatten().any(is_localhost)
    };
    super::listed(nodes.iter().filter(is_local).map(|node| &node.name)).map_or(String::new(), |nodes| {
        format!("warning: {nodes}: each member would probe itself; give `probe` the server's own address\n")
    })
}

/// A gateway that forwards ports answers for a server that is dead. Emulated servers share a loopback address.
fn shared_host_warning(nodes: &[Node]) -> String {
    let mut by_host: BTreeMap<String, Vec<&Node>> = BTreeMap::new();
    for node in nodes {
        if let Some(tcp) = node.probe.tcp.as_deref().filter(|it| !is_loopback(it) && !is_localhost(it)) {
            by_host.entry(ProbeEndpoint::new(tcp).host).or_default().push(node);
        }
    }

    let sharing = by_host.into_values().filter(|nodes| nodes.len() > 1).flatten();
    super::listed(sharing.map(|node| &node.name)).map_or(String::new(), |nodes| {
        format!("warning: {nodes}: their probes go to one host, which may answer for a dead server; give `probe` the server's own address\n")
    })
}

fn bmc_warning(nodes: &[Node]) -> String {
    let bmcs = BmcHosts::of(nodes);
    let probed = super::listed(nodes.iter().filter(|node| bmcs.is_probed(node)).map(|node| &node.name));
    probed.map_or(String::new(), |nodes| {
        format!("warning: {nodes}: the probe is a BMC's address, and {REASON}; give `probe` the server's own address\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(bmc: &str, probe: &str) -> Node {
        let device = if bmc.contains("://") { "driver = 'redfish', url" } else { "driver = 'ipmi', address" };
        let text = format!(
            "name = 'n1'\nprobe.{probe}\nfencing = [{{ {device} = '{bmc}', user = 'u', password = 'p' }}]"
        );
        toml::from_str(&text).unwrap()
    }

    #[test]
    fn a_bmc_is_known_in_any_spelling() {
        for (bmc, probe, is_bmc) in [
            ("192.0.2.1:623", "tcp = '192.0.2.1:2222'", true),
            ("192.0.2.1:6230", "tcp = '192.0.2.1:22'", true),
            ("192.0.2.1:6230", "icmp = '::ffff:192.0.2.1'", true),
            ("[fd00::9]:623", "icmp = 'FD00:0::9'", true),
            ("https://BMC.lan./", "http = 'http://bmc.lan:8080/up'", true),
            ("http://192.0.2.1:8000", "tcp = '192.0.2.1:8000'", true),
            ("192.0.2.1:6230", "tcp = '192.0.2.1:2222'", false),
            ("192.0.2.1:623", "tcp = '192.0.2.11:22'", false),
        ] {
            assert_eq!(!warning(&[node(bmc, probe)]).is_empty(), is_bmc, "{bmc} {probe}");
        }
    }

    #[test]
    fn a_probe_of_the_member_or_of_a_gateway_is_named() {
        let probed = |tcp: &str| node("192.0.2.9:623", &format!("tcp = '{tcp}'"));
        assert!(warning(&[probed("localhost:2201")]).contains("would probe itself"));
        assert!(warning(&[probed("192.0.2.5:2201"), probed("192.0.2.5:2202")]).contains("one host"));
        assert_eq!(warning(&[probed("192.0.2.5:22"), probed("192.0.2.6:22")]), "");
        assert_eq!(warning(&[probed("127.0.1.1:2201"), probed("127.0.1.1:2202")]), "");
    }

    #[test]
    fn another_nodes_bmc_counts_unless_it_is_virtual() {
        let probed = node("192.0.2.9:623", "tcp = '192.0.2.1:22'");
        for (bmc, is_bmc) in [("192.0.2.1:623", true), ("192.0.2.1:6230", false)] {
            assert_eq!(BmcHosts::of([&node(bmc, "icmp = 'x'")]).is_probed(&probed), is_bmc);
        }
    }
}
