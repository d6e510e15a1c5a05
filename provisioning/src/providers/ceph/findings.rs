//! What would go wrong in a failover or a backup, judging by what `ha-ceph` has read.

use super::blocklist::{ClientAddress, Entry};
use super::parse_holder;
use super::protocol::{Addresses, EXCLUSIVE_LOCK, Observation};
use super::readings::list;
use crate::ProviderError;
use crate::backend::VolumePurpose;
use std::net::SocketAddr;
use vocabulary::{Finding, Initiators, NodeId};

/// The bits of Ceph's `rbd/features.h` that Linux 5.3 maps: layering, striping, exclusive-lock, object-map, fast-diff, deep-flatten,
/// data-pool and operations.
const MAPPABLE_FEATURES: u64 = 0b1_1011_1111;
const OTHER_FEATURES: [(u64, &str); 4] = [
    (1 << 6, "the kernel cannot map an image with journaling; run `rbd feature disable IMAGE journaling`"),
    (1 << 9, "the image is being migrated; finish that with `rbd migration commit`"),
    (1 << 10, "the image is a mirror's read-only copy; use the primary, or run `rbd mirror image promote`"),
    (
        1 << 11,
        "a client's write-back cache has data that the image lacks; run `rbd persistent-cache flush` there",
    ),
];

/// The nodes that use a volume or may get it.
pub(super) struct Nodes<'a> {
    active: Option<(&'a NodeId, Addresses)>,
    spares: Vec<(&'a NodeId, Addresses)>,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(configured: &'a Initiators) -> Result<Self, ProviderError> {
        let parse = |(node, holder): &'a (NodeId, String)| parse_holder(holder).map(|it| (node, it));
        Ok(Nodes {
            active: configured.active.as_ref().map(parse).transpose()?,
            spares: configured.spares.iter().map(parse).collect::<Result<_, _>>()?,
        })
    }

    fn all(&self) -> impl Iterator<Item = &(&'a NodeId, Addresses)> {
        self.active.iter().chain(&self.spares)
    }

    pub(super) fn addresses(&self) -> Addresses {
        self.all().flat_map(|(_, addresses)| addresses).copied().collect()
    }
}

pub(super) fn finding(
    purpose: VolumePurpose,
    seen: &Observation,
    nodes: &Nodes,
    monitors: &[SocketAddr],
) -> Finding {
    match purpose {
        VolumePurpose::Failover => {
            let is_active = |node| nodes.active.as_ref().is_some_and(|(active, _)| *active == node);
            let address_fault = || nodes.all().find_map(|(node, it)| address_fault(node, is_active(*node), it, seen, monitors));
            let fault = feature_fault(seen.image.features).or_else(address_fault);
            fault.map(Finding::Faulty).or_else(|| foreign_user(seen, nodes)).unwrap_or(Finding::Fine)
        }
        VolumePurpose::Backup if seen.image.features & EXCLUSIVE_LOCK == 0 => Finding::Faulty(
            "without the lock, writes do not pause for a snapshot; run `rbd feature enable IMAGE exclusive-lock`".to_owned(),
        ),
        VolumePurpose::Snapshot | VolumePurpose::Backup => Finding::Fine,
    }
}

fn feature_fault(features: u64) -> Option<String> {
    let unmappable = features & !MAPPABLE_FEATURES;
    let known =
        OTHER_FEATURES.iter().find(|(bit, _)| unmappable & bit != 0).map(|(_, text)| (*text).to_owned());
    let unknown =
        || format!("the image has unknown features ({unmappable:#x}); see `rbd info`, and disable them");
    (unmappable != 0).then(|| known.unwrap_or_else(unknown))
}

fn address_fault(
    node: &NodeId,
    is_active: bool,
    addresses: &Addresses,
    seen: &Observation,
    monitors: &[SocketAddr],
) -> Option<String> {
    addresses.iter().find_map(|&address| {
        if address == seen.client.ip() {
            Some(format!(
                "this member reaches Ceph from {address}, a storage address of {node}, so a fence would block it too; \
                 give the member another address"
            ))
        } else if monitors.iter().any(|it| it.ip() == address) {
            Some(format!(
                "{address} is a Ceph monitor and a storage address of {node}, so a fence would block Ceph's own clients; \
                 give the node another address"
            ))
        } else {
            // Attaching removes a spare's own entry, but no range.
            let entry = seen.blocklist.blocking(&ClientAddress::all_at(address));
            let removal = entry.filter(|it| is_active || matches!(it, Entry::Range { .. }))?.removal();
            Some(format!("{address} of {node} is blocklisted; once {node} has no image mapped, run {removal}"))
        }
    })
}

/// Finds a client that a fence of the active node would not stop.
fn foreign_user(seen: &Observation, nodes: &Nodes) -> Option<Finding> {
    let (node, addresses) = nodes.active.as_ref()?;
    let users = || seen.image.watchers.iter().chain(&seen.image.lock_owner);
    let expected = addresses.union(&seen.record.previous_holder).copied().collect();
    if let Some(client) = seen.foreign(users(), &expected) {
        return Some(Finding::Faulty(format!(
            "{} uses the image, but the storage_addresses of {node} are {}; correct them, or stop that client",
            client.ip(),
            list(addresses)
        )));
    }
    // If this lasts, it counts as a fault too.
    let previous = seen.foreign(&seen.image.watchers, addresses)?.ip();
    Some(Finding::Inconclusive(format!(
        "the previous holder {previous} still watches the image; if that lasts over 30 s, unmap the image there"
    )))
}
