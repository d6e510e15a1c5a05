//! Records in the log that a device command can no longer take effect, so that no later leader has to wait for that command again (R5). The
//! leader decides this by its own clock, as it does for its own waits.

use super::*;

/// The interval between checks while the leader decides nothing else. Lower: more entries in the log. Higher: a new leader waits again for more commands.
const FINALIZE_EVERY: Millis = Millis(5_000);
/// Maximum number of commands in one entry.
const TOKENS_MAX: usize = 1_000;

impl Engine {
    /// A step in `planned` may rest on a wait that has just ended. The log then says so first, or the next leader would wait again.
    pub(super) fn finalize(
        &mut self,
        planned: &PlanOutput,
        leader: LeaderEpoch,
        now: Mono,
        outputs: &mut Vec<Output>,
    ) {
        let is_due = now >= self.leader_state.finalize_at || !planned.commands.is_empty();
        if !self.state.level.has(LevelRule::FinalOperations) || !is_due {
            return;
        }
        self.leader_state.finalize_at = now + FINALIZE_EVERY;
        let (state, leader_state) = (&self.state, &mut self.leader_state);
        let may_take_effect = |token| state.operation(token).is_some_and(|it| it.intent.may_take_effect());
        leader_state.not_final.retain(|token| may_take_effect(*token));
        let is_final = |token: &&LogIndex| {
            let operation = state.operation(**token).filter(|it| state.is_never_resent(it));
            operation.is_some_and(|it| {
                state
                    .policy_of_operation(&it)
                    .is_some_and(|policy| leader_state.is_drained(it.intent, leader, policy, now))
            })
        };
        let tokens = Vec::from_iter(leader_state.not_final.iter().filter(is_final).take(TOKENS_MAX).copied());
        if !tokens.is_empty() {
            self.propose(Command::Lead { leader, step: Step::Finalize { tokens } }, outputs);
        }
    }
}
