//! Who gave an order.

use serde::{Deserialize, Serialize};
use std::fmt;
use vocabulary::{MemberId, NodeId, PolicyId, TenantId, UserId};

/// Written as the caller's name. Every text is some actor, and is written back unchanged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Actor {
    /// `the cluster`: its own operations, and what expires.
    Cluster,
    /// `member/m1`: a member's own proposals.
    Member(MemberId),
    /// `node/n1`: the report of a node's disk guard.
    Node(NodeId),
    /// `policy/gold`: what a policy has scheduled.
    Policy(PolicyId),
    /// `user/ann`: an operator of the cluster.
    User(UserId),
    /// `tenant/shop/eve`: the owner of a project's instances. A cloud chooses both names.
    Owner { tenant: String, user: String },
    /// Any other operator, by the name of a certificate or a token, such as `admin` or `token/ci`.
    Named(String),
}

const CLUSTER: &str = "the cluster";

impl Actor {
    pub fn is_owner(&self) -> bool {
        matches!(self, Actor::Owner { .. })
    }

    pub fn is_owner_in(&self, project: &TenantId) -> bool {
        matches!(self, Actor::Owner { tenant, .. } if tenant == project.as_str())
    }

    fn parse(text: &str) -> Option<Actor> {
        if text == CLUSTER {
            return Some(Actor::Cluster);
        }

        match text.split_once('/')? {
            ("member", id) => id.parse().ok().map(Actor::Member),
            ("node", name) => name.parse().ok().map(Actor::Node),
            ("policy", name) => name.parse().ok().map(Actor::Policy),
            ("user", name) => name.parse().ok().map(Actor::User),
            ("tenant", rest) => {
                let (tenant, user) = rest.split_once('/')?;
                Some(Actor::Owner { tenant: tenant.to_owned(), user: user.to_owned() })
            }
            (_, _) => None,
        }
    }
}

impl Default for Actor {
    fn default() -> Actor {
        Actor::Named(String::new())
    }
}

impl From<&str> for Actor {
    fn from(text: &str) -> Actor {
        // A number has several spellings.
        let actor = Actor::parse(text).filter(|actor| actor.to_string() == text);
        actor.unwrap_or_else(|| Actor::Named(text.to_owned()))
    }
}

impl From<String> for Actor {
    fn from(text: String) -> Actor {
        Actor::from(text.as_str())
    }
}

impl From<Actor> for String {
    fn from(actor: Actor) -> String {
        actor.to_string()
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Cluster => f.write_str(CLUSTER),
            Actor::Member(id) => write!(f, "member/{id}"),
            Actor::Node(name) => write!(f, "node/{name}"),
            Actor::Policy(name) => write!(f, "policy/{name}"),
            Actor::User(name) => write!(f, "user/{name}"),
            Actor::Owner { tenant, user } => write!(f, "tenant/{tenant}/{user}"),
            Actor::Named(name) => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_names_are_read_as_what_they_are() {
        let owner = |user: &str| Actor::Owner { tenant: "shop".to_owned(), user: user.to_owned() };
        for (text, actor) in [
            ("the cluster", Actor::Cluster),
            ("member/m1", Actor::Member(MemberId(1))),
            ("user/ann", Actor::User("ann".parse().unwrap())),
            ("tenant/shop/eve", owner("eve")),
            ("tenant/shop/user/ann", owner("user/ann")),
            ("admin", Actor::Named("admin".to_owned())),
            ("member-2", Actor::Named("member-2".to_owned())),
            ("token/tenant/shop", Actor::Named("token/tenant/shop".to_owned())),
        ] {
            assert_eq!(Actor::from(text), actor);
        }
    }

    proptest::proptest! {
        #[test]
        fn every_name_is_written_back_unchanged(text in "(member/m?0?|user/|tenant/|the cluster)?[a-zA-Z0-9/ ]{0,6}") {
            proptest::prop_assert_eq!(Actor::from(text.as_str()).to_string(), text);
        }
    }
}
