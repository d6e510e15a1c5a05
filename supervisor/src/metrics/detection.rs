//! Gauges for obstacles to failure detection. They come from the member's view, because the committed state lacks them.

use super::{MetricsError, add};
use ha_api::base::variant::variant_name;
use policies::{BrokenInvariants, View};
use prometheus::{IntCounter, IntGaugeVec, Opts, Registry};

#[derive(Clone, Debug)]
pub(crate) struct DetectionMetrics {
    differences: IntCounter,
    broken_invariants: IntCounter,
}

impl DetectionMetrics {
    pub(super) fn new(registry: &Registry) -> Result<Self, MetricsError> {
        Ok(DetectionMetrics {
            differences: add(
                registry,
                IntCounter::new(
                    "ha_audit_differences_total",
                    "Nodes and failovers that the periodic full check found overlooked. Anything but 0 is a bug: please report it.",
                ),
            )?,
            broken_invariants: add(
                registry,
                IntCounter::new(
                    "ha_broken_invariants_total",
                    "Times that a record was missing which must exist. Anything but 0 is a bug: please report it with this member's log.",
                ),
            )?,
        })
    }

    fn count_broken_invariants(&self) {
        let Some(BrokenInvariants { count, first }) = BrokenInvariants::so_far() else { return };
        let known = self.broken_invariants.get();
        if known == 0 {
            tracing::error!(invariant = first, "an invariant does not hold; this is a bug, please report it");
        }
        self.broken_invariants.inc_by(count.saturating_sub(known));
    }

    /// `differences` is the engine's total.
    pub(crate) fn count_bugs(&self, differences: u64) {
        self.differences.inc_by(differences.saturating_sub(self.differences.get()));
        self.count_broken_invariants();
    }
}

pub(super) fn describe(registry: &Registry, view: &View) -> Result<(), MetricsError> {
    let gauges = |name, help| add(registry, IntGaugeVec::new(Opts::new(name, help), &["node", "reason"]));
    let probe_faults =
        gauges("ha_node_probe_fault", "1 if this member cannot run one of the node's probes.")?;
    let unjudged = gauges(
        "ha_node_unjudged",
        "1 if the node is silent and the members cannot reach a verdict; reported by the leader.",
    )?;

    for (name, node) in &view.nodes {
        if let Some(fault) = node.probe_faults.get(&view.member) {
            probe_faults.with_label_values(&[name.as_str(), &variant_name(fault)]).set(1);
        }
        for reason in node.waiting.iter().filter(|reason| reason.delays_verdict()) {
            unjudged.with_label_values(&[name.as_str(), &variant_name(reason)]).set(1);
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use policies::{MemberId, NodeView, ProbeFault, Waiting};

    pub(crate) fn view() -> View {
        let (member, fault) = (MemberId(1), ProbeFault::NoRoute);
        let waiting = vec![Waiting::CannotProbe { fault, after: None }];
        let node = NodeView { probe_faults: [(member, fault)].into(), waiting, ..NodeView::default() };
        View { member, nodes: [("n9".parse().unwrap(), node)].into(), ..View::default() }
    }

    #[test]
    fn a_fault_is_shown_until_it_ends() {
        let text = |view| {
            let registry = Registry::new();
            describe(&registry, &view).unwrap();
            prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap()
        };
        assert!(text(view()).contains(r#"ha_node_probe_fault{node="n9",reason="no_route"} 1"#));
        assert!(text(view()).contains(r#"ha_node_unjudged{node="n9",reason="cannot_probe"} 1"#));
        assert!(!text(View::default()).contains("ha_node_"));
    }
}
