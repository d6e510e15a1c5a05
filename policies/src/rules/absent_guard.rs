//! Decides whether a node may be writing to its local disk while no member hears its guard.
//!
//! The guard's heartbeats are the evidence that a mirror copy is current. A rescue system, or a start without guard and agent, sends none.
//! Silence alone cannot count against the copy, because every failover begins with it.

use crate::model::{Verdict, Waiting};
use crate::policy::Detection;
use crate::rules::leader_state::LastPower;
use crate::state::NodeRecord;
use vocabulary::*;

/// How long the guard may be absent, in multiples of `detection.gray_after`. Lower: the failover of a degraded node needs an approval if a
/// change of leader has restarted its timer. Higher: another system can write for longer, and an automatic failover loses those writes.
const ABSENCE_MAX_FACTOR: u64 = 3;

/// What the leader knows of a node that has a mirror copy.
pub(crate) struct GuardEvidence<'a> {
    pub(crate) home: &'a NodeRecord,
    /// One for each member that reports.
    pub(crate) observations: Vec<&'a Observation>,
    /// The age of the last heartbeat that the leader has received itself; `None` if it has received none.
    pub(crate) unheard_for: Option<Millis>,
    pub(crate) failed_for: Millis,
    /// `None` if no BMC of the node is read regularly.
    pub(crate) polled_power: Option<LastPower>,
    /// The cluster is disarmed, the policy is in shadow mode, the node is in maintenance, or its instance is stopped or starting.
    pub(crate) is_protection_off: bool,
}

impl GuardEvidence<'_> {
    pub(crate) fn may_run_without_guard(&self, rules: &Detection) -> bool {
        let absence_max = Millis(rules.gray_after.0.saturating_mul(ABSENCE_MAX_FACTOR));
        if !self.is_absent_for(absence_max) {
            return false;
        }

        let is_reply =
            |it: &&Observation| matches!(it, Observation::Silent { probe: ProbeResult::Replied, .. });
        if self.observations.iter().any(is_reply) {
            return true;
        }

        // No reply proves little: nobody probes after a down report, and an operator's rescue system need not have the node's address.
        let is_unprobed = self.observations.iter().any(|it| matches!(it, Observation::ReportedDown(_)));
        (is_unprobed || self.is_left_to_operator()) && self.may_have_power()
    }

    fn is_absent_for(&self, limit: Millis) -> bool {
        let is_absent = |observation: &&Observation| match observation {
            Observation::Alive { .. } => false,
            Observation::Silent { lasting, never, .. } => *never || *lasting >= limit,
            // A down report has no age. After a shutdown, an operator may have started the node while there was no leader to judge it.
            Observation::ReportedDown(DownReport::Shutdown) => {
                self.unheard_for.is_none_or(|age| age >= limit)
            }
            Observation::ReportedDown(DownReport::Panic) => self.failed_for >= limit,
        };

        // Members that have just started have not heard a healthy node yet.
        let is_missed = matches!(self.home.verdict, Verdict::Degraded | Verdict::Failed(_));
        is_missed && !self.observations.is_empty() && self.observations.iter().all(is_absent)
    }

    fn is_left_to_operator(&self) -> bool {
        self.is_protection_off || matches!(self.home.withheld, Some(Waiting::CalledOff { .. }))
    }

    fn may_have_power(&self) -> bool {
        match self.polled_power {
            // A new leader's first reading is under way.
            Some(LastPower::NeverRead | LastPower::Read(Power::Off)) => false,
            Some(LastPower::NoReply | LastPower::Read(Power::On)) | None => true,
        }
    }
}
