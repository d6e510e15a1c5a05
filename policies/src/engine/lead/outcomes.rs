//! Proposes the outcomes of effects. The successes of failovers share entries, so that many failovers at once do not fill the log's queue.

use super::*;

/// With this many entries of outcomes in flight, further successes wait, and share the next entry. Lower: the steps of a single failover
/// wait for each other's commits. Higher: a rack writes more entries.
const ENTRIES_IN_FLIGHT_MAX: usize = 8;
/// Maximum number of outcomes in one entry. Each may quote its device.
const SHARED_MAX: usize = 50;

impl Engine {
    pub(super) fn propose_outcomes(&mut self, leader: LeaderEpoch, outputs: &mut Vec<Output>) {
        let proposed = self.proposals.resolving();
        let has_room = self.proposals.outcome_entries() < ENTRIES_IN_FLIGHT_MAX;

        let (mut entries, mut shared) = (vec![], vec![]);
        for (&token, outcome) in &self.leader_state.in_flight {
            let Some(outcome) = outcome else { continue };
            if proposed.contains(&token) {
                continue;
            }

            let step = || Step::Resolve { token, outcome: self.state.recordable(token, outcome.clone()) };
            if !self.may_share_entry(token, outcome) {
                entries.push(step());
            } else if has_room {
                shared.push(step());
            }
        }

        entries.extend(shared.chunks(SHARED_MAX).map(|steps| match steps {
            [only] => only.clone(),
            several => Step::Batch(several.to_vec()),
        }));
        for step in entries {
            self.propose(Command::Lead { leader, step }, outputs);
        }
    }

    fn may_share_entry(&self, token: LogIndex, outcome: &Outcome) -> bool {
        // An operation that something else has ended would get the whole entry rejected.
        let is_open_step = self.state.plans.owner_of(token).is_some() && self.state.is_open(token);
        is_open_step && matches!(outcome, Outcome::Done(_)) && self.state.level.has(LevelRule::SharedOutcomes)
    }
}
