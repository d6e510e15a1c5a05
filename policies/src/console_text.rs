//! Removes the console's lines from diagnoses, for callers who may not read consoles.
//!
//! A driver puts them last, after a line that begins with `console, `. All releases have stored them in that form.

use crate::command::Event;
use crate::plan::Plan;
use crate::state::ClusterState;
use serde_json::Value;
use vocabulary::{Confirmation, Outcome};

const HEADING: &str = "console, ";
const HIDDEN: &str = "console: the last lines are hidden";

fn heading_position<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<usize> {
    lines.position(|line| line.starts_with(HEADING))
}

impl ClusterState {
    /// Call this on a copy of the state from which responses are built.
    pub fn hide_console_text(&mut self) {
        for id in Vec::from_iter(self.plans.values().filter(|it| it.has_console_text()).map(|it| it.id)) {
            self.plans.get_mut(&id).into_iter().for_each(Plan::hide_console_text);
        }
        self.plans.reindex();
    }
}

impl Plan {
    fn has_console_text(&self) -> bool {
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

impl Event {
    pub fn hide_console_text(&mut self) {
        if self.code == "step_ended" {
            let mut values = Value::from(std::mem::take(&mut self.values));
            hide_console_text(&mut values);
            self.values = values.into();
        }
    }
}

/// Hides the console text in every diagnosis of a JSON document.
pub fn hide_console_text(document: &mut Value) {
    if let Some(Value::Array(lines)) = document.get_mut("diagnosed")
        && let Some(at) = heading_position(lines.iter().map(|line| line.as_str().unwrap_or_default()))
    {
        lines.truncate(at);
        lines.push(HIDDEN.into());
    }
    match document {
        Value::Object(table) => table.values_mut().for_each(hide_console_text),
        Value::Array(list) => list.iter_mut().for_each(hide_console_text),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
