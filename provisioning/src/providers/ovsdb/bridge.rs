//! Reads a port's bridge and links from the database (ovs-vswitchd.conf.db(5)).
//!
//! Why it exists: the bridge and the links determine where the port can be blocked, and who could unblock it.
//! What it never does: take a host's address from the database. Only the configured host is contacted.

use super::wire::{OvsdbConnection, rows, set, uuid};
use crate::ProviderError;
use serde_json::{Value, json};

/// Maximum number of links that are read for one port (a bond). A switch allows eight in a LAG.
const LINKS_MAX: usize = 16;
/// OpenFlow's default TCP port, used if a listener names no port.
pub(super) const OPENFLOW_PORT: u16 = 6653;

pub(super) struct Bridge {
    pub(super) name: String,
    /// The datapath id; absent until `ovs-vswitchd` has created the bridge.
    pub(super) datapath: Option<u64>,
    pub(super) links: Vec<PortInterface>,
    /// Whether `links` contains all of the port's links.
    is_whole: bool,
    /// The targets of the bridge's OpenFlow connections. Listening targets begin with `p`.
    targets: Vec<String>,
    /// The bridge has a primary controller, or waits for one (`fail_mode=secure`).
    is_controlled: bool,
}

pub(super) struct PortInterface {
    pub(super) name: String,
    pub(super) state: String,
    /// The link's OpenFlow port number; absent if the switch could not open the device.
    pub(super) number: Option<u32>,
}

impl Bridge {
    /// The bridge of a port. The port and its links are named by their rows' UUIDs.
    pub(super) async fn read(
        connection: &mut OvsdbConnection,
        doing: &str,
        port: &str,
        links: &[String],
    ) -> Result<Bridge, ProviderError> {
        let mut operations = vec![
            json!({ "op": "select", "table": "Bridge", "where": [["ports", "includes", ["uuid", port]]],
                "columns": ["name", "datapath_id", "controller", "fail_mode"] }),
            // Select all columns, because older schemas have no column `type`.
            json!({ "op": "select", "table": "Controller", "where": [] }),
        ];
        operations.extend(links.iter().take(LINKS_MAX).map(|link| {
            json!({ "op": "select", "table": "Interface", "where": [["_uuid", "==", ["uuid", link]]],
                "columns": ["name", "link_state", "ofport"] })
        }));
        Bridge::of(&connection.transact(doing, &operations).await?, links.len()).ok_or_else(|| {
            ProviderError::Garbled {
                doing: doing.to_owned(),
                reason: "the port's bridge cannot be read".to_owned(),
            }
        })
    }

    fn of(results: &[Value], link_count: usize) -> Option<Bridge> {
        let [row] = rows(results, 0)? else { return None };
        let ids: Vec<String> = set(row.get("controller")?)?.into_iter().map(uuid).collect::<Option<_>>()?;
        let is_ours = |row: &&Value| row.get("_uuid").and_then(uuid).is_some_and(|id| ids.contains(&id));
        let controllers = rows(results, 1)?.iter().filter(is_ours);
        let is_primary = |row: &Value| match text(row, "type") {
            Some(kind) => kind != "service",
            None => text(row, "target").is_none_or(|target| !target.starts_with('p')),
        };
        let links: Vec<PortInterface> =
            (2..results.len()).filter_map(|at| PortInterface::of(rows(results, at)?.first()?)).collect();
        Some(Bridge {
            name: text(row, "name")?.escape_debug().to_string(),
            datapath: text(row, "datapath_id").and_then(|id| u64::from_str_radix(id, 16).ok()),
            is_whole: !links.is_empty() && links.len() == link_count,
            links,
            is_controlled: text(row, "fail_mode") == Some("secure") || controllers.clone().any(is_primary),
            targets: controllers.filter_map(|row| text(row, "target").map(str::to_owned)).collect(),
        })
    }

    /// The TCP ports on which the bridge listens for OpenFlow by this method, `ptcp` or `pssl`.
    pub(super) fn listeners(&self, method: &str) -> Vec<u16> {
        let port = |target: &String| match target.strip_prefix(method)?.split(':').nth(1)? {
            "" => Some(OPENFLOW_PORT),
            port => port.parse().ok(),
        };
        self.targets.iter().filter_map(port).collect()
    }

    /// Why an OpenFlow block of the port does not prove isolation, even though the block was read back.
    pub(super) fn blocking_caveat(&self) -> Option<String> {
        if self.is_controlled {
            return Some(format!(
                "bridge {} has a controller or fail_mode=secure: its flows ignore the park VLAN, and it can unblock \
                 the port; close ports through the controller with an exec provider",
                self.name
            ));
        }
        (!self.is_whole || self.links.iter().any(|link| link.number.is_none())).then(|| {
            format!("a link of the port has no device, or it has more than {LINKS_MAX} links; see `ovs-vsctl show`")
        })
    }
}

impl PortInterface {
    fn of(row: &Value) -> Option<PortInterface> {
        let number = set(row.get("ofport")?)?.first().and_then(|number| number.as_u64());
        Some(PortInterface {
            name: text(row, "name")?.escape_debug().to_string(),
            state: text(row, "link_state").unwrap_or("unknown").escape_debug().to_string(),
            number: number.and_then(|number| u32::try_from(number).ok()),
        })
    }
}

/// Reads an optional string column.
fn text<'a>(row: &'a Value, column: &str) -> Option<&'a str> {
    set(row.get(column)?)?.first()?.as_str()
}
