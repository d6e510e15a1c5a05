//! Escapes other people's text before a screen is made of it.
//!
//! Why it exists: in a finished screen, a line break of ours cannot be told from one in a reason, a port's name or a node's report. So
//! screens get a copy of the response in which every text is one line, and no screen has to remember that.
//! What it never does: change what is printed as JSON or YAML, exported, or sent back to the cluster.

use crate::encode;
use policies::util::text::{is_unsafe_char, printable};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A response that can be printed.
pub(crate) trait Response: Serialize + Sized {
    /// A copy whose texts and keys have no line breaks or other control characters.
    fn escaped(&self) -> Escaped<Self>;

    /// Makes the screen of this response.
    fn shown(&self, screen: impl FnOnce(&Self) -> String) -> String {
        match self.escaped() {
            Escaped::NotNeeded => screen(self),
            Escaped::Copy(copy) => screen(&copy),
            Escaped::Impossible => printable(&screen(self)) + "\n",
        }
    }
}

pub(crate) enum Escaped<A> {
    NotNeeded,
    Copy(A),
    /// The response's type accepts no such copy.
    Impossible,
}

impl<A: Serialize + DeserializeOwned> Response for A {
    fn escaped(&self) -> Escaped<A> {
        let Ok(value) = encode::json_value(self) else { return Escaped::Impossible };
        if !has_unsafe_text(&value) {
            return Escaped::NotNeeded;
        }

        let copy = |escape| encode::from_json_value(&with_texts(&value, escape));
        // An escaped text is longer, and may exceed a limit of its type.
        let copy = copy(printable).or_else(|_| copy(|text| text.replace(is_unsafe_char, "?")));
        copy.map_or(Escaped::Impossible, Escaped::Copy)
    }
}

fn has_unsafe_text(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(is_unsafe_char),
        Value::Array(items) => items.iter().any(has_unsafe_text),
        Value::Object(fields) => {
            fields.iter().any(|(key, it)| key.contains(is_unsafe_char) || has_unsafe_text(it))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

fn with_texts(value: &Value, escape: fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => Value::String(escape(text)),
        Value::Array(items) => items.iter().map(|it| with_texts(it, escape)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, it)| (escape(key), with_texts(it, escape))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

#[cfg(test)]
mod tests;
