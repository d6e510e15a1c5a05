//! The holder's loop: follows the order in force, at once when it changes and otherwise each second.

use super::client::Client;
use super::exchange::{Exchange, Order};
use super::instance::{Instance, verify_gone};
use super::network::Announcer;
use super::readiness::{Inspection, Logins, Readiness};
use super::record::{Record, Stage};
use super::run_dir::RunDir;
use super::task::Task;
use super::{say, unit_files};
use crate::config::{Config, HoldConfig};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use vocabulary::{
    Assignment, BootId, Handover, HolderOrder, HolderStatus, InstanceId, PREPARED_MAX, Prepared, Service,
    causes,
};

/// Between rounds. Higher: a failed unit or a deleted address is noticed later.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Between two inspections of a spare. Each opens connections to the storage.
const INSPECT_EVERY: Duration = Duration::from_secs(10);
/// An error that persists is logged again after this long.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

/// What every step needs.
pub(super) struct Node {
    pub(super) exchange: Arc<Exchange>,
    pub(super) client: Arc<Client>,
    pub(super) announcer: Announcer,
    pub(super) run_dir: RunDir,
    /// `None`: the section has been removed.
    pub(super) allowed: Option<HoldConfig>,
    /// Why the allowed units are not guarded.
    pub(super) guards: Result<(), String>,
    complaints: RefCell<BTreeMap<String, Instant>>,
}

impl Node {
    /// Logs an error that has no place in the status.
    pub(super) fn complain(&self, error: &str) {
        let mut complaints = self.complaints.borrow_mut();
        complaints.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        complaints.entry(error.to_owned()).or_insert_with(|| {
            say(format_args!("{error}"));
            Instant::now()
        });
    }
}

pub(super) struct Reconciler {
    file: PathBuf,
    boot: BootId,
    node: Node,
    configured_at: Option<Instant>,
    instance: Option<Instance>,
    spare: Spare,
}

#[derive(Default)]
struct Spare {
    /// The order that `inspection` is for.
    order: Option<Arc<Order>>,
    inspection: Option<Task<Readiness>>,
    inspected_at: Option<Instant>,
    prepared: BTreeMap<InstanceId, Prepared>,
    logins: Logins,
}

impl Reconciler {
    pub(super) fn new(file: PathBuf, config: Config, run_dir: RunDir) -> Result<Reconciler, String> {
        let instance = run_dir.load(config.boot)?.map(Instance::new);
        let announcer =
            Announcer::start().map_err(|error| format!("cannot start to announce addresses: {error}"))?;
        let exchange = Arc::new(Exchange::new(config.boot));
        let client = Client::start(&config, exchange.clone());
        let (allowed, complaints) = (config.hold, RefCell::default());
        let node = Node { exchange, client, announcer, run_dir, allowed, guards: Ok(()), complaints };
        Ok(Reconciler {
            file,
            boot: config.boot,
            node,
            configured_at: None,
            instance,
            spare: Spare::default(),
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

    /// Reads `[hold]` again, and guards its units. A file with an error changes nothing.
    fn configure(&mut self) {
        let node = &mut self.node;
        match Config::read(&self.file).map(|config| config.hold) {
            Ok(Some(allowed)) if allowed.run_dir() != node.run_dir.path() => {
                node.complain(
                    "run_dir has changed; keeping the old [hold]. Change it back, or reboot this node",
                );
            }
            Ok(allowed) if allowed != node.allowed => {
                say(format_args!("[hold] has changed"));
                (node.allowed, self.spare.order) = (allowed, None);
                // A unit that is no longer allowed must not stay tied to a mount that it was only prepared for.
                let held = self.instance.iter().map(|it| &it.record.service);
                let files = held.flat_map(|it| unit_files::of_service(node.run_dir.path(), it)).collect();
                if let Err(error) = unit_files::keep_runtime(node.run_dir.path(), &files) {
                    node.complain(&error);
                }
            }
            Ok(_) => {}
            Err(error) => node.complain(&format!("{}; keeping the old [hold]", causes(&error))),
        }
        node.guards =
            unit_files::set_guards(node.run_dir.path(), node.allowed.as_ref().map_or(&[], |it| &it.units));
        if let Err(error) = &node.guards {
            node.complain(error);
        }
        self.configured_at = Some(Instant::now());
    }

    /// One round. Returns the time until the next.
    fn follow(&mut self) -> Duration {
        if let Some(instance) = &mut self.instance {
            instance.order = None;
        }
        let Some(order) = self.node.exchange.order() else { return self.keep() };
        match &order.content {
            HolderOrder::Hold(assignment) => self.hold(&order, assignment),
            HolderOrder::Release { handover, prepare } => match self.release(handover.as_deref()) {
                Ok(()) => self.prepare(&order, prepare),
                Err(pause) => pause,
            },
            HolderOrder::Wait { .. } => self.keep(),
        }
    }

    /// Takes nothing new. A release that has begun is finished.
    fn keep(&mut self) -> Duration {
        if let Some(instance) = self.instance.as_mut().filter(|it| it.record.stage != Stage::Releasing) {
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
            // The record is lost. A new one makes the reports say what is left.
            self.instance = Some(Instance::new(Record::new(self.boot, *epoch, service)));
        }
        let moving = handover.map(|it| &it.service);
        self.instance.as_mut().map_or(Ok(()), |it| it.release(&self.node, moving))?;
        self.instance = None;
        Ok(())
    }

    fn hold(&mut self, order: &Arc<Order>, assignment: &Assignment) -> Duration {
        if self.instance.as_ref().is_some_and(|it| !it.record.is_of(assignment))
            && let Err(pause) = self.release(None)
        {
            return pause;
        }
        if !self.node.exchange.is_confirmed(order) {
            return self.keep();
        }
        self.spare = Spare::default();
        let is_new = self.instance.is_none();
        let new = || Instance::new(Record::new(self.boot, assignment.epoch, &assignment.service));
        let instance = self.instance.get_or_insert_with(new);
        if !instance.accept(&self.node, order, assignment) {
            self.instance.take_if(|_| is_new);
            return Duration::ZERO;
        }
        if instance.record.stage == Stage::Releasing {
            return self.keep();
        }
        instance.order = Some(order.clone());
        instance.hold(&self.node)
    }

    /// The node has nothing.
    fn prepare(&mut self, order: &Arc<Order>, services: &[Service]) -> Duration {
        let (node, spare) = (&self.node, &mut self.spare);
        if !spare.order.as_ref().is_some_and(|it| Arc::ptr_eq(it, order)) {
            (spare.order, spare.inspection, spare.inspected_at) = (Some(order.clone()), None, None);
            spare.prepared.retain(|instance, _| services.iter().any(|it| it.instance == *instance));
        }
        if let Some(Readiness { mut prepared, files, logins }) = Task::finished(&mut spare.inspection) {
            // An inspection is cut short when its order is replaced.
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
        });
        if spare.inspection.is_none() && spare.inspected_at.is_none_or(|at| at.elapsed() >= INSPECT_EVERY) {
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
