//! What completes a fence (R2, R3).
//!
//! This is the only place that says so. [`prove`](super::prove) ticks the requirements off during a fence, and `preflight/power_need.rs`
//! forecasts them before any failure.

use crate::policy::addresses::UnprovenAddress;
use crate::policy::{After, Policy};
use core::net::IpAddr;
use std::collections::BTreeMap;
use vocabulary::*;

pub type Providers = BTreeMap<ProviderId, Provider>;

/// A fence, whether it runs or is only forecast.
#[derive(Clone, Copy)]
pub(crate) struct Fence<'a> {
    pub(crate) providers: &'a Providers,
    pub(crate) policy: &'a Policy,
    pub(crate) node: &'a Node,
    /// What the fence takes from the node.
    pub(crate) instances: &'a [&'a Instance],
    /// The node's holder process has reported that it gave the instance up.
    pub(crate) is_released: bool,
    /// The instance will start from an older state of its data, or on the same node.
    pub(crate) goes_back: bool,
}

/// A fence is complete when all its `steps` are done, and one of these holds:
///
/// * the node has released the instance, or has outlasted its lease (`state/node/watchdog.rs`);
/// * its power was seen off, or an operator has confirmed that, and `is_power_enough`;
/// * all of `without_power` are met, and the power-off has been tried for the policy's `fencing.isolation_alone`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FenceRequirements {
    /// The volumes to revoke and the ports to close.
    pub(crate) steps: Vec<Action>,
    /// The volumes that no step takes away.
    pub(crate) shared_volumes: Vec<Volume>,
    /// The addresses that no step takes away.
    pub(crate) addresses: Vec<IpAddr>,
    /// False if nothing would keep the node from starting the instance again, and nobody has consented to that.
    pub(crate) is_power_enough: bool,
    pub(crate) without_power: Vec<Requirement>,
}

/// A condition for completing a fence by isolation alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// The spare has taken the reservation of this shared volume.
    Preemption(Volume),
    /// This step was read back, and not only requested.
    Verification(Action),
    /// Nothing but the power-off will do.
    PowerOff(PowerReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PowerReason {
    /// No probe proves an address gone: a node that is cut off reads like a dead one.
    Address(IpAddr),
    NothingToIsolate,
    /// Revoking the volumes does not stop a node that no longer writes to them.
    OlderState,
    /// `fencing.isolation_alone` is `never`.
    Policy,
}

impl FenceRequirements {
    pub(crate) fn of(fence: &Fence) -> FenceRequirements {
        let Fence { providers, policy, node, instances, is_released, goes_back } = *fence;

        let steps = isolation_steps(providers, node, instances, is_released);
        let volumes = instances.iter().flat_map(|it| &it.volumes);
        let shared_volumes = Vec::from_iter(volumes.filter(|it| is_shared(providers, it)).cloned());
        let addresses = Vec::from_iter(instances.iter().copied().flat_map(unisolated_addresses));

        // Whoever configures a shared volume or a service has consented to a fence by power alone.
        let has_volume_or_port = !steps.is_empty() || !shared_volumes.is_empty();
        let has_consent = policy.fencing.power_alone || instances.iter().all(|it| it.is_held());
        let is_power_enough = has_volume_or_port || has_consent;

        let mut power_reasons = vec![];
        if policy.addresses.unproven == UnprovenAddress::Wait {
            power_reasons.extend(addresses.iter().copied().map(PowerReason::Address));
        }
        let has_only_units = |it: &&Instance| it.volumes.is_empty() && it.addresses.is_empty();
        let has_unisolated_neighbour = instances.len() > 1 && instances.iter().any(has_only_units);
        if (!has_volume_or_port && addresses.is_empty()) || has_unisolated_neighbour {
            power_reasons.push(PowerReason::NothingToIsolate);
        }
        if goes_back {
            power_reasons.push(PowerReason::OlderState);
        }
        if policy.fencing.isolation_alone == After::Never {
            power_reasons.push(PowerReason::Policy);
        }

        let mut without_power = Vec::from_iter(shared_volumes.iter().cloned().map(Requirement::Preemption));
        without_power.extend(steps.iter().cloned().map(Requirement::Verification));
        without_power.extend(power_reasons.into_iter().map(Requirement::PowerOff));

        FenceRequirements { steps, shared_volumes, addresses, is_power_enough, without_power }
    }
}

/// True if the nodes reach the volume without the members, so that it is neither revoked nor attached.
pub(crate) fn is_shared(providers: &Providers, volume: &Volume) -> bool {
    let kind = providers.get(&volume.provider).map(|provider| &provider.kind);
    kind.is_some_and(|kind| kind.shared_volumes().is_some() || kind.drbd_volumes().is_some())
}

/// The instance's addresses that no port of its networks carries, so that closing ports does not take them away.
pub(crate) fn unisolated_addresses(instance: &Instance) -> impl Iterator<Item = IpAddr> {
    let is_behind_port = |vlan: Option<u16>| match vlan {
        Some(vlan) => instance.networks.iter().filter_map(Network::vlans).any(|it| it.tagged.contains(&vlan)),
        None => !instance.networks.is_empty(),
    };
    instance.addresses.iter().filter(move |it| !is_behind_port(it.vlan)).map(|it| it.address.ip)
}

/// True if revoking a volume at this provider blocks the node from the whole storage.
pub(crate) fn has_blocklist(providers: &Providers, name: &ProviderId) -> bool {
    providers.get(name).is_some_and(|it| it.kind.has(ProviderCapability::Blocklist))
}

/// The steps by which the members cut the node off from everything that the instances own, other than a power-off. A node that has released
/// the instance is a spare at once, so it is put on no blocklist.
pub(crate) fn isolation_steps(
    providers: &Providers,
    node: &Node,
    instances: &[&Instance],
    is_released: bool,
) -> Vec<Action> {
    let needs_revoking = |volume: &&Volume| {
        let stays_unblocked = is_released && has_blocklist(providers, &volume.provider);
        !stays_unblocked && !is_shared(providers, volume)
    };
    let volumes = instances.iter().flat_map(|it| it.all_volumes()).filter(needs_revoking);
    let revocations = volumes.map(|volume| Action::Revoke {
        node: node.name.clone(),
        provider: volume.provider.clone(),
        volume: volume.volume.clone(),
    });

    let closures = node.ports.iter().map(|port| Action::ClosePort {
        node: node.name.clone(),
        provider: port.provider.clone(),
        port: port.port.clone(),
    });
    revocations.chain(closures).collect()
}
