//! Runs the real holder's decisions and its link to the members (the crate `holder`) on an emulated machine.

use super::rounds::RoundSchedule;
use super::{Site, inventory};
use agent_protocol::heartbeat::{BEAT_BYTES, NodeTag};
use agent_protocol::hello;
use agent_protocol::key::Key;
use agent_protocol::sealed::{HOLDER, RequestNumber};
use emulated_node::{EmulatedNode, Heard, Surroundings};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holder::{Action, Link, PollResult, RESPONSE_MAX, SentPoll};
use policies::{
    BootId, HolderRequest, HolderResponse, INSPECTION_AGE_MAX, MachineId, Milestone, Millis, Volume,
};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep_until, timeout};

/// How long a unit takes to start. The emulated rack boots in the same time.
const START_TIME: Millis = Millis(100);
/// Resting holders send their hellos at multiples of this time, so that their thread wakes once for many. Members read every 20 ms.
const HELLO_STEP: Millis = Millis(10);

pub(super) type Datagram = [u8; BEAT_BYTES];

struct SlowStart;

impl Surroundings for SlowStart {
    fn duration(&mut self, action: &Action<Volume>) -> Millis {
        if matches!(action, Action::Start(_)) { START_TIME } else { Millis(0) }
    }
}

pub(super) struct FleetHolder {
    site: Arc<Site>,
    number: usize,
    tag: NodeTag,
    key: Key,
    node: EmulatedNode,
    link: Link<SocketAddr>,
    rounds: RoundSchedule,
    published_at: Millis,
    /// Held until it has settled.
    start_permit: Option<OwnedSemaphorePermit>,
}

impl FleetHolder {
    pub(super) fn new(site: Arc<Site>, number: u32, tag: NodeTag, key: Key) -> FleetHolder {
        let mut link = Link::new(BootId(1), MachineId([number].into()));
        link.set_members(&site.members.iter().copied().collect());

        let (node, number) = (EmulatedNode::new(BootId(1), Millis(0)), number as usize);
        FleetHolder {
            site,
            number,
            tag,
            key,
            node,
            link,
            rounds: RoundSchedule::default(),
            published_at: Millis(0),
            start_permit: None,
        }
    }

    pub(super) async fn run(
        mut self,
        starting: Arc<Semaphore>,
        mut replies: UnboundedReceiver<Datagram>,
    ) -> io::Result<()> {
        let mut polls = FuturesUnordered::new();
        self.start_permit = Some(starting.acquire_owned().await.map_err(io::Error::other)?);

        let mut now = Millis(0);
        loop {
            self.site.wait_until_running(self.number).await;

            now = now.max(self.stepped_now());
            if self.rounds.due().is_some_and(|at| now >= at) {
                self.run_round(now);
            } else if now.0 >= self.published_at.0 + INSPECTION_AGE_MAX.0 {
                // This stands for the rounds that were left out. The link would report that they hang.
                self.publish(now);
            }

            let outgoing = self.link.take_due(now);
            self.site.hellos.lock().extend(outgoing.hello.map(|it| hello::encode(self.tag, &it, &self.key)));
            for sent in outgoing.polls {
                if sent.poll.wants_rest {
                    self.rounds.note_idle();
                }
                polls.push(poll(self.number, sent, self.key.clone()));
            }

            let due = self.next_due();
            let deadline = self.site.booted + Duration::from_millis(due.unwrap_or(now).0);
            tokio::select! {
                // A holder that this thread has delayed reads its replies first: the next hello would make them invalid.
                biased;
                Some(datagram) = replies.recv() => {
                    let reply = hello::verify_reply(&datagram, &self.key);
                    self.link.hear(reply.ok_or_else(|| io::Error::other("a reply to a hello is not authentic"))?);
                }
                Some((sent, response)) = polls.next() => {
                    now = self.now();
                    self.finish(&sent, response, now);
                }
                () = sleep_until(deadline.into()), if due.is_some() => {}
                // The fleet is being dropped.
                else => return Ok(()),
            }
        }
    }

    fn now(&self) -> Millis {
        Millis(u64::try_from(self.site.booted.elapsed().as_millis()).unwrap_or_default().max(1))
    }

    fn sends_only_hellos(&self, at: Millis) -> bool {
        self.rounds.due().is_none() && at < self.link.quiet_until()
    }

    /// At rest, the start of the current step. Otherwise each hello would come one step later than the one before.
    fn stepped_now(&self) -> Millis {
        let now = self.now();
        if self.sends_only_hellos(now) { Millis(now.0 - now.0 % HELLO_STEP.0) } else { now }
    }

    fn next_due(&self) -> Option<Millis> {
        let due = self.link.next_due().into_iter().chain(self.rounds.due()).min()?;
        Some(if self.sends_only_hellos(due) { Millis(due.0.next_multiple_of(HELLO_STEP.0)) } else { due })
    }

    fn run_round(&mut self, now: Millis) {
        let had_started = self.has_started();
        let wanted = self.node.run(now, Heard::on(&self.link), &mut SlowStart);

        self.rounds.note_round(now, wanted);
        if self.node.is_busy() || self.node.status() != self.link.status() {
            self.rounds.note_change();
        }

        if let Some(holding) = self.node.status().and_then(|it| it.holdings().next())
            && self.has_started()
            && !had_started
        {
            self.site.starts.lock().insert(holding.instance.clone(), (Instant::now(), self.number));
        }
        self.site.with_server(self.number, |it| it.epoch = self.node.epoch());
        self.publish(now);
    }

    fn publish(&mut self, now: Millis) {
        if let Some(status) = self.node.status() {
            self.link.publish(status.clone(), self.node.saved_record(), now);
            self.published_at = now;
        }
    }

    fn has_started(&self) -> bool {
        self.node.status().and_then(|it| it.holdings().next()?.reached) >= Some(Milestone::UnitsStarted)
    }

    fn finish(&mut self, sent: &SentPoll<SocketAddr>, response: Option<HolderResponse>, now: Millis) {
        match self.link.finish(sent, response, now) {
            PollResult::NewOrder => {
                self.rounds = RoundSchedule::default();
                self.site.with_server(self.number, |it| {
                    (it.ordered_at, it.is_settled) = (Some(Instant::now()), false);
                });
            }
            PollResult::SameOrder if sent.poll.wants_rest => {
                self.site.with_server(self.number, |it| it.is_settled = true);
                self.start_permit = None;
            }
            PollResult::SameOrder | PollResult::Overtaken | PollResult::Failed => {}
        }
    }
}

/// All holders share the socket of the heartbeats. This passes each reply to the one that it names.
pub(super) async fn deliver_replies(
    socket: UdpSocket,
    holders: BTreeMap<NodeTag, UnboundedSender<Datagram>>,
) -> io::Result<()> {
    // tokio's own socket also waits until it can write, so each batch of heartbeats would wake this thread.
    #[expect(
        deprecated,
        reason = "its successor is unsafe; it is sound for a socket that it owns and that is never replaced"
    )]
    let socket = AsyncFd::with_interest(socket, Interest::READABLE)?;
    let mut datagram = [0; BEAT_BYTES];
    loop {
        socket.async_io(Interest::READABLE, |it| it.recv(&mut datagram)).await?;
        if let Some(holder) = hello::peek_tag(&datagram, hello::Kind::Reply).and_then(|tag| holders.get(&tag))
        {
            holder.send(datagram).map_err(io::Error::other)?;
        }
    }
}

/// Followers answer with an error. So does a member that is overloaded, and the holder then tries again.
async fn poll(
    number: usize,
    sent: SentPoll<SocketAddr>,
    key: Key,
) -> (SentPoll<SocketAddr>, Option<HolderResponse>) {
    let response = timeout(Duration::from_millis(RESPONSE_MAX.0), call(number, &sent, key)).await;
    (sent, response.ok().and_then(Result::ok).flatten())
}

async fn call(number: usize, sent: &SentPoll<SocketAddr>, key: Key) -> io::Result<Option<HolderResponse>> {
    let request_number = RequestNumber { boot: sent.poll.report.boot, sequence: sent.poll.report.sequence };
    let (body, pending) =
        HOLDER.write_request(&HolderRequest::Poll(sent.poll.clone()), Some(request_number), key)?;
    let (member, node, length) = (sent.to, inventory::node(number), body.len());
    let head = format!(
        "POST /hold/{node} HTTP/1.1\r\nhost: {member}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
    );

    let (mut stream, mut response) = (TcpStream::connect(member).await?, vec![]);
    stream.write_all(&[head.as_bytes(), &body].concat()).await?;
    stream.read_to_end(&mut response).await?;

    let head_end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    Ok(head_end.and_then(|at| pending.read_response(response.get(at + 4..)?)))
}
