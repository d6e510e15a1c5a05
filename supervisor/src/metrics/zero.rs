//! Exports the counters of rare events at 0 before the first event.
//!
//! A series that first appears with the value 1 has no `increase()` or `rate()` (prometheus/prometheus issue 1673).

use super::{FailoverResult, Metrics};
use policies::{Action, ClusterState, Verdict, Waiting};
use serde::de::value::{MapDeserializer, StrDeserializer};
use serde::de::{Deserialize, Error};

impl Metrics {
    /// Creates the series whose labels are known at start-up.
    pub(super) fn zeroed(self) -> Self {
        for (counter, labels) in [
            (&self.detections, variants(Verdict::deserialize(StrDeserializer::new("")))),
            (&self.guard_blocks, variants(Waiting::deserialize(StrDeserializer::new("")))),
            (&self.decisions, &["failover", "fence", "replacement", "withheld"]),
            (&self.failovers, variants(FailoverResult::deserialize(StrDeserializer::new("")))),
        ] {
            for label in labels {
                counter.with_label_values(&[label]);
            }
        }
        for action in variants(Action::deserialize(MapDeserializer::new([("do", "")].into_iter()))) {
            self.effect_seconds.with_label_values(&[action]);
            for result in ["done", "refused", "unknown"] {
                self.effects.with_label_values(&[*action, result]);
            }
        }
        for phase in ["reserved", "stopping", "fencing", "moving", "starting"] {
            self.phase_seconds.with_label_values(&[phase]);
        }
        for result in ["applied", "rejected", "lost"] {
            self.commit_seconds.with_label_values(&[result]);
        }
        self
    }

    /// Creates the `ha_quarantine_power_off_total` series of every node, not only of quarantined ones: a node may be fenced and powered off
    /// again between two scrapes.
    pub(super) fn zero_nodes(&self, state: &ClusterState) {
        for node in state.nodes.keys() {
            self.cut_again.with_label_values(&[node.as_str()]);
        }
    }
}

/// Returns an enum's variant names, which serde lists when given an unknown one. A static list would miss new variants.
fn variants<T>(refused: Result<T, Variants>) -> &'static [&'static str] {
    refused.err().map_or(&[], |variants| variants.0)
}

#[derive(Debug, thiserror::Error)]
#[error("expected one of {0:?}")]
struct Variants(&'static [&'static str]);

impl Error for Variants {
    fn custom<T>(_: T) -> Self {
        Variants(&[])
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Variants(expected)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{everything, text};
    use super::*;
    use policies::{Command, LogIndex, MemberId, Proposal, Wall};

    #[test]
    fn the_first_aborted_failover_raises_a_series_that_exists() {
        let (metrics, state) = (Metrics::new("demo", MemberId(1)).unwrap(), ClusterState::default());
        let series = "ha_failover_total{result=\"aborted\"}";
        assert!(text(&metrics, &state).contains(&format!("{series} 0\n")));
        let command = Command::Abort { plan: policies::PlanId(1), reason: "test".into() };
        metrics.applied(&Proposal { at: Wall(0), by: "test".into(), command }, &state);
        assert!(text(&metrics, &state).contains(&format!("{series} 1\n")));
    }

    #[test]
    fn counters_of_events_exist_at_zero_before_the_first_one() {
        let mut state = ClusterState::default();
        let command = Command::ApplyInventory(Box::new(
            toml::from_str("[[node]]\nname = 'n1'\n[[node]]\nname = 'n2'").unwrap(),
        ));
        state.apply(LogIndex(1), &Proposal { at: Wall(0), by: "test".into(), command }).unwrap();
        let before = text(&Metrics::new("demo", MemberId(1)).unwrap(), &state);
        let after = everything();
        // Exempt: totals that the loop copies ten times a second, zeros included, and API requests, whose labels are open-ended.
        let exempt = ["#", "ha_heartbeat", "ha_flight_", "ha_api_"];
        let counts = after.lines().filter(|line| line.contains("_total") || line.contains("_count"));
        for line in counts.filter(|line| !exempt.iter().any(|prefix| line.starts_with(prefix))) {
            let (series, _) = line.rsplit_once(' ').unwrap();
            assert!(before.contains(&format!("{series} 0\n")), "{series} is born at its first event");
        }
    }
}
