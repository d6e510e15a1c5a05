//! The interfaces of an emulated switch: their configuration, what its hardware has applied, and what it reports.

use roxmltree::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

#[derive(Clone, Default)]
pub(crate) struct InterfaceConfig {
    pub(crate) is_enabled: bool,
    pub(crate) description: String,
    /// The leaves of `switched-vlan`, by name and value.
    pub(crate) vlans: Vec<(String, String)>,
}

#[derive(Clone, Default)]
pub(crate) struct Interface {
    pub(crate) config: InterfaceConfig,
    applied: InterfaceConfig,
    pub(crate) bond: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum StateSource {
    #[default]
    Hardware,
    /// Both statuses follow the configuration. The counters are real.
    Configuration,
    /// `state` repeats `config`, and has no statuses.
    Nothing,
}

#[derive(Clone, Default)]
pub(crate) struct Model {
    /// Names that begin with `Po` are bonds.
    pub(crate) interfaces: BTreeMap<String, Interface>,
    /// Interfaces whose configuration the hardware does not apply.
    pub(crate) stuck: BTreeSet<String>,
    pub(crate) state_source: StateSource,
    /// If set, each physical interface is the Linux device with this prefix, and each VLAN is a bridge `vlanID`.
    pub(crate) devices: Option<String>,
}

pub(crate) fn ip(arguments: &str) -> String {
    let output = Command::new("ip").args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "ip {arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn child<'a, 'i>(node: Node<'a, 'i>, name: &str) -> Option<Node<'a, 'i>> {
    node.descendants().find(|it| it.has_tag_name(name))
}

fn text(node: Node, name: &str) -> Option<String> {
    Some(child(node, name)?.text()?.to_owned())
}

impl Model {
    /// Adds an access port.
    pub(crate) fn add(&mut self, name: &str, is_enabled: bool, vlan: u16, bond: Option<&str>) {
        let vlans = [("interface-mode", "ACCESS".to_owned()), ("access-vlan", vlan.to_string())];
        let vlans = vlans.map(|(leaf, value)| (leaf.to_owned(), value)).into();
        let config = InterfaceConfig { is_enabled, description: String::new(), vlans };
        let interface = Interface { applied: config.clone(), config, bond: bond.map(str::to_owned) };
        self.interfaces.insert(name.to_owned(), interface);
    }

    pub(super) fn edit(&mut self, edit: Node) {
        for node in edit.descendants().filter(|it| it.has_tag_name("interface")) {
            let name = text(node, "name").unwrap();
            let config = &mut self.interfaces.get_mut(&name).unwrap().config;
            config.is_enabled = text(node, "enabled").unwrap() == "true";
            config.description = text(node, "description").unwrap_or(config.description.clone());
            if let Some(vlans) = child(node, "switched-vlan") {
                let leaves = child(vlans, "config").unwrap().children();
                config.vlans = leaves
                    .map(|it| (it.tag_name().name().to_owned(), it.text().unwrap().to_owned()))
                    .collect();
            }
        }
    }

    pub(crate) fn apply(&mut self) {
        for (_, interface) in self.interfaces.iter_mut().filter(|(name, _)| !self.stuck.contains(*name)) {
            interface.applied = interface.config.clone();
        }
        let Some(prefix) = &self.devices else { return };
        for (name, interface) in self.interfaces.iter().filter(|(name, _)| !name.starts_with("Po")) {
            let vlans = &self.interfaces[interface.bond.as_ref().unwrap_or(name)].applied.vlans;
            let (_, vlan) =
                vlans.iter().find(|(leaf, _)| leaf == "access-vlan" || leaf == "native-vlan").unwrap();
            let state = if interface.applied.is_enabled { "up" } else { "down" };
            ip(&format!("link set {prefix}{name} master vlan{vlan} {state}"));
        }
    }

    /// Whether the hardware has enabled the interface, whether it has a link, and the bytes that it has received.
    fn hardware(&self, name: &str) -> (bool, bool, Option<u64>) {
        match self.devices.as_ref().filter(|_| !name.starts_with("Po")) {
            Some(prefix) => {
                let link: serde_json::Value =
                    serde_json::from_str(&ip(&format!("-j -s link show {prefix}{name}"))).unwrap();
                let has = |flag: &str| link[0]["flags"].as_array().unwrap().contains(&flag.into());
                (has("UP"), has("LOWER_UP"), link[0]["stats64"]["rx"]["bytes"].as_u64())
            }
            None => {
                (self.interfaces[name].applied.is_enabled, self.interfaces[name].applied.is_enabled, None)
            }
        }
    }

    /// The named interface, or all.
    pub(super) fn xml(&self, filter: Node) -> String {
        let wanted = text(filter, "name");
        let names = self.interfaces.keys().filter(|name| wanted.as_ref().is_none_or(|it| it == *name));
        let interfaces = String::from_iter(names.map(|name| self.interface_xml(name)));
        format!("<interfaces xmlns='http://openconfig.net/yang/interfaces'>{interfaces}</interfaces>")
    }

    fn interface_xml(&self, name: &str) -> String {
        let Interface { config, applied, bond } = &self.interfaces[name];
        let enabled = format!("<enabled>{}</enabled>", config.is_enabled);
        let statuses = |admin, oper, received: Option<u64>| {
            let [admin, oper] = [admin, oper].map(|is_up| if is_up { "UP" } else { "DOWN" });
            let counters = received
                .map_or(String::new(), |it| format!("<counters><in-octets>{it}</in-octets></counters>"));
            format!("<admin-status>{admin}</admin-status><oper-status>{oper}</oper-status>{counters}")
        };
        let (admin, oper, received) = self.hardware(name);
        let state = match self.state_source {
            StateSource::Hardware => statuses(admin, oper, received),
            StateSource::Configuration => statuses(config.is_enabled, config.is_enabled, received),
            StateSource::Nothing => String::new(),
        };
        let leaves = |it: &InterfaceConfig| {
            String::from_iter(it.vlans.iter().map(|(leaf, value)| format!("<{leaf}>{value}</{leaf}>")))
        };
        let inner = match bond {
            Some(bond) => format!(
                "<config><aggregate-id xmlns='http://openconfig.net/yang/interfaces/aggregate'>{bond}</aggregate-id></config>"
            ),
            None => format!(
                "<switched-vlan xmlns='http://openconfig.net/yang/vlan'><config>{}</config><state>{}</state></switched-vlan>",
                leaves(config),
                leaves(applied)
            ),
        };
        let (kind, parent, module) = match name.starts_with("Po") {
            true => ("ieee8023adLag", "aggregation", "aggregate"),
            false => ("ethernetCsmacd", "ethernet", "ethernet"),
        };
        let description = config.description.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        format!(
            "<interface><name>{name}</name><config><type>ianaift:{kind}</type><description>{description}</description>{enabled}</config>\
             <state>{enabled}{state}</state><{parent} xmlns='http://openconfig.net/yang/interfaces/{module}'>{inner}</{parent}></interface>"
        )
    }
}
