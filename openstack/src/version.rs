//! Microversions: negotiates which API version of a service is used.
//!
//! Without a microversion, services respond as they did ten years ago. We request the newest version that both sides support, but none newer
//! than the tested version.

use serde::Deserialize;
use std::fmt;
use std::str::FromStr;

/// One version, `1.99`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Microversion {
    major: u16,
    minor: u16,
}

impl Microversion {
    pub(crate) const fn new(major: u16, minor: u16) -> Microversion {
        Microversion { major, minor }
    }
}

impl fmt::Display for Microversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl FromStr for Microversion {
    type Err = ();
    fn from_str(text: &str) -> Result<Self, ()> {
        let (major, minor) = text.split_once('.').ok_or(())?;
        let number = |digits: &str| digits.parse().map_err(|_| ());
        Ok(Microversion { major: number(major)?, minor: number(minor)? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionRange {
    pub(crate) min: Microversion,
    pub(crate) max: Microversion,
}

impl VersionRange {
    pub(crate) fn newest_common(self, other: VersionRange) -> Option<Microversion> {
        let newest = self.max.min(other.max);
        (newest >= self.min && newest >= other.min).then_some(newest)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.min, self.max)
    }
}

/// A service's root document. Ironic's has one `version`. Cinder's has a list, in which older major versions have an empty `version`.
#[derive(Deserialize)]
struct VersionDocument {
    version: Option<VersionEntry>,
    #[serde(default)]
    versions: Vec<VersionEntry>,
}

#[derive(Deserialize)]
struct VersionEntry {
    #[serde(default)]
    min_version: String,
    #[serde(default)]
    version: String,
}

/// Parses a service's supported range from its root document.
pub(crate) fn supported(body: &[u8]) -> Option<VersionRange> {
    let document: VersionDocument = serde_json::from_slice(body).ok()?;
    let mut entries = document.version.into_iter().chain(document.versions);
    entries.find_map(|it| {
        Some(VersionRange { min: it.min_version.parse().ok()?, max: it.version.parse().ok()? })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_that_both_have_is_spoken() {
        let range =
            |min: &str, max: &str| VersionRange { min: min.parse().unwrap(), max: max.parse().unwrap() };
        let ours = range("1.65", "1.99");
        for (theirs, common) in [
            (range("1.1", "1.115"), Some("1.99")),
            (range("1.1", "1.99"), Some("1.99")),
            (range("1.1", "1.72"), Some("1.72")),
            (range("1.1", "1.65"), Some("1.65")),
            (range("1.1", "1.64"), None),
            (range("1.100", "1.115"), None),
        ] {
            assert_eq!(ours.newest_common(theirs).map(|it| it.to_string()).as_deref(), common, "{theirs}");
        }
        for bad in ["", "1", "1.", "a.b", "1.2.3", "-1.2", "1.99999"] {
            assert!(bad.parse::<Microversion>().is_err(), "{bad}");
        }
    }

    #[test]
    fn both_root_documents_are_read() {
        let ironic = br#"{"id": "v1", "version": {"id": "v1", "status": "CURRENT", "min_version": "1.1", "version": "1.115"}}"#;
        assert_eq!(supported(ironic).unwrap().to_string(), "1.1 to 1.115");
        let cinder = br#"{"versions": [{"id": "v2.0", "version": "", "min_version": ""}, {"id": "v3.0", "min_version": "3.0", "version": "3.71"}]}"#;
        assert_eq!(supported(cinder).unwrap().to_string(), "3.0 to 3.71");
        assert_eq!(supported(b"{}"), None);
        assert_eq!(supported(b"<html>"), None);
    }
}
