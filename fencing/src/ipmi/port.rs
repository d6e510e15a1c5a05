//! One UDP socket for all BMCs (one more if some have IPv6 addresses), and the task that reads it.
//!
//! Why it exists: thousands of warm sessions must not cost thousands of sockets. Each datagram is routed to the channel with its
//! session id, and only if it came from that channel's BMC.
//! What it never does: wait for a slow channel (its datagrams are dropped and retransmitted), interpret a datagram, or hold a lock
//! across an await.

use super::bmc;
use super::codec::{self, DATAGRAM_MAX, Datagram, Payload};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use vocabulary::{Permit, Refusal};

/// How long a session may be idle before a keep-alive is sent. BMCs drop a session after 60 s, some after 57 s (IPMI 2.0 §6.12.15); half of
/// that leaves room for a lost packet. Higher: sessions are lost, and the next fence has to log in again. Lower: more idle traffic.
const IDLE_MAX: Duration = Duration::from_secs(25);
/// How long an idle session stays open on a member that does not keep its sessions. Lower: each read of a silent node's watchdog costs a
/// log-in. Higher: the leader waits longer for the BMC's session slot.
const LINGER: Duration = Duration::from_secs(2);
/// Queue length per channel. One request is in flight per BMC, so more than a few datagrams are late or forged.
const INBOX_MAX: usize = 16;
/// Requested receive buffer size, in bytes: 2,000 simultaneous responses at 1 KiB of kernel memory each.
const RECEIVE_BUFFER: usize = 2 << 20;
/// Pause after a failed receive, so that a broken socket does not cause a busy loop.
const RECEIVE_RETRY: Duration = Duration::from_millis(10);

/// The UDP endpoint that all BMCs of this process share. Dropped with its last BMC; its tasks end with it.
pub struct Port {
    demux: Arc<Demultiplexer>,
    sockets: Mutex<Sockets>,
    bmcs: Arc<Mutex<Vec<Weak<bmc::BmcInner>>>>,
    keeps_sessions: AtomicBool,
}

/// The sockets that were needed so far, and the tasks that belong to them.
#[derive(Default)]
struct Sockets {
    v4: Option<Arc<UdpSocket>>,
    v6: Option<Arc<UdpSocket>>,
    tasks: JoinSet<()>,
}

/// Routes incoming datagrams to channels.
#[derive(Default)]
struct Demultiplexer {
    routes: Mutex<Routes>,
}

#[derive(Default)]
struct Routes {
    /// By our session id.
    by_session: HashMap<u32, SessionRoute>,
    /// The newest channel to each BMC, for setup errors in which the BMC omits our session id.
    newest: HashMap<SocketAddr, u32>,
}

struct SessionRoute {
    from: SocketAddr,
    inbox: Arc<DatagramInbox>,
}

/// The datagrams that a channel has not read yet. Each BMC has one, and an empty `mpsc` channel would take over 1 kB.
#[derive(Default)]
struct DatagramInbox {
    datagrams: Mutex<VecDeque<Vec<u8>>>,
    arrived: Notify,
}

impl Port {
    /// Creates a port whose sockets are bound on first use. Must be called inside a tokio runtime, because it spawns the keep-alive and
    /// sensor discovery tasks.
    pub fn new() -> Arc<Port> {
        Port::with_idle_max(IDLE_MAX)
    }

    /// Like [`Port::new`], but sends a keep-alive after `idle_max`. For BMCs that drop sessions sooner than the specification allows.
    pub fn with_idle_max(idle_max: Duration) -> Arc<Port> {
        let bmcs = Arc::default();
        let mut sockets = Sockets::default();
        sockets.tasks.spawn(bmc::keep_alive(Arc::clone(&bmcs), idle_max));
        sockets.tasks.spawn(bmc::learn(Arc::clone(&bmcs)));
        Arc::new(Port {
            demux: Arc::default(),
            sockets: Mutex::new(sockets),
            bmcs,
            keeps_sessions: AtomicBool::new(true),
        })
    }

    /// Sets whether idle sessions stay open (the default). The first call with `false` closes all idle sessions. Later calls with `false`
    /// close the sessions that have become idle since, so call this regularly.
    pub fn keep_sessions(&self, wanted: bool) {
        let was_enabled = self.keeps_sessions.swap(wanted, Ordering::Relaxed);
        if !wanted {
            let bmcs: Vec<_> = self.bmcs.lock().iter().filter_map(Weak::upgrade).collect();
            bmcs.iter().for_each(|bmc| bmc.close_idle(if was_enabled { Duration::ZERO } else { LINGER }));
        }
    }

    pub(super) fn keeps_sessions(&self) -> bool {
        self.keeps_sessions.load(Ordering::Relaxed)
    }

    /// Registers the BMC for keep-alives.
    pub(super) fn register(&self, bmc: Weak<bmc::BmcInner>) {
        self.bmcs.lock().push(bmc);
    }

    /// Opens a channel to one BMC, with a new local session id.
    pub(super) fn channel(&self, to: SocketAddr) -> io::Result<BmcChannel> {
        let socket = self.socket(to)?;
        let inbox = Arc::<DatagramInbox>::default();
        let mut routes = self.demux.routes.lock();
        // Random, so that datagrams meant for an earlier run of this process do not match.
        let id = loop {
            let id = rand::random::<u32>();
            if id != 0 && !routes.by_session.contains_key(&id) {
                break id;
            }
        };
        routes.by_session.insert(id, SessionRoute { from: to, inbox: Arc::clone(&inbox) });
        routes.newest.insert(to, id);
        drop(routes);
        Ok(BmcChannel { id, to, socket, inbox, demux: Arc::clone(&self.demux) })
    }

    fn socket(&self, to: SocketAddr) -> io::Result<Arc<UdpSocket>> {
        let mut sockets = self.sockets.lock();
        if let Some(socket) = if to.is_ipv4() { &sockets.v4 } else { &sockets.v6 } {
            return Ok(Arc::clone(socket));
        }
        let socket = Arc::new(bind(to.is_ipv4())?);
        sockets.tasks.spawn(read(Arc::clone(&socket), Arc::clone(&self.demux)));
        *if to.is_ipv4() { &mut sockets.v4 } else { &mut sockets.v6 } = Some(Arc::clone(&socket));
        Ok(socket)
    }
}

fn bind(v4: bool) -> io::Result<UdpSocket> {
    let (domain, any) = if v4 {
        (socket2::Domain::IPV4, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))
    } else {
        (socket2::Domain::IPV6, SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)))
    };
    let socket = socket2::Socket::new(domain, socket2::Type::DGRAM, None)?;
    if !v4 {
        socket.set_only_v6(true)?;
    }
    socket.set_recv_buffer_size(RECEIVE_BUFFER)?;
    socket.set_nonblocking(true)?;
    socket.bind(&any.into())?;
    UdpSocket::from_std(socket.into())
}

/// Reads one socket until the port is dropped.
async fn read(socket: Arc<UdpSocket>, demux: Arc<Demultiplexer>) {
    // The extra byte reveals a datagram that is too long.
    let mut buffer = [0; DATAGRAM_MAX + 1];
    loop {
        match socket.recv_from(&mut buffer).await {
            Ok((len, from)) => {
                if let Some(datagram) = buffer.get(..len) {
                    demux.deliver(from, datagram);
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot receive from BMCs; retrying");
                tokio::time::sleep(RECEIVE_RETRY).await;
            }
        }
    }
}

impl Demultiplexer {
    fn deliver(&self, from: SocketAddr, datagram: &[u8]) {
        let Some(addressee) = addressee(datagram) else {
            tracing::debug!(%from, len = datagram.len(), "datagram dropped: no session id");
            return;
        };
        let inbox = {
            let routes = self.routes.lock();
            let session = match addressee {
                Addressee::Session(id) => Some(id),
                Addressee::NewestOf => routes.newest.get(&from).copied(),
            };
            let route = session.and_then(|id| routes.by_session.get(&id));
            route.filter(|route| route.from == from).map(|route| route.inbox.clone())
        };
        let Some(inbox) = inbox else {
            tracing::debug!(%from, "datagram dropped: unknown session or wrong source address");
            return;
        };

        let mut datagrams = inbox.datagrams.lock();
        if datagrams.len() < INBOX_MAX {
            datagrams.push_back(datagram.to_vec());
            inbox.arrived.notify_one();
        } else {
            tracing::debug!(%from, "datagram dropped: the queue for this BMC is full");
        }
    }
}

enum Addressee {
    Session(u32),
    /// The newest channel to the sending BMC.
    NewestOf,
}

/// Responses of the session setup carry our session id in bytes 5 to 8 of their payload (IPMI 2.0 §13.18, §13.21, §13.23); some BMCs
/// omit it in error responses.
fn addressee(datagram: &[u8]) -> Option<Addressee> {
    match codec::decode(datagram).ok()? {
        Datagram::Protected(packet) => Some(Addressee::Session(packet.session)),
        Datagram::Setup { payload: Payload::OpenResponse | Payload::Rakp2 | Payload::Rakp4, bytes } => {
            let id = bytes.get(4..).and_then(|rest| rest.first_chunk());
            Some(id.map_or(Addressee::NewestOf, |id| Addressee::Session(u32::from_le_bytes(*id))))
        }
        Datagram::Setup {
            payload: Payload::Ipmi | Payload::OpenRequest | Payload::Rakp1 | Payload::Rakp3,
            ..
        }
        | Datagram::Ping { .. }
        | Datagram::Pong { .. }
        | Datagram::V15 { .. } => None,
    }
}

/// The reason why a datagram was definitely not sent.
#[derive(Debug)]
pub(super) enum DatagramSendError {
    Permit(Refusal),
    Io(io::Error),
}

/// A datagram channel to one BMC, under one local session id. Dropping it frees the id.
pub(super) struct BmcChannel {
    id: u32,
    to: SocketAddr,
    socket: Arc<UdpSocket>,
    inbox: Arc<DatagramInbox>,
    demux: Arc<Demultiplexer>,
}

impl BmcChannel {
    pub(super) fn id(&self) -> u32 {
        self.id
    }

    pub(super) fn to(&self) -> SocketAddr {
        self.to
    }

    /// Sends one datagram. The permit is checked right before the write, with no await in between, so that a change is sent only under the
    /// leader's lease (R5).
    pub(super) async fn send(
        &self,
        datagram: &[u8],
        permit: Option<&dyn Permit>,
    ) -> Result<(), DatagramSendError> {
        loop {
            permit.map_or(Ok(()), Permit::check).map_err(DatagramSendError::Permit)?;
            match self.socket.try_send_to(datagram, self.to) {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.socket.writable().await.map_err(DatagramSendError::Io)?;
                }
                Err(error) => return Err(DatagramSendError::Io(error)),
            }
        }
    }

    /// Sends one datagram if that does not block. For closing messages, which may be lost.
    pub(super) fn send_best_effort(&self, datagram: &[u8]) {
        if let Err(error) = self.socket.try_send_to(datagram, self.to) {
            tracing::debug!(to = %self.to, %error, "cannot close the session; the BMC will time it out");
        }
    }

    /// The next datagram with our session id from the BMC's address. It is not yet authenticated.
    pub(super) async fn receive(&mut self) -> Vec<u8> {
        // A flood of datagrams must not keep the caller from seeing its deadline.
        tokio::task::coop::consume_budget().await;
        loop {
            if let Some(datagram) = self.inbox.datagrams.lock().pop_front() {
                return datagram;
            }
            self.inbox.arrived.notified().await;
        }
    }
}

impl Drop for BmcChannel {
    fn drop(&mut self) {
        let mut routes = self.demux.routes.lock();
        routes.by_session.remove(&self.id);
        if routes.newest.get(&self.to) == Some(&self.id) {
            routes.newest.remove(&self.to);
        }
    }
}
