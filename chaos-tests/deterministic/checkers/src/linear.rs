//! **Reads and writes are linearizable.** A read reflects at least everything that was acknowledged or read anywhere before it was
//! requested; a write is ordered after all of that. Checked by log index, which is the total order. (Herlihy and Wing, 1990.)

use super::{CheckContext, Checker, ClientRequest, ClientResponse, Fact};
use policies::LogIndex;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct LinearChecker {
    /// The newest place that any finished request has shown.
    floor: LogIndex,
    /// What that was when each open request was asked, and whether it writes.
    asked: BTreeMap<u64, (LogIndex, bool)>,
}

impl Checker for LinearChecker {
    fn name(&self) -> &'static str {
        "linear"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Asked { request, what } => {
                let writes = matches!(what, ClientRequest::Propose(_));
                self.asked.insert(*request, (self.floor, writes));
                Ok(())
            }
            Fact::Answered {
                request,
                answer: ClientResponse::Committed(index) | ClientResponse::State(index),
            } => {
                let Some((floor, writes)) = self.asked.remove(request) else { return Ok(()) };
                self.floor = self.floor.max(*index);
                if !writes {
                    context.sometimes("a client reads the newest state");
                }
                match if writes { *index > floor } else { *index >= floor } {
                    true => Ok(()),
                    false => Err(format!("request {request} got {index}, but {floor} was complete before")),
                }
            }
            _ => Ok(()),
        }
    }
}
