//! The sites that a seed chooses from. Most have three instances on six nodes, and differ in what can prove a fence. In the others,
//! services share nodes (`site/shared.rs`).

mod shared;

use crate::{Dice, SiteInventory, name};
use policies::*;

pub(crate) const NODES: usize = 6;
pub(crate) const INSTANCES: [&str; 3] = ["db", "mail", "web"];
/// The second volume of `db`. The storage can lose it.
pub(crate) const SCRATCH: &str = "scratch";
/// The node that waits as a hot spare, unless instances are held.
pub(crate) const HOT_SPARE: usize = 5;

/// Which sites the seeds draw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Sites {
    /// Each instance has a node of its own
    Spares,
    /// Up to four services share a node
    Shared,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SiteKind {
    /// Storage and switch prove that a node is cut off.
    Provable,
    /// The storage accepts a revoke, and leaves the node its access.
    Unprovable,
    /// No volumes and no ports.
    PowerAlone,
    /// Each node has its own system, and a holder mounts a shared volume.
    Held,
    /// Like `Held`, with several services on a node. If it `revokes`, the storage admits only the node that has a volume.
    Shared { revokes: bool },
}

impl SiteKind {
    pub(crate) fn draw(sites: Sites, dice: &mut Dice) -> SiteKind {
        use SiteKind::*;
        match sites {
            Sites::Spares => *dice.one_of(&[Provable, Unprovable, PowerAlone, Held]),
            Sites::Shared => Shared { revokes: dice.chance(400) },
        }
    }

    /// True if its instances are services.
    pub(crate) fn has_holders(self) -> bool {
        matches!(self, SiteKind::Held | SiteKind::Shared { .. })
    }

    pub(crate) fn is_shared(self) -> bool {
        matches!(self, SiteKind::Shared { .. })
    }

    /// True if a node can use a volume only while the storage admits it.
    pub(crate) fn guards_volumes(self) -> bool {
        self.attaches() || self == SiteKind::Shared { revokes: true }
    }

    /// True if volumes and networks are attached to nodes.
    pub(crate) fn attaches(self) -> bool {
        matches!(self, SiteKind::Provable | SiteKind::Unprovable)
    }

    pub(crate) fn inventory(self, dice: &mut Dice) -> SiteInventory {
        if let SiteKind::Shared { revokes } = self {
            return shared::inventory(revokes, dice);
        }

        let rack =
            |name| format!("[[provider]]\nname = '{name}'\nkind = 'rack'\nurl = 'http://h'\ntoken = 't'\n");
        let mut text = rack("rack") + &rack("unused");
        text += "[[provider]]\nname = 'array'\nkind = 'iscsi'\nurl = 'http://h'\ntoken = 't'\n";
        if self == SiteKind::Held {
            text += "[[provider]]\nname = 'nas'\nkind = 'shared'\n";
            text.extend(INSTANCES.map(|it| format!("volumes.{it}.url = 'nfs://192.0.2.1/{it}'\n")));
        } else {
            text += "[[provider]]\nname = 'pxe'\nkind = 'boot'\nurls = ['http://m1:7480']\n\
                     images.idle.linux.kernel = 'http://h/vmlinuz'\n";
        }
        text.extend((0..NODES).map(|number| self.node(number)));
        text.extend(INSTANCES.iter().enumerate().map(|(number, name)| self.instance(number, name)));
        let mut documents: Documents =
            toml::from_str(&text).unwrap_or_else(|why| unreachable!("the site is valid: {why}"));
        let mut policy = dice.one_of(&Vec::from_iter(Policy::presets())).1.clone();
        policy.acting = Acting::default();
        policy.backups.kept = 3;
        policy.fencing.power_alone = self == SiteKind::PowerAlone;
        for it in ["site", "unused"] {
            documents.policies.push(PolicyDocument { name: name(it), policy: policy.clone() });
        }
        SiteInventory { documents }
    }

    fn node(self, number: usize) -> String {
        let mut text = format!(
            "[[node]]\nname = 'n{number}'\nagent_key = 'k'\nprobe.tcp = 'n{number}:22'\ninitiator = 'iqn.n{number}'\n\
             boot_macs = ['02:00:00:00:00:0{number}']\n\
             fencing = [{{ driver = 'ipmi', address = 'bmc{number}', user = 'ha', password = 'first' }}]\n"
        );
        if self.attaches() {
            text += &format!("ports = [{{ provider = 'rack', port = 'p{number}' }}]\n");
        }
        if number == HOT_SPARE && !self.has_holders() {
            text += "standby = { provider = 'pxe', image = 'idle' }\n";
        }
        text
    }

    fn instance(self, number: usize, name: &str) -> String {
        let boot = format!("boot = {{ provider = 'rack', image = '{name}' }}\n");
        let scratch = if number == 0 {
            format!(", {{ provider = 'array', volume = '{SCRATCH}' }}")
        } else {
            String::new()
        };
        let rest = match self {
            SiteKind::Provable | SiteKind::Unprovable => format!(
                "{boot}volumes = [{{ provider = 'array', volume = '{name}' }}{scratch}]\nnetworks = [{{ vlan = {} }}]\n",
                vlan_of(name)
            ),
            SiteKind::PowerAlone => boot,
            SiteKind::Held | SiteKind::Shared { .. } => service(number, name, "nas"),
        };
        format!("[[instance]]\nname = '{name}'\nnode = 'n{number}'\npolicy = 'site'\ntenant = 'shop'\n{rest}")
    }
}

/// The volume, the mount and the unit have the instance's name.
fn service(number: usize, name: &str, provider: &str) -> String {
    format!(
        "volumes = [{{ provider = '{provider}', volume = '{name}' }}]\nmounts = [{{ volume = '{name}', path = '/srv/{name}' }}]\n\
         addresses = [{{ address = '192.0.2.5{number}/24' }}]\nunits = ['{name}.service']\n"
    )
}

/// Each instance has its own. Its first volume has its name.
pub(crate) fn vlan_of(instance: &str) -> u16 {
    (10..).zip(INSTANCES).find(|(_, name)| *name == instance).map_or(0, |(vlan, _)| vlan)
}

/// The machine of a node, whose name is `n3` or `n3-new`.
pub(crate) fn number_of(node: &NodeId) -> usize {
    let digit = node.as_str().chars().nth(1).and_then(|it| it.to_digit(10));
    digit.map_or_else(|| unreachable!("{node} is a node of the site"), |it| it as usize)
}
