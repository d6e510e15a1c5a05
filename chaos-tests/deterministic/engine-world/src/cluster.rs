//! The clock and the log. Raft is left out: what is submitted commits after a delay, in its order.

use crate::{EventQueue, Providers};
use policies::{
    Actor, Applied, ClusterState, Command, Input, Level, LogIndex, MemberId, Proposal, Rejected, Wall,
};

/// `Event` is the driver's list of what can happen.
#[derive(Clone, Debug)]
pub struct Cluster<Event> {
    /// Virtual time, in ms.
    pub now: u64,
    /// By how much all wall clocks have been advanced, in ms.
    pub wall_ahead: u64,
    pub queue: EventQueue<Event>,
    /// The committed state, as the store has it. Each engine applies the same entries to its own copy.
    pub state: ClusterState,
    pub providers: Providers,
}

/// A command on its way into the log.
#[derive(Clone, Debug)]
pub struct Submission {
    pub by: Actor,
    pub command: Command,
    /// The member that waits for the result, and its ticket. `None` for an order.
    pub proposer: Option<(MemberId, u64)>,
}

/// A committed entry, and what it did to the state.
#[derive(Debug)]
pub struct Entry {
    pub index: LogIndex,
    pub proposal: Proposal,
    pub result: Result<Applied, Rejected>,
}

impl Submission {
    pub fn order(by: Actor, command: Command) -> Submission {
        Submission { by, command, proposer: None }
    }

    pub fn proposal(member: MemberId, ticket: u64, command: Command) -> Submission {
        Submission { by: Actor::Member(member), command, proposer: Some((member, ticket)) }
    }
}

impl<Event: From<Submission>> Cluster<Event> {
    /// An empty cluster at time 0. `commit_delay` is the time from a submission to its commit, in ms.
    pub fn new(level: Level, commit_delay: u64) -> Self {
        Cluster {
            now: 0,
            wall_ahead: 0,
            queue: EventQueue::new(commit_delay),
            state: ClusterState { level, ..ClusterState::default() },
            providers: Providers::default(),
        }
    }

    pub fn wall(&self) -> Wall {
        Wall(self.now + self.wall_ahead)
    }

    pub fn after(&mut self, delay: u64, event: Event) {
        self.queue.add(self.now + delay, event);
    }

    /// Queues the commit, behind those that are already on their way.
    pub fn submit(&mut self, submission: Submission) {
        self.queue.add_commit(self.now, submission.into());
    }

    /// Appends the command to the log and applies it. The driver passes the entry on to its engines.
    pub fn commit(&mut self, by: Actor, command: Command) -> Entry {
        let index = LogIndex(self.state.applied.0 + 1);
        let proposal = Proposal { at: self.wall(), by, command };
        let result = self.state.apply(index, &proposal);
        Entry { index, proposal, result }
    }

    /// What an engine is told first when its member starts.
    pub fn first_inputs(&self, voters: Vec<MemberId>) -> [Input; 2] {
        [Input::Installed(Box::new(self.state.clone())), Input::Voters(voters)]
    }

    pub fn back_up(&self) -> ClusterState {
        self.state.clone().without_running_work(self.wall())
    }

    /// Goes back to an old state. The log keeps its index.
    pub fn restore(&mut self, old: ClusterState) {
        self.state = ClusterState { applied: self.state.applied, ..old };
    }
}
