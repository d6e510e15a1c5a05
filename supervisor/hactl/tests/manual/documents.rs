//! Gives each TOML and JSON block of a page to the product's parsers.
//!
//! A TOML block must be accepted as one kind of document. A part of a configuration file is first laid over a minimal file of that kind.
//! An inventory is applied to a new cluster, together with the nodes, providers and policies that it refers to. A string with `...`, or
//! `<NAME>`, stands for a value that is left out.

use super::page::Page;
use crate::local::context::ContextFile;
use ha_api::base::document;
use policies::*;
use std::path::Path;
use toml::{Table, Value};

const MEMBER: &str = r#"
cluster = { name = "sample", id = "00112233445566778899aabbccddeeff" }
member = { id = 1, member_addr = "192.0.2.1:7101", api_addr = "192.0.2.1:7201", heartbeat_addr = "192.0.2.1:7301" }
"#;
const AGENT: &str = r#"
node = "sample"
paths = [{ name = "sample", members = ["192.0.2.1:7301", "192.0.2.2:7301", "192.0.2.3:7301"] }]
"#;
const STORAGE: &str = r#"
listen = "127.0.0.1:7400"
token_file = "/etc/ha-storage/token"
state = "/var/lib/ha-storage"
"#;
const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

pub(super) fn faults(pages: &[Page]) -> Vec<String> {
    let blocks = || pages.iter().flat_map(|page| page.blocks.iter().map(move |block| (page, block)));
    let inventories = blocks().filter(|(_, block)| block.language == "toml").filter_map(|(page, block)| {
        Some((page.path.as_str(), read_inventory(&filled(&block.text).ok()?).ok()?))
    });
    let inventories = Vec::from_iter(inventories);
    let mut faults = vec![];
    for (page, block) in blocks() {
        // What a block refers to is looked up on its own page first.
        let mut others = Vec::from_iter(&inventories);
        others.sort_by_key(|(path, _)| *path != page.path);
        let providers = Vec::from_iter(others.iter().flat_map(|(_, it)| &it.providers));
        let on_page = others.iter().filter(|(path, _)| *path == page.path);
        let known = Known { providers, nodes: on_page.flat_map(|(_, it)| &it.nodes).collect() };
        let checked = match block.language.as_str() {
            "toml" => check_toml(&block.text, &known),
            "json" => serde_json::Deserializer::from_str(&block.text)
                .into_iter::<serde_json::Value>()
                .try_for_each(|value| value.map(drop).map_err(|error| error.to_string())),
            _ => Ok(()),
        };
        faults.extend(checked.err().map(|why| page.fault(block.line, why)));
    }
    faults
}

/// The objects of other blocks.
struct Known<'a> {
    providers: Vec<&'a Provider>,
    nodes: Vec<&'a Node>,
}

fn check_toml(text: &str, known: &Known) -> Result<(), String> {
    let table = filled(text)?;
    if table.is_empty() {
        return Err("the block sets nothing".to_owned());
    }
    let mut results = [
        ("an inventory", check_inventory(&table, known)),
        ("a policy", check_policy(&table)),
        ("a member's configuration", check_member(&table)),
        ("an agent's configuration", check_agent(&table)),
        ("an OCF resource", text.parse::<ha_agent::ocf::Definition>().map(drop).map_err(|it| it.to_string())),
        ("ha-storage's configuration", check_storage(&table)),
        ("a context file", with_file(&table.to_string(), |path| ContextFile::load(path).map(drop))),
    ];
    // The kind that got past the names of the keys is the one that was meant, so its message comes first.
    results.sort_by_key(|(_, result)| result.as_ref().is_err_and(|why| why.contains("unknown field")));
    let refusals = results.into_iter().map(|(kind, result)| {
        result.err().map(|why| format!("\n  as {kind}: {}", Vec::from_iter(why.lines()).join(" ")))
    });
    refusals
        .collect::<Option<String>>()
        .map_or(Ok(()), |all| Err(format!("no parser accepts the block{all}")))
}

/// Parses a block, and puts samples in place of the values that are left out.
fn filled(text: &str) -> Result<Table, String> {
    fn fill(key: &str, value: &mut Value) {
        match value {
            Value::Table(table) => table.iter_mut().for_each(|(key, value)| fill(key, value)),
            Value::Array(items) => items.iter_mut().for_each(|item| fill(key, item)),
            Value::String(text) if text.contains("...") || text.starts_with('<') => *text = sample(key, text),
            _ => {}
        }
    }
    let mut table: Table = text.parse().map_err(|error: toml::de::Error| error.to_string())?;
    table.iter_mut().for_each(|(key, value)| fill(key, value));
    Ok(table)
}

fn sample(key: &str, shown: &str) -> String {
    match key {
        "guid" => KEY[..32].to_owned(),
        "fingerprint" | "agent_key" | "key" | "sha256" => KEY.to_owned(),
        _ => shown.to_owned(),
    }
}

/// The text of `base` with the keys of `table` set.
fn laid_over(base: &str, table: &Table) -> String {
    fn merge(base: &mut Table, table: &Table) {
        for (key, value) in table {
            match (base.get_mut(key), value) {
                (Some(Value::Table(base)), Value::Table(table)) => merge(base, table),
                _ => drop(base.insert(key.clone(), value.clone())),
            }
        }
    }
    let mut base = base.parse().unwrap();
    merge(&mut base, table);
    base.to_string()
}

fn with_file<E: std::error::Error>(text: &str, load: impl Fn(&Path) -> Result<(), E>) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    load(file.path()).map_err(|error| causes(&error))
}

fn check_policy(table: &Table) -> Result<(), String> {
    let text = laid_over(super::file("policies/presets/cautious.toml"), table);
    crate::session::policy::read("block", &text).map(drop).map_err(|error| error.to_string())
}

pub(super) fn member_config(table: &Table) -> Result<supervisor::base::config::Config, String> {
    supervisor::base::config::Config::parse("block", &laid_over(MEMBER, table))
        .map_err(|error| causes(&error))
}

fn check_member(table: &Table) -> Result<(), String> {
    member_config(table).map(drop)
}

fn check_agent(table: &Table) -> Result<(), String> {
    let key_file = if table.contains_key("key") { "" } else { "key_file = \"/etc/ha-agent/key\"" };
    let (file, text) =
        (Path::new("/etc/ha-agent/agent.toml"), laid_over(&format!("{AGENT}{key_file}"), table));
    let config = ha_agent::config::Config::parse(file, &text, |_, _| Ok(KEY.to_owned().into()));
    config.map(drop).map_err(|error| causes(&error))
}

fn check_storage(table: &Table) -> Result<(), String> {
    with_file(&laid_over(STORAGE, table), |path| provisioning::storage::Config::load(path).map(drop))
}

fn read_inventory(table: &Table) -> Result<Documents, String> {
    let mut documents: Documents =
        document::read("block", &table.to_string()).map_err(|error| error.message)?;
    // As a member does before it proposes them. Secrets stay in plain text.
    for node in &mut documents.nodes {
        node.identity.guid = node.identity.guid.as_deref().map(ha_api::base::guid::normalize);
    }
    for Provider { kind, .. } in &mut documents.providers {
        if matches!(kind, ProviderKind::Generic(_)) {
            let found = provisioning::validate(kind, &|secret| Ok(secret.0.clone().into_bytes().into()));
            let found = found.map_err(|error| causes(&error))?;
            if let ProviderKind::Generic(generic) = kind {
                generic.capabilities = found;
            }
        }
    }
    Ok(documents)
}

fn check_inventory(table: &Table, known: &Known) -> Result<(), String> {
    let mut documents = read_inventory(table)?;
    let proposal = |command| Proposal { at: Wall(0), by: "admin".into(), command };
    let mut state = ClusterState::default();
    let raise = Command::Lead { leader: LeaderEpoch(0), step: Step::Raise { level: Level::NEWEST } };
    state.apply(LogIndex(1), &proposal(raise)).unwrap();
    loop {
        let command = Command::ApplyInventory(Box::new(documents.clone()));
        let Err(refusal) = state.clone().apply(LogIndex(2), &proposal(command)) else { return Ok(()) };
        let before = documents.clone();
        if let Rejected::NotThere { what } = &refusal {
            add_missing(&mut documents, what, known);
        }
        if documents == before {
            return Err(refusal.to_string());
        }
    }
}

/// Adds an object that the block refers to. A provider must be described on some page; a node or policy is made up if necessary.
fn add_missing(documents: &mut Documents, what: &str, known: &Known) {
    match what.split_once(' ') {
        Some(("provider", name)) if documents.providers.iter().all(|it| it.name.as_str() != name) => {
            let provider = known.providers.iter().find(|it| it.name.as_str() == name);
            documents.providers.extend(provider.map(|it| Provider::clone(it)));
        }
        Some(("node", name)) if documents.nodes.iter().all(|it| it.name.as_str() != name) => {
            let made_up =
                format!("name = {name:?}\nagent_key = {KEY:?}\ninitiator = \"iqn.2026-01.example:{name}\"");
            let node = known.nodes.iter().find(|it| it.name.as_str() == name);
            documents
                .nodes
                .push(node.map_or_else(|| toml::from_str(&made_up).unwrap(), |it| Node::clone(it)));
        }
        Some(("policy", name)) if documents.policies.iter().all(|it| it.name.as_str() != name) => {
            let (_, policy) = Policy::presets().remove(0);
            documents.policies.push(PolicyDocument { name: name.parse().unwrap(), policy });
        }
        _ => {}
    }
}
