//! One instance in one epoch on this node: accepts its service definition, and reconciles the node with it.
//!
//! Every step compares before it acts, so taking over, adopting, repairing and changing share the same code. Releasing is reconciling
//! with an empty service.

pub(crate) mod addresses;
mod fencing;
pub(crate) mod lifecycle;
pub(crate) mod units;
pub(crate) mod volumes;

use super::exchange::TaggedOrder;
use super::network::{PlacedAddress, ProbeError};
use super::reconciler::{NodeContext, TICK};
use super::record::{HoldRecord, HoldStage, without_parts, without_reservation_keys};
use super::system::mounts::{self, MountState, MountTable};
use super::system::systemd;
use super::system::unit_files;
use super::task::Task;
use super::{admission, log_line, now, units_and_check};
use fencing::VolumeWatch;
use lifecycle::Lifecycle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use units::BackgroundTasks;
use vocabulary::{
    HolderStatus, Milestone, MountPath, Owners, Service, ServiceAssignment, ServiceMount, ServiceState,
    Supervision,
};

/// The pause after a step has failed; it doubles each time. Higher: a take-over waits longer after a short fault.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(5);

pub(super) struct HeldInstance {
    pub(super) record: HoldRecord,
    /// The leader's order to run this instance. `None` if the current order is a different one.
    pub(super) order: Option<Arc<TaggedOrder>>,
    pub(super) probe: Option<Task<Result<(), ProbeError>>>,
    /// This round's probe found another machine on one of the addresses.
    is_vetoed: bool,
    volume_watches: BTreeMap<MountPath, VolumeWatch>,
    pub(super) announced: Vec<PlacedAddress>,
    pub(super) watch: BackgroundTasks,
    /// When the node's mounts and addresses are next compared with the service's.
    due: Instant,
    /// The number of consecutive failures to reconcile the mounts and addresses.
    failures: u32,
    /// True once the volumes are mounted and the units have their start permits.
    may_run: bool,
    /// The file system failure that requires unmounting the volumes before the units restart.
    failed_mount: Option<String>,
    logged: String,
}

impl HeldInstance {
    pub(super) fn new(record: HoldRecord) -> HeldInstance {
        HeldInstance {
            record,
            order: None,
            probe: None,
            is_vetoed: false,
            volume_watches: BTreeMap::new(),
            announced: vec![],
            watch: BackgroundTasks::default(),
            due: Instant::now(),
            failures: 0,
            may_run: false,
            failed_mount: None,
            logged: String::new(),
        }
    }

    fn status(&self) -> HolderStatus {
        let mut holding = self.record.holding();
        holding.warnings.extend(self.volume_watches.values().flat_map(VolumeWatch::warnings).cloned());
        let is_unreserved = |it: &&ServiceMount| {
            self.volume_watches.get(&it.mount.path).is_some_and(VolumeWatch::is_unreserved)
        };
        holding.unreserved = self
            .record
            .service
            .mounts
            .iter()
            .filter(is_unreserved)
            .map(|it| it.mount.volume.clone())
            .collect();
        for reading in systemd::read(&self.record.ordered.units).unwrap_or_default().into_values() {
            if let holder::LastStop::Failed(unit) = reading.last_stop {
                holding.failed_stops.insert(unit);
            }
        }
        HolderStatus { holding: Some(holding), ..HolderStatus::default() }
    }

    /// Publishes the status and saves the record.
    pub(super) fn commit(&mut self, node: &NodeContext) -> Result<(), String> {
        node.exchange.publish(self.status());
        let HoldRecord { service, epoch, reached, .. } = &self.record;
        let reached = reached.map(|it| format!(" ({it})")).unwrap_or_default();
        let line = format!("{} in epoch {}{reached}: {}", service.instance, epoch.0, self.record.state());
        if line != self.logged {
            log_line(format_args!("{line}"));
            self.logged = line;
        }
        node.run_dir.save(&self.record)
    }

    /// Accepts the assigned service, or records the refusal. Returns false if the leader has replaced its order meanwhile.
    pub(super) fn accept(
        &mut self,
        node: &NodeContext,
        order: &Arc<TaggedOrder>,
        assignment: &ServiceAssignment,
    ) -> bool {
        let ordered = Service { owners: Owners::default(), ..assignment.service.clone() };
        self.record.supervision = assignment.supervision;
        if matches!(self.record.stage, HoldStage::Taking | HoldStage::Holding)
            && without_reservation_keys(&ordered) == without_reservation_keys(&self.record.service)
        {
            (self.record.service, self.record.ordered, self.record.refusal) =
                (ordered.clone(), ordered, None);
            return true;
        }
        if let HoldStage::Fenced { at } = self.record.stage {
            let HoldRecord { volumes, addresses, units, .. } = &self.record;
            let has_given_up = volumes.is_empty() && addresses.is_empty() && units.is_empty();
            if !has_given_up || !node.exchange.is_confirmed_since(order, at) {
                return true;
            }
        }
        let units = self.admit(node, &ordered);
        // Report the volumes and addresses to the leader before acquiring any of them.
        let mut status = self.status();
        if let (Some(holding), Ok(_)) = (&mut status.holding, &units) {
            holding.volumes.extend(ordered.mounts.iter().map(|it| it.volume()));
            holding.addresses.extend(ordered.addresses.iter().map(|it| it.address.ip));
            holding.state = ServiceState::Starting { trouble: None };
        }
        if units.is_ok() && !node.exchange.publish_under(order, status) {
            return false;
        }
        self.record.ordered = ordered;
        match units {
            Ok(()) => self.change_to_ordered(),
            Err(refusal) => self.record.refusal = Some(refusal),
        }
        true
    }

    fn admit(&self, node: &NodeContext, service: &Service) -> Result<(), String> {
        let refuse = |refusals: Vec<String>| refusals.into_iter().next().map_or(Ok(()), Err);
        refuse(admission::not_allowed(node.allowed.as_ref(), service))?;
        node.guards.clone()?;
        refuse(admission::unusable(service)?)
    }

    fn change_to_ordered(&mut self) {
        let record = &mut self.record;
        if record.stage == HoldStage::Releasing {
            record.lifecycle = Lifecycle::new(now());
        }
        if matches!(record.stage, HoldStage::Fenced { .. }) {
            (record.lifecycle, record.reached) = (Lifecycle::new(now()), None);
        }
        if record.ordered.check != record.service.check {
            record.lifecycle.forget_check();
        }
        record.service = record.ordered.clone();
        // Put units that are no longer wanted last, so that they are stopped first.
        let wanted = Vec::from_iter(units_and_check(&record.service).cloned());
        record.units.retain(|it| !wanted.contains(it));
        record.units.splice(0..0, wanted);
        (record.stage, record.refusal) = (HoldStage::Taking, None);
        record.trouble = Some(ServiceState::Starting { trouble: None });
        (self.due, self.failures, self.watch.check) = (Instant::now(), 0, None);
    }

    /// Returns the reason if `[hold]` no longer allows the current service.
    pub(super) fn forbidden(&self, node: &NodeContext) -> Option<String> {
        admission::not_allowed(node.allowed.as_ref(), &self.record.service).into_iter().next()
    }

    /// The restart limits. `None` means observe only.
    pub(super) fn limits(&self, node: &NodeContext) -> Option<Supervision> {
        self.record.supervision.filter(|_| self.forbidden(node).is_none())
    }

    pub(super) fn is_ordered(&self, node: &NodeContext) -> bool {
        self.order.as_ref().is_some_and(|order| node.exchange.is_confirmed(order))
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.record.stage == HoldStage::Holding
    }

    /// Checks that the holder may acquire a resource. Called before each step that does so.
    pub(super) fn may_take(&self, node: &NodeContext) -> Result<(), String> {
        match self.forbidden(node) {
            Some(reason) => Err(reason),
            None if self.is_repairing() || self.is_ordered(node) => Ok(()),
            None => Err("waiting for an order from the leader; see `hactl status`".to_owned()),
        }
    }

    pub(super) fn may_repair(&self, node: &NodeContext, reason: &str) -> Result<(), String> {
        match (self.forbidden(node), self.record.supervision) {
            (Some(forbidden), _) => Err(format!("{reason}, and {forbidden}")),
            (None, None) => Err(format!("{reason}; it is put back when the maintenance ends")),
            (None, Some(_)) if systemd::is_shutting_down()? => Err("the system is shutting down".to_owned()),
            (None, Some(_)) => Ok(()),
        }
    }

    /// Runs one reconciliation round. Returns the time until the next.
    pub(super) fn hold(&mut self, node: &NodeContext) -> Duration {
        let (mut pause, watch_pause) = (TICK, self.watch_volumes(node));
        if self.record.stage != HoldStage::Refused && Instant::now() >= self.due {
            let order = node.exchange.order();
            let is_fenced = matches!(self.record.stage, HoldStage::Fenced { .. });
            let result = if is_fenced { self.give_up_fenced(node) } else { self.take(node) };
            self.probe = None;
            self.record.is_address_taken =
                std::mem::take(&mut self.is_vetoed) && self.record.reached < Some(Milestone::AddressesAdded);
            match result {
                Ok(()) => (self.record.trouble, self.failures, self.due) = (None, 0, Instant::now() + TICK),
                // The leader's order has changed, so start the next round at once.
                Err(_) if node.exchange.order() != order => return Duration::ZERO,
                Err(_) if systemd::is_shutting_down() == Ok(true) => {
                    (self.may_run, self.due) = (false, Instant::now() + TICK);
                }
                Err(reason) => self.fail(node, reason),
            }
        }
        if self.may_run {
            pause = self.supervise(node).unwrap_or_else(|error| {
                node.log_error(&error);
                TICK
            });
        }
        if let Err(error) = self.commit(node) {
            node.log_error(&error);
        }
        match self.record.stage {
            HoldStage::Refused => pause,
            HoldStage::Taking | HoldStage::Holding | HoldStage::Releasing | HoldStage::Fenced { .. } => {
                pause.min(watch_pause).min(self.due.saturating_duration_since(Instant::now()))
            }
        }
    }

    fn fail(&mut self, node: &NodeContext, reason: String) {
        // A fenced node gives up its addresses within seconds, and the service is down until the next probe.
        let pause_max = if self.record.is_address_taken { TICK / 2 } else { RETRY_MAX };
        self.due = Instant::now() + RETRY_MIN.saturating_mul(1 << self.failures.min(16)).min(pause_max);
        self.failures = self.failures.saturating_add(1);
        let was_failed = matches!(self.record.trouble, Some(ServiceState::Failed { .. }));
        let is_within_budget =
            self.limits(node).is_some_and(|it| !was_failed && self.failures <= it.restarts_max);
        self.record.trouble = Some(match self.record.stage {
            HoldStage::Holding if is_within_budget => ServiceState::Restarting { why: reason },
            HoldStage::Holding => ServiceState::Failed { why: reason },
            HoldStage::Refused | HoldStage::Taking => ServiceState::Starting { trouble: Some(reason) },
            HoldStage::Releasing | HoldStage::Fenced { .. } => {
                ServiceState::Stopping { trouble: Some(reason) }
            }
        });
    }

    /// Probes the mounts. If a file system has failed, the next round checks and remounts the volumes.
    pub(super) fn probe_mounts(&mut self, node: &NodeContext) {
        self.failed_mount = self.find_failed_mount(node);
        if let Some(reason) = &self.failed_mount {
            log_line(format_args!("{reason}; mounting it again"));
            (self.may_run, self.due) = (false, Instant::now());
        }
    }

    /// Sets up everything except starting the units.
    fn take(&mut self, node: &NodeContext) -> Result<(), String> {
        self.may_run = false;
        let paths = self.record.service.mounts.iter().map(|it| &it.mount.path);
        self.record.warnings =
            paths.filter_map(mounts::mounted_at_boot).chain(self.forbidden(node)).collect();
        self.record.warnings.extend(admission::warnings(&self.record.service)?);
        self.record.warnings.extend(node.announcer.failures());
        self.drop_surplus(node)?;
        // Once a service has run, an address error must not stop its supervision.
        let has_run = self.record.reached >= Some(Milestone::AddressesAdded);
        let unless_it_has_run = |result: &Result<(), String>| if has_run { Ok(()) } else { result.clone() };
        let probing = self.start_probe(node);
        unless_it_has_run(&probing)?;
        // Probe the mounts again: an operator may have remounted the failed file system, or a restarted holder process may have forgotten
        // the failure. During maintenance, keep a known failure, or the units would start while the operator is working.
        let stays = self.failed_mount.is_some() && self.record.supervision.is_none();
        if self.is_repairing() && self.record.trouble.is_some() && !stays {
            self.failed_mount = self.find_failed_mount(node);
        }
        if let Some(reason) = self.failed_mount.clone() {
            self.may_repair(node, &reason)?;
            self.stop_all_units(node)?;
            self.unmount_volumes(node).map_err(|error| format!("{reason}; {error}"))?;
            self.failed_mount = None;
        }
        let missing = self.connect_volumes(node)?;
        if !missing.is_empty() {
            if !has_run {
                self.check_for_duplicate()?;
            }
            missing.iter().try_for_each(|wanted| self.reserve(node, wanted))?;
            // Stop the units first: a running unit would write into the empty mount point.
            self.stop_all_units(node)?;
        }
        unit_files::ensure_runtime(node.run_dir.path(), &self.record.service)?;
        missing.iter().try_for_each(|wanted| self.mount(node, wanted))?;
        self.record.service.mounts.clone().iter().try_for_each(|wanted| self.permit_mount(node, wanted))?;
        if self.record.reached.is_none() {
            self.record.reach(Milestone::Mounted);
            self.commit(node)?;
        }
        let added = probing.and(self.add_addresses(node));
        unless_it_has_run(&added)?;
        if !has_run {
            self.may_take(node)?;
        }
        self.record.reach(Milestone::AddressesAdded);
        node.run_dir.set_epoch(Some(self.record.epoch))?;
        self.record.units.iter().try_for_each(|unit| node.run_dir.permit(unit.as_str()))?;
        self.may_run = true;
        added.map(|()| self.record.stage = HoldStage::Holding)
    }

    fn drop_surplus(&mut self, node: &NodeContext) -> Result<(), String> {
        self.drop_surplus_units(node)?;
        if self.record.stage == HoldStage::Releasing {
            node.run_dir.set_epoch(None)?;
        }
        self.drop_surplus_addresses(node)?;
        self.drop_surplus_volumes(node)
    }

    /// Gives up all of the instance's resources, or returns the time until the next attempt. `moving` is the service that another node takes
    /// over once this node reports the release.
    pub(super) fn release(&mut self, node: &NodeContext, moving: Option<&Service>) -> Result<(), Duration> {
        if self.record.stage != HoldStage::Releasing {
            self.record.service = without_parts(&self.record.service);
            self.volume_watches.clear();
            (self.record.stage, self.record.trouble) = (HoldStage::Releasing, None);
            (self.failures, self.may_run) = (0, false);
        }
        let result = self
            .commit(node)
            .and_then(|()| self.drop_surplus(node))
            .and_then(|()| moving.map_or(Ok(()), verify_gone))
            .and_then(|()| node.run_dir.clear());
        let Err(reason) = result else {
            log_line(format_args!(
                "{} in epoch {}: stopped, volumes and addresses freed",
                self.record.service.instance, self.record.epoch.0
            ));
            return Ok(());
        };
        self.fail(node, reason);
        if let Err(error) = self.commit(node) {
            node.log_error(&error);
        }
        Err(self.due.saturating_duration_since(Instant::now()).min(TICK))
    }
}

/// Checks that no unit, mount or address of the service is left. These may exist without a record if they were set up manually or the record
/// was deleted.
pub(super) fn verify_gone(service: &Service) -> Result<(), String> {
    let Service { units, mounts, addresses, .. } = service;
    let (table, present) = (MountTable::read()?, addresses::present()?);
    let units = systemd::read(units)?;
    let failed = units.values().filter_map(|it| match &it.last_stop {
        holder::LastStop::Failed(unit) => Some(format!("the stop of {unit} has failed")),
        holder::LastStop::Clean | holder::LastStop::NotShown => None,
    });
    let units = units.values().flat_map(|it| &it.in_use).map(|it| format!("{it} still runs")).chain(failed);
    let paths = mounts.iter().map(|it| &it.mount.path).filter(|it| table.at(it, None) != MountState::Nothing);
    let addresses = addresses.iter().map(|it| it.address).filter(|it| present.contains(&it.ip));
    let mut left = units
        .chain(paths.map(|path| format!("{path} is still mounted")))
        .chain(addresses.map(|address| format!("address {address} is still there")));
    left.next()
        .map_or(Ok(()), |what| Err(format!("{what}, and the holder has no record of it; undo it yourself")))
}
