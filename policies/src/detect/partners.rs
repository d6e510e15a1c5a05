//! Whether a silent server of a pair has failed alone, or together with its partner.
//!
//! The two often share a switch or a power feed. When that fails, one of them is missed first, and when it returns, one is heard first. The
//! active server must be fenced in neither moment. Each member keeps track of this by itself, because the log may have no quorum
//! meanwhile: two of the members may run on that very pair.

use crate::detect::abstention::Liveness;
use crate::model::PARTNER_WAIT;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Mono, NodeId};

/// The servers of pairs that this member does not hear.
#[derive(Clone, Debug, Default)]
pub(crate) struct SilentPartners {
    servers: BTreeMap<NodeId, SilentServer>,
}

#[derive(Clone, Debug, Default)]
struct SilentServer {
    pair: String,
    /// When its partner last came back, within this silence.
    partner_returned: Option<Mono>,
    /// Whether its partner has answered a probe, within this silence.
    has_partner_answered: bool,
}

impl SilentPartners {
    /// Records a node's liveness. `pair` is `None` for a node that is in no pair.
    pub(crate) fn set(&mut self, node: &NodeId, pair: Option<&str>, liveness: Option<Liveness>, now: Mono) {
        let Some((pair, liveness)) = pair.zip(liveness) else {
            self.servers.remove(node);
            return;
        };

        match liveness {
            Liveness::ActiveSilent | Liveness::SpareSilent | Liveness::Failed => {
                let server = self.servers.entry(node.clone()).or_default();
                pair.clone_into(&mut server.pair);
            }
            Liveness::ActiveAlive | Liveness::SpareAlive => {
                let was_silent = self.servers.remove(node).is_some();
                if was_silent {
                    self.record_return(pair, now);
                }
            }
        }
    }

    /// Each return starts the wait anew: a switch that boots may bring its ports up more than once.
    fn record_return(&mut self, pair: &str, now: Mono) {
        for partner in self.servers.values_mut().filter(|it| it.pair == pair) {
            partner.partner_returned = Some(now);
        }
    }

    /// Records that a server of this pair has answered a probe.
    pub(crate) fn record_answer(&mut self, node: &NodeId, pair: &str) {
        for (_, partner) in self.servers.iter_mut().filter(|(name, it)| *name != node && it.pair == pair) {
            partner.has_partner_answered = true;
        }
    }

    pub(crate) fn has_partner_answered(&self, node: &NodeId) -> bool {
        self.servers.get(node).is_some_and(|it| it.has_partner_answered)
    }

    /// The silent servers whose partner has just come back.
    pub(crate) fn expected_back(&self, now: Mono) -> BTreeSet<NodeId> {
        let is_expected =
            |server: &SilentServer| server.partner_returned.is_some_and(|at| now.since(at) < PARTNER_WAIT);
        self.servers.iter().filter(|(_, server)| is_expected(server)).map(|(node, _)| node.clone()).collect()
    }
}
