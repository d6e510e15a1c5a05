//! How far a holder's last report can be relied on, and what it says about a take-over or a stop.

use crate::model::command::status_at_level_4;
use crate::model::{Cause, Phase, Plan};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use std::collections::BTreeSet;
use vocabulary::{HolderStatus, LevelRule, NodeId, Obstacle, Owners, ServiceState, Wall};

/// Why a node cannot run an instance that [needs a newer holder](vocabulary::Instance::needs_newer_holder).
pub(crate) const OLD_HOLDER: &str =
    "its ha-agent is too old for DRBD, LVM, volumes without a mount and `addresses_after`; upgrade it";

impl NodeRecord {
    /// Why the holder process cannot inspect its node, if it has said so.
    pub(crate) fn stale_reason(&self) -> Option<&str> {
        self.holder.as_ref()?.status.stale.as_deref()
    }

    /// Why the holder's last report may no longer be true.
    pub(crate) fn holder_fault(&self) -> Option<String> {
        if self.has_silent_holder() {
            return Some("its holder is silent".to_owned());
        }
        self.stale_reason().map(|why| format!("its holder cannot inspect the node: {why}"))
    }

    /// Like `stale_reason`, but also if the holder cannot inspect this instance alone.
    pub(crate) fn stale_reason_for(&self, record: &InstanceRecord) -> Option<&str> {
        self.stale_reason().or_else(|| self.holding_for(record)?.stale.as_deref())
    }

    /// Why the holder's last report of this instance may no longer be true.
    pub(crate) fn holder_fault_for(&self, record: &InstanceRecord) -> Option<String> {
        let of_instance =
            || Some(format!("its holder cannot inspect the service: {}", self.stale_reason_for(record)?));
        self.holder_fault().or_else(of_instance)
    }

    /// True if a holder process has reported, and is neither silent nor stale.
    pub(crate) fn has_current_report(&self) -> bool {
        self.holder.is_some() && self.holder_fault().is_none()
    }

    /// True while the holder process waits for a file system check. It knows of that even if it cannot inspect its node.
    pub(crate) fn is_checking_file_system(&self, record: &InstanceRecord) -> bool {
        let obstacle = self.holding_for(record).and_then(|it| it.obstacle);
        obstacle == Some(Obstacle::FileSystemCheck) && !self.has_silent_holder()
    }

    /// When the holder process began to stop the instance, if it is doing so.
    pub(crate) fn stopping_since(&self, record: &InstanceRecord) -> Option<Wall> {
        let is_stopping = matches!(self.holding_for(record)?.state, ServiceState::Stopping { .. });
        if is_stopping { self.holding_since(record) } else { None }
    }

    /// What uses a part of the instance apart from the holder process, and the command that ends that.
    pub(crate) fn other_user(&self, record: &InstanceRecord) -> Option<&str> {
        self.holding_for(record).filter(|it| it.obstacle == Some(Obstacle::InUse))?.state.trouble()
    }

    /// Names the units whose last stop failed, if there are any.
    pub(crate) fn failed_stop(&self, record: &InstanceRecord) -> Option<String> {
        Some(format!("the last stop of {} failed", self.failed_units(record)?.join(", ")))
    }

    /// Like `failed_stop`, with the next step.
    pub(crate) fn failed_stop_with_remedy(&self, record: &InstanceRecord) -> Option<String> {
        let (failure, units) = (self.failed_stop(record)?, self.failed_units(record)?.join(" "));
        let node = &self.node.name;
        Some(format!(
            "{failure}; on {node}, end what is left of it, then run `systemctl reset-failed {units}`"
        ))
    }

    fn failed_units(&self, record: &InstanceRecord) -> Option<Vec<String>> {
        let units = &self.holding_for(record)?.failed_stops;
        (!units.is_empty()).then(|| units.iter().map(ToString::to_string).collect())
    }

    /// Whether this node, the plan's spare, is known to have run during the take-over, so that silence indicates a failure.
    pub(crate) fn has_come_up_for(&self, plan: &Plan) -> bool {
        let is_reported = |instance| self.holding_named(instance).is_some_and(|it| it.epoch == plan.epoch);
        plan.has_live_spare() || plan.decision.instance.as_ref().is_some_and(is_reported)
    }
}

impl ClusterState {
    /// What the log keeps of a bound holder's status: no signature, and nothing that a member would drop.
    pub fn status_for_log(&self, status: HolderStatus) -> HolderStatus {
        let status = HolderStatus { signed: None, more_signed: vec![], ..status };
        if self.level.has(LevelRule::HolderVersions) { status } else { status_at_level_4(&status) }
    }

    /// The spares that have handed the instance back in this plan, or in the plans that it replaces.
    pub(crate) fn given_back(&self, plan: &Plan) -> BTreeSet<NodeId> {
        let earlier = self.plans.values().rev().filter(|it| it.id < plan.id);
        let replaced = earlier
            .filter(|it| it.decision.instance == plan.decision.instance)
            .take_while(|it| it.phase == Phase::Replaced);

        let decisions = std::iter::once(plan).chain(replaced).map(|it| &it.decision);
        decisions
            .take_while(|it| it.cause == Cause::DidNotStart)
            .filter(|it| it.is_giveback())
            .map(|it| it.from.clone())
            .collect()
    }
}

/// The reported users and groups that may be passed on to a spare. Its holder puts them into commands for an operator to paste, and one of
/// release 0.3 does so unchecked. Root is the same everywhere, and no holder reports it.
pub(crate) fn plain_owners(owners: &Owners) -> Owners {
    let mut plain = owners.clone();
    for ids in plain.lists_mut() {
        ids.retain(|name, id| is_plain_account(name) && name != "root" && *id != 0);
    }
    plain
}

/// True if a shell reads the name as one literal word, and `useradd` takes it for neither an option nor an id.
fn is_plain_account(name: &str) -> bool {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | '.' | '-' | '@');
    let is_number = name.chars().all(|char| char.is_ascii_digit());

    name.chars().all(is_plain) && !name.starts_with('-') && !is_number
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn only_plain_names_of_users_and_groups_are_passed_on() {
        let plain = ["postgres", "www-data", "_apt", "Debian-exim", "ann.lee@corp.example", "389ds"];
        let others = ["x; touch /pwn #", "$(id)", "`id`", "x -o -u 0", "-o", "a\nb", "", "0", "root", "é"];
        let ids = |names: &[&str]| BTreeMap::from_iter(names.iter().map(|name| ((*name).to_owned(), 101)));

        let mut all = ids(&[&plain[..], &others[..]].concat());
        all.insert("toor".to_owned(), 0);
        let mut owners = Owners::default();
        for list in owners.lists_mut() {
            list.clone_from(&all);
        }
        assert_eq!(plain_owners(&owners).lists(), [&ids(&plain); 4]);
    }
}
