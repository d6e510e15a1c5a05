//! The heartbeat socket: reads datagrams in batches, and decides how often.
//!
//! A wake-up costs as much as twenty heartbeats, and a socket registered with epoll wakes the runtime for each datagram, whether or not
//! a task waits. So in a large cluster the socket is not registered, and is polled on a timer.

use super::IngestTable;
use super::reply::ReplyQueue;
use crate::base::clock;
use agent_protocol::inventory::INVENTORY_BYTES_MAX;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, getsockopt, recvmmsg, setsockopt, sockopt};
use policies::detect::watch::STEP_MS;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::time::Instant;

/// Datagrams read by one system call. Measured: 0.75 µs per datagram in such a batch, and 0.95 µs when read one by one; batches of 256 gain
/// nothing more.
const BATCH: usize = 64;
/// One byte more than the longest valid datagram, so that a longer one is detected.
const BUFFER_BYTES: usize = INVENTORY_BYTES_MAX + 1;
/// Requested receive buffer: about 90,000 heartbeats, which covers a one-second stall at 20,000 nodes. Smaller: a stall of this process
/// drops heartbeats. Larger: only costs memory, which the kernel allocates on demand.
const RECEIVE_BUFFER_BYTES: usize = 64 << 20;
/// What the kernel charges to the receive buffer for one heartbeat.
const DATAGRAM_COST: usize = 768;
/// Maximum number of batches read before yielding, so that a flood cannot stop the ticks. It covers twice the receive buffer, so every
/// datagram that arrived before a tick is read before the check for silence.
const BATCHES_AT_ONCE_MAX: usize = 2 * RECEIVE_BUFFER_BYTES / DATAGRAM_COST / BATCH;
/// Up to this many nodes, each datagram is read as it arrives. Higher: more CPU time. Lower: heartbeats wait for the polling timer in
/// smaller clusters too.
const PROMPT_NODES_MAX: usize = 100;
/// The polling interval in larger clusters. Lower: more CPU time. Higher: silence is detected later, by up to two intervals.
const GATHER_MS: u64 = 2 * STEP_MS;
/// Between two reads, 1/N of the receive buffer may fill. The rest is for bursts and stalls.
const BUFFER_PARTS: usize = 4;

type Buffer = [u8; BUFFER_BYTES];
/// Length of a datagram, and where it came from.
type Received = (usize, Option<SockaddrStorage>);

pub(super) struct Socket {
    socket: UdpSocket,
    /// A second handle, for epoll; `None` while the socket is polled on a timer.
    registered: Option<tokio::net::UdpSocket>,
    /// Heartbeats that fit into the receive buffer.
    capacity: usize,
    buffers: Vec<Buffer>,
    read_at: Instant,
}

impl Socket {
    pub(super) fn bind(at: SocketAddr) -> io::Result<(Socket, SocketAddr)> {
        let socket = UdpSocket::bind(at)?;
        socket.set_nonblocking(true)?;
        // Exceeding net.core.rmem_max needs CAP_NET_ADMIN. Without it, take the size that the kernel allows (socket(7)).
        if setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES).is_err() {
            setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES)?;
        }
        let (bytes, local) = (getsockopt(&socket, sockopt::RcvBuf)?, socket.local_addr()?);
        tracing::info!(%local, receive_buffer_bytes = bytes, "listening for heartbeats");
        let (capacity, buffers) = (bytes / DATAGRAM_COST, vec![[0; BUFFER_BYTES]; BATCH]);
        Ok((Socket { socket, registered: None, capacity, buffers, read_at: Instant::now() }, local))
    }

    /// Returns a non-blocking handle for sending replies.
    pub(super) fn sender(&self) -> io::Result<UdpSocket> {
        self.socket.try_clone()
    }

    /// A reply that cannot be sent is like one that the network loses.
    pub(super) fn send_hello_replies(&self, table: &mut IngestTable) {
        for (to, reply) in table.take_hello_replies() {
            if let Err(error) = self.socket.send_to(&reply, to) {
                tracing::debug!(%to, %error, "cannot reply to a hello");
            }
        }
    }

    /// Reads pending datagrams and returns the pause before the next call: until the timer wheel's next step, or less if the buffer
    /// would fill.
    pub(super) fn read_on_time(&mut self, table: &mut IngestTable) -> io::Result<Duration> {
        let is_large = table.slots.len() > PROMPT_NODES_MAX;
        if is_large {
            self.registered = None;
        } else if self.registered.is_none() {
            // If file descriptors run out, poll on the timer until registering succeeds.
            let registered = self.socket.try_clone().and_then(tokio::net::UdpSocket::from_std);
            self.registered = registered.inspect_err(|error| tracing::debug!(%error, "cannot register")).ok();
        }
        let (read, _) = drain(&self.socket, &mut self.buffers, table)?;
        let gathered_for = std::mem::replace(&mut self.read_at, Instant::now()).elapsed();
        let every = if is_large { GATHER_MS } else { STEP_MS };
        Ok(pause(read, gathered_for, self.capacity)
            .min(Duration::from_millis(every - clock::mono().0 % every)))
    }

    /// Waits for datagrams and reads them. In a large cluster, where the socket is polled on a timer, it never returns. Cancel safe.
    pub(super) async fn read_when_ready(&mut self, table: &mut IngestTable) -> io::Result<()> {
        let Some(registered) = &self.registered else { return std::future::pending().await };
        registered.readable().await?;
        // Only `WouldBlock` makes tokio wait for the next datagram.
        let read = || match drain(&self.socket, &mut self.buffers, table)? {
            (_, SocketQueue::Empty) => Err(io::ErrorKind::WouldBlock.into()),
            (_, SocketQueue::NotEmpty) => Ok(()),
        };
        match registered.try_io(Interest::READABLE, read) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            read => read,
        }
    }
}

/// How long datagrams at the current rate take to fill their share of the receive buffer.
fn pause(read: usize, gathered_for: Duration, capacity: usize) -> Duration {
    let count = |datagrams| u32::try_from(datagrams).unwrap_or(u32::MAX);
    gathered_for
        .saturating_mul(count(capacity / BUFFER_PARTS))
        .checked_div(count(read))
        .unwrap_or(Duration::MAX)
}

enum SocketQueue {
    Empty,
    NotEmpty,
}

/// Reads until the socket is empty or the limit is reached. Returns the number of datagrams.
fn drain(
    socket: &UdpSocket,
    buffers: &mut [Buffer],
    table: &mut IngestTable,
) -> io::Result<(usize, SocketQueue)> {
    let mut headers = MultiHeaders::preallocate(buffers.len(), None);
    let (mut outbox, mut read) = (ReplyQueue::default(), 0);
    for _ in 0..BATCHES_AT_ONCE_MAX {
        let received = match receive(socket, buffers, &mut headers) {
            Ok(received) => received,
            Err(Errno::EAGAIN) => return Ok((read, SocketQueue::Empty)),
            Err(Errno::EINTR) => continue,
            Err(errno) => return Err(errno.into()),
        };
        let now = clock::mono();
        read += received.len();

        let datagrams = buffers
            .iter()
            .zip(&received)
            .map(|(buffer, (length, _))| buffer.get(..*length).unwrap_or(buffer));
        table.prefetch(datagrams.clone());

        for (datagram, (_, from)) in datagrams.zip(&received) {
            let source = || address_of(from.as_ref()?);
            if !table.divert_hello(datagram, source) && !table.divert_join(datagram, from.as_ref()) {
                table.datagram(datagram, now);
                table.came_from(|| Some(source()?.ip().to_canonical()));
                table.send_due(socket.as_raw_fd(), from.as_ref());
                outbox.put(*from, table.take_reply());
            }
        }
        outbox.send(socket.as_raw_fd(), &table.counters.replies);
    }
    Ok((read, SocketQueue::NotEmpty))
}

pub(super) fn address_of(from: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = from.as_sockaddr_in().map(|it| SocketAddr::V4((*it).into()));
    v4.or_else(|| from.as_sockaddr_in6().map(|it| SocketAddr::V6((*it).into())))
}

/// Calls `recvmmsg(2)` once, and returns the length and source of each filled buffer.
fn receive(
    socket: &UdpSocket,
    buffers: &mut [Buffer],
    headers: &mut MultiHeaders<SockaddrStorage>,
) -> nix::Result<Vec<Received>> {
    let mut slices: Vec<_> = buffers.iter_mut().map(|buffer| [IoSliceMut::new(buffer)]).collect();
    let messages = recvmmsg(socket.as_raw_fd(), headers, &mut slices, MsgFlags::MSG_DONTWAIT, None)?;
    Ok(messages.map(|message| (message.bytes, message.address)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_receive_buffer_is_read_more_often() {
        // 20,000 nodes, and the 425,984 bytes that Linux gives by default.
        let (read, gathered_for) = (400, Duration::from_millis(5));
        assert_eq!(pause(read, gathered_for, 554), Duration::from_micros(1725));
        assert!(pause(read, gathered_for, RECEIVE_BUFFER_BYTES / DATAGRAM_COST) > Duration::from_millis(250));
        assert_eq!(pause(0, gathered_for, 554), Duration::MAX);
    }
}
