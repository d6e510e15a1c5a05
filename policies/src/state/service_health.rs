//! Whether an instance's service runs, as far as the cluster knows. Status, metrics and the console only render this.

mod parts;

use crate::model::{Cause, FenceProof, Intent, Phase, Plan, Verdict};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, Order};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::{
    DependencyFault, Epoch, Holding, InstanceKind, LevelRule, Milestone, Obstacle, Power, ServiceState, Wall,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceCondition {
    Starting,
    Running,
    Restarting,
    Failed,
    Stopping,
    /// Stopped on purpose.
    Stopped,
    /// There is no report, or it may no longer be true.
    Unknown,
}

impl ServiceCondition {
    pub const ALL: [ServiceCondition; 7] = [
        ServiceCondition::Starting,
        ServiceCondition::Running,
        ServiceCondition::Restarting,
        ServiceCondition::Failed,
        ServiceCondition::Stopping,
        ServiceCondition::Stopped,
        ServiceCondition::Unknown,
    ];

    /// What a holder process has reported, without its details.
    pub(crate) fn of(state: &ServiceState) -> ServiceCondition {
        match state {
            ServiceState::Starting { .. } => ServiceCondition::Starting,
            ServiceState::Running => ServiceCondition::Running,
            ServiceState::Restarting { .. } => ServiceCondition::Restarting,
            ServiceState::Failed { .. } => ServiceCondition::Failed,
            ServiceState::Stopping { .. } => ServiceCondition::Stopping,
        }
    }
}

impl fmt::Display for ServiceCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            ServiceCondition::Starting => "starting",
            ServiceCondition::Running => "running",
            ServiceCondition::Restarting => "restarting",
            ServiceCondition::Failed => "failed",
            ServiceCondition::Stopping => "stopping",
            ServiceCondition::Stopped => "stopped",
            ServiceCondition::Unknown => "unknown",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceHealth {
    pub condition: ServiceCondition,
    /// Since when it is in this condition, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Wall>,
    /// What is wrong with the service or its holder process. `None` if nothing is wrong, or if the node is down, which is reported
    /// separately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Issues that do no harm now, but would in a failover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl ServiceHealth {
    fn new(condition: ServiceCondition, trouble: Option<String>) -> Self {
        ServiceHealth { condition, since: None, trouble, warnings: vec![] }
    }
}

impl fmt::Display for ServiceHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.condition)?;
        self.trouble.iter().try_for_each(|trouble| write!(f, ": {trouble}"))
    }
}

/// The health of a held instance that this order has stopped. It is stopped only if its holder process said so, or its node is proven off.
fn held_stop_health(
    state: &ClusterState,
    record: &InstanceRecord,
    host: &NodeRecord,
    order: &Order,
) -> ServiceHealth {
    let stopped = ServiceHealth::new(ServiceCondition::Stopped, None);
    if is_proven_off(host) {
        return stopped;
    }

    // Match the instance in any epoch: after a restore, the instance's record may be older than what runs on the node.
    let holding = host.holding_named(&record.instance.name);
    if holding.is_none() && is_empty_report_final(host, order) {
        return stopped;
    }
    if let Some(trouble) = unreachable_reason(host).or_else(|| unreliable_report(host, record)) {
        return ServiceHealth::new(ServiceCondition::Unknown, Some(trouble));
    }

    let Some(holding) = holding else {
        let is_confirmed = !awaits_inspection(state, record, host);
        return if is_confirmed { stopped } else { ServiceHealth::new(ServiceCondition::Stopping, None) };
    };
    let is_stopping = matches!(holding.state, ServiceState::Stopping { .. });
    let trouble = holding.state.trouble().filter(|_| is_stopping).map(str::to_owned);
    ServiceHealth::new(ServiceCondition::Stopping, host.failed_stop_with_remedy(record).or(trouble))
}

/// True until the holder process has inspected its node after a stop that came before its first report of the instance.
fn awaits_inspection(state: &ClusterState, record: &InstanceRecord, host: &NodeRecord) -> bool {
    let is_asked =
        state.level.has(LevelRule::ConfirmedStops) && state.holder_watch_revision(&record.node).is_some();
    let covered = host.holder.as_ref().and_then(|it| it.status.inspected);

    is_asked && covered.is_some() && covered < record.needs_revision
}

/// True if a fence or a later command has seen the node's power off, and nothing shows that it has run since.
fn is_proven_off(host: &NodeRecord) -> bool {
    let is_switched_off = |intent: &Intent| {
        let has_run_since = host.holder.as_ref().is_some_and(|holder| {
            holder.status.holdings().any(|it| holder.times_of(&it.instance).since > intent.at)
        });
        let has_returned = host.verdict == Verdict::Healthy && host.judged > intent.at;
        intent.turns_off()
            && intent.is_done()
            && !has_run_since
            && !has_returned
            && !is_lost_while_on(host, intent)
    };
    let is_down = host.proof().is_some() || matches!(host.verdict, Verdict::Failed(_));

    // Such a fence makes the cluster forget the holding. One that was reported since shows that the BMC cannot be believed.
    if host.proof().is_some_and(FenceProof::leaves_nothing_held) {
        return !host.holds_anything();
    }

    is_down && host.operation_intents().next_back().is_some_and(is_switched_off)
}

/// True if the node's heartbeats were found missing after this command had ended, and its BMC then read on.
fn is_lost_while_on(host: &NodeRecord, command: &Intent) -> bool {
    let is_judged_since = command.end.as_ref().is_some_and(|(_, ended)| host.judged > *ended);
    is_judged_since && host.verdict != Verdict::Healthy && host.evidence.power == Some(Power::On)
}

/// Whether a report without the instance still holds after the holder process has fallen silent. A report from before the order does
/// not, unless the node is off: an order to start may have reached the node after it.
fn is_empty_report_final(host: &NodeRecord, order: &Order) -> bool {
    let Some(holder) = &host.holder else { return false };
    let is_after_order = holder.since >= order.at && host.stale_reason().is_none();
    is_after_order || host.verdict == Verdict::Failed(Cause::PowerOff)
}

/// Why nothing can be learned from the node, with the next step.
fn unreachable_reason(host: &NodeRecord) -> Option<String> {
    let node = &host.node.name;
    if host.proof().is_some_and(FenceProof::leaves_nothing_held) {
        return Some(format!(
            "{node} was seen off, but its holder has reported since; cut its power yourself, and check its BMC"
        ));
    }
    if host.proof().is_some() {
        return Some(format!(
            "{node} is quarantined, but was not seen off; run `hactl node power off {node}`"
        ));
    }
    matches!(host.verdict, Verdict::Failed(_)).then(|| {
        format!(
            "{node} has failed, and has not confirmed the stop; bring it back, or only if it is dead, run `hactl fence {node}`"
        )
    })
}

/// Why the holder's report says nothing about the present, with the next step.
fn unreliable_report(host: &NodeRecord, record: &InstanceRecord) -> Option<String> {
    let node = &host.node.name;
    if host.holder.is_none() {
        return Some(format!(
            "no holder has reported from {node}; set it up with `ha-agent join`, and open TCP 7301 to the members"
        ));
    }
    if host.has_silent_holder() {
        return Some(format!(
            "the holder of {node} is silent; check the node's network, and `systemctl status ha-agent-hold` there"
        ));
    }
    host.stale_reason_for(record).map(|why| format!("the holder of {node} cannot inspect the node: {why}"))
}

/// The health of an instance that this order has stopped by shutting its node down. It is stopped only if its node was seen off, or an
/// operator has recorded a shutdown that needed no command.
fn shutdown_health(state: &ClusterState, host: &NodeRecord, order: &Order) -> ServiceHealth {
    let stopped = ServiceHealth::new(ServiceCondition::Stopped, None);

    // Of all verdicts, only this one includes a power reading.
    let reads_off = host.verdict == Verdict::Failed(Cause::PowerOff);
    if reads_off || is_proven_off(host) || is_aborted_while_down(state, host) {
        return stopped;
    }
    if host.proof().is_some() {
        return ServiceHealth::new(ServiceCondition::Unknown, unreachable_reason(host));
    }

    let command = host.operation_intents().rfind(|it| it.turns_off() && it.at >= order.at);
    if let Some(command) = command.filter(|it| !it.is_done()) {
        return match unreachable_reason(host) {
            Some(trouble) if command.end.is_some() => {
                ServiceHealth::new(ServiceCondition::Unknown, Some(trouble))
            }
            Some(_) | None => ServiceHealth::new(ServiceCondition::Stopping, command.trouble()),
        };
    }

    if command.is_some_and(|it| is_lost_while_on(host, it)) {
        return ServiceHealth::new(ServiceCondition::Unknown, unreachable_reason(host));
    }

    let is_up_again = host.is_seen_running() && host.judged > command.map_or(order.at, |it| it.at);
    if is_up_again { ServiceHealth::new(ServiceCondition::Unknown, None) } else { stopped }
}

/// True if the node's failover was aborted after it had stopped the instance, and before it began to start it.
fn is_aborted_while_down(state: &ClusterState, host: &NodeRecord) -> bool {
    let NodeState::Quarantined { plan, .. } = &host.state else { return false };
    let Some(plan) = state.plans.get(plan).filter(|it| it.phase == Phase::Aborted) else { return false };

    let has_stopped_it = plan.proof.is_some() || plan.powered_off().is_some();
    has_stopped_it && plan.entered.iter().all(|(phase, _)| *phase != Phase::Starting)
}

fn describe(faults: &[DependencyFault]) -> String {
    let each = faults.iter().map(|DependencyFault { dependency, is_intermittent, why, .. }| {
        let how = if *is_intermittent { "fails again and again" } else { "fails" };
        format!("{dependency} {how} ({why})")
    });
    Vec::from_iter(each).join(", ")
}

impl ClusterState {
    /// The health of the instance's service. Known only if the instance is held, is stopped, or runs on a node whose `probe.http` fails.
    pub fn service_health(&self, record: &InstanceRecord) -> Option<ServiceHealth> {
        let host = self.nodes.get(&record.node)?;
        if let Some(order) = self.pause_of(record).filter(|order| !order.is_start()) {
            let health = match record.instance.kind() {
                InstanceKind::Service => held_stop_health(self, record, host, order),
                InstanceKind::System => shutdown_health(self, host, order),
            };
            return Some(ServiceHealth { since: Some(order.at), ..health });
        }
        let is_up =
            matches!(host.state, NodeState::Active { .. }) && !matches!(host.verdict, Verdict::Failed(_));
        let held = record.instance.is_held().then(|| match is_up {
            true => self.reported_health(record, host),
            false => ServiceHealth::new(ServiceCondition::Unknown, None),
        });
        let runs = held.as_ref().is_none_or(|health| health.condition == ServiceCondition::Running);
        match host.http_failing.zip(host.node.probe.http.as_ref()).filter(|_| is_up && runs) {
            Some((since, url)) => {
                let trouble = format!("probe.http {url} gives no answer, or a status of 500 or more");
                Some(ServiceHealth {
                    since: Some(since),
                    ..ServiceHealth::new(ServiceCondition::Failed, Some(trouble))
                })
            }
            None => held,
        }
    }

    /// True if the instance was ordered to stop, and may still run.
    pub fn has_unconfirmed_stop(&self, record: &InstanceRecord) -> bool {
        let is_confirmed =
            || self.service_health(record).is_some_and(|it| it.condition == ServiceCondition::Stopped);
        self.is_stopped(record) && !is_confirmed()
    }

    fn reported_health(&self, record: &InstanceRecord, host: &NodeRecord) -> ServiceHealth {
        let outage = self.dependency_outage(record);
        if outage.is_none()
            && let Some(trouble) = unreliable_report(host, record)
        {
            return ServiceHealth::new(ServiceCondition::Unknown, Some(trouble));
        }
        let Some(holding) = host.holding_of(record) else {
            if host.lacks_grants_since().is_some() {
                let trouble = "no majority of the members grants its node's lease".to_owned();
                return ServiceHealth::new(ServiceCondition::Failed, Some(trouble));
            }

            let old = || host.holding_for(record)?.state.trouble().map(str::to_owned);
            let trouble = self.held_elsewhere(record).map(|reason| reason.to_string()).or_else(old);
            return ServiceHealth::new(ServiceCondition::Starting, trouble);
        };
        let warnings = holding.warnings.iter().cloned().chain(host.failed_stop_with_remedy(record)).collect();

        // The holder's own state covers only what it sets up, and may be `Running` while no client gets through.
        if let Some(outage) = outage {
            let (since, trouble) = (Some(outage.since), Some(describe(&outage.faults)));
            return ServiceHealth { condition: ServiceCondition::Failed, since, trouble, warnings };
        }

        let condition = match holding.state {
            ServiceState::Starting { .. } if self.needs_repair(holding) => ServiceCondition::Failed,
            ServiceState::Starting { .. }
            | ServiceState::Running
            | ServiceState::Restarting { .. }
            | ServiceState::Failed { .. }
            | ServiceState::Stopping { .. } => ServiceCondition::of(&holding.state),
        };
        let trouble = holding.state.trouble().map(str::to_owned);
        ServiceHealth { condition, since: host.holding_since(record), trouble, warnings }
    }

    /// True if a start lacks its mounts or addresses, and the cluster will do nothing more about that.
    fn needs_repair(&self, holding: &Holding) -> bool {
        let has_failed = |plan: &Plan| {
            plan.phase == Phase::Failed
                && plan.epoch == holding.epoch
                && plan.decision.instance.as_ref() == Some(&holding.instance)
                && plan.reached() < Some(Milestone::AddressesAdded)
        };
        match holding.obstacle {
            Some(Obstacle::Volume) => true,
            Some(Obstacle::FileSystemCheck) => false,
            Some(Obstacle::Node | Obstacle::InUse) | None => self.plans.values().any(has_failed),
        }
    }

    /// An epoch that the node's heartbeats should carry, if they are the only sign that the node still runs an instance. That is the case
    /// when its holder process ran the service and is now silent. After a reboot, the heartbeats carry no epoch.
    pub(crate) fn expected_epoch(&self, host: &NodeRecord) -> Option<Epoch> {
        if !host.has_silent_holder() {
            return None;
        }

        let held = self.residents(&host.node.name).filter(|it| it.instance.is_held());
        let mut holdings = held.filter_map(|record| host.holding_of(record));
        holdings.find(|it| it.state == ServiceState::Running).map(|it| it.epoch)
    }
}
