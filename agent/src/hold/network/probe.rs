//! Probes whether another machine has an address. A reply blocks the take-over, but silence proves nothing.

use super::frames::{self, ARP, Mac};
use super::turn::Turn;
use super::{Network, NetworkError, PlacedAddress, vlan};
use nix::sys::socket::LinkAddr;
use socket2::Socket;
use std::collections::BTreeSet;
use std::time::Duration;
use std::{io, thread};

/// Number of probe rounds. A kernel answers within a millisecond on a LAN. More rounds tolerate more loss, but delay each take-over.
const ROUNDS: u32 = 3;
const ROUND: Duration = Duration::from_millis(20);
/// Frames read from one socket in a round, so that a flood cannot hold up a take-over.
const FRAMES_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    #[error("{0}")]
    Taken(String),
    #[error("{0}")]
    Failed(String),
}

impl From<NetworkError> for ProbeError {
    fn from(error: NetworkError) -> ProbeError {
        ProbeError::Failed(error.to_string())
    }
}

/// `Err` if another machine answers for one of the addresses, with a MAC address that is not `ignored`. Leaves the node as it was.
///
/// Calls `after_first_round` once the first round has passed without a reply, or at once if no address needs a probe.
pub fn probe(
    all: &[PlacedAddress],
    ignored: &BTreeSet<vocabulary::Mac>,
    after_first_round: impl FnOnce(),
) -> Result<(), ProbeError> {
    // Create missing VLAN interfaces: network cards drop the frames of a VLAN that has no interface, so tagging the probe is not enough.
    let mut turn = Turn::take();
    let (mut network, mut made) = (Network::read()?, Vec::new());
    let prepared = all.iter().try_for_each(|placed| {
        made.extend(vlan::ensure(&mut network, placed)?.then_some(placed));
        Ok(())
    });
    all.iter().for_each(|it| turn.begin_probe(&it.interface));
    drop(turn);

    let verdict = prepared.and_then(|()| match find_duplicate(all, ignored, after_first_round) {
        Ok(None) => Ok(()),
        Ok(Some((PlacedAddress { address, interface }, mac))) => {
            let (ip, mac) = (address.address.ip, vocabulary::Mac::from(mac));
            Err(ProbeError::Taken(format!(
                "{ip} is in use by {mac} on {interface}; remove it from that machine"
            )))
        }
        Err(error) => Err(ProbeError::Failed(format!(
            "cannot probe for duplicate addresses: {error}; check the interfaces"
        ))),
    });

    let mut turn = Turn::take();
    all.iter().for_each(|it| turn.end_probe(&it.interface));
    let removed =
        made.into_iter().try_for_each(|placed| vlan::remove_if_unused(&turn, &Network::read()?, placed));
    verdict.and(removed.map_err(ProbeError::from))
}

fn find_duplicate<'a>(
    all: &'a [PlacedAddress],
    ignored: &BTreeSet<vocabulary::Mac>,
    after_first_round: impl FnOnce(),
) -> io::Result<Option<(&'a PlacedAddress, Mac)>> {
    let links = frames::links()?;
    let targets = Vec::from_iter(all.iter().filter_map(|it| Some((it, (*links.get(&it.interface)?)?))));
    if targets.is_empty() {
        after_first_round();
        return Ok(None);
    }
    // Ignore replies from this node's own MAC addresses: Linux answers ARP for any of its addresses on every interface.
    let own = Vec::from_iter(links.values().flatten().filter_map(LinkAddr::addr));
    let is_foreign = |mac: &Mac| !own.contains(mac) && !ignored.contains(&(*mac).into());

    let sockets = [frames::socket(ARP)?, frames::advertisements()?];
    let found = send_probes(&sockets, &targets, is_foreign, after_first_round);
    frames::close_in_background(sockets)?;
    found
}

fn send_probes<'a>(
    sockets: &[Socket; 2],
    targets: &[(&'a PlacedAddress, LinkAddr)],
    is_foreign: impl Fn(&Mac) -> bool,
    after_first_round: impl FnOnce(),
) -> io::Result<Option<(&'a PlacedAddress, Mac)>> {
    let mut after_first_round = Some(after_first_round);
    for _ in 0..ROUNDS {
        for (placed, link) in targets {
            let ip = placed.address.address.ip;
            frames::send(&sockets[0], link, |mac| frames::probe(mac, ip))?;
        }
        thread::sleep(ROUND);
        for socket in sockets {
            for _ in 0..FRAMES_MAX {
                let Some((frame, index)) = frames::receive(socket)? else { break };
                let Some((ip, mac)) = frames::claim(&frame).filter(|(_, mac)| is_foreign(mac)) else {
                    continue;
                };
                let mut on_link = targets.iter().filter(|(_, link)| Some(link.ifindex()) == index);
                if let Some((placed, _)) = on_link.find(|(it, _)| it.address.address.ip == ip) {
                    return Ok(Some((placed, mac)));
                }
            }
        }

        if let Some(call) = after_first_round.take() {
            call();
        }
    }
    Ok(None)
}
