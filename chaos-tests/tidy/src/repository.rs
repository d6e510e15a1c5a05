//! The files of this repository.

use crate::source;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{fs, io};

/// Every text file by its path from the root: what git ignores as built is left out, hidden folders are not.
static FILES: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    let root = root();
    let mut found = BTreeMap::new();
    read(&root, &root, &mut found).unwrap_or_else(|error| panic!("read {}: {error}", root.display()));
    found
});

/// [`source::code_of`] each Rust file that is not all tests. Several checks read it.
static CODE: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
    let files = ending(".rs").filter(|(path, _)| !source::is_test_file(path));
    files.map(|(path, text)| (path, source::code_of(text))).collect()
});

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub(crate) fn text(path: &str) -> &'static str {
    FILES.get(path).unwrap_or_else(|| panic!("{path} is missing"))
}

fn read(root: &Path, folder: &Path, found: &mut BTreeMap<String, String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        let name = entry.file_name().to_string_lossy().into_owned();
        if kind.is_dir() && name != ".git" && !name.starts_with("target") {
            read(root, &path, found)?;
        } else if kind.is_file() {
            let short = path.strip_prefix(root).unwrap_or(&path);
            // What is no text, like what a fuzzer has found, has no rules.
            if let Ok(text) = String::from_utf8(fs::read(&path)?) {
                found.insert(short.to_string_lossy().into_owned(), text);
            }
        }
    }
    Ok(())
}

pub(crate) fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().map(|(path, text)| (path.as_str(), text.as_str()))
}

pub(crate) fn code() -> impl Iterator<Item = (&'static str, &'static str)> {
    CODE.iter().map(|(path, code)| (*path, code.as_str()))
}

/// The files whose name ends so.
pub(crate) fn ending(ending: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    all().filter(move |(path, _)| path.ends_with(ending))
}

/// The files below a folder, by their path from there.
pub(crate) fn below(folder: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    all().filter_map(move |(path, text)| Some((path.strip_prefix(folder)?.strip_prefix('/')?, text)))
}
