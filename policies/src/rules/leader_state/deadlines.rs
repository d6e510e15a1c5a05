//! The deadlines that run against nodes. One can end in a power-off, so only the time counts in which the node had no excuse.
//!
//! Each open deadline has a stopwatch. The planner says which are open and how long each is (`planner/deadlines.rs`), and one table says
//! when a stopwatch does not run (`excuses.rs`).

mod excuses;
mod stopwatch;
#[cfg(test)]
mod tests;

pub(crate) use excuses::Excuse;
pub(crate) use stopwatch::Stopwatches;

use crate::model::Intent;
use crate::rules::leader_state::LeaderState;
use crate::state::ClusterState;
use excuses::Row;
use vocabulary::{LogIndex, Millis, Mono, NodeId};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline {
    pub(crate) node: NodeId,
    pub(crate) task: Task,
    /// The log entry that has given the node its task. A later one starts a new stopwatch.
    pub(crate) given_by: LogIndex,
}

/// What a node must do in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(strum::EnumIter))]
pub(crate) enum Task {
    /// Its holder may be resting, and must fetch the order to stop. A new stopwatch then starts for [`Task::Stop`].
    WakeUp,
    /// Its holder must release the instance, in a move or a giveback.
    Stop,
    /// A whole system must shut down.
    ShutDown,
    /// A spare must get its volumes and ports.
    Attach,
    /// A spare must boot a whole system.
    Boot,
    /// A spare must boot if it is cold, and its holder must take the instance over.
    TakeOver,
    /// A spare must answer in a drill.
    Drill,
    /// A failed node has been powered on, and must come up.
    Return,
    /// A node has rebooted, and its holder must resume the instance. The judge times this one, as it does any degraded node.
    Resume,
}

impl Deadline {
    /// The deadline of the node that the intent is for.
    pub(crate) fn of(task: Task, intent: &Intent) -> Deadline {
        Deadline { node: intent.action.node().clone(), task, given_by: intent.token }
    }
}

/// What a deadline's stopwatch shows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Elapsed {
    /// The time that counts against the node.
    pub(crate) counted: Millis,
    /// Why the stopwatch stands still.
    pub(crate) excuse: Option<Excuse>,
}

impl Elapsed {
    pub(crate) fn has_reached(self, limit: Millis) -> bool {
        self.counted >= limit && self.excuse.is_none()
    }
}

impl LeaderState {
    /// Advances the stopwatches of the open deadlines, and drops the others. Call it at the beginning of each pass.
    pub(crate) fn run_stopwatches(&mut self, state: &ClusterState, open: Vec<Deadline>, now: Mono) {
        let with_effect = |deadline: Deadline| {
            let effect = Row::find(state, self, &deadline.node, deadline.task, now).map(|row| row.effect);
            (deadline, effect)
        };
        let open = Vec::from_iter(open.into_iter().map(with_effect));

        self.stopwatches.advance(open, self.lease.read(now));
        self.paused.clear();
    }

    /// The time as of the last pass, and the excuse as of now.
    pub(crate) fn elapsed(&self, state: &ClusterState, deadline: &Deadline, now: Mono) -> Elapsed {
        Elapsed {
            counted: self.stopwatches.counted(deadline).unwrap_or_default(),
            excuse: self.excuse(state, &deadline.node, deadline.task, now),
        }
    }

    /// Why no time counts against the node's task now.
    pub(crate) fn excuse(
        &self,
        state: &ClusterState,
        node: &NodeId,
        task: Task,
        now: Mono,
    ) -> Option<Excuse> {
        Row::find(state, self, node, task, now).map(|row| row.excuse)
    }
}
