//! Shares the lists of spares between the checks of many volumes.

use crate::state::execution_target::NameList;
use crate::state::{ClusterState, InstanceRecord, pairs};
use std::collections::BTreeMap;
use std::sync::Arc;
use vocabulary::*;

/// Maximum number of lists that [`SpareNames`] keeps for one provider. Lower: lists are built again more often. Higher: a longer search.
const LISTS_MAX: usize = 16;

/// What an instance asks of a spare. Instances with equal demands fit the same spares.
#[derive(Clone, Debug, PartialEq)]
struct SpareDemand {
    policy: PolicyId,
    pair: Option<String>,
    labels: BTreeMap<String, String>,
    hardware: Requirements,
}

/// The names of the fitting spares at each provider, kept until the state changes. Without it, each check of a volume visits every spare.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpareNames {
    applied: LogIndex,
    lists: BTreeMap<ProviderId, Vec<(SpareDemand, NameList)>>,
}

impl SpareNames {
    /// See [`ClusterState::initiators`].
    pub(crate) fn initiators(
        &mut self,
        state: &ClusterState,
        record: &InstanceRecord,
        provider: &Provider,
    ) -> Initiators {
        state.initiators_with(record, provider, || self.list(state, record, provider))
    }

    fn list(&mut self, state: &ClusterState, record: &InstanceRecord, provider: &Provider) -> NameList {
        if self.applied != state.applied {
            self.applied = state.applied;
            self.lists.clear();
        }

        let demand = SpareDemand {
            policy: record.policy.clone(),
            pair: state.nodes.get(&record.node).and_then(pairs::label_of).map(str::to_owned),
            labels: record.instance.needs.clone(),
            hardware: record.instance.requires.clone(),
        };
        let lists = self.lists.entry(provider.name.clone()).or_default();
        if let Some((_, list)) = lists.iter().find(|(known, _)| *known == demand) {
            return Arc::clone(list);
        }

        let list = state.fitting_spares_at(record, provider);
        lists.truncate(LISTS_MAX - 1);
        lists.insert(0, (demand, Arc::clone(&list)));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::documents::tests::described;

    #[test]
    fn instances_with_equal_demands_share_the_spares_names_until_the_state_changes() {
        let mut text = crate::query::coverage::tests::PROVIDER.to_owned();
        for node in ["n1", "n2", "n3", "s1"] {
            text += &format!("[[node]]\nname = '{node}'\ninitiator = 'iqn.{node}'\n");
        }
        for (node, needs) in [("n1", ""), ("n2", ""), ("n3", "room = 'b'")] {
            text += &format!("[[instance]]\nname = 'on-{node}'\nnode = '{node}'\nneeds = {{ {needs} }}\n");
        }
        let mut state = described(&text).unwrap();
        let mut names = SpareNames::default();
        let mut lists_in = |state: &ClusterState| {
            let provider = state.providers.values().next().unwrap();
            Vec::from_iter(state.instances.values().map(|it| names.initiators(state, it, provider).spares))
        };

        let lists = lists_in(&state);
        assert!(Arc::ptr_eq(&lists[0], &lists[1]));
        assert_eq!((lists[0].len(), lists[2].len()), (1, 0));

        state.nodes.get_mut(&"s1".parse().unwrap()).unwrap().cordoned = true;
        state.applied.0 += 1;
        assert!(lists_in(&state)[0].is_empty());
    }
}
