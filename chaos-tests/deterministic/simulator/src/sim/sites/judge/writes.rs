//! **No acknowledged write is lost.** No order of these sites accepts a loss.

use super::{Answer, Observation};

#[derive(Debug, Default)]
pub(super) struct WritesRule {
    acknowledged: u64,
}

impl WritesRule {
    pub(super) fn check(&mut self, now: &Observation) -> Result<(), String> {
        let Some(Answer { machine, records }) = now.answer else { return Ok(()) };

        self.acknowledged += 1;
        if records < self.acknowledged {
            return Err(format!(
                "machine {machine} has {records} of {} acknowledged writes",
                self.acknowledged
            ));
        }
        Ok(())
    }
}
