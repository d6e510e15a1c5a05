//! Lists with server-side search and pagination, so that response size does not depend on cluster size.

use super::rows::{FailoverRow, InstanceRow, NodeRow, RowCondition, failover_row};
use super::{AGE_FOR_SEARCH_MAX, Dashboard, SearchEntry, natural_sort_key};
use crate::api::ApiState;
use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::security::auth::Caller;
use axum::Json;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use ha_api::Problem;
use policies::{LogIndex, NodeId, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(nodes), Reader, Closed, Leader);
    table.add(routes!(racks), Reader, Closed, Leader);
    table.add(routes!(instances), Reader, Own, Leader);
    table.add(routes!(failovers), Reader, Own, Leader);
}

const ROWS_DEFAULT: usize = 50;
const ROWS_MAX: usize = 500;
/// Maximum number of search terms. Each costs one more pass over all nodes.
const TERMS_MAX: usize = 8;
/// Limits on the nodes and racks shown, which keep the rack map under 2,000 elements.
const MAP_NODES_MAX: usize = 150;
const MAP_RACKS_MAX: usize = 200;

#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub(in crate::api) struct SearchQuery {
    /// Words that must all occur in the name, failure domains, labels and so on; only the first 8 are used.
    pub(super) q: String,
    /// Only the object with this name. For failovers: its id, instance or node. For racks: the rack to expand.
    pub(super) name: Option<String>,
    /// Only nodes or instances in this condition.
    #[param(inline)]
    pub(super) state: Option<RowCondition>,
    /// If true, only nodes or instances that have a warning or a critical problem.
    pub(super) problems: bool,
    /// The `next` value of the previous page.
    pub(super) after: Option<String>,
    /// Rows per page: 50 by default, at most 500.
    pub(super) limit: Option<usize>,
}

/// One page of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::api) struct Page<Row> {
    index: LogIndex,
    /// Number of matching rows across all pages.
    pub(super) matched: usize,
    /// Number of objects in each condition, ignoring the filters.
    counts: BTreeMap<RowCondition, usize>,
    /// Number of objects that have a warning or a critical problem, ignoring the filters.
    with_problems: usize,
    /// Instances only: how many would fail over automatically, ignoring the filters.
    #[serde(skip_serializing_if = "Option::is_none")]
    protected: Option<usize>,
    pub(super) rows: Vec<Row>,
    /// Pass this as `after` to get the next page; `null` on the last page.
    pub(super) next: Option<String>,
}

/// The nodes that share the failure domain `rack`.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::api) struct RackRow {
    /// Empty for the nodes that have no rack.
    pub(super) name: String,
    /// How many of its nodes match, and how many of those are spares.
    nodes: usize,
    spares: usize,
    /// The spares without those that a problem makes unusable.
    spares_usable: usize,
    /// The matching nodes; empty if the rack is collapsed.
    pub(super) rows: Vec<NodeRow>,
}

type QueryResult = Result<Query<SearchQuery>, QueryRejection>;

fn parse_query(query: QueryResult) -> Result<SearchQuery, Problem> {
    let bad = |error: QueryRejection| {
        Problem::bad_request(error.body_text(), "use q, name, state, problems, after, limit")
    };
    query.map(|Query(search)| SearchQuery { q: search.q.to_lowercase(), ..search }).map_err(bad)
}

pub(super) fn counts<Id>(entries: &[SearchEntry<Id>]) -> BTreeMap<RowCondition, usize> {
    let mut counts = BTreeMap::new();
    for run in entries.chunk_by(|one, next| one.condition == next.condition) {
        if let Some(first) = run.first() {
            *counts.entry(first.condition).or_default() += run.len();
        }
    }
    counts
}

fn with_problems<Id>(entries: &[SearchEntry<Id>]) -> usize {
    entries.iter().filter(|entry| !entry.problems.is_empty()).count()
}

impl SearchQuery {
    fn limit(&self) -> usize {
        self.limit.unwrap_or(ROWS_DEFAULT).clamp(1, ROWS_MAX)
    }

    async fn dashboard(&self, state: &ApiState, caller: &Caller) -> Result<Arc<Dashboard>, Problem> {
        Dashboard::of(state, caller, if self.q.is_empty() { Duration::ZERO } else { AGE_FOR_SEARCH_MAX })
            .await
    }

    fn terms(&self) -> impl Iterator<Item = &str> {
        self.q.split_whitespace().take(TERMS_MAX)
    }

    fn hits<'a, Id>(&self, entries: &'a [SearchEntry<Id>]) -> Vec<&'a SearchEntry<Id>> {
        let mut hits: Vec<_> =
            entries.iter().filter(|it| self.state.is_none_or(|state| state == it.condition)).collect();
        hits.retain(|entry| !self.problems || !entry.problems.is_empty());
        self.terms().for_each(|word| hits.retain(|entry| entry.text.contains(word)));
        hits
    }
}

impl Dashboard {
    pub(super) fn page<Id, Row>(
        &self,
        entries: &[SearchEntry<Id>],
        search: &SearchQuery,
        row: impl Fn(&Dashboard, &SearchEntry<Id>) -> Option<Row>,
    ) -> Page<Row> {
        let mut hits = search.hits(entries);
        if let Some(name) = &search.name {
            hits.retain(|entry| entry.text.split(' ').next() == Some(name));
        }
        let first = search.after.as_ref().map_or(0, |after| hits.partition_point(|it| it.sort_key <= *after));
        let end = hits.len().min(first + search.limit());
        let shown = hits.get(first..end).unwrap_or_default();
        Page {
            index: self.state().applied,
            matched: hits.len(),
            counts: counts(entries),
            with_problems: with_problems(entries),
            protected: None,
            rows: shown.iter().filter_map(|entry| row(self, entry)).collect(),
            next: shown.last().filter(|_| end < hits.len()).map(|entry| entry.sort_key.clone()),
        }
    }

    /// Groups nodes by rack. If not all nodes fit, only the named rack, unhealthy racks and racks that match the search are expanded.
    pub(super) fn racks(&self, search: &SearchQuery) -> Page<RackRow> {
        let hits = search.hits(&self.nodes);
        let mut racks: BTreeMap<&str, Vec<&SearchEntry<NodeId>>> = BTreeMap::new();
        for &entry in &hits {
            let rack = self.state().nodes.get(&entry.name).and_then(|record| record.node.domains.get("rack"));
            racks.entry(rack.map_or("", String::as_str)).or_default().push(entry);
        }
        let all_fit = hits.len() <= MAP_NODES_MAX;
        let is_named = |rack: &str| search.name.as_deref() == Some(rack);
        let in_trouble = |nodes: &[&SearchEntry<NodeId>]| nodes.first().is_some_and(|it| it.is_trouble());
        let mut racks: Vec<_> = racks.into_iter().collect();
        racks.sort_by_cached_key(|(rack, _)| natural_sort_key(rack));
        if !all_fit {
            racks.sort_by_key(|(rack, nodes)| (!is_named(rack), !in_trouble(nodes)));
        }
        let (matched, mut room) = (racks.len(), MAP_NODES_MAX);
        let rows = racks.into_iter().take(MAP_RACKS_MAX).map(|(rack, nodes)| {
            let is_expanded = all_fit || is_named(rack) || in_trouble(&nodes) || !search.q.is_empty();
            let shown = nodes.iter().take(if is_expanded { room } else { 0 });
            let mut rows: Vec<_> = shown.filter_map(|entry| self.node_row(entry)).collect();
            rows.sort_by_cached_key(|row| natural_sort_key(row.name.as_str()));
            room -= rows.len();
            let spares = nodes.iter().filter(|entry| entry.condition == RowCondition::Spare).count();
            let spares_usable = nodes.iter().filter(|entry| self.is_usable_spare(entry)).count();
            RackRow { name: rack.to_owned(), nodes: nodes.len(), spares, spares_usable, rows }
        });
        Page {
            index: self.state().applied,
            matched,
            counts: counts(&self.nodes),
            with_problems: with_problems(&self.nodes),
            protected: None,
            rows: rows.collect(),
            next: None,
        }
    }
}

/// Searches nodes; unhealthy ones come first.
#[utoipa::path(get, operation_id = "search_nodes", path = "/v1/search/nodes", params(SearchQuery), responses((status = 200, body = Page<NodeRow>)))]
async fn nodes(Call(state, caller): Call, query: QueryResult) -> Result<Json<Page<NodeRow>>, Problem> {
    let search = parse_query(query)?;
    let dashboard = search.dashboard(&state, &caller).await?;
    Ok(Json(dashboard.page(&dashboard.nodes, &search, Dashboard::node_row)))
}

/// Searches instances; unhealthy ones come first.
#[utoipa::path(get, operation_id = "search_instances", path = "/v1/search/instances", params(SearchQuery), responses((status = 200, body = Page<InstanceRow>)))]
async fn instances(
    Call(state, caller): Call,
    query: QueryResult,
) -> Result<Json<Page<InstanceRow>>, Problem> {
    let search = parse_query(query)?;
    let dashboard = search.dashboard(&state, &caller).await?;
    Ok(Json(Page {
        protected: Some(dashboard.protected),
        ..dashboard.page(&dashboard.instances, &search, Dashboard::instance_row)
    }))
}

/// Searches nodes and groups them by rack: at most 200 racks, with 150 nodes expanded. There is only one page.
#[utoipa::path(get, operation_id = "search_racks", path = "/v1/search/racks", params(SearchQuery), responses((status = 200, body = Page<RackRow>)))]
async fn racks(Call(state, caller): Call, query: QueryResult) -> Result<Json<Page<RackRow>>, Problem> {
    let search = parse_query(query)?;
    let dashboard = search.dashboard(&state, &caller).await?;
    Ok(Json(dashboard.racks(&search)))
}

/// Searches failovers, newest first.
#[utoipa::path(get, operation_id = "search_failovers", path = "/v1/search/failovers", params(SearchQuery), responses((status = 200, body = Page<FailoverRow>)))]
async fn failovers(
    Call(state, caller): Call,
    query: QueryResult,
) -> Result<Json<Page<FailoverRow>>, Problem> {
    let search = parse_query(query)?;
    let after =
        search.after.as_deref().map(crate::api::http::request::parse::<policies::PlanId>).transpose()?;
    let matches = |plan: &&Plan| {
        let mut names = vec![plan.id.to_string()];
        names.extend(
            plan.nodes()
                .map(ToString::to_string)
                .chain(plan.decision.instance.iter().map(ToString::to_string)),
        );
        search.name.as_ref().is_none_or(|name| names.contains(name))
            && search.terms().all(|word| names.iter().any(|name| name.contains(word)))
    };
    let page = facts(&state, &caller, |facts| {
        let hits: Vec<&Plan> = facts.state.plans.values().rev().filter(matches).collect();
        let mut left = hits.iter().filter(|plan| after.is_none_or(|after| plan.id < after));
        let shown: Vec<_> = left.by_ref().take(search.limit()).collect();
        Page {
            index: facts.state.applied,
            matched: hits.len(),
            counts: BTreeMap::new(),
            with_problems: 0,
            protected: None,
            next: left.next().and(shown.last()).map(|plan| plan.id.to_string()),
            rows: shown.iter().map(|plan| failover_row(facts.state, facts.view, plan)).collect(),
        }
    });
    page.await.map(Json)
}
