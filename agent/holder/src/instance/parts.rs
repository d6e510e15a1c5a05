//! Lists the mounts, addresses, units and checks of an instance that are not up.
//!
//! Each change of a report is a log entry. So the list changes together with the state and with each step of an addition, and by itself
//! only for a condition that lasts.

use super::HeldInstance;
use crate::inspection::{DependencyReading, Unknown};
use crate::record::{Additions, HoldStage};
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::has_lasted;
use crate::unit::Activity;
use vocabulary::{
    Address, Dependency, Holding, LIST_MAX, Milestone, Millis, PartCondition, PartStatus, ServiceMount,
    ServicePart, ServiceState, UnitName,
};

/// How long a condition must last to be worth a report of its own. Lower: each crash of a crash loop adds log entries.
const SETTLED_AFTER: Millis = Millis::secs(5);

/// A part's condition, and the reason for it.
type Condition = (PartCondition, Option<String>);

#[derive(Clone, Debug, Default)]
pub(super) struct PartsReport {
    reported: Vec<PartStatus>,
    beside: Option<Circumstances>,
    /// Conditions that differ from the reported ones, and since when they have been the same.
    unsettled: Option<(Millis, Vec<PartStatus>)>,
}

/// When any of this changes, the list is reported at once.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Circumstances {
    state: ServiceState,
    reached: Option<Milestone>,
    /// The leader moves no instance that lacks one, so it must not take them for being in place.
    additions: Additions,
    addition_error: Option<String>,
}

impl PartsReport {
    /// The list to report.
    fn update(&mut self, parts: Vec<PartStatus>, beside: Circumstances, now: Millis) -> Vec<PartStatus> {
        let beside = Some(beside);
        let since =
            self.unsettled.take().filter(|(_, it)| are_alike(it, &parts)).map_or(now, |(since, _)| since);

        if self.beside != beside {
            (self.reported, self.beside) = (parts, beside);
        } else if !are_alike(&self.reported, &parts) {
            match has_lasted(since, SETTLED_AFTER, now) {
                true => self.reported = parts,
                false => self.unsettled = Some((since, parts)),
            }
        }
        self.reported.clone()
    }
}

/// True if the lists differ at most in the wording of their reasons.
fn are_alike(a: &[PartStatus], b: &[PartStatus]) -> bool {
    let outline = |it: &PartStatus| (it.part.clone(), it.condition, it.why.is_some());
    a.iter().map(outline).eq(b.iter().map(outline))
}

fn unknown(unknown: Unknown<'_>) -> Condition {
    match unknown {
        Unknown::NotInspected => (PartCondition::Unknown, None),
        Unknown::Unreadable(why) => (PartCondition::Unknown, Some(why.to_owned())),
    }
}

/// A link stays when its device goes, and has no file system that would fail with it.
fn device_failure<'a>(link: &ServiceMount, round: &InstanceRound<'a>) -> Option<&'a str> {
    let volume = Dependency::Volume { volume: link.mount.volume.clone() };
    match &round.probed.dependencies.get(&volume)?.1 {
        DependencyReading::Fails { why, .. } => Some(why),
        DependencyReading::Works | DependencyReading::WritesHang { .. } | DependencyReading::Unknown(_) => {
            None
        }
    }
}

impl<Target: Clone> HeldInstance<Target> {
    /// The value of [`Holding::parts`].
    pub(super) fn report_parts(
        &mut self,
        holding: &Holding,
        round: &InstanceRound<'_>,
        tasks: &Tasks<Target>,
    ) -> Vec<PartStatus> {
        let beside = Circumstances {
            state: holding.state.clone(),
            reached: holding.reached,
            additions: self.record.additions.clone(),
            addition_error: self.addition_error().map(str::to_owned),
        };
        let parts = self.parts_not_up(round, tasks);
        self.parts.update(parts, beside, round.now)
    }

    fn parts_not_up(&self, round: &InstanceRound<'_>, tasks: &Tasks<Target>) -> Vec<PartStatus> {
        // Unlike the service that the node reconciles with, the ordered one keeps its parts during a release.
        let service = &self.record.ordered;

        let mounts = service
            .mounts
            .iter()
            .map(|it| (ServicePart::Mount { path: it.mount.path.clone() }, self.mount_condition(it, round)));
        let addresses = service
            .addresses
            .iter()
            .map(|it| (ServicePart::Address { address: it.address.ip }, self.address_condition(it, round)));
        let units = service
            .units
            .iter()
            .map(|it| (ServicePart::Unit { unit: it.clone() }, self.unit_condition(it, round, tasks)));
        let checks = service.checks.iter().map(|(unit, _)| {
            (ServicePart::Check { unit: unit.cloned() }, self.check_condition(unit, round.now))
        });

        let all = mounts.chain(addresses).chain(units).chain(checks);
        let not_up = all.filter(|(_, (condition, _))| *condition != PartCondition::Up);
        not_up
            .map(|(part, (condition, why))| PartStatus { part, condition, why })
            .take(2 * LIST_MAX)
            .collect()
    }

    fn is_giving_up(&self) -> bool {
        matches!(self.record.stage, HoldStage::Releasing | HoldStage::Fenced { .. })
    }

    /// The condition of a part that the holder has not set up yet, or has undone.
    fn not_set_up(&self) -> Condition {
        (if self.is_giving_up() { PartCondition::Stopped } else { PartCondition::Starting }, None)
    }

    /// The condition of a mount or an address that is not in place. `is_new` if the running service has never had it.
    fn missing(&self, is_new: bool) -> Condition {
        let error = match is_new {
            true => self.addition_error(),
            false => self.record.trouble.as_ref().and_then(ServiceState::trouble),
        };
        match error {
            Some(why) if self.record.stage == HoldStage::Holding => {
                (PartCondition::Failed, Some(why.to_owned()))
            }
            Some(_) | None => self.not_set_up(),
        }
    }

    fn mount_condition(&self, wanted: &ServiceMount, round: &InstanceRound<'_>) -> Condition {
        let path = &wanted.mount.path;
        let is_taken = self.record.volume(wanted).is_some();
        if !is_taken || self.record.additions.mounts.contains(path) {
            return self.missing(true);
        }

        let failure = match path.is_link() {
            true => device_failure(wanted, round),
            false => self.file_system_failure(round.probed, path),
        };
        match (self.is_mounted(round, wanted), failure) {
            (Err(why), _) => unknown(why),
            (Ok(false), _) => self.missing(false),
            (Ok(true), Some(why)) => (PartCondition::Failed, Some(why.to_owned())),
            (Ok(true), None) => (PartCondition::Up, None),
        }
    }

    fn address_condition(&self, wanted: &Address, round: &InstanceRound<'_>) -> Condition {
        let ip = wanted.address.ip;
        let is_taken = self.record.addresses.iter().any(|it| it.wanted == *wanted);
        if !is_taken || self.record.additions.addresses.contains(&ip) {
            return self.missing(true);
        }

        match round.inspection.address(ip) {
            Err(why) => unknown(why),
            Ok(None) => self.missing(false),
            Ok(Some(_)) => (PartCondition::Up, None),
        }
    }

    fn unit_condition(&self, unit: &UnitName, round: &InstanceRound<'_>, tasks: &Tasks<Target>) -> Condition {
        if !self.record.units.contains(unit) {
            return self.not_set_up();
        }

        let how = match self.supervisor.read_unit(unit, round, tasks).map(|it| it.activity) {
            Err(why) => return unknown(why),
            Ok(Activity::Active) => return (PartCondition::Up, None),
            // It still has its processes.
            Ok(Activity::Deactivating) if self.is_giving_up() => return (PartCondition::Up, None),
            Ok(_) if self.is_giving_up() => return self.not_set_up(),
            Ok(Activity::Activating) => return (PartCondition::Starting, None),
            Ok(Activity::Deactivating) => None,
            Ok(Activity::Down(how)) => Some(how),
        };
        let condition = self.record.lifecycle.condition_of_down_unit(unit);
        let has_failed = condition == PartCondition::Failed;
        (condition, if has_failed { how } else { None })
    }

    fn check_condition(&self, unit: Option<&UnitName>, now: Millis) -> Condition {
        if self.is_giving_up() {
            return self.not_set_up();
        }
        if let Some(why) = self.supervisor.checks.why_unknown(unit, now) {
            return (PartCondition::Unknown, Some(why.to_owned()));
        }

        // What a check answered while its units ran says nothing once the holder has stopped them.
        if self.record.service.units.iter().any(|it| self.revoked.contains(it)) {
            return self.not_set_up();
        }
        let (condition, why) = self.record.lifecycle.check_condition(unit);
        (condition, why.map(str::to_owned))
    }
}
