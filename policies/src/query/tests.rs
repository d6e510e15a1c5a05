//! A cluster with one instance, for the tests of queries.

mod shared_nodes;

use crate::{ClusterState, Command, LogIndex, Proposal, Wall};

/// `web` runs on n1, which has an agent and a BMC.
pub(super) fn cluster() -> ClusterState {
    let documents = "[[node]]\nname = 'n1'\nagent_key = 'sealed:v1:00'\n\
                     [[node.fencing]]\ndriver = 'ipmi'\naddress = '10.1.0.1:623'\nuser = 'ha'\npassword = 'sealed:v1:00'\n\
                     [[instance]]\nname = 'web'\nnode = 'n1'\npolicy = 'quick'\n";
    let mut state = ClusterState::default();
    apply(&mut state, Command::ApplyInventory(Box::new(toml::from_str(documents).unwrap())));
    state
}

/// Applies a command at time 0, and returns its log index.
pub(super) fn apply(state: &mut ClusterState, command: Command) -> LogIndex {
    let index = LogIndex(state.applied.0 + 1);
    state.apply(index, &Proposal { at: Wall(0), by: "ann".into(), command }).unwrap();
    index
}

pub(super) fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}
