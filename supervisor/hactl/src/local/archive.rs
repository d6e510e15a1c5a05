//! The archive that `hactl debug bundle` writes: all troubleshooting data in one file that is safe to share.
//!
//! Users who ask for help should not have to remember what to collect or worry about its contents. This module never sends anything and
//! never stores a secret. The API already hides secrets; anything that looks like one is redacted again here.

use flate2::Compression;
use flate2::write::GzEncoder;
use ha_api::security::secrets::SEALED_V1;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BundlePart {
    /// Its path in the archive.
    pub name: String,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissingPart {
    pub name: String,
    pub why: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Bundle {
    parts: Vec<BundlePart>,
    missing: Vec<MissingPart>,
    secrets: Vec<zeroize::Zeroizing<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BundleContents {
    pub file: PathBuf,
    pub bytes: u64,
    pub parts: Vec<PartSize>,
    pub missing: Vec<MissingPart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartSize {
    pub name: String,
    /// Its size before compression.
    pub bytes: u64,
}

impl Bundle {
    /// Creates an empty bundle. `secrets` are redacted from every part.
    pub(crate) fn new(secrets: Vec<zeroize::Zeroizing<String>>) -> Bundle {
        Bundle { secrets, ..Bundle::default() }
    }

    /// Adds a part, with secrets redacted.
    pub(crate) fn add(&mut self, name: &str, text: &str) {
        let mut text = hide_sealed(text);
        for secret in self.secrets.iter().filter(|secret| !secret.is_empty()) {
            text = text.replace(secret.as_str(), HIDDEN);
        }
        self.parts.push(BundlePart { name: name.to_owned(), text });
    }

    /// Records a part that could not be collected.
    pub(crate) fn add_missing(&mut self, name: &str, reason: String) {
        self.missing.push(MissingPart { name: name.to_owned(), why: reason });
    }

    pub(crate) fn missing(&self) -> &[MissingPart] {
        &self.missing
    }

    /// Returns a gzip-compressed tar archive with all parts under `folder`.
    ///
    /// # Errors
    /// If a part's name is too long for `tar`.
    pub(crate) fn archive(&self, folder: &str, modified: u64) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(vec![], Compression::default()));
        for part in &self.parts {
            let mut header = tar::Header::new_gnu();
            header.set_size(part.text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(modified);
            archive.append_data(&mut header, format!("{folder}/{}", part.name), part.text.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }

    pub(crate) fn contents(&self, file: PathBuf, bytes: u64) -> BundleContents {
        let size = |part: &BundlePart| PartSize { name: part.name.clone(), bytes: part.text.len() as u64 };
        BundleContents {
            file,
            bytes,
            parts: self.parts.iter().map(size).collect(),
            missing: self.missing.clone(),
        }
    }
}

const HIDDEN: &str = "[hidden]";

/// Redacts sealed secrets, because anyone who has the sealing key could decrypt them.
fn hide_sealed(text: &str) -> String {
    let mut parts = text.split(SEALED_V1);
    let mut hidden = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        hidden.push_str(HIDDEN);
        hidden.push_str(part.trim_start_matches(|c: char| c.is_ascii_hexdigit()));
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn what_looks_like_a_secret_is_hidden_whoever_let_it_through() {
        let mut bundle = Bundle::new(vec!["hat_0123".to_owned().into(), String::new().into()]);
        bundle.add("a", "{\"password\": \"sealed:v1:00ffAB\", \"b\": \"sealed:v1:\"} Bearer hat_0123.");
        let expected = "{\"password\": \"[hidden]\", \"b\": \"[hidden]\"} Bearer [hidden].";
        assert_eq!(bundle.parts[0].text, expected);
    }

    #[test]
    fn the_archive_is_read_back_by_tar_and_gzip() {
        let mut bundle = Bundle::default();
        bundle.add("status.json", "{}");
        bundle.add("members/127.0.0.1_7201/metrics.txt", "ha_up 1\n");
        let bytes = bundle.archive("bundle", 1_795_411_200).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
        let mut found = vec![];
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            found.push((entry.path().unwrap().display().to_string(), text));
        }
        assert_eq!(found[0], ("bundle/status.json".into(), "{}".into()));
        assert_eq!(found[1], ("bundle/members/127.0.0.1_7201/metrics.txt".into(), "ha_up 1\n".into()));
        let contents = bundle.contents("b.tar.gz".into(), bytes.len() as u64);
        assert_eq!(contents.parts[1].bytes, 8);
    }
}
