//! Removes the console's lines from diagnoses, for callers who may not read consoles.
//!
//! A driver puts the console's lines last, after a line that begins with `console, `. All software releases have stored them in that form.

use serde_json::Value;

const HEADING: &str = "console, ";
pub(super) const HIDDEN: &str = "console: the last lines are hidden";

pub(super) fn heading_position<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<usize> {
    lines.position(|line| line.starts_with(HEADING))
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
