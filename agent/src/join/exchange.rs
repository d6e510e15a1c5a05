//! The agent's side of a join: it repeats one request to all members until it gets a conclusive reply.

use agent_protocol::join::{
    Code, DATAGRAM_BYTES, JoinMessageKind, JoinOutcome, JoinReply, JoinRequest, Nonce,
};
use agent_protocol::key::Key;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};
use vocabulary::NodeId;

/// The resend interval, equal to the default heartbeat interval: more frequent requests would show nothing new.
const RESEND_AFTER: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    pub node: NodeId,
    pub code: Code,
    pub members: Vec<SocketAddr>,
    /// Applies to each wait: for the key, the first heartbeats, and the holder's first report.
    pub timeout: Duration,
}

pub struct JoinExchange<'a> {
    join: &'a Join,
    uuid: Option<String>,
    nonce: Nonce,
    socket: UdpSocket,
    /// The last failure to send. The other members may still be reachable.
    send_error: String,
}

impl<'a> JoinExchange<'a> {
    pub fn open(join: &'a Join, uuid: Option<String>) -> io::Result<Self> {
        let mut nonce = Nonce::default();
        std::fs::File::open("/dev/urandom")?.read_exact(&mut nonce)?;
        let socket = match join.members.iter().all(SocketAddr::is_ipv4) {
            true => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
            false => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
        }?;
        socket.set_read_timeout(Some(RESEND_AFTER))?;
        Ok(JoinExchange { join, uuid, nonce, socket, send_error: String::new() })
    }

    /// The key that the cluster stores if it accepts the code.
    pub fn key(&self) -> Key {
        self.join.code.agent_key(&self.nonce)
    }

    /// Redeems the code. Returns whether the cluster could match this machine with the node's BMC.
    pub fn redeem(&mut self) -> Result<bool, String> {
        let mut reason =
            "no member replied. Check that UDP reaches the members, and that the code is from this cluster";
        let decided = self.request_until(self.join.timeout, |reply| match reply.outcome {
            JoinOutcome::Joined { verified, .. } => Some(Ok(verified)),
            JoinOutcome::Refused(reason) => Some(Err(reason.replace(char::is_control, " "))),
            JoinOutcome::Undecided => {
                reason = "no leader confirmed it. Check `hactl status`, and that UDP reaches every member";
                None
            }
        })?;
        decided.ok_or_else(|| {
            format!("the join timed out: {reason}; then run this command again{}", self.send_error)
        })?
    }

    /// Waits until every member receives heartbeats under the new key. Returns the members that still do not at the timeout.
    pub fn wait_for_heartbeats(&mut self, timeout: Duration) -> Result<Vec<SocketAddr>, String> {
        let (mut left, mut first) = (self.join.members.clone(), BTreeMap::new());
        self.request_until(timeout, |reply| {
            // Wait for the sequence to change. The first reported sequence may come from a heartbeat under the previous key; any different
            // one cannot.
            if let JoinOutcome::Joined { sequence: Some(sequence), .. } = reply.outcome
                && *first.entry(reply.to).or_insert(sequence) != sequence
            {
                left.retain(|member| *member != reply.to);
            }
            left.is_empty().then_some(())
        })?;
        Ok(left)
    }

    /// Waits until the cluster has a report from the node's holder process. Until then, the cluster assigns no service to the node.
    pub fn is_holder_known(&mut self, timeout: Duration) -> Result<bool, String> {
        let is_known =
            |reply: JoinReply| matches!(reply.outcome, JoinOutcome::Joined { awaits_holder: false, .. });
        Ok(self.request_until(timeout, |reply| is_known(reply).then_some(()))?.is_some())
    }

    fn request_until<T>(
        &mut self,
        timeout: Duration,
        mut settles: impl FnMut(JoinReply) -> Option<T>,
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
            let reply = buffer
                .get(..length)
                .and_then(|bytes| self.join.code.decode::<JoinReply>(JoinMessageKind::Reply, bytes));
            if let Some(settled) = reply.filter(|reply| reply.nonce == self.nonce).and_then(&mut settles) {
                return Ok(Some(settled));
            }
        }
        Ok(None)
    }

    fn send(&mut self) {
        for &to in &self.join.members {
            let request =
                JoinRequest { node: self.join.node.clone(), nonce: self.nonce, uuid: self.uuid.clone(), to };
            let datagram = self.join.code.encode(JoinMessageKind::Request, &request);
            if let Err(error) = datagram.and_then(|datagram| self.socket.send_to(&datagram, to)) {
                self.send_error = format!(" (cannot send to {to}: {error})");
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
        let mut exchange = JoinExchange::open(&join, None).unwrap();
        let (nonce, port) = (exchange.nonce, exchange.socket.local_addr().unwrap().port());
        let joined = || JoinOutcome::Joined { verified: true, sequence: None, awaits_holder: false };
        for (cluster, nonce, outcome) in [
            (2, nonce, joined()),
            (1, [0; 16], joined()),
            (1, nonce, JoinOutcome::Refused("too\x1blate".into())),
        ] {
            let datagram =
                code(cluster).encode(JoinMessageKind::Reply, &JoinReply { nonce, to, outcome }).unwrap();
            member.send_to(&datagram, (to.ip(), port)).unwrap();
        }
        assert_eq!(exchange.redeem(), Err("too late".into()));
    }
}
