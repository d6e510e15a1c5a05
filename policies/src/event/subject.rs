//! What an event is about.

use crate::model::Object;
use serde::{Deserialize, Serialize};
use std::fmt;
use vocabulary::{InstanceId, MemberId, NodeId, PlanId, PolicyId, ProviderId, UserId};

/// Written as `node/n1`, `instance/web` or `failover/f12`. Every text is some subject, and is written back unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum EventSubject {
    Node(NodeId),
    Instance(InstanceId),
    Failover(PlanId),
    Policy(PolicyId),
    Provider(ProviderId),
    Member(MemberId),
    User(UserId),
    /// Something that only a later release knows.
    Other(String),
}

impl EventSubject {
    pub fn node(&self) -> Option<&NodeId> {
        if let EventSubject::Node(name) = self { Some(name) } else { None }
    }

    fn parse(text: &str) -> Option<EventSubject> {
        let (kind, name) = text.split_once('/')?;
        match kind {
            "node" => name.parse().ok().map(EventSubject::Node),
            "instance" => name.parse().ok().map(EventSubject::Instance),
            "failover" => name.parse().ok().map(EventSubject::Failover),
            "policy" => name.parse().ok().map(EventSubject::Policy),
            "provider" => name.parse().ok().map(EventSubject::Provider),
            "member" => name.parse().ok().map(EventSubject::Member),
            "user" => name.parse().ok().map(EventSubject::User),
            _ => None,
        }
    }
}

impl From<&str> for EventSubject {
    fn from(text: &str) -> EventSubject {
        // A number has several spellings.
        let subject = EventSubject::parse(text).filter(|subject| subject.to_string() == text);
        subject.unwrap_or_else(|| EventSubject::Other(text.to_owned()))
    }
}

impl From<String> for EventSubject {
    fn from(text: String) -> EventSubject {
        EventSubject::from(text.as_str())
    }
}

impl From<EventSubject> for String {
    fn from(subject: EventSubject) -> String {
        subject.to_string()
    }
}

impl From<Object> for EventSubject {
    fn from(object: Object) -> EventSubject {
        match object {
            Object::Node(name) => EventSubject::Node(name),
            Object::Instance(name) => EventSubject::Instance(name),
            Object::Provider(name) => EventSubject::Provider(name),
        }
    }
}

impl fmt::Display for EventSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventSubject::Node(name) => write!(f, "node/{name}"),
            EventSubject::Instance(name) => write!(f, "instance/{name}"),
            EventSubject::Failover(id) => write!(f, "failover/{id}"),
            EventSubject::Policy(name) => write!(f, "policy/{name}"),
            EventSubject::Provider(name) => write!(f, "provider/{name}"),
            EventSubject::Member(id) => write!(f, "member/{id}"),
            EventSubject::User(name) => write!(f, "user/{name}"),
            EventSubject::Other(text) => f.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn every_text_is_written_back_unchanged(text in "(node/|failover/f?0?|member/m?|user/)?[a-zA-Z0-9/ ]{0,6}") {
            proptest::prop_assert_eq!(EventSubject::from(text.as_str()).to_string(), text);
        }
    }
}
