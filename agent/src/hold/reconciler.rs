//! The holder's main loop. It reconciles the node with the leader's current order whenever that order changes, and otherwise every second.

use super::client::Client;
use super::exchange::{HolderExchange, TaggedOrder};
use super::instance::{HeldInstance, verify_gone};
use super::log_line;
use super::network::Announcer;
use super::readiness::{Inspection, Logins, Readiness};
use super::record::{HoldRecord, HoldStage};
use super::reservation_tasks::ReservationTasks;
use super::run_dir::RunDir;
use super::system::unit_files;
use super::task::Task;
use crate::config::{Config, HoldConfig};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use vocabulary::{
    BootId, Handover, HolderOrder, HolderStatus, InstanceId, PREPARED_MAX, Service, ServiceAssignment,
    SpareReadiness, causes,
};

/// Interval between rounds. Higher: a failed unit or a deleted address is noticed later.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Interval between inspections of a spare. Each opens connections to the storage.
const INSPECT_EVERY: Duration = Duration::from_secs(10);
/// An error that persists is logged again after this long.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

pub(super) struct NodeContext {
    pub(super) exchange: Arc<HolderExchange>,
    pub(super) client: Arc<Client>,
    pub(super) announcer: Announcer,
    pub(super) run_dir: RunDir,
    /// The `[hold]` section; `None` if it has been removed from the configuration.
    pub(super) allowed: Option<HoldConfig>,
    /// The result of installing the guard drop-ins for the allowed units.
    pub(super) guards: Result<(), String>,
    logged_errors: RefCell<BTreeMap<String, Instant>>,
}

impl NodeContext {
    /// Logs an error that has no place in the status.
    pub(super) fn log_error(&self, error: &str) {
        let mut logged_errors = self.logged_errors.borrow_mut();
        logged_errors.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        logged_errors.entry(error.to_owned()).or_insert_with(|| {
            log_line(format_args!("{error}"));
            Instant::now()
        });
    }
}

pub(super) struct HoldReconciler {
    file: PathBuf,
    boot: BootId,
    node: NodeContext,
    configured_at: Option<Instant>,
    instance: Option<HeldInstance>,
    spare: SpareState,
}

#[derive(Default)]
struct SpareState {
    /// The leader's order that `inspection` was started for.
    order: Option<Arc<TaggedOrder>>,
    inspection: Option<Task<Readiness>>,
    inspected_at: Option<Instant>,
    prepared: BTreeMap<InstanceId, SpareReadiness>,
    logins: Logins,
    reservations: ReservationTasks,
}

impl HoldReconciler {
    pub(super) fn new(file: PathBuf, config: Config, run_dir: RunDir) -> Result<HoldReconciler, String> {
        let instance = run_dir.load(config.boot)?.map(HeldInstance::new);
        let announcer =
            Announcer::start().map_err(|error| format!("cannot start to announce addresses: {error}"))?;
        let exchange = Arc::new(HolderExchange::new(config.boot));
        let client = Client::start(&config, exchange.clone());
        let (allowed, logged_errors) = (config.hold, RefCell::default());
        let node =
            NodeContext { exchange, client, announcer, run_dir, allowed, guards: Ok(()), logged_errors };
        Ok(HoldReconciler {
            file,
            boot: config.boot,
            node,
            configured_at: None,
            instance,
            spare: SpareState::default(),
        })
    }

    pub(super) fn run(mut self) -> ! {
        loop {
            if self.configured_at.is_none_or(|at| at.elapsed() >= TICK) {
                self.configure();
            }
            let pause = self.follow();
            self.node.exchange.wait(pause);
        }
    }

    /// Reads `[hold]` again, and installs the guard drop-ins for its units. A file with an error changes nothing.
    fn configure(&mut self) {
        let node = &mut self.node;
        match Config::read(&self.file).map(|config| config.hold) {
            Ok(Some(allowed)) if allowed.run_dir() != node.run_dir.path() => {
                node.log_error(
                    "run_dir has changed; keeping the old [hold]. Change it back, or reboot this node",
                );
            }
            Ok(allowed) if allowed != node.allowed => {
                log_line(format_args!("[hold] has changed"));
                (node.allowed, self.spare.order) = (allowed, None);
                // Remove the unit files that were loaded in advance: a unit that is no longer allowed must not stay tied to a mount that
                // this node does not hold.
                let held = self.instance.iter().map(|it| &it.record.service);
                let files = held
                    .flat_map(|it| unit_files::of_service(node.run_dir.path(), it).unwrap_or_default())
                    .collect();
                if let Err(error) = unit_files::keep_runtime(node.run_dir.path(), &files) {
                    node.log_error(&error);
                }
            }
            Ok(_) => {}
            Err(error) => node.log_error(&format!("{}; keeping the old [hold]", causes(&error))),
        }
        node.guards =
            unit_files::set_guards(node.run_dir.path(), node.allowed.as_ref().map_or(&[], |it| &it.units));
        if let Err(error) = &node.guards {
            node.log_error(error);
        }
        self.configured_at = Some(Instant::now());
    }

    /// Runs one round. Returns the time until the next.
    fn follow(&mut self) -> Duration {
        if let Some(instance) = &mut self.instance {
            instance.order = None;
        }
        let Some(order) = self.node.exchange.order() else { return self.keep() };
        match &order.content {
            HolderOrder::Hold(assignment) => self.hold(&order, assignment),
            HolderOrder::Release { handover, prepare, reservations } => {
                match self.release(handover.as_deref()) {
                    Ok(()) => {
                        self.spare.reservations.follow(&self.node.exchange, reservations);
                        self.prepare(&order, prepare)
                    }
                    Err(pause) => pause,
                }
            }
            HolderOrder::Wait { .. } => self.keep(),
        }
    }

    /// Keeps the node's current resources and acquires no new ones. If the node has begun to release them, finishes that.
    fn keep(&mut self) -> Duration {
        if let Some(instance) = self.instance.as_mut().filter(|it| it.record.stage != HoldStage::Releasing) {
            return instance.hold(&self.node);
        }
        if let Err(pause) = self.release(None) {
            return pause;
        }
        self.node
            .exchange
            .publish(HolderStatus { prepared: self.spare.prepared.clone(), ..HolderStatus::default() });
        TICK
    }

    fn release(&mut self, handover: Option<&Handover>) -> Result<(), Duration> {
        if let Some(Handover { epoch, service, .. }) = handover
            && self.instance.is_none()
            && verify_gone(service).is_err()
        {
            // The record is lost. Create a new one, so that the reports show what is left.
            self.instance = Some(HeldInstance::new(HoldRecord::new(self.boot, *epoch, service)));
        }
        let moving = handover.map(|it| &it.service);
        self.instance.as_mut().map_or(Ok(()), |it| it.release(&self.node, moving))?;
        self.instance = None;
        Ok(())
    }

    fn hold(&mut self, order: &Arc<TaggedOrder>, assignment: &ServiceAssignment) -> Duration {
        if self.instance.as_ref().is_some_and(|it| !it.record.is_of(assignment))
            && let Err(pause) = self.release(None)
        {
            return pause;
        }
        if !self.node.exchange.is_confirmed(order) {
            return self.keep();
        }
        self.spare = SpareState::default();
        let is_new = self.instance.is_none();
        let new = || HeldInstance::new(HoldRecord::new(self.boot, assignment.epoch, &assignment.service));
        let instance = self.instance.get_or_insert_with(new);
        if !instance.accept(&self.node, order, assignment) {
            self.instance.take_if(|_| is_new);
            return Duration::ZERO;
        }
        if instance.record.stage == HoldStage::Releasing {
            return self.keep();
        }
        instance.order = Some(order.clone());
        instance.hold(&self.node)
    }

    /// Prepares the node as a spare. Called when the node runs no instance.
    fn prepare(&mut self, order: &Arc<TaggedOrder>, services: &[Service]) -> Duration {
        let (node, spare) = (&self.node, &mut self.spare);
        if !spare.order.as_ref().is_some_and(|it| Arc::ptr_eq(it, order)) {
            (spare.order, spare.inspection, spare.inspected_at) = (Some(order.clone()), None, None);
            spare.prepared.retain(|instance, _| services.iter().any(|it| it.instance == *instance));
        }
        if let Some(Readiness { mut prepared, files, logins }) = Task::finished(&mut spare.inspection) {
            // Discard the result if the leader replaced its order, because that cut the inspection short.
            if !node.exchange.order().is_some_and(|it| Arc::ptr_eq(&it, order)) {
                return Duration::ZERO;
            }
            if let Err(error) = unit_files::set_runtime(node.run_dir.path(), &files) {
                prepared.values_mut().for_each(|it| it.lacks.push(error.clone()));
            }
            (spare.prepared, spare.logins, spare.inspected_at) = (prepared, logins, Some(Instant::now()));
        }
        node.exchange.publish(HolderStatus {
            holding: None,
            released: order.content.token(),
            prepared: spare.prepared.clone(),
            reservations: spare.reservations.reports(),
            ..HolderStatus::default()
        });
        let is_due = spare.inspected_at.is_none_or(|at| at.elapsed() >= INSPECT_EVERY);
        // A failover waits for the reservation tasks, and a trial login would hold them up.
        if spare.inspection.is_none() && is_due && !spare.reservations.is_any_in_first_attempt() {
            let inspection = Inspection {
                allowed: node.allowed.clone(),
                run_dir: node.run_dir.path().to_owned(),
                client: node.client.clone(),
                logins: spare.logins.clone(),
            };
            let (exchange, order, services) = (node.exchange.clone(), order.clone(), services.to_vec());
            spare.inspection = Some(Task::start(&node.exchange, "inspect", move || {
                let is_in_force = |_: &&Service| exchange.order().is_some_and(|it| Arc::ptr_eq(&it, &order));
                inspection.run(services.iter().take(PREPARED_MAX).take_while(is_in_force))
            }));
        }
        TICK
    }
}
