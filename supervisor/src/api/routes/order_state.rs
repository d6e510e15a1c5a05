//! `/v1/orders/INDEX`: the progress of the operator's or owner's order at a log index. `policies::query::order_status` determines the
//! status, and `ha_api::progress` words it.

use crate::api::ApiState;
use crate::api::http::request::{Call, parse};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::{event_for, facts};
use crate::api::views::facts::Facts;
use crate::api::views::owner::DETAILS_HIDDEN;
use crate::security::auth::{Caller, Scope};
use axum::Json;
use axum::extract::Path;
use ha_api::base::time;
use ha_api::progress::{self, OrderProgress, from_state};
use ha_api::types::{OrderStage, OrderState};
use ha_api::{ErrorCode, Problem};
use policies::query::order_status::Goal;
use policies::{ClusterState, Event, LogIndex, OrderStatus, OrderTracker, Wall};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(read), Reader, Own, Leader);
}

/// Maximum wait for the history, which is written separately from the log, usually within a millisecond.
const HISTORY_LAG_MAX: Duration = Duration::from_secs(1);

/// Words the order's status with the details from the state. Returns `None` if there are none, or if its node or instance is gone.
fn progress_of(facts: Facts<'_>, order: &OrderTracker, status: &OrderStatus) -> Option<OrderProgress> {
    let index = order.index();
    let (instance, node) = (|| facts.instance(order.instance()?), || facts.node(order.node()?));
    let plans = Vec::from_iter(order.failovers().iter().filter_map(|id| facts.failover(*id)));
    let is_lost = *status == OrderStatus::Lost;

    Some(match order.goal() {
        Goal::Immediate => return None,
        Goal::Move { .. } | Goal::Approve => progress::moving(status, &instance()?, &plans),
        Goal::Fence => progress::fence(status, &node()?, &plans),
        Goal::Stop => progress::stop_or_start("shutdown", status, &instance()?, &plans),
        Goal::Start(_) => progress::stop_or_start("start", status, &instance()?, &plans),
        Goal::Restart => progress::restart(status, &instance()?),

        // These orders have a record of their own in the state, which may outlast their events.
        Goal::Power if is_lost => from_state::manual_power(index, &node()?),
        Goal::Backup if is_lost => from_state::backup(index, &instance()?),
        Goal::Drill if is_lost => from_state::drill(index, &node()?),
        Goal::Power => progress::manual_power(index, status, &node()?),
        Goal::Backup => progress::backup(index, status, &instance()?),
        Goal::Drill => progress::drill(index, status, &node()?),

        Goal::Release => match status {
            // The state already tells of a new fence while that is under way, before an event ends the order.
            OrderStatus::Waiting | OrderStatus::Running => from_state::release(&node()?),
            OrderStatus::Done => OrderProgress::Done(vec![format!("{} is a spare", order.node()?)]),
            OrderStatus::Ended(_) | OrderStatus::Lost => return None,
        },
    })
}

/// A drain or a release has a part for each of the node's instances.
fn parts_of(state: &ClusterState, order: &OrderTracker) -> Vec<(OrderTracker, OrderStatus)> {
    let with_status = |part: OrderTracker| {
        let status = part.status(state);
        (part, status)
    };
    order.parts().map(with_status).collect()
}

fn state_of(facts: Facts<'_>, event: Event, parts: &[(OrderTracker, OrderStatus)]) -> OrderState {
    let progress = parts.iter().map(|(order, status)| {
        progress_of(facts, order, status).unwrap_or_else(|| OrderProgress::of(status))
    });
    let mut progress = OrderProgress::of_all(progress);

    let waiting = parts.iter().find(|(_, status)| *status == OrderStatus::Waiting);
    let is_waiting = waiting.is_some();
    if let Some((order, _)) = waiting
        && let OrderProgress::UnderWay(steps) = &mut progress
        && !steps.is_empty()
    {
        steps.extend(how_to_withdraw(facts, order));
    }

    let (stage, steps, trouble) = match progress {
        OrderProgress::UnderWay(steps) => (OrderStage::UnderWay, steps, None),
        OrderProgress::Done(steps) => (OrderStage::Done, steps, None),
        OrderProgress::Ended(steps, reason) => (OrderStage::NotDone, steps, Some(reason)),
    };
    OrderState { order: event, stage, steps, trouble, is_waiting }
}

fn how_to_withdraw(facts: Facts<'_>, order: &OrderTracker) -> Option<String> {
    let request = order.request()?;
    let until = facts.state.withdrawable(&request).ok()?.until;
    let expires = until.map(|at| format!("the order expires at {}; ", time::utc(at))).unwrap_or_default();
    Some(format!("{expires}to withdraw it: hactl order cancel {request} --reason TEXT"))
}

fn is_order_for(caller: &Caller, event: &Event) -> bool {
    event.by().is_some_and(|by| match &caller.scope {
        Scope::Cluster => true,
        Scope::Tenant { tenant, .. } => by.is_owner_in(tenant),
    })
}

async fn events_of(state: &ApiState, index: LogIndex) -> Result<Vec<Event>, Problem> {
    let history = state.store.history();
    let read =
        async || history.of_entry(index).await.map_err(|error| Problem::internal(policies::causes(&error)));
    let (mut live, events) = (history.subscribe(), read().await?);
    if !events.is_empty() || index > state.store.read(|committed| committed.applied) {
        return Ok(events);
    }
    let written = async { while live.recv().await.is_ok_and(|event| event.index < index) {} };
    // The result does not matter: the history is read again either way.
    drop(tokio::time::timeout(HISTORY_LAG_MAX, written).await);
    read().await
}

/// Returns the progress of an order, identified by the `index` in its response. A tenant sees the orders of its project.
#[utoipa::path(get, path = "/v1/orders/{index}", operation_id = "order", params(("index" = u64, Path)), responses((status = 200, body = OrderState), (status = 404, body = Problem)))]
async fn read(Call(state, caller): Call, Path(index): Path<String>) -> Result<Json<OrderState>, Problem> {
    let index = LogIndex(parse(&index)?);
    let events = events_of(&state, index).await?;
    let hint = "use the `index` in the answer to an order; `hactl events` shows what the history still has";
    let event = events.iter().find(|event| is_order_for(&caller, event));
    let event = event
        .and_then(|event| event_for(&caller, event.clone()))
        .ok_or_else(|| Problem::new(ErrorCode::NotThere, format!("there is no order {}", index.0), hint))?;
    let (mut live, until) = (state.store.history().subscribe(), Instant::now() + HISTORY_LAG_MAX);
    loop {
        let order = follow(&state, &caller, OrderTracker::new(index, &events), event.at).await?;
        let parts = state.store.read(|committed| parts_of(committed, &order));

        // The history may be a moment behind the state, so wait briefly for more events before reporting an order as lost.
        if parts.iter().all(|(_, status)| *status != OrderStatus::Lost)
            || Instant::now() >= until
            || timeout_at(until, live.recv()).await.is_err()
        {
            let mut found = facts(&state, &caller, |facts| state_of(facts, event, &parts)).await?;
            let texts = found.steps.iter_mut().chain(&mut found.trouble).chain([&mut found.order.text]);
            texts.for_each(|text| caller.shorten_names(text));
            return Ok(Json(found));
        }
    }
}

/// Feeds the tracker all events since the operator's order, given at `at`. Queries the history again after a node is renamed, because later
/// events use the new name.
async fn follow(
    state: &ApiState,
    caller: &Caller,
    mut order: OrderTracker,
    at: Wall,
) -> Result<OrderTracker, Problem> {
    let mut seen = order.index();
    loop {
        let (known, node) = (order.clone(), order.node().cloned());
        let later = state.store.history().after(seen, at, move |event| known.concerns(event)).await;
        let mut later = later.map_err(|error| Problem::internal(policies::causes(&error)))?;

        // The tracker gives the text of the event that ends an order as the reason.
        if caller.scope != Scope::Cluster {
            for event in &mut later {
                let shown = event_for(caller, event.clone());
                event.text = shown.map_or_else(|| DETAILS_HIDDEN.to_owned(), |it| it.text);
            }
        }

        let renames = |event: &&Event| {
            order.observe(event);
            order.node() != node.as_ref()
        };
        match later.iter().find(renames) {
            Some(event) => seen = event.index,
            None => return Ok(order),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{ClusterFixture, NOW, healthy, mid_failover, name};
    use policies::{
        Command, Confirmation, Level, Millis, Outcome, PlanId, Request, Step, UnknownReason, Waiting,
    };

    fn state(fixture: &ClusterFixture, index: LogIndex) -> OrderState {
        let own = Vec::from_iter(fixture.events.iter().filter(|event| event.index == index).cloned());
        let mut order = OrderTracker::new(index, &own);
        fixture.events.iter().for_each(|event| order.observe(event));
        let facts = Facts { state: &fixture.state, view: &fixture.view, now: NOW };
        state_of(facts, own[0].clone(), &parts_of(&fixture.state, &order))
    }

    fn at_level_3() -> ClusterFixture {
        let mut fixture = healthy();
        fixture.state.level = Level::SERVICES;
        fixture
    }

    #[test]
    fn a_waiting_order_says_why_and_how_it_is_withdrawn_and_then_that_it_has_expired() {
        let mut fixture = at_level_3();
        let order =
            fixture.apply(5, "admin", Command::Evacuate { instance: name("web"), reason: "fans".into() });
        fixture.view.instances.insert(name("web"), vec![Waiting::NoFittingSpare { missing: [].into() }]);
        let waits = state(&fixture, order);
        let withdraw = "the order expires at 2026-11-23T06:20:05Z; to withdraw it: hactl order cancel evacuate web --reason TEXT";
        assert!(waits.is_waiting);
        assert_eq!(waits.steps, ["web is waiting: no spare left", withdraw]);
        fixture.apply_step(3605, Step::ExpireOrder { request: Request::Evacuate(name("web")) });
        assert!(state(&fixture, order).trouble.unwrap().contains("could not begin within 1h"));
    }

    #[test]
    fn an_order_that_an_earlier_level_replaces_is_not_done() {
        let mut fixture = healthy();
        let first =
            fixture.apply(5, "admin", Command::Evacuate { instance: name("web"), reason: "fans".into() });
        let drain = Command::Drain {
            node: name("n1"),
            reason: "DIMMs".into(),
            shutdown: Millis(1000),
            ends_users: false,
        };
        let second = fixture.apply(6, "bob", drain);
        assert!(state(&fixture, first).trouble.unwrap().starts_with("bob requested a drain of n1"));
        assert_eq!(state(&fixture, second).stage, OrderStage::UnderWay);
    }

    #[test]
    fn a_shutdown_stays_done_when_the_instance_is_started_and_a_failed_start_says_why() {
        let mut fixture = at_level_3();
        let stop = fixture.apply(5, "admin", Command::Stop { instance: name("web"), reason: "idle".into() });
        assert_eq!(state(&fixture, stop).steps, ["shutdown of web: in progress"]);
        let off = Outcome::Done(Confirmation::OffTwice { already: false, took: Millis(1) });
        fixture.apply_step(6, Step::Resolve { token: stop, outcome: off });
        let start =
            fixture.apply(7, "admin", Command::Start { instance: name("web"), reason: "busy".into() });
        fixture.apply_step(
            8,
            Step::Resolve { token: start, outcome: Outcome::Unknown(UnknownReason::LeadershipEnded) },
        );
        assert_eq!(state(&fixture, stop).stage, OrderStage::Done);
        assert!(state(&fixture, start).trouble.unwrap().contains("the leader changed"));
    }

    #[test]
    fn an_order_that_was_taken_back_gets_no_credit_for_the_next_one() {
        let mut fixture = healthy();
        fixture.state.level = Level::PROOFS;
        let evacuate = || Command::Evacuate { instance: name("web"), reason: "fans".into() };
        let first = fixture.apply(5, "admin", evacuate());
        assert_eq!(state(&fixture, first).stage, OrderStage::UnderWay);
        fixture.apply(
            6,
            "admin",
            Command::Withdraw { request: Request::Evacuate(name("web")), reason: "oops".into() },
        );
        let second = fixture.apply(7, "admin", evacuate());
        let decision = mid_failover().state.plans[&PlanId(9)].decision.clone();
        fixture.apply_step(8, Step::Begin(Box::new(decision)));
        let (first, second) = (state(&fixture, first), state(&fixture, second));
        assert_eq!((first.stage, second.stage), (OrderStage::NotDone, OrderStage::UnderWay));
        assert!(
            first.trouble.unwrap().ends_with("oops") && second.steps[0].contains("web moves from n1 to n2")
        );
        assert_eq!(state(&fixture, LogIndex(2)).stage, OrderStage::Done, "arming needs no time");
    }

    #[test]
    fn a_drain_is_done_only_when_every_instance_has_moved() {
        let mut fixture = crate::fixture::shared();
        let (reason, shutdown) = ("DIMMs".into(), Millis::secs(60));
        let order = fixture.apply(
            59,
            "admin",
            Command::Drain { node: name("n1"), reason, shutdown, ends_users: false },
        );

        for (instance, stage) in [("mail", OrderStage::UnderWay), ("mqtt", OrderStage::Done)] {
            let stop = fixture.begin_move(60, instance, "n2");
            let plan = fixture.last_plan().id;
            let mut status = fixture.all_running("n1");
            status.retain_holdings(|it| it.instance.as_str() != instance);
            status.set_releases([stop]);
            fixture.report(61, "n1", status);

            fixture.apply_step(62, Step::Place { plan, tried: Millis(0) });
            let (node, epoch) = (name("n2"), fixture.last_plan().epoch);
            let action = policies::Action::StartService { node, instance: name(instance), epoch };
            fixture.apply_step(62, Step::Intend { plan, action });
            fixture.report(63, "n2", fixture.all_running("n2"));
            fixture.apply_step(63, Step::Finish { plan, seen: "units started".into() });

            let progress = state(&fixture, order);
            assert_eq!(progress.stage, stage, "{progress:?}");
            assert!(progress.steps.contains(&format!("{instance} runs on n2")), "{progress:?}");
        }
    }
}
