//! Runs the real holder's decisions and its link to the members (the crate `holder`) on an emulated machine.

use super::{Site, inventory};
use emulated_node::{EmulatedNode, Heard, Surroundings};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ha_agent::protocol::heartbeat::{BEAT_BYTES, NodeTag};
use ha_agent::protocol::hello;
use ha_agent::protocol::key::Key;
use ha_agent::protocol::sealed::{HOLDER, RequestNumber};
use holder::{Action, Link, PollResult, RESPONSE_MAX, SentPoll};
use policies::{
    BootId, HolderRequest, HolderResponse, INSPECTION_AGE_MAX, MachineId, Milestone, Millis, Volume,
};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::time::{sleep, timeout};

/// How long a unit takes to start. The emulated rack boots in the same time.
const START_TIME: Millis = Millis(100);
/// A resting holder inspects its machine this often, and not each second: the members cannot tell, and they share its cores.
const RESTING_ROUND_EVERY: Millis = Millis(INSPECTION_AGE_MAX.0 - 3_000);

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
    booted: Instant,
    last_round: Millis,
    next_round: Millis,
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
            booted: Instant::now(),
            last_round: Millis(0),
            next_round: Millis(0),
        }
    }

    pub(super) async fn run(
        mut self,
        delay: Duration,
        mut replies: UnboundedReceiver<Datagram>,
    ) -> io::Result<()> {
        let mut polls = FuturesUnordered::new();
        sleep(delay).await;

        loop {
            while !self.site.with_server(self.number, |it| it.runs()).unwrap_or_default() {
                sleep(Duration::from_secs(1)).await;
            }

            let now = self.now();
            if now >= self.round_due(now) {
                self.run_round(now);
            }

            let outgoing = self.link.take_due(now);
            self.site.hellos.lock().extend(outgoing.hello.map(|it| hello::encode(self.tag, &it, &self.key)));
            polls.extend(outgoing.polls.into_iter().map(|sent| poll(self.number, sent, self.key.clone())));

            let round = self.round_due(now);
            let due = self.link.next_due().map_or(round, |it| it.min(round));
            tokio::select! {
                () = sleep(Duration::from_millis(due.0.saturating_sub(now.0))) => {}
                Some((sent, response)) = polls.next() => self.finish(&sent, response),
                Some(datagram) = replies.recv() => {
                    let reply = hello::verify_reply(&datagram, &self.key);
                    self.link.hear(reply.ok_or_else(|| io::Error::other("a reply to a hello is not authentic"))?);
                }
            }
        }
    }

    fn now(&self) -> Millis {
        Millis(1 + u64::try_from(self.booted.elapsed().as_millis()).unwrap_or_default())
    }

    fn round_due(&self, now: Millis) -> Millis {
        let is_resting = self.link.quiet_until() > now && !self.node.is_busy();
        if is_resting { Millis(self.last_round.0 + RESTING_ROUND_EVERY.0) } else { self.next_round }
    }

    fn run_round(&mut self, now: Millis) {
        let had_started = self.has_started();
        (self.last_round, self.next_round) = (now, self.node.run(now, Heard::on(&self.link), &mut SlowStart));
        let Some(status) = self.node.status() else { return };

        if let Some(holding) = &status.holding
            && self.has_started()
            && !had_started
        {
            self.site.starts.lock().insert(holding.instance.clone(), (Instant::now(), self.number));
        }
        self.site.with_server(self.number, |it| it.epoch = self.node.epoch());
        self.link.publish(status.clone(), self.node.saved_record(), now);
    }

    fn has_started(&self) -> bool {
        self.node.status().and_then(|it| it.holding.as_ref()?.reached) >= Some(Milestone::UnitsStarted)
    }

    fn finish(&mut self, sent: &SentPoll<SocketAddr>, response: Option<HolderResponse>) {
        match self.link.finish(sent, response, self.now()) {
            PollResult::NewOrder => {
                self.next_round = Millis(0);
                self.site.with_server(self.number, |it| {
                    (it.ordered_at, it.is_settled) = (Some(Instant::now()), false);
                });
            }
            PollResult::SameOrder if sent.poll.wants_rest => {
                self.site.with_server(self.number, |it| it.is_settled = true);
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
    let mut datagram = [0; BEAT_BYTES];
    loop {
        socket.recv(&mut datagram).await?;
        if let Some(holder) = hello::peek_reply_tag(&datagram).and_then(|tag| holders.get(&tag)) {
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
