//! Reads the files below some roots, and keeps only their digests. It follows no link, and opens only regular files.

use super::manifest::DigestKey;
use crate::hold::system::unit_files::GUARD;
use crate::node::file::entries;
use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use vocabulary::{ComparisonTask, Digest};

/// Files and folders that are looked at for one instance. Each node takes them in the same order.
const ENTRIES_MAX: usize = 5_000;
/// Of a larger file, only this much and its length are compared.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// How the copies end that editors and package managers leave behind.
const COPY_ENDINGS: [&str; 12] = [
    "~",
    ".bak",
    ".swp",
    ".orig",
    ".dpkg-old",
    ".dpkg-new",
    ".dpkg-dist",
    ".ucf-old",
    ".ucf-new",
    ".ucf-dist",
    ".rpmnew",
    ".rpmsave",
];
/// Those of the tables that `postmap` and `newaliases` build. Two tables of one source have different bytes.
const TABLE_EXTENSIONS: [&str; 3] = ["db", "lmdb", "cdb"];

pub(super) fn read(
    roots: &BTreeSet<String>,
    task: &ComparisonTask,
    key: &DigestKey,
) -> BTreeMap<String, Digest> {
    let is_on_volume = |path: &Path| task.mounts.iter().any(|it| path.starts_with(it.as_str()));
    let is_linked_to_volume =
        |root: &Path| root.parent().and_then(|it| it.canonicalize().ok()).is_some_and(|it| is_on_volume(&it));

    let roots = roots.iter().rev().map(PathBuf::from);
    let mut waiting = Vec::from_iter(roots.filter(|it| !is_on_volume(it) && !is_linked_to_volume(it)));
    let mut digests = BTreeMap::new();

    for _ in 0..ENTRIES_MAX {
        let Some(path) = waiting.pop() else { break };
        let name = path.to_string_lossy().into_owned();
        if task.paths.leaves_out(&name) || is_on_volume(&path) || is_by_product(&path, &name) {
            continue;
        }

        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => waiting.extend(entries(&path).into_iter().rev()),
            Ok(metadata) => digests.extend(digest(&path, &metadata, key).map(|it| (name, it))),
            // A root need not exist.
            Err(_) => {}
        }
    }
    digests
}

/// True for a file that is expected to differ, and that nobody edits.
fn is_by_product(path: &Path, name: &str) -> bool {
    let is_table = path.extension().is_some_and(|it| TABLE_EXTENSIONS.iter().any(|known| it == *known));
    let is_copy = COPY_ENDINGS.iter().any(|it| name.ends_with(it));

    is_copy || path.ends_with(GUARD) || (is_table && path.with_extension("").is_file())
}

/// `None` for a socket, a pipe or a device.
fn digest(path: &Path, metadata: &Metadata, key: &DigestKey) -> Option<Digest> {
    let content = if metadata.is_symlink() {
        fs::read_link(path).map(|it| it.as_os_str().as_bytes().to_vec())
    } else if metadata.is_file() {
        content(path, metadata.len())
    } else {
        return None;
    };

    let kind = [u8::from(metadata.is_symlink()), u8::from(content.is_ok())];
    Some(key.digest([kind.as_slice(), &metadata.len().to_le_bytes(), &content.unwrap_or_default()]))
}

fn content(path: &Path, length: u64) -> io::Result<Vec<u8>> {
    // The file may have been replaced since it was looked at.
    let file = fs::File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path)?;

    let mut bytes = Vec::new();
    file.take(length.min(FILE_BYTES_MAX)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;
    use vocabulary::ComparedPaths;

    #[test]
    fn by_products_volumes_and_what_is_left_out_are_not_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| format!("{}/{name}", folder.path().display());
        fs::create_dir_all(path("etc/data")).unwrap();

        for name in ["main.cf", "main.cf~", "virtual", "virtual.db", "users.db", "local", "data/table", GUARD]
        {
            fs::write(path(&format!("etc/{name}")), name).unwrap();
        }
        symlink("data", path("etc/link")).unwrap();
        nix::unistd::mkfifo(path("etc/pipe").as_str(), nix::sys::stat::Mode::S_IRWXU).unwrap();

        let task = ComparisonTask {
            instance: "mail".parse().unwrap(),
            key: String::new(),
            units: vec![],
            mounts: vec![path("etc/data").parse().unwrap()],
            paths: ComparedPaths { except: [path("etc/local")].into(), ..ComparedPaths::default() },
            reference: None,
            accepted: vec![],
        };
        let roots = ["etc", "etc/link/table", "absent"].map(path).into();
        let found = read(&roots, &task, &DigestKey::new("key"));

        let expected = ["etc/link", "etc/main.cf", "etc/users.db", "etc/virtual"].map(path);
        assert_eq!(Vec::from_iter(found.into_keys()), expected);
    }
}
