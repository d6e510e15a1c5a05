//! **A deposed leader sends nothing.** When a command leaves a member, no newer leadership than its own is committed,
//! and each leadership is newer than the one before. (R5, R10.)

use super::{CheckContext, Checker, Fact};
use policies::{Command, LeaderEpoch};

#[derive(Debug, Default)]
pub(super) struct DeposedChecker {
    newest: LeaderEpoch,
}

impl Checker for DeposedChecker {
    fn name(&self) -> &'static str {
        "deposed"
    }

    fn forget_history(&mut self) {
        *self = DeposedChecker::default();
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Sent { member, command, .. } = fact {
            return match context.state.leadership {
                Some(leadership) if leadership.member == *member => Ok(()),
                Some(newest) => {
                    Err(format!("{member} sent `{command}`, but {} leads as {}", newest.member, newest.epoch))
                }
                None => Err(format!("{member} sent `{command}`, and nobody has ever led")),
            };
        }
        let Some((index, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Command::TookOver { .. } = &proposal.command {
            let epoch = LeaderEpoch(index.0);
            if epoch <= self.newest {
                return Err(format!("{epoch} follows {}", self.newest));
            }
            self.newest = epoch;
            if context.state.running().next().is_some() {
                context.sometimes("leadership changes in mid-failover");
            }
        }
        Ok(())
    }
}
