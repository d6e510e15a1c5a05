//! A document as dotted keys, to compare two versions of it.

use crate::TEXT_MAX;
use crate::util::text::shortened;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The values by their dotted paths. Lists of tables count from 1: `fencing.1.address`.
pub fn flatten(document: &Value) -> BTreeMap<String, Value> {
    let mut keys = BTreeMap::new();
    collect("", document, &mut keys);
    keys
}

/// The keys that are added, changed or removed.
pub fn differing<'a, T: PartialEq>(
    old: &'a BTreeMap<String, T>,
    new: &'a BTreeMap<String, T>,
) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect()
}

fn collect(path: &str, value: &Value, keys: &mut BTreeMap<String, Value>) {
    // A key is repeated in the path of everything below it, so shorten it. `apply` rejects longer table names.
    let below = |key: &str, value: &Value| {
        let key = if value.is_object() { shortened(key, TEXT_MAX) } else { key.into() };
        if path.is_empty() { key.into_owned() } else { format!("{path}.{key}") }
    };
    match value {
        Value::Null => {}
        Value::Object(table) => {
            table.iter().for_each(|(key, value)| collect(&below(key, value), value, keys));
        }
        Value::Array(list) if list.iter().any(Value::is_object) => {
            (1usize..)
                .zip(list)
                .for_each(|(number, value)| collect(&below(&number.to_string(), value), value, keys));
        }
        Value::Array(_) | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            keys.insert(path.to_owned(), value.clone());
        }
    }
}
