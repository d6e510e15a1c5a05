//! The background work for the instances that the node may get: its advance checks, and its reservation tasks.

mod readiness;
mod reservation_tasks;

use super::context::NodeContext;
use super::exchange::TaggedOrder;
use super::task::Task;
use crate::config::HoldConfig;
use holder::keeps_readiness;
use readiness::{Lacks, Readiness, ReadinessCheck};
use reservation_tasks::ReservationTasks;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use vocabulary::{InstanceId, ReservationReport, ReservationTask, ServiceMount, SpareReadiness, Strays};

/// Interval between advance checks. Each opens connections to the storage.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// The same while the storage or the network lacks something. Higher: the node is a spare again later after an outage.
const CHECK_IN_OUTAGE_EVERY: Duration = Duration::from_secs(3);
/// With many services the interval is this long for each, which keeps the processor time of a spare the same.
const INTERVAL_PER_SERVICE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Spare {
    /// The leader's order that `check` was started for.
    order: Option<Arc<TaggedOrder>>,
    check: Option<Task<Option<Readiness>>>,
    checked_at: Option<Instant>,
    readiness: Readiness,
    reservations: ReservationTasks,
}

impl Spare {
    pub(super) fn lacks(&self) -> &Lacks {
        &self.readiness.lacks
    }

    pub(super) fn add_warnings(&self, prepared: &mut BTreeMap<InstanceId, SpareReadiness>) {
        for (instance, readiness) in prepared {
            readiness.warnings = self.readiness.warnings.get(instance).cloned().unwrap_or_default();
        }
    }

    pub(super) fn check_again(&mut self) {
        self.check = None;
        self.checked_at = None;
    }

    /// Takes the result of a check that has ended. A new order cuts a check short, so its result is then discarded.
    pub(super) fn collect(&mut self, order: Option<&Arc<TaggedOrder>>) {
        if self.order.as_ref().map(Arc::as_ptr) != order.map(Arc::as_ptr) {
            self.order = order.cloned();
            self.check_again();
            if let Some(order) = order.map(|it| &it.content).filter(|it| !keeps_readiness(it)) {
                let prepare = order.prepare();
                self.readiness.lacks.retain(|instance, _| prepare.iter().any(|it| it.instance == *instance));
            }
        }

        if let Some(Some(readiness)) = Task::finished(&mut self.check) {
            self.readiness = readiness;
            self.checked_at = Some(Instant::now());
        }
    }

    pub(super) fn follow_reservations(
        &mut self,
        node: &NodeContext,
        tasks: &[ReservationTask],
    ) -> Vec<ReservationReport> {
        // A task would change the reservation of a volume that the node is still releasing.
        let held =
            Vec::from_iter(node.lock_held().iter().flat_map(|it| &it.mounts).map(ServiceMount::volume));
        let tasks = Vec::from_iter(tasks.iter().filter(|it| !held.contains(&it.volume)).cloned());

        self.reservations.follow(&node.exchange, &tasks);
        self.reservations.reports()
    }

    pub(super) fn keep_checking(
        &mut self,
        node: &Arc<NodeContext>,
        order: &Arc<TaggedOrder>,
        allowed: Option<Arc<HoldConfig>>,
        strays: &BTreeMap<InstanceId, Strays>,
    ) {
        let services = order.content.prepare();
        // With nothing to prepare, a check only removes unit files. A node that has instances is spared that reload.
        let has_instance = !node.lock_held().is_empty() || order.content.assignments().next().is_some();
        if keeps_readiness(&order.content) || (services.is_empty() && has_instance) {
            return;
        }

        let count = u32::try_from(services.len()).unwrap_or(u32::MAX);
        let shortest = if self.readiness.may_recover { CHECK_IN_OUTAGE_EVERY } else { CHECK_EVERY };
        let interval = shortest.max(INTERVAL_PER_SERVICE.saturating_mul(count));
        let is_due = self.check.is_none() && self.checked_at.is_none_or(|at| at.elapsed() >= interval);
        // A failover waits for the reservation tasks, and a trial login would hold them up.
        if !is_due || self.reservations.is_any_in_first_attempt() {
            return;
        }

        let check = ReadinessCheck {
            node: node.clone(),
            order: order.clone(),
            allowed,
            with_strays: strays.keys().cloned().collect(),
        };
        self.check = Some(Task::start(&node.exchange, "readiness", move || check.run()));
    }
}
