//! Claims spares that are unallocated in their cloud.
//!
//! A spare is only reliable if the cloud cannot give it to anyone else. A claim is repeated only after a check that is newer than the last
//! claim. Concurrency is limited so that the cloud's services keep up.

use crate::planner::{PlanContext, PlanOutput};
use crate::state::NodeRecord;
use crate::state::steps::node_operation::CLAIM;
use vocabulary::Millis;

/// Maximum number of concurrent claims. Lower: a new cluster with a thousand spares takes longer to claim them. Higher: more load on a cloud
/// that has just recovered (with Ironic on SQLite, three of five claims failed).
const CLAIMS_IN_FLIGHT_MAX: usize = 4;
/// The pause before a retry grows by this much after each failed claim, at most `CLAIM_PAUSES_MAX` times. Lower: a log entry every minute
/// for a faulty spare. Higher: a repaired spare becomes usable later.
const CLAIM_RETRY_STEP: Millis = Millis(60_000);
const CLAIM_PAUSES_MAX: u64 = 10;

impl PlanContext<'_> {
    /// Claims unallocated spares that are neither cordoned nor in maintenance, if the cluster is armed.
    pub(in crate::planner) fn claim(&self, output: &mut PlanOutput) {
        if !self.state.armed.armed {
            return;
        }
        let unclaimed = self.leader_state.checks.unclaimed(self.now);
        let records = unclaimed.filter_map(|(node, age)| Some((self.state.nodes.get(node)?, age)));
        let (busy, idle): (Vec<_>, Vec<_>) = records.partition(|(record, _)| record.has_open_operation());
        self.add_work(busy.len() + idle.len());
        let before = output.commands.len();
        for (record, age) in idle.into_iter().filter(|(record, _)| is_claimable(record)) {
            if busy.len() + output.commands.len() - before >= CLAIMS_IN_FLIGHT_MAX {
                return;
            }
            match record.claims().next_back() {
                None => self.begin_operation(&CLAIM, record, output),
                // The check result predates the end of the last claim, so wait for a newer one.
                Some(last) if self.leader_state.ended_ago(last.token, self.now) <= age => {}
                Some(last) => {
                    let failed = record.claims().rev().take_while(|claim| !claim.is_done()).count() as u64;
                    let pause = Millis(CLAIM_RETRY_STEP.0.saturating_mul(failed.min(CLAIM_PAUSES_MAX)));
                    self.retry_after(pause, record, last, &CLAIM, output);
                }
            }
        }
    }
}

fn is_claimable(record: &NodeRecord) -> bool {
    record.claim_action().is_some() && !record.cordoned && record.maintenance.is_none()
}
