//! **All members are equal at equal index.** Every member, also after a restart, applies the same entry at a given index; and an
//! installed snapshot equals the state at its index. (Raft's state machine safety.)

use super::{CheckContext, Checker, Entries, Fact};
use policies::{ClusterState, LogIndex};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct LogChecker {
    entries: Entries,
    /// States that were installed, by place; from the first on, others are compared.
    states: BTreeMap<LogIndex, Arc<ClusterState>>,
}

impl Checker for LogChecker {
    fn name(&self) -> &'static str {
        "log"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Applied { member, index, proposal } => match self.entries.get(index) {
                Some(known) if known != proposal => {
                    Err(format!("{member} applied another entry at {index} than the others"))
                }
                Some(_) => Ok(()),
                None if context.applied.is_none() && context.state.applied > *index => {
                    // Known to us only as part of a snapshot.
                    Ok(())
                }
                None => {
                    self.entries.insert(*index, Arc::clone(proposal));
                    Ok(())
                }
            },
            Fact::Installed { member, state } => {
                if state.applied.0 > 0 {
                    context.sometimes("a snapshot is installed");
                }
                let same_place = state.applied == context.state.applied;
                let differs = self.states.get(&state.applied).is_some_and(|known| known != state);
                if differs || same_place && **state != context.state {
                    return Err(format!("the state of {member} at {} differs", state.applied));
                }
                self.states.insert(state.applied, Arc::clone(state));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
