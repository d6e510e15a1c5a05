//! The cluster as people look at it: one word for each node and instance, reasons as codes, one entry for each problem.
//!
//! Why it exists: an answer made of one board is of one log index, and many open pages share the cost of its coverage.
//! What it never does: decide. A tenant's board is made of the tenant's part of the state, like every answer.

mod problems;
pub(super) mod refusals;
mod rows;
pub(super) mod search;
pub(super) mod summary;

use super::facts::Facts;
use super::{ApiState, Problem, tenant};
use crate::auth::{Caller, Reach};
use policies::{ClusterState, Cover, Coverage, InstanceId, NodeId, TenantId, View, Waiting};
use rows::Condition;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Beliefs change without a log entry. A board is used for this many times the time that it took to make, so pages cost a
/// twentieth of a core between entries, but for no longer than [`AGE_MAX`].
const USED_TIMES_COST: u32 = 20;
const AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Boards(Arc<Mutex<Newest>>);

/// The newest board, and until when it is used.
type Newest = Option<(Arc<Board>, Instant)>;

struct Board {
    state: ClusterState,
    view: Arc<View>,
    /// Empty on a tenant's board.
    coverage: Coverage,
    /// The spare, which a tenant is not told, or why there is none. Instances that are moving have no entry.
    covers: Covers,
    /// Those in trouble first, then by name.
    nodes: Vec<Entry<NodeId>>,
    instances: Vec<Entry<InstanceId>>,
}

type Covers = BTreeMap<InstanceId, Result<Option<NodeId>, Waiting>>;

struct Entry<Id> {
    name: Id,
    condition: Condition,
    /// What a search looks at, in lower case.
    text: String,
}

impl Board {
    async fn of(state: &ApiState, caller: &Caller) -> Result<Arc<Board>, Problem> {
        // The task holds the lock, so a board is kept even if its request is dropped.
        let mut newest = Arc::clone(&state.kept.boards.0).lock_owned().await;
        let (state, reach) = (state.clone(), caller.reach.clone());
        let made = tokio::task::spawn_blocking(move || {
            let (began, applied) = (Instant::now(), state.store.read(|committed| committed.applied));
            let board = match &*newest {
                Some((board, until)) if board.state.applied == applied && began < *until => Arc::clone(board),
                Some(_) | None => {
                    let view = state.view.borrow().clone();
                    let board = Arc::new(Board::whole(state.store.read(Clone::clone), view));
                    let until = Instant::now() + (began.elapsed() * USED_TIMES_COST).min(AGE_MAX);
                    Arc::clone(&newest.insert((board, until)).0)
                }
            };
            drop(newest);
            match reach {
                Reach::Cluster => board,
                Reach::Tenant { tenant, .. } => Arc::new(board.part(&tenant)),
            }
        });
        made.await.map_err(|error| Problem::broken(format!("cannot compute the overview: {error}")))
    }

    fn whole(state: ClusterState, view: Arc<View>) -> Board {
        let mut coverage = Coverage::of(&state, &view);
        let covers =
            std::mem::take(&mut coverage.instances).into_iter().filter_map(|(name, cover)| match cover {
                Cover::Spare(spare) | Cover::Lesser { spare, .. } => Some((name, Ok(Some(spare)))),
                Cover::Uncovered(why) => Some((name, Err(why))),
                Cover::Moving(_) => None,
            });
        Board::new(state, view, covers.collect(), coverage)
    }

    fn part(&self, tenant: &TenantId) -> Board {
        let (state, view) = tenant::part(&self.state, &self.view, tenant);
        let covers = state.instances.keys().filter_map(|name| {
            Some((name.clone(), self.covers.get(name)?.clone().map(|_| None).map_err(tenant::without_others)))
        });
        let covers = covers.collect();
        Board::new(state, Arc::new(view), covers, Coverage::default())
    }

    fn new(state: ClusterState, view: Arc<View>, covers: Covers, coverage: Coverage) -> Board {
        let mut nodes: Vec<_> = state.nodes.values().map(|record| rows::node_entry(&state, record)).collect();
        let mut instances: Vec<_> =
            state.instances.values().map(|it| rows::instance_entry(&state, it)).collect();
        nodes.sort_by_key(|entry| entry.condition.rank());
        instances.sort_by_key(|entry| entry.condition.rank());
        Board { state, view, coverage, covers, nodes, instances }
    }

    fn facts(&self) -> Facts<'_> {
        Facts { state: &self.state, view: &self.view, now: crate::clock::wall() }
    }
}

#[cfg(test)]
mod tests;
