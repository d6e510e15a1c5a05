//! Lists and cancels operators' and owners' orders that have not begun.

use crate::api::http::commit::OrderContext;
use crate::api::http::request::{Call, parse};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::api::views::facts::Facts;
use crate::security::auth::Scope;
use axum::Json;
use axum::extract::Path;
use ha_api::Problem;
use ha_api::types::{Committed, OrderLine, ReasonRequest};
use policies::{Command, InstanceRecord, Order, Phase, Request};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Own, Leader);
    table.add(routes!(cancel), Operator, Own, Leader);
}

fn lines(facts: Facts<'_>) -> Vec<OrderLine> {
    let line = |(request, order): (Request, &Order)| {
        let moved = moved_by(facts, &request, order);
        let reasons = match &request {
            Request::Fence(node) | Request::Release(node) if moved.is_empty() => {
                facts.view.nodes.get(node).map(|it| it.waiting.clone()).unwrap_or_default()
            }
            _ => moved
                .iter()
                .filter_map(|it| facts.view.instances.get(&it.instance.name))
                .flatten()
                .cloned()
                .collect(),
        };
        let mut waiting = facts.format_reasons(&reasons, None);
        waiting.dedup();

        let (kind, name) = request.verb_and_object();
        OrderLine {
            kind: kind.to_owned(),
            name: name.to_owned(),
            by: order.by.to_string(),
            reason: order.reason.clone(),
            at: order.at,
            until: order.until,
            instance: moved.first().map(|it| it.instance.name.clone()),
            instances: moved.iter().map(|it| it.instance.name.clone()).collect(),
            restore: moved.first().and_then(|it| it.evacuate.as_ref()?.restore),
            waiting,
        }
    };
    facts.state.pending().into_iter().map(line).collect()
}

/// The instances that a waiting order has yet to move.
fn moved_by<'a>(facts: Facts<'a>, request: &Request, order: &Order) -> Vec<&'a InstanceRecord> {
    let is_waiting = |record: &&InstanceRecord| {
        let plan = facts.state.plan_of_instance(&record.instance.name);
        let is_ordered = record.evacuate.as_ref().is_some_and(|it| it.order == *order);
        is_ordered && plan.is_none_or(|it| it.phase == Phase::Reserved)
    };
    match request {
        Request::Evacuate(name) | Request::Move(name) => Vec::from_iter(facts.state.instances.get(name)),
        Request::Drain(node) | Request::Release(node) => {
            facts.state.residents(node).filter(is_waiting).collect()
        }
        Request::Fence(_) => vec![],
    }
}

/// Lists the orders that have not begun, oldest first. A tenant sees those that move its instances.
#[utoipa::path(get, path = "/v1/orders", operation_id = "orders", responses((status = 200, body = Vec<OrderLine>)))]
async fn list(Call(state, caller): Call) -> Result<Json<Vec<OrderLine>>, Problem> {
    let mut lines = facts(&state, &caller, lines).await?;
    lines.retain(|line| line.instance.is_some() || caller.scope == Scope::Cluster);
    Ok(Json(lines))
}

/// Cancels an order that has not begun. A tenant cannot cancel an operator's order.
#[utoipa::path(post, path = "/v1/orders/{kind}/{name}/cancel", operation_id = "cancel_order", params(("kind" = String, Path), ("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn cancel(
    Path((kind, name)): Path<(String, String)>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let request = match kind.as_str() {
        "evacuate" => Request::Evacuate(parse(&name)?),
        "move" => Request::Move(parse(&name)?),
        "drain" => Request::Drain(parse(&name)?),
        "fence" => Request::Fence(parse(&name)?),
        "release" => Request::Release(parse(&name)?),
        _ => {
            let error = format!("{kind:?} is not a kind of order");
            return Err(Problem::bad_request(error, "use evacuate, move, drain, fence or release"));
        }
    };
    order.propose(|reason| Command::Withdraw { request, reason }).await
}
