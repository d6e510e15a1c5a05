//! Computes which keys differ between two sets of documents. Secrets are compared in sealed form and never shown.

use ha_api::security::secrets::SEALED;
use ha_api::types::KeyChange;
use policies::Documents;
use policies::util::flatten::{differing, flatten};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

type FlatKeys = BTreeMap<String, Value>;

/// The changed keys of each object that differs, by `kind/name`. The keys of a new object are listed only `with_created`.
pub(crate) fn between(
    old: &Documents,
    new: &Documents,
    with_created: bool,
) -> serde_json::Result<BTreeMap<String, Vec<KeyChange>>> {
    let mut diff = Diff { changes: BTreeMap::new(), with_created };
    diff.add("provider", &old.providers, &new.providers, |it| it.name.as_str())?;
    diff.add("node", &old.nodes, &new.nodes, |it| it.name.as_str())?;
    diff.add("instance", &old.instances, &new.instances, |it| it.name.as_str())?;
    diff.add("policy", &old.policies, &new.policies, |it| it.name.as_str())?;
    Ok(diff.changes)
}

struct Diff {
    changes: BTreeMap<String, Vec<KeyChange>>,
    with_created: bool,
}

impl Diff {
    /// Compares one object at a time, because each takes several kilobytes as a JSON tree.
    fn add<T: Serialize>(
        &mut self,
        kind: &str,
        old: &[T],
        new: &[T],
        name: fn(&T) -> &str,
    ) -> serde_json::Result<()> {
        let mut pairs: BTreeMap<&str, [Option<&T>; 2]> =
            old.iter().map(|it| (name(it), [Some(it), None])).collect();
        for object in new {
            pairs.entry(name(object)).or_default()[1] = Some(object);
        }
        for (name, [old, new]) in pairs {
            let changes = if old.is_some() || self.with_created { changed_keys(old, new)? } else { vec![] };
            if !changes.is_empty() || old.is_some() != new.is_some() {
                self.changes.insert(format!("{kind}/{name}"), changes);
            }
        }
        Ok(())
    }
}

fn changed_keys<T: Serialize>(old: Option<&T>, new: Option<&T>) -> serde_json::Result<Vec<KeyChange>> {
    let keys = |object: Option<&T>| -> serde_json::Result<FlatKeys> {
        let mut keys =
            object.map(serde_json::to_value).transpose()?.as_ref().map(flatten).unwrap_or_default();
        keys.remove("name");
        Ok(keys)
    };
    let (old, new) = (keys(old)?, keys(new)?);
    let change = |key: &String| KeyChange {
        key: key.clone(),
        old: old.get(key).map(|value| redacted(key, value)),
        new: new.get(key).map(|value| redacted(key, value)),
    };
    Ok(differing(&old, &new).into_iter().map(change).collect())
}

/// Formats a value, hiding secrets. Also hides cloud-init user data and URLs that contain a login, because both often contain passwords.
fn redacted(key: &str, value: &Value) -> String {
    let text = value.to_string();
    let has_login = text.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'));
    let is_sealed = value.as_str().is_some_and(|text| text.starts_with(SEALED));
    if is_sealed || has_login || key.ends_with(".user_data") { "(secret)".to_owned() } else { text }
}
