//! The web console's view of the cluster: one condition per node and instance, reasons as codes, and one entry per problem.
//!
//! A dashboard is an assessment with an index for searching, which open pages share. It makes no decisions.
//! Like every response, a tenant's dashboard is built from the tenant's part of the state.

mod problems;
pub(crate) mod refusals;
mod rows;
pub(crate) mod search;
pub(crate) mod summary;

use crate::api::ApiState;
use crate::api::cache::shared::Expires;
use crate::api::http::table::RouteTable;
use crate::api::views::assessment::Assessment;
use crate::api::views::facts::Facts;
use crate::api::views::owner;
use crate::security::auth::{Caller, Scope};
use ha_api::Problem;
use policies::query::problems::{self as found, Impact, ProblemSubject, Severity};
use policies::{ClusterState, Cover, InstanceId, NodeId, TenantId, View, Waiting};
pub(crate) use rows::CodedReason;
use rows::RowCondition;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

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

pub(crate) struct Dashboard {
    /// In a tenant's dashboard this has only the tenant's part, and its coverage and problems are never read.
    assessment: Arc<Assessment>,
    ttl: Duration,
    /// Each instance's spare (hidden from tenants), or the reason why it has none. Instances that are moving have no entry.
    covers: Covers,
    /// Unhealthy entries first, then by name.
    nodes: Vec<SearchEntry<NodeId>>,
    instances: Vec<SearchEntry<InstanceId>>,
    /// Number of instances that would fail over automatically.
    protected: usize,
}

impl Expires for Dashboard {
    fn age_max(&self) -> Duration {
        AGE_FOR_SEARCH_MAX
    }
}

type Covers = BTreeMap<InstanceId, Result<Option<NodeId>, Waiting>>;

struct SearchEntry<Id> {
    name: Id,
    condition: RowCondition,
    /// Its warnings and critical problems, as indices into the assessment's. An instance also has those of its node. A tenant gets
    /// none, because they name devices and spares.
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

/// True for a problem of another instance, which is listed with their node only because that is the place to act.
fn is_neighbours(problem: &found::Problem, instance: &InstanceId) -> bool {
    let is_nodes = matches!(problem.subject, ProblemSubject::Node(_));
    !is_nodes && problem.instance.as_ref() != Some(instance)
}

impl Dashboard {
    async fn of(state: &ApiState, caller: &Caller, age_max: Duration) -> Result<Arc<Dashboard>, Problem> {
        let failed = |error| Problem::internal(format!("cannot compute the overview: {error}"));
        let applied = state.store.read(|it| it.applied);
        let is_usable =
            |it: &Dashboard, age| it.assessment.state.applied >= applied && age <= it.ttl.max(age_max);
        let member = state.clone();
        let build = async move { member.assess(|it| Dashboard::for_cluster(&it)).await };
        let dashboard = state.cache.dashboard.get(is_usable, build).await?;

        match caller.scope.clone() {
            Scope::Cluster => Ok(dashboard),
            Scope::Tenant { tenant, .. } => {
                tokio::task::spawn_blocking(move || Arc::new(dashboard.for_tenant(&tenant)))
                    .await
                    .map_err(failed)
            }
        }
    }

    fn for_cluster(assessment: &Arc<Assessment>) -> Dashboard {
        let began = Instant::now();
        let covers = assessment.coverage().instances.iter().filter_map(|(name, cover)| match cover {
            Cover::Spare(spare) | Cover::Lesser { spare, .. } => {
                Some((name.clone(), Ok(Some(spare.clone()))))
            }
            Cover::Uncovered(reason) => Some((name.clone(), Err(reason.shortened()))),
            Cover::Moving(_) => None,
        });
        let dashboard =
            Dashboard::new(Arc::clone(assessment), covers.collect(), assessment.problems_with_coverage());
        Dashboard { ttl: (began.elapsed() * TTL_PER_BUILD_TIME).min(AGE_MAX), ..dashboard }
    }

    fn for_tenant(&self, tenant: &TenantId) -> Dashboard {
        let (state, view) = owner::part(self.state(), self.view(), tenant);
        let covers = state.instances.keys().filter_map(|name| {
            Some((name.clone(), self.covers.get(name)?.clone().map(|_| None).map_err(owner::reason)))
        });
        let covers = covers.collect();
        Dashboard::new(Arc::new(Assessment::new(state, Arc::new(view), vec![], vec![])), covers, &[])
    }

    fn new(assessment: Arc<Assessment>, covers: Covers, problems: &[found::Problem]) -> Dashboard {
        let Assessment { state, view, .. } = &*assessment;
        let (mut of_node, mut of_instance) =
            (BTreeMap::<_, Vec<usize>>::new(), BTreeMap::<_, Vec<usize>>::new());
        for (at, problem) in problems.iter().enumerate().filter(|(_, it)| it.severity > Severity::Info) {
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
            rows::node_entry(state, record, of_node.get(name).cloned().unwrap_or_default())
        }));
        let mut instances = Vec::from_iter(state.instances.iter().map(|(name, record)| {
            let both = of_instance.get(name).into_iter().chain(of_node.get(&record.node));
            let mut own = Vec::from_iter(both.flatten().copied());
            own.retain(|at| problems.get(*at).is_some_and(|it| !is_neighbours(it, name)));
            own.sort_unstable();
            own.dedup();
            rows::instance_entry(state, record, own, view.at)
        }));
        nodes.sort_by(|one, other| one.sort_key.cmp(&other.sort_key));
        instances.sort_by(|one, other| one.sort_key.cmp(&other.sort_key));
        let dashboard = Dashboard { assessment, ttl: Duration::ZERO, covers, nodes, instances, protected: 0 };
        Dashboard {
            protected: dashboard.instances.iter().filter(|entry| dashboard.is_protected(entry)).count(),
            ..dashboard
        }
    }

    fn state(&self) -> &ClusterState {
        &self.assessment.state
    }

    fn view(&self) -> &View {
        &self.assessment.view
    }

    fn facts(&self) -> Facts<'_> {
        Facts { state: self.state(), view: self.view(), now: crate::base::clock::wall() }
    }
}

#[cfg(test)]
mod tests;
