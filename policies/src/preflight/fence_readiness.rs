//! Whether each node could be fenced: when the leader checks its devices, and what follows from the results.
//!
//! Results are local to the leader and are lost with the leadership. They never stop a fence from being tried.

mod speed;

use crate::model::{Subject, Waiting};
use crate::preflight::power_need::power_needs;
use crate::preflight::readiness::{REASONS_MAX, TroubleLookup};
use crate::state::ClusterState;
use crate::state::InstanceRecord;
use crate::util::pace::{RateLimit, pause_after};
use crate::util::periodic::PeriodicChecks;
use crate::util::schedule::spread;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;
use vocabulary::*;

/// Mean time between checks. Lower: more logins in the BMC's audit log. Higher: a change that the power poll cannot see, such as
/// a new password behind an open session, is found later.
const CHECK_EVERY: Millis = Millis(300_000);
/// The time between checks after a problem was found. After a wrong password, the drivers enforce their own, longer pause.
const CHECK_AGAIN: Millis = Millis(30_000);
/// Maximum number of concurrent checks. Lower: dead BMCs delay the others. Higher: more handshakes at once.
const IN_FLIGHT_MAX: usize = 32;
/// Maximum number of concurrent checks of nodes with fence agents, each of which is a Python process.
const AGENTS_IN_FLIGHT_MAX: usize = 2;
/// Shortest time between two comparisons of all nodes' results.
const COMPARE_EVERY: Millis = Millis(250);
/// The weight of one reason in [`pause_after`]. Up to four are always current, and the longest list is computed ten times a second.
const REASON_WEIGHT: usize = 25;
/// Default GUIDs that many machines share: the values for "unset" (DSP0134 7.2.1), and the default of AMI firmware.
const PLACEHOLDER_GUIDS: [&str; 3] = [
    "00000000000000000000000000000000",
    "ffffffffffffffffffffffffffffffff",
    "03000200040005000006000700080009",
];

/// What the leader knows about the fence devices of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceReadiness {
    /// One result per fencing level; empty until the first check has ended.
    pub levels: Arc<[DeviceCheck]>,
    pub age: Millis,
    /// Whether the first check, or one that an operator requested, is still pending.
    pub pending: bool,
}

impl FenceReadiness {
    /// The fault of the first fencing level, if no fencing level would work.
    pub fn blocker(&self) -> Option<FenceFault> {
        blocker(&self.levels)
    }

    pub fn findings(&self) -> impl Iterator<Item = &FenceFinding> {
        self.levels.iter().flat_map(|level| &level.findings)
    }

    /// All findings in one line; `None` if there are none.
    pub fn summary(&self) -> Option<String> {
        let faults = self.faults();
        let state = if self.blocker().is_some() { "cannot be fenced" } else { "fencing at risk" };
        (!faults.is_empty()).then(|| format!("{state}: {faults}"))
    }

    pub(crate) fn faults(&self) -> String {
        Vec::from_iter(self.findings().map(|it| format!("{} ({})", it.fault, it.detail))).join("; ")
    }
}

fn blocker(levels: &[DeviceCheck]) -> Option<FenceFault> {
    let has_working_level = levels.iter().any(|level| level.blocker().is_none());
    if has_working_level { None } else { levels.first()?.blocker() }
}

/// Why a spare could not be powered on through its first fencing level. Returns `None` if the check did not read the power, because the
/// power poll has more recent data for that case.
pub(crate) fn start_blocker(levels: &[DeviceCheck]) -> Option<FenceFault> {
    let lasts = [FenceFault::Wiring, FenceFault::Identity, FenceFault::Permission, FenceFault::SharedAddress];
    levels.first().filter(|level| level.power.is_some())?.blocker().filter(|fault| lasts.contains(fault))
}

/// Why the instance would not fail over, if its failover needs a confirmed power-off.
pub(crate) fn unfenceable(
    state: &ClusterState,
    record: &InstanceRecord,
    levels: &[DeviceCheck],
    trouble: TroubleLookup,
) -> Option<Waiting> {
    let fault = blocker(levels)?;
    let needs_power =
        !power_needs(state, record, trouble, || state.warm_spare_for(record).is_some()).is_empty();
    needs_power.then(|| Waiting::Unfenceable { node: record.node.clone(), fault })
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FenceChecks {
    nodes: BTreeMap<NodeId, FenceCheckEntry>,
    checks: PeriodicChecks<NodeId, IN_FLIGHT_MAX>,
    /// Nodes that have no working fencing level.
    blocked: Vec<NodeId>,
    /// The reasons of the blocked nodes, and until when they are used.
    reasons: Option<(Mono, Vec<(InstanceId, Waiting)>)>,
    /// When the nodes' results are next compared; `None` if no result has changed.
    compare_at: Option<Mono>,
    /// Lower: a new leader knows the devices later. Higher: the logins of its first checks delay failovers.
    rate: RateLimit<100, 500>,
}

#[derive(Clone, Debug)]
struct FenceCheckEntry {
    node: Arc<Node>,
    progress: CheckProgress,
    /// The devices' raw results, and when they arrived.
    result: (Arc<[DeviceCheck]>, Mono),
    /// The results plus the findings from the comparison with other nodes. Without such findings, it shares their memory.
    levels: Arc<[DeviceCheck]>,
}

impl FenceCheckEntry {
    fn has_agents(&self) -> bool {
        self.node.fencing.iter().any(FenceDevice::is_agent)
    }
}

/// The progress of a check that a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckProgress {
    Requested { by_operator: bool },
    Running,
    AwaitingComparison,
    Done,
}

impl FenceChecks {
    /// Syncs with the inventory. Devices that are new or changed are checked at once.
    pub(crate) fn sync_inventory(&mut self, state: &ClusterState, now: Mono) {
        self.nodes.retain(|name, FenceCheckEntry { node, .. }| {
            let record = state.nodes.get(name);
            let is_unchanged =
                record.is_some_and(|it| it.node.fencing == node.fencing && it.node.identity == node.identity);
            if !is_unchanged {
                self.checks.unschedule(name);
            }
            is_unchanged
        });

        for (name, record) in state.nodes.iter().filter(|(_, record)| !record.node.fencing.is_empty()) {
            if !self.nodes.contains_key(name) {
                let (node, progress) =
                    (Arc::clone(&record.node), CheckProgress::Requested { by_operator: false });
                let entry =
                    FenceCheckEntry { node, progress, result: (Arc::default(), now), levels: Arc::default() };
                self.nodes.insert(name.clone(), entry);
                self.schedule(name, now);
            }
        }
        self.compare_soon(now);
    }

    /// Schedules a comparison: the findings depend on each node's policy, which may have changed.
    pub(crate) fn compare_soon(&mut self, now: Mono) {
        self.compare_at.get_or_insert(now + COMPARE_EVERY + pause_after(self.nodes.len() * 5));
    }

    /// Puts the node at the head of the queue, for `hactl node check`.
    pub(crate) fn order(&mut self, node: &NodeId) {
        let Some(entry) = self.nodes.get_mut(node) else { return };
        entry.progress = CheckProgress::Requested { by_operator: true };
        self.schedule(node, Mono(0));
    }

    /// Has the node checked now, or again if its check runs.
    pub(crate) fn repeat(&mut self, node: &NodeId, now: Mono) {
        let Some(entry) = self.nodes.get_mut(node) else { return };

        let is_requested = matches!(entry.progress, CheckProgress::Requested { .. });
        if self.checks.in_flight().contains(node) && !is_requested {
            entry.progress = CheckProgress::Requested { by_operator: false };
        }
        self.schedule(node, now);
    }

    /// Reschedules the node's next check. A running check schedules the next one when it ends.
    pub(crate) fn schedule(&mut self, node: &NodeId, at: Mono) {
        if self.nodes.contains_key(node) && !self.checks.in_flight().contains(node) {
            self.checks.schedule(node, at);
        }
    }

    /// The checks to begin, each with whether an operator asked for it.
    pub(crate) fn due(&mut self, state: &ClusterState, now: Mono) -> Vec<(NodeId, bool)> {
        if self.compare_at.take_if(|at| *at <= now).is_some() {
            self.compare(state);
        }

        let mut due = vec![];
        let room = self.checks.room().min(self.rate.available(now));
        while due.len() < room {
            let Some((_, node)) = self.checks.due(now).next().cloned() else { break };
            self.checks.unschedule(&node);
            if self.has_agents(&node) && self.agents_in_flight() >= AGENTS_IN_FLIGHT_MAX {
                self.schedule(&node, now + COMPARE_EVERY);
                continue;
            }

            let Some(entry) = self.nodes.get_mut(&node) else { continue };
            let by_operator = entry.progress == CheckProgress::Requested { by_operator: true };
            // Postpone the check: a failover needs exclusive use of the BMC.
            if !by_operator && state.plan_of_node(&node).is_some() {
                self.schedule(&node, now + CHECK_AGAIN);
                continue;
            }

            if entry.progress != CheckProgress::Done {
                entry.progress = CheckProgress::Running;
            }
            self.checks.begin(&node);
            due.push((node, by_operator));
        }

        self.rate.record(due.len());
        due
    }

    fn has_agents(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(FenceCheckEntry::has_agents)
    }

    fn agents_in_flight(&self) -> usize {
        self.checks.in_flight().iter().filter(|node| self.has_agents(node)).count()
    }

    pub(crate) fn record_result(&mut self, node: &NodeId, levels: Vec<DeviceCheck>, now: Mono) {
        let (Some(_), Some(entry)) = (self.checks.end(node), self.nodes.get_mut(node)) else { return };
        match entry.progress {
            // Repeat the check: it began before the configuration changed, or before the operator's request.
            CheckProgress::Requested { .. } => return self.schedule(node, Mono(0)),
            CheckProgress::Running => entry.progress = CheckProgress::AwaitingComparison,
            CheckProgress::AwaitingComparison | CheckProgress::Done => {}
        }

        let has_changed = *entry.result.0 != *levels;
        let is_new = has_changed || entry.progress == CheckProgress::AwaitingComparison;
        let is_fine = levels.iter().all(|level| level.findings.is_empty());
        // Fence agents cannot detect a wrong password, so they do not back off. If their findings are unchanged, use the normal interval.
        let is_same = entry.result.0.iter().map(|it| &it.findings).eq(levels.iter().map(|it| &it.findings));
        let rests = is_fine || (entry.has_agents() && is_same);

        entry.result = (if has_changed { levels.into() } else { Arc::clone(&entry.result.0) }, now);
        if is_new {
            self.compare_soon(now);
        }
        self.schedule(node, now + if rests { spread(node.as_str(), CHECK_EVERY) } else { CHECK_AGAIN });
    }

    /// Finds nodes whose fence devices control the same machine or are too slow, and publishes the results.
    fn compare(&mut self, state: &ClusterState) {
        let deadlines = speed::Deadlines::of(state);
        // Each identifier with each node that has it.
        let mut owners: Vec<(&str, &NodeId)> = vec![];
        for (name, entry) in &self.nodes {
            let identifiers = entry.result.0.iter().flat_map(|level| level.peer.iter().chain(&level.guid));
            owners.extend(identifiers.map(|identifier| (identifier.as_str(), name)));
        }
        owners.sort_unstable();
        let compared = self.nodes.iter().map(|(name, entry)| {
            let other = |identifier: &String| {
                let from = owners.get(owners.partition_point(|(it, _)| *it < identifier.as_str())..)?;
                let same = from.iter().take_while(|(it, _)| it == identifier);
                same.map(|(_, owner)| *owner).find(|owner| *owner != name)
            };
            let mut levels = Arc::clone(&entry.result.0);
            for (number, level) in entry.result.0.iter().enumerate() {
                let mut findings = deadlines.missed(name, number, level);
                findings.extend(shared(&entry.node, level, other));
                if !findings.is_empty()
                    && let Some(copy) = Arc::make_mut(&mut levels).get_mut(number)
                {
                    copy.findings.extend(findings);
                }
            }
            levels
        });
        for (levels, entry) in Vec::from_iter(compared).into_iter().zip(self.nodes.values_mut()) {
            entry.levels = levels;
            if entry.progress == CheckProgress::AwaitingComparison {
                entry.progress = CheckProgress::Done;
            }
        }
        let blocked = self.nodes.iter().filter(|(_, entry)| blocker(&entry.levels).is_some());
        self.blocked = blocked.map(|(name, _)| name.clone()).take(REASONS_MAX).collect();
        self.reasons = None;
    }

    pub(crate) fn levels(&self, node: &NodeId) -> &[DeviceCheck] {
        self.nodes.get(node).map_or(&[], |entry| &entry.levels)
    }

    pub(crate) fn readiness(&self, now: Mono) -> impl Iterator<Item = (&NodeId, FenceReadiness)> {
        self.nodes.iter().map(move |(node, FenceCheckEntry { levels, result: (_, at), progress, .. })| {
            let (levels, pending) = (Arc::clone(levels), *progress != CheckProgress::Done);
            (node, FenceReadiness { levels, age: now.since(*at), pending })
        })
    }

    /// The instances that would not fail over. A running failover gives its own reasons.
    pub(crate) fn reasons(
        &mut self,
        state: &ClusterState,
        trouble: TroubleLookup,
        now: Mono,
    ) -> Vec<(Subject, Waiting)> {
        let known = self.reasons.take().filter(|(until, _)| now < *until);
        let (until, reasons) = known.unwrap_or_else(|| {
            let reason = |record: &InstanceRecord| {
                Some((
                    record.instance.name.clone(),
                    unfenceable(state, record, self.levels(&record.node), trouble)?,
                ))
            };
            (
                now + pause_after(self.blocked.len() * REASON_WEIGHT),
                self.blocked.iter().flat_map(|node| state.residents(node)).filter_map(reason).collect(),
            )
        });

        let of_instance = |(name, reason): &(InstanceId, Waiting)| {
            let record = state.instances.get(name)?;
            let is_current = matches!(reason, Waiting::Unfenceable { node, .. } if *node == record.node);
            (is_current && state.plan_in_the_way(record).is_none())
                .then(|| (Subject::Instance(name.clone()), reason.clone()))
        };
        let of_instances = reasons.iter().filter_map(of_instance).collect();

        self.reasons = (now < until).then_some((until, reasons));
        of_instances
    }
}

/// Reports a fence device whose address or GUID another node also has; `other` looks that node up. Equal GUIDs cause only a warning, because
/// two machines can have the same GUID.
fn shared<'a>(
    node: &Node,
    level: &DeviceCheck,
    other: impl Fn(&String) -> Option<&'a NodeId>,
) -> Option<FenceFinding> {
    if let Some((peer, other)) = level.peer.as_ref().and_then(|peer| Some((peer, other(peer)?))) {
        let finding = FenceFinding::blocking(FenceFault::SharedAddress, &format!("{other} also uses {peer}"));
        // With a configured GUID, the identity check shows which node the BMC belongs to.
        return Some(FenceFinding { blocks: node.identity.guid.is_none(), ..finding });
    }
    let guid = level.guid.as_ref()?;
    let orders = guid_orders(guid);
    if orders.iter().any(|order| PLACEHOLDER_GUIDS.contains(&order.as_str())) {
        return None;
    }
    let other = orders.iter().find_map(other)?;
    Some(FenceFinding::warning(FenceFault::SharedGuid, &format!("the BMC of {other} also reports {guid}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::documents::tests::described;

    fn nodes(count: usize, password: &str) -> ClusterState {
        let device =
            |n| format!("{{ driver = 'ipmi', address = 'b{n}', user = 'u', password = '{password}' }}");
        let node = |n| format!("[[node]]\nname = 'n{n}'\nfencing = [{}]\n", device(n));
        described(&(0..count).map(node).collect::<String>()).unwrap()
    }

    fn started(state: &ClusterState) -> (FenceChecks, Vec<NodeId>) {
        let mut checks = FenceChecks::default();
        checks.sync_inventory(state, Mono(0));
        let due = checks.due(state, Mono(0)).into_iter().map(|(node, _)| node).collect();
        (checks, due)
    }

    fn wrong_password() -> DeviceCheck {
        DeviceCheck {
            findings: vec![FenceFinding::blocking(FenceFault::Password, "no")],
            ..DeviceCheck::default()
        }
    }

    #[test]
    fn checks_are_bounded_and_paced_and_an_operator_goes_first() {
        let state = nodes(IN_FLIGHT_MAX + 1, "p");
        let (mut checks, due) = started(&state);
        assert_eq!(due.len(), IN_FLIGHT_MAX);
        checks.record_result(&due[0], vec![DeviceCheck::default()], Mono(0));
        checks.order(&due[0]);
        assert_eq!(checks.due(&state, Mono(1)), [(due[0].clone(), true)]);
        checks.record_result(&due[0], vec![DeviceCheck::default()], Mono(1));
        checks.record_result(&due[1], vec![wrong_password()], Mono(1));
        checks.record_result(&due[2], vec![DeviceCheck::default()], Mono(1));
        assert_eq!(checks.due(&state, Mono(2)).len(), 1, "the one that had to wait");
        assert_eq!(checks.due(&state, Mono(CHECK_EVERY.0 / 2)), [(due[1].clone(), false)]);
        assert_eq!(checks.due(&state, Mono(CHECK_EVERY.0 * 2)).len(), 1);
    }

    #[test]
    fn an_answer_about_the_old_password_is_dropped() {
        let (mut checks, due) = started(&nodes(1, "old"));
        let state = nodes(1, "new");
        checks.sync_inventory(&state, Mono(1));
        checks.record_result(&due[0], vec![wrong_password()], Mono(2));
        assert_eq!(checks.due(&state, Mono(1000)).len(), 1);
        let (_, readiness) = checks.readiness(Mono(1000)).next().unwrap();
        assert!(readiness.pending && readiness.summary().is_none());
    }

    #[test]
    fn a_slow_device_is_held_against_the_policy_in_force() {
        let under = |policy: &str| {
            let node = |n| {
                format!(
                    "[[node]]\nname = 'n{n}'\nfencing = [{{ driver = 'ipmi', address = 'b{n}', user = 'u', password = 'p' }}]\n"
                )
            };
            let instance = |n| format!("[[instance]]\nname = 'i{n}'\nnode = 'n{n}'\npolicy = '{policy}'\n");
            described(&(0..4).map(node).chain((0..3).map(instance)).collect::<String>()).unwrap()
        };
        let (mut checks, due) = started(&under("cautious"));
        for (node, seconds) in due.iter().zip([5, 6, 11, 11]) {
            let (fence_needs, start_needs) = (Millis::secs(seconds), Millis::secs(seconds));
            checks.record_result(
                node,
                vec![DeviceCheck { fence_needs, start_needs, ..DeviceCheck::default() }],
                Mono(0),
            );
        }
        let mut found = |policy| {
            checks.sync_inventory(&under(policy), Mono(0));
            assert_eq!(checks.due(&under(policy), Mono(1000)), [], "no device is asked again");
            let findings = due.iter().flat_map(|node| &checks.levels(node)[0].findings);
            findings.map(|it| format!("{}: {}", it.blocks, it.detail)).collect::<Vec<_>>()
        };
        assert_eq!(
            found("quick"),
            [
                "false: a fence needs 6s, policy quick has fencing.level_deadline = 5s",
                "true: a fence needs 11s, policy quick has fencing.level_deadline = 5s",
                "false: a power-on needs 11s, policy quick has takeover.step_deadline = 10s",
            ]
        );
        assert_eq!(found("cautious"), [""; 0]);
    }

    #[test]
    fn one_working_level_is_enough() {
        assert_eq!(blocker(&[wrong_password(), DeviceCheck::default()]), None);
        assert_eq!(blocker(&[wrong_password(), wrong_password()]), Some(FenceFault::Password));
    }

    #[test]
    fn equal_guids_warn_unless_they_are_a_firmware_default() {
        let state = nodes(4, "p");
        let (mut checks, due) = started(&state);
        let default = "00020003000400050006000700080009";
        let guids =
            ["00112233445566778899aabbccddeeff", "ffeeddccbbaa99887766554433221100", default, default];
        for (node, guid) in due.iter().zip(guids) {
            checks.record_result(
                node,
                vec![DeviceCheck { guid: Some(guid.into()), ..DeviceCheck::default() }],
                Mono(0),
            );
        }
        checks.due(&state, Mono(1000));
        let summary = |at: usize| checks.readiness(Mono(1000)).nth(at).unwrap().1.summary();
        assert!(
            summary(0).unwrap().starts_with("fencing at risk: same GUID as another node (the BMC of n1 ")
        );
        assert_eq!((summary(1).is_some(), summary(2), summary(3)), (true, None, None));
    }
}
