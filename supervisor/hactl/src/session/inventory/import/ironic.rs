//! Reads Ironic's nodes as three tools write them: TripleO's `instackenv.json`, Bifrost's inventory, and `openstack baremetal node list`.
//!
//! Fields follow `tripleo_common/utils/nodes.py`, `bifrost/inventory.py` and `ironicclient/v1/resource_fields.py`.

use super::columns::normalize_header;
use super::table::{Fields, ImportRow, ImportTable, fields};
use serde_json::Value;

const MANAGED: &str = "Ironic may power a quarantined node on again; import nodes that it still manages with `hactl openstack import`";
/// The prefixes of `driver_info` fields that describe a BMC.
const PROTOCOLS: [&str; 6] = ["redfish", "ipmi", "drac", "ilo", "irmc", "xclarity"];

/// Returns `None` if the file has none of the three formats.
pub(super) fn read(trees: &[Value]) -> Option<Result<ImportTable, String>> {
    let has = |record: &Value, names: &[&str]| {
        record
            .as_object()
            .is_some_and(|it| it.keys().any(|key| names.contains(&normalize_header(key).as_str())))
    };
    let is_node = |record: &Value| has(record, &["driverinfo", "provisionstate", "provisioningstate"]);
    let mut records: Vec<(Option<&str>, &Value)> = vec![];
    for tree in trees {
        match tree.get("nodes").filter(|nodes| nodes.is_array()).unwrap_or(tree) {
            Value::Array(list) => records.extend(list.iter().map(|record| (None, record))),
            record if is_node(record) => records.push((None, record)),
            Value::Object(named) => {
                records.extend(named.iter().map(|(name, record)| (Some(name.as_str()), record)));
            }
            _ => {}
        }
    }
    let any = |names: &[&str]| records.iter().any(|(_, record)| has(record, names));
    let format = if any(&["pmtype", "pmaddr"]) {
        "instackenv.json"
    } else if any(&["driverinfo"]) {
        if records.iter().any(|(name, _)| name.is_some()) { "Bifrost inventory" } else { "Ironic node list" }
    } else if records.iter().any(|(_, record)| is_node(record)) {
        let reason = "this list of Ironic nodes has no BMCs; make it with `openstack baremetal node list --long -f json`";
        return Some(Err(reason.to_owned()));
    } else {
        return None;
    };
    let rows = (1..).zip(&records).map(|(number, (name, record))| row(number, *name, fields(record)));
    Some(
        ImportTable::of_records(format, key, rows)
            .map(|table| ImportTable { warning: Some(MANAGED), ..table }),
    )
}

/// Splits a field like `driver_info.ipmi_address` into protocol and name. Old Bifrost files nest these in `driver_info.power`.
fn bmc_field(path: &str) -> Option<(&str, &str)> {
    let field = match path.split_once('.') {
        Some((table, field)) if normalize_header(table) == "driverinfo" => field.trim_start_matches("power."),
        Some(_) => return None,
        None => path,
    };
    field.split_once('_').filter(|(protocol, _)| *protocol == "pm" || PROTOCOLS.contains(protocol))
}

fn key(path: &str) -> Option<&str> {
    Some(match (bmc_field(path), normalize_header(path).as_str()) {
        (Some((_, "addr" | "address" | "host")), _) => "bmc.address",
        (Some((_, "user" | "username")), _) => "bmc.user",
        (Some((_, "password")), _) => "bmc.password",
        (Some(("pm" | "ipmi", "port")), _) => "bmc.port",
        (Some(("ipmi", "cipher_suite")), _) => "bmc.cipher_suite",
        (Some((_, "system_id")), _) => "bmc.system",
        (_, "name") => "name",
        (_, "ipv4address") => "probe.tcp",
        (_, "mac" | "nicsmac" | "portsaddress") => "boot_macs",
        _ => return None,
    })
}

fn row(number: usize, listed_as: Option<&str>, mut fields: Fields) -> (ImportRow, Fields) {
    let text = |name: &str| {
        let (_, cell) = fields.iter().find(|(path, _)| normalize_header(path) == name)?;
        cell.clone().ok().filter(|text| !text.is_empty())
    };
    let name = text("name").or(listed_as.map(str::to_owned));
    let mut row = ImportRow {
        location: name.as_ref().map_or(format!("node {number}"), |name| format!("node {name}")),
        ..ImportRow::default()
    };
    row.groups = text("hostgroups").iter().flat_map(|groups| groups.split(',')).map(str::to_owned).collect();
    let (driver, uuid) =
        (text("pmtype").or_else(|| text("driver")).unwrap_or_default().to_lowercase(), text("uuid"));
    let field = |wanted: (&str, &str)| {
        let (_, cell) = fields.iter().find(|(path, _)| bmc_field(path) == Some(wanted))?;
        cell.as_deref().ok()
    };
    let has_address =
        |protocol: &&str| ["address", "host"].iter().any(|end| field((protocol, end)).is_some());
    let by_driver = PROTOCOLS.into_iter().find(|protocol| driver.contains(protocol));
    // A node may have fields for several protocols. Vendor protocols come last because they are unsupported.
    let protocol = match by_driver {
        Some("redfish" | "ipmi") => by_driver,
        Some(_) => PROTOCOLS.into_iter().find(has_address).or(by_driver),
        None => PROTOCOLS.into_iter().find(has_address).filter(|_| driver.is_empty()),
    };
    row.driver = protocol.filter(|protocol| ["redfish", "ipmi"].contains(protocol));
    row.skip_reason = match protocol {
        None if !driver.is_empty() => Some(format!("its driver {driver:?} speaks neither IPMI nor Redfish")),
        // Skip a node that needs IPMI bridging: its address belongs to the chassis, so a power-off would hit the wrong machine.
        Some("ipmi") if field(("ipmi", "bridging")).is_some_and(|it| !["no", "false"].contains(&it)) => {
            Some("it needs IPMI bridging".to_owned())
        }
        Some("ipmi") if field(("ipmi", "hex_kg_key")).is_some() => Some("it needs an IPMI Kg key".to_owned()),
        Some("ipmi") if field(("ipmi", "protocol_version")) == Some("1.5") => {
            Some("it needs IPMI 1.5".to_owned())
        }
        Some(_) | None => None,
    }
    .map(|reason| format!("{reason}; describe it with a fence agent (docs/devices/fence-agents.md)"));
    row.name = name.or_else(|| {
        let address = field(("pm", "addr")).map(|address| address.rsplit("://").next().unwrap_or(address));
        let parts =
            [address, field(("pm", "port")), field(("pm", "system_id")).and_then(|it| it.rsplit('/').next())];
        let of_bmc = Vec::from_iter(parts.into_iter().flatten())
            .join("-")
            .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let name = uuid.or(address
            .filter(|it| !it.contains('@'))
            .map(|_| format!("node-{}", of_bmc.trim_matches('-'))))?;
        row.warnings.push(
            "no name in the file, so named after the UUID or the BMC; see `hactl node rename`".to_owned(),
        );
        Some(name)
    });
    fields.retain(|path, _| match bmc_field(path) {
        Some(("pm", "port")) => protocol.is_none_or(|it| it == "ipmi"),
        Some(("pm", _)) | None => true,
        Some((of, _)) => Some(of) == protocol,
    });
    (row, fields)
}
