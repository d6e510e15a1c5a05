//! Sends heartbeats and the hardware inventory to every member over every path, and receives the members' replies.
//!
//! No path can delay another: all sockets are non-blocking, a failed bind is retried with the next heartbeat, and nothing here resolves
//! names or waits.
//! The caller does the pacing and logging; this module only reports which paths started or stopped failing.

use crate::config::{Config, PathConfig, REQUEST_REPLY_EVERY};
use crate::heartbeat::learner::MemberLearner;
use crate::node::hardware;
use crate::node::watched::WatchedFiles;
use agent_protocol::heartbeat::{Beat, NodeTag, encode};
use agent_protocol::inventory::{self, InventoryEncodeError, InventoryReport};
use agent_protocol::reply;
use agent_protocol::roster::ROSTER_BYTES_MAX;
use agent_protocol::watermark::WatermarkStore;
use nix::time::{ClockId, clock_gettime};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::{fmt, io};
use vocabulary::{BootId, Capabilities, DownReport, Heartbeat, MemberId, Mono};

/// Maximum datagrams read from one path at once. Far more than members send between two heartbeats, so only a fast flood displaces
/// replies. Higher: a flood delays the next heartbeat.
const REPLIES_AT_ONCE_MAX: usize = 1024;
/// Maximum watermarks echoed per heartbeat: four for each of 16 members. Higher: a replay with a spoofed sender makes the agent flood
/// that address.
const ECHOES_AT_ONCE_MAX: usize = 64;

#[derive(Debug)]
pub struct Beacon {
    node: NodeTag,
    key: agent_protocol::key::Key,
    boot: BootId,
    sequence: u64,
    watched: Arc<WatchedFiles>,
    /// Number of heartbeats sent. `None` if no replies are requested.
    sent_count: Option<u64>,
    paths: Vec<PathSender>,
    learner: Option<MemberLearner>,
    watermarks: WatermarkStore,
}

#[derive(Debug)]
struct PathSender {
    config: PathConfig,
    socket: Option<UdpSocket>,
    bind_fails: bool,
    /// For each member of the path, whether sending to it currently fails.
    send_fails: Vec<bool>,
}

/// A path started or stopped failing. Reported once per change, not per heartbeat.
#[derive(Debug)]
pub struct PathNotice {
    path: String,
    /// The destination member. `None` if the path's own socket is affected.
    to: Option<SocketAddr>,
    /// The error, or `None` if the path works again.
    error: Option<io::Error>,
}

impl fmt::Display for PathNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to {
            Some(member) => write!(f, "path {}: sending to {member}: ", self.path)?,
            None => write!(f, "path {}: binding the socket: ", self.path)?,
        }
        match &self.error {
            Some(error) => write!(f, "{error}; retrying, other paths and members are not affected"),
            None => f.write_str("works again"),
        }
    }
}

impl Beacon {
    /// Creates the sender from the configuration. Sends nothing yet.
    ///
    /// # Errors
    /// If the threads that watch files cannot be started.
    pub fn new(mut config: Config) -> io::Result<Self> {
        let learner = MemberLearner::new(&config);
        for (path, members) in config.paths.iter_mut().zip(learner.iter().flat_map(MemberLearner::members)) {
            // Set the source address before adding learnt members, so that only the configured members determine the address family.
            (path.bind, path.members) = (Some(path.source()), members);
        }
        let watched = Arc::new(WatchedFiles::start(&config)?);
        let sender = |config: PathConfig| PathSender {
            send_fails: vec![false; config.members.len()],
            config,
            socket: None,
            bind_fails: false,
        };
        Ok(Beacon {
            node: NodeTag::of(config.node.as_str()),
            key: config.key,
            boot: config.boot,
            sequence: 0,
            watched,
            sent_count: config.watchdog.map(|_| 0),
            paths: config.paths.into_iter().map(sender).collect(),
            learner,
            watermarks: WatermarkStore::default(),
        })
    }

    /// Sends one heartbeat or down report to every member over every path. Returns the changes in path status.
    pub fn send(&mut self, down_report: Option<DownReport>) -> Vec<PathNotice> {
        self.sequence = next_sequence(self.sequence, boottime_ns());
        let (epoch, write_age) = self.watched.latest();
        let heartbeat = Heartbeat { boot: self.boot, epoch, write_age, down_report };
        let reply_path = if down_report.is_none() { self.next_reply_path() } else { None };
        let mut notices = vec![];
        // `PATHS_MAX` is far below 256, so the `u8` index covers every path.
        for (path, sender) in (0..=u8::MAX).zip(&mut self.paths) {
            let wants_reply = reply_path == Some(usize::from(path));
            let beat = Beat { node: self.node, path, sequence: self.sequence, wants_reply, heartbeat };
            sender.send(&encode(&beat, &self.key), &mut notices);
        }
        notices
    }

    /// The index of the path on which the next heartbeat requests replies. Paths take turns, because one reply is enough and every
    /// return route must be tried.
    fn next_reply_path(&mut self) -> Option<usize> {
        let sent = self.sent_count.as_mut()?;
        let (turn, rest) = (*sent / REQUEST_REPLY_EVERY, *sent % REQUEST_REPLY_EVERY);
        *sent += 1;
        let place = usize::try_from(turn).unwrap_or(0).checked_rem(self.paths.len())?;
        (rest == 0).then_some(place)
    }

    /// Reads everything that members have sent, and echoes their earlier watermarks. Returns the members that have replied since the
    /// last call, each with the send time of the acknowledged heartbeat. Replies that are not for this boot are ignored.
    pub fn receive(&mut self) -> Vec<(MemberId, Mono)> {
        let (mut replies, mut echoes_left) = (vec![], ECHOES_AT_ONCE_MAX);
        let mut buffer = [0; ROSTER_BYTES_MAX + 1];
        for (sender, socket) in self.paths.iter().filter_map(|sender| Some((sender, sender.socket.as_ref()?)))
        {
            for _ in 0..REPLIES_AT_ONCE_MAX {
                // No datagram is left, or the path is broken, which the next send reports.
                let Ok((length, from)) = socket.recv_from(&mut buffer) else { break };
                let datagram = buffer.get(..length).unwrap_or_default();
                if let Some(reply) = reply::verify(datagram, &self.key) {
                    replies.push(reply);
                } else if let Some(echoes) = self.watermarks.receive(datagram, &self.key).or_else(|| {
                    self.watermarks.reply_to_query(datagram).filter(|_| sender.config.members.contains(&from))
                }) {
                    for echo in echoes.iter().take(echoes_left) {
                        echoes_left -= 1;
                        // If this fails, the member's next watermark triggers another echo.
                        socket.send_to(echo, from).ok();
                    }
                } else if let Some(learner) = &mut self.learner {
                    learner.receive(datagram);
                }
            }
        }
        replies.retain(|it| (it.node, it.boot) == (self.node, self.boot) && it.sequence <= self.sequence);
        replies.into_iter().map(|reply| (reply.member, mono(reply.sequence))).collect()
    }

    /// Starts sending to the new members that [`Beacon::receive`] has discovered. Returns a log line if there is a change.
    pub fn update_members(&mut self) -> Option<String> {
        let learner = self.learner.as_mut()?;
        let line = learner.step()?;
        for (sender, members) in self.paths.iter_mut().zip(learner.members()) {
            (sender.send_fails, sender.config.members) = (vec![false; members.len()], members);
        }
        Some(line)
    }

    pub fn watched(&self) -> Arc<WatchedFiles> {
        self.watched.clone()
    }

    /// Sends this node's hardware inventory to every member over every path. If it does not fit into one datagram, the least important
    /// traits are dropped.
    ///
    /// # Errors
    /// [`InventoryEncodeError`] if it still does not fit into one datagram. Nothing is sent then.
    pub fn send_inventory(&mut self, found: &Capabilities) -> Result<Vec<PathNotice>, InventoryEncodeError> {
        self.sequence = next_sequence(self.sequence, boottime_ns());
        let mut inventory = InventoryReport {
            node: self.node,
            boot: self.boot,
            sequence: self.sequence,
            found: found.clone(),
        };
        let datagram = loop {
            match inventory::encode(&inventory, &self.key) {
                Err(InventoryEncodeError::TooLong { found }) => {
                    match hardware::least_important(&inventory.found.traits) {
                        Some(least) => drop(inventory.found.traits.remove(&least)),
                        None => return Err(InventoryEncodeError::TooLong { found }),
                    }
                }
                Err(error @ InventoryEncodeError::Json(_)) => return Err(error),
                Ok(datagram) => break datagram,
            }
        };
        let mut notices = vec![];
        for sender in &mut self.paths {
            sender.send(&datagram, &mut notices);
        }
        Ok(notices)
    }
}

impl PathSender {
    fn send(&mut self, datagram: &[u8], notices: &mut Vec<PathNotice>) {
        let path = &self.config.name;
        let mut note = |fails: &mut bool, to: Option<SocketAddr>, error: Option<io::Error>| {
            if *fails != error.is_some() {
                *fails = error.is_some();
                notices.push(PathNotice { path: path.clone(), to, error });
            }
        };
        if self.socket.is_none() {
            let (socket, error) = match open(self.config.source()) {
                Ok(socket) => (Some(socket), None),
                Err(error) => (None, Some(error)),
            };
            self.socket = socket;
            note(&mut self.bind_fails, None, error);
        }
        let Some(socket) = &self.socket else { return };
        for (member, fails) in self.config.members.iter().zip(&mut self.send_fails) {
            note(fails, Some(*member), socket.send_to(datagram, member).err());
        }
    }
}

fn open(source: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(source)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Returns the clock value, or `last + 1` if the clock has not advanced. CLOCK_BOOTTIME is monotonic within a boot, so the sequence keeps
/// growing after an agent restart, and in a second agent process that only sends a down report.
fn next_sequence(last: u64, boottime_ns: u64) -> u64 {
    boottime_ns.max(last.saturating_add(1))
}

/// When a heartbeat with this sequence was sent, or a little before.
fn mono(sequence: u64) -> Mono {
    Mono(sequence / 1_000_000)
}

/// The current time on the clock that heartbeat sequences use. Returns the maximum value if that clock is unavailable.
pub(crate) fn now() -> Mono {
    match boottime_ns() {
        0 => Mono(u64::MAX),
        ns => mono(ns),
    }
}

/// Nanoseconds since boot. 0 if the kernel has no such clock (before 2.6.39); the sequence is then a plain counter.
fn boottime_ns() -> u64 {
    let Ok(time) = clock_gettime(ClockId::CLOCK_BOOTTIME) else { return 0 };
    let (seconds, nanos) = (u64::try_from(time.tv_sec()), u64::try_from(time.tv_nsec()));
    seconds.unwrap_or(0).saturating_mul(1_000_000_000).saturating_add(nanos.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_protocol::heartbeat::{BEAT_BYTES, verify};
    use agent_protocol::reply::HeartbeatReply;
    use agent_protocol::watermark::MemberWatermark;

    fn key() -> agent_protocol::key::Key {
        agent_protocol::key::Key::new([0xab; 32])
    }

    /// Two paths to one member.
    fn beacon(member: &UdpSocket, more: &str) -> Beacon {
        member.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
        let (at, key) = (member.local_addr().unwrap(), "ab".repeat(32));
        let path = |name| format!("[[paths]]\nname = \"{name}\"\nmembers = [\"{at}\"]\n");
        let text =
            format!("node = \"n1\"\nkey = \"{key}\"\nboot_id = \"b\"\n{}{}{more}", path("a"), path("b"));
        let none = |_: &std::path::Path, _| unreachable!("no other file is named");
        Beacon::new(Config::parse("agent.toml".as_ref(), &text, none).unwrap()).unwrap()
    }

    fn next(member: &UdpSocket) -> (Beat, SocketAddr) {
        let mut buffer = [0; BEAT_BYTES];
        let (length, from) = member.recv_from(&mut buffer).unwrap();
        (verify(&buffer[..length], &key()).unwrap(), from)
    }

    #[test]
    fn under_a_watchdog_one_heartbeat_in_four_asks_over_one_path_after_the_other() {
        let member = UdpSocket::bind("127.0.0.1:0").unwrap();
        for (section, expected) in [("", vec![]), ("[watchdog]", vec![(0, 0), (4, 1), (8, 0)])] {
            let mut beacon = beacon(&member, section);
            let mut reply_path = vec![];
            for number in 0..12 {
                assert!(beacon.send(None).is_empty());
                let copies = [next(&member).0, next(&member).0];
                reply_path
                    .extend(copies.iter().filter(|beat| beat.wants_reply).map(|beat| (number, beat.path)));
            }
            assert_eq!(reply_path, expected);
            beacon.send(Some(DownReport::Shutdown));
            assert!(
                ![next(&member).0, next(&member).0].iter().any(|beat| beat.wants_reply),
                "nobody waits any more"
            );
        }
    }

    #[test]
    fn only_answers_to_this_life_count_and_from_when_their_heartbeat_was_sent() {
        let member = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut beacon = beacon(&member, "[watchdog]");
        beacon.send(None);
        let (beat, from) = next(&member);
        let reply = HeartbeatReply::to(&beat, MemberId(1));
        let send_reply = |reply: HeartbeatReply, key: &agent_protocol::key::Key| {
            member.send_to(&reply::encode(&reply, key), from).unwrap();
        };
        send_reply(HeartbeatReply { node: NodeTag(5), ..reply }, &key());
        send_reply(HeartbeatReply { boot: BootId(5), ..reply }, &key());
        send_reply(HeartbeatReply { sequence: u64::MAX, ..reply }, &key());
        send_reply(reply, &agent_protocol::key::Key::new([1; 32]));
        member.send_to(&[0; 2000], from).unwrap();
        member.send_to(&encode(&beat, &key()), from).unwrap();
        assert!(beacon.receive().is_empty());
        send_reply(reply, &key());
        send_reply(HeartbeatReply { member: MemberId(2), sequence: 7_000_000, ..reply }, &key());
        let sent = Mono(beat.sequence / 1_000_000);
        assert_eq!(beacon.receive(), [(MemberId(1), sent), (MemberId(2), Mono(7))]);
        assert!(sent <= now());
    }

    #[test]
    fn an_earlier_watermark_is_echoed_with_and_without_a_watchdog() {
        for section in ["", "[watchdog]"] {
            let member = UdpSocket::bind("127.0.0.1:0").unwrap();
            let mut beacon = beacon(&member, section);
            beacon.send(None);
            let [(_, from), _] = [next(&member), next(&member)];
            let marks = [1, 2].map(|incarnation| {
                MemberWatermark { member: MemberId(1), incarnation, sequence: 1 }.encode(&key(), &key())
            });
            for mark in marks {
                member.send_to(&mark, from).unwrap();
            }
            assert!(beacon.receive().is_empty());
            let mut echo = [0; BEAT_BYTES];
            member.recv(&mut echo).unwrap();
            assert_eq!(echo, marks[0]);
        }
    }

    #[test]
    fn the_sequence_grows_even_where_the_clock_does_not() {
        assert_eq!(next_sequence(0, 500), 500);
        assert_eq!(next_sequence(500, 500), 501);
        assert_eq!(next_sequence(501, 499), 502);
        let (first, second) = (boottime_ns(), boottime_ns());
        assert!(0 < first && first <= second);
    }
}
