//! What an instance requires of a spare, whichever node it leaves.

use super::SpareCandidate;
use crate::model::{Cause, Verdict, is_shared};
use crate::policy::Spares;
use crate::rules::leader_state::{LastPower, Presence};
use crate::state::holders::report::OLD_HOLDER;
use std::collections::BTreeMap;
use vocabulary::*;

/// A requirement that does not depend on the instance's current node. Returns what the spare lacks.
type Need = fn(&Instance, &Spares, &SpareCandidate) -> Option<String>;

/// Every requirement on a spare, in the sequence in which unmet requirements are reported.
const NEEDS: [Need; 21] = [
    cordoned,
    maintenance,
    not_ordered,
    not_drilling,
    healthy,
    strikes,
    fenceable,
    is_off,
    holder,
    keeps_member,
    ports,
    keeps_mac,
    ports_work,
    is_free,
    initiator,
    boot_mac,
    takes_disk,
    labels,
    pool,
    as_declared,
    capabilities,
];

/// What the spare lacks, regardless of the instance's current node.
pub(crate) fn misfit(instance: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    NEEDS.iter().find_map(|need| need(instance, spares, spare))
}

fn cordoned(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.cordoned.then(|| "cordoned".to_owned())
}

fn maintenance(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.maintenance.as_ref().map(|order| format!("in maintenance ({})", order.reason))
}

fn not_ordered(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.fence_order.as_ref().map(|order| format!("fence pending ({})", order.reason))
}

fn not_drilling(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if spare.record.open_watchdog_drill().is_some() {
        return Some("its watchdog is resetting it for a drill".to_owned());
    }
    spare.record.drilling().map(|_| "in a drill, which stops if a failover needs it".to_owned())
}

fn healthy(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    match &spare.record.verdict {
        Verdict::Failed(Cause::PowerOff) if has_only_stopped_instances(spare) => {
            Some("it is off, and has only stopped instances; power it on".to_owned())
        }
        Verdict::Failed(cause) => Some(format!("failed ({cause})")),
        Verdict::Unknown | Verdict::Healthy | Verdict::Degraded => {
            let device = spare.record.node.power_device();
            (spare.presence.power == LastPower::NoReply && !needs_no_bmc(instance, spare))
                .then(|| format!("no power reading from its {device}"))
        }
    }
}

fn has_only_stopped_instances(SpareCandidate { state, record, occupants, .. }: &SpareCandidate) -> bool {
    *occupants > 0 && state.occupants(&record.node.name).all(|it| state.is_stopped(it))
}

/// Rejects a spare that was fenced too often recently. A node that has failed repeatedly is likely to fail again, however healthy it looks
/// now.
fn strikes(_: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    let (max, within) = (spares.strikes_max?, spares.strikes_within);
    let count = spare.record.excess_strikes(spares, spare.now)?;
    Some(format!("fenced {} within {within} (limit {max})", counted(count, "time")))
}

/// True if the spare runs, and its watchdog could fence it.
fn needs_no_bmc(instance: &Instance, spare: &SpareCandidate) -> bool {
    spare.record.has_watchdog_for(instance) && spare.is_warm()
}

fn fenceable(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if spare.record.watchdog_report().is_some_and(|it| it.lacks_grants) {
        return Some("no majority of the members grants its lease".to_owned());
    }
    if needs_no_bmc(instance, spare) {
        return None;
    }

    if let Some(fault) = spare.presence.fence_fault {
        return Some(format!("failed its fence check: {fault}"));
    }
    let fencing = &spare.record.node.fencing;
    fencing.is_empty().then(|| match spare.record.drilled_watchdog() {
        _ if !spare.record.node.watchdog.fence => {
            "no fence device, so it cannot be powered on or fenced".to_owned()
        }
        Ok(_) => {
            "no fence device, so it must be running, and can take only a service without a tenant".to_owned()
        }
        Err(obstacle) => format!("no fence device, and its watchdog is no fence: {obstacle}"),
    })
}

/// Rejects a spare that is already powered on. A power-on would have no effect: the node would keep its current system, with the instance's
/// volumes attached. Exceptions: a hot spare is ordered to start the instance, and a cloud can deploy to a node that is on.
fn is_off(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let Presence { power, waits_hot, is_seen, .. } = spare.presence;
    let (is_ready, reason) = match instance.kind() {
        InstanceKind::Service => {
            // A degraded spare is not silent, and `holder` rejects it.
            (
                is_seen || spare.record.is_degraded(),
                "powered on, but silent; wait for it to boot, or look at its console",
            )
        }
        InstanceKind::System => {
            (waits_hot || deploys(instance, spare), "already powered on, so it would not boot the instance")
        }
    };
    (power == LastPower::Read(Power::On) && !is_ready).then(|| reason.to_owned())
}

fn holder(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if !instance.is_held() {
        return None;
    }

    let record = spare.record;
    let obstacles = [
        (record.node.standby.is_some(), "it boots a `standby` image, not a system of its own"),
        (
            record.holder.is_none(),
            "no holder has reported from it; power it on, and set it up with `ha-agent join`",
        ),
        (
            record.has_silent_holder(),
            "its holder is silent; check the node's network, and `systemctl status ha-agent-hold` there",
        ),
        (
            record.stale_reason().is_some(),
            "its holder cannot inspect the node; see `journalctl -u ha-agent-hold` there",
        ),
        // Once it is off, it is a cold spare like any other.
        (spare.presence.is_seen && record.has_reported_shutdown(), "it is shutting down"),
        // The one that gets the orders may be the copy, which the node's fence devices do not switch.
        (record.has_second_holder(), "the holders of two machines report as it; see `hactl status`"),
        (instance.needs_newer_holder() && record.may_have_old_holder(), OLD_HOLDER),
        (record.verdict == Verdict::Degraded, "degraded; see `hactl status`"),
        (
            // On a shared node these are its other instances'. The holder takes nothing that overlaps with what it still has.
            !record.is_shared() && (record.leftovers.is_some() || record.holds_anything()),
            "it has not freed the volumes or addresses of its last instance",
        ),
    ];
    obstacles.into_iter().find_map(|(holds, reason)| holds.then(|| reason.to_owned()))
}

fn keeps_member(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if !instance.replaces_system() {
        return None;
    }

    let member = spare.record.node.member?;
    Some(format!("member {} runs on its own system, which the instance would replace", member.0))
}

fn ports(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let ports = &spare.record.node.ports;
    let (has, needs) = (ports.len(), instance.networks.len());
    if has < needs {
        return Some(format!("{}, {needs} needed", counted(has, "port")));
    }
    port_mismatch(&instance.networks, ports, &spare.state.providers)
}

/// Why one of the ports cannot carry its network. Ports and networks are paired by index.
pub(crate) fn port_mismatch(
    networks: &[Network],
    ports: &[SwitchPort],
    providers: &BTreeMap<ProviderId, Provider>,
) -> Option<String> {
    networks.iter().zip(ports).find_map(|(network, port)| {
        let kind = &providers.get(&port.provider)?.kind;
        if let (Some(switch), Network::Vlans(vlans)) = (kind.agent_switch(), network) {
            let reason = switch.cannot_carry(vlans.vlan, &vlans.tagged)?;
            return Some(format!("port {} at {} {reason}", port.port, port.provider));
        }
        let is_clouds = kind.has(ProviderCapability::Vifs);
        let reason = match (network, is_clouds) {
            (Network::Vlans(_), false) | (Network::Vif(_), true) => return None,
            (Network::Vlans(_), true) => "is a cloud port, which needs a `vif` network, not a VLAN",
            (Network::Vif(_), false) => "is not a cloud port, but the instance's network is a `vif`",
        };
        Some(format!("port {} at {} {reason}", port.port, port.provider))
    })
}

/// Rejects the spare if the instance must keep its MAC address but has a Neutron port: Ironic sets the port's MAC address to that of the
/// spare's NIC.
fn keeps_mac(instance: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    let mut networks = instance.networks.iter().zip(&spare.record.node.ports);
    let (_, port) = networks.find(|(network, _)| spares.mac == MacRule::Keep && network.vif().is_some())?;
    Some(format!("port {} would change the instance's MAC address, and spares.mac is `keep`", port.port))
}

/// True if a cloud deploys the instance. A deployment works whether the spare is on or off.
pub(super) fn deploys(instance: &Instance, spare: &SpareCandidate) -> bool {
    let provider =
        instance.boot_on(&spare.record.node).and_then(|boot| spare.state.providers.get(&boot.provider));
    provider.is_some_and(|provider| provider.kind.has(ProviderCapability::Deploys))
}

/// Rejects a spare with a missing or faulty switch port. A missing port counts even if no network needs it, because it could not be closed
/// if the spare failed.
fn ports_work(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let counts = |(at, finding): &&(usize, Finding)| match finding {
        Finding::Absent(_) => true,
        Finding::Faulty(_) => *at < instance.networks.len(),
        Finding::Fine | Finding::Unclaimed | Finding::Unprovable(_) | Finding::Inconclusive(_) => false,
    };
    let (at, finding) = spare.ports_out.iter().find(counts)?;
    spare.record.node.ports.get(*at).map(|port| format!("port {}: {finding}", port.port))
}

fn is_free(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.taken.as_ref().map(|finding| format!("not available in its cloud: {finding}"))
}

fn initiator(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    // Attaching a volume would take it off the blocklist.
    if spare.record.may_write_if_unblocked() {
        return Some("it is on a blocklist, and may still have volumes mapped; power it off".to_owned());
    }
    let node = &spare.record.node;
    let cloud =
        if deploys(instance, spare) { instance.boot_on(node).map(|boot| &boot.provider) } else { None };
    let volumes = instance.all_volumes().filter(|volume| !is_shared(&spare.state.providers, volume));
    let providers = volumes.map(|volume| &volume.provider).chain(cloud);
    let unaware = providers.map(|name| spare.state.providers.get(name));
    let mut unaware = unaware.filter(|provider| match provider {
        Some(provider) => node.name_at(provider).is_none(),
        None => node.initiator.is_none(),
    });
    Some(match unaware.next()? {
        Some(Provider { name, kind }) if kind.has(ProviderCapability::Nodes) => {
            format!("it has no `ironic` fence device, so {name} cannot identify it")
        }
        Some(Provider { name, kind }) if kind.has(ProviderCapability::Blocklist) => {
            format!("it has no storage_addresses, so {name} could not fence it")
        }
        Some(_) | None => "it has no initiator, so the storage cannot identify it".to_owned(),
    })
}

fn boot_mac(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let provider = spare.state.providers.get(&instance.boot.as_ref()?.provider)?;
    let missing = provider.kind.boot_service().is_some() && spare.record.node.boot_macs.is_empty();
    missing.then(|| format!("it has no boot_macs, so {} cannot identify it", provider.name))
}

/// Checks that the spare can take over the instance's local disk. A spare with unknown disks is accepted: if no disk fits, it serves from
/// the copy's volume alone.
fn takes_disk(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let needed = instance.disk.as_ref()?.size;
    if spare.record.node.standby.is_none() {
        return Some(
            "it has no `standby` image, which it needs to start from the mirror copy of a disk".to_owned(),
        );
    }
    let largest = spare.capabilities.disks.iter().map(|disks| disks.size).max()?;
    // Allow 2 % less, because declared sizes are rounded.
    (largest.0 < needed.0 / 100 * 98).then(|| format!("its largest disk has {largest}, {needed} needed"))
}

fn labels(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    missing_label(&instance.needs, spare)
}

fn pool(_: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    missing_label(&spares.labels, spare).map(|missing| format!("{missing} (required by the policy)"))
}

fn missing_label(required: &BTreeMap<String, String>, spare: &SpareCandidate) -> Option<String> {
    spare.record.missing_label(required).map(|(key, value)| format!("label {key}={value} is missing"))
}

/// Rejects a spare with missing hardware even if the instance does not require it: the next part may fail soon.
fn as_declared(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.mismatch.as_ref().map(|mismatch| format!("its hardware is not as declared: {mismatch}"))
}

/// Reports everything that is missing at once, so that an operator does not buy the wrong parts.
fn capabilities(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    instance.requires.missing(&spare.capabilities)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::documents::tests::described;
    use crate::policy::Policy;
    use crate::rules::placement::{UNSEEN, candidates};
    use crate::state::boot_role::tests::DOCUMENTS;
    use vocabulary::Volume;

    #[test]
    fn a_spare_that_storage_or_the_boot_service_would_not_know_is_passed_over() {
        let state = described(&DOCUMENTS.replace("\"52:54:00:00:00:02\"", "")).unwrap();
        let mut instance = state.instances.values().next().unwrap().instance.as_ref().clone();
        let spares = Policy::presets().remove(0).1.spares;
        let [spare] = candidates(&state, |_| UNSEEN, &|_| None, Wall(1)).try_into().ok().unwrap();
        assert_eq!(
            boot_mac(&instance, &spares, &spare).as_deref(),
            Some("it has no boot_macs, so pxe cannot identify it")
        );
        assert_eq!(initiator(&instance, &spares, &spare), None, "there are no volumes");
        instance.boot = None;
        assert_eq!(boot_mac(&instance, &spares, &spare), None);
        let provider = "array".parse().unwrap();
        instance.volumes = vec![Volume { provider, volume: "root".parse().unwrap() }];
        assert!(initiator(&instance, &spares, &spare).is_some());
    }
}
