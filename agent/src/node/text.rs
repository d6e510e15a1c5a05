//! Text that a user of this machine has chosen, such as a path or the name of a process.

/// The text as a report may quote it.
pub(crate) fn without_controls(text: &str) -> String {
    text.replace(char::is_control, "?")
}
