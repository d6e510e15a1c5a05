//! The initial setup of a simulation: members, nodes, instances and a policy.
//!
//! Why it exists: everything here is drawn from the seed before anything happens, so that it can be printed and cut
//! down.
//! What it never does: change afterwards.

use super::script::{Mode, Script};
use super::sites::{self, draw::Draw};
use agent_protocol::key::Key;
use operator::Dice;
use policies::*;
use raft_store::{SnapshotConfig, Timing};
use std::collections::BTreeMap;
use supervisor::security::seal::{Seal, Secret};

/// The only image that the boot service has.
pub const IMAGE: &str = "image";

/// The settings that are constant during a run.
pub struct SimSetup {
    /// The member that begins the cluster.
    pub founder: MemberId,
    pub timing: Timing,
    pub snapshots: SnapshotConfig,
    pub policy: Policy,
    /// Seals the inventory's secrets.
    pub seal: Seal,
    /// Whether members act on what they find out about each other's disks, and make the nodes their witnesses.
    pub reconciles_issues: bool,
}

/// The inventory documents that are applied to the cluster, and each node's key.
pub struct SimInventory {
    /// For `hactl apply`.
    pub documents: Documents,
    /// Keys of the agents.
    pub keys: BTreeMap<NodeId, Key>,
}

pub(super) fn name<T: std::str::FromStr>(text: &str) -> T
where
    T::Err: std::fmt::Debug,
{
    #[expect(clippy::expect_used, reason = "the simulator writes all names")]
    text.parse().expect("a good name")
}

/// Nodes that carry an instance each, and spares, in racks of four. The members' own boot service serves them, unless the
/// members run inside them.
pub fn inventory(seal: &Seal, script: &Script, dice: &mut Dice) -> SimInventory {
    let (instances, spares) = (script.instances, script.spares);
    let mut documents = Documents::default();
    let (mut keys, has_disks) = (BTreeMap::new(), script.mode == Mode::Disks);
    let linux = Image::Linux { kernel: "http://sim".to_owned(), initrd: vec![], args: String::new() };
    let (urls, images) = (vec![name("http://sim")], BTreeMap::from([(IMAGE.to_owned(), linux)]));
    documents.providers.push(Provider { name: name("boot"), kind: ProviderKind::Boot { urls, images } });
    for kind in ["array", "switch"] {
        let provider: ProviderId = name(kind);
        let token = sealed(seal, Secret::ProviderToken(&provider), b"token");
        let url = "http://sim".to_owned();
        let has_iscsi = matches!(script.mode, Mode::Disks | Mode::Services | Mode::Orders | Mode::Large);
        let kind = match has_iscsi && kind == "array" {
            true => ProviderKind::Iscsi { url, ca: None, token },
            false => ProviderKind::Rack { url, token },
        };
        documents.providers.push(Provider { name: provider, kind });
    }
    for number in 0..instances + spares {
        let kind = if number < instances { "n" } else { "s" };
        let node: NodeId = name(&format!("{kind}{number:02}"));
        let key = Key::new(std::array::from_fn(|_| dice.byte()));
        documents.nodes.push(describe(seal, &node, &key, number, script.hot > 0));
        keys.insert(node, key);
    }
    let is_inside = script.mode == Mode::Inside;
    for (number, node) in (0..instances).zip(&documents.nodes) {
        documents.instances.push(Instance {
            addresses: vec![],
            mounts: vec![],
            units: vec![],
            addresses_after: None,
            compare: Default::default(),
            check: None,
            checks: BTreeMap::new(),
            name: name(&format!("i{number:02}")),
            node: node.name.clone(),
            home: None,
            apart_from: Default::default(),
            policy: Some(name("sim")),
            tenant: (script.mode == Mode::Orders && number == 0).then(|| name("acme")),
            labels: BTreeMap::new(),
            volumes: vec![Volume { provider: name("array"), volume: name(&format!("v{number:02}")) }],
            networks: vec![Network::Vlans(Vlans {
                vlan: 100 + u16::try_from(number).unwrap_or(0),
                tagged: std::collections::BTreeSet::new(),
                mac: None,
            })],
            boot: (!has_disks).then(|| Boot {
                provider: name(if is_inside { "array" } else { "boot" }),
                image: IMAGE.to_owned(),
            }),
            needs: BTreeMap::new(),
            requires: Default::default(),
            member: is_inside.then_some(MemberId(number + 1)),
            disk: None,
        });
    }
    if script.mode.has_site() {
        script.site.describe(&mut documents);
    }
    if script.mode == Mode::Sites {
        sites::describe(&Draw::of(script.seed), &mut documents);
    }
    if script.mode == Mode::Proofs {
        script.proof_site.describe(&mut documents);
        // A node without an instance has the default policy, under which it would wait 30 s after its unblocking.
        documents.policies.push(PolicyDocument { name: PolicyId::default(), policy: script.policy.clone() });
    }
    documents.policies.push(PolicyDocument { name: name("sim"), policy: script.policy.clone() });
    SimInventory { documents, keys }
}

pub(super) fn sealed(seal: &Seal, secret: Secret<'_>, plain: &[u8]) -> Sealed {
    #[expect(clippy::expect_used, reason = "short secrets can be sealed")]
    seal.seal(secret, plain).expect("a sealed secret")
}

fn describe(seal: &Seal, node: &NodeId, key: &Key, number: u64, hot: bool) -> Node {
    let rack = number / 4;
    let password = sealed(seal, Secret::BmcPassword(node), b"password");
    Node {
        links: Default::default(),
        member: None,
        instances_max: None,
        name: node.clone(),
        identity: Identity::default(),
        domains: BTreeMap::from([("rack".to_owned(), format!("r{rack}"))]),
        labels: BTreeMap::new(),
        fencing: vec![FenceDevice::Ipmi {
            address: node.to_string(),
            user: "sim".to_owned(),
            password,
            cipher_suite: 17,
            boot_device: None,
            console: false,
        }],
        ports: vec![SwitchPort { provider: name("switch"), port: node.to_string() }],
        watchdog: policies::WatchdogLevel::default(),
        boot_macs: vec![name(&format!("02:00:00:00:{:02x}:{:02x}", number / 256, number % 256))],
        standby: hot.then(|| Boot { provider: name("boot"), image: IMAGE.to_owned() }),
        initiator: Some(node.to_string()),
        probe: Probe { tcp: Some(node.to_string()), ..Probe::default() },
        agent_key: Some(sealed(seal, Secret::AgentKey(node), key.to_hex().as_bytes())),
        capabilities: Default::default(),
        storage_addresses: [].into(),
    }
}
