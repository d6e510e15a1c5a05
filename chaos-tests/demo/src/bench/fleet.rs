//! Thousands of emulated servers in one process, on loopback: heartbeats, a holder and an IPMI BMC each, with their storage and switches.
//!
//! The rack runs processes for each machine, which is too expensive at this scale. These servers write no data, and only the spares answer a probe.

mod devices;
mod heartbeats;
mod holder;
mod inventory;
mod rounds;
mod task_thread;

use crate::harness::error::{HarnessError, system};
use crate::harness::ports;
use crate::rack::bmc::{Account, Bmc, BmcContext};
use crate::rack::fault::SESSIONS_MAX;
use crate::rack::machine::chassis::Control;
use crate::rack::machine::kernel::fall_silent;
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::key::Key;
use devices::Devices;
use fencing::ipmi::{codec::DATAGRAM_MAX, crypto};
pub(crate) use inventory::{Layout, RACK_NODES, instance};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::Mutex;
use policies::{Epoch, InstanceId, Power};
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use task_thread::TaskThread;
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;

/// BMCs have consecutive addresses and share a port number, so that they use up no ports.
const FIRST_BMC: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// Maximum number of holders that have started and not yet settled. With thousands, their one thread reads the responses too late.
const STARTING_HOLDERS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeviceState {
    Live,
    /// BMCs do not answer; storage and switches refuse connections.
    Dead,
}

/// Nodes `node-0`, `node-1`, ...; the last ones are warm spares. Dropping it stops them.
pub(crate) struct EmulatedFleet {
    pub(crate) layout: Layout,
    /// Input for `hactl apply`.
    pub(crate) inventory: String,
    site: Arc<Site>,
    tasks: JoinSet<io::Result<()>>,
    holders_thread: TaskThread,
    /// Serves the BMCs, the storage and the switches. It also reads the replies to hellos, which must not wait behind thousands of holders.
    devices_thread: TaskThread,
    /// The source of all heartbeats and hellos.
    socket: std::net::UdpSocket,
    /// The active nodes' probe address. Connections time out, as they do at a dead server.
    _silent_probe: TcpListener,
    /// The spares' probe address. Connections are refused, as by a living kernel. A failover waits for that answer.
    _answering_probe: TcpSocket,
    /// Keeps the port of dead devices from being used for anything else.
    _dead_port: Option<TcpSocket>,
}

struct Site {
    members: Vec<SocketAddr>,
    /// The start of every server's clock.
    booted: Instant,
    servers: Mutex<Vec<Server>>,
    /// Signals that hung servers go on.
    resumed: Notify,
    devices: Arc<Devices>,
    /// When each instance last started, and on which node.
    starts: Mutex<BTreeMap<InstanceId, (Instant, usize)>>,
    /// Hellos that go to all members with the next heartbeats.
    hellos: Mutex<Vec<holder::Datagram>>,
    /// The longest delay of a heartbeat.
    worst_lag: Mutex<Duration>,
}

struct Server {
    tag: NodeTag,
    key: Key,
    power: Power,
    is_hung: bool,
    /// The epoch of the instance that it holds; 0 without one.
    epoch: Epoch,
    /// Its holder has done what it was told, and has reported that.
    is_settled: bool,
    /// When its holder last got a new order.
    ordered_at: Option<Instant>,
    last_sent: Instant,
}

impl Site {
    fn with_server<T>(&self, number: usize, work: impl FnOnce(&mut Server) -> T) -> Option<T> {
        self.servers.lock().get_mut(number).map(work)
    }

    async fn wait_until_running(&self, number: usize) {
        loop {
            let resumed = self.resumed.notified();
            if self.with_server(number, |it| it.runs()) == Some(true) {
                return;
            }
            resumed.await;
        }
    }
}

impl Server {
    fn runs(&self) -> bool {
        self.power == Power::On && !self.is_hung
    }
}

impl EmulatedFleet {
    pub(crate) async fn start(
        layout: Layout,
        devices: DeviceState,
        members: Vec<SocketAddr>,
    ) -> Result<EmulatedFleet, HarnessError> {
        let port = ports::draw(1)?.first().map_or(0, SocketAddr::port);
        let doing =
            format!("start {} emulated servers (each needs an open file; see ulimit -Hn)", layout.nodes);
        EmulatedFleet::start_at(layout, devices, port, members).await.map_err(system(doing))
    }

    async fn start_at(
        layout: Layout,
        state: DeviceState,
        bmc_port: u16,
        members: Vec<SocketAddr>,
    ) -> io::Result<EmulatedFleet> {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;

        let silent_probe = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        fall_silent(&silent_probe).await?;
        let answering_probe = TcpSocket::new_v4()?;
        answering_probe.bind((Ipv4Addr::LOCALHOST, 0).into())?;

        let api = TcpSocket::new_v4()?;
        api.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let (mut inventory, mut tasks) = (layout.providers(api.local_addr()?), JoinSet::new());
        let devices = Arc::new(Devices::new(layout)?);
        let (servers, resumed, starts, hellos, worst_lag) = Default::default();
        let booted = Instant::now();
        let site = Arc::new(Site { members, booted, servers, resumed, devices, starts, hellos, worst_lag });

        let devices_thread = TaskThread::start("fleet-devices")?;
        for (n, ip) in (0..layout.nodes).zip(FIRST_BMC..) {
            let (secrets, bmc) = (inventory::Secrets::draw(), SocketAddr::from((ip, bmc_port)));
            let probe =
                if n < layout.active { silent_probe.local_addr() } else { answering_probe.local_addr() };
            inventory += &layout.documents(n, &secrets, bmc, probe?);
            site.servers.lock().push(Server {
                tag: NodeTag::of(&inventory::node(n)),
                key: Key::new(secrets.agent_key),
                power: Power::On,
                is_hung: false,
                epoch: Epoch(0),
                is_settled: false,
                ordered_at: None,
                last_sent: Instant::now(),
            });
            if state == DeviceState::Live {
                let password = crypto::Key::from_secret(secrets.password.as_bytes());
                let login = crypto::UserName::new(b"admin").zip(password);
                let (user, password) = login.ok_or_else(|| io::Error::other("the BMC login is too long"))?;
                let account = Account { guid: secrets.guid, user, password };
                let socket = devices_thread.open(|| UdpSocket::from_std(bind_nonblocking(bmc)?))?;
                tasks
                    .spawn_on(serve_bmc(socket, Bmc::new(account), site.clone(), n), &devices_thread.runtime);
            }
        }
        let dead_port = match state {
            DeviceState::Dead => Some(api),
            DeviceState::Live => {
                let listener = devices_thread.open(|| api.listen(4096))?;
                tasks.spawn_on(devices::serve(listener, site.devices.clone()), &devices_thread.runtime);
                None
            }
        };

        let socket = bind_nonblocking((Ipv4Addr::LOCALHOST, 0).into())?;
        let (weak, sender) = (Arc::downgrade(&site), socket.try_clone()?);
        tasks.spawn_blocking(move || heartbeats::send(&weak, &sender));
        Ok(EmulatedFleet {
            layout,
            inventory,
            site,
            tasks,
            holders_thread: TaskThread::start("fleet-holders")?,
            devices_thread,
            socket,
            _silent_probe: silent_probe,
            _answering_probe: answering_probe,
            _dead_port: dead_port,
        })
    }

    /// Starts the holders one after the other, the spares' last.
    pub(crate) fn start_holders(&mut self) -> Result<(), HarnessError> {
        let runtime = &self.holders_thread.runtime;
        let (mut inboxes, starting) = (BTreeMap::new(), Arc::new(Semaphore::new(STARTING_HOLDERS_MAX)));
        for (server, number) in self.site.servers.lock().iter().zip(0..) {
            let (inbox, replies) = tokio::sync::mpsc::unbounded_channel();
            inboxes.insert(server.tag, inbox);

            let holder = holder::FleetHolder::new(self.site.clone(), number, server.tag, server.key.clone());
            self.tasks.spawn_on(holder.run(starting.clone(), replies), runtime);
        }

        let socket = self.socket.try_clone().map_err(system("listen for wake-ups"))?;
        self.tasks.spawn_on(holder::deliver_replies(socket, inboxes), &self.devices_thread.runtime);
        Ok(())
    }

    pub(crate) fn ordered_at(&self, node: usize) -> Option<Instant> {
        self.site.with_server(node, |it| it.ordered_at)?
    }

    pub(crate) fn settled_holders(&self) -> usize {
        self.site.servers.lock().iter().filter(|server| server.is_settled).count()
    }

    /// Hangs these nodes at one moment, or lets them go on. Returns when the last of them sent a heartbeat.
    pub(crate) fn set_hung(
        &self,
        nodes: std::ops::Range<usize>,
        is_hung: bool,
    ) -> Result<Instant, HarnessError> {
        let mut servers = self.site.servers.lock();
        let hang = |server: &mut Server| {
            server.is_hung = is_hung;
            server.last_sent
        };
        let last = servers.get_mut(nodes.clone()).into_iter().flatten().map(hang).max();

        if !is_hung {
            self.site.resumed.notify_waiters();
        }
        last.ok_or_else(|| HarnessError::Unexpected(format!("there are no nodes {nodes:?}")))
    }

    /// When the instance that was first on `node` started on another node.
    ///
    /// # Errors
    /// It started, but its old node is on, or the new node lacks its volume or ports.
    pub(crate) fn back_at(&self, node: usize) -> Result<Option<Instant>, HarnessError> {
        let name = inventory::instance(node);
        let starts = self.site.starts.lock();
        let start = name.parse().ok().and_then(|name: InstanceId| starts.get(&name).copied());
        let Some((at, spare)) = start.filter(|(_, on)| *on != node) else { return Ok(None) };
        let is_off = self.site.servers.lock().get(node).is_some_and(|old| old.power == Power::Off);
        match is_off && self.site.devices.has_moved(node, spare) {
            true => Ok(Some(at)),
            false => Err(HarnessError::Unexpected(format!("{name} started before its node was fenced"))),
        }
    }

    /// The longest delay of a heartbeat since the previous call.
    pub(crate) fn take_lag(&self) -> Duration {
        std::mem::take(&mut self.site.worst_lag.lock())
    }

    /// Fails if the heartbeats, a holder or a device have stopped.
    pub(crate) fn check(&mut self) -> Result<(), HarnessError> {
        let Some(ended) = self.tasks.try_join_next() else {
            return Ok(());
        };
        ended.map_err(io::Error::other).flatten().map_err(system("run the load generator"))
    }
}

fn bind_nonblocking(at: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = std::net::UdpSocket::bind(at)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

async fn serve_bmc(socket: UdpSocket, mut bmc: Bmc, site: Arc<Site>, node: usize) -> io::Result<()> {
    let (started, mut buffer, mut power) = (Instant::now(), [0; DATAGRAM_MAX + 1], Power::On);
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await?;
        let context = BmcContext {
            now: started.elapsed(),
            seconds: u32::try_from(crate::harness::clock::now().0 / 1000).unwrap_or(u32::MAX),
            power,
            refuses_power: false,
            sessions_max: SESSIONS_MAX,
            firmware: Default::default(),
        };
        let answer = bmc.handle(buffer.get(..length).unwrap_or_default(), from, context, &mut rand::rng());
        let Some(answer) = answer else { continue };
        match answer.control {
            None => {}
            Some(Control::Off) => {
                power = Power::Off;
                site.with_server(node, |server| server.power = power);
            }
            Some(other) => return Err(io::Error::other(format!("node-{node} got the command {other:?}"))),
        }
        socket.send_to(&answer.datagram, from).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_protocol::heartbeat::{BEAT_BYTES, peek_tag, verify};
    use futures::FutureExt;

    #[tokio::test]
    async fn a_hung_holder_goes_on_as_soon_as_its_own_server_does() {
        let member = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (layout, members) = (Layout { nodes: 2, active: 1 }, vec![member.local_addr().unwrap()]);
        let fleet = EmulatedFleet::start(layout, DeviceState::Live, members).await.unwrap();

        fleet.set_hung(0..2, true).unwrap();
        let mut waiting = std::pin::pin!(fleet.site.wait_until_running(0));
        assert!(waiting.as_mut().now_or_never().is_none());

        fleet.set_hung(1..2, false).unwrap();
        assert!(waiting.as_mut().now_or_never().is_none());

        fleet.set_hung(0..1, false).unwrap();
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test]
    async fn each_node_sends_authentic_heartbeats_and_each_instance_has_its_attachments() {
        let member = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        // More nodes than slots, so that some batches must be split.
        let (layout, members) = (Layout { nodes: 300, active: 260 }, vec![member.local_addr().unwrap()]);
        let fleet = EmulatedFleet::start(layout, DeviceState::Dead, members).await.unwrap();
        let documents: policies::Documents = toml::from_str(&fleet.inventory).unwrap();
        assert_eq!((documents.nodes.len(), documents.instances.len()), (300, 260));
        for instance in &documents.instances {
            assert_eq!(
                (instance.volumes.len(), instance.networks.len(), instance.addresses.len()),
                (1, 2, 1)
            );
        }
        let mut unheard: BTreeMap<NodeTag, Key> = (documents.nodes.into_iter())
            .map(|node| (NodeTag::of(node.name.as_str()), node.agent_key.unwrap().0.parse().unwrap()))
            .collect();
        let hear_all = async {
            let mut buffer = [0; 2 * BEAT_BYTES];
            while !unheard.is_empty() {
                let length = member.recv(&mut buffer).await.unwrap();
                if let Some(key) = unheard.remove(&peek_tag(&buffer[..length]).unwrap()) {
                    verify(&buffer[..length], &key).unwrap();
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(30), hear_all).await.unwrap();
    }
}
