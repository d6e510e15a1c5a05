//! The fleet's names and documents: racks of 40 nodes with a switch each, and a storage host for every 25 racks.

use crate::rack::hex;
use std::net::{Ipv4Addr, SocketAddr};

pub(crate) const RACK_NODES: usize = 40;
const STORAGE_NODES: usize = 25 * RACK_NODES;
/// The untagged VLAN of each of an instance's two ports.
pub(super) const VLANS: [u16; 2] = [100, 200];

/// Nodes below `active` run an instance; the others are spares.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) nodes: usize,
    pub(crate) active: usize,
}

pub(super) struct Secrets {
    pub(super) guid: [u8; 16],
    pub(super) agent_key: [u8; 32],
    pub(super) password: String,
}

impl Secrets {
    pub(super) fn draw() -> Secrets {
        Secrets { guid: rand::random(), agent_key: rand::random(), password: hex(&rand::random::<[u8; 8]>()) }
    }
}

pub(super) fn node(n: usize) -> String {
    format!("node-{n}")
}

pub(crate) fn instance(n: usize) -> String {
    format!("db-{n}")
}

pub(super) fn volume(n: usize) -> String {
    format!("vol-{n}")
}

pub(super) fn initiator(n: usize) -> String {
    format!("iqn.2026-01.org.example:node-{n}")
}

pub(super) fn ports(n: usize) -> [String; 2] {
    ["a", "b"].map(|side| format!("{side}-{n}"))
}

impl Layout {
    pub(super) fn providers(self, api: SocketAddr) -> String {
        let provider = |name: String, kind: &str| {
            format!(
                "[[provider]]\nname = '{name}'\nkind = '{kind}'\nurl = 'http://{api}'\ntoken = 'benchmark'\n"
            )
        };
        let switches = (0..self.nodes.div_ceil(RACK_NODES)).map(|n| provider(format!("switch-{n}"), "rack"));
        let hosts =
            (0..self.active.div_ceil(STORAGE_NODES)).map(|n| provider(format!("storage-{n}"), "iscsi"));
        switches.chain(hosts).collect()
    }

    /// Node `n`, and its instance if it has one.
    pub(super) fn documents(self, n: usize, secrets: &Secrets, bmc: SocketAddr, probe: SocketAddr) -> String {
        let (name, initiator, [a, b], rack) = (node(n), initiator(n), ports(n), n / RACK_NODES);
        let (guid, key, password) = (hex(&secrets.guid), hex(&secrets.agent_key), &secrets.password);
        let node = format!(
            "[[node]]\nname = '{name}'\nagent_key = '{key}'\nidentity.guid = '{guid}'\ninitiator = '{initiator}'\n\
             domains.rack = 'r{rack}'\nprobe.tcp = '{probe}'\n\
             ports = [{{ provider = 'switch-{rack}', port = '{a}' }}, {{ provider = 'switch-{rack}', port = '{b}' }}]\n\
             fencing = [{{ driver = 'ipmi', address = '{bmc}', user = 'admin', password = '{password}', cipher_suite = 17 }}]\n"
        );
        if n >= self.active {
            return node;
        }
        // From the range for benchmarks (RFC 2544). Only a real holder would add the address or probe it.
        let [.., high, low] = (n + 1).to_be_bytes();
        let address = Ipv4Addr::new(198, 18, high, low);
        let (instance, volume, host, [first, second]) = (instance(n), volume(n), n / STORAGE_NODES, VLANS);
        format!(
            "{node}[[instance]]\nname = '{instance}'\nnode = '{name}'\npolicy = 'quick'\n\
             volumes = [{{ provider = 'storage-{host}', volume = '{volume}' }}]\n\
             mounts = [{{ volume = '{volume}', path = '/srv/{instance}' }}]\n\
             networks = [{{ vlan = {first} }}, {{ vlan = {second} }}]\n\
             addresses = [{{ address = '{address}/15' }}]\nunits = ['{instance}.service']\n"
        )
    }
}
