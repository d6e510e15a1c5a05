//! Arms and disarms the cluster. After a restore or recovery, compares its records with the servers and lets an operator correct them.

use crate::api::ApiState;
use crate::api::http::commit::{OrderContext, propose};
use crate::api::http::force::ForceQuery;
use crate::api::http::request::{JsonBody, parse, require_future, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::api::views::facts::Facts;
use crate::security::auth::Caller;
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use ha_api::types::{
    AdoptRequest, AttentionItem, Committed, ExpiringRequest, ReasonRequest, VerifyResponse, state_word,
};
use ha_api::{ErrorCode, Problem};
use policies::{Check, Command, Epoch, Finding, Holding, NodeId, NodeRecord, NodeState, Power, first_of};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(arm), Operator, Closed, Leader);
    table.add(routes!(disarm), Operator, Closed, Leader);
    table.add(routes!(compare), Reader, Closed, Leader);
    table.add(routes!(adopt), Operator, Closed, Leader);
}

/// Maximum number of differences listed in a refusal or an event.
const NAMED_MAX: usize = 5;

fn reported_epoch(facts: Facts<'_>, node: &NodeId) -> Option<Epoch> {
    facts.view.nodes.get(node)?.heartbeat_epoch()
}

/// Returns how a node differs from its record, and the next step.
fn node_difference(facts: Facts<'_>, record: &NodeRecord) -> Option<(String, String)> {
    let name = &record.node.name;
    let (reported, power) =
        (reported_epoch(facts, name), facts.view.nodes.get(name).and_then(|it| it.power?.0));
    let is_watched = record.node.agent_key.is_some() || !record.node.probe.is_empty();
    let powered = match power {
        Some(Power::On) => "power is on",
        Some(Power::Off) => "power is off",
        None => "power is unknown",
    };
    if let NodeState::Active { instance } = &record.state {
        let epoch = facts.state.instances.get(instance)?.epoch;
        let found = match reported {
            Some(Epoch::STANDBY) => "it waits as a hot spare".to_owned(),
            Some(seen) if seen == Epoch(0) || seen == epoch => return None,
            Some(seen) => format!("its agent reports epoch {seen}, not {epoch}"),
            None if !is_watched && power == Some(Power::On) => return None,
            None => format!("it sends no heartbeat and its {powered}"),
        };
        let next = format!(
            "if {instance} runs elsewhere: hactl instance adopt {instance} --node NODE --reason TEXT"
        );
        return Some((format!("should run {instance}, but {found}"), next));
    }
    let is_warm = record.holder.is_some() && !record.has_silent_holder();
    if let Some(Holding { instance, epoch, .. }) = record.holding().filter(|_| reported.is_some()) {
        let next = format!("hactl instance adopt {instance} --node {name} --reason TEXT");
        let state = state_word(&record.state);
        return Some((format!("is recorded as {state}, but it holds {instance} in epoch {epoch}"), next));
    }
    let found = match (reported, power) {
        (Some(Epoch(0)), _) if is_warm => return None,
        (Some(Epoch::STANDBY), _) | (None, Some(Power::Off)) => return None,
        (None, None) if record.node.fencing.is_empty() => return None,
        (Some(Epoch(0)), _) => "it is running".to_owned(),
        (Some(epoch), _) => format!("it runs an instance in epoch {epoch}"),
        (None, Some(Power::On) | None) => format!("its {powered}"),
    };
    let next = format!(
        "log in and look; if it runs an instance: hactl instance adopt NAME --node {name} --reason TEXT"
    );
    Some((format!("is recorded as {}, but {found}", state_word(&record.state)), next))
}

fn differences(facts: Facts<'_>) -> Vec<AttentionItem> {
    let line = |about, (what, next)| AttentionItem { about, what, next: Some(next) };
    let plans = facts.state.running().map(|plan| {
        let what = format!("is in phase {} and continues when the cluster is armed", plan.phase);
        line(format!("failover/{}", plan.id), (what, format!("hactl failover show {}", plan.id)))
    });
    let nodes = facts.state.nodes.iter();
    let nodes =
        nodes.filter_map(|(name, it)| Some(line(format!("node/{name}"), node_difference(facts, it)?)));
    let volumes = facts.view.troubles().filter_map(|checked| {
        let (Check::Volume(volume), Finding::Absent(_) | Finding::Faulty(_)) =
            (&*checked.check, &checked.finding)
        else {
            return None;
        };
        let next = "check at the storage which server has it".to_owned();
        Some(line(format!("volume/{}", volume.volume), (checked.finding.to_string(), next)))
    });
    plans.chain(nodes).chain(volumes).collect()
}

/// Refuses to arm if the servers contradict the unverified state. With `force`, logs the accepted differences instead.
async fn before_arming(
    state: &ApiState,
    caller: &Caller,
    ForceQuery { force }: ForceQuery,
) -> Result<(), Problem> {
    // Other changes need only the lease, but the lease does not show that this member has applied its whole log.
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let found = facts(state, caller, |facts| facts.state.unverified().map(|_| differences(facts)));
    let found = found.unwrap_or_default().into_iter().map(|it| format!("{} {}", it.about, it.what));
    let found = first_of(found, NAMED_MAX).join("; ");
    if found.is_empty() {
        return Ok(());
    }
    if !force {
        let error =
            format!("refused: the cluster's records may be out of date, and the servers differ: {found}");
        let hint = "nothing was changed; see `hactl verify`. If no instance runs anywhere but on its recorded node, add --force";
        return Err(Problem::new(ErrorCode::Rejected, error, hint));
    }
    propose(state, caller, Command::Note { text: format!("accepted these differences: {found}") })
        .await
        .map(drop)
}

/// Compares the cluster's records with the servers.
#[utoipa::path(get, path = "/v1/verify", operation_id = "verify", responses((status = 200, body = VerifyResponse)))]
async fn compare(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Json<VerifyResponse> {
    Json(facts(&state, &caller, |facts| VerifyResponse {
        unverified: facts.state.unverified().map(|order| order.reason.clone()),
        differences: differences(facts),
    }))
}

/// Records that an instance runs on another node, after a restore or recovery. Touches no server.
#[utoipa::path(post, path = "/v1/instances/{name}/adopt", params(("name" = String, Path)), request_body = AdoptRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn adopt(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(AdoptRequest { node, reason }): JsonBody<AdoptRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, node, reason) = (parse(&name)?, parse(&node)?, validate_reason(&reason)?);
    let epoch = facts(&state, &caller, |facts| reported_epoch(facts, &node));
    if epoch == Some(Epoch::STANDBY) {
        let error = format!("{node} waits as a hot spare and runs no instance; nothing was changed");
        return Err(Problem::new(ErrorCode::Rejected, error, "see `hactl verify`"));
    }
    propose(&state, &caller, Command::Adopt { instance, node, epoch: epoch.unwrap_or_default(), reason })
        .await
}

/// Turns automatic failover on. After a restore or recovery it is refused while `/v1/verify` finds differences, unless forced.
#[utoipa::path(post, path = "/v1/arm", params(ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn arm(Query(force): Query<ForceQuery>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    before_arming(&order.state, &order.caller, force).await?;
    order.propose(|reason| Command::Arm { reason }).await
}

/// Turns automatic failover off; monitoring continues.
#[utoipa::path(post, path = "/v1/disarm", request_body = ExpiringRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn disarm(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    JsonBody(ExpiringRequest { reason, until }): JsonBody<ExpiringRequest>,
) -> Result<Json<Committed>, Problem> {
    let (reason, until) = (validate_reason(&reason)?, until.map(require_future).transpose()?);
    propose(&state, &caller, Command::Disarm { reason, until }).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{healthy, name};
    use policies::{Millis, NodeView, Observation, View, Wall};

    #[test]
    fn only_what_agrees_with_the_records_passes() {
        let fixture = healthy();
        let found = |is_active: bool, epoch: Option<Epoch>, power: Option<Power>| {
            let (mut view, mut record) = (View::default(), fixture.state.nodes[&name("n1")].clone());
            if !is_active {
                record.state = NodeState::Spare;
            }
            let alive = |epoch| {
                (policies::MemberId(1), Observation::Alive { epoch, write_stale: None, few_paths: None })
            };
            let observations = epoch.map(alive).into_iter().collect();
            view.nodes.insert(
                name("n1"),
                NodeView { observations, power: Some((power, Millis(0))), ..NodeView::default() },
            );
            let facts = Facts { state: &fixture.state, view: &view, now: Wall(0) };
            node_difference(facts, &record).map(|(what, _)| what.split(", but ").last().unwrap().to_owned())
        };
        let (on, off) = (Some(Power::On), Some(Power::Off));
        for (is_active, epoch, power, expected) in [
            (true, Some(Epoch(1)), on, None),
            (true, Some(Epoch(0)), None, None),
            (true, Some(Epoch(3)), on, Some("its agent reports epoch e3, not e1")),
            (true, Some(Epoch::STANDBY), on, Some("it waits as a hot spare")),
            (true, None, off, Some("it sends no heartbeat and its power is off")),
            (false, None, off, None),
            (false, Some(Epoch::STANDBY), on, None),
            (false, Some(Epoch(2)), off, Some("it runs an instance in epoch e2")),
            (false, None, on, Some("its power is on")),
            (false, None, None, Some("its power is unknown")),
        ] {
            assert_eq!(found(is_active, epoch, power).as_deref(), expected);
        }
    }

    #[test]
    fn a_warm_spare_passes_while_its_holder_reports_that_it_has_nothing() {
        let (fixture, mut view) = (healthy(), View::default());
        let alive = Observation::Alive { epoch: Epoch(0), write_stale: None, few_paths: None };
        view.nodes.insert(
            name("n1"),
            NodeView { observations: [(policies::MemberId(1), alive)].into(), ..NodeView::default() },
        );
        for is_silent in [false, true] {
            let holder = policies::HolderRecord {
                status: Default::default(),
                since: Wall(0),
                is_silent,
                in_maintenance: false,
            };
            let record = NodeRecord {
                state: NodeState::Spare,
                holder: Some(Box::new(holder)),
                ..fixture.state.nodes[&name("n1")].clone()
            };
            let facts = Facts { state: &fixture.state, view: &view, now: Wall(0) };
            assert_eq!(node_difference(facts, &record).is_some(), is_silent);
        }
    }
}
