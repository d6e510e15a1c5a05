//! Reads a cloud's current inventory and compares it with the cluster's.
//!
//! Operators use it to preview an import and to detect later drift. It changes nothing: the resulting documents go through `apply` like
//! any others.

use crate::api::routes::read::parse;
use crate::api::{ApiState, ErrorCode, Problem};
use crate::runtime::RuntimeQuery;
use crate::security::seal::hide_node;
use axum::Json;
use axum::extract::{Path, Query, State};
use policies::{
    ClusterState, Command, Differences, Documents, Drift, FieldDrift, ObjectDrift, Provider, ProviderId,
    ProviderKind, Remark, first_of,
};
use provisioning::inventory::{CloudInventory, SpareRule, survey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

pub(crate) const ROUTE: &str = "/v1/providers/{name}/inventory";

/// Time allowed for the cloud, in addition to the normal request timeout. Its lists are paginated, and a busy Ironic takes seconds per
/// page.
pub const INVENTORY_TIME_MAX: Duration = Duration::from_secs(60);

/// Options for the comparison.
#[derive(Clone, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct InventoryQuery {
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
    /// Counts the objects in the inventory that have changed or disappeared in the cloud.
    pub fn drifted(&self) -> usize {
        self.differences.iter().filter(|line| line.how != DifferenceKind::New).count()
    }
}

/// An object that differs between the cloud and the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DifferenceLine {
    /// `node/n1`, `instance/web`, ...
    pub object: String,
    /// How it differs.
    pub how: DifferenceKind,
    /// The keys that differ, for a changed object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldLine>,
}

/// How an object differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = How)]
pub enum DifferenceKind {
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
#[utoipa::path(get, path = "/v1/providers/{name}/inventory", params(("name" = String, Path), InventoryQuery), responses((status = 200, body = ProviderInventory), (status = 400, body = Problem), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(crate) async fn compare(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    Query(InventoryQuery { spares }): Query<InventoryQuery>,
) -> Result<Json<ProviderInventory>, Problem> {
    let name: ProviderId = parse(&name)?;
    let rule = spares.as_deref().unwrap_or("none").parse::<SpareRule>();
    let rule =
        rule.map_err(|error| Problem::bad_request(error.to_string(), "correct `spares` and try again"))?;
    let provider = state.store.read(|committed| committed.providers.get(&name).cloned());
    let provider =
        provider.ok_or_else(|| Problem::not_found(&format!("provider {name}"), "provider list"))?;
    if !matches!(provider.kind, ProviderKind::Openstack { .. }) {
        let message = format!("provider {name} is not of kind `openstack`");
        return Err(Problem::bad_request(
            message,
            "choose an `openstack` provider from `hactl provider list`",
        ));
    }
    let cloud_inventory = read_cloud_inventory(&state, &name).await?;
    // Work on a copy, so that the state lock is not held during the computation.
    let committed = state.store.read(Clone::clone);
    let found =
        tokio::task::spawn_blocking(move || build_response(&provider, &rule, &cloud_inventory, &committed))
            .await;
    found
        .map(Json)
        .map_err(|error| Problem::internal(format!("cannot compare the cloud with the inventory: {error}")))
}

async fn read_cloud_inventory(state: &ApiState, name: &ProviderId) -> Result<CloudInventory, Problem> {
    let deadline = Instant::now() + INVENTORY_TIME_MAX;
    let cloud_inventory =
        state.query_runtime(|reply| RuntimeQuery::CloudInventory(name.clone(), deadline, reply)).await?;
    cloud_inventory.map_err(|message| {
        let hint = "nothing was changed; docs/openstack.md lists the required permissions";
        Problem::new(ErrorCode::Rejected, format!("cannot read the inventory of {name}: {message}"), hint)
    })
}

fn build_response(
    provider: &Provider,
    rule: &SpareRule,
    cloud_inventory: &CloudInventory,
    state: &ClusterState,
) -> ProviderInventory {
    let found = Differences::between(&survey(provider, rule, cloud_inventory), state);
    let refused = refusal(state, &found.additions);
    let Differences { lines, additions, mut changes, left_out, notes } = found;
    changes.nodes.iter_mut().for_each(hide_node);
    ProviderInventory {
        provider: provider.name.clone(),
        nodes: cloud_inventory.everything.nodes.len() as u64,
        differences: lines.into_iter().map(DifferenceLine::from).collect(),
        left_out: group_remarks(left_out),
        notes: group_remarks(notes),
        additions,
        changes,
        refused,
    }
}

/// Applies the additions to a copy of the state, to find conflicts between objects, such as two nodes with the same initiator.
fn refusal(state: &ClusterState, additions: &Documents) -> Option<String> {
    let command = Command::ApplyInventory(Box::new(additions.clone()));
    super::documents::rejection(state.clone(), command).map(|message| message.to_string())
}

/// Maximum number of objects listed in a remark; the rest are counted.
const NAMED_MAX: usize = 5;

/// Merges remarks with the same text into one line.
fn group_remarks(remarks: Vec<Remark>) -> Vec<RemarkLine> {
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

impl From<ObjectDrift> for DifferenceLine {
    fn from(ObjectDrift { object, drift }: ObjectDrift) -> DifferenceLine {
        let (how, fields) = match drift {
            Drift::New => (DifferenceKind::New, vec![]),
            Drift::Changed(fields) => (DifferenceKind::Changed, fields),
            Drift::Gone => (DifferenceKind::Gone, vec![]),
        };
        let line =
            |FieldDrift { key, ours, theirs }: FieldDrift| FieldLine { key: key.to_owned(), ours, theirs };
        DifferenceLine { object, how, fields: fields.into_iter().map(line).collect() }
    }
}
