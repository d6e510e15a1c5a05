//! Follows the leader's order for each instance, and reports what the node shows.

mod findings;
mod neighbours;
mod work;

pub use neighbours::{describe_overlap, overlap};

use crate::action::{Action, ActionResult};
use crate::inspection::{ClientProbe, Device, Scope};
use crate::instance::HeldInstance;
use crate::reachability::{ClientWatch, client_probes};
use crate::record::{HoldRecord, NodeRecord, PlacedAddress, units_and_check};
use crate::round::{Instructions, Round};
use crate::tasks::{TaskId, Tasks};
use crate::time::{TICK, after, has_lasted};
use findings::first_unread_device;
use neighbours::Neighbours;
use node_lease::{FeederTask, Requester};
use std::collections::BTreeMap;
use vocabulary::{
    AddressReport, BootId, HolderStatus, HolderVersion, Holding, InstanceId, LIST_MAX, LogIndex, Millis,
    ServiceMount, Strays,
};
use work::{InstanceWork, NodeTerms};

/// Interval between the rounds of a node that holds nothing. Higher: a stray is noticed later. Lower: more processor time on every spare.
const IDLE_TICK: Millis = Millis::secs(2);
/// Interval between rounds while the holder waits for a new observation of the devices.
const DEVICES_TICK: Millis = Millis(5);

/// Interval between rounds in the first [`TICK`] of the wait for a lease. Higher: each take-over begins later.
const LEASE_TICK: Millis = Millis(20);
/// How long a node with a lease waits for the order to move in a shutdown, before it lets go by itself. Otherwise its watchdog would reset
/// it once its programs have stopped. The shutdown waits a little longer than this (`agent/src/hold/reconciler/shutdown.rs`).
const SHUTDOWN_ORDER_MAX: Millis = Millis::secs(4);

/// The state of a node's holder process. Only the records outlive the process.
#[derive(Clone, Debug)]
pub struct Holder<Target> {
    boot: BootId,
    /// Those that the node has, is to take, or is to hand over.
    instances: BTreeMap<InstanceId, Box<InstanceWork<Target>>>,
    /// Those that have a record.
    oldest_first: Vec<InstanceId>,
    /// Numbers the queues of tasks, so that no two tasks of a process have the same id.
    queue_count: u64,
    /// Older observations of the devices say nothing: the holder has since freed a device, or has been asked for a new inspection.
    devices_after: Millis,
    /// The handovers' tokens and the watch list's revision that `devices_after` allows for.
    asked_for: (Vec<LogIndex>, Option<LogIndex>),
    strays: BTreeMap<InstanceId, Strays>,
    clients: ClientWatch,
    inspected: LogIndex,
    /// The last round in which every unit, address and mount point could be read, but for those that make only one instance stale.
    complete_at: Millis,
    lease: Requester,
    shutting_down_since: Option<Millis>,
}

#[derive(Clone, Debug)]
pub struct Decision<Target> {
    /// Without `reservations` and `tested`, which are the executor's.
    pub status: HolderStatus,
    /// To be started after the record is saved and the status is published, and only if the order is still the round's.
    pub actions: Vec<(TaskId, Action<Target>)>,
    /// The addresses to announce to the neighbours.
    pub announced: Vec<PlacedAddress>,
    /// For the process that feeds the watchdog. `None` if its last task stands.
    pub feeder_task: Option<FeederTask>,
    /// The node lets go in a shutdown, which must wait for that.
    pub delays_shutdown: bool,
    /// When the next round is due, unless an action ends or the order changes.
    pub next_round: Millis,
    /// Lines for the journal.
    pub lines: Vec<String>,
}

impl<Target: Clone> Holder<Target> {
    /// `saved` is what an earlier process of this boot has saved.
    pub fn new(boot: BootId, saved: NodeRecord<Target>, now: Millis) -> Self {
        let mut holder = Holder {
            boot,
            instances: BTreeMap::new(),
            oldest_first: Vec::new(),
            queue_count: 0,
            devices_after: Millis(0),
            asked_for: (vec![], None),
            strays: BTreeMap::new(),
            clients: ClientWatch::default(),
            inspected: LogIndex::default(),
            complete_at: now,
            lease: Requester::default(),
            shutting_down_since: None,
        };

        for record in saved.instances {
            let name = record.service.instance.clone();
            let work = holder.new_work(Some(record), now);
            holder.put_back(name, work);
        }
        holder
    }

    fn new_work(&mut self, record: Option<HoldRecord<Target>>, now: Millis) -> Box<InstanceWork<Target>> {
        self.queue_count += 1;
        Box::new(InstanceWork::new(self.boot, record, Tasks::new(self.queue_count), now))
    }

    fn put_back(&mut self, name: InstanceId, work: Box<InstanceWork<Target>>) {
        if work.held.is_none() {
            self.oldest_first.retain(|it| *it != name);
        } else if !self.oldest_first.contains(&name) {
            self.oldest_first.push(name.clone());
        }
        self.instances.insert(name, work);
    }

    /// Oldest first.
    fn held(&self) -> impl Iterator<Item = &HeldInstance<Target>> {
        self.oldest_first.iter().filter_map(|name| self.instances.get(name)?.held.as_ref())
    }

    /// One for each instance of which the node has anything, oldest first.
    pub fn records(&self) -> impl Iterator<Item = &HoldRecord<Target>> {
        self.held().map(|it| &it.record)
    }

    pub fn record_of(&self, instance: &InstanceId) -> Option<&HoldRecord<Target>> {
        self.instances.get(instance)?.record()
    }

    /// What the executor saves.
    pub fn node_record(&self) -> NodeRecord<Target> {
        NodeRecord { instances: self.records().cloned().collect() }
    }

    /// The instance that the task is for. `None` once it has ended, or its result is no longer wanted.
    pub fn instance_of(&self, task: TaskId) -> Option<&InstanceId> {
        self.instances.iter().find(|(_, work)| work.tasks.contains(task)).map(|(name, _)| name)
    }

    /// False once the task has ended, or its result is no longer wanted.
    pub fn awaits(&self, task: TaskId) -> bool {
        self.instance_of(task).is_some()
    }

    pub fn note_progress(&mut self, task: TaskId) {
        self.instances.values_mut().for_each(|work| work.tasks.note_progress(task));
    }

    /// Takes the result of an action. Must be called once for each action of a [`Decision`].
    pub fn finish(&mut self, task: TaskId, result: ActionResult<Target>, now: Millis) {
        let Some(work) = self.instances.values_mut().find(|it| it.tasks.contains(task)) else { return };

        let frees_device = work.finish(task, result, now);
        if frees_device {
            self.devices_after = now;
        }
    }

    /// What the next round's inspection must cover.
    pub fn scope(&self, instructions: &Instructions<'_>) -> Scope {
        let clients = self.client_probes(instructions);
        let mut scope = Scope { devices_after: self.devices_after, clients, ..Scope::default() };

        let handed_over = || instructions.handovers().map(|it| &it.service);
        scope.units.extend(handed_over().flat_map(|it| &it.units).cloned());
        for service in instructions.watched().chain(handed_over()) {
            let allowed = service.units.iter().filter(|it| instructions.allowed_units.contains(it));
            scope.units.extend(allowed.cloned());
            scope.addresses.extend(service.addresses.iter().map(|it| it.address.ip));
            for mount in &service.mounts {
                scope.paths.insert(mount.mount.path.clone(), None);
                scope.devices.insert(Device::of(mount), mount.clone());
            }
        }

        // The round that accepts a service goes on to its first step.
        let admitted = self.instances.values().filter_map(|it| it.admitted());
        for service in admitted.chain(self.records().map(|it| &it.service)) {
            scope.units.extend(units_and_check(service).cloned());
            scope.addresses.extend(service.addresses.iter().map(|it| it.address.ip));
            scope.paths.extend(service.mounts.iter().map(|it| (it.mount.path.clone(), None)));
        }

        let assigned = instructions.assignments().flat_map(|it| &it.service.mounts);
        let held = self.records().flat_map(HoldRecord::mounts);
        scope.own_mounts = assigned.chain(held).cloned().collect();
        for volume in scope.own_mounts.iter().map(ServiceMount::volume) {
            scope.devices.retain(|device, _| device.volume != volume);
        }

        for instance in self.held() {
            let record = &instance.record;
            scope.has_instance = true;
            scope.probes.insert(record.service.instance.clone(), instance.probes());
            scope.units.extend(record.units.iter().chain(record.failed_stops.keys()).cloned());
            scope.addresses.extend(record.all_addresses().map(|it| it.address.ip));
            scope.placed.extend(record.addresses.iter().map(|it| it.placed.clone()));
            scope.paths.extend(record.volumes.iter().map(|it| (it.path().clone(), it.connection.clone())));
        }
        scope
    }

    /// The node cannot ask from outside what it has itself.
    fn client_probes(&self, instructions: &Instructions<'_>) -> Vec<ClientProbe> {
        client_probes(instructions.prepared().iter().filter(|it| self.record_of(&it.instance).is_none()))
    }

    /// Runs one round.
    pub fn decide(&mut self, round: &Round<'_>) -> Decision<Target> {
        let Round { now, instructions, .. } = *round;
        let tokens = instructions.handovers().map(|it| it.token).collect();
        let asked_for = (tokens, instructions.watch.map(|it| it.revision));
        if self.asked_for != asked_for {
            (self.asked_for, self.devices_after) = (asked_for, now);
        }
        if round.inspection.is_shutting_down {
            self.shutting_down_since.get_or_insert(now);
        }

        let releases = self.follow_order(round);
        let (lease, holds) = (round.lease(), !self.oldest_first.is_empty());
        let has_assignment = instructions.assignments().next().is_some();
        let is_to_take = has_assignment && round.is_confirmed() && !self.leaves_for_shutdown(round);
        let feeder_task = self.lease.task(&lease, holds, is_to_take);

        let awaits_devices = self.watch_for_strays(round);
        let staleness = self.staleness(round);
        let mut status = HolderStatus {
            version: Some(HolderVersion::CURRENT),
            prepared: self.readiness(round),
            addresses: self.address_reports(round),
            strays: self.strays.clone(),
            inspected: Some(self.inspected),
            stale: staleness.of_node,
            is_shutting_down: self.shutting_down_since.is_some(),
            watchdog: self.lease.report(&lease, holds).map(Box::new),
            ..HolderStatus::default()
        };
        status.set_holdings(self.holdings(round, staleness.of_instances));
        status.set_releases(releases);
        status.set_signed_assignments(self.records().filter_map(|it| it.signed.clone()));

        let actions = self.instances.values_mut().flat_map(|it| it.tasks.take_new()).collect();
        let lines = self.instances.values_mut().flat_map(|it| std::mem::take(&mut it.lines)).collect();
        self.instances.retain(|_, work| !work.is_over());

        Decision {
            status,
            actions,
            announced: self.held().flat_map(|it| it.announced(round.inspection)).collect(),
            feeder_task,
            delays_shutdown: holds && self.leaves_for_shutdown(round),
            next_round: self.next_round(round, awaits_devices),
            lines,
        }
    }

    /// Runs the round of each instance. Returns the tokens of the handovers that are complete.
    fn follow_order(&mut self, round: &Round<'_>) -> Vec<LogIndex> {
        let instructions = &round.instructions;
        let terms = NodeTerms {
            may_take: self.lease.may_take(&round.lease()),
            leaves_for_shutdown: self.leaves_for_shutdown(round),
        };

        // The assigned instances come last, so that they find free what the others release in this round.
        let assigned = Vec::from_iter(instructions.assignments().map(|it| &it.service.instance));
        let handed_over = instructions.handovers().map(|it| &it.service.instance);
        let mut names = Vec::from_iter(self.instances.keys().filter(|it| !assigned.contains(it)).cloned());
        names.extend(handed_over.filter(|it| !self.instances.contains_key(it)).chain(assigned).cloned());

        let mut releases = Vec::new();
        for name in names {
            let mut work = self.instances.remove(&name).unwrap_or_else(|| self.new_work(None, round.now));
            let neighbours = Neighbours { instances: &self.instances, order: instructions.order };

            releases.extend(work.follow_order(&round.of(&name), terms, &neighbours));
            self.put_back(name, work);
        }
        releases.sort();
        releases
    }

    fn next_round(&self, round: &Round<'_>, awaits_devices: bool) -> Millis {
        let (now, lease) = (round.now, round.lease());
        let usual = self.held().map(|it| it.next_round(now)).min().unwrap_or(after(now, IDLE_TICK));

        let has_just_begun = |since: &Millis| !has_lasted(*since, TICK, now);
        let for_devices =
            (awaits_devices && has_just_begun(&self.devices_after)).then(|| after(now, DEVICES_TICK));
        let for_lease = self.lease.waits_since(&lease).filter(has_just_begun).map(|_| after(now, LEASE_TICK));
        let lease_end = lease.lease().map(|it| it.until);
        let aborts = self.held().filter_map(|it| it.abort_at(&lease));
        let shutdown = self.shutting_down_since.map(|it| after(it, SHUTDOWN_ORDER_MAX));

        let sooner = [for_devices, for_lease, lease_end, shutdown].into_iter().flatten().chain(aborts);
        sooner.filter(|at| *at > now).fold(usual, Millis::min)
    }

    fn leaves_for_shutdown(&self, round: &Round<'_>) -> bool {
        let lease = round.lease();
        let needs_lease = lease.lease().is_some() || lease.order.is_some_and(|it| it.terms.is_some());
        needs_lease
            && self.shutting_down_since.is_some_and(|it| has_lasted(it, SHUTDOWN_ORDER_MAX, round.now))
    }

    /// Oldest first.
    fn holdings(&mut self, round: &Round<'_>, mut stale: BTreeMap<InstanceId, String>) -> Vec<Holding> {
        let unread_device = first_unread_device(round);

        let holding_of = |name: &InstanceId| {
            let work = self.instances.get_mut(name)?;
            let mut holding = work.held.as_mut()?.holding(&round.of(name), &work.tasks);
            holding.warnings.extend(unread_device.clone());
            holding.stale = stale.remove(name);
            Some(holding)
        };
        self.oldest_first.iter().filter_map(holding_of).collect()
    }

    /// Those of the node's own addresses come first, in case the list is cut.
    fn address_reports(&mut self, round: &Round<'_>) -> Vec<AddressReport> {
        let mut reports = Vec::new();
        for (name, work) in &mut self.instances {
            reports.extend(work.held.iter_mut().flat_map(|it| it.address_reports(&round.of(name))));
        }

        let probes = self.client_probes(&round.instructions);
        reports.extend(self.clients.observe(&probes, round.inspection, round.now));
        reports.truncate(LIST_MAX);
        reports
    }
}
