//! Lists that are searched and paged at the member, so that their size does not depend on the cluster's.

use super::rows::{Condition, FailoverRow, InstanceRow, NodeRow, failover_row};
use super::{AGE_FOR_SEARCH_MAX, Board, Entry, counted_order};
use crate::api::read::facts;
use crate::api::{ApiState, Problem};
use crate::auth::Caller;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use policies::{LogIndex, NodeId, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

const ROWS_USUAL: usize = 50;
const ROWS_MAX: usize = 500;
/// Each word is one more pass over all nodes.
const WORDS_MAX: usize = 8;
/// With these limits the map stays under 2,000 elements.
const MAP_NODES_MAX: usize = 150;
const MAP_RACKS_MAX: usize = 200;

#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub(in crate::api) struct Search {
    /// Words that must all occur in the name, failure domains, labels and so on; at most 8 count.
    pub(super) q: String,
    /// Only the object of this name. For failovers: its id, instance or node. For racks: the rack to unfold.
    pub(super) name: Option<String>,
    /// Only nodes or instances in this condition.
    #[param(inline)]
    pub(super) state: Option<Condition>,
    /// `next` of the page before.
    pub(super) after: Option<String>,
    /// Rows in one page: 50 unless given, at most 500.
    pub(super) limit: Option<usize>,
}

/// A part of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::api) struct Page<Row> {
    #[schema(value_type = u64)]
    index: LogIndex,
    /// Rows that match, in all pages.
    pub(super) matched: usize,
    /// How many are in each condition, whether they match or not.
    counts: BTreeMap<Condition, usize>,
    /// Only of instances: how many would fail over by themselves, whether they match or not.
    #[serde(skip_serializing_if = "Option::is_none")]
    protected: Option<usize>,
    pub(super) rows: Vec<Row>,
    /// For `after`; `null` on the last page.
    pub(super) next: Option<String>,
}

/// The nodes that share the failure domain `rack`.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::api) struct RackRow {
    /// Empty for the nodes without one.
    pub(super) name: String,
    /// How many of its nodes match, and how many of those are spares.
    nodes: usize,
    spares: usize,
    /// Those nodes; empty if the rack is folded.
    pub(super) rows: Vec<NodeRow>,
}

type Asked = Result<Query<Search>, QueryRejection>;

fn read(asked: Asked) -> Result<Search, Problem> {
    let bad =
        |error: QueryRejection| Problem::bad_request(error.body_text(), "use q, name, state, after, limit");
    asked.map(|Query(search)| Search { q: search.q.to_lowercase(), ..search }).map_err(bad)
}

pub(super) fn counts<Id>(entries: &[Entry<Id>]) -> BTreeMap<Condition, usize> {
    let mut counts = BTreeMap::new();
    for run in entries.chunk_by(|one, next| one.condition == next.condition) {
        if let Some(first) = run.first() {
            *counts.entry(first.condition).or_default() += run.len();
        }
    }
    counts
}

impl Search {
    fn limit(&self) -> usize {
        self.limit.unwrap_or(ROWS_USUAL).clamp(1, ROWS_MAX)
    }

    async fn board(&self, state: &ApiState, caller: &Caller) -> Result<Arc<Board>, Problem> {
        Board::of(state, caller, if self.q.is_empty() { Duration::ZERO } else { AGE_FOR_SEARCH_MAX }).await
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        self.q.split_whitespace().take(WORDS_MAX)
    }

    fn hits<'a, Id>(&self, entries: &'a [Entry<Id>]) -> Vec<&'a Entry<Id>> {
        let mut hits: Vec<_> =
            entries.iter().filter(|it| self.state.is_none_or(|state| state == it.condition)).collect();
        self.words().for_each(|word| hits.retain(|entry| entry.text.contains(word)));
        hits
    }
}

impl Board {
    pub(super) fn page<Id, Row>(
        &self,
        entries: &[Entry<Id>],
        search: &Search,
        row: impl Fn(&Board, &Entry<Id>) -> Option<Row>,
    ) -> Page<Row> {
        let mut hits = search.hits(entries);
        if let Some(name) = &search.name {
            hits.retain(|entry| entry.text.split(' ').next() == Some(name));
        }
        let first = search.after.as_ref().map_or(0, |after| hits.partition_point(|it| it.place <= *after));
        let end = hits.len().min(first + search.limit());
        let shown = hits.get(first..end).unwrap_or_default();
        Page {
            index: self.state.applied,
            matched: hits.len(),
            counts: counts(entries),
            protected: None,
            rows: shown.iter().filter_map(|entry| row(self, entry)).collect(),
            next: shown.last().filter(|_| end < hits.len()).map(|entry| entry.place.clone()),
        }
    }

    /// Where not all nodes fit, only the named rack, racks in trouble and racks that were searched for are unfolded.
    pub(super) fn racks(&self, search: &Search) -> Page<RackRow> {
        let hits = search.hits(&self.nodes);
        let mut racks: BTreeMap<&str, Vec<&Entry<NodeId>>> = BTreeMap::new();
        for &entry in &hits {
            let rack = self.state.nodes.get(&entry.name).and_then(|record| record.node.domains.get("rack"));
            racks.entry(rack.map_or("", String::as_str)).or_default().push(entry);
        }
        let all_fit = hits.len() <= MAP_NODES_MAX;
        let is_named = |rack: &str| search.name.as_deref() == Some(rack);
        let in_trouble = |nodes: &[&Entry<NodeId>]| nodes.first().is_some_and(|it| it.condition.is_trouble());
        let mut racks: Vec<_> = racks.into_iter().collect();
        racks.sort_by_cached_key(|(rack, _)| counted_order(rack));
        if !all_fit {
            racks.sort_by_key(|(rack, nodes)| (!is_named(rack), !in_trouble(nodes)));
        }
        let (matched, mut room) = (racks.len(), MAP_NODES_MAX);
        let rows = racks.into_iter().take(MAP_RACKS_MAX).map(|(rack, nodes)| {
            let unfolds = all_fit || is_named(rack) || in_trouble(&nodes) || !search.q.is_empty();
            let shown = nodes.iter().take(if unfolds { room } else { 0 });
            let mut rows: Vec<_> = shown.filter_map(|entry| self.node_row(entry)).collect();
            rows.sort_by_cached_key(|row| counted_order(row.name.as_str()));
            room -= rows.len();
            let spares = nodes.iter().filter(|entry| entry.condition == Condition::Spare).count();
            RackRow { name: rack.to_owned(), nodes: nodes.len(), spares, rows }
        });
        Page {
            index: self.state.applied,
            matched,
            counts: counts(&self.nodes),
            protected: None,
            rows: rows.collect(),
            next: None,
        }
    }
}

/// Searches nodes; those in trouble come first.
#[utoipa::path(get, operation_id = "search_nodes", path = "/v1/search/nodes", params(Search), responses((status = 200, body = Page<NodeRow>)))]
pub(in crate::api) async fn nodes(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    asked: Asked,
) -> Result<Json<Page<NodeRow>>, Problem> {
    let search = read(asked)?;
    let board = search.board(&state, &caller).await?;
    Ok(Json(board.page(&board.nodes, &search, Board::node_row)))
}

/// Searches instances; those in trouble come first.
#[utoipa::path(get, operation_id = "search_instances", path = "/v1/search/instances", params(Search), responses((status = 200, body = Page<InstanceRow>)))]
pub(in crate::api) async fn instances(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    asked: Asked,
) -> Result<Json<Page<InstanceRow>>, Problem> {
    let search = read(asked)?;
    let board = search.board(&state, &caller).await?;
    Ok(Json(Page {
        protected: Some(board.protected),
        ..board.page(&board.instances, &search, Board::instance_row)
    }))
}

/// Searches nodes and groups them by rack: at most 200 racks, with 150 nodes unfolded. It has no further pages.
#[utoipa::path(get, operation_id = "search_racks", path = "/v1/search/racks", params(Search), responses((status = 200, body = Page<RackRow>)))]
pub(in crate::api) async fn racks(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    asked: Asked,
) -> Result<Json<Page<RackRow>>, Problem> {
    let search = read(asked)?;
    let board = search.board(&state, &caller).await?;
    Ok(Json(board.racks(&search)))
}

/// Searches failovers, newest first.
#[utoipa::path(get, operation_id = "search_failovers", path = "/v1/search/failovers", params(Search), responses((status = 200, body = Page<FailoverRow>)))]
pub(in crate::api) async fn failovers(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    asked: Asked,
) -> Result<Json<Page<FailoverRow>>, Problem> {
    let search = read(asked)?;
    let after = search.after.as_deref().map(crate::api::read::parse::<policies::PlanId>).transpose()?;
    let matches = |plan: &&Plan| {
        let mut names = vec![plan.id.to_string()];
        names.extend(
            plan.nodes()
                .map(ToString::to_string)
                .chain(plan.decision.instance.iter().map(ToString::to_string)),
        );
        search.name.as_ref().is_none_or(|name| names.contains(name))
            && search.words().all(|word| names.iter().any(|name| name.contains(word)))
    };
    Ok(Json(facts(&state, &caller, |facts| {
        let hits: Vec<&Plan> = facts.state.plans.values().rev().filter(matches).collect();
        let mut left = hits.iter().filter(|plan| after.is_none_or(|after| plan.id < after));
        let shown: Vec<_> = left.by_ref().take(search.limit()).collect();
        Page {
            index: facts.state.applied,
            matched: hits.len(),
            counts: BTreeMap::new(),
            protected: None,
            next: left.next().and(shown.last()).map(|plan| plan.id.to_string()),
            rows: shown.iter().map(|plan| failover_row(facts.state, facts.view, plan)).collect(),
        }
    })))
}
