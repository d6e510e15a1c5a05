//! Enrols this node: redeems its join code for a key, and writes its configuration. [`agent_protocol::join`] has the messages.

pub mod allow;
pub mod exchange;
pub mod install;
mod staging;
mod warnings;

#[cfg(test)]
mod tests {
    use agent_protocol::join::{Code, Ticket};
    use agent_protocol::key::Key;
    use vocabulary::{NodeId, Wall};

    pub(super) fn node() -> NodeId {
        "db-1".parse().unwrap()
    }

    pub(super) fn code(cluster: u8) -> Code {
        Code::new(&Key::new([cluster; 32]), Ticket::new(&node(), None, Wall(7000)))
    }
}
