//! Whether a silent server of a pair has failed alone, or together with its partner.
//!
//! The two often share a switch or a power feed. When that fails, one of them is missed first, and when it returns, one is heard first. The
//! active server must be fenced in neither moment. Each member keeps track of this by itself, because the log may have no quorum
//! meanwhile: two of the members may run on that very pair.

use crate::detect::abstention::Liveness;
use crate::model::RETURN_TIME;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, Mono, NodeId};

/// A healthy server is back once it has been heard for this long. Lower: a verdict from just before its return may still be on its way.
/// Higher: if it dies right after an outage, it is replaced later.
const BACK_AFTER: Millis = Millis(3_000);

/// The servers of pairs that this member does not hear, and those that it expects back.
#[derive(Clone, Debug, Default)]
pub(crate) struct SilentPartners {
    silent: BTreeMap<NodeId, SilentServer>,
    /// The same servers by their pair, so that an outage of many pairs costs no more for each.
    silent_in: BTreeMap<String, BTreeSet<NodeId>>,
    expected: BTreeMap<NodeId, ExpectedServer>,
}

#[derive(Clone, Debug, Default)]
struct SilentServer {
    pair: String,
    /// The partners that have answered a probe within this silence.
    answering_partners: BTreeSet<NodeId>,
}

/// A server that was still silent when its partner came back.
#[derive(Clone, Debug)]
struct ExpectedServer {
    until: Mono,
    heard_since: Option<Mono>,
}

impl SilentPartners {
    /// Records a node's liveness. `pair` is `None` for a node that is in no pair.
    pub(crate) fn set(&mut self, node: &NodeId, pair: Option<&str>, liveness: Option<Liveness>, now: Mono) {
        let Some((pair, liveness)) = pair.zip(liveness) else {
            self.end_silence(node);
            self.expected.remove(node);
            return;
        };

        match liveness {
            Liveness::ActiveSilent | Liveness::SpareSilent | Liveness::Failed => {
                self.record_silence(node, pair);
            }
            Liveness::ActiveAlive | Liveness::SpareAlive if self.silent.contains_key(node) => {
                self.record_return(node, pair, now);
            }
            Liveness::ActiveAlive | Liveness::SpareAlive => {}
        }
    }

    fn record_silence(&mut self, node: &NodeId, pair: &str) {
        let is_recorded = self.silent.get(node).is_some_and(|it| it.pair == pair);
        if !is_recorded {
            self.end_silence(node);
            self.silent.insert(node.clone(), SilentServer { pair: pair.to_owned(), ..Default::default() });
            self.silent_in.entry(pair.to_owned()).or_default().insert(node.clone());
        }

        if let Some(expected) = self.expected.get_mut(node) {
            expected.heard_since = None;
        }
    }

    fn end_silence(&mut self, node: &NodeId) {
        let Some(SilentServer { pair, .. }) = self.silent.remove(node) else { return };

        let servers = self.silent_in.entry(pair.clone()).or_default();
        servers.remove(node);
        if servers.is_empty() {
            self.silent_in.remove(&pair);
        }
    }

    /// Each return starts the partner's time anew: a switch that boots may bring its ports up more than once.
    fn record_return(&mut self, node: &NodeId, pair: &str, now: Mono) {
        self.end_silence(node);
        if let Some(expected) = self.expected.get_mut(node) {
            expected.heard_since = Some(now);
        }

        for partner in self.silent_in.get(pair).into_iter().flatten() {
            self.expected
                .insert(partner.clone(), ExpectedServer { until: now + RETURN_TIME, heard_since: None });
        }
    }

    /// Records that a server of this pair has answered a probe.
    pub(crate) fn record_answer(&mut self, node: &NodeId, pair: &str) {
        for name in self.silent_in.get(pair).into_iter().flatten().filter(|name| *name != node) {
            if let Some(server) = self.silent.get_mut(name) {
                server.answering_partners.insert(node.clone());
            }
        }
    }

    /// Whether `partner` has answered a probe since `node` fell silent.
    pub(crate) fn has_answered(&self, partner: &NodeId, node: &NodeId) -> bool {
        self.silent.get(node).is_some_and(|it| it.answering_partners.contains(partner))
    }

    /// The servers that still have time to follow their partner. One that this member hears keeps it until its verdict is healthy, because
    /// the other members may hear it later.
    pub(crate) fn expected_back(
        &mut self,
        is_healthy: impl Fn(&NodeId) -> bool,
        now: Mono,
    ) -> BTreeSet<NodeId> {
        self.expected.retain(|node, server| {
            let has_stayed = server.heard_since.is_some_and(|since| now.since(since) >= BACK_AFTER);
            let is_back = has_stayed && is_healthy(node);
            now < server.until && !is_back
        });
        self.expected.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_speaks_only_for_the_server_that_gave_it() {
        let [active, first, second]: [NodeId; 3] = ["n1", "n2", "n3"].map(|name| name.parse().unwrap());
        let mut partners = SilentPartners::default();
        partners.set(&active, Some("a"), Some(Liveness::ActiveSilent), Mono(0));

        partners.record_answer(&first, "a");
        assert!(partners.has_answered(&first, &active));
        assert!(!partners.has_answered(&second, &active));

        partners.set(&active, Some("b"), Some(Liveness::ActiveSilent), Mono(1));
        partners.record_answer(&second, "a");
        assert!(!partners.has_answered(&first, &active), "the node has left that pair");
        assert!(!partners.has_answered(&second, &active));
    }
}
