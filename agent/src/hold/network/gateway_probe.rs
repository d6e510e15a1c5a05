//! Asks a gateway or another neighbour for its MAC address, as the kernel does to see that a neighbour is still there. Unlike a ping, no firewall drops that.
//!
//! A request names only an address that this node has, so no neighbour cache learns anything false. A node that has no IPv4 address in the
//! gateway's network sends *anonymous* requests, from 0.0.0.0 (RFC 5227, 2.1.1). IPv6 has no such form: a solicitation from `::` would make
//! a starting router give up its address (RFC 4862, 5.4.3).

use super::frames::{self, Mac, Solicitation};
use super::interface::Interface;
use super::{Network, PlacedAddress, address};
use netlink_packet_route::address::AddressFlags;
use nix::errno::Errno;
use nix::libc::ENOBUFS;
use nix::sys::socket::{LinkAddr, MsgFlags, bind, recv};
use socket2::Socket;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

/// How long each of a probe's three requests waits for the reply. Lower: a busy router counts as silent.
const REPLY_MAX: Duration = Duration::from_millis(300);
/// The pause after anonymous requests that got no reply. A router that is testing its own address at boot may take one for a conflict.
/// Higher: a spare sees later that the gateway is back.
const ANONYMOUS_PAUSE: Duration = Duration::from_secs(5);
/// Frames read for one request, so that a flood cannot hold up a probe.
const FRAMES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum GatewayError {
    #[error("{target} does not answer on {interface}")]
    Silent { target: Target, interface: String },
    #[error("cannot test {target}: {reason}")]
    NotTested { target: Target, reason: String },
}

/// The machine that is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Gateway(IpAddr),
    Neighbour(IpAddr),
}

impl Target {
    pub(crate) fn ip(self) -> IpAddr {
        let (Target::Gateway(ip) | Target::Neighbour(ip)) = self;
        ip
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Gateway(ip) => write!(f, "gateway {ip}"),
            Target::Neighbour(ip) => write!(f, "{ip}"),
        }
    }
}

/// How this node asks one gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GatewayRequest {
    target: Target,
    interface: String,
    /// Changes if the interface is made anew.
    index: u32,
    own_mac: Mac,
    solicitation: Solicitation,
}

/// Whether a request may name the service's address as its sender.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeRole {
    Active,
    Spare,
}

/// An address of the interface that the gateway can answer.
fn sender(interface: &Interface, placed: &PlacedAddress, role: NodeRole) -> Option<IpAddr> {
    let wanted = placed.address.address;
    let link_local = interface.addresses.iter().filter(|it| wanted.ip.is_ipv6() && it.is_automatic());
    let own = address::own_addresses(interface, wanted).filter(|it| wanted.contains(it.cidr.ip));
    let is_active = role == NodeRole::Active;
    let held = if is_active { Vec::from_iter(address::entries(interface, wanted)) } else { vec![] };

    let mut candidates = link_local.chain(own).chain(held);
    candidates.find(|it| !it.flags.contains(AddressFlags::Tentative)).map(|it| it.cidr.ip)
}

impl GatewayRequest {
    pub(crate) fn new(
        network: &Network,
        placed: &PlacedAddress,
        target: Target,
        role: NodeRole,
    ) -> Result<GatewayRequest, GatewayError> {
        let (name, gateway) = (&placed.interface, target.ip());
        let not_tested = |reason: String| GatewayError::NotTested { target, reason };
        if network.find(gateway).is_some() {
            return Err(not_tested("it is an address of this node".to_owned()));
        }

        let interface = network.interface(name).filter(|it| it.is_up());
        let interface = interface.ok_or_else(|| not_tested(format!("{name} is not set up on this node")))?;
        let own_mac = interface.mac.ok_or_else(|| not_tested(format!("{name} does not use ARP")))?;

        let solicitation = match (sender(interface, placed, role), gateway) {
            (Some(IpAddr::V4(sender)), IpAddr::V4(target)) => Solicitation::V4 { sender, target },
            (_, IpAddr::V4(target)) => Solicitation::V4 { sender: Ipv4Addr::UNSPECIFIED, target },
            (Some(IpAddr::V6(sender)), IpAddr::V6(target)) => Solicitation::V6 { sender, target },
            (_, IpAddr::V6(_)) => return Err(not_tested(format!("{name} has no usable IPv6 address"))),
        };
        Ok(GatewayRequest { target, interface: name.clone(), index: interface.index, own_mac, solicitation })
    }

    pub(crate) fn gateway(&self) -> IpAddr {
        self.solicitation.target()
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.solicitation.is_anonymous()
    }

    fn key(&self) -> (String, IpAddr) {
        (self.interface.clone(), self.gateway())
    }
}

/// What earlier probes have shown of each gateway, by interface and address.
#[derive(Default)]
pub(crate) struct KnownGateways(Mutex<BTreeMap<(String, IpAddr), KnownGateway>>);

#[derive(Clone, Copy, Default)]
struct KnownGateway {
    /// `None` until it has answered.
    mac: Option<Mac>,
    /// A router or switch may drop anonymous requests, so their failure means something only once one has been answered.
    answers_anonymous: bool,
    anonymous_failed_at: Option<Instant>,
}

impl KnownGateways {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, IpAddr), KnownGateway>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, request: &GatewayRequest) -> KnownGateway {
        self.lock().get(&request.key()).copied().unwrap_or_default()
    }

    fn note(&self, request: &GatewayRequest, reply: Option<Mac>) {
        let mut all = self.lock();
        let known = all.entry(request.key()).or_default();
        known.mac = reply.or(known.mac);

        if request.solicitation.is_anonymous() {
            known.answers_anonymous |= reply.is_some();
            known.anonymous_failed_at = reply.is_none().then(Instant::now);
        }
    }

    pub(crate) fn has_answered(&self, request: &GatewayRequest) -> bool {
        self.get(request).mac.is_some()
    }
}

/// Keeps its socket from one probe to the next, because closing a packet socket waits up to 30 ms for the kernel.
#[derive(Default)]
pub(crate) struct GatewayProbe {
    socket: Option<GatewaySocket>,
    service_mac: Option<Mac>,
}

impl GatewayProbe {
    /// Blocks for up to a second.
    pub(crate) fn run(
        &mut self,
        request: &GatewayRequest,
        gateways: &KnownGateways,
    ) -> Result<(), GatewayError> {
        let (target, known) = (request.target, gateways.get(request));
        let not_tested = |reason: String| GatewayError::NotTested { target, reason };
        let is_anonymous = request.solicitation.is_anonymous();
        let has_just_failed = known.anonymous_failed_at.is_some_and(|at| at.elapsed() < ANONYMOUS_PAUSE);

        if !(is_anonymous && has_just_failed) {
            let reply = self.ask(request, known.mac).map_err(|error| not_tested(error.to_string()))?;
            gateways.note(request, reply);
            if reply.is_some() {
                return Ok(());
            }
        }

        if is_anonymous && !known.answers_anonymous {
            return Err(not_tested(
                "this node has no address in its network, and gets no reply without one".to_owned(),
            ));
        }
        Err(GatewayError::Silent { target, interface: request.interface.clone() })
    }

    /// Like [`Self::run`], for an address that a holder has. That answers anonymous requests, and takes none for a conflict.
    pub(crate) fn run_for_service(&mut self, request: &GatewayRequest) -> Result<(), GatewayError> {
        let target = request.target;
        match self.ask(request, self.service_mac) {
            Ok(Some(mac)) => {
                self.service_mac = Some(mac);
                Ok(())
            }
            Ok(None) => Err(GatewayError::Silent { target, interface: request.interface.clone() }),
            Err(error) => Err(GatewayError::NotTested { target, reason: error.to_string() }),
        }
    }

    /// Returns the gateway's MAC address if it answers.
    fn ask(&mut self, request: &GatewayRequest, known_mac: Option<Mac>) -> io::Result<Option<Mac>> {
        let socket = match self.socket.take().filter(|it| it.request == *request) {
            Some(socket) => socket,
            None => GatewaySocket::open(request)?,
        };
        socket.discard_old_replies();

        // The last request goes to all, because another machine may have taken the gateway's place.
        let mut reply = None;
        for receiver in [known_mac, known_mac, None] {
            socket.send(receiver)?;
            reply = socket.wait_for_reply()?;
            if reply.is_some() {
                break;
            }
        }

        self.socket = Some(socket);
        Ok(reply)
    }
}

struct GatewaySocket {
    request: GatewayRequest,
    link: LinkAddr,
    socket: Socket,
}

impl GatewaySocket {
    fn open(request: &GatewayRequest) -> io::Result<GatewaySocket> {
        let link = frames::links()?.remove(&request.interface).flatten().ok_or(Errno::ENODEV)?;
        let socket =
            if request.gateway().is_ipv4() { frames::arp_replies()? } else { frames::advertisements()? };
        bind(socket.as_raw_fd(), &link)?;
        socket.set_nonblocking(false)?;
        Ok(GatewaySocket { request: request.clone(), link, socket })
    }

    fn discard_old_replies(&self) {
        for _ in 0..FRAMES_MAX {
            if recv(self.socket.as_raw_fd(), &mut [0], MsgFlags::MSG_DONTWAIT) == Err(Errno::EAGAIN) {
                break;
            }
        }
    }

    fn send(&self, receiver: Option<Mac>) -> io::Result<()> {
        let frame = self.request.solicitation.frame(self.request.own_mac, receiver);
        match frames::send(&self.socket, &self.link, |_| frame) {
            // The interface's queue has dropped the frame, as a cable might.
            Err(error) if error.raw_os_error() == Some(ENOBUFS) => Ok(()),
            sent => sent,
        }
    }

    fn wait_for_reply(&self) -> io::Result<Option<Mac>> {
        let began = Instant::now();
        for _ in 0..FRAMES_MAX {
            // After the time is over, a thread that was kept from running still reads what has arrived.
            let left = REPLY_MAX.saturating_sub(began.elapsed()).max(Duration::from_millis(1));
            self.socket.set_read_timeout(Some(left))?;

            let mut frame = [0; 128];
            match recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Ok(None),
                Err(error) => return Err(error.into()),
            }

            let reply = frames::reply_to(self.request.own_mac, &frame);
            if let Some((_, mac)) = reply.filter(|(ip, _)| *ip == self.request.gateway()) {
                return Ok(Some(mac));
            }
        }
        Err(io::Error::other("too many other replies arrive"))
    }
}
