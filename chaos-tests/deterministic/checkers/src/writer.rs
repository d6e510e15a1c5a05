//! **Never two machines write to one volume.** At no moment is there more than one node with power whose writes to a
//! volume arrive.

use super::{CheckContext, Checker, Fact};

#[derive(Debug, Default)]
pub(super) struct WriterChecker;

impl Checker for WriterChecker {
    fn name(&self) -> &'static str {
        "writer"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let (Fact::Session { open: true, .. } | Fact::Power { on: true, .. }) = fact else { return Ok(()) };
        for volume in context.truth.writers.keys() {
            let writers = context.truth.live_writers(volume);
            if writers.len() > 1 {
                return Err(format!("{volume} can be written by {writers:?} at once"));
            }
        }
        Ok(())
    }
}
