//! The last ICMP error for each probed address.
//!
//! Linux sends a peer one ICMP error a second (icmp(7), `icmp_ratelimit`), and probes are more frequent. Without this cache, a live
//! node behind a firewall or a lost route would look dead between two errors.

use super::reply::PacketReply;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long a rejection by the node's own firewall explains later silence, allowing for one lost ICMP error. Detection of the node's death
/// is delayed by this much.
const REJECTED_LASTS: Duration = Duration::from_secs(3);
/// How long an ICMP error from a router or firewall on the path explains later silence. Such a device shares its one error a second among
/// all nodes behind it.
const RETURNED_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct RecentErrors(BTreeMap<SocketAddr, (PacketReply, Instant)>);

impl RecentErrors {
    /// Returns `reply`. If `reply` is silence and a recent ICMP error explains it, returns that error instead.
    pub(super) fn explain(&mut self, to: SocketAddr, reply: PacketReply, now: Instant) -> PacketReply {
        let lasts = match reply {
            PacketReply::Rejected => REJECTED_LASTS,
            PacketReply::Returned(..) => RETURNED_LASTS,
            PacketReply::Nothing => {
                let last = self.0.get(&to).filter(|(_, until)| now < *until);
                return last.map_or(reply, |(last, _)| last.clone());
            }
            PacketReply::Alive | PacketReply::Unsent(..) => {
                self.0.remove(&to);
                return reply;
            }
        };
        if self.0.insert(to, (reply.clone(), now + lasts)).is_none() {
            self.0.retain(|_, (_, until)| now < *until);
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_explains_silence_until_it_is_old_or_the_node_answers() {
        let (to, start) = ("127.0.0.1:22".parse().unwrap(), Instant::now());
        let mut recent = RecentErrors::default();
        let mut at = |ms, reply| recent.explain(to, reply, start + Duration::from_millis(ms));
        at(0, PacketReply::Rejected);
        assert_eq!(at(2_999, PacketReply::Nothing), PacketReply::Rejected);
        assert_eq!(at(3_000, PacketReply::Nothing), PacketReply::Nothing);
        at(4_000, PacketReply::Rejected);
        at(4_001, PacketReply::Alive);
        assert_eq!(at(4_002, PacketReply::Nothing), PacketReply::Nothing);
    }
}
