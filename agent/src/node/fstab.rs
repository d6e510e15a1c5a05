//! Reads `/etc/fstab`, and `/etc/crypttab`, which has the same form.

use std::path::{Path, PathBuf};

/// The first four fields of each entry. A file that cannot be read has none.
pub(crate) fn entries(file: &Path) -> Vec<[String; 4]> {
    parse(&String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()))
}

pub(crate) fn parse(text: &str) -> Vec<[String; 4]> {
    let fields = |line: &str| {
        let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#')).fuse();
        [(); 4].map(|()| words.next().unwrap_or_default().to_owned())
    };

    text.lines().map(fields).filter(|[first, ..]| !first.is_empty()).collect()
}

/// The file below `/dev` that a source such as `UUID=...` stands for.
pub(crate) fn device_file(source: &str) -> Option<PathBuf> {
    match source.split_once('=') {
        Some((tag, value)) => {
            Some(format!("/dev/disk/by-{}/{}", tag.to_lowercase(), value.trim_matches('"')).into())
        }
        None => source.starts_with("/dev/").then(|| source.into()),
    }
}
