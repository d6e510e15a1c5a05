//! What a node's document must satisfy by itself, whatever else is in the inventory.

use crate::model::Rejected;
use vocabulary::*;

/// Longest serial number. SMBIOS strings have at most 64 bytes in most firmware; printed ones are shorter.
const SERIAL_MAX: usize = 64;

pub(crate) fn check_node(node: &Node) -> Result<(), Rejected> {
    let bad = |why: String| Err(Rejected::BadValue { what: format!("node/{}", node.name), why });
    let texts = node.domains.iter().chain(&node.labels).flat_map(|(key, value)| [key, value]);
    let texts = texts.chain(&node.probe.tcp).chain(&node.probe.icmp).chain(&node.initiator);
    if let Some(long) = texts.into_iter().find(|text| text.len() > TEXT_MAX) {
        return bad(format!("a value is too long ({} bytes, limit {TEXT_MAX})", long.len()));
    }
    if let Err(why) = node.capabilities.check().and_then(|()| node.watchdog.check()) {
        return bad(why);
    }
    let Node { domains, labels, fencing, ports, boot_macs, links, .. } = node;
    let lists = [domains.len(), labels.len(), fencing.len(), ports.len(), boot_macs.len(), links.len()];
    if lists.into_iter().any(|length| length > LIST_MAX) {
        return bad(format!("a list has more than {LIST_MAX} items"));
    }
    let bmc = fencing.first().and_then(FenceDevice::bmc);
    let has_watchdog = node.agent_key.is_some() && matches!(bmc, Some(FenceDevice::Ipmi { .. }));
    if node.probe.bmc_watchdog && !has_watchdog {
        let why = "probe.bmc_watchdog needs an agent to reset the timer, and an IPMI BMC as the first fencing level";
        return bad(why.to_owned());
    }
    if let Some(why) = node.fencing.iter().find_map(|device| device.check().err()) {
        return bad(why);
    }
    if node.identity.guid.is_some()
        && fencing.iter().any(|device| device.bmc().is_none() && !device.is_agent())
    {
        let why = "Ironic does not report the guid; add `bmc` to the fence device, or remove the guid";
        return bad(why.to_owned());
    }
    if let Some(serial) = &node.identity.serial
        && (!(1..=SERIAL_MAX).contains(&serial.len()) || !serial.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return bad(format!(
            "serial {serial:?} must be 1 to {SERIAL_MAX} printable characters without spaces"
        ));
    }
    match &node.identity.guid {
        Some(guid)
            if guid.len() != 32
                || !guid.bytes().all(|b| b.is_ascii_hexdigit() && !b.is_ascii_uppercase()) =>
        {
            bad(format!("guid {guid:?} is not 32 lower-case hexadecimal digits"))
        }
        Some(_) | None => Ok(()),
    }
}
