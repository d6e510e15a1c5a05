//! Parses an agent's parameter metadata (`action=metadata`) and builds requests that match it.
//!
//! Requests are checked because an agent ignores an unknown parameter and logs the whole line, even if it holds a secret
//! (`_parse_input_stdin` in fence-agents' `lib/fencing.py.py`). This module's errors never contain a value.

use roxmltree::{Document, Node};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Linux's `PIPE_BUF`. Writes up to this size are atomic, so `plug=12` is never truncated to `plug=1`.
const REQUEST_MAX: usize = 4096;

pub(crate) struct Metadata(BTreeMap<String, Parameter>);

struct Parameter {
    is_required: bool,
    kind: String,
    default: Option<String>,
    choices: Vec<String>,
}

impl Metadata {
    pub(crate) fn parse(xml: &str) -> Result<Metadata, String> {
        let document = Document::parse(xml).map_err(|error| error.to_string())?;
        let all = |tag: &'static str| document.descendants().filter(move |node| node.has_tag_name(tag));
        for needed in ["status", "off", "on"] {
            if !all("action").any(|action| action.attribute("name") == Some(needed)) {
                return Err(format!("it has no action `{needed}`; use another fence agent"));
            }
        }
        let current = all("parameter").filter(|node| !node.has_attribute("deprecated"));
        Ok(Metadata(current.filter_map(Parameter::parse).collect()))
    }

    /// Builds the agent's standard input.
    pub(crate) fn request(&self, action: &str, given: &[(&str, &str)]) -> Result<Zeroizing<String>, String> {
        let is_given = |name: &str| name == "action" || given.iter().any(|(key, _)| *key == name);
        // `list` needs no `plug`, although the metadata marks `plug` as required for every action.
        let is_needed = |name: &str| action != "list" || name != "plug";
        if let Some((name, _)) =
            self.0.iter().find(|(name, it)| it.is_required && is_needed(name) && !is_given(name))
        {
            return Err(format!("the parameter `{name}` is required; add it"));
        }
        if is_given("plug") && self.0.contains_key("port_as_ip") {
            return Err("it controls only the machine at `ip` and ignores `plug`; remove `plug`".to_owned());
        }
        let mut request = Zeroizing::new(String::with_capacity(REQUEST_MAX));
        request.extend(["action=", action, "\n"]);
        for (key, value) in given {
            let parameter =
                self.0.get(*key).ok_or_else(|| format!("it has no parameter `{key}`; remove it"))?;
            self.check_escapes(key, value)?;
            if parameter.is_sent(value).map_err(|expected| format!("`{key}` must be {expected}"))? {
                // Quote the value if necessary: the agent strips surrounding blanks, then one pair of quotes.
                let quote = if value.trim() != *value || value.starts_with('"') { "\"" } else { "" };
                request.extend([key, "=", quote, value, quote, "\n"]);
            }
        }
        match request.len() <= REQUEST_MAX {
            true => Ok(request),
            false => {
                Err(format!("its parameters and secrets have more than {REQUEST_MAX} bytes; shorten them"))
            }
        }
    }

    /// Rejects a password that starts with the escape character of telnet or ssh. Agents type the password into these clients, which may run
    /// such a line as a local command.
    fn check_escapes(&self, key: &str, value: &str) -> Result<(), String> {
        for (client, escape) in [("telnet_path", '!'), ("ssh_path", '~')] {
            if key == "password" && self.0.contains_key(client) && value.trim_start().starts_with(escape) {
                return Err(
                    "`password` begins with an escape character of telnet or ssh; choose another".to_owned()
                );
            }
        }
        Ok(())
    }
}

impl Parameter {
    fn parse(node: Node) -> Option<(String, Parameter)> {
        let content = node.children().find(|child| child.has_tag_name("content"))?;
        let default = content.attribute("default").map(str::to_owned);
        let parameter = Parameter {
            is_required: node.attribute("required") == Some("1") && default.is_none(),
            kind: content.attribute("type")?.to_owned(),
            default,
            choices: content.children().filter_map(|it| it.attribute("value")).map(str::to_owned).collect(),
        };
        Some((node.attribute("name")?.to_owned(), parameter))
    }

    /// Whether to pass the value to the agent. The error describes the expected value.
    fn is_sent(&self, value: &str) -> Result<bool, String> {
        match (self.kind.as_str(), value) {
            ("boolean", "1" | "true" | "yes" | "on") => Ok(true),
            // Omit a false flag unless it has a default. Most flags take effect when present, whatever their value: `ssl_insecure=0` would
            // disable certificate checks.
            ("boolean", "0" | "false" | "no" | "off") => Ok(self.default.is_some()),
            ("boolean", _) => Err("\"1\" or \"0\"".to_owned()),
            ("integer" | "second", _) if value.parse::<u32>().is_err() => Err("a whole number".to_owned()),
            ("select", _) if !self.choices.iter().any(|choice| choice.eq_ignore_ascii_case(value)) => {
                Err(format!("one of {}", self.choices.join(", ")))
            }
            (_, _) => Ok(true),
        }
    }
}
