//! The state that a member has committed, as the store and the engine keep it.

use crate::event::Applied;
use crate::model::{Command, Proposal, Rejected, Step};
use crate::state::ClusterState;
use std::collections::BTreeSet;
use std::ops::Deref;
use vocabulary::{LogIndex, NodeId};

/// A [`ClusterState`] that can be read, and changed only by a log entry. It gives out no mutable reference, so a member cannot get a state
/// that the others do not have.
///
/// ```compile_fail,E0594
/// let mut state = policies::CommittedState::default();
/// state.armed.armed = true;
/// ```
#[derive(Clone, Debug, Default)]
pub struct CommittedState(ClusterState);

/// Whose orders a log entry may have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateChange {
    /// The nodes whose record, instance or plan it wrote, the spares that test those instances, and the nodes of the instances of
    /// which they have strays.
    pub nodes: BTreeSet<NodeId>,
    /// It may also have changed what all orders rest on, such as a policy or a provider.
    pub is_general: bool,
}

impl StateChange {
    /// For a reader that has missed some changes.
    pub fn everything() -> StateChange {
        StateChange { nodes: BTreeSet::new(), is_general: true }
    }
}

impl CommittedState {
    /// Starts from a snapshot.
    pub fn new(mut state: ClusterState) -> CommittedState {
        state.settle();
        CommittedState(state)
    }

    /// See [`ClusterState::apply`].
    ///
    /// # Errors
    /// [`Rejected`] if the command does not fit the state.
    pub fn apply(&mut self, index: LogIndex, proposal: &Proposal) -> Result<Applied, Rejected> {
        self.0.apply(index, proposal)
    }

    /// Like `apply`, and says what has changed.
    pub fn apply_with_change(
        &mut self,
        index: LogIndex,
        proposal: &Proposal,
    ) -> (Result<Applied, Rejected>, StateChange) {
        let (result, mut nodes) = self.apply_and_list_nodes(index, proposal);

        let instances = nodes.iter().flat_map(|node| self.residents(node));
        let testers = Vec::from_iter(instances.flat_map(|it| it.dependencies.testers()).cloned());
        nodes.extend(testers);

        let records = || nodes.iter().filter_map(|node| self.nodes.get(node));
        // Leftovers can be parts of any instance.
        let has_leftovers = records().any(|it| it.leftovers.is_some());
        let with_strays =
            records().flat_map(|it| it.strays()).filter_map(|(name, _)| self.instances.get(name));
        let homes = Vec::from_iter(with_strays.map(|it| it.node.clone()));
        nodes.extend(homes);

        (result, StateChange { nodes, is_general: has_leftovers || !writes_only_records(&proposal.command) })
    }

    /// Saves memory: records that are equal in both states are kept once.
    pub(crate) fn share_records(&mut self, other: &ClusterState) {
        self.0.nodes.share(&other.nodes);
        self.0.instances.share(&other.instances);
    }

    /// Like `apply`. Also returns each node whose own record, instance or plan was written to.
    pub(crate) fn apply_and_list_nodes(
        &mut self,
        index: LogIndex,
        proposal: &Proposal,
    ) -> (Result<Applied, Rejected>, BTreeSet<NodeId>) {
        let result = self.0.apply_unsettled(index, proposal);
        (result, self.0.settle())
    }
}

/// True for the frequent commands that change only nodes, instances and plans. After any other, the leader compares every holder's order.
fn writes_only_records(command: &Command) -> bool {
    let is_leaders_step =
        matches!(command, Command::Lead { step, .. } if !matches!(step, Step::Raise { .. }));
    let is_for_node =
        matches!(command, Command::Cordon { .. } | Command::Maintain { .. } | Command::Drain { .. });
    let is_for_instance = matches!(
        command,
        Command::Restart { .. } | Command::Move { .. } | Command::Evacuate { .. } | Command::Approve { .. }
    );

    is_leaders_step || is_for_node || is_for_instance
}

impl Deref for CommittedState {
    type Target = ClusterState;

    fn deref(&self) -> &ClusterState {
        &self.0
    }
}
