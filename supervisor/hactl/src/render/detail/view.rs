//! The layout that all detail views share.

use std::collections::BTreeMap;

pub(super) const LABEL_WIDTH: usize = 13;

/// A screen of `Name  value` lines; a value of several lines is indented under its name.
pub(super) struct DetailView {
    pub(super) text: String,
}

impl DetailView {
    pub(super) fn new() -> Self {
        DetailView { text: String::new() }
    }

    pub(super) fn line(&mut self, name: &str, value: impl AsRef<str>) {
        let mut lines = value.as_ref().lines();
        self.text.push_str(format!("{name:<LABEL_WIDTH$}{}", lines.next().unwrap_or("-")).trim_end());
        self.text.push('\n');
        for line in lines {
            self.text.push_str(format!("{:<LABEL_WIDTH$}{line}", "").trim_end());
            self.text.push('\n');
        }
    }

    pub(super) fn lines(&mut self, name: &str, values: impl IntoIterator<Item = String>) {
        let values: Vec<String> = values.into_iter().collect();
        if !values.is_empty() {
            self.line(name, values.join("\n"));
        }
    }
}

pub(super) fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect()
}
