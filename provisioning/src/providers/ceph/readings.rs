//! Whether what `ha-ceph` has read is the desired state.

use super::blocklist::{ClientAddress, is_same_expiry};
use super::protocol::{Addresses, Barrier, Change, Observation};
use crate::ProviderReading;
use std::fmt::Display;
use vocabulary::Refusal;

pub(super) fn reading(change: &Change, seen: &Observation) -> Result<ProviderReading, Refusal> {
    Ok(match change {
        Change::Revoke { node, .. } => revoked(node, seen),
        Change::Attach { node, .. } => attached(node, seen),
        Change::Unblock { node } => unblocked(node, seen),
        Change::Block { node } => blocked(node, seen),
        Change::Snapshot { name, .. } => {
            let snapshots = &seen.image.snapshots;
            ProviderReading::new(snapshots.contains(name), format!("snapshots: {}", list(snapshots)))
        }
        Change::Restore { name, .. } => {
            let is_open = seen.foreign(&seen.image.watchers, &Addresses::new()).is_some();
            if seen.record.restored == Some(*name) && !is_open {
                ProviderReading::new(true, format!("as in {name}"))
            } else if seen.image.snapshots.contains(name) {
                ProviderReading::new(false, "not restored".to_owned())
            } else {
                return Err(Refusal::DeviceRefused(format!(
                    "it has no snapshot {name}; choose another backup"
                )));
            }
        }
    })
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items = items.into_iter().map(|it| it.to_string());
    items.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "none".to_owned())
}

fn revoked(node: &Addresses, seen: &Observation) -> ProviderReading {
    if let Some(address) = node.iter().find(|it| seen.blocklist.fenced_until(**it).is_none()) {
        return ProviderReading::new(false, format!("{address} has no lasting entry in the blocklist"));
    }
    // The monitors list an address before the OSDs know of it.
    let follows_entries = |barrier: &&Barrier| {
        node.iter().all(|ip| {
            let expiries = barrier.entries.get(ip).zip(seen.blocklist.fenced_until(*ip));
            expiries.is_some_and(|(passed, listed)| is_same_expiry(passed, listed))
        })
    };
    let Some(barrier) = seen.record.barrier.as_ref().filter(follows_entries) else {
        return ProviderReading::new(
            false,
            format!("{} blocklisted, but no write barrier has passed", list(node)),
        );
    };
    let reading = format!(
        "{} blocklisted; write barrier passed in {} placement groups",
        list(node),
        barrier.placement_groups
    );
    match seen.foreign(seen.image.watchers.iter().chain(&seen.image.lock_owner), node) {
        Some(client) => {
            let reason = format!("{} also uses the image; check the node's `storage_addresses`", client.ip());
            ProviderReading::unprovable(reading, reason)
        }
        None => ProviderReading::new(true, reading),
    }
    .with_token(barrier.token)
}

fn attached(node: &Addresses, seen: &Observation) -> ProviderReading {
    let blocked = node.iter().find(|it| seen.blocklist.blocking(&ClientAddress::all_at(**it)).is_some());
    let other = seen.foreign(&seen.image.watchers, node).or(seen.own_watchers().next());
    let held = format!("held by {}", list(&seen.record.holder));
    match (blocked, other) {
        (Some(address), _) => ProviderReading::new(false, format!("{held}; {address} is blocklisted")),
        (None, Some(client)) => ProviderReading::new(false, format!("{held}; {} has it open", client.ip())),
        (None, None) => ProviderReading::new(seen.record.holder == *node, held),
    }
    .with_token(seen.record.token)
}

fn unblocked(node: &Addresses, seen: &Observation) -> ProviderReading {
    let token = |ip| seen.addresses.get(ip).map(|it| it.unblocked).unwrap_or_default();
    match node.iter().find(|it| seen.blocklist.lists(**it)) {
        Some(address) => ProviderReading::new(false, format!("{address} is blocklisted")),
        None => ProviderReading::new(true, format!("{} not blocklisted", list(node))),
    }
    .with_token(node.iter().map(token).min().unwrap_or_default())
}

/// An entry counts however soon it expires: Ceph cannot prolong one, and replacing it would let the node write meanwhile.
fn blocked(node: &Addresses, seen: &Observation) -> ProviderReading {
    let token = |ip| seen.addresses.get(ip).map(|it| it.put_back).unwrap_or_default();
    match node.iter().find(|it| !seen.blocklist.lists(**it)) {
        Some(address) => ProviderReading::new(false, format!("{address} is not blocklisted")),
        None => ProviderReading::new(true, format!("{} blocklisted", list(node))),
    }
    .with_token(node.iter().map(token).min().unwrap_or_default())
}
