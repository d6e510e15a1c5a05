//! The web console's view of the cluster: one condition per node and instance, reasons as codes, and one entry per problem.
//!
//! A dashboard reflects a single log index and is cached, so open pages share the cost of computing coverage. It makes no decisions.
//! Like every response, a tenant's dashboard is built from the tenant's part of the state.

mod problems;
pub(crate) mod refusals;
mod rows;
pub(crate) mod search;
pub(crate) mod summary;

use crate::api::ApiState;
use crate::api::http::table::RouteTable;
use crate::api::views::facts::Facts;
use crate::api::views::owner;
use crate::security::auth::{Caller, Scope};
use ha_api::Problem;
use parking_lot::RwLock;
use policies::query::problems::{self as found, Impact, MemberFacts, ProblemSubject, Severity};
use policies::{ClusterState, Cover, Coverage, InstanceId, LogIndex, NodeId, TenantId, View, Waiting};
pub(crate) use rows::CodedReason;
use rows::RowCondition;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

pub(super) fn register(table: &mut RouteTable) {
    refusals::register(table);
    search::register(table);
    summary::register(table);
}

/// A cached dashboard expires after this multiple of its build time, at most [`AGE_MAX`], because the leader's view can change without a log
/// entry. Between log entries, open pages therefore cost 5% of a core.
const TTL_PER_BUILD_TIME: u32 = 20;
const AGE_MAX: Duration = Duration::from_secs(5);

/// A search accepts an older dashboard, so that typing does not wait for a rebuild. Open pages trigger a rebuild every 5 s.
const AGE_FOR_SEARCH_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct DashboardCache {
    newest: RwLock<Option<CachedDashboard>>,
    build_lock: Arc<Mutex<()>>,
}

struct CachedDashboard {
    dashboard: Arc<Dashboard>,
    built_at: Instant,
    ttl: Duration,
}

impl DashboardCache {
    /// Returns the cached dashboard if it is at log index `applied` and is younger than its TTL or than `age_max`.
    fn usable(&self, applied: LogIndex, age_max: Duration) -> Option<Arc<Dashboard>> {
        let newest = self.newest.read();
        let is_usable = |it: &&CachedDashboard| {
            it.dashboard.state.applied == applied && it.built_at.elapsed() < it.ttl.max(age_max)
        };
        newest.as_ref().filter(is_usable).map(|cached| Arc::clone(&cached.dashboard))
    }

    fn build(&self, state: &ApiState) -> Arc<Dashboard> {
        let (began, view) = (Instant::now(), state.view.borrow().clone());
        let dashboard = Arc::new(Dashboard::for_cluster(state.store.read(Clone::clone), view));
        let ttl = (began.elapsed() * TTL_PER_BUILD_TIME).min(AGE_MAX);
        let cached = CachedDashboard { dashboard: Arc::clone(&dashboard), built_at: Instant::now(), ttl };
        // Drop the old dashboard outside the lock.
        let old = self.newest.write().replace(cached);
        drop(old);
        dashboard
    }
}

struct Dashboard {
    state: ClusterState,
    view: Arc<View>,
    /// Empty in a tenant's dashboard.
    coverage: Coverage,
    /// Each instance's spare (hidden from tenants), or the reason why it has none. Instances that are moving have no entry.
    covers: Covers,
    /// The warnings and critical problems of the problem list, most severe first. Empty in a tenant's dashboard: they name devices and spares.
    problems: Vec<found::Problem>,
    /// Unhealthy entries first, then by name.
    nodes: Vec<SearchEntry<NodeId>>,
    instances: Vec<SearchEntry<InstanceId>>,
    /// Number of instances that would fail over automatically.
    protected: usize,
}

type Covers = BTreeMap<InstanceId, Result<Option<NodeId>, Waiting>>;

struct SearchEntry<Id> {
    name: Id,
    condition: RowCondition,
    /// Indices into the dashboard's `problems`. An instance also has those of its node.
    problems: Vec<usize>,
    /// The searchable text, in lower case.
    text: String,
    /// Sort key. It is also the page cursor (`next`), which stays valid if its row is deleted.
    sort_key: String,
}

impl<Id: std::fmt::Display> SearchEntry<Id> {
    fn new(name: Id, condition: RowCondition, problems: Vec<usize>, terms: &[String]) -> SearchEntry<Id> {
        let rank = if problems.is_empty() { condition } else { condition.min(RowCondition::Cleaning) }.rank();
        let sort_key = format!("{rank:02}-{}", natural_sort_key(&name.to_string()));
        SearchEntry { name, condition, problems, text: terms.join(" ").to_lowercase(), sort_key }
    }

    fn is_trouble(&self) -> bool {
        self.condition.is_trouble() || !self.problems.is_empty()
    }
}

/// Returns a key that sorts `web-3` before `web-10`, by prefixing each number with its length.
fn natural_sort_key(name: &str) -> String {
    let mut key = String::with_capacity(name.len() + 4);
    let mut rest = name;
    while let Some(first) = rest.chars().next() {
        let length =
            rest.find(|it: char| it.is_ascii_digit() != first.is_ascii_digit()).unwrap_or(rest.len());
        let run;
        (run, rest) = rest.split_at(length);
        if first.is_ascii_digit() {
            key.push_str(&format!("{length:02}"));
        }
        key.push_str(run);
    }
    key
}

impl Dashboard {
    async fn of(state: &ApiState, caller: &Caller, age_max: Duration) -> Result<Arc<Dashboard>, Problem> {
        let failed = |error| Problem::internal(format!("cannot compute the overview: {error}"));
        let usable =
            move |state: &ApiState| state.cache.dashboards.usable(state.store.read(|it| it.applied), age_max);
        let dashboard = match usable(state) {
            Some(dashboard) => dashboard,
            None => {
                // The task owns the lock, so the dashboard is cached even if the request is dropped.
                let (guard, state) =
                    (Arc::clone(&state.cache.dashboards.build_lock).lock_owned().await, state.clone());
                let make = move || {
                    let _guard = guard;
                    usable(&state).unwrap_or_else(|| state.cache.dashboards.build(&state))
                };
                tokio::task::spawn_blocking(make).await.map_err(failed)?
            }
        };
        match caller.scope.clone() {
            Scope::Cluster => Ok(dashboard),
            Scope::Tenant { tenant, .. } => {
                tokio::task::spawn_blocking(move || Arc::new(dashboard.for_tenant(&tenant)))
                    .await
                    .map_err(failed)
            }
        }
    }

    fn for_cluster(state: ClusterState, view: Arc<View>) -> Dashboard {
        let coverage = Coverage::of(&state, &view);
        let covers = coverage.instances.iter().filter_map(|(name, cover)| match cover {
            Cover::Spare(spare) | Cover::Lesser { spare, .. } => {
                Some((name.clone(), Ok(Some(spare.clone()))))
            }
            Cover::Uncovered(reason) => Some((name.clone(), Err(reason.shortened()))),
            Cover::Moving(_) => None,
        });
        let mut problems = found::problems(&state, &view, &coverage, &MemberFacts::default());
        problems.retain(|problem| problem.severity > Severity::Info);
        Dashboard::new(state, view, covers.collect(), coverage, problems)
    }

    fn for_tenant(&self, tenant: &TenantId) -> Dashboard {
        let (state, view) = owner::part(&self.state, &self.view, tenant);
        let covers = state.instances.keys().filter_map(|name| {
            Some((name.clone(), self.covers.get(name)?.clone().map(|_| None).map_err(owner::reason)))
        });
        let covers = covers.collect();
        Dashboard::new(state, Arc::new(view), covers, Coverage::default(), vec![])
    }

    fn new(
        state: ClusterState,
        view: Arc<View>,
        covers: Covers,
        coverage: Coverage,
        problems: Vec<found::Problem>,
    ) -> Dashboard {
        let (mut of_node, mut of_instance) =
            (BTreeMap::<_, Vec<usize>>::new(), BTreeMap::<_, Vec<usize>>::new());
        for (at, problem) in problems.iter().enumerate() {
            if let ProblemSubject::Node(name) = &problem.subject {
                of_node.entry(name).or_default().push(at);
            } else if let Some(name) = &problem.instance {
                of_instance.entry(name).or_default().push(at);
                // The node of an instance that is down is the place to act.
                if let Some(node) = problem.node.as_ref().filter(|_| problem.impact == Some(Impact::Down)) {
                    of_node.entry(node).or_default().push(at);
                }
            }
        }
        let mut nodes = Vec::from_iter(state.nodes.iter().map(|(name, record)| {
            rows::node_entry(&state, record, of_node.get(name).cloned().unwrap_or_default())
        }));
        let mut instances = Vec::from_iter(state.instances.iter().map(|(name, record)| {
            let both = of_instance.get(name).into_iter().chain(of_node.get(&record.node));
            let mut own = Vec::from_iter(both.flatten().copied());
            own.sort_unstable();
            own.dedup();
            rows::instance_entry(&state, record, own, view.at)
        }));
        nodes.sort_by(|one, other| one.sort_key.cmp(&other.sort_key));
        instances.sort_by(|one, other| one.sort_key.cmp(&other.sort_key));
        let dashboard = Dashboard { state, view, coverage, covers, problems, nodes, instances, protected: 0 };
        Dashboard {
            protected: dashboard.instances.iter().filter(|entry| dashboard.is_protected(entry)).count(),
            ..dashboard
        }
    }

    fn facts(&self) -> Facts<'_> {
        Facts { state: &self.state, view: &self.view, now: crate::base::clock::wall() }
    }
}

#[cfg(test)]
mod tests;
