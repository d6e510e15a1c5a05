//! Reads user-written TOML documents: the configuration, the `hactl` context, and the input of `apply -f`.
//!
//! An error names the file, the line, the key and the key that was probably meant. Unknown keys are never ignored.

use policies::util::text::{HINT_BYTES_MAX, shortened};
use serde::de::DeserializeOwned;
use std::fmt;

/// Maximum length of a parser message that is shown or searched for keys. The limit is needed because such a message quotes the input. The
/// longest list of expected keys takes half of it.
pub const MESSAGE_BYTES_MAX: usize = 1024;

/// An invalid document. No part of it was used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct DocumentError {
    pub file: String,
    /// Line number, starting at 1.
    pub line: usize,
    /// What is wrong, naming the key.
    pub message: String,
    /// The key that was probably meant.
    pub suggestion: Option<String>,
}

impl fmt::Display for DocumentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.message)?;
        match &self.suggestion {
            Some(key) => write!(f, "; did you mean `{key}`?"),
            None => Ok(()),
        }
    }
}

pub fn read<T: DeserializeOwned>(file: &str, text: &str) -> Result<T, DocumentError> {
    toml::from_str(text).map_err(|error| explain(file, text, &error))
}

fn explain(file: &str, text: &str, error: &toml::de::Error) -> DocumentError {
    let message = shortened(error.message(), MESSAGE_BYTES_MAX).lines().collect::<Vec<_>>().join(" ");
    let unknown = unknown_key(&message);
    let at = error.span().map_or(0, |span| span.start).min(text.len());
    // Serde reports an error inside a tagged table at the table's start, so search for the key from there.
    let at = unknown.and_then(|key| find_key(text, at, key)).unwrap_or(at);
    let line = 1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count();
    let suggestion = unknown.and_then(|key| nearest(key, expected_keys(&message))).map(str::to_owned);
    DocumentError { file: file.to_owned(), line, message, suggestion }
}

/// Returns the key in `expected` that is closest to `key`, if at most a third of the letters differ.
pub fn nearest<'a>(key: &str, expected: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if key.len() > HINT_BYTES_MAX {
        return None;
    }
    let short = expected.filter(|candidate| candidate.len() <= 2 * HINT_BYTES_MAX);
    let rated = short.map(|candidate| (strsim::damerau_levenshtein(key, candidate), candidate));
    let (distance, nearest) = rated.min_by_key(|(distance, _)| *distance)?;
    (distance * 3 <= key.chars().count().max(3)).then_some(nearest)
}

/// The key in serde's "unknown field `x`, expected one of `a`, `b`" (and "unknown variant", whose key is a value).
pub fn unknown_key(message: &str) -> Option<&str> {
    let rest =
        message.strip_prefix("unknown field `").or_else(|| message.strip_prefix("unknown variant `"))?;
    rest.split('`').next()
}

/// Returns the valid keys that serde's "unknown field" message lists.
pub fn expected_keys(message: &str) -> impl Iterator<Item = &str> {
    let rest = message.rsplit_once(", expected ").map_or("", |(_, rest)| rest);
    rest.split('`').skip(1).step_by(2)
}

/// Offset of the first `key =` or of a quoted value `"key"` at or after `from`.
fn find_key(text: &str, from: usize, key: &str) -> Option<usize> {
    let quoted = format!("\"{key}\"");
    let start = text.get(..from)?.rfind('\n').map_or(0, |newline| newline + 1);
    let mut offset = start;
    for line in text.get(start..)?.split_inclusive('\n') {
        let names = |part: &str| part.trim_start().strip_prefix(key).is_some_and(ends_key);
        if line.split(['{', ',']).any(names) || line.contains(&quoted) {
            return Some(offset);
        }
        offset += line.len();
    }
    None
}

fn ends_key(rest: &str) -> bool {
    rest.trim_start().starts_with(['=', '.'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde::Deserialize;

    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(deny_unknown_fields)]
    struct Doc {
        #[serde(default)]
        node: Vec<policies::Node>,
    }

    fn error(text: &str) -> String {
        read::<Doc>("rack.toml", text).unwrap_err().to_string()
    }

    #[test]
    fn a_mistyped_key_is_named_with_file_and_line_and_the_key_that_was_meant() {
        let text = "[[node]]\nname = \"n1\"\ninitator = \"iqn\"\n";
        let error_text = error(text);
        assert!(error_text.starts_with("rack.toml:3: unknown field `initator`"), "{error_text}");
        assert!(error_text.ends_with("did you mean `initiator`?"), "{error_text}");
    }

    #[test]
    fn a_mistake_inside_a_tagged_table_is_found_on_its_own_line() {
        let text = "[[node]]\nname = \"n1\"\n[[node.fencing]]\ndriver = \"ipmi\"\naddress = \"127.0.0.1:623\"\n\
                    user = \"ha\"\npasword = \"x\"\n";
        let error_text = error(text);
        assert!(error_text.starts_with("rack.toml:7: unknown field `pasword`"), "{error_text}");
        assert!(error_text.ends_with("did you mean `password`?"), "{error_text}");
    }

    #[test]
    fn an_unknown_driver_is_named() {
        let text = "[[node]]\nname = \"n1\"\nfencing = [{ driver = \"impi\" }]\n";
        let error_text = error(text);
        assert!(error_text.starts_with("rack.toml:3: unknown variant `impi`"), "{error_text}");
        assert!(error_text.ends_with("did you mean `ipmi`?"), "{error_text}");
    }

    #[test]
    fn wrong_values_and_broken_text_are_named_too() {
        assert!(error("[[node]]\nname = \"N 1\"\n").starts_with("rack.toml:2: \"N 1\" is not a name"));
        assert!(error("[[node]\n").starts_with("rack.toml:1: "));
        assert!(error("[[node]]\nlabels = {}\n").contains("missing field `name`"));
    }

    #[test]
    fn nothing_is_suggested_for_a_key_that_is_far_from_all() {
        assert!(!error("[[node]]\nname = \"n1\"\ncolour = \"red\"\n").contains("did you mean"));
    }

    #[test]
    fn a_long_key_is_cut_and_compared_with_nothing() {
        let (a, b) = ("a".repeat(100_000), "b".repeat(100_000));
        assert_eq!(nearest(&a, [a.as_str()].into_iter()), None);
        let error_text = error(&format!("\"{a}`, expected `{b}\" = 1"));
        assert!(
            error_text.len() < 2 * MESSAGE_BYTES_MAX && error_text.ends_with("expected `node`"),
            "{error_text}"
        );
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused_but_never_a_panic(text in "\\PC{0,200}") {
            if let Err(error) = read::<Doc>("any", &text) {
                prop_assert!(error.line >= 1);
            }
        }
    }
}
