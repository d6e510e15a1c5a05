//! Notices another machine that claims an address which this node holds (RFC 5227, 2.4).
//!
//! A machine that announces the address is heard at once. One that only answers for it is found by a probe now and then.

use super::PlacedAddress;
use super::frames::{self, Mac};
use nix::sys::socket::LinkAddr;
use socket2::Socket;
use std::io;
use std::time::{Duration, Instant};

/// Lower: more broadcasts in the network. Higher: a machine that announces nothing is noticed later.
const PROBE_EVERY: Duration = Duration::from_secs(20);
/// The same once there is a claim.
const PROBE_IN_CONFLICT_EVERY: Duration = Duration::from_secs(3);
/// A claim ends when this time has passed without another, which covers three probes.
const CLAIM_LASTS: Duration = Duration::from_secs(10);
/// Frames read in one call, so that a flood cannot hold up the announcements.
const FRAMES_MAX: usize = 256;

pub(super) struct ClaimWatch {
    /// `None` until the first poll, which is not on the way of a take-over.
    socket: Option<Socket>,
    probed_at: Instant,
    /// The machine, and when it was last heard.
    claim: Option<(Mac, Instant)>,
}

impl ClaimWatch {
    pub(super) fn new() -> ClaimWatch {
        ClaimWatch { socket: None, probed_at: Instant::now(), claim: None }
    }

    pub(super) fn claimed_by(&self) -> Option<Mac> {
        self.claim.filter(|(_, at)| at.elapsed() < CLAIM_LASTS).map(|(mac, _)| mac)
    }

    /// Does not wait. Returns true if another machine has claimed the address since the last call.
    pub(super) fn poll(&mut self, placed: &PlacedAddress) -> io::Result<bool> {
        let ip = placed.address.address.ip;
        let pause = if self.claimed_by().is_some() { PROBE_IN_CONFLICT_EVERY } else { PROBE_EVERY };
        let socket = match &mut self.socket {
            Some(socket) => socket,
            unopened => unopened.insert(frames::claims_of(ip)?),
        };

        let mut claims = Vec::new();
        for _ in 0..FRAMES_MAX {
            let Some((frame, index)) = frames::receive(socket)? else { break };
            claims.extend(frames::claim(&frame).filter(|it| it.0 == ip).map(|(_, mac)| (mac, index)));
        }

        let is_probe_due = self.probed_at.elapsed() >= pause;
        if claims.is_empty() && !is_probe_due {
            return Ok(false);
        }

        let links = frames::links()?;
        let Some(link) = links.get(&placed.interface).copied().flatten() else { return Ok(false) };
        if is_probe_due {
            self.probed_at = Instant::now();
            frames::send(socket, &link, |mac| frames::probe(mac, ip))?;
        }

        // Linux answers for any of its addresses on every interface.
        let own = Vec::from_iter(links.values().flatten().filter_map(LinkAddr::addr));
        let is_foreign = |(mac, index): &(Mac, _)| *index == Some(link.ifindex()) && !own.contains(mac);
        let foreign = Vec::from_iter(claims.into_iter().filter(is_foreign).map(|(mac, _)| mac));

        // Of several machines the first is named until it is gone, because each change is a log entry.
        let named = self.claimed_by().or(foreign.first().copied());
        if let Some(mac) = named.filter(|it| foreign.contains(it)) {
            self.claim = Some((mac, Instant::now()));
        }
        Ok(!foreign.is_empty())
    }
}

impl Drop for ClaimWatch {
    fn drop(&mut self) {
        // Without a thread the socket is closed here, which is only slower.
        if let Some(socket) = self.socket.take() {
            frames::close_in_background(socket).ok();
        }
    }
}
