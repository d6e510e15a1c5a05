//! Reads a file as text, and parses documents in TOML, YAML or JSON. The content decides the format, so pipes work like files.
//! Errors never quote a line, because it may contain a password.

use crate::encode;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use ha_api::base::document;
use ha_api::base::files::FILE_BYTES_MAX;
use policies::Documents;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

/// Maximum number of YAML parser events, which stops unbounded alias expansion. It is enough for 10,000 nodes with their instances.
const YAML_EVENTS_MAX: usize = 4_000_000;

pub(super) struct InputText {
    pub(super) file: String,
    pub(super) text: String,
    pub(super) encoding: &'static Encoding,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Toml,
    Yaml,
    Json,
}

impl InputText {
    /// A file, or standard input for `-`.
    pub(super) fn read(path: &Path) -> Result<InputText, String> {
        let mut bytes = vec![];
        let mut fill = |source: &mut dyn Read| source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
        let (file, read) = match path == Path::new("-") {
            true => ("standard input".to_owned(), fill(&mut std::io::stdin())),
            false => {
                (path.display().to_string(), std::fs::File::open(path).and_then(|mut file| fill(&mut file)))
            }
        };
        if read.map_err(|error| format!("cannot open {file}: {error}"))? as u64 > FILE_BYTES_MAX {
            return Err(format!("{file} is larger than {} MiB; split it", FILE_BYTES_MAX >> 20));
        }
        InputText::decode(file, &bytes)
    }

    pub(super) fn decode(file: String, bytes: &[u8]) -> Result<InputText, String> {
        let fallback_encoding = match bytes {
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
                return Err(format!(
                    "{file} is a workbook or an archive; save the sheet as CSV and import that"
                ));
            }
            [_, 0, ..] => UTF_16LE,
            [0, ..] => UTF_16BE,
            _ if str::from_utf8(bytes).is_ok() => UTF_8,
            _ => WINDOWS_1252,
        };
        let (text, encoding, is_damaged) = fallback_encoding.decode(bytes);
        if is_damaged || text.contains('\0') {
            return Err(format!("{file} is not text in a known encoding; save it as UTF-8"));
        }
        Ok(InputText { file, text: text.into_owned(), encoding })
    }

    /// Whether the encoding is Unicode. An 8-bit file does not declare its code page, so only its ASCII is reliable.
    pub(super) fn is_unicode(&self) -> bool {
        self.encoding != WINDOWS_1252
    }

    /// Returns the trimmed lines, without blank lines and comments.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    }

    pub(super) fn syntax(&self) -> Syntax {
        let first = self.lines().next().unwrap_or_default();
        let is_list = first
            .strip_prefix('[')
            .is_some_and(|rest| rest.trim_start().chars().next().is_none_or(|c| "{]".contains(c)));
        if is_list || first.starts_with(['{', '/']) {
            Syntax::Json
        } else if first.starts_with(['-', '%']) || first.matches([':', '=', '[']).next() == Some(":") {
            Syntax::Yaml
        } else {
            Syntax::Toml
        }
    }

    pub(super) fn documents(&self) -> Result<Documents, String> {
        if !self.is_unicode() {
            return Err(format!("{} is not UTF-8 text; save it as UTF-8", self.file));
        }
        match self.syntax() {
            Syntax::Toml => document::read(&self.file, &self.text)
                .map_err(|error| self.error(error.line as u64, &error.message)),
            Syntax::Json => self.json(),
            Syntax::Yaml => {
                let mut all = Documents::default();
                for Documents { providers, nodes, instances, policies } in self.yaml()? {
                    all.providers.extend(providers);
                    all.nodes.extend(nodes);
                    all.instances.extend(instances);
                    all.policies.extend(policies);
                }
                Ok(all)
            }
        }
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, String> {
        serde_json::from_slice(self.text.as_bytes()).map_err(|error| {
            let hint =
                if error.is_syntax() { " (JSON allows no comments and no trailing commas)" } else { "" };
            self.error(error.line() as u64, &error.to_string()) + hint
        })
    }

    /// Parses each document of a YAML stream. `no`, `007` and `1_0` stay strings.
    pub(super) fn yaml<T: DeserializeOwned>(&self) -> Result<Vec<T>, String> {
        let options = serde_saphyr::options! {
            with_snippet: false,
            strict_booleans: true,
            leading_zero_numbers_as_strings: true,
            underscored_numbers_as_strings: true,
            reject_unsupported_tags: false,
            budget: serde_saphyr::budget! {
                max_events: YAML_EVENTS_MAX,
                max_nodes: YAML_EVENTS_MAX,
                max_documents: YAML_EVENTS_MAX,
                enforce_alias_anchor_ratio: false,
            },
        };
        serde_saphyr::from_str_multiple_with_options(&self.text, options)
            .map_err(|error| self.error(error.location().map_or(1, |at| at.line()), &error.to_string()))
    }

    fn error(&self, line: u64, message: &str) -> String {
        format!("{}:{line}: {}", self.file, explain_parse_error(message))
    }
}

/// Serializes each object separately, because the toml crate's time is quadratic in the number of tables per document.
pub(crate) fn toml_text(
    Documents { providers, nodes, instances, policies }: &Documents,
) -> Result<String, toml::ser::Error> {
    fn each<T: Serialize>(
        kind: &str,
        objects: &[T],
    ) -> impl Iterator<Item = Result<String, toml::ser::Error>> {
        objects.iter().map(move |object| encode::toml(&BTreeMap::from([(kind, [object])])))
    }
    let all = each("provider", providers).chain(each("node", nodes)).chain(each("instance", instances));
    Ok(all.chain(each("policy", policies)).collect::<Result<Vec<_>, _>>()?.join("\n"))
}

/// Strips the position and any mistyped value from a parser message, and suggests a correction for an unknown key.
pub(super) fn explain_parse_error(message: &str) -> String {
    let message = message.rsplit_once(" at line ").map_or(message, |(message, _)| message);
    if message.contains("non-finite float") {
        return "a value looks like a number that is too large; put it in quotes".to_owned();
    }
    let expected = message.rsplit_once(", expected ").map_or("", |(_, expected)| expected);
    if message.contains("invalid type: ") {
        let hint = if expected.contains("string") { "; put it in quotes" } else { "" };
        return format!("a value has the wrong type, expected {expected}{hint}");
    }
    let keys =
        expected.trim_start_matches("one of ").split([' ', ',', '`']).filter(|key| !["", "or"].contains(key));
    match document::unknown_key(message).and_then(|key| document::nearest(key, keys)) {
        Some(suggestion) => format!("{message}; did you mean `{suggestion}`?"),
        None => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Documents, String> {
        InputText::decode("f".to_owned(), text.as_bytes())?.documents()
    }

    #[test]
    fn three_formats_say_the_same() {
        let toml =
            read("# a: b\nnode = [{name = 'a', labels = {x = '007', y = 'no', z = '1.10'}}, {name = 'b'}]")
                .unwrap();
        for text in [
            "\u{feff}# a = b\r\nnode:\r\n- name: a\r\n  labels: {x: 007, y: no, z: 1.10}\r\n---\r\nnode: [{name: b}]\r\n---\r\n",
            r#" {"node": [{"name": "a", "labels": {"x": "007", "y": "no", "z": "1.10"}}, {"name": "b"}]}"#,
        ] {
            assert_eq!(read(text).unwrap(), toml);
        }
    }

    #[test]
    fn objects_written_one_by_one_give_the_same_toml() {
        let more = "[[provider]]\nname = 'r'\nkind = 'rack'\nurl = 'http://r'\ntoken = 't'\n\
                    [[node]]\nname = 'a'\nlabels.x = 'y'\nports = [{ provider = 'r', port = '1' }]\n[[node]]\nname = 'b'\n";
        let mut all = read(&format!("{}\n{more}", crate::fixture::ORDERS)).unwrap();
        let presets = policies::Policy::presets().into_iter();
        all.policies.extend(presets.map(|(name, policy)| policies::PolicyDocument { name, policy }));
        for documents in [all, Documents::default()] {
            assert_eq!(toml_text(&documents).unwrap(), toml::to_string(&documents).unwrap());
        }
    }

    #[test]
    fn a_number_in_yaml_may_have_quotes_or_underscores() {
        let text = InputText::decode("f".to_owned(), b"[8080, '8080', 8_080]").unwrap();
        assert_eq!(text.yaml::<[u16; 3]>().unwrap(), [[8080; 3]]);
    }

    #[test]
    fn a_mistake_is_named_without_the_password() {
        let yaml = |password| {
            format!(
                "node:\n- name: a\n  fencing:\n  - driver: ipmi\n    address: b\n    user: u\n    password: {password}\n"
            )
        };
        for (text, expected_error) in [
            ("node:\n- name: a\n  agentkey: 4711\n".to_owned(), "did you mean `agent_key`?"),
            ("{\"node\": [\n{\"agent_key\": 4711}]}".to_owned(), "f:2: a value has the wrong type"),
            ("[[node]]\nagent_key = 4711".to_owned(), "put it in quotes"),
            (yaml("4711"), "put it in quotes"),
            (yaml("*4711"), "f:7"),
            (yaml("!x4711"), "f:"),
            (yaml("1e4711"), "f:"),
            (yaml("'4711"), "f:"),
        ] {
            let message = read(&text).unwrap_err();
            assert!(message.contains(expected_error) && !message.contains("4711"), "{text}: {message}");
        }
    }
}
