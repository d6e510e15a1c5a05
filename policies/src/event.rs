//! Events: the history that `apply` writes.
//!
//! An event is stored and sent with its code and values as they were written, so that a program passes on what another release has recorded.
//! Code that acts on an event asks for its [`EventKind`].

mod kind;
mod subject;

pub use kind::{EventCode, EventKind, RestartFailure};
pub use subject::EventSubject;

use crate::model::Actor;
use crate::model::console_text::hide_console_text;
use crate::util::text::{is_unsafe_char, printable};
use crate::util::values::Values;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use vocabulary::{InstanceId, LogIndex, NodeId, PlanId, Wall};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The events for the history, oldest first.
    pub events: Vec<Event>,
}

/// One line of history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The entry that caused it.
    pub index: LogIndex,
    /// The entry's timestamp.
    pub at: Wall,
    pub about: Vec<EventSubject>,
    pub text: String,
    /// Empty if release 0.1 recorded the event.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    code: String,
    /// They show a tenant only what the text shows, plus that tenant's own instances and failovers.
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    values: Values,
}

impl Event {
    pub fn new(index: LogIndex, at: Wall, about: Vec<EventSubject>, kind: &EventKind, text: String) -> Event {
        let text = if text.contains(is_unsafe_char) { printable(&text) } else { text };
        let code: &str = EventCode::from(kind).into();

        // A kind is written as an object whose only key is its code. That cannot fail: all keys in it are strings or numbers.
        let mut written = serde_json::to_value(kind).unwrap_or_default();
        let values = written.get_mut(code).map(Value::take).unwrap_or_default();

        Event { index, at, about, text, code: code.to_owned(), values: values.into() }
    }

    /// An event as release 0.1 has recorded it.
    pub fn without_code(index: LogIndex, at: Wall, about: Vec<EventSubject>, text: String) -> Event {
        Event { index, at, about, text, ..Event::default() }
    }

    /// `None` for an event of release 0.1, and for a code that only a later release knows.
    pub fn code(&self) -> Option<EventCode> {
        self.code.parse().ok()
    }

    /// The code with its values; `None` like [`Event::code`]. This parses the values, so ask for the code first where most events do not
    /// matter.
    pub fn kind(&self) -> Option<EventKind> {
        let code: &str = self.code()?.into();
        let written = format!("{{\"{code}\":{}}}", self.values.as_json());
        serde_json::from_slice(written.as_bytes()).ok()
    }

    /// Who gave the order that the event records, whatever its kind.
    pub fn by(&self) -> Option<Actor> {
        #[derive(Deserialize)]
        struct Ordered {
            by: Actor,
        }

        serde_json::from_slice::<Ordered>(self.values.as_json().as_bytes()).ok().map(|it| it.by)
    }

    /// The first node that the event is about.
    pub fn node(&self) -> Option<&NodeId> {
        self.about.iter().find_map(EventSubject::node)
    }

    pub fn failover(&self) -> Option<PlanId> {
        self.about.iter().find_map(|it| if let EventSubject::Failover(id) = it { Some(*id) } else { None })
    }

    pub fn is_about_node(&self, node: &NodeId) -> bool {
        self.about.iter().any(|it| it.node() == Some(node))
    }

    pub fn is_about_instance(&self, instance: &InstanceId) -> bool {
        self.about.iter().any(|it| matches!(it, EventSubject::Instance(name) if name == instance))
    }

    pub fn hide_console_text(&mut self) {
        if self.code() == Some(EventCode::StepEnded) {
            let mut values = Value::from(std::mem::take(&mut self.values));
            hide_console_text(&mut values);
            self.values = values.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_event_is_written_as_documented() {
        let node: NodeId = "n1".parse().unwrap();
        let kind = EventKind::Cordoned { by: "admin".into(), node: node.clone(), reason: None };
        let event =
            Event::new(LogIndex(52), Wall(7), vec![EventSubject::Node(node)], &kind, "text".to_owned());

        let written = json!({
            "index": 52, "at": 7, "about": ["node/n1"], "text": "text",
            "code": "cordoned", "values": { "by": "admin", "node": "n1", "reason": null },
        });
        assert_eq!(json!(event), written);
        assert_eq!(serde_json::from_value::<Event>(written).unwrap().kind(), Some(kind));
    }

    #[test]
    fn what_a_later_release_has_recorded_is_passed_on() {
        let written = json!({
            "index": 1, "at": 2, "about": ["rack/r1", "node/n1"], "text": "text", "code": "rack_lost", "values": { "a": 1 },
        });
        let event: Event = serde_json::from_value(written.clone()).unwrap();

        assert_eq!((event.code(), event.kind()), (None, None));
        assert_eq!(event.node().map(NodeId::as_str), Some("n1"));
        assert_eq!(json!(event), written);
    }
}
