//! Requests about what a cloud has: read just now, and compared with what is described.
//!
//! Why it exists: an import is looked at before it is made, and what a cloud has become since then is to be seen. What it never
//! does: change anything. What is to be described goes through `apply`, as if a person had written it.

use super::read::parse;
use super::{ApiState, Code, Problem};
use crate::runtime::Question;
use crate::seal::hide_node;
use axum::Json;
use axum::extract::{Path, Query, State};
use policies::{
    ClusterState, Command, Difference, Differences, Documents, Drift, Field, Provider, ProviderId,
    ProviderKind, Remark, first_of,
};
use provisioning::inventory::{Census, SpareRule, survey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

pub(super) const ROUTE: &str = "/v1/providers/{name}/inventory";

/// How long the cloud may take, beyond the time that any request has. Its lists come page by page, and a busy Ironic takes seconds for each.
pub const INVENTORY_TIME_MAX: Duration = Duration::from_secs(60);

/// What is to be compared.
#[derive(Clone, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Asked {
    /// Which of the cloud's free nodes become spares: `none` (default), `available`, `resource-class=CLASS`, `trait=TRAIT`.
    spares: Option<String>,
}

/// A comparison of a cloud with the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderInventory {
    /// The cloud.
    #[schema(value_type = String)]
    pub provider: ProviderId,
    /// How many nodes it has.
    pub nodes: u64,
    /// Objects that differ.
    pub differences: Vec<DifferenceLine>,
    /// Cloud nodes that are neither in the inventory nor proposed for import, with the reason.
    pub left_out: Vec<RemarkLine>,
    /// What was not compared, or not understood.
    pub notes: Vec<RemarkLine>,
    /// Documents of the new objects, for `apply`.
    #[schema(value_type = Object)]
    pub additions: Documents,
    /// Documents of existing objects with the cloud's current values. Secrets are hidden, and `apply` keeps them.
    #[schema(value_type = Object)]
    pub changes: Documents,
    /// Why `apply` would refuse the additions as they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

impl ProviderInventory {
    /// How many objects that are described are other at the cloud, or gone.
    pub fn drifted(&self) -> usize {
        self.differences.iter().filter(|line| line.how != How::New).count()
    }
}

/// An object that differs between the cloud and the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DifferenceLine {
    /// `node/n1`, `instance/web`, ...
    pub object: String,
    /// How it differs.
    pub how: How,
    /// The keys that differ, for a changed object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldLine>,
}

/// How an object differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// Only in the cloud.
    New,
    /// In both, with different values.
    Changed,
    /// Only in the inventory.
    Gone,
}

/// A key that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldLine {
    /// The key, as in a document.
    pub key: String,
    /// The value in the inventory; empty if unset.
    pub ours: String,
    /// The value in the cloud; empty if unset.
    pub theirs: String,
}

/// A note about one or more objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemarkLine {
    /// The objects.
    pub about: String,
    /// The note.
    pub text: String,
}

/// Compares a cloud with the inventory.
#[utoipa::path(get, path = "/v1/providers/{name}/inventory", params(("name" = String, Path), Asked), responses((status = 200, body = ProviderInventory), (status = 400, body = Problem), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(super) async fn compare(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    Query(Asked { spares }): Query<Asked>,
) -> Result<Json<ProviderInventory>, Problem> {
    let name: ProviderId = parse(&name)?;
    let rule = spares.as_deref().unwrap_or("none").parse::<SpareRule>();
    let rule =
        rule.map_err(|error| Problem::bad_request(error.to_string(), "correct `spares` and try again"))?;
    let provider = state.store.read(|committed| committed.providers.get(&name).cloned());
    let provider =
        provider.ok_or_else(|| Problem::not_there(&format!("provider {name}"), "provider list"))?;
    if !matches!(provider.kind, ProviderKind::Openstack { .. }) {
        let why = format!("provider {name} is not of kind `openstack`");
        return Err(Problem::bad_request(why, "choose an `openstack` provider from `hactl provider list`"));
    }
    let census = census(&state, &name).await?;
    // A copy, for the state's lock must not be held as long as this takes.
    let committed = state.store.read(Clone::clone);
    let found = tokio::task::spawn_blocking(move || answer(&provider, &rule, &census, &committed)).await;
    found
        .map(Json)
        .map_err(|error| Problem::broken(format!("cannot compare the cloud with the inventory: {error}")))
}

async fn census(state: &ApiState, name: &ProviderId) -> Result<Census, Problem> {
    let deadline = Instant::now() + INVENTORY_TIME_MAX;
    let census = state.answer(|answer| Question::Census(name.clone(), deadline, answer)).await?;
    census.map_err(|why| {
        let hint = "nothing was changed; docs/openstack.md lists the required permissions";
        Problem::new(Code::Rejected, format!("cannot read the inventory of {name}: {why}"), hint)
    })
}

fn answer(provider: &Provider, rule: &SpareRule, census: &Census, state: &ClusterState) -> ProviderInventory {
    let found = Differences::between(&survey(provider, rule, census), state);
    let refused = refusal(state, &found.additions);
    let Differences { lines, additions, mut changes, left_out, notes } = found;
    changes.nodes.iter_mut().for_each(hide_node);
    ProviderInventory {
        provider: provider.name.clone(),
        nodes: census.everything.nodes.len() as u64,
        differences: lines.into_iter().map(DifferenceLine::from).collect(),
        left_out: gathered(left_out),
        notes: gathered(notes),
        additions,
        changes,
        refused,
    }
}

/// Tries the additions on a copy of the state: two nodes with one initiator, say, are only seen together.
fn refusal(state: &ClusterState, additions: &Documents) -> Option<String> {
    let command = Command::Describe(Box::new(additions.clone()));
    super::documents::rejection(state.clone(), command).map(|why| why.to_string())
}

/// Objects that a remark names before it counts the rest.
const NAMED_MAX: usize = 5;

/// One line for each text, whatever the number of objects that it is about.
fn gathered(remarks: Vec<Remark>) -> Vec<RemarkLine> {
    let mut about: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for remark in remarks {
        about.entry(remark.text).or_default().push(remark.about);
    }
    let line = |(text, about): (String, Vec<String>)| RemarkLine {
        about: first_of(about, NAMED_MAX).join(", "),
        text,
    };
    about.into_iter().map(line).collect()
}

impl From<Difference> for DifferenceLine {
    fn from(Difference { object, drift }: Difference) -> DifferenceLine {
        let (how, fields) = match drift {
            Drift::New => (How::New, vec![]),
            Drift::Changed(fields) => (How::Changed, fields),
            Drift::Gone => (How::Gone, vec![]),
        };
        let line = |Field { key, ours, theirs }: Field| FieldLine { key: key.to_owned(), ours, theirs };
        DifferenceLine { object, how, fields: fields.into_iter().map(line).collect() }
    }
}
