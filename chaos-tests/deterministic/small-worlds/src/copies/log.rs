//! The product's state for one instance on `n1` with the spare `n2`, and the entries that these worlds put into its log.

use super::mirror::Stage;
use super::{Answer, CopyKind, Link, Reading, Version};
use crate::cluster::{instance, node};
use policies::*;
use std::hash::Hash;
use std::sync::Arc;

const DISK_SIZE: Bytes = Bytes(1 << 30);
const IN_SYNC: Reading = Reading { link: Link::InSync, is_alone: false };

#[derive(Clone)]
pub(super) struct Log {
    state: Arc<ClusterState>,
    /// The last reading of the replica on `n1`, which the state keeps.
    stored: Option<(Reading, Version)>,
}

impl Log {
    pub(super) fn in_sync(kind: CopyKind) -> Log {
        let state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };
        let mut log = Log { state: Arc::new(state), stored: None };
        log.add_disk_policy();
        log.commit(Command::ApplyInventory(Box::new(toml::from_str(&documents(kind)).unwrap()))).unwrap();
        log.commit(Command::Arm { reason: "o".into() }).unwrap();

        match kind {
            CopyKind::Drbd => {
                log.report_spare();
                log.report_replica(IN_SYNC, log.version());
            }
            CopyKind::Mirror => {
                log.report_mirror(Mirror::Detached, log.version());
                log.make_volume();
                log.report_mirror(Mirror::Ready, log.version());
                log.report_mirror(Mirror::InSync, log.version());
            }
        }
        log
    }

    fn add_disk_policy(&mut self) {
        let usual = &self.state.policies[&PolicyId::default()].policy;
        let policy = Box::new(usual.with([("disks.loss_max", "0s")]).unwrap());
        self.commit(Command::SetPolicy {
            name: "disks".parse().unwrap(),
            policy,
            check: None,
            reason: "o".into(),
        })
        .unwrap();
    }

    fn commit(&mut self, command: Command) -> Result<LogIndex, Rejected> {
        let index = LogIndex(self.state.applied.0 + 1);
        Arc::make_mut(&mut self.state).apply(index, &Proposal { at: Wall(0), by: "o".into(), command })?;
        Ok(index)
    }

    fn lead(&mut self, step: Step) -> Result<LogIndex, Rejected> {
        self.commit(Command::Lead { leader: LeaderEpoch(0), step })
    }

    fn record(&self) -> &InstanceRecord {
        &self.state.instances[&instance(0)]
    }

    pub(super) fn version(&self) -> Version {
        let replica = self.record().replications.values().next().map(|it| it.version);
        replica.or(self.record().copy.as_ref().map(|it| it.version)).unwrap_or_default().0
    }

    /// All that later entries depend on.
    pub(super) fn identity(&self) -> impl Hash + Eq + use<> {
        let replica = self.record().replications.values().next().map(|it| (it.own, &it.peer));
        let mirror = self.record().copy.as_ref().map(|it| (it.stage, it.was_whole, it.older));
        let stored = self.stored.map(|(reading, version)| (reading, version == self.version()));
        (format!("{replica:?} {mirror:?}"), stored, self.has_failover())
    }

    pub(super) fn has_failover(&self) -> bool {
        self.state.running().next().is_some()
    }

    /// It names no loss. The log may reject it.
    pub(super) fn propose_failover(&mut self) {
        let policy = self.record().policy.clone();
        let decision = Decision {
            instance: Some(instance(0)),
            from: node(0),
            spare: Some(node(1)),
            cause: Cause::Silent,
            evidence: Evidence::default(),
            policy: (policy.clone(), self.state.policies[&policy].version),
            gates: vec![],
            runners_up: vec![],
            shutdown: None,
            start: StartMethod::default(),
            rollback: None,
            stays_stopped: false,
            order: None,
            by_owner: false,
            was_down: false,
            preempts: vec![],
            fault: None,
            is_return: false,
        };
        let result = self.lead(Step::Begin(Box::new(decision)));
        assert_eq!(result.is_ok(), self.has_failover());
    }

    pub(super) fn cancel_failover(&mut self) {
        let plan = self.state.running().next().unwrap().id;
        self.commit(Command::Cancel { plan, reason: "o".into() }).unwrap();
    }

    pub(super) fn permit_write_alone(&mut self) -> bool {
        let request = WriteAloneRequest {
            resource: "r".parse().unwrap(),
            is_primary: true,
            disk: ReplicaDisk::UpToDate,
        };
        self.commit(Command::WriteAlone { node: node(0), request }).is_ok()
    }

    pub(super) fn report_replica(&mut self, reading: Reading, version: Version) {
        self.stored = Some((reading, version));
        self.report_holder(node(0), replica(true, reading), version);
    }

    /// The worst that a spare can say: always that it is in sync.
    pub(super) fn report_spare(&mut self) {
        self.report_holder(node(1), replica(false, IN_SYNC), 0);
    }

    fn report_holder(&mut self, node: NodeId, replica: Replica, version: Version) {
        let report = ReplicaReport {
            instance: instance(0),
            volume: "v".parse().unwrap(),
            version: LogIndex(version),
            reading: ReplicaReading::Up(replica),
        };
        let status = Box::new(HolderStatus { replicas: vec![report], ..HolderStatus::default() });
        let sender = Some(HolderIdentity { boot: BootId(1), machine: MachineId::default() });
        self.lead(Step::Holder { node, seen: self.state.applied, status, sender }).unwrap();
    }

    pub(super) fn report_mirror(&mut self, mirror: Mirror, version: Version) {
        let report = DiskReport {
            epoch: self.record().epoch,
            version: LogIndex(version),
            size: DISK_SIZE,
            mirror,
            trouble: None,
            checks: None,
        };
        self.commit(Command::Disk { node: node(0), report }).unwrap();
    }

    pub(super) fn disk_orders(&self) -> Answer {
        let DiskResponse::Runs(orders) = self.state.disk_response(&node(0)) else {
            unreachable!("the instance stays on its node")
        };
        Answer::Orders(Stage(orders.stage), orders.version.0)
    }

    fn make_volume(&mut self) {
        let Volume { provider, volume } = self.record().copy.as_ref().unwrap().volume.clone();
        let action = Action::MakeVolume { node: node(0), provider, volume, size: DISK_SIZE };
        let token = self.lead(Step::Operate { owner: OperationOwner::Node(node(0)), action }).unwrap();
        self.lead(Step::Resolve { token, outcome: Outcome::Done(Confirmation::ReadBack("r".to_owned())) })
            .unwrap();
    }
}

fn replica(is_primary: bool, reading: Reading) -> Replica {
    let link = match reading.link {
        Link::InSync => ReplicaLink::Connected { peer: ReplicaDisk::UpToDate, percent: None },
        Link::Resynchronizing => ReplicaLink::Connected { peer: ReplicaDisk::Inconsistent, percent: Some(0) },
        Link::Broken | Link::Unused => ReplicaLink::Connecting,
    };
    Replica {
        is_primary,
        is_suspended: reading.link == Link::Broken && !reading.is_alone,
        disk: ReplicaDisk::UpToDate,
        link,
        generation: Some(DataGeneration { current: 2, base: None, history: [0; 2] }),
        fault: None,
        symptom: None,
    }
}

fn documents(kind: CopyKind) -> String {
    let (provider, data) = match kind {
        CopyKind::Drbd => (
            "kind = 'drbd'\nvolumes.v.resource = 'r'",
            "volumes = [{ provider = 'p', volume = 'v' }]\nmounts = [{ volume = 'v', path = '/srv' }]",
        ),
        CopyKind::Mirror => ("kind = 'iscsi'\nurl = 'http://r'\ntoken = 't'", "policy = 'disks'"),
    };
    let nodes = [node(0), node(1)].map(|name| {
        let device = format!("{{ driver = 'ipmi', address = '{name}:1', user = 'u', password = 'p' }}");
        format!(
            "[[node]]\nname = '{name}'\ninitiator = 'iqn.{name}'\nagent_key = 'k'\nfencing = [{device}]\n"
        )
    });

    let instance = format!("[[instance]]\nname = '{}'\nnode = '{}'\n{data}", instance(0), node(0));
    format!("[[provider]]\nname = 'p'\n{provider}\n{}{instance}", nodes.concat())
}
