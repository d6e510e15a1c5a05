//! Lets an owner or operator shut down an instance, start it, or send it an NMI.
//!
//! `policies::query::instance_power` chooses the commands for each action.

use crate::api::ApiState;
use crate::api::http::commit::commit;
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::{self, facts};
use crate::api::routes::nodes::fence_check::require_own_bmc;
use crate::base::clock;
use crate::security::auth::{Caller, Scope};
use axum::Json;
use axum::extract::Path;
use ha_api::types::{Committed, InstancePower, InstancePowerOrder, ReasonRequest};
use ha_api::{ErrorCode, Problem};
use policies::query::instance_power::{self, InstanceAction, PowerOrder};
use policies::{Action, ClusterState, Command, InstanceId, LogIndex, NodeId, NodeOperation, Wall};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(power_orders), Reader, Own, Leader);
    table.add(routes!(shut_down_instance), Operator, Own, Leader);
    table.add(routes!(start_instance), Operator, Own, Leader);
    table.add(routes!(interrupt_instance), Operator, Own, Leader);
}

/// Returns the instance's node and the commands that perform `action`, or the reason for refusing it.
fn commands(
    state: &ClusterState,
    caller: &Caller,
    (name, action, reason): (&InstanceId, InstanceAction, &str),
    now: Wall,
) -> Result<(NodeId, Vec<Command>), Problem> {
    let instance = tenant::instance(state, caller, name)?;
    let node = &instance.node;
    let record =
        state.nodes.get(node).ok_or_else(|| Problem::not_found(&format!("node {node}"), "node list"))?;
    let order = PowerOrder { action, reason, by_owner: caller.scope != Scope::Cluster };
    let commands = instance_power::commands(state, instance, record, order, now).map_err(|refusal| {
        Problem::new(
            ErrorCode::Rejected,
            format!("{name} {refusal}; nothing was changed"),
            refusal.next_step(),
        )
    })?;
    Ok((node.clone(), commands))
}

/// Commits the commands. The response has the index of the power command and the events of all entries.
async fn order(
    state: &ApiState,
    caller: &Caller,
    name: &str,
    action: InstanceAction,
    reason: &str,
) -> CommitResult {
    let (name, reason) = (parse(name)?, validate_reason(reason)?);
    let _guard = state.cache.owner_order_lock.lock().await;
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let view = state.view().await?;
    let (node, commands) =
        state.store.read(|it| commands(it, caller, (&name, action, &reason), clock::wall()))?;
    // Skip the BMC check for stopping a service: the node's holder process does that without the BMC.
    let is_held = state.store.read(|it| it.instances.get(&name).is_some_and(|it| it.instance.is_held()));
    let bmc =
        if is_held && action == InstanceAction::ShutDown { Ok(()) } else { require_own_bmc(&view, &node) };
    bmc.map_err(|problem| match caller.scope {
        Scope::Cluster => problem,
        Scope::Tenant { .. } => Problem::new(
            ErrorCode::Rejected,
            format!("the BMC of {node} is misconfigured"),
            "tell an operator",
        ),
    })?;
    let mut all = Committed { index: LogIndex(0), events: vec![], warnings: vec![] };
    for command in commands {
        let is_power = !matches!(command, Command::Pause { .. });
        let Json(Committed { index, events, .. }) = match commit(state, caller, command).await {
            Err(problem) if !all.events.is_empty() => {
                let error =
                    format!("only half done: {node} stays in maintenance, so {name} is not protected");
                let hint = format!("start {name} to end that. The cause: {}", problem.error);
                return Err(Problem::new(ErrorCode::OutcomeUnknown, error, hint));
            }
            result => result?,
        };
        all.index = if is_power { index } else { all.index };
        all.events.extend(events);
    }
    Ok(Json(all))
}

type CommitResult = Result<Json<Committed>, Problem>;

/// Runs the caller's order in a separate task, so that a disconnect cannot stop it between its two log entries.
async fn execute(
    state: ApiState,
    caller: Caller,
    name: String,
    action: InstanceAction,
    reason: String,
) -> CommitResult {
    let task = tokio::spawn(async move { order(&state, &caller, &name, action, &reason).await });
    task.await.map_err(|error| Problem::internal(format!("the order was interrupted: {error}")))?
}

/// Shuts an instance's operating system down (ACPI), or has the node's holder process stop the instance's service. The instance stays
/// stopped and does not fail over until it is started.
#[utoipa::path(post, path = "/v1/instances/{name}/shutdown", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn shut_down_instance(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(ReasonRequest { reason }): JsonBody<ReasonRequest>,
) -> CommitResult {
    execute(state, caller, name, InstanceAction::ShutDown, reason).await
}

/// Starts an instance that was shut down. It is protected again once it is up, or after its policy's `takeover.start_deadline`.
#[utoipa::path(post, path = "/v1/instances/{name}/start", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn start_instance(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(ReasonRequest { reason }): JsonBody<ReasonRequest>,
) -> CommitResult {
    execute(state, caller, name, InstanceAction::Start, reason).await
}

/// Sends an NMI to crash an instance's kernel and get a dump.
#[utoipa::path(post, path = "/v1/instances/{name}/nmi", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn interrupt_instance(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(ReasonRequest { reason }): JsonBody<ReasonRequest>,
) -> CommitResult {
    execute(state, caller, name, InstanceAction::Interrupt, reason).await
}

fn power_order(NodeOperation { order, intent }: &NodeOperation) -> Option<InstancePowerOrder> {
    let what = match intent.action {
        Action::ShutDown { .. } => "shutdown",
        Action::PowerOn { .. } => "start",
        Action::Interrupt { .. } => "nmi",
        Action::PowerOff { .. } => "power-off",
        _ => return None,
    };
    let (done, trouble) = (intent.is_done(), intent.trouble());
    Some(InstancePowerOrder {
        index: intent.token,
        what: what.to_owned(),
        order: order.clone(),
        done,
        trouble,
    })
}

/// Lists the power commands for an instance and how they ended.
#[utoipa::path(get, path = "/v1/instances/{name}/power", params(("name" = String, Path)), responses((status = 200, body = InstancePower), (status = 404, body = Problem)))]
async fn power_orders(
    Call(state, caller): Call,
    Path(name): Path<String>,
) -> Result<Json<InstancePower>, Problem> {
    let name = parse(&name)?;
    facts(&state, &caller, |facts| {
        let node = facts.state.nodes.get(&tenant::instance(facts.state, &caller, &name)?.node);
        let operations = node.iter().flat_map(|node| node.operations.iter().rev());
        Ok(Json(InstancePower {
            paused: facts.state.pause_of(tenant::instance(facts.state, &caller, &name)?).cloned(),
            console: node.is_some_and(|node| node.node.has_console()),
            orders: operations.filter_map(power_order).collect(),
        }))
    })
    .await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::views::owner::part;
    use crate::fixture::{BEGIN, ClusterFixture, healthy, name};
    use crate::security::auth::Role;
    use policies::{Confirmation, Level, Millis, Outcome, Pause, Step};
    use std::sync::Arc;

    fn owner(tenant: &str) -> Caller {
        let scope = Scope::Tenant { tenant: name(tenant), until: tokio::time::Instant::now() };
        Caller { name: format!("tenant/{tenant}/ann"), role: Role::Operator, scope }
    }

    fn of_shop(mut fixture: ClusterFixture) -> ClusterFixture {
        fixture.state.level = Level::PROOFS;
        let web = fixture.state.instances.get_mut(&name("web")).unwrap();
        Arc::make_mut(&mut web.instance).tenant = Some(name("shop"));
        fixture
    }

    fn request(
        fixture: &ClusterFixture,
        by: &str,
        action: InstanceAction,
        seconds: u64,
    ) -> Result<Vec<Command>, String> {
        let requested =
            commands(&fixture.state, &owner(by), (&name("web"), action, "why"), Wall(BEGIN + seconds * 1000));
        requested.map(|(_, commands)| commands).map_err(|problem| problem.error)
    }

    fn commit_action(fixture: &mut ClusterFixture, action: InstanceAction) {
        for command in request(fixture, "shop", action, 10).unwrap() {
            let is_power = matches!(command, Command::ManualPower { .. });
            let token = fixture.apply(10, "tenant/shop/ann", command);
            if is_power {
                let off = Confirmation::OffTwice { already: false, took: Millis(1) };
                let outcome =
                    Outcome::Done(if action == InstanceAction::Start { Confirmation::On } else { off });
                fixture.apply_step(10, Step::Resolve { token, outcome });
            }
        }
    }

    #[test]
    fn an_owner_moves_an_instance_that_was_shut_down_only_once_it_is_up_again() {
        let mut fixture = of_shop(healthy());
        commit_action(&mut fixture, InstanceAction::ShutDown);
        let evacuate = Command::Evacuate { instance: name("web"), reason: "why".into() };
        assert_eq!(
            tenant::may_order(&fixture.state, &owner("shop"), &evacuate).unwrap_err().code,
            ErrorCode::Rejected
        );
        commit_action(&mut fixture, InstanceAction::Start);
        fixture.apply_step(20, Step::Started { node: name("n1"), instance: None });
        assert!(tenant::may_order(&fixture.state, &owner("shop"), &evacuate).is_ok());
    }

    #[test]
    fn from_level_3_the_core_admits_a_stop_and_keeps_it_with_the_instance() {
        let mut fixture = of_shop(healthy());
        fixture.state.level = Level::SERVICES;
        let [stop] = &request(&fixture, "shop", InstanceAction::ShutDown, 10).unwrap()[..] else {
            panic!("one entry")
        };
        fixture.apply(10, "tenant/shop/ann", stop.clone());
        let own = part(&fixture.state, &fixture.view, &name("shop")).0;
        assert!(own.is_stopped(&own.instances[&name::<InstanceId>("web")]));
        assert_eq!(own.nodes[&name::<NodeId>("n1")].maintenance, None);
        assert_eq!(
            request(&fixture, "bank", InstanceAction::Start, 10).unwrap_err(),
            "there is no instance web"
        );
    }

    #[test]
    fn an_owner_s_orders_are_limited_and_not_shown_to_the_next_owner() {
        let mut fixture = of_shop(healthy());
        [InstanceAction::ShutDown, InstanceAction::Start]
            .repeat(3)
            .into_iter()
            .for_each(|action| commit_action(&mut fixture, action));
        assert!(
            request(&fixture, "shop", InstanceAction::ShutDown, 609)
                .unwrap_err()
                .contains("6 power commands")
        );
        let operations = |fixture: &ClusterFixture, tenant| {
            part(&fixture.state, &fixture.view, &name(tenant)).0.nodes[&name::<NodeId>("n1")].operations.len()
        };
        assert_eq!(operations(&fixture, "shop"), 6);
        Arc::make_mut(&mut fixture.state.instances.get_mut(&name("web")).unwrap().instance).tenant =
            Some(name("bank"));
        let (pause, reason) = (Pause::Starting, "mains are back".into());
        fixture.apply(11, "admin", Command::Pause { node: name("n1"), pause, reason, until: None });
        assert_eq!(operations(&fixture, "bank"), 0);
    }
}
