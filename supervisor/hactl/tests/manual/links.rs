//! Follows the relative links of pages, and the paths of pages that any file mentions.

use super::Files;
use super::page::Page;

pub(super) fn broken(page: &Page, files: &Files) -> Vec<String> {
    let relative =
        page.links.iter().filter(|(_, target)| !target.contains("://") && !target.starts_with("mailto:"));
    let fault = |(line, target): &(usize, String)| {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = if path.is_empty() { Some(page.path.clone()) } else { joined(&page.path, path) };
        let found = path.ok_or("it leaves the repository").and_then(|path| resolve(&path, anchor, files));
        found.err().map(|why| page.fault(*line, format!("{target}: {why}")))
    };
    relative.filter_map(fault).collect()
}

/// Checks each path that begins with the manual's folder, unless it is part of a web address.
pub(super) fn broken_mentions(path: &str, text: &str, files: &Files) -> Vec<String> {
    const FOLDER: &str = "docs/";
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/._-#".contains(c);
    let mut faults = vec![];
    for (at, _) in text.match_indices(FOLDER) {
        let before = text[..at].rsplit(|c| !is_in_path(c) && c != ':').next().unwrap_or_default();
        if before.contains("http") || before.ends_with(char::is_alphanumeric) {
            continue;
        }
        let mention =
            text[at..].split(|c| !is_in_path(c)).next().unwrap_or_default().trim_end_matches(['.', '/']);
        let (target, anchor) = mention.split_once('#').unwrap_or((mention, ""));
        if let Err(why) = resolve(target, anchor, files) {
            faults.push(format!("{path}:{}: {mention}: {why}", 1 + text[..at].matches('\n').count()));
        }
    }
    faults
}

/// The path from the root of the repository of a link in the page `from`.
fn joined(from: &str, link: &str) -> Option<String> {
    let mut parts = Vec::from_iter(from.split('/'));
    parts.pop();
    for part in link.trim_end_matches('/').split('/') {
        match part {
            "" => return None,
            "." => {}
            ".." => parts.truncate(parts.len().checked_sub(1)?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

fn resolve(path: &str, anchor: &str, files: &Files) -> Result<(), &'static str> {
    let is_folder = || files.keys().any(|file| file.strip_prefix(path).is_some_and(|it| it.starts_with('/')));
    match files.get(path) {
        None if anchor.is_empty() && is_folder() => Ok(()),
        None => Err("there is no such file"),
        Some(_) if anchor.is_empty() => Ok(()),
        Some(text) if path.ends_with(".md") && Page::parse(path, text).anchors.contains(anchor) => Ok(()),
        Some(_) => Err("there is no such heading"),
    }
}
