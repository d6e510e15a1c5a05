//! The agent's side of a join: it repeats one request to all members until their replies settle the matter.

use super::{Code, DATAGRAM_BYTES, Kind, Nonce, Outcome, Reply, Request};
use crate::key::Key;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};
use vocabulary::NodeId;

/// One default heartbeat interval: asking more often would show nothing new.
const RESEND_AFTER: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    pub node: NodeId,
    pub code: Code,
    pub members: Vec<SocketAddr>,
    /// For each wait: for the key, the first heartbeats, and the holder's first report.
    pub timeout: Duration,
}

pub struct Exchange<'a> {
    join: &'a Join,
    uuid: Option<String>,
    nonce: Nonce,
    socket: UdpSocket,
    /// The last failure to send. The other members may still be reachable.
    unsent: String,
}

impl<'a> Exchange<'a> {
    pub fn open(join: &'a Join, uuid: Option<String>) -> io::Result<Self> {
        let mut nonce = Nonce::default();
        std::fs::File::open("/dev/urandom")?.read_exact(&mut nonce)?;
        let socket = match join.members.iter().all(SocketAddr::is_ipv4) {
            true => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
            false => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
        }?;
        socket.set_read_timeout(Some(RESEND_AFTER))?;
        Ok(Exchange { join, uuid, nonce, socket, unsent: String::new() })
    }

    /// The key that the cluster stores if it accepts the code.
    pub fn key(&self) -> Key {
        self.join.code.agent_key(&self.nonce)
    }

    /// Uses the code up. Returns whether the cluster could match this machine with the node's BMC.
    pub fn redeem(&mut self) -> Result<bool, String> {
        let mut why =
            "no member replied. Check that UDP reaches the members, and that the code is from this cluster";
        let decided = self.ask_until(self.join.timeout, |reply| match reply.outcome {
            Outcome::Joined { verified, .. } => Some(Ok(verified)),
            Outcome::Refused(why) => Some(Err(why.replace(char::is_control, " "))),
            Outcome::Undecided => {
                why = "no leader confirmed it. Check `hactl status`, and that UDP reaches every member";
                None
            }
        })?;
        decided
            .ok_or_else(|| format!("the join timed out: {why}; then run this command again{}", self.unsent))?
    }

    /// Waits until every member receives heartbeats under the new key. Returns those that do not.
    pub fn unheard_by(&mut self, timeout: Duration) -> Result<Vec<SocketAddr>, String> {
        let (mut left, mut first) = (self.join.members.clone(), BTreeMap::new());
        self.ask_until(timeout, |reply| {
            // The first sequence may stem from the previous key; a higher one, or one of another boot, cannot.
            if let Outcome::Joined { sequence: Some(sequence), .. } = reply.outcome
                && *first.entry(reply.to).or_insert(sequence) != sequence
            {
                left.retain(|member| *member != reply.to);
            }
            left.is_empty().then_some(())
        })?;
        Ok(left)
    }

    /// Waits until the cluster has a report of the node's holder, without which it gives the node no service.
    pub fn is_holder_known(&mut self, timeout: Duration) -> Result<bool, String> {
        let is_known = |reply: Reply| matches!(reply.outcome, Outcome::Joined { awaits_holder: false, .. });
        Ok(self.ask_until(timeout, |reply| is_known(reply).then_some(()))?.is_some())
    }

    fn ask_until<T>(
        &mut self,
        timeout: Duration,
        mut settles: impl FnMut(Reply) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let (began, mut due, mut buffer) = (Instant::now(), Instant::now(), [0; DATAGRAM_BYTES]);
        while began.elapsed() < timeout {
            if Instant::now() >= due {
                due = Instant::now() + RESEND_AFTER;
                self.send();
            }
            let length = match self.socket.recv(&mut buffer) {
                Ok(length) => length,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    continue;
                }
                Err(error) => return Err(format!("cannot receive the members' replies: {error}")),
            };
            let reply =
                buffer.get(..length).and_then(|bytes| self.join.code.decode::<Reply>(Kind::Reply, bytes));
            if let Some(settled) = reply.filter(|reply| reply.nonce == self.nonce).and_then(&mut settles) {
                return Ok(Some(settled));
            }
        }
        Ok(None)
    }

    fn send(&mut self) {
        for &to in &self.join.members {
            let request =
                Request { node: self.join.node.clone(), nonce: self.nonce, uuid: self.uuid.clone(), to };
            let datagram = self.join.code.encode(Kind::Request, &request);
            if let Err(error) = datagram.and_then(|datagram| self.socket.send_to(&datagram, to)) {
                self.unsent = format!(" (cannot send to {to}: {error})");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::tests::{code, node};

    #[test]
    fn replies_of_another_cluster_or_to_another_attempt_are_ignored() {
        let member = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = member.local_addr().unwrap();
        let join = Join { node: node(), code: code(1), members: vec![to], timeout: Duration::from_secs(20) };
        let mut exchange = Exchange::open(&join, None).unwrap();
        let (nonce, port) = (exchange.nonce, exchange.socket.local_addr().unwrap().port());
        let joined = || Outcome::Joined { verified: true, sequence: None, awaits_holder: false };
        for (cluster, nonce, outcome) in
            [(2, nonce, joined()), (1, [0; 16], joined()), (1, nonce, Outcome::Refused("too\x1blate".into()))]
        {
            let datagram = code(cluster).encode(Kind::Reply, &Reply { nonce, to, outcome }).unwrap();
            member.send_to(&datagram, (to.ip(), port)).unwrap();
        }
        assert_eq!(exchange.redeem(), Err("too late".into()));
    }
}
