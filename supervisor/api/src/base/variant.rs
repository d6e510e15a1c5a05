//! The serialized names of enum variants.

use serde::Serialize;
use serde_json::Value;

/// Returns the snake-case name of an enum variant, so that labels use the same names as JSON.
pub fn variant_name(variant: &impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(name)) => name,
        Ok(Value::Object(fields)) => match fields.get("do") {
            Some(Value::String(action)) => action.clone(),
            Some(_) | None => fields.keys().next().cloned().unwrap_or_default(),
        },
        Ok(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_)) | Err(_) => String::new(),
    }
}
