//! How far the order of a log entry has come. The history says what was ordered, and the state what became of it.

use super::answers::FailoverDetail;
use super::facts::Facts;
use super::progress::{self, Progress};
use super::read::{facts, parse};
use super::{ApiState, Code, Problem};
use crate::auth::{Caller, Reach};
use axum::extract::{Path, State};
use axum::{Extension, Json};
use policies::{Event, InstanceId, LogIndex, NodeId, Phase, Plan};
use serde::Serialize;
use std::str::FromStr;
use std::time::Duration;
use utoipa::ToSchema;

/// The history is written beside the log, usually within a millisecond.
const HISTORY_LAG_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Stage {
    UnderWay,
    Done,
    /// It was taken back, has failed, or is stuck.
    NotDone,
}

/// An order and its progress.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct OrderState {
    /// The event that recorded the order.
    #[schema(value_type = super::answers::EventSchema)]
    order: Event,
    stage: Stage,
    /// What has happened so far, and what it waits for.
    steps: Vec<String>,
    /// Why it is `not_done`.
    trouble: Option<String>,
}

fn value<T: FromStr>(event: &Event, key: &str) -> Option<T> {
    event.values.get(key)?.as_str()?.parse().ok()
}

/// Whether `event` is the end of `order`. What the state says after that is of later orders and failures.
fn ends(order: &Event, event: &Event) -> bool {
    let request = match order.code.as_str() {
        "evacuation_requested" | "restore_requested" => "evacuate",
        "move_requested" => "move",
        "drain_requested" => "drain",
        "fence_requested" => "fence",
        "released" => "release",
        "approved" => return event.index > order.index && event.code == "node_judged",
        _ => return false,
    };
    let is_cancelled = event.values.get("request").is_some_and(|it| it.get(request).is_some());
    event.index > order.index && (is_cancelled || request == "release" && event.code == "node_cleaned")
}

/// The first failover away from the node between the order and its end, and those that replaced it.
fn failovers(facts: Facts<'_>, order: &Event, node: &NodeId, end: Option<&Event>) -> Vec<FailoverDetail> {
    let after = |index: u64, node: &NodeId| {
        facts.state.plans.values().find(|plan| plan.id.0 > index && plan.decision.from == *node)
    };
    let first = after(order.index.0, node).filter(|plan| end.is_none_or(|end| plan.id.0 < end.index.0));
    let next = |plan: &&Plan| {
        after(plan.id.0, plan.decision.spare.as_ref().filter(|_| plan.phase == Phase::Replaced)?)
    };
    std::iter::successors(first, next).filter_map(|plan| facts.failover(plan.id)).collect()
}

/// `None` if what it was about is no longer on record.
fn progress_of(facts: Facts<'_>, order: &Event, end: Option<&Event>) -> Option<Progress> {
    let index = order.index;
    let node = order.about.iter().find_map(|it| it.strip_prefix("node/")?.parse::<NodeId>().ok());
    let name = value::<InstanceId>(order, "instance");
    let instance = || facts.instance(name.as_ref()?);
    let detail = || facts.node(node.as_ref()?);
    let plans = node.as_ref().map(|node| failovers(facts, order, node, end)).unwrap_or_default();
    Some(match (order.code.as_str(), end) {
        ("released", Some(end)) if end.code == "node_cleaned" => Progress::Done(vec![end.text.clone()]),
        (code, Some(end)) if plans.is_empty() || code == "released" => {
            Progress::Ended(vec![], end.text.clone())
        }
        ("evacuation_requested" | "restore_requested" | "move_requested" | "drain_requested", _)
            if name.is_some() =>
        {
            progress::evacuation(index, &instance()?, &plans)
        }
        ("approved", _) => progress::approval(index, detail().as_ref(), &instance()?, &plans),
        ("fence_requested", _) => progress::fence(index, &detail()?, &plans),
        ("released", _) => progress::release(&detail()?),
        ("step_begun", _) => progress::by_hand(index, &detail()?),
        ("backup_requested", _) => progress::backup(index, &instance()?),
        ("drill_requested", _) => progress::drill(index, &detail()?),
        // It took effect with its entry.
        _ => Progress::Done(vec![]),
    })
}

fn state_of(facts: Facts<'_>, order: Event, end: Option<&Event>) -> OrderState {
    let gone = || Progress::Ended(vec![], "it is no longer on record; see `hactl events`".to_owned());
    let (stage, steps, trouble) = match progress_of(facts, &order, end).unwrap_or_else(gone) {
        Progress::UnderWay(steps) => (Stage::UnderWay, steps, None),
        Progress::Done(steps) => (Stage::Done, steps, None),
        Progress::Ended(steps, why) => (Stage::NotDone, steps, Some(why)),
    };
    OrderState { order, stage, steps, trouble }
}

fn is_order_for(caller: &Caller, event: &Event) -> bool {
    value::<String>(event, "by").is_some_and(|by| match &caller.reach {
        Reach::Cluster => true,
        Reach::Tenant { tenant, .. } => by.starts_with(&format!("tenant/{tenant}/")),
    })
}

async fn events_of(state: &ApiState, index: LogIndex) -> Result<Vec<Event>, Problem> {
    let history = state.store.history();
    let read =
        async || history.of_entry(index).await.map_err(|error| Problem::broken(policies::causes(&error)));
    let (mut live, events) = (history.subscribe(), read().await?);
    if !events.is_empty() || index > state.store.read(|committed| committed.applied) {
        return Ok(events);
    }
    let written = async { while live.recv().await.is_ok_and(|event| event.index < index) {} };
    // Whether they came or not, the history itself tells.
    drop(tokio::time::timeout(HISTORY_LAG_MAX, written).await);
    read().await
}

/// Returns how far an order is, by the `index` in its answer. A tenant sees the orders of its project.
#[utoipa::path(get, path = "/v1/orders/{index}", operation_id = "order", params(("index" = u64, Path)), responses((status = 200, body = OrderState), (status = 404, body = Problem)))]
pub(super) async fn read(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(index): Path<String>,
) -> Result<Json<OrderState>, Problem> {
    let index = LogIndex(parse(&index)?);
    let order = events_of(&state, index).await?.into_iter().find(|event| is_order_for(&caller, event));
    let hint = "use the `index` in the answer to an order; `hactl events` shows what the history still has";
    let order =
        order.ok_or_else(|| Problem::new(Code::NotThere, format!("there is no order {}", index.0), hint))?;
    let about = order.about.iter().find(|it| it.starts_with("node/")).cloned();
    let query = raft_store::Query { since: Some(order.at), about, ..Default::default() };
    let asked = order.clone();
    let later = state.store.history().query_seen(query, move |event| ends(&asked, event)).await;
    let later = later.map_err(|error| Problem::broken(policies::causes(&error)))?;
    Ok(Json(facts(&state, &caller, |facts| state_of(facts, order, later.first()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::{NOW, Story, calm, mid_failover, name};
    use policies::{Command, Level, PlanId, Request};

    fn state(story: &Story, index: LogIndex) -> OrderState {
        let order = story.events.iter().find(|event| event.index == index).unwrap();
        let end = story.events.iter().find(|event| ends(order, event));
        state_of(Facts { state: &story.state, view: &story.view, now: NOW }, order.clone(), end)
    }

    #[test]
    fn an_order_that_was_taken_back_gets_no_credit_for_the_next_one() {
        let mut story = calm();
        story.state.level = Level::PROOFS;
        let evacuate = || Command::Evacuate { instance: name("web"), reason: "fans".into() };
        let first = story.then(5, "admin", evacuate());
        assert_eq!(state(&story, first).stage, Stage::UnderWay);
        story.then(
            6,
            "admin",
            Command::Withdraw { request: Request::Evacuate(name("web")), reason: "oops".into() },
        );
        let second = story.then(7, "admin", evacuate());
        let decision = mid_failover().state.plans[&PlanId(9)].decision.clone();
        story.leads(8, policies::Step::Begin(Box::new(decision)));
        let (first, second) = (state(&story, first), state(&story, second));
        assert_eq!((first.stage, second.stage), (Stage::NotDone, Stage::UnderWay));
        assert!(
            first.trouble.unwrap().ends_with("oops") && second.steps[0].contains("web moves from n1 to n2")
        );
        assert_eq!(state(&story, LogIndex(2)).stage, Stage::Done, "arming needs no time");
    }
}
