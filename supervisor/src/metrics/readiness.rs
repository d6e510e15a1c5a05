//! Gauges for whether fence devices and spares are ready for a failover.

use super::gauge_text::{GaugeText, Series};
use super::{MetricsError, add};
use ha_api::base::variant::variant_name;
use policies::{ClusterState, Coverage};
use prometheus::{IntGauge, IntGaugeVec, Opts, Registry};

pub(super) fn describe_fences(
    r: &Registry,
    gauges: &mut GaugeText,
    coverage: &Coverage,
) -> Result<(), MetricsError> {
    let help = "Nodes whose fence devices all failed their check; reported by the leader.";
    let unfenceable = add(r, IntGauge::new("ha_nodes_unfenceable", help))?;

    let mut faults = vec![];
    for (node, fence) in &coverage.fences {
        let is_blocked = fence.blocker().is_some();
        unfenceable.add(i64::from(is_blocked));
        let impact = if is_blocked { "unfenceable" } else { "at_risk" };
        for finding in fence.findings() {
            let fault = variant_name(&finding.fault);
            faults.push(Series::one([("node", node.as_str()), ("fault", &fault), ("impact", impact)]));
        }
    }

    let help = "1 for each fault of a node's fence devices; `impact` is `unfenceable` or `at_risk`. Reported by the leader.";
    gauges.add("ha_node_fence_fault", help, faults);
    Ok(())
}

pub(super) fn describe_hardware(gauges: &mut GaugeText, state: &ClusterState) {
    let mut faults = vec![];
    for (node, record) in state.nodes.iter() {
        let Some(fault) = &record.hardware_fault else { continue };
        let (health, acknowledged) =
            (fault.health.severity.to_string(), fault.acknowledged().is_some().to_string());
        faults.push(Series::one([
            ("node", node.as_str()),
            ("health", &health),
            ("acknowledged", &acknowledged),
        ]));
    }

    let help = "1 for each node whose BMC reports a hardware fault; `health` is `warning` or `critical`.";
    gauges.add("ha_node_hardware_fault", help, faults);
}

pub(super) fn describe_drills(r: &Registry, state: &ClusterState) -> Result<(), MetricsError> {
    let help = "1 if the spare failed its last drill and is still a failover target; absent if it was never drilled.";
    let failed = add(r, IntGaugeVec::new(Opts::new("ha_spare_drill_failed", help), &["node"]))?;
    for (node, record) in state.nodes.iter().filter(|(_, record)| record.drill.is_some()) {
        failed.with_label_values(&[node.as_str()]).set(i64::from(record.failed_drill().is_some()));
    }
    Ok(())
}
