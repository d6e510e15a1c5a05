//! Sends the heartbeats and hellos of all servers from one thread.

use super::Site;
use agent_protocol::heartbeat::{BEAT_BYTES, Beat, encode};
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, sendmmsg, setsockopt, sockopt};
use policies::{BootId, Heartbeat};
use std::io::{self, IoSlice};
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::sync::Weak;
use std::time::{Duration, Instant};

/// Time between two heartbeats of a node: the agent's default.
const PERIOD: Duration = Duration::from_millis(250);
/// Batches in a period: four for each time that a member reads its socket, which it does on a timer above 100 nodes. More: this thread
/// wakes more often.
const SLOTS: u32 = 50;
/// Datagrams in one segmented send (udp(7), `UDP_SEGMENT`).
const SEGMENTS_MAX: usize = 64;
/// The socket gets the members' datagrams for all nodes, and a holder whose acknowledgement is dropped does not rest.
const RECEIVE_BUFFER_BYTES: usize = 64 << 20;

/// Sends until the site is dropped. One system call takes a batch to all members; the kernel splits it into datagrams.
pub(super) fn send(site: &Weak<Site>, socket: &UdpSocket) -> io::Result<()> {
    setsockopt(socket, sockopt::UdpGsoSegment, &i32::try_from(BEAT_BYTES).map_err(io::Error::other)?)?;
    // Only root may exceed net.core.rmem_max (socket(7)).
    setsockopt(socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES)
        .or_else(|_| setsockopt(socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES))?;

    let members = site.upgrade().map(|site| site.members.clone()).unwrap_or_default();
    let to: Vec<_> = members.into_iter().map(|member| Some(SockaddrStorage::from(member))).collect();
    let mut headers = MultiHeaders::preallocate(to.len(), None);
    let (slots, mut due, mut batch) = (SLOTS as usize, Instant::now(), Vec::new());
    for (sequence, slot) in (1..).zip((0..slots).cycle()) {
        due += PERIOD / SLOTS;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let Some(site) = site.upgrade() else { break };
        let (mut servers, now) = (site.servers.lock(), Instant::now());
        let mut worst_lag = site.worst_lag.lock();
        *worst_lag = worst_lag.max(now - due);
        // After a stall, catch up on one period at most.
        due = due.max(now - PERIOD);
        batch.clear();
        // Neighbours send at different moments, as the servers of a rack do.
        let senders = servers.iter_mut().skip(slot * 31 % slots).step_by(slots).filter(|it| it.runs());
        // Listing them first lets their cache misses overlap.
        for server in Vec::from_iter(senders) {
            server.last_sent = now;
            let heartbeat =
                Heartbeat { boot: BootId(1), epoch: server.epoch, write_age: None, down_report: None };
            let beat = Beat { node: server.tag, path: 0, sequence, wants_reply: false, heartbeat };
            batch.push(encode(&beat, &server.key));
        }
        drop((servers, worst_lag));
        batch.append(&mut site.hellos.lock());
        for part in batch.chunks(SEGMENTS_MAX) {
            let message = [IoSlice::new(part.as_flattened())];
            let copies = std::iter::repeat_n(&message, to.len());
            let sent = sendmmsg(socket.as_raw_fd(), &mut headers, copies, &to, [], MsgFlags::empty())?;
            if sent.count() < to.len() {
                return Err(io::Error::other("heartbeats were not sent to every member"));
            }
        }
    }
    Ok(())
}
