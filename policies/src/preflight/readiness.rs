//! Checks in advance the ports, volumes and boot images that a failover will need from providers.
//!
//! Without these checks, only a failover would reveal a missing port, deleted volume or unserved image. This module does not send requests,
//! commit results or block failovers. A spare whose port is known to be missing does not fit, and an instance that lacks an object is
//! uncovered.
//!
//! An unknown result rules out no spare: one unreachable switch controller would then stop all failovers.

mod blocklists;
mod queues;

pub(crate) use blocklists::blocklist_check;

use crate::model::{Subject, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeState};
use crate::util::pace::pause_after;
use queues::{CheckQueues, DueChecks};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;
use vocabulary::*;

/// Mean interval between checks of one object. Each object uses 0.5 to 1.5 times this, which spreads the load. Lower: more load on storage
/// and switches (10,000 objects are 170 requests a second). Higher: a lost object is noticed later, possibly only by a failover.
pub const CHECK_EVERY: Millis = Millis(60_000);
/// How often the wait reasons are recomputed from the check results. Lower: an unavailable provider causes repeated passes over all its
/// objects. Higher: the displayed reasons are staler.
const REASONS_EVERY: Millis = Millis(1000);
/// Maximum number of spares and instances that get a wait reason, which bounds the work per input. The coverage lists all of them.
pub(crate) const REASONS_MAX: usize = 100;
/// Maximum stored length of a provider's message, in characters.
const MESSAGE_CHARS_MAX: usize = 300;

fn clipped(finding: Finding) -> Finding {
    let clip = |message: String| match message.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", message.get(..end).unwrap_or_default()),
        None => message,
    };
    match finding {
        Finding::Fine => Finding::Fine,
        Finding::Unclaimed => Finding::Unclaimed,
        Finding::Unprovable(message) => Finding::Unprovable(clip(message)),
        Finding::Absent(message) => Finding::Absent(clip(message)),
        Finding::Faulty(message) => Finding::Faulty(clip(message)),
        Finding::Inconclusive(message) => Finding::Inconclusive(clip(message)),
    }
}

/// The latest finding for an object, and its age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckResult {
    pub check: Arc<Check>,
    pub finding: Finding,
    pub age: Millis,
    /// How long the object's findings have been of the same kind as the latest one.
    pub lasting: Millis,
}

impl CheckResult {
    /// True if an instance that needs the object could not fail over. A port without a link can still be closed, and a failover
    /// continues without a snapshot.
    fn is_blocking(&self) -> bool {
        match (&self.finding, &*self.check) {
            (Finding::Fine | Finding::Unprovable(_), _)
            | (_, Check::Snapshot(_) | Check::Backup(_) | Check::Blocked(_))
            | (Finding::Faulty(_), Check::Port(_)) => false,
            (Finding::Absent(_) | Finding::Unclaimed, _)
            | (Finding::Faulty(_), Check::Volume(_) | Check::Boot(_) | Check::Free(_)) => true,
            (Finding::Inconclusive(_), _) => self.lasting > INCONCLUSIVE_MAX,
        }
    }
}

/// Looks up an object's check result, unless it is fine.
pub(crate) type TroubleLookup<'a> = &'a dyn Fn(&Check) -> Option<CheckResult>;

/// What the instance would lack in a failover: its volumes, its boot source, and ports that could not be closed. If the node has no fencing
/// device, any isolation that cannot be proven is reported too.
pub(crate) fn lacks(instance: &Instance, from: &Node, trouble: TroubleLookup) -> Option<Waiting> {
    let no_proof =
        |checked: &CheckResult| from.fencing.is_empty() && matches!(checked.finding, Finding::Unprovable(_));
    not_ready(needs(instance).chain(ports(from)), trouble, |checked| {
        checked.is_blocking() || no_proof(checked)
    })
}

/// The volumes and ports that a fence of the instance's node revokes.
pub(crate) fn isolated(instance: &Instance, from: &Node) -> impl Iterator<Item = Check> {
    instance.all_volumes().cloned().map(Check::Volume).chain(ports(from))
}

/// Picks any one object at this provider that a failover would need. For a volume, also returns the volume's instance.
pub(crate) fn any_check<'a>(
    state: &'a ClusterState,
    at: &ProviderId,
) -> Option<(Check, Option<&'a InstanceRecord>)> {
    let of_instances = state.instances.values().flat_map(|it| {
        needs(&it.instance).map(move |check| (matches!(check, Check::Volume(_)).then_some(it), check))
    });
    let of_nodes = state
        .nodes
        .values()
        .flat_map(|it| ports(&it.node).chain(claim_checks(&it.node)))
        .map(|it| (None, it));
    of_instances.chain(of_nodes).find(|(_, check)| check.provider() == at).map(|(user, check)| (check, user))
}

/// What an instance needs wherever it runs.
fn needs(instance: &Instance) -> impl Iterator<Item = Check> {
    let volumes = instance.all_volumes().cloned().map(Check::Volume);
    volumes.chain(instance.boot.iter().cloned().map(Check::Boot))
}

/// The optional features that the instance's policy uses: snapshots and backups.
pub(crate) fn optional_checks<'a>(
    state: &ClusterState,
    record: &'a InstanceRecord,
) -> impl Iterator<Item = Check> + use<'a> {
    let policy = state.policies.get(&record.policy).map(|record| &record.policy);
    let snapshots = policy.is_some_and(|policy| policy.takeover.snapshot_max > Millis(0));
    let backups = policy.is_some_and(|policy| policy.backups.kept > 0) || state.rounds(record).is_some();
    let of_each = |wants: bool| record.instance.all_volumes().filter(move |_| wants).cloned();
    of_each(snapshots).map(Check::Snapshot).chain(of_each(backups).map(Check::Backup))
}

fn ports(node: &Node) -> impl Iterator<Item = Check> {
    node.ports.iter().cloned().map(Check::Port)
}

/// Checks that the spare's clouds reserve it for this cluster.
fn claim_checks(node: &Node) -> impl Iterator<Item = Check> {
    node.fencing.iter().filter_map(|device| {
        let provider = device.cloud()?;
        let node = device.node_at(provider)?.to_owned();
        Some(Check::Free(CloudNode { provider: provider.clone(), node }))
    })
}

/// Why a spare cannot be used: another user of its cloud has it or could get it. If our start failed, we would fence that user's machine.
pub(crate) fn taken(node: &Node, trouble: TroubleLookup) -> Option<Finding> {
    claim_checks(node).find_map(|check| trouble(&check).map(|checked| checked.finding).filter(is_unusable))
}

/// True if the object is known to be unusable.
fn is_unusable(finding: &Finding) -> bool {
    match finding {
        Finding::Absent(_) | Finding::Faulty(_) | Finding::Unclaimed => true,
        Finding::Fine | Finding::Unprovable(_) | Finding::Inconclusive(_) => false,
    }
}

/// The findings that exclude a spare, and checks that have been inconclusive for too long.
fn lacks_of_spare(node: &Node, trouble: TroubleLookup) -> Option<Waiting> {
    let is_blocking =
        |checked: &CheckResult| checked.is_blocking() || matches!(checked.finding, Finding::Faulty(_));
    not_ready(ports(node).chain(claim_checks(node)), trouble, is_blocking)
}

fn not_ready(
    checks: impl Iterator<Item = Check>,
    trouble: TroubleLookup,
    is_blocking: impl Fn(&CheckResult) -> bool,
) -> Option<Waiting> {
    let found = checks.filter_map(|check| trouble(&check)).filter(is_blocking);
    let lacks: Vec<_> = found.map(|checked| (Check::clone(&checked.check), checked.finding)).collect();
    (!lacks.is_empty()).then_some(Waiting::NotReady { lacks })
}

/// The spare's ports that are known not to work, by index. An inconclusive check excludes no spare: an unreachable switch must not stop
/// every failover.
pub(crate) fn unusable_ports(node: &Node, trouble: TroubleLookup) -> Vec<(usize, Finding)> {
    let findings = ports(node).map(|port| Some(trouble(&port)?.finding)).enumerate();
    findings.filter_map(|(at, finding)| Some((at, finding.filter(is_unusable)?))).collect()
}

/// The leader's checks and their results. Lost with the leadership; a new leader checks everything again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checks {
    queues: CheckQueues,
    objects: BTreeMap<Arc<Check>, CheckedObject>,
    /// The checks whose latest finding is not fine.
    troubled: BTreeSet<Arc<Check>>,
    /// The checks in `troubled` whose finding is [`Finding::Unclaimed`].
    unclaimed: BTreeSet<Arc<Check>>,
    /// The checks in `objects` that read a blocklist entry.
    blocklists: BTreeSet<Arc<Check>>,
    /// Cached reasons why spares are unusable and instances not ready, with the time of computation.
    reasons: Option<(Mono, Vec<(Subject, Waiting)>)>,
}

#[derive(Clone, Debug, Default)]
struct CheckedObject {
    owners: Vec<Subject>,
    latest: Option<TimedFinding>,
}

#[derive(Clone, Debug)]
struct TimedFinding {
    finding: Finding,
    at: Mono,
    since: Mono,
}

impl Checks {
    /// Updates the set of checks to match the inventory. New checks are due at once.
    pub(crate) fn sync_inventory(&mut self, state: &ClusterState, now: Mono) {
        let mut wanted: BTreeMap<Arc<Check>, CheckedObject> = BTreeMap::new();
        let mut want = |check: Check, owner: Subject| {
            // The queues keep the key of a known check, so a new key would store it twice.
            let known = self.objects.get_key_value(&check).map(|(known, _)| Arc::clone(known));
            let owners = &mut wanted.entry(known.unwrap_or_else(|| Arc::new(check))).or_default().owners;
            if owners.is_empty() {
                // Nearly every object has one owner.
                owners.reserve_exact(1);
            }
            owners.push(owner);
        };
        for (name, record) in &state.nodes {
            ports(&record.node).for_each(|check| want(check, Subject::Node(name.clone())));
            blocklists::checks_of(state, record).for_each(|check| want(check, Subject::Node(name.clone())));
            if matches!(record.state, NodeState::Spare | NodeState::Reserved { .. }) {
                claim_checks(&record.node).for_each(|check| want(check, Subject::Node(name.clone())));
            }
        }
        for (name, record) in &state.instances {
            let checks = needs(&record.instance).chain(optional_checks(state, record));
            checks.for_each(|check| want(check, Subject::Instance(name.clone())));
        }

        let unchanged = self.queues.sync(state, |check| wanted.contains_key(check));
        for (check, object) in &mut wanted {
            if unchanged.contains(check.provider())
                && let Some(known) = self.objects.get_mut(check)
            {
                object.latest = known.latest.take();
            } else if let Some(queue) = self.queues.get_mut(check.provider()) {
                queue.checks.schedule(check, now);
            }
        }

        self.troubled.retain(|check| wanted.get(check).is_some_and(|object| object.latest.is_some()));
        self.unclaimed.retain(|check| self.troubled.contains(check));
        self.blocklists = wanted.keys().filter(|it| matches!(***it, Check::Blocked(_))).cloned().collect();
        self.objects = wanted;
        self.reasons = None;
    }

    /// Drops the claim checks of a node that is no longer a spare.
    pub(crate) fn remove_spare(&mut self, node: &Node) {
        claim_checks(node).for_each(|check| self.remove(&check));
        self.reasons = None;
    }

    fn remove(&mut self, check: &Check) {
        self.objects.remove(check);
        self.troubled.remove(check);
        self.unclaimed.remove(check);
        self.blocklists.remove(check);
        if let Some(queue) = self.queues.get_mut(check.provider()) {
            queue.checks.remove(check);
        }
    }

    fn first_owner(&self, check: &Check) -> Option<&Subject> {
        self.objects.get(check)?.owners.first()
    }

    pub(crate) fn user_of(&self, check: &Check) -> Option<&InstanceId> {
        let Check::Volume(_) = check else { return None };
        match self.first_owner(check)? {
            Subject::Instance(instance) => Some(instance),
            Subject::Node(_) | Subject::Plan(_) => None,
        }
    }

    pub(crate) fn node_of(&self, check: &Check) -> Option<&NodeId> {
        match self.first_owner(check)? {
            Subject::Node(node) => Some(node),
            Subject::Instance(_) | Subject::Plan(_) => None,
        }
    }

    /// Makes the node's checks due at once, because the node was repaired and its results are stale.
    pub(crate) fn recheck(&mut self, node: &Node, now: Mono) {
        ports(node).chain(claim_checks(node)).for_each(|check| self.make_due(&check, now));
    }

    /// Makes the check due at once, unless it is in flight.
    pub(crate) fn make_due(&mut self, check: &Check, now: Mono) {
        if let Some(queue) = self.queues.get_mut(check.provider()) {
            queue.checks.reschedule(check, now);
        }
    }

    /// Makes all checks at the provider due at once, ahead of those at other providers.
    pub(crate) fn recheck_provider(&mut self, provider: &ProviderId) {
        if let Some(queue) = self.queues.get_mut(provider) {
            queue.checks.reschedule_all(Mono(0));
        }
    }

    /// The number of checks that are due or in flight, for each provider that has any.
    pub(crate) fn pending(&self, now: Mono) -> BTreeMap<ProviderId, usize> {
        self.queues
            .iter()
            .map(|(name, queue)| {
                (name.clone(), queue.checks.in_flight().len() + queue.checks.due(now).count())
            })
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    /// Returns the checks to send now.
    pub(crate) fn due(&mut self, now: Mono) -> DueChecks {
        self.queues.begin(now, !self.blocklists.is_empty())
    }

    /// Records the results of a batch. The checks that the provider has left out are due again at once.
    pub(crate) fn record_batch(
        &mut self,
        provider: &ProviderId,
        results: Vec<(Check, Option<Finding>)>,
        now: Mono,
    ) {
        let Some(queue) = self.queues.get_mut(provider) else { return };
        queue.end_batch(&results, now);

        for (check, finding) in results {
            if let Some(finding) = finding {
                self.record_finding(&check, finding, now);
            }
        }
    }

    /// Records a result. An unexpected result is dropped: its object has been reconfigured since the check began.
    pub(crate) fn record_finding(&mut self, check: &Check, finding: Finding, now: Mono) {
        let Some(queue) = self.queues.get_mut(check.provider()) else { return };
        let (Some(check), Some(object)) = (queue.checks.end(check), self.objects.get_mut(check)) else {
            return;
        };
        let kind = std::mem::discriminant(&finding);
        let last = object.latest.take().filter(|last| std::mem::discriminant(&last.finding) == kind);
        queue.schedule_next(&check, &finding, last.is_none(), now);

        match finding {
            Finding::Fine => drop(self.troubled.remove(&check)),
            Finding::Absent(_)
            | Finding::Faulty(_)
            | Finding::Unclaimed
            | Finding::Unprovable(_)
            | Finding::Inconclusive(_) => {
                self.troubled.insert(Arc::clone(&check));
            }
        }
        match finding == Finding::Unclaimed {
            true => self.unclaimed.insert(Arc::clone(&check)),
            false => self.unclaimed.remove(&check),
        };
        let since = last.map_or(now, |last| last.since);
        object.latest = Some(TimedFinding { finding: clipped(finding), at: now, since });
    }

    pub(crate) fn all(&self, now: Mono) -> Vec<CheckResult> {
        self.objects.iter().filter_map(|(check, object)| object.result(check, now)).collect()
    }

    /// The object's check result, unless it is fine.
    pub(crate) fn trouble(&self, check: &Check, now: Mono) -> Option<CheckResult> {
        let check = self.troubled.get(check)?;
        self.objects.get(check)?.result(check, now)
    }

    /// The spares that are unallocated in their cloud, with the age of that finding.
    pub(crate) fn unclaimed(&self, now: Mono) -> impl Iterator<Item = (&NodeId, Millis)> {
        let found = self.unclaimed.iter().filter_map(|check| self.objects.get(check));
        let nodes = found.filter_map(move |object| {
            let found = object.latest.as_ref()?;
            let owners = object.owners.iter().map(move |owner| (owner, now.since(found.at)));
            Some(owners.filter_map(|(owner, age)| match owner {
                Subject::Node(node) => Some((node, age)),
                Subject::Instance(_) | Subject::Plan(_) => None,
            }))
        });
        nodes.flatten()
    }

    /// Unusable spares and instances that could not fail over, each with the reason.
    pub(crate) fn reasons(&mut self, state: &ClusterState, now: Mono) -> &[(Subject, Waiting)] {
        let every = Millis(REASONS_EVERY.0 + pause_after(self.troubled.len() * 4).0);
        let old = self.reasons.take().filter(|(at, _)| now.since(*at) < every);
        &self.reasons.insert(old.unwrap_or_else(|| (now, self.reasons_now(state, now)))).1
    }

    fn reasons_now(&self, state: &ClusterState, now: Mono) -> Vec<(Subject, Waiting)> {
        if self.troubled.is_empty() {
            return vec![];
        }

        // Dead devices make all their objects inconclusive. Those give no reason at first, and later more than are kept.
        let mut inconclusive = 0;
        let owners = self.objects.values().filter(|object| match &object.latest {
            None | Some(TimedFinding { finding: Finding::Fine, .. }) => false,
            Some(TimedFinding { finding: Finding::Inconclusive(_), since, .. }) => {
                let is_lasting = now.since(*since) > INCONCLUSIVE_MAX;
                inconclusive += usize::from(is_lasting);
                is_lasting && inconclusive <= 10 * REASONS_MAX
            }
            Some(_) => true,
        });
        let subjects: BTreeSet<Subject> =
            owners.flat_map(|object| &object.owners).map(|owner| affected_subject(owner, state)).collect();
        let trouble = |check: &Check| self.trouble(check, now);
        let reason = |subject: Subject| {
            let why = match &subject {
                Subject::Node(name) => lacks_of_spare(&state.nodes.get(name)?.node, &trouble),
                Subject::Instance(name) => {
                    let record = state.instances.get(name)?;
                    lacks(&record.instance, &state.nodes.get(&record.node)?.node, &trouble)
                }
                Subject::Plan(_) => None,
            };
            why.map(|why| (subject, why))
        };
        subjects.into_iter().filter_map(reason).take(REASONS_MAX).collect()
    }
}

impl CheckedObject {
    fn result(&self, check: &Arc<Check>, now: Mono) -> Option<CheckResult> {
        let TimedFinding { finding, at, since } = self.latest.as_ref()?;
        let (age, lasting) = (now.since(*at), at.since(*since));
        Some(CheckResult { check: Arc::clone(check), finding: finding.clone(), age, lasting })
    }
}

/// The subject that a faulty object affects. A node's ports affect its instance, if it has one.
fn affected_subject(owner: &Subject, state: &ClusterState) -> Subject {
    match owner {
        Subject::Node(node) => match state.any_resident(node) {
            Some(record) => Subject::Instance(record.instance.name.clone()),
            None => owner.clone(),
        },
        Subject::Instance(_) | Subject::Plan(_) => owner.clone(),
    }
}

#[cfg(test)]
mod tests;
