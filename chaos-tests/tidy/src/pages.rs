//! Rules for Markdown pages: their names, and what a reader without this repository's history cannot look up.

use std::collections::BTreeSet;

/// The only page that may name a commit, once each: two releases show the same version.
const UPGRADING: &str = "docs/upgrading.md";
const PUNCTUATION: [char; 8] = ['(', ')', '[', ']', '.', ',', ':', ';'];

pub(crate) fn misnamed(path: &str) -> Option<String> {
    let name = path.rsplit('/').next()?.strip_suffix(".md")?;
    let is_word =
        |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    let is_good = ["README", "CONTRIBUTING"].contains(&name) || name.split('-').all(is_word);
    (!is_good).then(|| format!("{path}: name a page in lower case, with hyphens"))
}

/// Abbreviated commit ids. A whole one cites another project's source, and parts of a UUID are none.
pub(crate) fn commit_ids(path: &str, text: &str) -> Vec<String> {
    let is_id = |word: &&str| {
        (7..=12).contains(&word.len())
            && word.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
            && word.contains(char::is_numeric)
            && word.contains(char::is_alphabetic)
    };
    let mut seen = BTreeSet::new();
    let mut findings = vec![];
    for (number, line) in prose(text) {
        for id in line.split(|c: char| !c.is_alphanumeric() && c != '-').filter(is_id) {
            if path != UPGRADING || !seen.insert(id) {
                let finding =
                    format!("{path}:{number}: {id} is a commit id: name the release by its version");
                findings.push(finding);
            }
        }
    }
    findings
}

pub(crate) fn issue_numbers(path: &str, text: &str) -> Vec<String> {
    let is_number = |word: &str| word.parse::<u32>().is_ok();
    let cites = |line: &str| {
        let words = Vec::from_iter(line.split_whitespace().map(|word| word.trim_matches(PUNCTUATION)));
        let is_issue = |word: &str| ["issue", "issues"].contains(&word.to_lowercase().as_str());
        words.iter().any(|word| word.strip_prefix('#').is_some_and(is_number))
            || words.windows(2).any(|pair| is_issue(pair[0]) && is_number(pair[1]))
    };
    let citing = prose(text).filter(|(_, line)| cites(line));
    citing.map(|(number, _)| format!("{path}:{number}: cites an issue: give the fact in place")).collect()
}

/// The lines outside code blocks, with their numbers. Programs print ids and numbers of their own.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}
