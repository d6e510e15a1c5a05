//! Merges the rows of a table into the existing nodes. An import adds and changes keys but never removes them.

use super::cells::{self, SSH_PORT, bracketed, with_port};
use super::columns::{ColumnMapping, ColumnOverrides, HeaderStyle, normalize_header};
use super::port::{IPMI_PORT, PortColumn, foreign_port_warning};
use super::table::Cell;
use super::warnings::ImportWarnings;
use super::{ImportRow, ImportTable};
use crate::encode;
use crate::session::inventory::edit::{self, KeyEdit};
use crate::session::inventory::listed;
use ha_api::types::AmendRequest;
use policies::{Documents, Instance, Node};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeMap;

/// The keys that a BMC requires, and whether one prompted value may apply to several nodes.
pub(super) const REQUIRED: [(&str, bool); 4] =
    [("bmc.address", false), ("bmc.user", true), ("bmc.password", true), ("bmc.fingerprint", false)];
/// Keys that only the Redfish driver has. `IPMI_KEYS` lists those that only the IPMI driver has.
const REDFISH_KEYS: [&str; 3] = ["bmc.system", "bmc.fingerprint", "bmc.ca"];
const IPMI_KEYS: [&str; 2] = ["bmc.cipher_suite", "bmc.console"];

pub(super) struct ImportedServer {
    location: String,
    /// The existing node, or a new one that has only a name.
    pub(super) node: Node,
    is_new: bool,
    /// The imported values, by key.
    pub(super) values: BTreeMap<String, String>,
    default_policy: Option<String>,
    /// Whether the header of the BMC address column mentions IPMI.
    names_ipmi: bool,
    /// The header of the column with `bmc.port`, if only its name suggests that meaning.
    port_header: Option<String>,
    warnings: Vec<String>,
}

pub(super) fn read(
    table: &ImportTable,
    mappings: &[ColumnMapping],
    overrides: &ColumnOverrides,
    defaults: &[KeyEdit],
    known: &Documents,
    is_unicode: bool,
) -> Result<Vec<ImportedServer>, Vec<String>> {
    let known: BTreeMap<_, _> = known.nodes.iter().map(|node| (node.name.as_str(), node)).collect();
    let (mut servers, mut errors) = (vec![], vec![]);
    let mut seen = BTreeMap::new();
    for row in &table.rows {
        let location = &row.location;
        let mut values = match values(row, &table.headers, mappings, defaults, is_unicode) {
            Ok(values) => values,
            Err(found) => {
                errors.extend(found);
                continue;
            }
        };
        for (key, value) in &values {
            let (first, spelling) =
                seen.entry((key.clone(), value.to_lowercase())).or_insert((location, value.clone()));
            if *first != location && ["name", "instance"].contains(&key.as_str()) {
                errors.push(format!("{location} has the same {key} as {first}; each needs its own"));
            } else if spelling != value && key.starts_with("domains.") {
                errors.push(format!(
                    "{location}: {key} differs from {first} only in case; use the same spelling for both"
                ));
            }
        }
        let Some(name) = values.remove("name") else {
            errors.push(format!("{location} has no server name; fill it in or delete the row"));
            continue;
        };
        let old = known.get(name.as_str());
        let mut warnings = row.warnings.clone();
        if let Some(ssh) = row.ssh.as_ref().filter(|_| old.is_none() && !values.contains_key("probe.tcp")) {
            values.insert("probe.tcp".to_owned(), ssh.clone());
            warnings.push(
                "no address in the file, so probed by name; the members must resolve it to the server"
                    .to_owned(),
            );
        }
        if let Some(driver) = row.driver.filter(|_| values.contains_key("bmc.address")) {
            values.entry("bmc.driver".to_owned()).or_insert_with(|| driver.to_owned());
        }
        let names_ipmi = row.cells.keys().any(|column| {
            mappings.get(*column).and_then(ColumnMapping::key) == Some("bmc.address")
                && table.headers.get(*column).is_some_and(|header| normalize_header(header).contains("ipmi"))
        });
        let port_header = guessed_port_header(table, row, mappings, overrides);
        match old.map_or_else(|| object(&json!({ "name": name })), |old| Ok((*old).clone())) {
            Ok(node) => servers.push(ImportedServer {
                location: location.clone(),
                node,
                is_new: old.is_none(),
                values,
                default_policy: None,
                names_ipmi,
                port_header,
                warnings,
            }),
            Err(reason) => errors.push(format!("{location}: {reason}")),
        }
    }
    if table.rows.is_empty() {
        errors.push("it lists no servers that can be imported; check that this is the right file".to_owned());
    }
    if errors.is_empty() { Ok(servers) } else { Err(errors) }
}

fn guessed_port_header(
    table: &ImportTable,
    row: &ImportRow,
    mappings: &[ColumnMapping],
    overrides: &ColumnOverrides,
) -> Option<String> {
    let is_port = |column: usize| mappings.get(column).and_then(ColumnMapping::key) == Some("bmc.port");
    let is_filled = |cell: &Cell| cell.as_ref().is_ok_and(|it| !cells::is_blank(it));
    let (column, _) = row.cells.iter().find(|(column, cell)| is_port(**column) && is_filled(cell))?;
    let header = table.headers.get(*column)?;
    let is_certain = overrides.names(header) || matches!(table.naming, HeaderStyle::Fixed(_));
    (!is_certain).then(|| header.clone())
}

fn values(
    row: &ImportRow,
    headers: &[String],
    mappings: &[ColumnMapping],
    defaults: &[KeyEdit],
    is_unicode: bool,
) -> Result<BTreeMap<String, String>, Vec<String>> {
    let (mut values, mut errors) = (BTreeMap::new(), vec![]);
    for (column, cell) in &row.cells {
        let (Some(header), Some(ColumnMapping::Key(key))) = (headers.get(*column), mappings.get(*column))
        else {
            continue;
        };
        let mut mistake =
            |reason: &str| errors.push(format!("{}, column {header:?}: {reason}", row.location));
        let is_given_otherwise =
            ["bmc.user", "bmc.password"].contains(&key.as_str()) || defaults.iter().any(|it| it.key == *key);
        let found = match cell.as_ref().map(|cell| cells::keys(key, header, cell)) {
            Err(_) if is_given_otherwise => continue,
            Err(reason) => {
                Err(format!("it {reason}; write one plain value, or add --column '{header}=ignore'"))
            }
            Ok(Err(reason)) if key == "name" || key.starts_with("bmc.") => Err(reason.to_owned()),
            Ok(Err(reason)) => Err(format!("{reason}, or add --column '{header}=ignore'")),
            Ok(Ok(found)) => Ok(found),
        };
        for (key, value) in found.inspect_err(|reason| mistake(reason)).unwrap_or_default() {
            if !is_unicode && !value.is_ascii() && edit::is_secret(key) {
                mistake("its letters depend on the file's code page; save the file as UTF-8");
            }
            let (other, first) = values.entry(key.to_owned()).or_insert((header, value.clone()));
            if *first != value {
                mistake(&format!(
                    "column {other:?} has a different {key}; rename one, or choose with --column '{other}={key}'"
                ));
            }
        }
    }
    let mut values = BTreeMap::from_iter(values.into_iter().map(|(key, (_, value))| (key, value)));
    if let Some(name) = row.name.as_ref().filter(|_| !values.contains_key("name")) {
        values.insert("name".to_owned(), name.to_lowercase());
    }
    if errors.is_empty() { Ok(values) } else { Err(errors) }
}

pub(super) fn fill(servers: &mut [ImportedServer], defaults: &[KeyEdit]) -> Result<(), String> {
    // Fill in the Redfish keys last, because the driver and the address decide whether they apply.
    let (last, first): (Vec<_>, Vec<_>) =
        defaults.iter().partition(|it| REDFISH_KEYS.contains(&it.key.as_str()));
    for KeyEdit { key, value } in first.into_iter().chain(last) {
        let value = value.as_ref().ok_or("an import cannot remove keys; use `hactl node set NODE KEY-`")?;
        for server in servers.iter_mut().filter(|server| server.get(key).is_none()) {
            match key.as_str() {
                "policy" => server.default_policy = Some(value.clone()),
                "bmc.port" if !server.is_new => {}
                // These defaults apply only to the BMCs that need them.
                "bmc.system" if !server.is_redfish() => {}
                "bmc.ca" | "bmc.fingerprint" if !server.lacks_trust() => {}
                _ => drop(server.values.insert(key.clone(), value.clone())),
            }
        }
    }
    Ok(())
}

/// Returns the inventory change and its warnings.
pub(super) fn documents(
    servers: Vec<ImportedServer>,
    known: &Documents,
) -> Result<(AmendRequest, String), Vec<String>> {
    let mut errors = vec![];
    for (key, may_be_shared) in REQUIRED {
        let lacking =
            listed(servers.iter().filter(|server| server.lacks(key)).map(|server| &server.node.name));
        let other_way = match may_be_shared {
            true => format!("add --default {key}={}", if edit::is_secret(key) { "-" } else { "VALUE" }),
            false if key == "bmc.fingerprint" => {
                "add --default \"bmc.ca=$(cat CA.pem)\"; a terminal asks for each (docs/servers.md#redfish)"
                    .to_owned()
            }
            false => "choose other hosts with --limit or --where".to_owned(),
        };
        errors.extend(lacking.map(|nodes| {
            format!("{key} is missing for {nodes}; fill it in, name its column with --column, or {other_way}")
        }));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let instances = known.instances.iter().map(|instance| (instance.name.as_str(), instance)).collect();
    let (mut amending, mut warnings) = (AmendRequest::default(), ImportWarnings::default());
    for mut server in servers {
        errors.extend(
            server
                .add_to(&mut amending, &instances)
                .err()
                .map(|reason| format!("{}: {reason}", server.location)),
        );
        server.warnings.into_iter().for_each(|text| warnings.add(&server.node.name, text));
    }
    warnings.drop_foreign_probes(&mut amending.documents, known);
    let warnings = warnings.text(&amending);
    if errors.is_empty() { Ok((amending, warnings)) } else { Err(errors) }
}

impl ImportedServer {
    fn get(&self, key: &str) -> Option<String> {
        self.values.get(key).cloned().or_else(|| edit::get(&self.node, key))
    }

    fn address(&self) -> Option<String> {
        self.get("bmc.address").or_else(|| self.get("bmc.url"))
    }

    fn is_redfish(&self) -> bool {
        let is_implied = || {
            self.address().is_some_and(|it| it.contains("://"))
                || REDFISH_KEYS.iter().any(|key| self.values.contains_key(*key))
        };
        self.get("bmc.driver").map_or_else(is_implied, |it| it == "redfish")
    }

    fn sets(&self, prefix: &str) -> bool {
        self.values.keys().any(|key| key.starts_with(prefix))
    }

    /// Whether the server has an HTTPS BMC, but no CA or fingerprint to verify its certificate.
    fn lacks_trust(&self) -> bool {
        let is_plain =
            [self.address(), self.get("bmc.url")].iter().flatten().any(|it| it.starts_with("http://"));
        self.is_redfish() && !is_plain && self.get("bmc.fingerprint").or_else(|| self.get("bmc.ca")).is_none()
    }

    pub(super) fn lacks(&self, key: &str) -> bool {
        let needs_bmc = self.sets("bmc.") || self.is_new && !self.sets("fencing.");
        needs_bmc
            && match key {
                "bmc.address" => self.address().is_none(),
                "bmc.fingerprint" => self.lacks_trust(),
                _ => self.get(key).is_none(),
            }
    }

    fn add_to(
        &mut self,
        AmendRequest { before, documents }: &mut AmendRequest,
        instances: &BTreeMap<&str, &Instance>,
    ) -> Result<(), String> {
        let policy = self.values.remove("policy");
        let service = self.values.extract_if(.., |key, _| key.starts_with("instance."));
        let service = Vec::from_iter(service.map(|(key, value)| KeyEdit {
            key: key.trim_start_matches("instance.").to_owned(),
            value: Some(value),
        }));
        if let Some(name) = self.values.remove("instance") {
            let old = instances.get(name.as_str()).copied();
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
        } else if let Some(KeyEdit { key, .. }) = service.first() {
            return Err(format!("it has instance.{key}, but no instance; name one in a column `instance`"));
        }
        self.check_drivers()?;
        self.complete_bmc()?;
        if let Some(address) = self.values.remove("probe.tcp") {
            self.set_address("probe.tcp", &address, with_port(&address, SSH_PORT));
        }
        let edits: Vec<_> = self
            .values
            .iter()
            .map(|(key, value)| KeyEdit { key: key.clone(), value: Some(value.clone()) })
            .collect();
        documents.nodes.push(edit::edited(&self.node, &edits)?);
        before.nodes.extend((!self.is_new).then(|| self.node.clone()));
        Ok(())
    }

    /// Rejects a change of driver, which would require removing the old driver's keys.
    fn check_drivers(&self) -> Result<(), String> {
        for (key, new) in self.values.iter().filter(|(key, _)| key.ends_with(".driver")) {
            if let Some(old) = edit::get(&self.node, key).filter(|old| old != new) {
                return Err(format!(
                    "{key} is {old} in the cluster, and an import cannot change it; use `hactl apply`, or leave the node out with --where"
                ));
            }
        }
        Ok(())
    }

    /// Turns address and port into the keys of the BMC's driver.
    fn complete_bmc(&mut self) -> Result<(), String> {
        let is_redfish = self.is_redfish();
        let Some(mut address) = self.address().filter(|_| self.sets("bmc.")) else { return Ok(()) };
        self.values.remove("bmc.address");
        self.values.retain(|key, _| match is_redfish {
            true => !IPMI_KEYS.contains(&key.as_str()),
            false => !REDFISH_KEYS.contains(&key.as_str()),
        });
        if !is_redfish && !self.names_ipmi && self.get("bmc.driver").is_none() {
            let text = "the file says neither IPMI nor Redfish, so IPMI is used; choose with --default bmc.driver=ipmi or =redfish";
            self.warnings.push(text.to_owned());
        }
        if let Some(port) = self.take_port(is_redfish) {
            address = with_port(&address, &port);
            if !address.ends_with(&format!(":{port}")) {
                return Err("the port in the BMC's address differs from bmc.port; keep one".to_owned());
            }
        }
        let (driver, key, complete) = match (is_redfish, address.contains("://")) {
            (true, true) => ("redfish", "bmc.url", address.clone()),
            (true, false) => ("redfish", "bmc.url", format!("https://{}", bracketed(&address))),
            (false, false) => ("ipmi", "bmc.address", with_port(&address, &IPMI_PORT.to_string())),
            (false, true) => {
                return Err("the BMC's address is a URL, but its driver is not redfish; write only the host"
                    .to_owned());
            }
        };
        self.warnings.extend(foreign_port_warning(&complete, is_redfish));
        self.values.entry("bmc.driver".to_owned()).or_insert_with(|| driver.to_owned());
        self.set_address(key, &address, complete);
        Ok(())
    }

    /// Removes `bmc.port`, and returns it unless it belongs to another protocol than the driver's.
    fn take_port(&mut self, is_redfish: bool) -> Option<String> {
        let port = self.values.remove("bmc.port")?;
        let Ok(number) = port.parse() else { return Some(port) };
        if let Some(header) = &self.port_header
            && PortColumn::of(header).is_foreign(number, is_redfish)
        {
            let protocol = if is_redfish { "Redfish" } else { "IPMI" };
            self.warnings.push(format!(
                "column {header:?} does not seem to be the port of {protocol}, and is not used; if it is, add --column '{header}=bmc.port'"
            ));
            return None;
        }
        (!is_redfish || number != IPMI_PORT).then_some(port)
    }

    /// Sets an address. If the host is unchanged, keeps the node's existing scheme and port.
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
    encode::from_json_value(value)
        .map_err(|error| crate::session::inventory::formats::explain_parse_error(&error.to_string()))
}
