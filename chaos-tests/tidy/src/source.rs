//! Source text: what of it is code, what of that is tests, and where a word stands.

/// True if nothing but tests is in such a file.
pub(crate) fn is_test_file(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("tests.rs") || path.starts_with("chaos-tests/support/")
}

/// True for the source of what is shipped.
pub(crate) fn is_product(path: &str) -> bool {
    path.contains("/src/") && !path.starts_with("chaos-tests/") && !is_test_file(path)
}

/// The test code of a file: all of it below `tests/`, else what follows `#[cfg(test)]`.
pub(crate) fn tests_of(path: &str, text: &str) -> String {
    if is_test_file(path) { bare(text) } else { code_of(text).1 }
}

/// Code without comments and strings, and the same of its tests. By our habit the tests come last in a file.
pub(crate) fn code_of(text: &str) -> (String, String) {
    let bare = bare(text);
    let attribute = "#[cfg(test)]";
    let opens_module = |at: &usize| {
        let item = &bare[*at + attribute.len()..];
        let head = item.find(['{', ';']).map_or("", |end| &item[..=end]);
        has_word(head, "mod") && head.ends_with('{')
    };
    let tests = bare.match_indices(attribute).map(|(at, _)| at).find(opens_module).unwrap_or(bare.len());
    let (code, tests) = bare.split_at(tests);
    (code.to_owned(), tests.to_owned())
}

/// A source text with comments and the contents of strings taken out; lines stay where they are.
pub(crate) fn bare(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some(next) = rest.chars().next() {
        let skipped = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else if let Some(hashes) = raw_string(rest) {
            let (open, close) = (hashes + 2, format!("\"{}", "#".repeat(hashes)));
            rest[open..].find(&close).map_or(rest.len(), |end| open + end + close.len())
        } else if next == '"' {
            string_end(rest)
        } else if rest.starts_with("'\"'") {
            3
        } else if rest.starts_with("'\\\"'") || rest.starts_with("'\\\\'") {
            4
        } else {
            out.push(next);
            rest = &rest[next.len_utf8()..];
            continue;
        };
        let (gone, left) = rest.split_at(skipped);
        out.extend(gone.chars().filter(|c| *c == '\n'));
        rest = left;
    }
    out
}

/// The number of hashes if a raw string begins here.
fn raw_string(text: &str) -> Option<usize> {
    let after = text.strip_prefix('r')?;
    let hashes = after.len() - after.trim_start_matches('#').len();
    after[hashes..].starts_with('"').then_some(hashes)
}

/// Where a string that begins here has ended.
pub(crate) fn string_end(text: &str) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            '"' if !escaped => return at + 1,
            '\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    text.len()
}

/// Each line that holds one of the words, with its place.
pub(crate) fn lines_with(path: &str, text: &str, words: &[&str], why: &str) -> Vec<String> {
    let numbered = text.lines().enumerate();
    let hits = numbered.flat_map(|(at, line)| {
        words
            .iter()
            .filter(|word| has_word(line, word))
            .map(move |word| format!("{path}:{}: `{word}` {why}", at + 1))
    });
    hits.collect()
}

/// True if `word` stands in the line by itself, not as a part of a longer name.
pub(crate) fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let ends_open = !word.ends_with(is_part);
        !line[..at].ends_with(is_part) && (ends_open || !line[at + word.len()..].starts_with(is_part))
    })
}

/// True for what a name consists of.
pub(crate) fn is_part(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}
