//! Whether an instance's service runs, as far as the cluster knows. Status, metrics and the console only render this.

use crate::model::{Intent, Verdict};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, Order};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::{Epoch, ServiceState, Wall};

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
    /// There is no report.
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

/// The health of an instance that this order has stopped.
fn stop_health(record: &InstanceRecord, home: &NodeRecord, order: &Order) -> ServiceHealth {
    let may_run = matches!(home.state, NodeState::Active { .. } | NodeState::Fencing { earlier: None, .. })
        && !matches!(home.verdict, Verdict::Failed(_));
    let stopping = if record.instance.is_held() {
        // Match the instance in any epoch: after a restore, the instance's record may be older than what runs on the node.
        home.holding().filter(|it| may_run && it.instance == record.instance.name).map(|holding| {
            let is_stopping = matches!(holding.state, ServiceState::Stopping { .. });
            holding.state.trouble().filter(|_| is_stopping).map(str::to_owned)
        })
    } else {
        home.shutdown_for(order).filter(|it| !it.is_done() && may_run).map(Intent::trouble)
    };
    match stopping {
        Some(trouble) => ServiceHealth::new(ServiceCondition::Stopping, trouble),
        None => ServiceHealth::new(ServiceCondition::Stopped, None),
    }
}

impl ClusterState {
    /// The health of the instance's service. Known only if the instance is held, is stopped, or runs on a node whose `probe.http` fails.
    pub fn service_health(&self, record: &InstanceRecord) -> Option<ServiceHealth> {
        let home = self.nodes.get(&record.node)?;
        if let Some(order) = self.pause_of(record).filter(|order| !order.is_start()) {
            return Some(ServiceHealth { since: Some(order.at), ..stop_health(record, home, order) });
        }
        let is_up =
            matches!(home.state, NodeState::Active { .. }) && !matches!(home.verdict, Verdict::Failed(_));
        let held = record.instance.is_held().then(|| match is_up {
            true => self.reported_health(record, home),
            false => ServiceHealth::new(ServiceCondition::Unknown, None),
        });
        let runs = held.as_ref().is_none_or(|health| health.condition == ServiceCondition::Running);
        match home.http_failing.zip(home.node.probe.http.as_ref()).filter(|_| is_up && runs) {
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

    fn reported_health(&self, record: &InstanceRecord, home: &NodeRecord) -> ServiceHealth {
        let node = &record.node;
        let unknown = |trouble| ServiceHealth::new(ServiceCondition::Unknown, Some(trouble));
        let Some(holder) = &home.holder else {
            return unknown(format!(
                "no holder has reported from {node}; set it up with `ha-agent join`, and open TCP 7301 to the members"
            ));
        };
        if holder.is_silent {
            return unknown(format!(
                "the holder of {node} is silent; check the node's network, and `systemctl status ha-agent-hold` there"
            ));
        }
        let Some(holding) = home.holding_of(record) else {
            let old = || home.holding()?.state.trouble().map(str::to_owned);
            let trouble = self.held_elsewhere(record).map(|reason| reason.to_string()).or_else(old);
            return ServiceHealth::new(ServiceCondition::Starting, trouble);
        };
        let condition = match holding.state {
            ServiceState::Starting { .. } => ServiceCondition::Starting,
            ServiceState::Running => ServiceCondition::Running,
            ServiceState::Restarting { .. } => ServiceCondition::Restarting,
            ServiceState::Failed { .. } => ServiceCondition::Failed,
            ServiceState::Stopping { .. } => ServiceCondition::Stopping,
        };
        let trouble = holding.state.trouble().map(str::to_owned);
        ServiceHealth { condition, since: Some(holder.since), trouble, warnings: holding.warnings.clone() }
    }

    /// The epoch that the node's heartbeats must carry, if they are the only sign that the node still runs its instance. That is the case
    /// when its holder process ran the service and is now silent. After a reboot, the heartbeats carry no epoch.
    pub(crate) fn expected_epoch(&self, home: &NodeRecord) -> Option<Epoch> {
        let record = self
            .instance_on(&home.node.name)
            .filter(|it| it.instance.is_held() && home.has_silent_holder())?;
        let holding = home.holding_of(record)?;
        (holding.state == ServiceState::Running).then_some(holding.epoch)
    }
}
