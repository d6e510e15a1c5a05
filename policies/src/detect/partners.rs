//! Whether a silent server of a pair has failed alone, or together with its partner.
//!
//! The two often share a switch or a power feed. When that fails, one of them is missed first, and when it returns, one is heard first. The
//! active server must be fenced in neither moment. Each member keeps track of this by itself, because the log may have no quorum
//! meanwhile: two of the members may run on that very pair.

use crate::detect::abstention::Liveness;
use crate::model::PARTNER_WAIT;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, Mono, NodeId};

/// A healthy server is back once it has been heard for this long. Lower: a verdict from just before its return may still be on its way.
/// Higher: if it dies right after an outage, it is replaced later.
const BACK_AFTER: Millis = Millis(3_000);

/// The servers of pairs that this member does not hear, and those that it expects back.
#[derive(Clone, Debug, Default)]
pub(crate) struct SilentPartners {
    silent: BTreeMap<NodeId, SilentServer>,
    expected: BTreeMap<NodeId, ExpectedServer>,
}

#[derive(Clone, Debug, Default)]
struct SilentServer {
    pair: String,
    /// Whether its partner has answered a probe, within this silence.
    has_partner_answered: bool,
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
            self.silent.remove(node);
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
        pair.clone_into(&mut self.silent.entry(node.clone()).or_default().pair);
        if let Some(expected) = self.expected.get_mut(node) {
            expected.heard_since = None;
        }
    }

    /// Each return starts the partner's time anew: a switch that boots may bring its ports up more than once.
    fn record_return(&mut self, node: &NodeId, pair: &str, now: Mono) {
        self.silent.remove(node);
        if let Some(expected) = self.expected.get_mut(node) {
            expected.heard_since = Some(now);
        }

        for (partner, _) in self.silent.iter().filter(|(_, it)| it.pair == pair) {
            self.expected
                .insert(partner.clone(), ExpectedServer { until: now + PARTNER_WAIT, heard_since: None });
        }
    }

    /// Records that a server of this pair has answered a probe.
    pub(crate) fn record_answer(&mut self, node: &NodeId, pair: &str) {
        for (_, partner) in self.silent.iter_mut().filter(|(name, it)| *name != node && it.pair == pair) {
            partner.has_partner_answered = true;
        }
    }

    pub(crate) fn has_partner_answered(&self, node: &NodeId) -> bool {
        self.silent.get(node).is_some_and(|it| it.has_partner_answered)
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
