//! Which policy protects an instance, and why: the policy that the instance names, else the most specific policy that applies to the
//! instance, else the default policy.
//!
//! With hundreds of instances, operators set a policy once per tier or tenant. A change that makes two matching policies equally
//! specific is rejected.
//!
//! Policies have no priority numbers, so that each selection can be explained from the policies alone.

use crate::model::Rejected;
use crate::policy::applies::Applies;
use crate::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// Why a policy protects an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SelectionReason {
    /// The instance names it.
    Named,
    /// The policy's `applies` section matches the instance.
    Applies(Applies),
    /// No other policy matches.
    Default,
}

impl fmt::Display for SelectionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SelectionReason::Named => write!(f, "named by the instance"),
            SelectionReason::Applies(applies) => write!(f, "selected by {applies}"),
            SelectionReason::Default => {
                write!(f, "the default: the instance names no policy, and none selects it")
            }
        }
    }
}

/// The policy of an instance, why it was selected, and which other policies apply to the instance, the most specific first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    pub policy: PolicyId,
    pub reason: SelectionReason,
    pub others: Vec<(PolicyId, Applies)>,
}

/// The policies that have an `applies` section, the most specific first, then by name.
struct Selector<'a>(Vec<(&'a PolicyId, &'a Applies)>);

impl<'a> Selector<'a> {
    fn of(state: &'a ClusterState) -> Self {
        let all = state.policies.iter().map(|(name, record)| (name, &record.policy.applies));
        let mut applying: Vec<_> = all.filter(|(_, applies)| !applies.is_empty()).collect();
        // The sort is stable, and the input is sorted by name.
        applying.sort_by_key(|(_, applies)| std::cmp::Reverse(applies.specificity()));
        Selector(applying)
    }

    fn matching(&self, instance: &Instance) -> impl Iterator<Item = (&'a PolicyId, &'a Applies)> {
        self.0.iter().copied().filter(|(_, applies)| applies.matches(instance))
    }

    /// The most specific policy that applies.
    fn select(&self, instance: &Instance) -> Result<Option<&'a PolicyId>, Rejected> {
        let mut matching = self.matching(instance);
        let Some((first, one)) = matching.next() else { return Ok(None) };
        match matching.next().filter(|(_, other)| other.specificity() == one.specificity()) {
            None => Ok(Some(first)),
            Some((second, _)) => Err(Rejected::Ambiguous {
                instance: instance.name.clone(),
                first: first.clone(),
                second: second.clone(),
            }),
        }
    }
}

impl ClusterState {
    /// The instances whose record names another policy than the one that applies to them, each with the latter.
    ///
    /// # Errors
    /// [`Rejected::Ambiguous`].
    pub(crate) fn outdated_selections(&self) -> Result<Vec<(InstanceId, PolicyId)>, Rejected> {
        let (selector, default) = (Selector::of(self), PolicyId::default());

        let mut outdated = vec![];
        for (name, record) in &self.instances {
            let selected = match &record.instance.policy {
                Some(named) => named,
                None => selector.select(&record.instance)?.unwrap_or(&default),
            };
            if record.policy != *selected {
                outdated.push((name.clone(), selected.clone()));
            }
        }
        Ok(outdated)
    }

    /// Explains which policy protects an instance, and which others match. For display; decisions use the record.
    pub fn selection(&self, name: &InstanceId) -> Option<Selection> {
        let record = self.instances.get(name)?;
        let selector = Selector::of(self);
        let applies =
            |policy: &PolicyId| self.policies.get(policy).map(|record| record.policy.applies.clone());
        let reason = match &record.instance.policy {
            Some(_) => SelectionReason::Named,
            None => applies(&record.policy)
                .filter(|applies| applies.matches(&record.instance))
                .map_or(SelectionReason::Default, SelectionReason::Applies),
        };
        let others = selector.matching(&record.instance).filter(|(policy, _)| **policy != record.policy);
        let others = others.map(|(policy, applies)| (policy.clone(), applies.clone())).collect();
        Some(Selection { policy: record.policy.clone(), reason, others })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Documents, Proposal};
    use crate::query::coverage::tests::{PROVIDER, node};
    use proptest::collection::{btree_map, btree_set, vec};
    use proptest::option::of;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn apply(state: &mut ClusterState, command: Command) -> Result<Vec<String>, Rejected> {
        let proposal = Proposal { at: Wall(0), by: "ann".into(), command };
        let applied = state.apply(LogIndex(state.applied.0 + 1), &proposal)?;
        Ok(applied.events.into_iter().map(|event| event.text).collect())
    }

    fn apply_inventory(state: &mut ClusterState, text: &str) -> Result<Vec<String>, Rejected> {
        let documents: Documents = toml::from_str(text).unwrap();
        apply(state, Command::ApplyInventory(Box::new(documents)))
    }

    fn set(state: &mut ClusterState, name: &str, changes: &[(&str, &str)]) -> Result<Vec<String>, Rejected> {
        let name: PolicyId = name.parse().unwrap();
        let old = state.policies.get(&name).or_else(|| state.policies.get(&PolicyId::default()));
        let policy = Box::new(old.unwrap().policy.with(changes.iter().copied()).unwrap());
        apply(state, Command::SetPolicy { name, policy, check: None, reason: "why not".to_owned() })
    }

    fn protects(state: &ClusterState, instance: &str) -> (String, String) {
        let instance: InstanceId = instance.parse().unwrap();
        let Selection { policy, reason, others } = state.selection(&instance).unwrap();
        assert_eq!(policy, state.instances[&instance].policy);
        let others: Vec<&str> = others.iter().map(|(policy, _)| policy.as_str()).collect();
        (policy.to_string(), format!("{reason}; {}", others.join(" ")))
    }

    fn web(more: &str) -> String {
        format!("[[instance]]\nname = \"web\"\nnode = \"n1\"\n{more}\n")
    }

    #[test]
    fn the_named_then_the_most_specific_then_the_default() {
        let mut state = ClusterState::default();
        apply_inventory(&mut state, &[PROVIDER, &node("n1", "r1"), &web("")].concat()).unwrap();
        let default = "the default: the instance names no policy, and none selects it; ";
        assert_eq!(protects(&state, "web"), ("cautious".to_owned(), default.to_owned()));

        set(&mut state, "gold", &[("applies.labels", "tier=gold")]).unwrap();
        let lines = apply_inventory(
            &mut state,
            &web("labels = { tier = \"gold\", zone = \"a\" }\ntenant = \"acme\""),
        )
        .unwrap();
        assert_eq!(lines, ["ann changed instance/web", "policy changed for: web (cautious -> gold)"]);
        assert_eq!(protects(&state, "web").1, "selected by label tier=gold; ");

        let lines =
            set(&mut state, "acme", &[("applies.labels", "tier=gold"), ("applies.tenants", "acme,foo")])
                .unwrap();
        assert_eq!(lines[1], "policy changed for: web (gold -> acme)");
        assert_eq!(protects(&state, "web").1, "selected by tenant acme or foo, label tier=gold; gold");

        apply_inventory(
            &mut state,
            &web("policy = \"quick\"\nlabels = { tier = \"gold\" }\ntenant = \"acme\""),
        )
        .unwrap();
        assert_eq!(
            protects(&state, "web"),
            ("quick".to_owned(), "named by the instance; acme gold".to_owned())
        );
    }

    #[test]
    fn whoever_would_make_two_equal_ones_is_refused_and_nothing_has_changed() {
        let mut state = ClusterState::default();
        apply_inventory(
            &mut state,
            &[PROVIDER, &node("n1", "r1"), &web("labels = { a = \"1\", b = \"2\" }")].concat(),
        )
        .unwrap();
        set(&mut state, "one", &[("applies.labels", "a=1")]).unwrap();
        let before = state.clone();
        let refused = set(&mut state, "two", &[("applies.labels", "b=2")]).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "policies one and two both match instance web, and neither is more specific; set `policy` in the \
             instance, or add a label or tenant to [applies] in one of them"
        );
        assert_eq!(state, ClusterState { applied: state.applied, ..before });
        // A more specific policy wins, so the tie no longer matters.
        set(&mut state, "both", &[("applies.labels", "a=1,b=2")]).unwrap();
        set(&mut state, "two", &[("applies.labels", "b=2")]).unwrap();
        assert_eq!(protects(&state, "web").1, "selected by label a=1, label b=2; one two");
        let refused = set(&mut state, "both", &[("applies.labels", "")]).unwrap_err();
        assert!(matches!(refused, Rejected::Ambiguous { .. }), "{refused}");
        // A named policy needs no selection.
        apply_inventory(&mut state, &web("policy = \"two\"\nlabels = { a = \"1\", b = \"2\" }")).unwrap();
        set(&mut state, "both", &[("applies.labels", "")]).unwrap();
        let refused = apply_inventory(&mut state, &web("labels = { a = \"1\", b = \"2\" }")).unwrap_err();
        assert!(matches!(refused, Rejected::Ambiguous { .. }), "{refused}");
    }

    #[test]
    fn a_policy_that_was_selected_is_not_deleted() {
        let mut state = ClusterState::default();
        apply_inventory(&mut state, &[PROVIDER, &node("n1", "r1"), &web("tenant = \"acme\"")].concat())
            .unwrap();
        set(&mut state, "acme", &[("applies.tenants", "acme")]).unwrap();
        let delete =
            Command::DeletePolicy { name: "acme".parse().unwrap(), check: None, reason: "x".to_owned() };
        assert!(matches!(apply(&mut state, delete.clone()), Err(Rejected::InUse { .. })));
        apply_inventory(&mut state, &web("")).unwrap();
        apply(&mut state, delete).unwrap();
    }

    #[test]
    fn records_of_before_there_was_a_selection_are_protected_by_the_policy_that_they_name() {
        let mut state = ClusterState::default();
        apply_inventory(&mut state, &[PROVIDER, &node("n1", "r1"), &web("policy = \"quick\"")].concat())
            .unwrap();
        let mut old = serde_json::to_value(&state).unwrap();
        let record = old.pointer_mut("/instances/web").and_then(serde_json::Value::as_object_mut).unwrap();
        assert_eq!(record.remove("policy").unwrap(), "quick");
        assert_eq!(serde_json::from_value::<ClusterState>(old).unwrap(), state);
    }

    fn any_labels() -> impl Strategy<Value = BTreeMap<String, String>> {
        btree_map("[abc]", "[12]", 0..4)
    }

    proptest! {
        /// For any policies and instances, either each instance's recorded policy follows the selection rule, or the change was rejected.
        #[test]
        fn the_record_is_the_rule(
            policies in vec((btree_set("[tu]", 0..2), any_labels()), 0..6),
            labels in any_labels(),
            tenant in of("[tu]"),
        ) {
            let mut state = ClusterState::default();
            let tenant_line = tenant.as_ref().map_or(String::new(), |tenant| format!("tenant = \"{tenant}\"\n"));
            let pairs: Vec<String> = labels.iter().map(|(key, value)| format!("{key} = \"{value}\"")).collect();
            let more = format!("{tenant_line}labels = {{ {} }}", pairs.join(", "));
            apply_inventory(&mut state, &[PROVIDER, &node("n1", "r1"), &web(&more)].concat()).unwrap();
            let mut taken: Vec<(String, usize)> = vec![];
            for (number, (tenants, labels_of)) in policies.iter().enumerate() {
                let is_to = (!tenants.is_empty() || !labels_of.is_empty())
                    && (tenants.is_empty() || tenant.as_ref().is_some_and(|tenant| tenants.contains(tenant)))
                    && labels_of.iter().all(|(key, value)| labels.get(key) == Some(value));
                let weight = labels_of.len() + usize::from(!tenants.is_empty());
                let name = format!("p{number}");
                let labels_of: Vec<String> = labels_of.iter().map(|(key, value)| format!("{key}={value}")).collect();
                let tenants: Vec<&str> = tenants.iter().map(String::as_str).collect();
                let changes = [("applies.labels", &*labels_of.join(",")), ("applies.tenants", &*tenants.join(","))];
                let result = set(&mut state, &name, &changes);
                let most = taken.iter().map(|(_, weight)| *weight).max();
                let tie = is_to && most == Some(weight);
                prop_assert_eq!(result.is_err(), tie);
                if is_to && !tie {
                    taken.push((name, weight));
                }
            }
            let expected = taken.iter().max_by_key(|(_, weight)| *weight).map_or("cautious", |(name, _)| name);
            prop_assert_eq!(protects(&state, "web").0, expected);
        }
    }
}
