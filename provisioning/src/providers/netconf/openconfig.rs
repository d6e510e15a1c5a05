//! A port in the models openconfig-interfaces, -if-ethernet, -if-aggregate and -vlan: the filters, their results, and the edit.

use super::failure::{Failure, excerpt};
use super::session::{BASE, Session};
use super::xml::{self, escape, value, values};
use roxmltree::Node;
use std::collections::BTreeSet;
use std::fmt;
use vocabulary::{LogIndex, Refusal};

const INTERFACES: &str = "http://openconfig.net/yang/interfaces";
const ETHERNET: &str = "http://openconfig.net/yang/interfaces/ethernet";
const AGGREGATE: &str = "http://openconfig.net/yang/interfaces/aggregate";
const VLAN: &str = "http://openconfig.net/yang/vlan";
const VLAN_MAX: u16 = 4094;
/// The length of ` [ha:TOKEN]` with 12 digits.
const TOKEN_BYTES: usize = 18;

const VLANS_FILTER: &str = "<network-instances xmlns=\"http://openconfig.net/yang/network-instance\">\
    <network-instance><name/><vlans><vlan><vlan-id/><state><status/></state></vlan></vlans></network-instance></network-instances>";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum PortSetting {
    Closed,
    Open(Vlans),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Vlans {
    Access(u16),
    /// `allowed` includes the native VLAN, which some switches do not pass otherwise.
    Trunk {
        native: u16,
        allowed: BTreeSet<u16>,
    },
    /// A setting that we never write, such as a trunk with all VLANs.
    Other,
}

#[derive(Debug, Default)]
pub(super) struct Interface {
    pub(super) name: String,
    /// From the configuration.
    pub(super) is_enabled: bool,
    has_config: bool,
    pub(super) admin_status: Option<String>,
    pub(super) oper_status: Option<String>,
    pub(super) in_octets: Option<u64>,
    /// The bond that it is a member of.
    pub(super) bond: Option<String>,
}

#[derive(Debug)]
pub(super) struct Port {
    pub(super) interface: Interface,
    /// Present for a bond.
    pub(super) members: Option<Vec<Interface>>,
    /// The operator's part of the description.
    description: String,
    pub(super) token: LogIndex,
    pub(super) configured_vlans: Option<Vlans>,
    /// The leaves that `configured_vlans` was read from, as XML.
    vlan_leaves: String,
    pub(super) applied_vlans: Option<Vlans>,
}

fn port_filter(name: &str) -> String {
    format!(
        "<interfaces xmlns=\"{INTERFACES}\"><interface><name>{}</name></interface></interfaces>",
        escape(name)
    )
}

/// Asks for all interfaces, because the model lists a bond's members only if the bond is static.
fn members_filter() -> String {
    let bond = format!("<aggregate-id xmlns=\"{AGGREGATE}\"/>");
    format!(
        "<interfaces xmlns=\"{INTERFACES}\"><interface><name/><config/>\
         <state><admin-status/><oper-status/><counters><in-octets/></counters></state>\
         <ethernet xmlns=\"{ETHERNET}\"><config>{bond}</config><state>{bond}</state></ethernet></interface></interfaces>"
    )
}

/// The switch's VLANs that are not suspended. A switch without the model answers with an error or an empty list, which gives `None`.
pub(super) async fn active_vlans(session: &mut Session) -> Result<Option<BTreeSet<u16>>, Failure> {
    let read = |data: Node| {
        let listed = xml::all(data, "network-instances/network-instance/vlans/vlan");
        let active = listed.iter().filter(|it| value(**it, "state/status") != Some("SUSPENDED"));
        let active = active.filter_map(|it| value(*it, "vlan-id")?.parse().ok());
        (!listed.is_empty()).then(|| active.collect())
    };
    Ok(session.get(VLANS_FILTER, read).await?.ok().flatten())
}

impl Vlans {
    pub(super) fn new(untagged: u16, tagged: &BTreeSet<u16>) -> Vlans {
        let allowed = tagged.iter().copied().chain([untagged]).collect();
        if tagged.is_empty() { Vlans::Access(untagged) } else { Vlans::Trunk { native: untagged, allowed } }
    }

    pub(super) fn ids(&self) -> BTreeSet<u16> {
        match self {
            Vlans::Access(vlan) => [*vlan].into(),
            Vlans::Trunk { allowed, .. } => allowed.clone(),
            Vlans::Other => BTreeSet::new(),
        }
    }

    /// Reads the `config` or `state` of a `switched-vlan`.
    fn read(container: Node) -> Option<Vlans> {
        let id = |leaf| value(container, leaf)?.parse().ok();
        let vlans = match value(container, "interface-mode")? {
            "ACCESS" => id("access-vlan").map(Vlans::Access),
            "TRUNK" => (id("native-vlan").zip(vlan_list(&values(container, "trunk-vlans"))))
                .map(|(native, tagged)| Vlans::new(native, &tagged)),
            _ => None,
        };
        Some(vlans.unwrap_or(Vlans::Other))
    }

    fn xml(&self) -> String {
        match self {
            Vlans::Access(vlan) => {
                format!("<interface-mode>ACCESS</interface-mode><access-vlan>{vlan}</access-vlan>")
            }
            Vlans::Trunk { native, allowed } => {
                let allowed =
                    String::from_iter(allowed.iter().map(|it| format!("<trunk-vlans>{it}</trunk-vlans>")));
                format!("<interface-mode>TRUNK</interface-mode><native-vlan>{native}</native-vlan>{allowed}")
            }
            Vlans::Other => String::new(),
        }
    }
}

/// Parses ids and ranges such as `10..20`. An empty list means all VLANs, and gives `None` as an invalid one does.
fn vlan_list(items: &[&str]) -> Option<BTreeSet<u16>> {
    let (mut vlans, mut count) = (BTreeSet::new(), 0);
    for item in items {
        let (low, high) = item.split_once("..").unwrap_or((item, item));
        let range = low.parse::<u16>().ok()?..=high.parse().ok()?;
        count += range.len();
        if range.is_empty() || count > 2 * usize::from(VLAN_MAX) {
            return None;
        }
        vlans.extend(range);
    }
    (!vlans.is_empty()).then_some(vlans)
}

impl fmt::Display for Vlans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// Keeps a reading short.
        const SHOWN_MAX: usize = 32;
        match self {
            Vlans::Access(vlan) => write!(f, "vlan {vlan}"),
            Vlans::Trunk { native, allowed } if allowed.len() > SHOWN_MAX => {
                write!(f, "vlan {native} and {} tagged", allowed.len() - 1)
            }
            Vlans::Trunk { native, allowed } => {
                let tagged = allowed.iter().copied().filter(|it| it != native).collect();
                write!(f, "vlan {}", vocabulary::vlans(*native, &tagged))
            }
            Vlans::Other => write!(f, "other VLANs"),
        }
    }
}

impl Interface {
    fn read(node: Node) -> Interface {
        let text = |path| value(node, path).map(str::to_owned);
        Interface {
            name: text("name").unwrap_or_default(),
            is_enabled: value(node, "config/enabled") != Some("false"),
            has_config: !xml::all(node, "config").is_empty(),
            admin_status: text("state/admin-status"),
            oper_status: text("state/oper-status"),
            in_octets: value(node, "state/counters/in-octets").and_then(|it| it.parse().ok()),
            bond: text("ethernet/config/aggregate-id").or_else(|| text("ethernet/state/aggregate-id")),
        }
    }

    /// One `interface` of an edit. `leaves` go into its `config`, and `rest` after it.
    fn edit(&self, kind: &str, is_enabled: bool, leaves: &str, rest: &str) -> String {
        let name = format!("<name>{}</name>", escape(&self.name));
        // These are mandatory if the port exists only as hardware so far.
        let identity =
            format!("{name}<type xmlns:t=\"urn:ietf:params:xml:ns:yang:iana-if-type\">t:{kind}</type>");
        let identity = if self.has_config { "" } else { &identity };
        format!(
            "<interface>{name}<config>{identity}{leaves}<enabled>{is_enabled}</enabled></config>{rest}</interface>"
        )
    }
}

impl Port {
    pub(super) async fn get(session: &mut Session, name: &str) -> Result<Port, Failure> {
        let absent = || {
            let reason = format!("the switch has no port {}; check the node's `ports`", excerpt(name));
            Failure::Refused(Refusal::NotConfigured(reason))
        };
        // XML cannot carry these.
        if name.contains(char::is_control) {
            return Err(absent());
        }
        let port = session.get(&port_filter(name), |data| Port::read(data, name)).await?;
        let mut port = port.map_err(|error| error.refusal())?.ok_or_else(absent)?;
        if port.members.is_some() {
            let members = session.get(&members_filter(), |data| port.read_members(data)).await?;
            members.map_err(|error| error.refusal())?;
        }
        Ok(port)
    }

    /// Reads the result of [`port_filter`]. A bond needs [`Port::read_members`] too.
    fn read(data: Node, name: &str) -> Option<Port> {
        let node =
            xml::all(data, "interfaces/interface").into_iter().find(|it| value(*it, "name") == Some(name))?;
        let listed = values(node, "aggregation/state/member");
        let is_lag = |path| value(node, path).is_some_and(|it| it.ends_with("ieee8023adLag"));
        let is_bond = is_lag("config/type") || is_lag("state/type") || !listed.is_empty();
        let unread =
            |name: &str| Interface { name: name.to_owned(), is_enabled: true, ..Interface::default() };
        let parent = if is_bond { "aggregation" } else { "ethernet" };
        let vlans =
            |part| xml::all(node, &format!("{parent}/switched-vlan/{part}")).pop().and_then(Vlans::read);
        let leaves = |leaf: &&str| {
            let found = values(node, &format!("{parent}/switched-vlan/config/{leaf}"));
            String::from_iter(found.iter().map(|it| format!("<{leaf}>{}</{leaf}>", escape(it))))
        };
        let (description, token) = split_token(value(node, "config/description").unwrap_or_default());
        Some(Port {
            interface: Interface::read(node),
            members: is_bond.then(|| listed.into_iter().map(unread).collect()),
            description: description.to_owned(),
            token,
            configured_vlans: vlans("config"),
            vlan_leaves: ["interface-mode", "native-vlan", "access-vlan", "trunk-vlans"]
                .iter()
                .map(leaves)
                .collect(),
            applied_vlans: vlans("state"),
        })
    }

    /// Reads the result of [`members_filter`]. An interface is a member if either the configuration or the state says so.
    fn read_members(&mut self, data: Node) {
        let Some(members) = &mut self.members else { return };
        let mut listed = BTreeSet::from_iter(members.iter().map(|it| it.name.clone()));
        let names_bond = |node, path| value(node, path) == Some(&self.interface.name);
        let read = xml::all(data, "interfaces/interface").into_iter().filter(|it| {
            value(*it, "name").is_some_and(|name| listed.remove(name))
                || names_bond(*it, "ethernet/config/aggregate-id")
                || names_bond(*it, "ethernet/state/aggregate-id")
        });
        let read = Vec::from_iter(read.map(Interface::read));
        members.retain(|it| listed.contains(&it.name));
        members.extend(read);
    }

    /// The port itself, then its members.
    pub(super) fn interfaces(&self) -> impl Iterator<Item = &Interface> {
        [&self.interface].into_iter().chain(self.members.iter().flatten())
    }

    /// Whether a token can be added without harm to the operator's description. Text that was not UTF-8 cannot be written back.
    pub(super) fn has_room_for_token(&self, description_max: usize) -> bool {
        self.description.len() + TOKEN_BYTES <= description_max
            && !self.description.contains(char::REPLACEMENT_CHARACTER)
    }

    /// The `config` of the `edit-config` that gives the port this setting.
    pub(super) fn edit(&self, setting: &PortSetting, token: Option<LogIndex>) -> String {
        let token = token.map(|it| it.0.to_string());
        match setting {
            PortSetting::Closed => self.config(token, None, |_| false),
            PortSetting::Open(vlans) => self.config(token, Some(&vlans.xml()), |_| true),
        }
    }

    /// The `config` of an open whose leaves all have their present values, except that the token is spelled differently.
    pub(super) fn restating_edit(&self, has_token: bool) -> String {
        let token = has_token.then(|| format!("0{}", self.token.0));
        let vlan_leaves = Some(self.vlan_leaves.as_str()).filter(|it| !it.is_empty());
        self.config(token, vlan_leaves, |it| it.is_enabled)
    }

    fn config(
        &self,
        token: Option<String>,
        vlan_leaves: Option<&str>,
        is_enabled: fn(&Interface) -> bool,
    ) -> String {
        let description = token.map_or(String::new(), |token| {
            format!(
                "<description>{}</description>",
                escape(format!("{} [ha:{token}]", self.description).trim_start())
            )
        });
        let (kind, parent, namespace) = match self.members {
            Some(_) => ("ieee8023adLag", "aggregation", AGGREGATE),
            None => ("ethernetCsmacd", "ethernet", ETHERNET),
        };
        // A merge would keep the old tagged VLANs.
        let vlans = vlan_leaves.map_or(String::new(), |leaves| {
            format!(
                "<{parent} xmlns=\"{namespace}\"><switched-vlan xmlns=\"{VLAN}\">\
                 <config xmlns:nc=\"{BASE}\" nc:operation=\"replace\">{leaves}</config></switched-vlan></{parent}>"
            )
        });

        let port = self.interface.edit(kind, is_enabled(&self.interface), &description, &vlans);
        let members =
            self.members.iter().flatten().map(|it| it.edit("ethernetCsmacd", is_enabled(it), "", ""));
        format!(
            "<config><interfaces xmlns=\"{INTERFACES}\">{port}{}</interfaces></config>",
            String::from_iter(members)
        )
    }
}

/// Splits a description into the operator's text and our token.
fn split_token(description: &str) -> (&str, LogIndex) {
    let split = description.strip_suffix(']').and_then(|it| it.rsplit_once("[ha:"));
    let split = split.and_then(|(text, token)| Some((text.trim_end(), LogIndex(token.parse().ok()?))));
    split.unwrap_or((description, LogIndex(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ranges_are_expanded_and_an_empty_list_is_not_a_set_of_vlans() {
        assert_eq!(vlan_list(&["7", "10..12"]), Some([7, 10, 11, 12].into()));
        for invalid in [&[][..], &["12..10"], &["1..65535"], &["x"]] {
            assert_eq!(vlan_list(invalid), None, "{invalid:?}");
        }
    }

    proptest! {
        #[test]
        fn a_token_leaves_the_description_as_it_was(text in "(a|é| a|\\[ha:|\\]|1){0,9}", token: u64) {
            let description = format!("{text} [ha:{token}]");
            prop_assert_eq!(split_token(&description), (text.as_str(), LogIndex(token)));
        }

        #[test]
        fn no_vlan_list_panics(item in "([0-9]{1,6}|\\.\\.|-|é){0,4}") {
            prop_assert!(vlan_list(&[&item]).is_none_or(|it| !it.is_empty()));
        }
    }
}
