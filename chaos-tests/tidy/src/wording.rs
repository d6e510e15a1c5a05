//! One language: the words that must not appear in text for people, and where such text is.

use crate::source::{before_tests, is, is_part, is_product, tokens, visit_levels};
use proc_macro2::TokenTree;
use syn::Lit;

/// A banned word, and what to write instead. `#` stands for a digit.
const BANNED: &[(&str, &str)] = &[
    ("gray", "degraded"),
    ("grey", "degraded"),
    ("doubt", "abstain"),
    ("doubts", "abstains"),
    ("gasped", "reported a shutdown or a kernel panic"),
    ("by hand", "yourself, or by an operator"),
    ("fenced node", "quarantined node"),
    ("fenced one", "quarantined one"),
    ("fenced server", "quarantined node"),
    ("give back", "release"),
    ("give it back", "release it"),
    ("given back", "released"),
    ("switch on", "arm, or power on"),
    ("switch off", "disarm, or power off"),
    ("switch it on", "arm it, or power it on"),
    ("switch it off", "disarm it, or power it off"),
    ("switched on", "armed, or powered on"),
    ("switched off", "disarmed, or powered off"),
    ("call off", "cancel"),
    ("call it off", "cancel it"),
    ("called off", "cancelled"),
    ("mend", "fix"),
    ("mended", "fixed"),
    ("old copy", "rolled-back member"),
    ("disk copy", "mirror copy"),
    ("epoch e#", "epoch 2, or nothing"),
];

/// To hold is only what a holder does with an instance. These other senses are banned in the docs too.
const OTHER_HOLDS: &[(&str, &str)] = &[
    ("on hold", "suspended"),
    ("a hold", "a suspension"),
    ("the hold", "the suspension"),
    ("fencing hold", "suspension of fencing"),
    ("held by a limit", "blocked by a limit"),
    ("hold back", "delay, or block"),
    ("holds back", "delays, or blocks"),
    ("held back", "delayed, or blocked"),
    ("hold up", "delay"),
    ("holds up", "delays"),
    ("held up", "delayed"),
];

/// Released names that contain a banned word: a value of the API, and the column of the key `detection.gray_after`.
const RELEASED: [&str; 2] = ["done by hand", "gray-after"];

/// The banned words in a file's text for people.
pub(crate) fn banned(path: &str, text: &str) -> Vec<String> {
    let is_page = path.starts_with("docs/") && path.ends_with(".md");
    let (texts, words) = if is_page {
        (text.lines().map(str::to_owned).collect(), OTHER_HOLDS.to_vec())
    } else {
        (for_people(path, text), [BANNED, OTHER_HOLDS].concat())
    };

    let mut findings = vec![];
    for text in texts {
        // Backticks enclose commands, keys and values, which are released.
        let prose = Vec::from_iter(text.split('`').step_by(2)).join("`").to_lowercase();
        let prose = RELEASED.iter().fold(prose, |prose, name| prose.replace(name, "`"));
        let prose = prose.replace(|c: char| c.is_ascii_digit(), "#");
        let used = words.iter().filter(|(word, _)| has_phrase(&prose, word));
        findings.extend(used.map(|(word, instead)| format!("{path}: not `{word}` but `{instead}`: {text}")));
    }
    findings
}

fn has_phrase(prose: &str, phrase: &str) -> bool {
    prose
        .match_indices(phrase)
        .any(|(at, _)| !prose[..at].ends_with(is_part) && !prose[at + phrase.len()..].starts_with(is_part))
}

/// The messages, help texts, expected outputs, alert texts or console strings of a file.
pub(crate) fn for_people(path: &str, text: &str) -> Vec<String> {
    let lines_with = |keys: &[&str]| {
        Vec::from_iter(
            text.lines().filter(|line| keys.iter().any(|key| line.contains(key))).map(str::to_owned),
        )
    };
    if path.ends_with(".rs") && is_product(path) {
        let code = before_tests(text);
        // clap makes the help from doc comments.
        let has_help = ["Parser", "Subcommand", "Args"].iter().any(|it| derives(code, it));
        let help = code.lines().filter(|line| has_help && line.trim_start().starts_with("///"));
        help.map(str::to_owned).chain(rust_strings(code).into_iter().filter(|it| is_prose(it))).collect()
    } else if path.ends_with(".scn") {
        // `>` repeats the script, and `[Name]` is the variant's name.
        let lines = text.split_once("\n----\n").map_or("", |(_, expected)| expected).lines();
        let said = lines.filter(|line| line.split_whitespace().nth(1) != Some(">"));
        said.map(|line| Vec::from_iter(line.split(' ').filter(|it| !it.starts_with('['))).join(" ")).collect()
    } else if path.starts_with("supervisor/hactl/testdata/") && path.ends_with(".txt") {
        text.lines().map(str::to_owned).collect()
    } else if path == "docs/alerts.yml" {
        lines_with(&["summary:", "action:"])
    } else if path == "docs/dashboard.json" {
        lines_with(&["\"title\"", "\"description\""])
    } else if path.starts_with("supervisor/console/") && path.ends_with(".js") {
        script_strings(text).into_iter().filter(|it| is_prose(it)).collect()
    } else if path.starts_with("supervisor/console/") && path.ends_with(".html") {
        text.lines().map(str::to_owned).collect()
    } else {
        vec![]
    }
}

fn derives(code: &str, name: &str) -> bool {
    code.lines().any(|line| line.starts_with("#[derive(") && line.contains(name))
}

/// A single word in lower case is taken for a name or value of the API.
fn is_prose(string: &str) -> bool {
    string.contains(' ') || string.starts_with(char::is_uppercase)
}

/// The values of the string literals of Rust code.
fn rust_strings(code: &str) -> Vec<String> {
    let mut strings = vec![];
    visit_levels(&tokens(code), &mut |tokens| {
        // The lexer turns a doc comment into the attribute `doc = "..."`.
        if matches!(tokens, [key, equals, _] if is(key, "doc") && is(equals, "=")) {
            return;
        }

        for token in tokens {
            if let TokenTree::Literal(literal) = token
                && let Lit::Str(string) = Lit::new(literal.clone())
            {
                strings.push(string.value());
            }
        }
    });
    strings
}

/// The string literals of JavaScript. A template is split at each `${...}`, whose code may have strings of its own.
fn script_strings(code: &str) -> Vec<String> {
    // The quotes and braces that are open, innermost last.
    let (mut open, mut strings, mut string) = (Vec::<char>::new(), vec![], String::new());
    let mut chars = code.chars().peekable();
    while let Some(c) = chars.next() {
        match (open.last().copied().filter(|it| *it != '{'), c) {
            (_, '\\') => drop(chars.next()),
            // Only a template spans lines, so a quote in a regular expression spoils one line at most.
            (Some(quote), _) if c == quote || c == '\n' && quote != '`' => {
                open.pop();
                strings.push(std::mem::take(&mut string));
            }
            (Some('`'), '$') if chars.next_if_eq(&'{').is_some() => {
                open.push('{');
                strings.push(std::mem::take(&mut string));
            }
            (Some(_), _) => string.push(c),
            (None, '/') if matches!(chars.peek(), Some('/' | '*')) => drop(chars.find(|it| *it == '\n')),
            (None, '\'' | '"' | '`' | '{') => open.push(c),
            (None, '}') => drop(open.pop()),
            (None, _) => {}
        }
    }
    strings
}

#[test]
fn a_banned_word_is_found_in_text_for_people_only() {
    let cases = [
        ("a/src/a.rs", "f(\"it is \\\n    gray\")", 1),
        ("a/src/a.rs", "f(\"in epoch e12, by hand\")", 2),
        ("a/src/a.rs", "#[derive(Args)]\n/// Switch it off\nstruct A;", 1),
        (
            "a/src/a.rs",
            "/// gray\n#[serde(rename = \"gray\")] f('\"', \"`gray` or gray_after\", \"done by hand\")",
            0,
        ),
        ("a.scn", "doubt\n----\n 1.0 > doubt\n 1.0 wait n1 [Gray] degraded\n 2.0 log n1 is gray\n", 1),
        ("supervisor/hactl/testdata/a.txt", "spare  n1:gray", 1),
        (
            "docs/concepts.md",
            "It is gray. The node holds db, and `on hold` is code.\nA hold holds back fences.",
            2,
        ),
        ("docs/alerts.yml", "expr: a{b=\"gray\"}\nsummary: It was switched off.", 1),
        (
            "supervisor/console/a.js",
            "// it's gray\nf({ gray: 'gray' }, `${a.gray} is ${b ? 'Gray' : `in doubt`}`, 'Give back')",
            3,
        ),
    ];
    for (path, text, count) in cases {
        assert_eq!(banned(path, text).len(), count, "{text}");
    }
}
