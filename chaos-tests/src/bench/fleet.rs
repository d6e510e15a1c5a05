//! Thousands of emulated servers in one process: heartbeats and an IPMI BMC each, on loopback.
//!
//! Why it exists: the rack runs processes for each machine, which is too expensive at this scale.
//! What it never does: change a server's power, or answer a probe.

use crate::harness::error::{HarnessError, system};
use crate::harness::ports;
use crate::rack::bmc::{Account, Bmc, BmcContext};
use crate::rack::fault::SESSIONS_MAX;
use crate::rack::hex;
use crate::rack::machine::kernel::fall_silent;
use fencing::ipmi::{codec::DATAGRAM_MAX, crypto};
use ha_agent::protocol::heartbeat::{BEAT_BYTES, Beat, NodeTag, encode};
use ha_agent::protocol::key::Key;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, sendmmsg, setsockopt, sockopt};
use parking_lot::Mutex;
use policies::{BootId, Epoch, Heartbeat, Power};
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

/// Time between two heartbeats of a node: the agent's default.
const PERIOD: Duration = Duration::from_millis(250);
/// Batches in a period. Fewer would flatter the members, which would wake less often.
const SLOTS: u32 = 250;
/// Datagrams in one segmented send (udp(7), `UDP_SEGMENT`).
const SEGMENTS_MAX: usize = 64;
/// BMCs have consecutive addresses and share a port number, so that they use up no ports.
const FIRST_BMC: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// Nodes `node-0`, `node-1`, ...; the last tenth are spares that are off. Dropping it stops them.
pub(crate) struct EmulatedFleet {
    pub(crate) nodes: usize,
    pub(crate) active: usize,
    /// Input for `hactl apply`.
    pub(crate) inventory: String,
    agents: Arc<Mutex<Agents>>,
    tasks: JoinSet<io::Result<()>>,
    /// Every node's probe address. Connections time out, as they do at a dead server.
    _probe: TcpListener,
}

#[derive(Default)]
struct Agents {
    all: Vec<Agent>,
    worst_lag: Duration,
}

struct Agent {
    tag: NodeTag,
    key: Key,
    silent: bool,
    last_sent: Instant,
}

impl EmulatedFleet {
    pub(crate) async fn start(nodes: usize, members: Vec<SocketAddr>) -> Result<EmulatedFleet, HarnessError> {
        let port = ports::draw(1)?.first().map_or(0, SocketAddr::port);
        let doing = format!("start {nodes} emulated servers (each needs an open file; see ulimit -Hn)");
        EmulatedFleet::start_at(nodes, port, members).await.map_err(system(doing))
    }

    async fn start_at(nodes: usize, port: u16, members: Vec<SocketAddr>) -> io::Result<EmulatedFleet> {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        fall_silent(&listener).await?;
        let (probe, active) = (listener.local_addr()?, nodes - nodes / 10);
        let (mut inventory, mut agents, mut tasks) = (String::new(), Agents::default(), JoinSet::new());
        for (n, ip) in (0..nodes).zip(FIRST_BMC..) {
            let (guid, key): ([u8; 16], [u8; 32]) = rand::random();
            let (name, password) = (format!("node-{n}"), hex(&rand::random::<[u8; 8]>()));
            let (guid_hex, key_hex, rack) = (hex(&guid), hex(&key), n % nodes.div_ceil(40));
            inventory += &format!(
                "[[node]]\nname = '{name}'\nagent_key = '{key_hex}'\nidentity.guid = '{guid_hex}'\n\
                 domains.rack = 'r{rack}'\nprobe.tcp = '{probe}'\n[[node.fencing]]\ndriver = 'ipmi'\n\
                 address = '{ip}:{port}'\nuser = 'admin'\npassword = '{password}'\ncipher_suite = 17\n"
            );
            if n < active {
                inventory += &format!("[[instance]]\nname = 'web-{n}'\nnode = '{name}'\npolicy = 'quick'\n");
                let (tag, key) = (NodeTag::of(&name), Key::new(key));
                agents.all.push(Agent { tag, key, silent: false, last_sent: Instant::now() });
            }
            let login = crypto::UserName::new(b"admin").zip(crypto::Key::from_secret(password.as_bytes()));
            let (user, password) = login.ok_or_else(|| io::Error::other("the BMC login is too long"))?;
            let bmc = Bmc::new(Account { guid, user, password });
            let power = if n < active { Power::On } else { Power::Off };
            tasks.spawn(serve_bmc(UdpSocket::bind((ip, port)).await?, bmc, power));
        }
        let agents = Arc::new(Mutex::new(agents));
        let weak = Arc::downgrade(&agents);
        tasks.spawn_blocking(move || send_heartbeats(&weak, &members));
        Ok(EmulatedFleet { nodes, active, inventory, agents, tasks, _probe: listener })
    }

    /// Stops or resumes an active node's heartbeats, and returns when it sent the last one.
    pub(crate) fn set_silent(&self, node: usize, silent: bool) -> Result<Instant, HarnessError> {
        let mut agents = self.agents.lock();
        let missing = || HarnessError::Unexpected(format!("node-{node} is not active"));
        let agent = agents.all.get_mut(node).ok_or_else(missing)?;
        agent.silent = silent;
        Ok(agent.last_sent)
    }

    /// The longest delay of a heartbeat since the previous call.
    pub(crate) fn take_lag(&self) -> Duration {
        std::mem::take(&mut self.agents.lock().worst_lag)
    }

    /// Fails if the heartbeats or a BMC have stopped.
    pub(crate) fn check(&mut self) -> Result<(), HarnessError> {
        let Some(ended) = self.tasks.try_join_next() else { return Ok(()) };
        ended.map_err(io::Error::other).flatten().map_err(system("run the load generator"))
    }
}

async fn serve_bmc(socket: UdpSocket, mut bmc: Bmc, power: Power) -> io::Result<()> {
    let (started, mut buffer) = (Instant::now(), [0; DATAGRAM_MAX + 1]);
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await?;
        let around = BmcContext {
            now: started.elapsed(),
            seconds: u32::try_from(crate::harness::clock::now().0 / 1000).unwrap_or(u32::MAX),
            power,
            refuses_power: true,
            sessions_max: SESSIONS_MAX,
            firmware: Default::default(),
        };
        let answer = bmc.handle(buffer.get(..length).unwrap_or_default(), from, around, &mut rand::rng());
        if let Some(answer) = answer {
            socket.send_to(&answer.datagram, from).await?;
        }
    }
}

/// Sends until the agents are dropped. One system call takes a batch to all members; the kernel splits it into datagrams.
fn send_heartbeats(agents: &Weak<Mutex<Agents>>, members: &[SocketAddr]) -> io::Result<()> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    setsockopt(&socket, sockopt::UdpGsoSegment, &i32::try_from(BEAT_BYTES).map_err(io::Error::other)?)?;
    let to: Vec<_> = members.iter().map(|member| Some(SockaddrStorage::from(*member))).collect();
    let mut headers = MultiHeaders::preallocate(to.len(), None);
    let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(1), write_age: None, down_report: None };
    let (slots, mut due, mut batch) = (SLOTS as usize, Instant::now(), Vec::new());
    for (sequence, slot) in (1..).zip((0..slots).cycle()) {
        due += PERIOD / SLOTS;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let Some(shared) = agents.upgrade() else { break };
        let (mut agents, now) = (shared.lock(), Instant::now());
        agents.worst_lag = agents.worst_lag.max(now - due);
        // After a stall, catch up on one period at most.
        due = due.max(now - PERIOD);
        let share = slot * agents.all.len() / slots..(slot + 1) * agents.all.len() / slots;
        batch.clear();
        for agent in agents.all.get_mut(share).into_iter().flatten().filter(|agent| !agent.silent) {
            agent.last_sent = now;
            batch.push(encode(
                &Beat { node: agent.tag, path: 0, sequence, wants_reply: false, heartbeat },
                &agent.key,
            ));
        }
        drop(agents);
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

#[cfg(test)]
mod tests {
    use super::*;
    use ha_agent::protocol::heartbeat::{peek_tag, verify};
    use std::collections::BTreeMap;

    #[tokio::test]
    async fn a_batch_arrives_as_one_authentic_datagram_for_each_active_node() {
        let member = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        // More nodes than slots, so that some batches must be split.
        let fleet = EmulatedFleet::start(300, vec![member.local_addr().unwrap()]).await.unwrap();
        let documents: policies::Documents = toml::from_str(&fleet.inventory).unwrap();
        assert_eq!((documents.nodes.len(), documents.instances.len()), (300, 270));
        let active = documents.nodes.into_iter().take(270);
        let mut unheard: BTreeMap<NodeTag, Key> = active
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
