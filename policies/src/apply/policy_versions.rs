//! Policy versioning: each version records its author and reason, past versions are retained, and nothing in use is deleted. Part of
//! `apply`: total, deterministic, no clock.

use crate::apply::events::Events;
use crate::event::{EventKind, EventSubject};
use crate::model::Rejected;
use crate::policy::{Policy, PolicyChange};
use crate::state::{ClusterState, Order, PolicyRecord};
use vocabulary::*;

/// Maximum number of past versions per policy. Bounds the snapshot (about 1 kB each); older ones are only in the history.
pub const VERSIONS_RETAINED_MAX: usize = 20;
/// Maximum number of policies, including deleted ones that are still stored.
pub const POLICIES_MAX: usize = 1_000;

impl ClusterState {
    /// `expected` is the version that the caller has edited.
    pub(super) fn set_policy(
        &mut self,
        events: &mut Events,
        name: &PolicyId,
        policy: &Policy,
        expected: Option<LogIndex>,
        order: Order,
    ) -> Result<(), Rejected> {
        self.check_version(name, expected)?;
        let (by, reason) = (order.by.clone(), order.reason.clone());

        let mut next = self.clone();
        next.revise(name, policy, events.index, order)?;
        next.select_policies()?;
        next.check_disks()?;

        let changes = self.policies.get(name).map(|old| policy.changes_since(&old.policy));
        let shown = list_changes(changes.as_deref(), PolicyChange::to_string);
        let text = format!("{by} set policy {name} ({shown}): {reason}");
        let changes = list_changes(changes.as_deref(), PolicyChange::with_stored_key);
        let kind = EventKind::PolicySet { by, policy: name.clone(), changes, reason };
        events.push(&[EventSubject::Policy(name.clone())], kind, text);
        events.push_protection_changes(self, &next);

        *self = next;
        Ok(())
    }

    pub(super) fn remove_policy(
        &mut self,
        events: &mut Events,
        name: &PolicyId,
        expected: Option<LogIndex>,
        order: Order,
    ) -> Result<(), Rejected> {
        self.check_version(name, expected)?;
        let (by, reason) = (order.by.clone(), order.reason.clone());
        self.delete_policy(name, events.index, order)?;

        let text = format!("{by} deleted policy {name}: {reason}");
        let kind = EventKind::PolicyDeleted { by, policy: name.clone(), reason };
        events.push(&[EventSubject::Policy(name.clone())], kind, text);
        Ok(())
    }

    /// Stores a new version of a policy.
    pub(super) fn revise(
        &mut self,
        name: &PolicyId,
        policy: &Policy,
        version: LogIndex,
        order: Order,
    ) -> Result<(), Rejected> {
        policy.validate().map_err(|reason| Rejected::BadPolicy { name: name.clone(), why: reason })?;
        self.make_room_for(name)?;

        let record = PolicyRecord { policy: policy.clone(), version, order };
        if let Some(old) = self.policies.insert(name.clone(), record) {
            self.keep_past(name, old);
        }
        Ok(())
    }

    /// Deletes a policy, unless it is in use. Its past versions can still be read and restored.
    pub(super) fn delete_policy(
        &mut self,
        name: &PolicyId,
        version: LogIndex,
        order: Order,
    ) -> Result<(), Rejected> {
        let in_use = |reason: String| Err(Rejected::InUse { what: format!("policy {name}"), why: reason });
        if name.as_str() == DEFAULT_POLICY {
            return in_use("it is the default policy for nodes without an instance".to_owned());
        }
        if let Some(record) = self.instances.values().find(|record| record.policy == *name) {
            return in_use(format!(
                "instance {} uses it; give that instance another policy first",
                record.instance.name
            ));
        }
        if let Some(plan) = self.running().find(|plan| plan.decision.policy.0 == *name) {
            return in_use(format!("failover {} uses it; wait for it to finish", plan.id));
        }
        let Some(old) = self.policies.remove(name) else {
            return Err(Rejected::NotThere { what: format!("policy {name}") });
        };
        let tombstone = PolicyRecord { policy: old.policy.clone(), version, order };
        self.keep_past(name, old);
        self.keep_past(name, tombstone);
        Ok(())
    }

    /// The version check of a compare-and-set update.
    ///
    /// # Errors
    /// [`Rejected::PolicyChanged`] if the policy is not at the version that was named.
    pub fn check_version(&self, name: &PolicyId, check: Option<LogIndex>) -> Result<(), Rejected> {
        let found = self.policies.get(name).map_or(LogIndex(0), |record| record.version);
        match check {
            Some(expected) if expected != found => {
                Err(Rejected::PolicyChanged { name: name.clone(), expected, found })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn keep_past(&mut self, name: &PolicyId, record: PolicyRecord) {
        let past = self.policies_past.entry(name.clone()).or_default();
        past.push(record);
        past.drain(..past.len().saturating_sub(VERSIONS_RETAINED_MAX));
    }

    /// Makes room for a new policy name, if necessary, by evicting the policy that was deleted longest ago. A policy that a stored failover
    /// used is never evicted.
    fn make_room_for(&mut self, name: &PolicyId) -> Result<(), Rejected> {
        let is_new = !self.policies.contains_key(name) && !self.policies_past.contains_key(name);
        let deleted = self.policies_past.keys().filter(|name| !self.policies.contains_key(*name)).count();
        let now = self.policies.len() + deleted;
        if !is_new || now < POLICIES_MAX {
            return Ok(());
        }
        let needed = |name: &PolicyId| self.plans.values().any(|plan| plan.decision.policy.0 == *name);
        let dropped = self.policies_past.iter().filter(|(name, _)| !self.policies.contains_key(*name));
        let oldest =
            dropped.filter(|(name, _)| !needed(name)).min_by_key(|(_, past)| past.last().map(|r| r.version));
        let Some(oldest) = oldest.map(|(name, _)| name.clone()) else {
            let (now, max) = (now as u64 + 1, POLICIES_MAX as u64);
            return Err(Rejected::TooMany { what: "policies".to_owned(), now, max });
        };
        self.policies_past.remove(&oldest);
        Ok(())
    }

    /// Writes into each instance's record which policy protects it.
    pub(super) fn select_policies(&mut self) -> Result<(), Rejected> {
        for (name, policy) in self.outdated_selections()? {
            if let Some(record) = self.known_instance_mut(&name) {
                record.policy = policy;
            }
        }

        // The instances on a node need one policy.
        self.instances.index_touched();
        self.check_sharing()
    }
}

/// `changes` is `None` for a new policy.
fn list_changes(changes: Option<&[PolicyChange]>, describe: fn(&PolicyChange) -> String) -> String {
    match changes {
        None => "new".to_owned(),
        Some([]) => "no changes".to_owned(),
        Some(changes) => Vec::from_iter(changes.iter().map(describe)).join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Proposal};

    fn name(text: &str) -> PolicyId {
        text.parse().unwrap()
    }

    /// Applies a log entry with this index that sets the policy, or deletes it if no value is given.
    fn change(
        state: &mut ClusterState,
        index: u64,
        policy: &str,
        suspect_after: Option<&str>,
    ) -> Result<String, Rejected> {
        let name = name(policy);
        let reason = format!("change {index}");
        let command = match suspect_after {
            Some(value) => {
                let policy =
                    Policy::presets().remove(0).1.with([("detection.suspect_after", value)]).unwrap();
                Command::SetPolicy { name, policy: Box::new(policy), check: None, reason }
            }
            None => Command::DeletePolicy { name, check: None, reason },
        };
        let applied =
            state.apply(LogIndex(index), &Proposal { at: Wall(index), by: "ann".into(), command })?;
        Ok(applied.events.into_iter().map(|event| event.text).collect())
    }

    #[test]
    fn each_version_is_kept_with_author_and_reason_and_says_what_changed() {
        let mut state = ClusterState::default();
        assert_eq!(change(&mut state, 1, "mine", Some("2s")).unwrap(), "ann set policy mine (new): change 1");
        assert_eq!(
            change(&mut state, 2, "mine", Some("1s")).unwrap(),
            "ann set policy mine (detection.suspect_after: 2s -> 1s): change 2"
        );
        assert_eq!(change(&mut state, 3, "mine", None).unwrap(), "ann deleted policy mine: change 3");
        let past = &state.policies_past[&name("mine")];
        let lines: Vec<_> = past.iter().map(|r| (r.version.0, r.order.reason.as_str())).collect();
        assert!(past.iter().all(|record| record.order.by == "ann".into()));
        assert_eq!(lines, [(1, "change 1"), (2, "change 2"), (3, "change 3")]);
        assert!(state.policy_even_if_deleted(&name("mine")).is_some());
        for index in 4..100 {
            change(&mut state, index, "mine", Some(if index % 2 == 0 { "1s" } else { "2s" })).unwrap();
        }
        assert_eq!(state.policies_past[&name("mine")].len(), VERSIONS_RETAINED_MAX);
    }

    #[test]
    fn the_event_of_a_renamed_key_shows_the_new_name_and_keeps_the_released_one_as_its_value() {
        let mut state = ClusterState::default();
        change(&mut state, 1, "mine", Some("2s")).unwrap();
        let policy =
            state.policies[&name("mine")].policy.with([("brakes.suspend_above_failed", "9")]).unwrap();

        let command = Command::SetPolicy {
            name: name("mine"),
            policy: Box::new(policy),
            check: None,
            reason: "test".into(),
        };
        let applied = state.apply(LogIndex(2), &Proposal { at: Wall(2), by: "ann".into(), command }).unwrap();

        let event = &applied.events[0];
        assert!(event.text.contains("(brakes.suspend_above_failed: "), "{}", event.text);
        let Some(EventKind::PolicySet { changes, .. }) = event.kind() else { panic!("{event:?}") };
        assert!(changes.starts_with("brakes.hold_above_failed: "), "{changes}");
    }

    #[test]
    fn deleted_names_make_room_and_living_ones_do_not() {
        let mut state = ClusterState::default();
        let mut index = 0;
        let mut next = || {
            index += 1;
            index
        };
        while state.policies.len() < POLICIES_MAX {
            let (at, policy) = (next(), format!("p{}", state.policies.len()));
            change(&mut state, at, &policy, Some("2s")).unwrap();
        }
        let refused = change(&mut state, next(), "one-more", Some("2s")).unwrap_err();
        assert!(matches!(refused, Rejected::TooMany { .. }), "{refused}");
        change(&mut state, next(), "p7", None).unwrap();
        change(&mut state, next(), "p8", None).unwrap();
        change(&mut state, next(), "one-more", Some("2s")).unwrap();
        assert!(!state.policies_past.contains_key(&name("p7")), "deleted first");
        assert!(state.policies_past.contains_key(&name("p8")));
        change(&mut state, next(), "p8", Some("2s")).unwrap();
    }
}
