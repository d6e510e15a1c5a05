//! Decides whether a node may be writing to its local disk while no member hears its guard.
//!
//! The guard's heartbeats are the evidence that a mirror copy is current. A rescue system, or a start without guard and agent, sends none.
//! Silence alone cannot count against the copy, because every failover begins with it.

use crate::detect::observations::Observations;
use crate::model::Verdict;
use crate::rules::leader_state::{LastPower, LeaderState};
use crate::state::{ClusterState, NodeRecord};
use vocabulary::*;

/// How long the guard may be absent, in multiples of `detection.gray_after`. Lower: the failover of a degraded node needs an approval if a
/// change of leader has restarted its timer. Higher: another system can write for longer, and an automatic failover loses those writes.
const ABSENCE_MAX_FACTOR: u64 = 3;

/// Whether a system without the guard may be writing to a node's mirrored disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnguardedWrites {
    NotSuspected,
    /// A new leader still lacks its first power reading.
    Undecided,
    Suspected,
}

pub(crate) fn unguarded_writes(
    state: &ClusterState,
    leader_state: &LeaderState,
    own_observations: &Observations,
    host: &NodeRecord,
    Now { mono: now, wall }: Now,
) -> UnguardedWrites {
    let node = &host.node.name;

    // Members that have just started have not heard a healthy node yet.
    if !matches!(host.verdict, Verdict::Degraded | Verdict::Failed(_)) {
        return UnguardedWrites::NotSuspected;
    }
    let Some(record) = state.instance_that_needs_guard(node) else { return UnguardedWrites::NotSuspected };
    let Some(policy) = state.policy_of(record) else { return UnguardedWrites::NotSuspected };

    let has_bmc = host.node.fencing.first().is_some_and(|device| device.bmc().is_some());
    let was_left_to_operator = record.copy.as_ref().is_some_and(|copy| copy.was_left_to_operator);
    let evidence = GuardEvidence {
        observations: leader_state.fresh_observations(node, now).collect(),
        unheard_for: own_observations.unheard_for(node, now),
        failed_for: leader_state.failed_for(node, now),
        power: has_bmc.then(|| power_in_this_leadership(leader_state, node)),
        was_left_to_operator: was_left_to_operator || state.is_left_to_operator(host, wall),
    };

    evidence.conclude(Millis(policy.policy.detection.gray_after.0.saturating_mul(ABSENCE_MAX_FACTOR)))
}

/// A member keeps the readings of its earlier leaderships, and the node may have been started since.
fn power_in_this_leadership(leader_state: &LeaderState, node: &NodeId) -> LastPower {
    let reading = leader_state.powers.get(node).filter(|it| it.requested >= leader_state.took_over);
    reading.map_or(LastPower::NeverRead, |it| LastPower::of(it.power))
}

/// What the leader knows of a node that has a mirror copy.
struct GuardEvidence<'a> {
    /// One for each member that reports.
    observations: Vec<&'a Observation>,
    /// The age of the last heartbeat that the leader has received itself; `None` if it has received none.
    unheard_for: Option<Millis>,
    failed_for: Millis,
    /// `None` behind a fence agent, which is not read regularly, and behind a cloud, which answers from its database.
    power: Option<LastPower>,
    /// Now, or at any time since the guard's last report.
    was_left_to_operator: bool,
}

impl GuardEvidence<'_> {
    fn conclude(&self, absence_max: Millis) -> UnguardedWrites {
        if !self.is_absent_for(absence_max) {
            return UnguardedWrites::NotSuspected;
        }

        let is_reply =
            |it: &&Observation| matches!(it, Observation::Silent { probe: ProbeResult::Replied, .. });
        if self.observations.iter().any(is_reply) {
            return UnguardedWrites::Suspected;
        }

        // No reply proves little: nobody probes after a down report, and an operator's rescue system need not have the node's address.
        let is_unprobed = self.observations.iter().any(|it| matches!(it, Observation::ReportedDown(_)));
        if !is_unprobed && !self.was_left_to_operator {
            return UnguardedWrites::NotSuspected;
        }

        match self.power {
            Some(LastPower::Read(Power::Off)) => UnguardedWrites::NotSuspected,
            Some(LastPower::NeverRead) => UnguardedWrites::Undecided,
            Some(LastPower::NoReply | LastPower::Read(Power::On)) | None => UnguardedWrites::Suspected,
        }
    }

    /// True unless a member has heard the guard within `limit`.
    fn is_absent_for(&self, limit: Millis) -> bool {
        self.observations.iter().all(|observation| match observation {
            Observation::Alive { .. } => false,
            Observation::Silent { lasting, never, .. } => *never || *lasting >= limit,
            // A down report has no age. After a shutdown, an operator may have started the node while there was no leader to judge it.
            Observation::ReportedDown(DownReport::Shutdown) => {
                self.unheard_for.is_none_or(|age| age >= limit)
            }
            Observation::ReportedDown(DownReport::Panic) => self.failed_for >= limit,
        })
    }
}
