//! Collects the events of one log entry.

use crate::event::{Event, EventKind, EventSubject};
use crate::model::{Actor, Plan};
use crate::state::ClusterState;
use vocabulary::{InstanceId, LogIndex, NodeId, Wall};

/// Maximum number of objects named in one event; a whole inventory may change at once.
const ABOUT_MAX: usize = 20;

pub(super) struct Events {
    pub(super) index: LogIndex,
    pub(super) at: Wall,
    pub(super) list: Vec<Event>,
}

impl Events {
    pub(super) fn new(index: LogIndex, at: Wall) -> Events {
        Events { index, at, list: vec![] }
    }

    #[expect(clippy::needless_pass_by_value, reason = "each caller builds the kind for this call")]
    pub(super) fn push(&mut self, about: &[EventSubject], kind: EventKind, text: String) {
        self.list.push(Event::new(self.index, self.at, about.to_vec(), &kind, text));
    }

    /// Pushes the event that marks the entry's other events as forced.
    pub(super) fn push_forced(&mut self, by: &Actor, gaps: &[String]) {
        let mut about = Vec::from_iter(self.list.iter().flat_map(|event| &event.about).cloned());
        about.sort_by_cached_key(EventSubject::to_string);
        about.dedup();
        about.truncate(ABOUT_MAX);

        let text = format!("{by} forced this change, although it reduces coverage: {}", gaps.join("; "));
        self.push(&about, EventKind::Forced { by: by.clone(), gaps: Some(gaps.to_vec()) }, text);
    }

    /// Pushes an event for the instances whose policy has changed, naming the first few.
    pub(super) fn push_protection_changes(&mut self, old: &ClusterState, new: &ClusterState) {
        let (mut about, mut changes, mut count) = (vec![], vec![], 0);
        for (name, record) in &new.instances {
            let Some(before) = old.instances.get(name).filter(|it| it.policy != record.policy) else {
                continue;
            };
            count += 1;
            if count <= ABOUT_MAX {
                about.push(about_instance(name));
                changes.push(format!("{name} ({} -> {})", before.policy, record.policy));
            }
        }
        if count == 0 {
            return;
        }

        let more = if count > ABOUT_MAX { format!(" and {} more", count - ABOUT_MAX) } else { String::new() };
        let text = format!("policy changed for: {}{more}", changes.join(", "));
        self.push(&about, EventKind::ProtectionChanged { count }, text);
    }
}

pub(super) fn about_node(node: &NodeId) -> EventSubject {
    EventSubject::Node(node.clone())
}

pub(super) fn about_instance(instance: &InstanceId) -> EventSubject {
    EventSubject::Instance(instance.clone())
}

/// The failover, its old node, its instance and its spare.
pub(super) fn about_plan(plan: &Plan) -> Vec<EventSubject> {
    let mut about = vec![EventSubject::Failover(plan.id), about_node(&plan.decision.from)];
    about.extend(plan.decision.instance.as_ref().map(about_instance));
    about.extend(plan.decision.other_node().map(about_node));
    about
}
