//! Size limits for every string, list and table of a document, including keys without a specific limit.
//!
//! The check walks the serialized form, so new keys are covered automatically. The limits apply from cluster level 3 on, and never to a
//! value that is already stored.

use crate::model::{Rejected, SharedDocuments};
use crate::state::ClusterState;
use crate::util::text::{HINT_BYTES_MAX, shortened};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeSet;
use vocabulary::LevelRule;

/// The general limit for strings. It is above every key-specific limit, except that of [`FILE_KEYS`].
const STRING_BYTES_MAX: usize = 4096;
/// The limit for [`FILE_KEYS`] and sealed secrets. Debian's bundle of all public CAs fits.
const FILE_BYTES_MAX: usize = 256 << 10;
const FILE_KEYS: [&str; 3] = ["ca", "certificate", "user_data"];
/// The limit for the number of items in a list or table. All 4,094 VLANs fit.
const ITEMS_MAX: usize = 4096;

impl ClusterState {
    /// # Errors
    /// [`Rejected::BadValue`] with the first key that is over its limit.
    pub(super) fn check_sizes(&self, documents: &SharedDocuments) -> Result<(), Rejected> {
        if !self.level.has(LevelRule::SizeLimits) {
            return Ok(());
        }
        for new in &documents.providers {
            check("provider", new.name.as_str(), new, self.providers.get(&new.name))?;
        }
        for new in &documents.nodes {
            check("node", new.name.as_str(), new, self.nodes.get(&new.name).map(|it| &it.node))?;
        }
        for new in &documents.instances {
            check("instance", new.name.as_str(), new, self.instances.get(&new.name).map(|it| &it.instance))?;
        }
        for new in &documents.policies {
            check(
                "policy",
                new.name.as_str(),
                &new.policy,
                self.policies.get(&new.name).map(|it| &it.policy),
            )?;
        }
        Ok(())
    }
}

fn check<T: Serialize>(kind: &str, name: &str, new: &T, old: Option<&T>) -> Result<(), Rejected> {
    let bad = |why| Rejected::BadValue { what: format!("{kind}/{name}"), why };
    let excesses = |object| excesses(object).map_err(|error| bad(error.to_string()));
    let new = excesses(new)?;
    let stored = old.filter(|_| !new.is_empty()).map(excesses).transpose()?.unwrap_or_default();
    new.difference(&stored).next().map_or(Ok(()), |why| Err(bad(why.clone())))
}

fn excesses(object: &impl Serialize) -> serde_json::Result<BTreeSet<String>> {
    let (json, mut found) = (serde_json::to_vec(object)?, BTreeSet::new());
    // Skip the walk if the whole object is smaller than every limit, as nearly all objects are.
    if json.len() > STRING_BYTES_MAX.min(ITEMS_MAX) {
        walk("", &serde_json::from_slice(&json)?, &mut found);
    }
    Ok(found)
}

fn walk(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    let mut limit = |what: &str, size: usize, unit: &str, max: usize| {
        found.extend((size > max).then(|| format!("{what}{path} is too long ({size} {unit}, limit {max})")));
    };
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
        Value::String(text) => {
            let key = path.rsplit('.').next().unwrap_or_default();
            let is_file = FILE_KEYS.contains(&key) || text.starts_with("sealed:");
            limit("", text.len(), "bytes", if is_file { FILE_BYTES_MAX } else { STRING_BYTES_MAX });
        }
        Value::Array(list) => {
            limit("", list.len(), "items", ITEMS_MAX);
            list.iter().for_each(|item| walk(path, item, found));
        }
        Value::Object(table) => {
            limit("", table.len(), "keys", ITEMS_MAX);
            table.keys().for_each(|key| limit("a key of ", key.len(), "bytes", STRING_BYTES_MAX));
            let dot = if path.is_empty() { "" } else { "." };
            for (key, item) in table {
                walk(&format!("{path}{dot}{}", shortened(key, HINT_BYTES_MAX)), item, found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Proposal};
    use vocabulary::{Level, LogIndex, Wall};

    fn apply(state: &mut ClusterState, text: &str) -> Result<(), String> {
        let command = Command::ApplyInventory(Box::new(toml::from_str(text).unwrap()));
        let proposal = Proposal { at: Wall(1), by: "test".into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).map(drop).map_err(|why| why.to_string())
    }

    fn rack(url_bytes: usize, token: &str) -> String {
        let url = "u".repeat(url_bytes);
        format!("provider = [{{ name = 'r', kind = 'rack', url = '{url}', token = '{token}' }}]\n")
    }

    #[test]
    fn every_string_has_a_limit() {
        let long = "x".repeat(STRING_BYTES_MAX + 1);
        let node = |more: &str| format!("{}node = [{{ name = 'n1', {more} }}]\n", rack(9, "t"));
        let needs = |pair| {
            format!("{}instance = [{{ name = 'a', node = 'n1', needs = {{ {pair} }} }}]", node("labels = {}"))
        };
        for (document, expected) in [
            (rack(long.len(), "t"), "url is too long (4097 bytes, limit 4096)"),
            (node(&format!("ports = [{{ provider = 'r', port = '{long}' }}]")), "ports.port is too long"),
            (needs(format!("gpu = '{long}'")), "needs.gpu is too long"),
            (needs(format!("{long} = 'x'")), "a key of needs is too long"),
        ] {
            let mut state = ClusterState { level: Level::SERVICES, ..ClusterState::default() };
            let why = apply(&mut state, &document).unwrap_err();
            assert!(why.contains(expected) && why.len() < 200, "{why}");
            apply(&mut state, &rack(STRING_BYTES_MAX, &format!("sealed:{long}"))).unwrap();
        }
    }

    #[test]
    fn what_an_earlier_release_has_stored_can_stay_but_not_grow() {
        let mut state = ClusterState { level: Level::PROOFS, ..ClusterState::default() };
        apply(&mut state, &rack(5000, "old")).unwrap();
        state.level = Level::SERVICES;
        apply(&mut state, &rack(5000, "new")).unwrap();
        apply(&mut state, &rack(5001, "new")).unwrap_err();
    }
}
