//! Checks in advance the ports, volumes and boot images that a failover will need from providers.
//!
//! Without these checks, only a failover would reveal a missing port, deleted volume or unserved image. This module does not send requests,
//! commit results or block failovers. A spare whose port is known to be missing does not fit, and an instance that lacks an object is
//! uncovered.
//!
//! An unknown result rules out no spare: one unreachable switch controller would then stop all failovers.

mod blocklists;

pub(crate) use blocklists::blocklist_check;

use crate::model::{Subject, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeState};
use crate::util::pace::{RateLimit, pause_after};
use crate::util::periodic::PeriodicChecks;
use crate::util::schedule::spread;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;
use vocabulary::*;

/// Mean interval between checks of one object. Each object uses 0.5 to 1.5 times this, which spreads the load. Lower: more load on storage
/// and switches (10,000 objects are 170 requests a second). Higher: a lost object is noticed later, possibly only by a failover.
pub const CHECK_EVERY: Millis = Millis(60_000);
/// Pause after a negative result. Lower: a provider that has just restarted gets all checks at once. Higher: a repaired or wrongly
/// reported fault excludes a spare longer.
const RECHECK_AFTER: Millis = Millis(10_000);
/// Maximum concurrent checks per provider. Lower: a slow provider is checked too rarely. Higher: a slow provider is even slower when a
/// failover needs it.
const CHECKS_IN_FLIGHT_MAX: usize = 4;
/// How often the wait reasons are recomputed from the check results. Lower: an unavailable provider causes repeated passes over all its
/// objects. Higher: the displayed reasons are staler.
const REASONS_EVERY: Millis = Millis(1000);
/// Maximum number of spares and instances that get a wait reason, which bounds the work per input. The coverage lists all of them.
pub(crate) const REASONS_MAX: usize = 100;
/// Maximum stored length of a provider's message, in characters.
const MESSAGE_CHARS_MAX: usize = 300;

/// This object's check interval. It varies by object so that checks do not coincide.
fn pause(check: &Check) -> Millis {
    if let Check::Blocked(_) = check {
        return blocklists::READ_EVERY;
    }
    spread(&check.to_string(), CHECK_EVERY)
}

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
    queues: BTreeMap<ProviderId, CheckQueue>,
    objects: BTreeMap<Arc<Check>, CheckedObject>,
    /// The checks whose latest finding is not fine.
    troubled: BTreeSet<Arc<Check>>,
    /// The checks in `troubled` whose finding is [`Finding::Unclaimed`].
    unclaimed: BTreeSet<Arc<Check>>,
    /// The checks in `objects` that read a blocklist entry.
    blocklists: BTreeSet<Arc<Check>>,
    /// Cached reasons why spares are unusable and instances not ready, with the time of computation.
    reasons: Option<(Mono, Vec<(Subject, Waiting)>)>,
    /// Across all providers. Lower: a new leader knows the objects later. Higher: its first checks delay failovers.
    rate: RateLimit<100, 100>,
}

#[derive(Clone, Debug)]
struct CheckQueue {
    /// The provider's configuration. If it changes, all checks are repeated.
    kind: ProviderKind,
    checks: PeriodicChecks<Arc<Check>, CHECKS_IN_FLIGHT_MAX>,
}

impl CheckQueue {
    /// The due time of the check that has waited longest.
    fn due_since(&self, now: Mono) -> Option<Mono> {
        self.checks.due(now).next().map(|(at, _)| *at)
    }

    /// Begins up to `max` checks. Those of blocklist entries go first: a fence rests on an entry now, while the other checks only prepare
    /// a failover. Without `has_entries`, the queue is not searched for any.
    fn begin(&mut self, now: Mono, max: usize, has_entries: bool) -> Vec<Arc<Check>> {
        let room = self.checks.room().min(max);
        let due = || self.checks.due(now).map(|(_, check)| check);
        let is_entry = |check: &Check| matches!(check, Check::Blocked(_));

        let mut begun = vec![];
        if has_entries {
            begun.extend(due().filter(|it| is_entry(it)).take(room).cloned());
        }
        let others_max = room - begun.len();
        begun.extend(due().filter(|it| !is_entry(it)).take(others_max).cloned());

        for check in &begun {
            self.checks.begin(check);
        }
        begun
    }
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
        let mut want = |check: Check, owner: Subject| match wanted.get_mut(&check) {
            Some(object) => object.owners.push(owner),
            None => drop(wanted.insert(Arc::new(check), CheckedObject { owners: vec![owner], latest: None })),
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

        self.queues.retain(|name, queue| state.providers.get(name).is_some_and(|it| it.kind == queue.kind));
        let unchanged: BTreeSet<ProviderId> = self.queues.keys().cloned().collect();
        for (name, provider) in &state.providers {
            let new = || CheckQueue { kind: provider.kind.clone(), checks: PeriodicChecks::default() };
            self.queues.entry(name.clone()).or_insert_with(new);
        }
        for queue in self.queues.values_mut() {
            queue.checks.retain(|check| wanted.contains_key(check));
        }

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
        let owner = self.first_owner(check)?;
        if let (Check::Volume(_), Subject::Instance(instance)) = (check, owner) {
            Some(instance)
        } else {
            None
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
        let count = |queue: &CheckQueue| queue.checks.in_flight().len() + queue.checks.due(now).count();
        self.queues
            .iter()
            .map(|(name, queue)| (name.clone(), count(queue)))
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    /// Returns the checks to send now. If the rate limit does not allow all, the providers that have waited longest go first.
    pub(crate) fn due(&mut self, now: Mono) -> Vec<Check> {
        let (mut due, available) = (vec![], self.rate.available(now));
        if available == 0 {
            return due;
        }

        let mut queues = Vec::from_iter(self.queues.values_mut().filter(|it| it.due_since(now).is_some()));
        if queues.len() * CHECKS_IN_FLIGHT_MAX > available {
            queues.sort_by_key(|queue| queue.due_since(now));
        }

        for queue in queues {
            let begun = queue.begin(now, available - due.len(), !self.blocklists.is_empty());
            due.extend(begun.iter().map(|check| Check::clone(check)));
        }
        self.rate.record(due.len());
        due
    }

    /// Records a result. An unexpected result is dropped: its object has been reconfigured since the check began.
    pub(crate) fn record_finding(&mut self, check: &Check, finding: Finding, now: Mono) {
        let Some(queue) = self.queues.get_mut(check.provider()) else { return };
        let (Some(check), Some(object)) = (queue.checks.end(check), self.objects.get_mut(check)) else {
            return;
        };
        let kind = std::mem::discriminant(&finding);
        let last = object.latest.take().filter(|last| std::mem::discriminant(&last.finding) == kind);
        let pause = match &finding {
            Finding::Fine | Finding::Unprovable(_) | Finding::Inconclusive(_) => pause(&check),
            Finding::Absent(_) | Finding::Faulty(_) | Finding::Unclaimed => RECHECK_AFTER,
        };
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
        queue.checks.schedule(&check, now + pause);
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
        let objects = self.troubled.iter().filter_map(|check| self.objects.get(check));
        // Dead devices make all their objects inconclusive. Those give no reason at first, and later more than are kept.
        let (inconclusive, others): (Vec<_>, Vec<_>) = objects
            .filter_map(|object| Some((object, object.latest.as_ref()?)))
            .partition(|(_, latest)| matches!(latest.finding, Finding::Inconclusive(_)));
        let lasting = inconclusive.into_iter().filter(|(_, it)| now.since(it.since) > INCONCLUSIVE_MAX);
        let owners = others.into_iter().chain(lasting.take(10 * REASONS_MAX)).map(|(object, _)| object);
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
        Subject::Node(node) => match state.instance_on(node) {
            Some(record) => Subject::Instance(record.instance.name.clone()),
            None => owner.clone(),
        },
        Subject::Instance(_) | Subject::Plan(_) => owner.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Documents, Proposal};
    use crate::query::coverage::tests::{PROVIDER, instance, node};

    fn apply_inventory(state: &mut ClusterState, text: &str) {
        let documents: Documents = toml::from_str(text).unwrap();
        let command = Command::ApplyInventory(Box::new(documents));
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).unwrap();
    }

    fn cluster(text: &str) -> ClusterState {
        let mut state = ClusterState::default();
        apply_inventory(&mut state, &[PROVIDER, text].concat());
        state
    }

    fn names(checks: &[Check]) -> Vec<String> {
        checks.iter().map(ToString::to_string).collect()
    }

    /// Responds to checks at once, until none is due.
    fn respond(checks: &mut Checks, now: Mono, finding: impl Fn(&Check) -> Finding) -> usize {
        let mut entry = 0;
        loop {
            let due = checks.due(now);
            if due.is_empty() {
                return entry;
            }
            assert!(due.len() <= CHECKS_IN_FLIGHT_MAX);
            entry += due.len();
            due.iter().for_each(|check| checks.record_finding(check, finding(check), now));
        }
    }

    #[test]
    fn what_is_new_is_asked_at_once_and_then_about_once_a_minute_each_at_its_own_time() {
        let nodes: String = (10..40).map(|i| node(&format!("n{i}"), "r1")).collect();
        let (mut checks, mut state) = (Checks::default(), cluster(&nodes));
        checks.sync_inventory(&state, Mono(0));
        assert_eq!(respond(&mut checks, Mono(0), |_| Finding::Fine), 30);
        let mut at_once = vec![];
        for second in 1..=600 {
            at_once.push(respond(&mut checks, Mono(second * 1000), |_| Finding::Fine));
        }
        let all: usize = at_once.iter().sum();
        assert!((240..400).contains(&all), "{all} questions in ten minutes for 30 objects");
        assert!(at_once.iter().all(|entry| *entry < 8), "they are spread: {at_once:?}");
        apply_inventory(&mut state, &node("s1", "r1"));
        checks.sync_inventory(&state, Mono(600_000));
        assert_eq!(names(&checks.due(Mono(600_000))), ["port s1 at sw"], "the others have been asked");
    }

    #[test]
    fn a_new_leader_begins_a_thousand_checks_a_second_and_reaches_every_object() {
        let nodes: String = (0..250).map(|i| node(&format!("n{i}"), "r1")).collect();
        let mut checks = Checks::default();
        checks.sync_inventory(&cluster(&nodes), Mono(0));
        let begun = [0, 99, 100, 200].map(|at| respond(&mut checks, Mono(at), |_| Finding::Fine));
        assert_eq!(begun, [100, 0, 100, 50]);
    }

    #[test]
    fn an_operators_check_goes_ahead_of_the_backlog() {
        let volumes = "volumes = [{ provider = \"z\", volume = \"v1\" }]";
        let documents = [PROVIDER.replace("sw", "z"), node("n1", "r1"), instance("web", "n1", volumes)];
        let mut checks = Checks::default();
        checks.sync_inventory(&cluster(&documents.concat()), Mono(1));
        checks.rate.record(99);
        checks.recheck_provider(&"z".parse().unwrap());
        assert_eq!(names(&checks.due(Mono(1))), ["volume v1 at z"]);
    }

    #[test]
    fn a_provider_that_hangs_is_asked_four_things_at_a_time() {
        let other = PROVIDER.replace("sw", "array");
        let volumes = "volumes = [{ provider = \"array\", volume = \"v1\" }]";
        let nodes: String = (0..9).map(|i| node(&format!("n{i}"), "r1")).collect();
        let state = cluster(&[other, nodes, instance("web", "n1", volumes)].concat());
        let mut checks = Checks::default();
        checks.sync_inventory(&state, Mono(0));
        assert_eq!(checks.due(Mono(0)).len(), CHECKS_IN_FLIGHT_MAX + 1, "each provider by itself");
        assert_eq!(names(&checks.due(Mono(60_000))), Vec::<String>::new());
        let volume = Check::Volume(state.instances.values().next().unwrap().instance.volumes[0].clone());
        checks.record_finding(&volume, Finding::Fine, Mono(60_000));
        assert_eq!(names(&checks.due(Mono(160_000))), ["volume v1 at array"]);
    }

    #[test]
    fn for_snapshots_is_asked_where_the_policy_wants_them_and_nothing_lacks_them() {
        let volumes = "volumes = [{ provider = \"sw\", volume = \"v1\" }]";
        let mut state = cluster(&[node("n1", "r1"), instance("web", "n1", volumes)].concat());
        let mut checks = Checks::default();
        checks.sync_inventory(&state, Mono(0));
        assert_eq!(respond(&mut checks, Mono(0), |_| Finding::Fine), 2, "the port and the volume");
        let policies = state.policies.values_mut();
        policies.for_each(|record| record.policy.takeover.snapshot_max = Millis(1000));
        checks.sync_inventory(&state, Mono(1));
        let policies = state.policies.values_mut();
        policies.for_each(|record| record.policy.backups.kept = 1);
        checks.sync_inventory(&state, Mono(1));
        let due = checks.due(Mono(1));
        assert_eq!(names(&due), ["snapshots of volume v1 at sw", "backups of volume v1 at sw"]);
        for due in &due {
            checks.record_finding(due, Finding::Absent("it cannot".to_owned()), Mono(1));
            assert!(checks.trouble(due, Mono(1)).is_some(), "it is told");
        }
        assert!(checks.reasons_now(&state, Mono(1)).is_empty(), "and keeps nothing from coming back");
    }

    #[test]
    fn only_what_was_asked_and_is_still_described_so_is_learned() {
        let mut state = cluster(&node("s1", "r1"));
        let mut checks = Checks::default();
        checks.sync_inventory(&state, Mono(0));
        let port = Check::Port(state.nodes.values().next().unwrap().node.ports[0].clone());
        let absent = || Finding::Absent("x".repeat(1000));
        checks.record_finding(&port, absent(), Mono(0));
        assert!(checks.trouble(&port, Mono(0)).is_none(), "nobody had asked");
        respond(&mut checks, Mono(0), |_| absent());
        let trouble = checks.trouble(&port, Mono(5)).unwrap();
        assert!(trouble.finding.to_string().len() < MESSAGE_CHARS_MAX + 10);
        assert_eq!(checks.reasons_now(&state, Mono(5)).len(), 1);
        // The provider is reconfigured, so its results are dropped and it is checked again.
        let anew = PROVIDER.replace("http://h", "http://other");
        apply_inventory(&mut state, &anew);
        checks.sync_inventory(&state, Mono(10));
        assert!(checks.trouble(&port, Mono(10)).is_none() && checks.reasons_now(&state, Mono(10)).is_empty());
        assert_eq!(names(&checks.due(Mono(10))), ["port s1 at sw"]);
        apply_inventory(&mut state, &node("s1", "r1").replace("port = \"s1\"", "port = \"s1-2\""));
        checks.sync_inventory(&state, Mono(20));
        checks.record_finding(&port, absent(), Mono(20));
        assert!(checks.trouble(&port, Mono(20)).is_none(), "that port is nobody's any more");
    }

    #[test]
    fn how_long_nobody_could_tell_counts_from_the_first_time() {
        let state = cluster(&(node("n1", "r1") + &instance("web", "n1", "")));
        let mut checks = Checks::default();
        checks.sync_inventory(&state, Mono(0));
        let unknown = |_: &Check| Finding::Inconclusive("no answer".to_owned());
        let mut now = 0;
        while now <= INCONCLUSIVE_MAX.0 {
            respond(&mut checks, Mono(now), unknown);
            let reasons = checks.reasons_now(&state, Mono(now));
            assert!(reasons.is_empty(), "not yet: {now} {reasons:?}");
            now += 10_000;
        }
        respond(&mut checks, Mono(now + CHECK_EVERY.0 * 2), unknown);
        let reasons = checks.reasons_now(&state, Mono(now + CHECK_EVERY.0 * 2));
        let reason = "not ready for a failover; port n1 at sw: status unknown for more than 5m: no answer";
        assert_eq!(reasons.iter().map(|(_, reason)| reason.to_string()).collect::<Vec<_>>(), [reason]);
        checks.recheck(&state.nodes.values().next().unwrap().node, Mono(now + CHECK_EVERY.0 * 2 + 1));
        assert_eq!(names(&checks.due(Mono(now + CHECK_EVERY.0 * 2 + 1))), ["port n1 at sw"]);
        let port = Check::Port(state.nodes.values().next().unwrap().node.ports[0].clone());
        checks.record_finding(
            &port,
            Finding::Inconclusive("no answer".to_owned()),
            Mono(now + CHECK_EVERY.0 * 3),
        );
        respond(&mut checks, Mono(now + CHECK_EVERY.0 * 5), |_| Finding::Fine);
        assert!(checks.reasons_now(&state, Mono(now + CHECK_EVERY.0 * 5)).is_empty());
    }
}
