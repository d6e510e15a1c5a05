//! What providers say when the cluster checks their objects.

use policies::Finding;

/// An object is named as its check prints it, such as `volume db at array`. It is fine unless something else was set.
#[derive(Clone, Debug, Default)]
pub struct Providers {
    findings: Vec<(String, Finding)>,
}

impl Providers {
    /// From now on, this is found for all objects whose names have the prefix. It overrides what was set earlier.
    pub fn set(&mut self, prefix: &str, finding: Finding) {
        self.unset(prefix);
        self.findings.push((prefix.to_owned(), finding));
    }

    pub fn unset(&mut self, prefix: &str) {
        self.findings.retain(|(known, _)| known != prefix);
    }

    pub fn finding(&self, object: &str) -> Finding {
        let newest = self.findings.iter().rfind(|(prefix, _)| object.starts_with(prefix.as_str()));
        newest.map_or(Finding::Fine, |(_, finding)| finding.clone())
    }
}
