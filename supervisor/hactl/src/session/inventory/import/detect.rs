//! Detects a file's format from its content and parses it into a table.

use super::columns::ColumnOverrides;
use super::{ImportTable, ansible, ironic, metal3, pcs, sheet};
use crate::session::inventory::formats::{InputText, Syntax};
use serde_json::Value;
use std::path::Path;

const FORMATS: &str = "import reads CSV, Ansible inventories (INI or YAML), instackenv.json, Bifrost inventories, Metal3 BareMetalHosts, \
                       the output of `openstack baremetal node list --long -f json` and of `pcs stonith config`, and files from `hactl export`";
/// The top-level lists of the native document format.
const KINDS: [&str; 4] = ["provider", "node", "instance", "policy"];

/// Returns `None` for the native document format. `dir` contains Ansible's `group_vars` and `host_vars`.
pub(super) fn read(
    text: &InputText,
    dir: Option<&Path>,
    columns: &ColumnOverrides,
) -> Result<Option<ImportTable>, String> {
    let has_extension = |all: &[&str]| all.iter().any(|it| text.file.to_lowercase().ends_with(it));
    let in_file = |table: Result<ImportTable, String>| {
        table.map(Some).map_err(|reason| format!("{}: {reason}", text.file))
    };
    let unknown = |reason: &str| format!("unknown format: {reason}; {FORMATS}");
    let sheet = || {
        let reason = "found no header row with a column of server names (in a spreadsheet, call it Name or add --column 'HEADER=name')";
        sheet::read(&text.text, columns)?.ok_or_else(|| unknown(reason))
    };
    if has_extension(&[".csv", ".tsv"]) {
        return in_file(sheet());
    }
    if text.lines().any(|line| pcs::resource(line).is_some()) {
        return in_file(pcs::read(&text.text));
    }
    let trees: Result<Vec<Value>, String> = match text.syntax() {
        Syntax::Json => Ok(vec![text.json()?]),
        Syntax::Yaml => text.yaml(),
        Syntax::Toml if has_extension(&[".toml"]) || text.lines().any(|line| line.starts_with("[[")) => {
            return Ok(None);
        }
        Syntax::Toml => Ok(vec![]),
    };
    let all = trees.as_deref().unwrap_or_default();
    if all.iter().any(|tree| KINDS.iter().any(|kind| tree.get(kind).is_some_and(Value::is_array))) {
        return Ok(None);
    }
    if let Some(table) = metal3::read(all).or_else(|| ironic::read(all)) {
        return in_file(table);
    }
    let is_nested = |tree: &Value| {
        tree.is_array()
            || tree.as_object().is_some_and(|top| top.values().any(|it| it.is_object() || it.is_array()))
    };
    let is_named_yaml = has_extension(&[".yml", ".yaml"])
        || text.lines().next().is_some_and(|line| line == "---" || line == "all:");
    let is_ini = has_extension(&[".ini"]) || text.lines().any(|line| ansible::section(line).is_some());
    let is_tree = match text.syntax() {
        Syntax::Json => true,
        Syntax::Yaml => is_named_yaml || all.iter().any(is_nested),
        Syntax::Toml => false,
    };
    let inventory = if is_tree {
        let trees = trees?;
        match trees.iter().any(ansible::has_groups) {
            true => ansible::AnsibleInventory::of_yaml(&trees),
            false => Err(unknown("found no list of servers in it")),
        }
    } else if is_ini {
        ansible::AnsibleInventory::of_ini(&text.text)
            .map_err(|reason| format!("read as INI, {reason}; {FORMATS}"))
    } else {
        match sheet() {
            Err(_) if text.lines().any(ansible::is_host_with_variables) => {
                ansible::AnsibleInventory::of_ini(&text.text)
                    .map_err(|reason| unknown(&format!("read as INI, {reason}")))
            }
            table => return in_file(table),
        }
    };
    in_file(inventory.and_then(|inventory| inventory.table(dir)))
}
