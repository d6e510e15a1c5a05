//! Whose fault it is that a link, a gateway or a volume fails on an instance's node (`docs/services.md`).
//!
//! The node's holder process reports the faults, and a few spares test the same dependencies. This module compares their reports. It never
//! takes a missing result for a success or a failure. `replicas.rs` stands in for the test of a DRBD volume, `moves.rs` has what may
//! follow, and `apply/holders/dependencies.rs` keeps the record.

mod moves;
mod replicas;

use crate::model::waiting::ReplicaWait;
use crate::model::{Verdict, Waiting};
use crate::state::{ClusterState, InstanceRecord, NetworkRecord, NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use vocabulary::*;

/// Maximum number of spares that test one instance's dependencies. Lower: one spare's own fault passes for a shared one. Higher: fewer
/// instances are tested at a time.
pub(crate) const TESTERS_MAX: usize = 3;
/// How long a node gets to recover after an outage that was not its own. Sessions, TCP and multipath all back off, so a spare may reach the
/// storage sooner. Lower: a node that is about to recover is fenced. Higher: one that does not recover is replaced later.
pub(crate) const RECOVERY_MAX: Millis = Millis::secs(120);

/// What the cluster remembers of an instance's faults. Empty below cluster level 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DependencyRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub episode: Option<Box<FaultEpisode>>,
    /// Set by an outage that other nodes had too, or may have had. No fault is the node's until the leader ends its time to recover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<OutageKind>,
    /// The nodes that the instance has recently left for a fault, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<Departure>,
    /// The spares that the instance has left for a fault, and that have not reported it gone.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub retests: BTreeMap<NodeId, Retest>,
    #[serde(skip_serializing_if = "NetworkRecord::is_empty")]
    pub network: NetworkRecord,
    /// Set only in a tenant's part of the state, which lacks the spares whose tests the blame follows from.
    #[serde(skip)]
    pub known_blame: Option<Box<Blame>>,
}

/// The time in which the instance's node reports one fault or more without a break.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FaultEpisode {
    /// The log index of the first report. `since` is its time.
    pub token: LogIndex,
    pub since: Wall,
    /// The spares that test the failing dependencies; `None` until the leader has chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub testers: Option<BTreeSet<NodeId>>,
    /// A spare has reported that a dependency works or fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_result: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutageKind {
    /// Only links and gateways have failed.
    Network,
    Storage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Departure {
    pub node: NodeId,
    pub at: Wall,
}

/// A spare tests this dependency until it works again. Meanwhile the spare does not fit the instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Retest {
    /// The log index of the entry that made the node a spare.
    pub token: LogIndex,
    pub dependency: Dependency,
}

/// The faults that an instance's node reports, and whose they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DependencyOutage {
    /// Never empty.
    pub faults: Vec<DependencyFault>,
    pub since: Wall,
    pub blame: Blame,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blame {
    /// A fault is confirmed, and this spare does not have it.
    Node {
        spare: NodeId,
    },
    /// This spare has the fault too, or the node still has time to recover from an outage.
    Shared {
        spare: NodeId,
        why: String,
    },
    Unknown {
        why: String,
    },
}

/// The spares that fail no test, each with a confirmed fault of the instance's node that it does not have. Never empty.
pub(crate) type WorkingSpares<'a> = BTreeMap<&'a NodeId, &'a DependencyFault>;

/// The result of comparing a node's faults with the spares' tests.
pub(crate) enum Comparison<'a> {
    NodeFault(WorkingSpares<'a>),
    /// This spare works, but the node still has time to recover.
    Recovering {
        spare: &'a NodeId,
    },
    /// A test has not ended, or no fault is confirmed yet.
    Testing {
        dependency: &'a Dependency,
    },
    Shared {
        spare: &'a NodeId,
        dependency: &'a Dependency,
        sign: SharedSign<'a>,
    },
    Unknown {
        dependency: &'a Dependency,
        why: String,
    },
}

/// What shows that a move to a spare would not help.
#[derive(Clone, Copy)]
pub(crate) enum SharedSign<'a> {
    /// The spare's own test has failed, with this error.
    FailedTest(&'a str),
    ReplicaWait(ReplicaWait),
}

/// Whether one spare has one fault of the instance's node.
enum Finding<'a> {
    Absent,
    Present { why: &'a str },
    Pending,
    Untestable { why: &'a str },
}

impl<'a> Finding<'a> {
    fn of_test(fault: &DependencyFault, result: Option<&'a DependencyResult>) -> Finding<'a> {
        match result {
            None => Finding::Pending,
            Some(DependencyResult::Works) if fault.symptom == Symptom::WritesHang => Finding::Untestable {
                why: "only writes hang, as when the storage is full, and a spare never writes",
            },
            Some(DependencyResult::Works) => Finding::Absent,
            Some(DependencyResult::Fails(why)) => Finding::Present { why },
            Some(DependencyResult::Unknown(why)) => Finding::Untestable { why },
        }
    }
}

/// What one spare has found.
enum SpareResult<'a> {
    /// The spare does not have this fault of the node, and fails no test.
    Works(&'a DependencyFault),
    Fails {
        dependency: &'a Dependency,
        why: &'a str,
    },
    Pending,
    Untestable {
        why: &'a str,
    },
}

impl DependencyRecord {
    pub(crate) fn is_empty(&self) -> bool {
        *self == DependencyRecord::default()
    }

    /// True while the leader has to look after the record.
    pub(crate) fn is_open(&self) -> bool {
        self.episode.is_some() || self.recovery.is_some()
    }

    /// The spares that test the faults of the present episode.
    pub(crate) fn testers(&self) -> impl Iterator<Item = &NodeId> {
        self.episode.iter().flat_map(|episode| episode.testers.iter().flatten())
    }
}

impl OutageKind {
    pub(crate) fn of(faults: &[DependencyFault]) -> OutageKind {
        match faults.iter().any(|it| it.dependency.is_storage()) {
            true => OutageKind::Storage,
            false => OutageKind::Network,
        }
    }
}

impl<'a> Comparison<'a> {
    /// The working spares if the fault is the node's, or else why nothing may be done to the node.
    pub(crate) fn into_node_fault(self, node: &NodeId) -> Result<WorkingSpares<'a>, Waiting> {
        let node = node.clone();
        match self {
            Comparison::NodeFault(spares) => Ok(spares),
            Comparison::Recovering { .. } => Err(Waiting::Recovering { node, max: RECOVERY_MAX }),
            Comparison::Testing { dependency } => {
                Err(Waiting::SparesTesting { node, dependency: dependency.clone() })
            }
            Comparison::Shared { spare, dependency, sign } => {
                let (dependency, spare) = (dependency.clone(), Some(spare.clone()));
                let replica_wait = match sign {
                    SharedSign::FailedTest(_) => None,
                    SharedSign::ReplicaWait(wait) => Some(wait),
                };
                Err(Waiting::SharedFault { node, dependency, spare, replica_wait })
            }
            Comparison::Unknown { dependency, why } => {
                Err(Waiting::UnknownFault { node, dependency: dependency.clone(), why })
            }
        }
    }

    fn into_blame(self, node: &NodeId) -> Option<Blame> {
        Some(match self {
            Comparison::NodeFault(spares) => Blame::Node { spare: spares.into_keys().next()?.clone() },
            Comparison::Recovering { spare } => {
                let why = format!("it works there by now, and {node} gets {RECOVERY_MAX} to recover");
                Blame::Shared { spare: spare.clone(), why }
            }
            Comparison::Testing { .. } => Blame::Unknown { why: "the spares are testing it".to_owned() },
            Comparison::Shared { spare, sign, .. } => {
                let why = match sign {
                    SharedSign::FailedTest(error) => error,
                    SharedSign::ReplicaWait(wait) => wait.text(),
                };
                Blame::Shared { spare: spare.clone(), why: why.to_owned() }
            }
            Comparison::Unknown { why, .. } => Blame::Unknown { why },
        })
    }
}

impl NodeRecord {
    /// The faults in the holder's last report of this instance, however old that is.
    pub(crate) fn faults_of(&self, record: &InstanceRecord) -> &[DependencyFault] {
        self.holding_of(record).map_or(&[], |holding| &holding.faults)
    }

    /// True if the node is fenced or has failed. A node that is only degraded may still run, and its holder process may still report.
    pub(crate) fn is_down(&self) -> bool {
        let has_died = matches!(&self.verdict, Verdict::Failed(cause) if !cause.is_reachable());
        has_died || matches!(self.state, NodeState::Fencing { .. } | NodeState::Quarantined { .. })
    }

    /// True if the node was judged failed without any heartbeat. The log then does not record that its holder is silent too.
    pub(crate) fn has_failed_in_silence(&self) -> bool {
        matches!(self.verdict, Verdict::Failed(_)) && !self.evidence.has_heartbeats()
    }

    /// True if the holder's last report still describes the node, as far as the log shows.
    pub(crate) fn is_reporting(&self) -> bool {
        self.has_current_report() && !self.is_down() && self.holder.as_ref().is_some_and(|it| !it.is_outdated)
    }

    /// True for a spare whose holder process carries out tests. One of release 0.3 does not, and reports no inspections either.
    pub(crate) fn can_test(&self) -> bool {
        self.stands_by() && self.is_reporting() && !self.may_have_old_holder() && !self.has_second_holder()
    }

    /// The results in the holder's last report that concern this instance, whatever their token.
    pub(crate) fn test_reports<'a>(
        &'a self,
        instance: &InstanceId,
    ) -> impl Iterator<Item = &'a DependencyReport> {
        self.holder.iter().flat_map(|it| &it.status.tested).filter(move |it| it.instance == *instance)
    }

    pub(crate) fn test_result(
        &self,
        instance: &InstanceId,
        token: LogIndex,
        dependency: &Dependency,
    ) -> Option<&DependencyResult> {
        let report = self.test_reports(instance).find(|it| it.token == token && it.dependency == *dependency);
        report.map(|it| &it.result)
    }
}

impl ClusterState {
    /// `None` if the instance's node reports no fault. A report that is no longer current counts only while a spare has the fault too.
    pub fn dependency_outage(&self, record: &InstanceRecord) -> Option<DependencyOutage> {
        let since = record.dependencies.episode.as_ref()?.since;
        let host = self.nodes.get(&record.node).filter(|host| !host.is_down())?;

        let is_known = |it: &Comparison| host.is_reporting() || matches!(it, Comparison::Shared { .. });
        let blame = match &record.dependencies.known_blame {
            Some(blame) => Blame::clone(blame),
            None => self.compare_faults(record).filter(is_known)?.into_blame(&record.node)?,
        };

        Some(DependencyOutage { faults: host.faults_of(record).to_vec(), since, blame })
    }

    /// `None` if the last report of the instance's node has no fault.
    pub(crate) fn compare_faults<'a>(&'a self, record: &'a InstanceRecord) -> Option<Comparison<'a>> {
        self.compare(record, |_| true)
    }

    /// Like `compare_faults`, but only a fault of the storage can be the node's.
    pub(crate) fn compare_storage_faults<'a>(&'a self, record: &'a InstanceRecord) -> Option<Comparison<'a>> {
        self.compare(record, Dependency::is_storage)
    }

    /// The spares whose results count for the present episode.
    pub(crate) fn testers_of<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = &'a NodeRecord> {
        record.dependencies.testers().filter_map(|name| self.nodes.get(name)).filter(|spare| spare.can_test())
    }

    fn compare<'a>(
        &'a self,
        record: &'a InstanceRecord,
        counts: fn(&Dependency) -> bool,
    ) -> Option<Comparison<'a>> {
        let (episode, host) = (record.dependencies.episode.as_ref()?, self.nodes.get(&record.node)?);
        let faults = host.faults_of(record);
        let dependency = faults.iter().map(|it| &it.dependency).find(|it| counts(it))?;

        if let Some(shared) = faults.iter().find_map(|it| self.shared_replica_fault(record, host, it)) {
            return Some(shared);
        }

        let (mut working, mut is_pending) = (WorkingSpares::new(), episode.testers.is_none());
        let (mut shared, mut untestable) = (None, None);
        for tester in self.testers_of(record) {
            let spare = &tester.node.name;
            let finding_of = |fault: &DependencyFault| {
                let tested = tester.test_result(&record.instance.name, episode.token, &fault.dependency);
                self.replica_finding(record, host, tester, fault)
                    .unwrap_or_else(|| Finding::of_test(fault, tested))
            };

            match spare_result(faults, counts, finding_of) {
                SpareResult::Works(fault) => drop(working.insert(spare, fault)),
                SpareResult::Fails { dependency, why } => {
                    let sign = SharedSign::FailedTest(why);
                    shared.get_or_insert(Comparison::Shared { spare, dependency, sign });
                }
                SpareResult::Pending => is_pending = true,
                SpareResult::Untestable { why } => {
                    untestable = Some(format!("{spare} cannot test it: {why}"));
                }
            }
        }

        if !working.is_empty() {
            if let Some(why) = self.repeated_hang(record, faults) {
                return Some(Comparison::Unknown { dependency, why });
            }
            return Some(compare_with_working(record, host, dependency, working));
        }
        // A spare may have a fault of its own, so one failure shows nothing while another spare may yet succeed.
        if is_pending {
            return Some(Comparison::Testing { dependency });
        }
        shared.or_else(|| {
            let why =
                untestable.unwrap_or_else(|| "no spare that fits is running and can test it".to_owned());
            Some(Comparison::Unknown { dependency, why })
        })
    }

    /// Why the spares' reads show nothing, if the storage hangs on a node that is taking over from one on which it hung too. A storage that
    /// holds back all writes looks like that, because a node's reads queue behind its writes. Each spare would be fenced in turn.
    fn repeated_hang(&self, record: &InstanceRecord, faults: &[DependencyFault]) -> Option<String> {
        let decision = &self.plan_of_instance(&record.instance.name)?.decision;
        let is_taking_over = decision.spare.as_ref() == Some(&record.node);
        let hung_before = decision.fault.as_ref().is_some_and(DependencyFault::is_storage_hang);
        let hangs_now = faults.iter().any(DependencyFault::is_storage_hang);

        (is_taking_over && hung_before && hangs_now).then(|| {
            format!("it hung on {} too, so the storage may be full or block all writes", decision.from)
        })
    }
}

fn compare_with_working<'a>(
    record: &InstanceRecord,
    host: &NodeRecord,
    dependency: &'a Dependency,
    mut working: WorkingSpares<'a>,
) -> Comparison<'a> {
    if record.dependencies.recovery.is_some()
        && let Some(spare) = working.keys().copied().next()
    {
        return Comparison::Recovering { spare };
    }
    if !host.is_reporting() || host.stale_reason_for(record).is_some() {
        let why =
            host.holder_fault_for(record).unwrap_or_else(|| "its holder's report is out of date".to_owned());
        return Comparison::Unknown { dependency, why };
    }

    working.retain(|_, fault| fault.is_confirmed);
    if working.is_empty() { Comparison::Testing { dependency } } else { Comparison::NodeFault(working) }
}

/// Sums up one spare's tests of the node's faults. A failure counts for any of them, a success only for those that `counts` selects.
fn spare_result<'a>(
    faults: &'a [DependencyFault],
    counts: fn(&Dependency) -> bool,
    finding_of: impl Fn(&DependencyFault) -> Finding<'a>,
) -> SpareResult<'a> {
    let (mut absent, mut is_pending, mut untestable) = (vec![], false, "");
    for fault in faults {
        let dependency = &fault.dependency;
        match finding_of(fault) {
            Finding::Present { why } => return SpareResult::Fails { dependency, why },
            Finding::Pending => is_pending = true,
            Finding::Absent | Finding::Untestable { .. } if !counts(dependency) => {}
            Finding::Absent => absent.push(fault),
            Finding::Untestable { why } => untestable = why,
        }
    }

    match absent.into_iter().min_by_key(|fault| !fault.is_confirmed) {
        _ if is_pending => SpareResult::Pending,
        Some(fault) => SpareResult::Works(fault),
        None => SpareResult::Untestable { why: untestable },
    }
}
