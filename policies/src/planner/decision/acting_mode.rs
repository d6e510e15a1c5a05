//! Whether the policy's mode and windows let the cluster act on a failure.
//!
//! Orders do not ask, and neither do failovers that have begun, which only roll forward (R4).

use super::Candidate;
use crate::model::{Cause, Gate, GateLabel, Waiting};
use crate::planner::PlanContext;
use crate::policy::{After, Mode};
use crate::rules::gates::Passage;
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::Millis;
use vocabulary::Wall;

impl PlanContext<'_> {
    pub(super) fn check_acting_mode(&self, candidate: &Candidate) -> Passage {
        let acting = &candidate.policy.policy.acting;
        let hour = acting.hour(self.wall);
        let spare = self.choice(candidate)?.spare.clone();
        let mut findings = Vec::from_iter(hour.description().map(|it| Gate::new(GateLabel::Window, it)));

        match acting.mode_in(&hour) {
            Mode::Automatic => {}
            Mode::Shadow => {
                let node = candidate.from.node.name.clone();
                return Err(Waiting::Shadow { node, spare }.during(&hour));
            }
            Mode::Approval => {
                let Some(approval) = self.approval(candidate, hour.since()) else {
                    let (instance, unapproved_after) =
                        (candidate.record.instance.name.clone(), acting.unapproved_after);
                    return Err(Waiting::Approval { instance, spare, unapproved_after }.during(&hour));
                };
                findings.push(Gate::new(GateLabel::Approval, approval));
            }
        }
        Ok(findings)
    }

    /// Who has approved, or why nobody has to any more. `required_for` is how long a window has demanded an approval.
    fn approval(
        &self,
        Candidate { record, from, cause, policy, .. }: &Candidate,
        required_for: Option<Millis>,
    ) -> Option<String> {
        if let Some(order) = self.state.approval(record) {
            return Some(format!("{}: {}", order.by, order.reason));
        }
        let After::Time(after) = policy.policy.acting.unapproved_after else { return None };

        // The timeout counts from the failure, or from when approval became required if that is later.
        let failed_for = match service_failed_at(record, from) {
            Some(since) if *cause == Cause::ServiceFailed => self.wall.since(since),
            Some(_) | None => self.leader_state.failed_for(&from.node.name, self.now),
        };
        let waited = required_for.map_or(failed_for, |since| since.min(failed_for));

        (waited >= after).then(|| format!("timed out after {after}; the policy proceeds without it"))
    }
}

/// Since when the service has lacked a dependency, or else has been in its present state.
fn service_failed_at(record: &InstanceRecord, from: &NodeRecord) -> Option<Wall> {
    record.dependencies.episode.as_ref().map(|it| it.since).or(from.holding_since(record))
}
