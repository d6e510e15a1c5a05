//! Converts Ironic's hardware properties of a node to `[node.capabilities]`.
//!
//! Why it exists: `properties` is free-form text from operators and a dozen inspection drivers. What it never does: claim more than
//! Ironic reports, because a failover could then pick a spare that lacks what it needs.

use ::openstack::{Node, NodePort};
use serde_json::Value;
use std::collections::BTreeMap;
use vocabulary::{BootMode, Bytes, Capabilities, DiskKind, Disks, Nics, Rdma, Speed, Trait};

/// Key in a NIC's `extra` for its speed, as in `25Gbps`. This is our own convention, because Ironic has no field for the speed.
const SPEED: &str = "ha_speed";
/// Key in a NIC's `extra` for its RDMA type: `roce`. (InfiniBand is recognized by Ironic's own `client-id`.)
const RDMA: &str = "ha_rdma";

/// The node's capabilities. Ignored properties are passed to `report` with the reason.
pub(super) fn capabilities(
    node: &Node,
    ports: &[&NodePort],
    report: &mut impl FnMut(String),
) -> Capabilities {
    let flags = flags(node);
    let number = |key: &str| number(node.properties.get(key)?).filter(|number| *number > 0);
    let memory = number("memory_mb").and_then(|mib| mib.checked_mul(1 << 20)).map(Bytes);
    let found = Capabilities {
        cpu_arch: node.properties.get("cpu_arch").and_then(Value::as_str).map(str::to_owned),
        cpus: number("cpus").and_then(|cpus| u32::try_from(cpus).ok()),
        memory,
        disks: number("local_gb").and_then(|gib| disk(gib, &flags, report)).into_iter().collect(),
        nics: nics(ports, &flags, report),
        boot_mode: boot_mode(&flags),
        firmware: flags.get("rom_firmware_version").cloned(),
        traits: node.traits.iter().filter_map(|text| text.parse::<Trait>().ok()).collect(),
        resource_class: node.resource_class.clone(),
        ..Capabilities::default()
    };
    match found.check() {
        Ok(()) => found,
        Err(reason) => {
            report(format!("its hardware properties are ignored: {reason}"));
            Capabilities::default()
        }
    }
}

/// Accepts numbers (from inspection) and strings (from operators).
fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.trim().parse().ok())
}

/// `properties.capabilities`: `k:v,k:v`.
fn flags(node: &Node) -> BTreeMap<String, String> {
    let text = node.properties.get("capabilities").and_then(Value::as_str).unwrap_or_default();
    let pairs = text.split(',').filter_map(|pair| pair.split_once(':'));
    pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect()
}

fn has(flags: &BTreeMap<String, String>, key: &str) -> bool {
    flags.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The disk that Ironic installs to. Its kind is known only if the node has a single kind of disk.
fn disk(gib: u64, flags: &BTreeMap<String, String>, report: &mut impl FnMut(String)) -> Option<Disks> {
    let kinds =
        [("has_ssd", DiskKind::Ssd), ("has_nvme_ssd", DiskKind::Nvme), ("has_rotational", DiskKind::Hdd)];
    let kinds: Vec<DiskKind> =
        kinds.into_iter().filter(|(key, _)| has(flags, key)).map(|(_, kind)| kind).collect();
    let size = gib.checked_mul(1 << 30).map(Bytes)?;
    match kinds.as_slice() {
        [kind] => Some(Disks { kind: *kind, size, count: 1 }),
        _ => {
            report(
                "`local_gb` is ignored because the disk type is unknown; set one of `has_ssd`, \
                 `has_nvme_ssd` and `has_rotational` in the node's capabilities in Ironic"
                    .to_owned(),
            );
            None
        }
    }
}

fn nics(ports: &[&NodePort], flags: &BTreeMap<String, String>, report: &mut impl FnMut(String)) -> Vec<Nics> {
    let mut counts: BTreeMap<(Speed, Option<Rdma>), u32> = BTreeMap::new();
    for port in ports {
        let speed_text = port.extra.get(SPEED).and_then(Value::as_str);
        let rdma = match (port.infiniband(), port.extra.get(RDMA).and_then(Value::as_str)) {
            (Some(_), _) => Some(Rdma::Infiniband),
            (None, Some("roce")) => Some(Rdma::Roce),
            (None, _) => None,
        };
        match (speed_text.map(str::parse::<Speed>), rdma) {
            (Some(Ok(speed)), rdma) => *counts.entry((speed, rdma)).or_default() += 1,
            (Some(Err(reason)), _) => report(format!("`{SPEED}` of a NIC is ignored: {reason}")),
            (None, Some(rdma)) => {
                report(format!(
                    "one {rdma} NIC is not counted because its speed is unknown; set `{SPEED}` in its \
                     port's `extra`"
                ));
            }
            (None, None) => {}
        }
    }
    // `nic_capacity` is the speed of the fastest NIC that inspection found, so at least one NIC has that speed.
    let fastest =
        flags.get("nic_capacity").and_then(|text| format!("{}ps", text.trim_end_matches("ps")).parse().ok());
    match (counts.is_empty(), fastest) {
        (true, Some(speed)) => vec![Nics { speed, count: 1, rdma: None }],
        (_, _) => counts.into_iter().map(|((speed, rdma), count)| Nics { speed, count, rdma }).collect(),
    }
}

fn boot_mode(flags: &BTreeMap<String, String>) -> Option<BootMode> {
    match (
        flags.get("boot_mode").map(String::as_str),
        has(flags, "boot_mode_uefi"),
        has(flags, "boot_mode_bios"),
    ) {
        (Some("uefi"), _, _) | (None, true, false) => Some(BootMode::Uefi),
        (Some("bios"), _, _) | (None, false, true) => Some(BootMode::Bios),
        (_, _, _) => None,
    }
}
