//! The last ICMP error for each probed address.
//!
//! Why it exists: Linux sends a peer one ICMP error a second (icmp(7), `icmp_ratelimit`), and probes come faster. Without
//! this memory, a live node behind a firewall or a lost route would look dead between two errors.

use super::reply::Reply;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node's own rejection explains silence: one error may be lost. Its death is noticed this much later.
const REJECTED_LASTS: Duration = Duration::from_secs(3);
/// The same for a router or firewall on the way, which shares its one error a second among all nodes behind it.
const RETURNED_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<SocketAddr, (Reply, Instant)>);

impl Recent {
    /// The reply itself, or in place of silence the error that still explains it.
    pub(super) fn explain(&mut self, to: SocketAddr, reply: Reply, now: Instant) -> Reply {
        let lasts = match reply {
            Reply::Rejected => REJECTED_LASTS,
            Reply::Returned(..) => RETURNED_LASTS,
            Reply::Nothing => {
                let last = self.0.get(&to).filter(|(_, until)| now < *until);
                return last.map_or(reply, |(last, _)| last.clone());
            }
            Reply::Alive | Reply::Unsent(..) => {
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
        let mut recent = Recent::default();
        let mut at = |ms, reply| recent.explain(to, reply, start + Duration::from_millis(ms));
        at(0, Reply::Rejected);
        assert_eq!(at(2_999, Reply::Nothing), Reply::Rejected);
        assert_eq!(at(3_000, Reply::Nothing), Reply::Nothing);
        at(4_000, Reply::Rejected);
        at(4_001, Reply::Alive);
        assert_eq!(at(4_002, Reply::Nothing), Reply::Nothing);
    }
}
