//! Lets an owner or operator shut down an instance, start it, or send it an NMI.
//!
//! From cluster level 3, a stop or start is one command that the state machine validates. Below that it takes two log entries: a power
//! command and a maintenance of the node. If only the first is committed, the instance runs in maintenance until a start ends that.

use crate::api::ApiState;
use crate::api::http::commit::commit;
use crate::api::http::request::{JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::{self, facts};
use crate::api::routes::nodes::fence_check::require_own_bmc;
use crate::base::clock;
use crate::security::auth::{Caller, Scope};
use axum::extract::{Path, State};
use axum::{Extension, Json};
use ha_api::types::{Committed, InstancePower, InstancePowerOrder, ReasonRequest};
use ha_api::{ErrorCode, Problem};
use policies::{
    Action, ClusterState, Command, InstanceId, LogIndex, Millis, NodeId, NodeOperation, Pause, PowerAction,
    Verdict, Wall,
};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(power_orders), Reader, Own, Leader);
    table.add(routes!(shut_down_instance), Operator, Own, Leader);
    table.add(routes!(start_instance), Operator, Own, Leader);
    table.add(routes!(interrupt_instance), Operator, Own, Leader);
}

/// Maximum number of an owner's orders for one instance within [`ORDERS_WITHIN`], enough for three restarts. Each uses a BMC session,
/// which a fence needs too.
const ORDERS_MAX: usize = 6;
const ORDERS_WITHIN: Millis = Millis(600_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceAction {
    ShutDown,
    Start,
    Interrupt,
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
    let refuse = |what: &str, hint: &str| {
        Err(Problem::new(ErrorCode::Rejected, format!("{name} {what}; nothing was changed"), hint))
    };
    let pause = state.pause_on(node);
    let recent = record.operations.iter().filter(|it| now.since(it.order.at) < ORDERS_WITHIN).count();
    let is_limited =
        caller.scope != Scope::Cluster && (action, pause) != (InstanceAction::Start, Some(Pause::ShutDown));
    if is_limited && recent >= ORDERS_MAX {
        return refuse(&format!("has had {ORDERS_MAX} power commands in {ORDERS_WITHIN}"), "try again later");
    }
    let single = match action {
        InstanceAction::ShutDown => Some(Command::Stop { instance: name.clone(), reason: reason.to_owned() }),
        InstanceAction::Start => Some(Command::Start { instance: name.clone(), reason: reason.to_owned() }),
        InstanceAction::Interrupt => None,
    };
    if let Some(command) = single.filter(|command| command.required_level() <= state.level) {
        return Ok((node.clone(), vec![command]));
    }
    // While the state is unverified, the recorded node may be running another instance.
    if state.unverified().is_some() {
        return refuse("may run on another node than recorded", "ask an operator to run `hactl verify`");
    }
    if instance.evacuate.is_some() || record.fence_order.is_some() || state.plan_of_node(node).is_some() {
        return refuse("is being moved", "try again when it runs on its new node");
    }
    if record.maintenance().is_some() {
        return refuse(
            "runs on a node that an operator has put into maintenance",
            "try again when that has ended",
        );
    }
    if record.node.fencing.is_empty() {
        return refuse("runs on a node without a fence device", "ask an operator to add one");
    }
    if record.operations.iter().any(|operation| operation.intent.end.is_none()) {
        return refuse("has a power command in progress", "wait for it to finish");
    }
    let manual_power = |power_action| Command::ManualPower {
        node: node.clone(),
        action: power_action,
        reason: reason.to_owned(),
    };
    let paused =
        |pause, until| Command::Pause { node: node.clone(), pause, reason: reason.to_owned(), until };
    let deadline = state.policies.get(&instance.policy).map_or(0, |it| it.policy.takeover.start_deadline.0);
    let commands = match (action, pause) {
        (InstanceAction::Start, None) => {
            return refuse("is not shut down", "if it hangs, move it to other hardware");
        }
        (InstanceAction::Interrupt, Some(Pause::ShutDown)) => {
            return refuse("is shut down", "start it first");
        }
        (_, None) if matches!(record.verdict, Verdict::Failed(_)) => {
            return refuse("is down", "move it to other hardware, or wait for its failover");
        }
        (InstanceAction::ShutDown, _) => {
            vec![paused(Pause::ShutDown, None), manual_power(PowerAction::ShutDown)]
        }
        (InstanceAction::Start, Some(_)) => {
            let until = Wall(now.0.saturating_add(deadline));
            vec![manual_power(PowerAction::PowerOn), paused(Pause::Starting, Some(until))]
        }
        (InstanceAction::Interrupt, _) => vec![manual_power(PowerAction::Interrupt)],
    };
    if commands.iter().any(|command| command.required_level() > state.level) {
        return refuse(
            "cannot be shut down before all members are upgraded",
            "ask an operator to finish the upgrade",
        );
    }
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
    let (node, commands) =
        state.store.read(|it| commands(it, caller, (&name, action, &reason), clock::wall()))?;
    // A holder stops its service without the BMC.
    let is_held = state.store.read(|it| it.instances.get(&name).is_some_and(|it| it.instance.is_held()));
    let bmc =
        if is_held && action == InstanceAction::ShutDown { Ok(()) } else { require_own_bmc(state, &node) };
    bmc.map_err(|problem| match caller.scope {
        Scope::Cluster => problem,
        Scope::Tenant { .. } => Problem::new(
            ErrorCode::Rejected,
            format!("the BMC of {node} is misconfigured"),
            "tell an operator",
        ),
    })?;
    let mut all = Committed { index: LogIndex(0), events: vec![] };
    for command in commands {
        let is_power = !matches!(command, Command::Pause { .. });
        let Json(Committed { index, events }) = match commit(state, caller, command).await {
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

/// Runs the order in its own task, so that it completes even if the caller disconnects between the two entries.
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

/// Shuts an instance's operating system down (ACPI), or has its holder stop its service. It stays stopped and does not fail over until it is started.
#[utoipa::path(post, path = "/v1/instances/{name}/shutdown", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn shut_down_instance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(ReasonRequest { reason }): JsonBody<ReasonRequest>,
) -> CommitResult {
    execute(state, caller, name, InstanceAction::ShutDown, reason).await
}

/// Starts an instance that was shut down. It is protected again once it is up, or after its policy's `takeover.start_deadline`.
#[utoipa::path(post, path = "/v1/instances/{name}/start", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn start_instance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(ReasonRequest { reason }): JsonBody<ReasonRequest>,
) -> CommitResult {
    execute(state, caller, name, InstanceAction::Start, reason).await
}

/// Sends an NMI to crash an instance's kernel and get a dump.
#[utoipa::path(post, path = "/v1/instances/{name}/nmi", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn interrupt_instance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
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
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{BEGIN, ClusterFixture, healthy, mid_failover, name};
    use crate::security::auth::Role;
    use policies::{Confirmation, Level, Outcome, Step};
    use std::sync::Arc;

    fn owner(tenant: &str) -> Caller {
        let reach = Scope::Tenant { tenant: name(tenant), until: tokio::time::Instant::now() };
        Caller { name: format!("tenant/{tenant}/ann"), role: Role::Operator, scope: reach }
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
                assert!(
                    request(fixture, "shop", InstanceAction::Start, 10).unwrap_err().contains("in progress")
                );
                let off = Confirmation::OffTwice { already: false, took: Millis(1) };
                let outcome =
                    Outcome::Done(if action == InstanceAction::Start { Confirmation::On } else { off });
                fixture.apply_step(10, Step::Resolve { token, outcome });
            }
        }
    }

    #[test]
    fn a_shutdown_lasts_and_a_start_ends_it_when_the_node_is_up_or_its_time_is_over() {
        let mut fixture = of_shop(healthy());
        let until = |fixture: &ClusterFixture| {
            fixture.state.nodes[&name::<NodeId>("n1")].maintenance.as_ref().unwrap().until
        };
        assert!(
            request(&fixture, "shop", InstanceAction::Start, 10).unwrap_err().contains("is not shut down")
        );
        commit_action(&mut fixture, InstanceAction::ShutDown);
        assert_eq!(until(&fixture), None);
        let evacuate = Command::Evacuate { instance: name("web"), reason: "why".into() };
        assert_eq!(
            tenant::may_order(&fixture.state, &owner("shop"), &evacuate).unwrap_err().code,
            ErrorCode::Rejected
        );
        commit_action(&mut fixture, InstanceAction::Start);
        assert_eq!(until(&fixture), Some(Wall(BEGIN + 130_000)));
        fixture.apply_step(20, Step::Started { node: name("n1") });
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
        let own = tenant::part(&fixture.state, &fixture.view, &name("shop")).0;
        assert!(own.is_stopped(&own.instances[&name::<InstanceId>("web")]));
        assert_eq!(own.nodes[&name::<NodeId>("n1")].maintenance, None);
        assert_eq!(
            request(&fixture, "bank", InstanceAction::Start, 10).unwrap_err(),
            "there is no instance web"
        );
    }

    #[test]
    fn an_owner_crosses_no_operator_no_failover_and_no_other_owner() {
        let mut in_maintenance = of_shop(healthy());
        in_maintenance.apply(
            5,
            "admin",
            Command::Maintain {
                node: name("n1"),
                reason: Some("instance shut down: DIMMs".into()),
                until: None,
            },
        );
        for action in [InstanceAction::ShutDown, InstanceAction::Start, InstanceAction::Interrupt] {
            assert!(
                request(&in_maintenance, "shop", action, 10).unwrap_err().contains("an operator has put")
            );
            assert!(
                request(&of_shop(mid_failover()), "shop", action, 99).unwrap_err().contains("is being moved")
            );
            assert_eq!(request(&in_maintenance, "bank", action, 10).unwrap_err(), "there is no instance web");
        }
        let mut restored = of_shop(healthy());
        restored.apply(5, "restore", Command::MarkUnverified { reason: "restored".into() });
        assert!(
            request(&restored, "shop", InstanceAction::ShutDown, 10)
                .unwrap_err()
                .contains("another node than recorded")
        );
        let mut old = of_shop(healthy());
        old.state.level = Level::FIRST;
        assert!(request(&old, "shop", InstanceAction::ShutDown, 10).unwrap_err().contains("upgraded"));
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
        assert!(request(&fixture, "shop", InstanceAction::ShutDown, 610).is_ok());
        let operations = |fixture: &ClusterFixture, tenant| {
            tenant::part(&fixture.state, &fixture.view, &name(tenant)).0.nodes[&name::<NodeId>("n1")]
                .operations
                .len()
        };
        assert_eq!(operations(&fixture, "shop"), 6);
        Arc::make_mut(&mut fixture.state.instances.get_mut(&name("web")).unwrap().instance).tenant =
            Some(name("bank"));
        let (pause, reason) = (Pause::Starting, "mains are back".into());
        fixture.apply(11, "admin", Command::Pause { node: name("n1"), pause, reason, until: None });
        assert_eq!(operations(&fixture, "bank"), 0);
    }
}
