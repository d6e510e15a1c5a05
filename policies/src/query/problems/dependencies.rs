//! What is said of a service that has lost a link, a gateway or a volume: whose fault it is, why it stays, and the next step.

use super::{Advice, ProblemContext};
use crate::model::Waiting;
use crate::policy::window::second;
use crate::state::{Blame, DependencyOutage, InstanceRecord};

impl ProblemContext<'_> {
    /// `reason` is why the leader does not move the instance. It matters only if the fault is the node's.
    pub(super) fn blame(
        &self,
        record: &InstanceRecord,
        outage: &DependencyOutage,
        reason: Option<&Waiting>,
    ) -> String {
        let node = &record.node;
        match &outage.blame {
            Blame::Node { spare } => {
                let obstacle = reason.map(|it| format!("; it is not moved: {}", self.obstacle(it)));
                format!("the fault is {node}'s, as {spare} does not have it{}", obstacle.unwrap_or_default())
            }
            Blame::Shared { spare, why } if is_of_drbd(record, outage) => {
                format!("a move would not help ({spare}: {why})")
            }
            Blame::Shared { spare, why } => {
                format!("the fault is the {}'s, so a move would not help ({spare}: {why})", place(outage))
            }
            Blame::Unknown { why } => format!("it is not moved until it is known whose fault that is: {why}"),
        }
    }

    /// Like `text`, without saying again whose fault it is.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other reasons do not say it")]
    fn obstacle(&self, reason: &Waiting) -> String {
        match reason {
            Waiting::FaultMovesOff { policy } => {
                format!("policy {policy} has services.move_on_node_fault=false")
            }
            Waiting::MovedRecently { until } => {
                format!("it has moved for such a fault too recently, and stays until {}", second(*until))
            }
            _ => self.text([reason], None),
        }
    }
}

/// Names only what the inventory names, because a webhook gets this text.
pub(super) fn advice(record: &InstanceRecord, outage: &DependencyOutage) -> Advice {
    let (name, node, place) = (&record.instance.name, &record.node, place(outage));
    let failing = Vec::from_iter(outage.faults.iter().map(|it| it.dependency.to_string())).join(", ");

    if is_of_drbd(record, outage) {
        return advice_for_drbd(record, &outage.blame, &failing);
    }

    Advice::manual(match outage.blame {
        Blame::Node { .. } => format!(
            "repair {node}'s connection to the {place} ({failing}), or move it: hactl instance move {name} --reason TEXT"
        ),
        Blame::Shared { .. } => format!("repair the {place} ({failing}); the service then returns by itself"),
        Blame::Unknown { .. } => format!(
            "check the {place}, and {node}'s connection to it ({failing}); the service returns by itself once that works"
        ),
    })
}

/// True if only DRBD volumes fail. The nodes then share no storage that could be at fault.
fn is_of_drbd(record: &InstanceRecord, outage: &DependencyOutage) -> bool {
    outage.faults.iter().all(|it| record.failing_replica(it).is_some())
}

fn advice_for_drbd(record: &InstanceRecord, blame: &Blame, failing: &str) -> Advice {
    let (name, node) = (&record.instance.name, &record.node);

    Advice::manual(match blame {
        Blame::Node { .. } => format!("repair the disk of {node} ({failing}); see `journalctl -k` there"),
        Blame::Shared { .. } => format!(
            "see `drbdadm status` and `journalctl -k` on both nodes ({failing}); the service returns by itself once DRBD goes on"
        ),
        Blame::Unknown { .. } => format!(
            "see `drbdadm status` on {node} ({failing}); \
             only if its own disk is at fault (this cuts its power): hactl instance evacuate {name} --reason TEXT"
        ),
    })
}

/// A lost link may also cut the storage off, so the storage is named only if nothing else fails.
fn place(outage: &DependencyOutage) -> &'static str {
    if outage.faults.iter().all(|it| it.dependency.is_storage()) { "storage" } else { "network" }
}
