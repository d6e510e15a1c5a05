//! Lays the rows of a table over the nodes that exist. An import adds and changes keys; it removes none.

use super::cells::{self, SSH_PORT, bracketed, with_port};
use super::columns::Meaning;
use super::{LISTED_MAX, Row, Table};
use crate::inventory::edit::{self, Edit};
use policies::{Documents, Instance, Node, first_of};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use supervisor::api::Amending;

/// What a BMC needs, and whether one answer may serve several nodes.
pub(super) const REQUIRED: [(&str, bool); 4] =
    [("bmc.address", false), ("bmc.user", true), ("bmc.password", true), ("bmc.fingerprint", false)];
const IPMI_PORT: &str = "623";

pub(super) struct Server {
    place: String,
    /// As the cluster has it, or only a name.
    pub(super) node: Node,
    is_new: bool,
    /// By key.
    pub(super) values: BTreeMap<String, String>,
    default_policy: Option<String>,
}

pub(super) fn read(
    table: &Table,
    meanings: &[Meaning],
    known: &Documents,
    is_unicode: bool,
) -> Result<Vec<Server>, Vec<String>> {
    let known: BTreeMap<_, _> = known.nodes.iter().map(|node| (node.name.as_str(), node)).collect();
    let (mut servers, mut mistakes) = (vec![], vec![]);
    let mut seen = BTreeMap::new();
    for row in &table.rows {
        let place = &row.place;
        let mut values = match values(row, &table.headers, meanings, is_unicode) {
            Ok(values) => values,
            Err(found) => {
                mistakes.extend(found);
                continue;
            }
        };
        for (key, value) in &values {
            let (first, spelling) =
                seen.entry((key.clone(), value.to_lowercase())).or_insert((place, value.clone()));
            if *first != place && ["name", "instance"].contains(&key.as_str()) {
                mistakes.push(format!("{place} has the same {key} as {first}; each needs its own"));
            } else if spelling != value && key.starts_with("domains.") {
                mistakes.push(format!(
                    "{place}: {key} differs from {first} only in case; use the same spelling for both"
                ));
            }
        }
        let Some(name) = values.remove("name") else {
            mistakes.push(format!("{place} has no server name; fill it in or delete the row"));
            continue;
        };
        let old = known.get(name.as_str());
        if let Some(ssh) = row.ssh.as_ref().filter(|_| old.is_none()) {
            values.entry("probe.tcp".to_owned()).or_insert_with(|| ssh.clone());
        }
        match old.map_or_else(|| object(&json!({ "name": name })), |old| Ok((*old).clone())) {
            Ok(node) => servers.push(Server {
                place: place.clone(),
                node,
                is_new: old.is_none(),
                values,
                default_policy: None,
            }),
            Err(why) => mistakes.push(format!("{place}: {why}")),
        }
    }
    if table.rows.is_empty() {
        mistakes.push("it lists no servers; check that this is the right file".to_owned());
    }
    if mistakes.is_empty() { Ok(servers) } else { Err(mistakes) }
}

fn values(
    row: &Row,
    headers: &[String],
    meanings: &[Meaning],
    is_unicode: bool,
) -> Result<BTreeMap<String, String>, Vec<String>> {
    let (mut values, mut mistakes) = (BTreeMap::new(), vec![]);
    for (column, cell) in &row.cells {
        let (Some(header), Some(Meaning::Key(key))) = (headers.get(*column), meanings.get(*column)) else {
            continue;
        };
        let mut mistake = |why: &str| mistakes.push(format!("{}, column {header:?}: {why}", row.place));
        match cell.as_ref().map(|cell| cells::read(key, header, cell)) {
            // It is asked for.
            Err(_) if key == "bmc.password" => {}
            Err(why) => {
                mistake(&format!("it {why}; write one plain value, or add --column '{header}=ignore'"));
            }
            Ok(Err(why)) => mistake(why),
            Ok(Ok(None)) => {}
            Ok(Ok(Some(value))) if !is_unicode && !value.is_ascii() && edit::is_secret(key) => {
                mistake("its letters depend on the file's code page; save the file as UTF-8");
            }
            Ok(Ok(Some(value))) => {
                let (other, first) = values.entry(key.clone()).or_insert((header, value.clone()));
                if *first != value {
                    mistake(&format!(
                        "column {other:?} has a different {key}; rename one, or choose with --column '{other}={key}'"
                    ));
                }
            }
        }
    }
    match mistakes.is_empty() {
        true => Ok(values.into_iter().map(|(key, (_, value))| (key, value)).collect()),
        false => Err(mistakes),
    }
}

pub(super) fn fill(servers: &mut [Server], defaults: &[Edit]) -> Result<(), String> {
    for Edit { key, value } in defaults {
        let value = value.as_ref().ok_or("an import cannot remove keys; use `hactl node set NODE KEY-`")?;
        for server in servers.iter_mut().filter(|server| server.get(key).is_none()) {
            match key.as_str() {
                "policy" => server.default_policy = Some(value.clone()),
                "bmc.port" if !server.is_new => {}
                _ => drop(server.values.insert(key.clone(), value.clone())),
            }
        }
    }
    Ok(())
}

pub(super) fn documents(servers: Vec<Server>, known: &Documents) -> Result<Amending, Vec<String>> {
    let mut mistakes = vec![];
    for (key, may_be_shared) in REQUIRED {
        let lacking = listed(servers.iter().filter(|server| server.lacks(key)).map(|server| &server.node));
        let other_way = match may_be_shared {
            true => format!("add --default {key}={}", if edit::is_secret(key) { "-" } else { "VALUE" }),
            false => "choose other hosts with --limit".to_owned(),
        };
        mistakes.extend(lacking.map(|nodes| {
            format!("{key} is missing for {nodes}; fill it in, name its column with --column, or {other_way}")
        }));
    }
    let mut amending = Amending::default();
    if mistakes.is_empty() {
        for mut server in servers {
            mistakes.extend(
                server.add_to(&mut amending, known).err().map(|why| format!("{}: {why}", server.place)),
            );
        }
    }
    if mistakes.is_empty() { Ok(amending) } else { Err(mistakes) }
}

/// What the operator may not expect of the new nodes.
pub(super) fn warnings(Amending { before, documents }: &Amending) -> String {
    let old: BTreeSet<_> = before.nodes.iter().map(|node| &node.name).collect();
    let active: BTreeSet<_> = documents.instances.iter().map(|instance| &instance.node).collect();
    let new = || documents.nodes.iter().filter(|node| !old.contains(&node.name));
    let spares = listed(new().filter(|node| !active.contains(&node.name))).map(|nodes| {
        format!("warning: these nodes have no instance and become spares, which a failover may take: {nodes}. Add a column `instance` for servers that are in use.\n")
    });
    let unwatched =
        listed(new().filter(|node| node.probe.is_empty() && node.agent_key.is_none())).map(|nodes| {
            format!("warning: nothing monitors {nodes}. Set probe.tcp or agent_key with `hactl node set`.\n")
        });
    spares.into_iter().chain(unwatched).collect()
}

impl Server {
    fn get(&self, key: &str) -> Option<String> {
        self.values.get(key).cloned().or_else(|| edit::get(&self.node, key))
    }

    fn address(&self) -> Option<String> {
        self.get("bmc.address").or_else(|| self.get("bmc.url"))
    }

    fn is_redfish(&self) -> bool {
        self.get("bmc.driver")
            .map_or_else(|| self.address().is_some_and(|it| it.contains("://")), |it| it == "redfish")
    }

    fn sets(&self, prefix: &str) -> bool {
        self.values.keys().any(|key| key.starts_with(prefix))
    }

    pub(super) fn lacks(&self, key: &str) -> bool {
        let needs_bmc = self.sets("bmc.") || self.is_new && !self.sets("fencing.");
        needs_bmc
            && match key {
                "bmc.address" => self.address().is_none(),
                "bmc.fingerprint" => {
                    let is_plain = || {
                        [self.address(), self.get("bmc.url")]
                            .iter()
                            .flatten()
                            .any(|it| it.starts_with("http://"))
                    };
                    self.is_redfish() && !is_plain() && self.get(key).or_else(|| self.get("bmc.ca")).is_none()
                }
                _ => self.get(key).is_none(),
            }
    }

    fn add_to(
        &mut self,
        Amending { before, documents }: &mut Amending,
        known: &Documents,
    ) -> Result<(), String> {
        let policy = self.values.remove("policy");
        let service = self.values.extract_if(.., |key, _| key.starts_with("instance."));
        let service = Vec::from_iter(service.map(|(key, value)| Edit {
            key: key.trim_start_matches("instance.").to_owned(),
            value: Some(value),
        }));
        if let Some(name) = self.values.remove("instance") {
            let old = known.instances.iter().find(|instance| instance.name.as_str() == name);
            let policy = policy.or(self.default_policy.take().filter(|_| old.is_none()));
            let new: Instance = object(&json!({ "name": name, "node": self.node.name, "policy": policy }))?;
            before.instances.extend(old.cloned());
            let instance = match old {
                Some(old) => {
                    Instance { node: new.node, policy: new.policy.or(old.policy.clone()), ..old.clone() }
                }
                None => new,
            };
            documents.instances.push(edit::edited_instance(&instance, &service)?);
        } else if let Some(Edit { key, .. }) = service.first() {
            return Err(format!("it has instance.{key}, but no instance; name one in a column `instance`"));
        }
        self.complete_bmc()?;
        if let Some(address) = self.values.remove("probe.tcp") {
            self.set_address("probe.tcp", &address, with_port(&address, SSH_PORT));
        }
        let edits: Vec<_> = self
            .values
            .iter()
            .map(|(key, value)| Edit { key: key.clone(), value: Some(value.clone()) })
            .collect();
        documents.nodes.push(edit::edited(&self.node, &edits)?);
        before.nodes.extend((!self.is_new).then(|| self.node.clone()));
        Ok(())
    }

    /// Turns address and port into the keys of the BMC's driver.
    fn complete_bmc(&mut self) -> Result<(), String> {
        let is_redfish = self.is_redfish();
        let Some(mut address) = self.address().filter(|_| self.sets("bmc.")) else { return Ok(()) };
        self.values.remove("bmc.address");
        if let Some(port) = self.values.remove("bmc.port") {
            address = with_port(&address, &port);
            if !address.ends_with(&format!(":{port}")) {
                return Err("the port in the BMC's address differs from bmc.port; keep one".to_owned());
            }
        }
        let (driver, key, complete) = match (is_redfish, address.contains("://")) {
            (true, true) => ("redfish", "bmc.url", address.clone()),
            (true, false) => ("redfish", "bmc.url", format!("https://{}", bracketed(&address))),
            (false, false) => ("ipmi", "bmc.address", with_port(&address, IPMI_PORT)),
            (false, true) => {
                return Err("the BMC's address is a URL, but its driver is not redfish; write only the host"
                    .to_owned());
            }
        };
        self.values.entry("bmc.driver".to_owned()).or_insert_with(|| driver.to_owned());
        self.set_address(key, &address, complete);
        Ok(())
    }

    /// A file that names the host that the node already has leaves its scheme and port alone.
    fn set_address(&mut self, key: &str, given: &str, complete: String) {
        let is_same = |old: &str| {
            old == given
                || old
                    .strip_prefix(&bracketed(given))
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '/']))
        };
        if !edit::get(&self.node, key)
            .is_some_and(|old| is_same(&old) || old.split_once("://").is_some_and(|(_, rest)| is_same(rest)))
        {
            self.values.insert(key.to_owned(), complete);
        }
    }
}

fn object<T: DeserializeOwned>(value: &serde_json::Value) -> Result<T, String> {
    serde_json::from_slice(value.to_string().as_bytes())
        .map_err(|error| crate::inventory::formats::explained(&error.to_string()))
}

fn listed<'a>(nodes: impl Iterator<Item = &'a Node>) -> Option<String> {
    Some(first_of(nodes.map(|node| node.name.to_string()), LISTED_MAX).join(", "))
        .filter(|names| !names.is_empty())
}
