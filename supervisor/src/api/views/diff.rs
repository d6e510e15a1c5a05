//! Computes which keys differ between two sets of documents. Secrets are compared in sealed form and never shown.

use ha_api::security::secrets::SEALED;
use ha_api::types::KeyChange;
use policies::Documents;
use policies::util::flatten::{differing, flatten};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

type FlatKeys = BTreeMap<String, Value>;

/// The changed keys of each object that differs, by `kind/name`.
pub(crate) fn between(
    old: &Documents,
    new: &Documents,
) -> serde_json::Result<BTreeMap<String, Vec<KeyChange>>> {
    let (old, new, none) = (objects(old)?, objects(new)?, FlatKeys::new());
    let changes = |object: &String| {
        let (old, new) = (old.get(object).unwrap_or(&none), new.get(object).unwrap_or(&none));
        let change = |key: &String| KeyChange {
            key: key.clone(),
            old: old.get(key).map(|value| redacted(key, value)),
            new: new.get(key).map(|value| redacted(key, value)),
        };
        (object.clone(), differing(old, new).into_iter().map(change).collect())
    };
    Ok(differing(&old, &new).into_iter().map(changes).collect())
}

fn objects(documents: &Documents) -> serde_json::Result<BTreeMap<String, FlatKeys>> {
    let mut objects = BTreeMap::new();
    let Documents { providers, nodes, instances, policies } = documents;
    let all = each("provider", providers).chain(each("node", nodes));
    for (kind, object) in all.chain(each("instance", instances)).chain(each("policy", policies)) {
        let mut keys = flatten(&object?);
        if let Some(Value::String(name)) = keys.remove("name") {
            objects.insert(format!("{kind}/{name}"), keys);
        }
    }
    Ok(objects)
}

/// Serializes lazily, because one object takes several kilobytes as a JSON tree.
fn each<T: Serialize>(
    kind: &'static str,
    list: &[T],
) -> impl Iterator<Item = (&'static str, serde_json::Result<Value>)> {
    list.iter().map(move |object| (kind, serde_json::to_value(object)))
}

/// Formats a value, hiding secrets. Also hides cloud-init user data and URLs that contain a login, because both often contain passwords.
fn redacted(key: &str, value: &Value) -> String {
    let text = value.to_string();
    let has_login = text.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'));
    let is_sealed = value.as_str().is_some_and(|text| text.starts_with(SEALED));
    if is_sealed || has_login || key.ends_with(".user_data") { "(secret)".to_owned() } else { text }
}
