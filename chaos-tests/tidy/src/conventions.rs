//! Rules for the source of every crate.

use crate::source::{bare, has_word, lines_with};

/// Longest source file, in lines. Longer ones are two things in one file.
pub(crate) const LINES_MAX: usize = 699;

/// What tokio has for tests only: `.ci/run` builds with the simulator, whose features hide that it is missing elsewhere.
pub(crate) fn stopped_clocks(path: &str, code: &str) -> Vec<String> {
    let words = ["start_paused", "time::pause", "time::resume", "time::advance"];
    lines_with(path, code, &words, "needs tokio's `test-util`")
}

pub(crate) fn unfinished(path: &str, text: &str) -> Vec<String> {
    // Few files have any of these, and lexing is slow.
    if !["todo!", "unimplemented!", "[ignore", "[allow(", "[expect("].iter().any(|it| text.contains(it)) {
        return vec![];
    }

    let code = bare(text);
    let mut findings = lines_with(path, &code, &["todo!", "unimplemented!"], "is left for later");
    for (at, _) in code.match_indices("#[ignore") {
        // Only the body of a process that other tests start is no test of its own; it is named `child`. And `make test-openstack`
        // runs what needs real services.
        let function = code[at..].split("fn ").nth(1).unwrap_or_default();
        let needs_services =
            path.contains("/tests/") && (path.ends_with("live.rs") || path.contains("/live/"));
        if !function.starts_with("child(") && !needs_services {
            findings.push(format!("{path}: `#[ignore]` hides a test"));
        }
    }
    // The reason itself is a string, and is gone from the bare text; its key is not.
    for start in ["#[allow(", "#![allow(", "#[expect(", "#![expect("] {
        for (at, _) in code.match_indices(start) {
            let exception = code[at..].split(']').next().unwrap_or_default();
            if !exception.contains("reason =") {
                findings.push(format!("{path}: `{exception}]` gives no reason"));
            }
        }
    }
    findings
}

pub(crate) fn too_long(path: &str, text: &str) -> Option<String> {
    let lines = text.lines().count();
    (lines > LINES_MAX).then(|| format!("{path}: {lines} lines, at most {LINES_MAX}"))
}

/// Identifiers that contain a metaphor or a private word. The glossary has the usual words.
pub(crate) fn metaphors(path: &str, code: &str) -> Vec<String> {
    const WORDS: &str =
        "brain desk doubt ears errand eye hand keeper mood sight story stranger tell tend told wish";
    let mut findings = vec![];
    // The names of schemas are pinned.
    for (at, line) in code.lines().enumerate().filter(|(_, line)| !line.starts_with("#[schema(as")) {
        let mut spaced = String::new();
        for c in line.chars() {
            spaced.extend(c.is_uppercase().then_some(' ').filter(|_| spaced.ends_with(char::is_lowercase)));
            spaced.push(if c.is_alphanumeric() { c } else { ' ' });
        }
        // These are the usual terms.
        let spaced = spaced
            .to_lowercase()
            .replace("hand over", "")
            .replace("hands over", "")
            .replace("split brain", "");
        let is_used =
            |word: &&str| ["", "s", "es"].iter().any(|end| has_word(&spaced, &format!("{word}{end}")));
        let used = WORDS.split(' ').filter(|word| spaced.contains(word)).filter(is_used);
        findings
            .extend(used.map(|word| format!("{path}:{}: `{word}` in a name; use the field's word", at + 1)));
    }
    findings
}
