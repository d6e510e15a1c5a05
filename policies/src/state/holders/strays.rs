//! Strays: parts of an instance that are in use on a node that does not hold it.
//!
//! Leftovers are what the cluster has handed out and not got back (`leftovers.rs`). Strays are what the holder processes find, whoever set
//! it up. Both hold a start back through [`ClusterState::held_elsewhere`]. Neither stops a service that runs, but its holder
//! acquires no such part again (`used_elsewhere.rs`).

use crate::model::{FenceProof, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use crate::util::records::Tag;
use vocabulary::*;

/// Up to this many nodes, active nodes look for strays too. Higher: each change of an instance is sent to that many, and each reports back.
const ALL_WATCH_NODES_MAX: usize = 250;

impl NodeRecord {
    /// The strays that the node's holder process last reported, unless the node is proven off.
    pub fn strays(&self) -> impl Iterator<Item = (&InstanceId, &Strays)> {
        let may_run = !self.is_proven_off() || self.proof().is_some_and(FenceProof::rests_on_watchdog);
        self.holder.iter().filter(move |_| may_run).flat_map(|holder| &holder.status.strays)
    }

    /// Why the instance may not start on any other node, if this one has strays of it.
    pub(crate) fn strays_of(&self, instance: &InstanceId) -> Option<Waiting> {
        let (_, strays) = self.strays().find(|(name, _)| *name == instance)?;
        Some(Waiting::Strays { node: self.node.name.clone(), what: stray_parts(strays) })
    }

    /// The revision that the holder process has covered, if it can be expected to cover a newer one.
    pub(in crate::state) fn inspected(&self) -> Option<LogIndex> {
        let holder = self.holder.as_ref()?;
        let can_inspect = self.has_heard_holder() && !self.is_proven_off() && holder.status.stale.is_none();
        if can_inspect { holder.status.inspected } else { None }
    }
}

/// `volume data, address 192.0.2.50`
pub(crate) fn stray_parts(strays: &Strays) -> String {
    let volumes = strays.volumes.iter().map(|it| format!("volume {}", it.volume));
    let addresses = strays.addresses.iter().map(|it| format!("address {it}"));
    let units = strays.units.iter().map(|it| format!("unit {it}"));
    Vec::from_iter(volumes.chain(addresses).chain(units)).join(", ")
}

/// True if one of the strays is a volume or an address that the instance has yet to add to `holding`.
fn adds_any_of(instance: &Instance, holding: &Holding, strays: &Strays) -> bool {
    let mut volumes = instance.volumes.iter().filter(|it| !holding.volumes.contains(it));
    let addresses = instance.addresses.iter().map(|it| it.address.ip);
    let mut addresses = addresses.filter(|it| !holding.addresses.contains(it));
    volumes.any(|it| strays.volumes.contains(it)) || addresses.any(|it| strays.addresses.contains(&it))
}

pub(crate) fn has_all_parts(instance: &Instance, holding: &Holding) -> bool {
    instance.volumes.iter().all(|it| holding.volumes.contains(it))
        && instance.addresses.iter().all(|it| holding.addresses.contains(&it.address.ip))
}

impl ClusterState {
    /// The services that the node's holder process looks for. The list changes only with [`Self::holder_watch_revision`].
    pub fn holder_watch(&self, node: &NodeId) -> Option<WatchList> {
        let (revision, record) = (self.holder_watch_revision(node)?, self.nodes.get(node)?);
        let visible = self.instances_visible_to(record);
        let services = visible.map(|it| self.described_service(&it.instance, &record.node)).collect();
        Some(WatchList { revision, services })
    }

    /// `None` if the node gets no list.
    pub fn holder_watch_revision(&self, node: &NodeId) -> Option<LogIndex> {
        let only_serves = |it: &NodeRecord| matches!(it.state, NodeState::Active { .. }) && !it.stands_by();
        let is_exempt =
            self.nodes.len() > ALL_WATCH_NODES_MAX && self.nodes.get(node).is_some_and(only_serves);

        let gets_list = self.level.has(LevelRule::Strays) && !is_exempt;
        gets_list.then_some(self.watch_revision)
    }

    /// Adds the known strays to the report of a holder process that has restarted, and has not yet looked for them.
    pub(crate) fn keep_uninspected_strays(&self, record: &NodeRecord, report: &mut HolderReport) {
        let is_same_boot = record.binding().is_some_and(|it| it.identity.has_sent(report));
        let will_inspect = self.holder_watch_revision(&record.node.name).is_some_and(|it| it > LogIndex(0));
        let has_not_inspected = report.status.inspected == Some(LogIndex(0));

        if is_same_boot && will_inspect && has_not_inspected {
            for (instance, strays) in record.strays() {
                report.status.strays.entry(instance.clone()).or_insert_with(|| strays.clone());
            }
        }
    }

    /// True if the node is about to take over what it finds of the instance. Its holder reports it if it cannot.
    pub(crate) fn will_adopt(&self, node: &NodeId, instance: &InstanceId) -> bool {
        self.instances.get(instance).is_some_and(|record| record.node == *node && !self.is_stopped(record))
    }

    /// Why the instance's node may not yet be given the instance, or its new parts.
    pub(crate) fn start_blocker(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<String> {
        let in_use = match host.holding_of(record) {
            // A take-over lists its parts from the start, and may get its volumes much later.
            Some(holding)
                if holding.reached.is_none()
                    && let Some(reason) = self.strays_elsewhere(record) =>
            {
                Some(reason)
            }
            Some(holding) if has_all_parts(&record.instance, holding) => return None,
            Some(holding) => self.new_part_in_use(record, holding),
            None => self.held_elsewhere(record),
        };
        in_use.map(|it| it.to_string()).or_else(|| self.awaited_inspection(record))
    }

    /// A holder lists its parts until the end of a release, but a start in that time waits like any other.
    pub(super) fn blocker_during_release(
        &self,
        record: &InstanceRecord,
        host: &NodeRecord,
    ) -> Option<String> {
        host.holding_of(record).filter(|it| matches!(it.state, ServiceState::Stopping { .. }))?;
        self.held_elsewhere(record).map(|it| it.to_string()).or_else(|| self.awaited_inspection(record))
    }

    fn awaited_inspection(&self, record: &InstanceRecord) -> Option<String> {
        let (node, name) = (self.uninspected_node(record)?, &record.instance.name);
        Some(format!("{node} has not yet checked that it uses no part of {name}"))
    }

    pub(crate) fn strays_elsewhere(&self, record: &InstanceRecord) -> Option<Waiting> {
        self.others_with_strays(record).next()?.strays_of(&record.instance.name)
    }

    /// The strays that keep a node that already holds the instance from adding a volume or an address.
    fn new_part_in_use(&self, record: &InstanceRecord, holding: &Holding) -> Option<Waiting> {
        let (instance, name) = (&record.instance, &record.instance.name);
        let is_in_the_way = |other: &&NodeRecord| {
            other.strays().any(|(of, strays)| of == name && adds_any_of(instance, holding, strays))
        };
        self.others_with_strays(record).find(is_in_the_way)?.strays_of(name)
    }

    /// A node's last report can be older than the instance's name or project, so its strays count only while it is trusted.
    pub(super) fn others_with_strays(&self, record: &InstanceRecord) -> impl Iterator<Item = &NodeRecord> {
        let nodes = self.nodes.tagged(Tag::StraysOf(record.instance.name.clone()));
        nodes.filter(|it| it.node.name != record.node && it.is_trusted_with(record))
    }

    /// A node that has yet to look for the instance as it is now. A failover waits for none.
    fn uninspected_node(&self, record: &InstanceRecord) -> Option<&NodeId> {
        let needed = record.needs_revision?;
        if self.plan_of_instance(&record.instance.name).is_some() {
            return None;
        }

        let is_behind = |other: &NodeRecord| {
            other.node.name != record.node
                && other.inspected().is_some_and(|covered| covered < needed)
                && other.is_trusted_with(record)
                && self.holder_watch_revision(&other.node.name).is_some()
        };
        let found = if self.nodes.len() > ALL_WATCH_NODES_MAX {
            // Active nodes get no list.
            let find = |tag: fn(LogIndex) -> Tag| {
                self.nodes.find_tagged(&(tag(LogIndex(0))..tag(needed)), is_behind)
            };
            find(Tag::SpareInspected).or_else(|| find(Tag::OutOfServiceInspected))
        } else {
            self.nodes.values().find(|it| is_behind(it))
        };
        found.map(|other| &other.node.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{apply, describe};
    use crate::model::{Command, Evidence, Step, Verdict};

    fn report_inspection(state: &mut ClusterState, node: &str, revision: LogIndex) {
        let node: NodeId = node.parse().unwrap();
        let status = HolderStatus { inspected: Some(revision), ..HolderStatus::default() };
        let step = Step::Batch(vec![
            Step::Judge { node: node.clone(), verdict: Verdict::Healthy, evidence: Evidence::default() },
            Step::Holder { node, seen: state.applied, status: status.into(), sender: None },
        ]);
        apply(state, Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
    }

    #[test]
    fn a_start_in_a_large_cluster_waits_for_each_spare_that_is_behind() {
        let mut text = "[[instance]]\nname = 'web'\nnode = 'n0'\nunits = ['web.service']\n".to_owned();
        text.extend(
            (0..=ALL_WATCH_NODES_MAX).map(|n| format!("[[node]]\nname = 'n{n}'\nagent_key = 'sealed:k'\n")),
        );
        let mut state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };
        apply(&mut state, describe(&text)).unwrap();

        let revision = state.watch_revision;
        let mut awaited_after = |node, revision| {
            report_inspection(&mut state, node, revision);
            state.uninspected_node(state.instances.values().next().unwrap()).map(ToString::to_string)
        };
        assert_eq!(awaited_after("n2", LogIndex(0)).as_deref(), Some("n2"));
        assert_eq!(awaited_after("n1", LogIndex(0)).as_deref(), Some("n1"));
        assert_eq!(awaited_after("n1", revision).as_deref(), Some("n2"));
        assert_eq!(awaited_after("n2", revision), None);
    }
}
