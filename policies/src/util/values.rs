use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A JSON object, stored as text to save memory. As a parsed tree, a verdict's values take 6 kB, and thousands of events can be queued for
/// the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Value", into = "Value")]
pub struct Values(Box<str>);

impl Values {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn as_json(&self) -> &str {
        &self.0
    }
}

impl From<Value> for Values {
    fn from(tree: Value) -> Values {
        Values(if tree.is_null() { Box::default() } else { tree.to_string().into() })
    }
}

impl From<Values> for Value {
    /// Only the empty string fails to parse; it becomes `null`.
    fn from(values: Values) -> Value {
        serde_json::from_str(&values.0).unwrap_or_default()
    }
}
