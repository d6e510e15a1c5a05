//! What a spare's holder process is asked to do for other nodes' instances: test their dependencies, and try their reservations.

use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use crate::util::records::Tag;
use std::collections::BTreeSet;
use vocabulary::*;

/// The shortest time limit of a spare's test. Lower: a spare on busy storage fails it.
const TEST_TIME_MIN: Millis = Millis::secs(1);

impl ClusterState {
    /// The tests in a spare's order. Those that a decision waits for come first.
    pub(crate) fn dependency_tests(&self, spare: &NodeRecord) -> Vec<DependencyTest> {
        let name = &spare.node.name;
        let mut records = Vec::from_iter(self.instances.tagged(Tag::TestedOn(name.clone())));
        records.sort_by_key(|record| !record.dependencies.testers().any(|it| it == name));

        let test = |record: &InstanceRecord| {
            let (token, mut dependencies) = self.dependencies_to_test(record, name)?;
            if !spare.holder.as_ref().is_some_and(|it| it.has(Feature::ClientTests)) {
                dependencies.retain(|it| !matches!(it, Dependency::Neighbour { .. }));
            }

            let service = self.service_on(record, &spare.node);
            Some(DependencyTest { token, service, dependencies, time_limit: self.test_time_limit(record) })
        };
        records.into_iter().filter_map(test).take(DEPENDENCY_TESTS_MAX).collect()
    }

    /// What the spare tests for the instance, and under which token.
    pub(crate) fn dependencies_to_test(
        &self,
        record: &InstanceRecord,
        spare: &NodeId,
    ) -> Option<(LogIndex, BTreeSet<Dependency>)> {
        let is_tester = record.dependencies.testers().any(|it| it == spare);
        let episode = if is_tester { record.dependencies.episode.as_ref() } else { None };
        let retest =
            record.dependencies.retests.get(spare).filter(|it| depends_on(&record.instance, &it.dependency));
        let token = episode.map(|it| it.token).or(retest.map(|it| it.token))?;

        let faults = if is_tester { self.faults(record) } else { &[] };
        let dependencies = faults.iter().map(|it| &it.dependency).chain(retest.map(|it| &it.dependency));
        Some((token, dependencies.take(FAULTS_MAX).cloned().collect()))
    }

    /// A hang is reported after half the limit on silence, so a test of a third of it ends before the hang is confirmed.
    pub(crate) fn test_time_limit(&self, record: &InstanceRecord) -> Millis {
        let limits = self.policies.get(&record.policy).map(|it| it.policy.fault_limits()).unwrap_or_default();
        Millis(limits.silence.0 / 3).max(TEST_TIME_MIN)
    }

    pub(crate) fn faults(&self, record: &InstanceRecord) -> &[DependencyFault] {
        self.nodes.get(&record.node).map_or(&[], |host| host.faults_of(record))
    }

    /// True if an instance has come to the node without a report, as by an adoption, and its episode does not match the node's faults.
    pub(crate) fn is_episode_outdated(&self, node: &NodeId) -> bool {
        self.residents(node).any(|it| it.dependencies.episode.is_some() == self.faults(it).is_empty())
    }

    /// The tasks of a spare's holder process. A spare that a failover has reserved does no drills.
    pub(crate) fn reservation_tasks(&self, spare: &NodeRecord) -> Vec<ReservationTask> {
        let task = |kind, token, record: &InstanceRecord, volume: Volume| {
            let location = self.reserved_volume(&volume)?.clone();
            Some(ReservationTask { kind, token, volume, location, owner_key: record.reservations.key })
        };
        let mut arrivals = self.arrivals(&spare.node.name).peekable();
        if arrivals.peek().is_some() {
            let intents = arrivals.flat_map(|plan| plan.intents.iter().map(move |intent| (plan, intent)));
            let open = intents.filter(|(_, intent)| intent.end.is_none());
            let preemptions = open.filter_map(|(plan, intent)| {
                let Action::Preempt { provider, volume, .. } = intent.action.clone() else { return None };
                task(
                    ReservationTaskKind::Preempt,
                    intent.token,
                    self.carried(plan)?,
                    Volume { provider, volume },
                )
            });
            return preemptions.collect();
        }
        if !self.providers.values().any(|it| it.kind.shared_volumes().is_some()) {
            return vec![];
        }
        let drilled = self.instances.values().filter(|record| !record.reservations.drills.is_empty());
        let volumes = drilled.flat_map(|record| record.instance.volumes.iter().map(move |it| (record, it)));
        let drills = volumes.filter_map(|(record, volume)| {
            let (token, node) = self.reservation_drill(record, volume)?.running.as_ref()?;
            task(ReservationTaskKind::Drill, *token, record, volume.clone())
                .filter(|_| *node == spare.node.name)
        });
        drills.take(LIST_MAX).collect()
    }
}

/// False if the instance has been changed, and no longer has this dependency.
fn depends_on(instance: &Instance, dependency: &Dependency) -> bool {
    let find = |ip| instance.addresses.iter().find(|it| it.address.ip == ip);
    match dependency {
        Dependency::Link { address } | Dependency::Neighbour { address, .. } => find(*address).is_some(),
        Dependency::Gateway { address, gateway } => {
            find(*address).is_some_and(|it| it.gateway.is_none_or(|it| it == *gateway))
        }
        Dependency::Portal { volume } | Dependency::Volume { volume } => {
            instance.links_and_mounts().any(|it| it.volume == *volume)
        }
    }
}
