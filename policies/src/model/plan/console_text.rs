//! Hides console text in a failover.

use super::Plan;
use crate::model::console_text::{HIDDEN, heading_position};
use vocabulary::{Confirmation, Outcome};

impl Plan {
    pub(crate) fn has_console_text(&self) -> bool {
        self.intents
            .iter()
            .any(|intent| heading_position(intent.diagnosis().iter().map(String::as_str)).is_some())
    }

    pub fn hide_console_text(&mut self) {
        for (outcome, _) in self.intents.iter_mut().filter_map(|intent| intent.end.as_mut()) {
            if let Outcome::Done(Confirmation::Diagnosed(lines)) = outcome
                && let Some(at) = heading_position(lines.iter().map(String::as_str))
            {
                *lines = lines.iter().take(at).cloned().chain([HIDDEN.to_owned()]).collect();
            }
        }
    }
}
