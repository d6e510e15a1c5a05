//! The holder's main loop: inspect the node, let [`Holder`] decide, and start its actions. It decides nothing itself.

mod feeder;
mod foreign_logins;
pub(super) mod forget;
pub(super) mod shutdown;

use super::actions::{self, TaskContext};
use super::client::Client;
use super::context::NodeContext;
use super::exchange::{HolderExchange, TaggedOrder};
use super::inspector::Inspector;
use super::network::Announcer;
use super::probes::{Comparer, DependencyTester, ReplicaWatcher};
use super::run_dir::RunDir;
use super::settings::Settings;
use super::spare::Spare;
use super::storage::{self, StorageTarget};
use super::system::systemd;
use super::{admission, log_line, now, spawn};
use crate::config::{Config, HoldConfig};
use feeder::FeederLink;
use foreign_logins::ForeignLogins;
use holder::{
    Action, ActionError, ActionResult, Decision, HoldRecord, Holder, Instructions, Outcome, PlacedAddress,
    Round, TaskId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use vocabulary::{
    AddressReport, AddressRole, DependencyReport, DependencyTest, HolderStatus, Holding, InstanceId,
};

enum TaskEvent {
    Progressed(TaskId),
    Finished(TaskId, Box<ActionResult<StorageTarget>>),
}

pub(super) struct HoldReconciler {
    holder: Holder<StorageTarget>,
    node: Arc<NodeContext>,
    run_dir: RunDir,
    settings: Settings,
    inspector: Inspector,
    spare: Spare,
    tester: DependencyTester,
    replicas: ReplicaWatcher,
    comparer: Comparer,
    feeder: FeederLink,
    events: (Sender<TaskEvent>, Receiver<TaskEvent>),
    /// A task sees that its result is no longer wanted when its entry is dropped.
    running: BTreeMap<TaskId, Arc<()>>,
    announced: Vec<PlacedAddress>,
    logged_states: BTreeSet<String>,
    foreign_logins: ForeignLogins,
}

impl HoldReconciler {
    pub(super) fn new(file: PathBuf, config: Config, run_dir: RunDir) -> Result<HoldReconciler, String> {
        let holder = Holder::new(config.boot, run_dir.load(config.boot)?, now());
        // The services must be supervised even on a full `/run`.
        if let Err(error) = storage::start(run_dir.path(), holder.records().flat_map(HoldRecord::targets)) {
            log_line(format_args!("{error}"));
        }
        if let Err(error) = storage::udev::install_rule() {
            log_line(format_args!("udev may activate LVM or RAID when this node tests a volume: {error}"));
        }
        shutdown::prepare(run_dir.path().to_owned());

        let announcer =
            Announcer::start().map_err(|error| format!("cannot start to announce addresses: {error}"))?;
        let exchange = Arc::new(HolderExchange::new(config.boot, crate::node::hardware::machine_id()));
        let client = Client::start(&config, exchange.clone());
        let to_wake = exchange.clone();
        let config_file = std::path::absolute(&file).unwrap_or_else(|_| file.clone());
        let replicas = ReplicaWatcher::start(config_file, move || to_wake.wake());
        let to_wake = exchange.clone();
        let comparer = Comparer::start(move || to_wake.wake());
        let to_wake = exchange.clone();
        systemd::on_shutdown(move || to_wake.wake());
        let node = Arc::new(NodeContext::new(exchange, client, announcer, run_dir.path().to_owned()));
        node.set_held(holder.records().map(HoldRecord::footprint).collect());

        Ok(HoldReconciler {
            holder,
            feeder: FeederLink::new(run_dir.path(), config.boot),
            run_dir,
            settings: Settings::new(file, config),
            inspector: Inspector::new(&node),
            spare: Spare::default(),
            tester: DependencyTester::new(&node.probes),
            replicas,
            comparer,
            node,
            events: mpsc::channel(),
            running: BTreeMap::new(),
            announced: Vec::new(),
            logged_states: BTreeSet::new(),
            foreign_logins: ForeignLogins::default(),
        })
    }

    pub(super) fn run(mut self) -> ! {
        loop {
            let pause = self.run_round();
            self.node.exchange.wait(pause);
        }
    }

    /// Returns the time until the next round.
    fn run_round(&mut self) -> Duration {
        if self.settings.refresh(&self.node) {
            self.spare.check_again();
        }
        self.collect_events();

        let (order, confirmed_at) = self.node.exchange.confirmed_order();
        if order.as_ref().is_some_and(|it| self.foreign_logins.must_forget(&it.content)) {
            foreign_logins::restart_process();
        }
        self.spare.collect(order.as_ref());
        let allowed = self.settings.allowed();
        let forbidden = self.forbidden(allowed.as_deref());
        let instructions = Instructions {
            order: order.as_ref().map(|it| &it.content),
            watch: order.as_ref().and_then(|it| it.watch.as_ref()),
            watchdog: order.as_ref().and_then(|it| it.watchdog.as_ref()),
            confirmed_at,
            allowed_units: allowed.as_ref().map_or(&[], |it| &it.units),
            forbidden: &forbidden,
        };

        let scope = self.holder.scope(&instructions);
        let mut inspection = self.inspector.inspect(&self.node, &scope, instructions.order);
        // Read last: after a slow inspection, a lease that was read before it would seem to have ended.
        inspection.feeder = self.feeder.read(&self.node);

        let round = Round { now: now(), instructions, inspection: &inspection, lacks: self.spare.lacks() };
        let decision = self.holder.decide(&round);

        let pause = Duration::from_millis(decision.next_round.0.saturating_sub(now().0));
        self.carry_out(decision, order.as_ref());
        pause
    }

    /// The instances on the node that `[hold]` no longer allows, each with the reason.
    fn forbidden(&self, allowed: Option<&HoldConfig>) -> Vec<(InstanceId, String)> {
        let refusal = |held: &HoldRecord<StorageTarget>| {
            let why =
                admission::not_allowed(allowed, held.service(), held.has_tenant()).into_iter().next()?;
            Some((held.service().instance.clone(), why))
        };
        self.holder.records().filter_map(refusal).collect()
    }

    fn collect_events(&mut self) {
        for event in self.events.1.try_iter() {
            match event {
                TaskEvent::Progressed(task) => self.holder.note_progress(task),
                TaskEvent::Finished(task, result) => self.holder.finish(task, *result, now()),
            }
        }
    }

    fn carry_out(&mut self, decision: Decision<StorageTarget>, order: Option<&Arc<TaggedOrder>>) {
        let Decision { mut status, actions, announced, lines, feeder_task, delays_shutdown, .. } = decision;
        self.feeder.write(feeder_task, &self.node);

        lines.iter().for_each(|line| self.node.log_once(line));
        self.share_footprints();
        status.tested = self.tester.follow(&ordered_tests(order, &status));
        self.spare.add_warnings(&mut status.prepared);
        self.replicas.follow(order.map_or(&[], |it| &it.replicas), &mut status);
        status.compared = self.comparer.follow(order.map_or(&[], |it| &it.comparisons));
        status.config_fault = self.settings.fault();
        self.log_state(&status);
        self.running.retain(|task, _| self.holder.awaits(*task));

        if announced != self.announced {
            self.node.announcer.set(announced.clone());
            self.announced = announced;
        }

        if let Some(order) = order {
            // An order to wait need not repeat the tasks, which keep their results meanwhile.
            let tasks = order.content.reservations();
            if !tasks.is_empty() || !order.content.has_wait() {
                status.reservations = self.spare.follow_reservations(&self.node, tasks);
            }
            self.spare.keep_checking(&self.node, order, self.settings.allowed(), &status.strays);
        }

        let is_moving = delays_shutdown || order.is_some_and(|it| it.content.handovers().next().is_some());
        if let Err(error) = shutdown::note_move(self.run_dir.path(), is_moving) {
            self.node.log_once(&error);
        }

        // The record and the status name what an action may acquire before it starts.
        let record = self.holder.node_record();
        let saved = self.run_dir.save(&record).inspect_err(|error| self.node.log_once(error));
        let is_in_force = self.node.exchange.publish_under(order, status, &record);
        for (task, action) in actions {
            let result = match &saved {
                _ if !is_in_force => Ok(Outcome::NotStarted),
                Err(error) if action.needs_saved_record() => Err(ActionError::Node(error.clone())),
                Ok(()) | Err(_) => {
                    self.start(task, action, order);
                    continue;
                }
            };
            self.holder.finish(task, result, now());
            self.node.exchange.wake();
        }
    }

    /// Tells the other threads what each instance has. What the node lacks for others depends on which instances those are.
    fn share_footprints(&mut self) {
        let footprints = Vec::from_iter(self.holder.records().map(HoldRecord::footprint));
        let instances = Vec::from_iter(footprints.iter().map(|it| it.instance.clone()));
        let former = self.node.set_held(footprints);

        if former.iter().map(|it| &it.instance).ne(&instances) {
            self.spare.check_again();
        }
    }

    fn start(&mut self, task: TaskId, action: Action<StorageTarget>, order: Option<&Arc<TaggedOrder>>) {
        // An action that was started before it in this round may have failed at once, and made it unwanted.
        let Some(instance) = self.holder.instance_of(task).cloned() else { return };

        let (events, exchange) = (self.events.0.clone(), self.node.exchange.clone());
        let report = move |event| {
            if events.send(event).is_ok() {
                exchange.wake();
            }
        };

        let has_failed_stop =
            |unit| self.holder.record_of(&instance).is_some_and(|it| it.has_failed_stop(unit));
        let context = TaskContext {
            node: self.node.clone(),
            allowed: self.settings.allowed(),
            order: order.cloned(),
            follows_failed_stop: matches!(&action, Action::Start(unit) if has_failed_stop(unit)),
            is_wanted: Arc::downgrade(self.running.entry(task).or_default()),
            instance,
        };

        spawn("action", move || {
            let result = actions::perform(action, &context, || report(TaskEvent::Progressed(task)));
            report(TaskEvent::Finished(task, Box::new(result)));
        });
    }

    fn log_state(&mut self, status: &HolderStatus) {
        let describe = |holding: &Holding| {
            let reached = holding.reached.map(|it| format!(" ({it})")).unwrap_or_default();
            format!("{} in epoch {}{reached}: {}", holding.instance, holding.epoch.0, holding.state)
        };
        let states = BTreeSet::from_iter(status.holdings().map(describe));
        states.difference(&self.logged_states).for_each(|line| log_line(format_args!("{line}")));
        self.logged_states = states;

        let strays =
            status.strays.iter().flat_map(|(instance, it)| it.findings.iter().map(move |it| (instance, it)));
        for (instance, finding) in strays {
            self.node.log_once(&format!("this node does not hold {instance}, but {finding}"));
        }
        let warnings = status.holdings().flat_map(|it| it.warnings.iter().chain(&it.stale));
        warnings.chain(&status.stale).for_each(|line| self.node.log_once(line));

        for fault in status.holdings().flat_map(|it| &it.faults) {
            self.node.log_once(&format!("{} fails: {}", fault.dependency, fault.why));
        }
        for AddressReport { instance, address, role, .. } in &status.addresses {
            match role {
                AddressRole::Holder { claimed_by: Some(mac), .. } => {
                    self.node.log_once(&format!("{mac} claims {address}"));
                }
                AddressRole::Client { why: Some(why), .. } => {
                    self.node.log_once(&format!("asking {instance} at {address}: {why}"));
                }
                AddressRole::Holder { .. } | AddressRole::Client { .. } => {}
            }
        }
        for DependencyReport { instance, dependency, result, .. } in &status.tested {
            let result = result.text().unwrap_or("it works here");
            self.node.log_once(&format!("test of {dependency} for {instance}: {result}"));
        }
    }
}

/// A test of what the node still has would say nothing about a take-over.
fn ordered_tests(order: Option<&Arc<TaggedOrder>>, status: &HolderStatus) -> Vec<DependencyTest> {
    let tests = order.into_iter().flat_map(|it| it.content.tests());
    tests.filter(|it| status.holding_of(&it.service.instance).is_none()).cloned().collect()
}
