//! The concrete actions of a failover's steps: which node, volumes and ports. `failover.rs` defines their sequence.

use crate::model::{Cause, Plan, Rollback, StartMethod, is_shared, isolation_steps};
use crate::state::{ClusterState, InstanceRecord};
use vocabulary::{
    Action, Instance, LevelRule, Millis, Network, NodeId, ProviderCapability, ProviderId, SnapshotName,
    Vlans, Volume, VolumeId,
};

pub(super) fn shut_down(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    let record = state.carried(plan).filter(|_| plan.decision.shutdown.is_some());
    match record {
        None => vec![],
        Some(record) if state.is_stopped_by_holder(plan) => {
            vec![Action::StopService {
                node: plan.decision.from.clone(),
                instance: record.instance.name.clone(),
            }]
        }
        Some(_) => at_old_bmc(state, plan, |node| Action::ShutDown { node }),
    }
}

pub(super) fn start_service(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    let held =
        plan.decision.spare.clone().zip(state.carried(plan).filter(|record| record.instance.is_held()));
    let start = |(node, record): (NodeId, &InstanceRecord)| Action::StartService {
        node,
        instance: record.instance.name.clone(),
        epoch: plan.epoch,
    };
    Vec::from_iter(held.filter(|_| !plan.decision.stays_stopped).map(start))
}

/// The action that reads the old node's diagnosis from its BMC. A planned move needs none, because the node did not die.
pub(super) fn diagnose(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    match plan.decision.cause {
        Cause::Ordered
        | Cause::ServiceFailed
        | Cause::ShuttingDown
        | Cause::NoLease
        | Cause::DiskFailed
        | Cause::HardwareCritical
        | Cause::NeighbourNeedsFence => vec![],
        Cause::DidNotStart if plan.decision.is_giveback() => vec![],
        Cause::Silent
        | Cause::PowerOff
        | Cause::ReportedDown
        | Cause::DegradedTooLong
        | Cause::Hung
        | Cause::DidNotStart => at_old_bmc(state, plan, |node| Action::Diagnose { node }),
    }
}

/// The NMI that makes the old node write a crash dump. A kernel that reported its own crash dumps without an NMI. A node that is off, or
/// whose instance an operator moves, has nothing to dump.
pub(super) fn crash_dump(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    match plan.decision.cause {
        Cause::Ordered
        | Cause::ServiceFailed
        | Cause::ShuttingDown
        | Cause::NoLease
        | Cause::DiskFailed
        | Cause::HardwareCritical
        | Cause::NeighbourNeedsFence
        | Cause::PowerOff
        | Cause::ReportedDown => vec![],
        Cause::DidNotStart if plan.decision.is_giveback() => vec![],
        Cause::Silent | Cause::DegradedTooLong | Cause::Hung | Cause::DidNotStart => {
            at_old_bmc(state, plan, |node| Action::Interrupt { node })
        }
    }
}

fn at_old_bmc(state: &ClusterState, plan: &Plan, action: fn(NodeId) -> Action) -> Vec<Action> {
    let from = state.nodes.get(&plan.decision.from).filter(|from| !from.node.fencing.is_empty());
    Vec::from_iter(from.map(|from| action(from.node.name.clone())))
}

/// One power-off action for each fencing level of the node.
pub(super) fn power_offs(state: &ClusterState, node: &NodeId) -> Vec<Action> {
    let levels = state.nodes.get(node).map_or(0, |record| record.node.fencing.len());
    (0..levels).map(|level| Action::PowerOff { node: node.clone(), level }).collect()
}

/// Only if the node's watchdog completes a fence. A node with a BMC that gets its instance back needs that BMC anyway, for its power-on.
pub(super) fn end_lease(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    let Some(from) = state.nodes.get(&plan.decision.from) else { return vec![] };
    let needs_power_on = plan.decision.is_in_place() && plan.decision.start != StartMethod::Warm;

    let is_of_use = state.watchdog_times(from).is_some() && !plan.is_released() && !needs_power_on;
    Vec::from_iter(is_of_use.then(|| Action::EndLease { node: from.node.name.clone() }))
}

pub(super) fn isolate(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    let instances = state.isolated_by(plan);
    state
        .nodes
        .get(&plan.decision.from)
        .map_or(vec![], |from| isolation_steps(&state.providers, &from.node, &instances, plan.is_released()))
}

pub(super) fn restore(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    let (Some(node), Some(record)) = (&plan.decision.spare, state.carried(plan)) else { return vec![] };
    let restore = |volume: &Volume, name| {
        let Volume { provider, volume } = volume.clone();
        Action::Restore { node: node.clone(), provider, volume, name }
    };
    match &plan.decision.rollback {
        None | Some(Rollback::Replica { .. }) => vec![],
        Some(Rollback::Backup(backup)) => record
            .instance
            .all_volumes()
            .map(|volume| restore(volume, SnapshotName::Backup(*backup)))
            .collect(),
        Some(Rollback::Disk(older)) => {
            let disk = record.instance.disk.as_ref().zip(older.snapshot);
            Vec::from_iter(disk.map(|(disk, name)| restore(&disk.volume, name)))
        }
    }
}

pub(super) fn restart(state: &ClusterState, plan: &Plan) -> Vec<Action> {
    match (&plan.decision.spare, plan.decision.start) {
        (Some(spare), StartMethod::Kexec | StartMethod::PowerCycle) => power_offs(state, spare),
        (None, _) | (_, StartMethod::Warm | StartMethod::PowerOn | StartMethod::Deploy) => vec![],
    }
}

impl ClusterState {
    /// True if a planned move stops the instance through the node's holder process instead of a shutdown. A holder that inspects its node can
    /// confirm the release of an instance that it has not started yet. An older one must have reported this placement.
    pub fn can_release(&self, record: &InstanceRecord) -> bool {
        let Some(host) = self.nodes.get(&record.node) else { return false };
        if !record.instance.is_held() || host.holder.is_none() {
            return false;
        }

        let inspects = self.level.has(LevelRule::Strays) && !host.may_have_old_holder();
        inspects || host.holding_of(record).is_some() || self.is_stopped(record)
    }

    /// The instance that moves or, for a fence-only plan, any instance on the node.
    pub(crate) fn carried(&self, plan: &Plan) -> Option<&InstanceRecord> {
        match &plan.decision.instance {
            Some(instance) => self.instances.get(instance),
            None => self.any_resident(&plan.decision.from),
        }
    }

    /// The instances whose volumes and networks the plan takes from its old node: the one that moves or, for a fence-only plan, all.
    pub(crate) fn isolated_by(&self, plan: &Plan) -> Vec<&Instance> {
        match &plan.decision.instance {
            Some(name) => self.instances.get(name).map(|it| &*it.instance).into_iter().collect(),
            None => self.residents(&plan.decision.from).map(|it| &*it.instance).collect(),
        }
    }

    /// The actions that give the spare the instance's volumes, networks and boot source. A hot spare boots as soon as it gets its boot
    /// source, so for a hot spare that action belongs to the start instead.
    pub fn move_actions(&self, plan: &Plan) -> Vec<Action> {
        let spare = plan.decision.spare.as_ref().and_then(|spare| self.nodes.get(spare));
        let (Some(spare), Some(record)) = (spare, self.carried(plan)) else { return vec![] };
        let (node, instance) = (&spare.node.name, &record.instance);
        let volumes =
            instance.all_volumes().zip(0..).filter(|(volume, _)| !is_shared(&self.providers, volume));
        let volumes = volumes.map(|(volume, index)| Action::Attach {
            node: node.clone(),
            provider: volume.provider.clone(),
            volume: volume.volume.clone(),
            index,
        });
        let ports = instance.networks.iter().zip(&spare.node.ports).map(|(network, port)| {
            let (node, provider, port) = (node.clone(), port.provider.clone(), port.port.clone());
            match network {
                Network::Vlans(Vlans { vlan, tagged, mac }) => {
                    let (tagged, mac) = (tagged.clone(), mac.clone());
                    Action::OpenPort { node, provider, port, vlan: *vlan, tagged, mac }
                }
                Network::Vif(vif) => Action::AttachVif { node, provider, port, vif: vif.clone() },
            }
        });
        let boot = match plan.decision.start {
            StartMethod::PowerOn => self.boot_action(plan),
            StartMethod::Warm | StartMethod::Kexec | StartMethod::PowerCycle | StartMethod::Deploy => None,
        };
        volumes.chain(ports).chain(boot).collect()
    }

    /// The action that sets the spare's boot source, if the instance has one.
    pub(crate) fn boot_action(&self, plan: &Plan) -> Option<Action> {
        let instance = &self.carried(plan)?.instance;
        let spare = &self.nodes.get(plan.decision.spare.as_ref()?)?.node;
        let boot = instance.boot_on(spare)?;
        Some(Action::SetBoot {
            node: spare.name.clone(),
            provider: boot.provider.clone(),
            instance: instance.name.clone(),
            image: boot.image.clone(),
            epoch: plan.epoch,
        })
    }

    /// The snapshot to take before `attach` attaches or restores a volume, if the policy enables it and nothing can write to the volume
    /// yet. A snapshot that was already requested is returned unchanged, even if the policy has changed (R1).
    pub(crate) fn snapshot_before(&self, plan: &Plan, attach: &Action) -> Option<Action> {
        let (Action::Attach { node, provider, volume, .. } | Action::Restore { node, provider, volume, .. }) =
            attach
        else {
            return None;
        };
        let of_it = |at: &ProviderId, of: &VolumeId| (at, of) == (provider, volume);
        let restores_it = |action: &Action| matches!(action, Action::Restore { provider: at, volume: of, .. } if of_it(at, of));
        if plan.tried(attach) || plan.intents.iter().any(|intent| restores_it(&intent.action)) {
            return None;
        }
        // A new snapshot would make the restore impossible.
        let is_newest_only = self.providers.get(provider)?.kind.has(ProviderCapability::RestoresNewestOnly);
        if is_newest_only && restore(self, plan).iter().any(restores_it) {
            return None;
        }
        let snapshots_it = |action: &&Action| matches!(action, Action::Snapshot { provider: at, volume: of, .. } if of_it(at, of));
        let requested = plan.intents.iter().map(|intent| &intent.action).find(snapshots_it);
        let takeover = &self.policies.get(&plan.decision.policy.0)?.policy.takeover;
        let wanted = || Action::Snapshot {
            node: node.clone(),
            provider: provider.clone(),
            volume: volume.clone(),
            name: SnapshotName::Failover(plan.id),
            keep: takeover.snapshots_kept,
        };
        requested.cloned().or_else(|| (takeover.snapshot_max > Millis(0)).then(wanted))
    }

    pub fn snapshot_actions(&self, plan: &Plan) -> Vec<Action> {
        self.move_actions(plan).iter().filter_map(|attach| self.snapshot_before(plan, attach)).collect()
    }
}
