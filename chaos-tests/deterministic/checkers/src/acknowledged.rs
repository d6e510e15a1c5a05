//! **No acknowledged write is lost.** An entry that was acknowledged to a client at some index is in every log that reaches that index.

use super::{CheckContext, Checker, ClientRequest, ClientResponse, Entries, Fact};
use policies::{LogIndex, Proposal};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct AcknowledgedChecker {
    asked: BTreeMap<u64, Arc<Proposal>>,
    acknowledged: Entries,
    applied: BTreeMap<LogIndex, Arc<Proposal>>,
}

fn compare(index: LogIndex, promised: &Proposal, found: &Proposal) -> Result<(), String> {
    match promised == found {
        true => Ok(()),
        false => Err(format!("{:?} was acknowledged at {index}; something else is there", promised.command)),
    }
}

impl Checker for AcknowledgedChecker {
    fn name(&self) -> &'static str {
        "acknowledged"
    }

    fn see(&mut self, _scene: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Asked { request, what: ClientRequest::Propose(proposal) } => {
                self.asked.insert(*request, Arc::clone(proposal));
            }
            Fact::Answered { request, answer: ClientResponse::Committed(index) } => {
                let Some(proposal) = self.asked.get(request) else { return Ok(()) };
                self.acknowledged.insert(*index, Arc::clone(proposal));
                if let Some(found) = self.applied.get(index) {
                    return compare(*index, proposal, found);
                }
            }
            Fact::Applied { index, proposal, .. } => {
                self.applied.entry(*index).or_insert_with(|| Arc::clone(proposal));
                if let Some(promised) = self.acknowledged.get(index) {
                    return compare(*index, promised, proposal);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn end(&mut self, context: &CheckContext) -> Result<(), String> {
        let mut lost = self.acknowledged.keys().filter(|index| **index > context.state.applied);
        match lost.next() {
            Some(index) => {
                Err(format!("{index} was acknowledged, but the log ends at {}", context.state.applied))
            }
            None => Ok(()),
        }
    }
}
