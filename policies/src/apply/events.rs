//! Collects the events of one log entry.

use crate::model::*;
use crate::state::*;
use serde_json::{Value, json};
use vocabulary::*;

/// Maximum number of objects named in the event of a forced order; a whole inventory may be forced at once.
pub(super) const ABOUT_MAX: usize = 20;
/// Maximum number of instances named in one `protection_changed` event.
const PROTECTION_LISTED_MAX: usize = 20;

/// Collects the events of one log entry.
pub(super) struct Events {
    pub(super) index: LogIndex,
    pub(super) at: Wall,
    pub(super) list: Vec<Event>,
}

impl Events {
    pub(super) fn new(index: LogIndex, at: Wall) -> Events {
        Events { index, at, list: vec![] }
    }

    pub(super) fn push(&mut self, about: &[String], code: &str, values: Value, mut text: String) {
        if text.contains(crate::util::text::is_unsafe_char) {
            text = crate::util::text::printable(&text);
        }
        let (about, code) = (about.to_vec(), code.to_owned());
        self.list.push(Event { index: self.index, at: self.at, about, text, code, values: values.into() });
    }

    /// Pushes an event for the instances whose policy has changed, naming the first few.
    pub(super) fn push_protection_changes(&mut self, old: &ClusterState, new: &ClusterState) {
        let before = |name: &InstanceId| old.instances.get(name).map(|record| &record.policy);
        let changed = |(name, record): (&InstanceId, &InstanceRecord)| {
            let before = before(name).filter(|before| **before != record.policy)?;
            Some((instance_key(name), format!("{name} ({before} -> {})", record.policy)))
        };
        let (about, mut changes): (Vec<String>, Vec<String>) =
            new.instances.iter().filter_map(changed).unzip();
        let shown = about.get(..PROTECTION_LISTED_MAX).unwrap_or(&about);
        if shown.is_empty() {
            return;
        }
        let more = changes.len() - shown.len();
        changes.truncate(shown.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        self.push(
            shown,
            "protection_changed",
            json!({ "count": about.len() }),
            format!("policy changed for: {}{more}", changes.join(", ")),
        );
    }
}

pub(super) fn plan_keys(plan: &Plan) -> Vec<String> {
    let mut keys = vec![format!("failover/{}", plan.id), node_key(&plan.decision.from)];
    keys.extend(plan.decision.instance.as_ref().map(instance_key));
    keys.extend(plan.decision.other_node().map(node_key));
    keys
}
