//! Checks every Markdown page of the repository against the code, and generates `docs/reference`.
//!
//! These are unit tests of `hactl`, because only they can reach its parser, and its tests depend on all other programs. Pages are read when
//! the tests run, so editing one rebuilds nothing. Run them with `cargo test --workspace --features simulator/sim --bin hactl manual::`.

mod commands;
mod documents;
mod links;
mod page;
mod reference;
mod self_tests;
mod shell;
mod source;

use page::Page;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Every file by its path from the root of the repository. A file that is not text is empty.
type Files = BTreeMap<String, String>;

static FILES: LazyLock<Files> = LazyLock::new(|| {
    let mut files = Files::new();
    read_folder(&root(), &mut files);
    files
});

static PAGES: LazyLock<Vec<Page>> = LazyLock::new(|| {
    let pages = FILES.iter().filter(|(path, _)| path.ends_with(".md"));
    let pages = Vec::from_iter(pages.map(|(path, text)| Page::parse(path, text)));
    assert!(pages.iter().any(|page| page.path == "README.md"), "README.md was not found");
    pages
});

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read_folder(folder: &Path, files: &mut Files) {
    for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with("target") || [".git", "demo-run", "node_modules"].contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            read_folder(&path, files);
        } else if path.is_file() {
            let text = String::from_utf8(std::fs::read(&path).unwrap()).unwrap_or_default();
            files.insert(path.strip_prefix(root()).unwrap().to_string_lossy().into_owned(), text);
        }
    }
}

fn file(path: &str) -> &'static str {
    FILES.get(path).unwrap_or_else(|| panic!("{path} is missing"))
}

fn assert_none(faults: impl IntoIterator<Item = String>) {
    let faults = Vec::from_iter(faults);
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn every_code_block_is_of_a_known_kind() {
    assert_none(PAGES.iter().flat_map(Page::unknown_blocks));
}

#[test]
fn every_command_parses() {
    assert_none(PAGES.iter().flat_map(|page| commands::faults(page, file("Makefile"))));
}

#[test]
fn every_document_is_accepted() {
    assert_none(documents::faults(&PAGES));
}

#[test]
fn every_link_resolves() {
    assert_none(PAGES.iter().flat_map(|page| links::broken(page, &FILES)));
}

#[test]
fn every_page_that_a_file_mentions_exists() {
    // Self-tests, here and in `tidy`, mention missing pages on purpose.
    let files = FILES.iter().filter(|(path, _)| !path.ends_with("/self_tests.rs"));
    assert_none(files.flat_map(|(path, text)| links::broken_mentions(path, text, &FILES)));
}
