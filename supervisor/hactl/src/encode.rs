//! Writes a value as JSON, YAML or TOML, and reads a type from a JSON value.
//!
//! The writers take `dyn Serialize`. Otherwise the serializer of each response would be compiled once for each format, which is a large part of
//! this program's build.

use erased_serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) fn json_line(value: &dyn Serialize) -> serde_json::Result<String> {
    serde_json::to_string(value)
}

pub(crate) fn indented_json(value: &dyn Serialize) -> serde_json::Result<String> {
    serde_json::to_string_pretty(value)
}

pub(crate) fn json_value(value: &dyn Serialize) -> serde_json::Result<Value> {
    serde_json::to_value(value)
}

/// Reads from bytes, as the client does: any other source would compile each type's deserializer again.
pub(crate) fn from_json_value<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    serde_json::from_slice(value.to_string().as_bytes())
}

pub(crate) fn yaml(value: &dyn Serialize) -> Result<String, serde_saphyr::ser::Error> {
    serde_saphyr::to_string(&value)
}

pub(crate) fn toml(value: &dyn Serialize) -> Result<String, toml::ser::Error> {
    toml::to_string(value)
}
