//! Tenant authorization and visibility: a tenant sees and controls only its own instances.
//!
//! Both deny by default: a new kind of order is refused, and a new state field is empty until it is listed here. Each route declares
//! whether it is open to tenants (`table.rs`).
//!
//! A tenant cannot distinguish another tenant's object from one that does not exist.
//!
//! Responses are not filtered individually. They are built by the same functions as for any caller, from a state that contains only the
//! tenant's objects.

use crate::api::ApiState;
use crate::api::views::facts::Facts;
use crate::base::clock;
use crate::security::auth::{Caller, Scope};
use crate::security::tenants::TenantAuthError;
use ha_api::{ErrorCode, Problem};
use policies::{
    Check, ClusterState, Command, DependencyRecord, Event, FaultEpisode, InstanceId, InstanceRecord, Level,
    NodeView, Order, Plan, PolicyRecord, Request, TenantId, View, Waiting,
};

pub(super) fn not_for_tenants(caller: &Caller) -> Problem {
    let error = format!("{} may not do this: only cluster operators can", caller.short_name());
    let hint = "tenants can use these commands on their own instances and failovers: `instance list` and `show`, \
                `instance evacuate`, `backup`, `restore`, `shutdown`, `start`, `restart`, `reboot`, `nmi` and `console`, \
                `failover list`, `show`, `approve` and `cancel`, `order list` and `cancel`, `explain`, \
                `events` and `policy effective`";
    Problem::new(ErrorCode::NotAllowed, error, hint)
}

/// Checks that the caller may give this order. A tenant may act only on its own objects; other objects are reported as not found.
pub(crate) fn may_order(state: &ClusterState, caller: &Caller, order: &Command) -> Result<(), Problem> {
    let Scope::Tenant { tenant, .. } = &caller.scope else { return Ok(()) };
    match order {
        // Below `Level::SERVICES`, refuse to move an instance whose node is in maintenance. The node would stay in maintenance after the
        // fence, so nothing would power it off again if it came back on (R3).
        Command::Evacuate { instance: name, .. } | Command::Restore { instance: name, .. }
            if state.level < Level::SERVICES =>
        {
            let home = state.nodes.get(&instance(state, caller, name)?.node);
            let error = format!("{name} is shut down, starting or in maintenance; nothing was changed");
            let refusal = Problem::new(ErrorCode::Rejected, error, "try again once it is protected");
            if home.is_some_and(|it| it.maintenance.is_some()) { Err(refusal) } else { Ok(()) }
        }
        Command::Withdraw { request: Request::Evacuate(name) | Request::Move(name), .. }
            if state.level >= Level::SERVICES =>
        {
            instance(state, caller, name).map(drop)
        }
        Command::Evacuate { instance: name, .. }
        | Command::Restore { instance: name, .. }
        | Command::Stop { instance: name, .. }
        | Command::Start { instance: name, .. }
        | Command::Restart { instance: name, .. }
        | Command::Approve { instance: name, .. }
        | Command::Backup { instance: name, .. } => instance(state, caller, name).map(drop),
        Command::Cancel { plan, .. } => {
            let is_own = state.plans.get(plan).is_some_and(|plan| moves_own(state, tenant, plan));
            let not_found = || Problem::not_found(&format!("failover {plan}"), "failover list");
            is_own.then_some(()).ok_or_else(not_found)
        }
        Command::Note { .. }
        | Command::ApplyInventory(_)
        | Command::Chunk { .. }
        | Command::SetPolicy { .. }
        | Command::DeletePolicy { .. }
        | Command::Delete { .. }
        | Command::Forced { .. }
        | Command::Arm { .. }
        | Command::Disarm { .. }
        | Command::Cordon { .. }
        | Command::Maintain { .. }
        | Command::Pause { .. }
        | Command::Rename { .. }
        | Command::ConfirmStep { .. }
        | Command::Abort { .. }
        | Command::Move { .. }
        | Command::Drain { .. }
        | Command::Fence { .. }
        | Command::ConfirmOff { .. }
        | Command::Release { .. }
        | Command::ManualPower { .. }
        | Command::Drill { .. }
        | Command::Withdraw { .. }
        | Command::MarkUnverified { .. }
        | Command::Adopt { .. }
        | Command::Access(_)
        | Command::Disk { .. }
        | Command::OfferDisk { .. }
        | Command::VerifyDisk { .. }
        | Command::CheckProvider { .. }
        | Command::Retire { .. }
        | Command::Webhook(_)
        | Command::TookOver { .. }
        | Command::Lead { .. } => Err(not_for_tenants(caller)),
    }
}

/// Returns an instance, if the caller may see it.
pub(crate) fn instance<'a>(
    state: &'a ClusterState,
    caller: &Caller,
    name: &InstanceId,
) -> Result<&'a InstanceRecord, Problem> {
    let is_visible = |record: &&InstanceRecord| match &caller.scope {
        Scope::Cluster => true,
        Scope::Tenant { tenant, .. } => owns(tenant, record),
    };
    let not_found = || Problem::not_found(&format!("instance {name}"), "instance list");
    state.instances.get(name).filter(is_visible).ok_or_else(not_found)
}

fn owns(tenant: &TenantId, record: &InstanceRecord) -> bool {
    record.instance.tenant.as_ref() == Some(tenant)
}

fn moves_own(state: &ClusterState, tenant: &TenantId, plan: &Plan) -> bool {
    let instance = plan.decision.instance.as_ref().and_then(|name| state.instances.get(name));
    instance.is_some_and(|record| owns(tenant, record))
}

/// Returns the tenant's part of the state and the view: its instances, and their nodes, policies and failovers.
pub(crate) fn part(state: &ClusterState, view: &View, tenant: &TenantId) -> (ClusterState, View) {
    let instances = state.instances.iter().filter(|(_, record)| owns(tenant, record));
    let mut own = ClusterState {
        applied: state.applied,
        leadership: state.leadership,
        armed: state.armed.clone(),
        instances: instances.map(|(name, record)| (name.clone(), record.clone())).collect(),
        // Omit the presets of the default state: a tenant sees only the policies that protect its instances.
        policies: Default::default(),
        ..ClusterState::default()
    };
    for record in own.instances.values() {
        own.nodes.extend(state.nodes.get_key_value(&record.node).map(|(k, v)| (k.clone(), v.clone())));
        let policy = state.policies.get_key_value(&record.policy);
        own.policies.extend(policy.map(|(name, policy)| (name.clone(), only_for(tenant, policy))));
    }
    for record in own.instances.values_mut() {
        // A drill names a spare and the storage's address.
        record.reservations.drills.clear();

        // Of its faults, only the time is left: the rest names spares.
        let episode = record.dependencies.episode.take();
        let episode = episode.map(|it| Box::new(FaultEpisode { testers: Some(Default::default()), ..*it }));
        record.dependencies = DependencyRecord { episode, ..DependencyRecord::default() };
    }
    for record in own.nodes.values_mut() {
        record.withheld = record.withheld.take().map(redact_reason);
        record.leftovers = None;
        record.key_known_to.clear();
        if let Some(holder) = &mut record.holder {
            holder.status.prepared.clear();
            holder.status.reservations.clear();
            holder.status.tested.clear();
            holder.status.strays.retain(|instance, _| own.instances.contains_key(instance));
            holder.status.holding.take_if(|it| !own.instances.contains_key(&it.instance));
        }
        // The node may have belonged to another tenant, so hide the operations that this tenant did not order. Keep the operation that
        // paused this instance, whoever ordered it.
        let pause = state.instance_on(&record.node.name).and_then(|it| state.pause_of(it));
        let is_same = |order: &Order| pause.is_some_and(|it| it.by == order.by && it.reason == order.reason);
        let pausing = record.operations.last().filter(|it| is_same(&it.order)).map(|it| it.intent.token);
        let own_name = format!("tenant/{tenant}/");
        record.operations.retain(|it| it.order.by.starts_with(&own_name) || Some(it.intent.token) == pausing);
    }
    let plans = state.plans.values().filter(|plan| moves_own(state, tenant, plan));
    own.plans = plans.map(|plan| (plan.id, part_of_plan(plan, tenant))).collect();
    let view = part_of_view(view, &own);
    (own, view)
}

fn part_of_view(view: &View, own: &ClusterState) -> View {
    let plain = |reasons: &Vec<Waiting>| reasons.iter().cloned().map(redact_reason).collect::<Vec<_>>();
    let nodes = view.nodes.iter().filter(|(name, _)| own.nodes.contains_key(*name));
    let instances = view.instances.iter().filter(|(name, _)| own.instances.contains_key(*name));
    let plans = view.plans.iter().filter(|(id, _)| own.plans.contains_key(id));
    let is_own = |check: &Check| {
        own.instances.values().any(|record| match check {
            Check::Port(_) | Check::Free(_) | Check::Blocked(_) => false,
            Check::Volume(volume) | Check::Snapshot(volume) | Check::Backup(volume) => {
                record.instance.all_volumes().any(|it| it == volume)
            }
            Check::Boot(boot) => record.instance.boot.as_ref() == Some(boot),
        })
    };
    View {
        differences: 0,
        needed: Default::default(),
        would_abstain: None,
        checks_pending: Default::default(),
        applied: view.applied,
        member: view.member,
        at: view.at,
        leads: view.leads,
        not_acting: view.not_acting.clone().map(redact_reason),
        members: view.members.clone(),
        nodes: nodes
            .map(|(name, node)| {
                (name.clone(), NodeView { waiting: plain(&node.waiting), fence: None, ..node.clone() })
            })
            .collect(),
        instances: instances.map(|(name, reasons)| (name.clone(), plain(reasons))).collect(),
        plans: plans.map(|(id, reasons)| (*id, plain(reasons))).collect(),
        checks: view.checks.iter().filter(|checked| is_own(&checked.check)).cloned().collect(),
    }
}

/// Removes other tenants' names from a policy's selector.
fn only_for(tenant: &TenantId, record: &PolicyRecord) -> PolicyRecord {
    let mut record = record.clone();
    record.policy.applies.tenants.retain(|applies| applies == tenant);
    record
}

fn part_of_plan(plan: &Plan, tenant: &TenantId) -> Plan {
    let mut plan = plan.clone();
    // Hide the spares that were not chosen: the reason for skipping a spare may reveal whom it is reserved for.
    plan.decision.runners_up = vec![];
    if plan.tenant.as_ref() != Some(tenant) {
        plan.tenant = None;
        plan.hide_console_text();
    }
    plan
}

/// Removes details about other tenants' spares and failovers from a reason.
pub(crate) fn redact_reason(reason: Waiting) -> Waiting {
    match reason {
        Waiting::NoFittingSpare { .. } => Waiting::NoFittingSpare { missing: vec![] },
        Waiting::Draining { token, older: _ } => {
            Waiting::Draining { older: "a step of an earlier failover".to_owned(), token }
        }
        Waiting::OutsideWindow { begins, meanwhile } => {
            Waiting::OutsideWindow { begins, meanwhile: Box::new(redact_reason(*meanwhile)) }
        }
        Waiting::CannotFinish { why } => Waiting::CannotFinish { why: Box::new(redact_reason(*why)) },
        Waiting::WouldHold { place, max, .. } => Waiting::WouldHold { place, max, failed: vec![] },
        Waiting::SharedFault { node, dependency, spare: _ } => {
            Waiting::UnknownFault { node, dependency, why: "it fails on a spare too".to_owned() }
        }
        Waiting::UnknownFault { node, dependency, why: _ } => {
            Waiting::UnknownFault { node, dependency, why: "no spare can test it".to_owned() }
        }
        reason @ (Waiting::NotLeader { .. }
        | Waiting::TakingOver
        | Waiting::Unfenceable { .. }
        | Waiting::Disarmed { .. }
        | Waiting::Maintenance { .. }
        | Waiting::MembersDisagree { .. }
        | Waiting::MembersAbstain { .. }
        | Waiting::WouldAbstain { .. }
        | Waiting::DomainsTooFew { .. }
        | Waiting::Probing
        | Waiting::CannotProbe { .. }
        | Waiting::NeverHeard
        | Waiting::NotSeenRunning { .. }
        | Waiting::Degraded { .. }
        | Waiting::Hold { .. }
        | Waiting::CalledOff { .. }
        | Waiting::HoldSettles { .. }
        | Waiting::FencesInFlight { .. }
        | Waiting::FencesPer10Min { .. }
        | Waiting::QuorumNeeds { .. }
        | Waiting::HandsOver { .. }
        | Waiting::Shadow { .. }
        | Waiting::Approval { .. }
        | Waiting::NoDiskCopy { .. }
        | Waiting::DiskBehind { .. }
        | Waiting::UnprotectedMounts { .. }
        | Waiting::NotReady { .. }
        | Waiting::IsolationMissing { .. }
        | Waiting::IsolationUnproven { .. }
        | Waiting::OldNodeOn { .. }
        | Waiting::NotBlocklisted { .. }
        | Waiting::StillRunning { .. }
        | Waiting::ServiceStopping { .. }
        | Waiting::ServiceStarting { .. }
        | Waiting::FileSystemCheck { .. }
        | Waiting::WouldPowerOff { .. }
        | Waiting::HeldElsewhere { .. }
        | Waiting::Strays { .. }
        | Waiting::SparesTesting { .. }
        | Waiting::Recovering { .. }
        | Waiting::FaultMovesOff { .. }
        | Waiting::MovedRecently { .. }
        | Waiting::HolderReport { .. }
        | Waiting::PowerProofMissing { .. }
        | Waiting::NothingToIsolate { .. }
        | Waiting::InFlight { .. }
        | Waiting::Retrying { .. }
        | Waiting::CrashDump { .. }
        | Waiting::StartsCold { .. }
        | Waiting::FirstHeartbeat { .. }
        | Waiting::PlanRunning { .. }
        | Waiting::NothingToMove
        | Waiting::Quarantined
        | Waiting::Unclean { .. }
        | Waiting::QuarantinedButOn { .. }
        | Waiting::QuarantinedButAlive { .. }) => reason,
    }
}

/// Whether the caller may see an event. A tenant may see it only if it concerns instances that the tenant currently owns, and no other
/// instances.
pub(crate) fn may_see(state: &ClusterState, caller: &Caller, event: &Event) -> bool {
    let Scope::Tenant { tenant, .. } = &caller.scope else { return true };
    let is_own = |name: &str| {
        let record = name.parse::<InstanceId>().ok().and_then(|name| state.instances.get(&name));
        record.is_some_and(|record| owns(tenant, record))
    };
    let mut about_own = false;
    for object in &event.about {
        match object.split_once('/') {
            Some(("instance", name)) if is_own(name) => about_own = true,
            // An event about a failover also names the instance that it moves.
            Some(("node" | "failover", _)) => {}
            _ => return false,
        }
    }
    // This event is only about which spares test a fault.
    let names_spares = event.code == "dependency_tests_ordered";
    // Check the event's text too: the instances that a forced order leaves unprotected are named only there.
    let mut named = event.text.split_whitespace().filter_map(|word| word.strip_prefix("instance/"));
    about_own && !names_spares && named.all(|name| is_own(name.trim_end_matches([':', ';', ',', '.'])))
}

/// Converts a tenant's authentication failure to an error response.
pub(crate) fn denied(cause: &TenantAuthError) -> Problem {
    let (code, hint) = match cause {
        TenantAuthError::NoCloud | TenantAuthError::InvalidToken => (
            ErrorCode::NotAuthenticated,
            "get a new Keystone token for the project that owns the instances, and send it as `X-Auth-Token`",
        ),
        TenantAuthError::AmbiguousCloud | TenantAuthError::UnknownCloud => (
            ErrorCode::BadRequest,
            "name the provider that issued your token: `X-HA-Provider: NAME` (`hactl --os-provider NAME`)",
        ),
        TenantAuthError::NoProject => (ErrorCode::NotAllowed, "log in with a project-scoped token"),
        TenantAuthError::NoRole(_) => {
            (ErrorCode::NotAllowed, "ask the project's administrator for the role reader or member")
        }
        TenantAuthError::Unavailable(_) => (
            ErrorCode::NotYet,
            "nothing was done; retry when Keystone is available. This member's log has the cause. Operator certificates still work",
        ),
    };
    Problem::new(code, cause.to_string(), hint)
}

/// Calls `build` with the committed state and the latest view, restricted to what the caller may see.
pub(crate) fn facts<T>(state: &ApiState, caller: &Caller, build: impl FnOnce(Facts<'_>) -> T) -> T {
    let view = state.view.borrow().clone();
    let now = clock::wall();
    let mut committed = state.store.read(Clone::clone);
    if !caller.reads_consoles() {
        committed.hide_console_text();
    }
    match &caller.scope {
        Scope::Cluster => build(Facts { state: &committed, view: &view, now }),
        Scope::Tenant { tenant, .. } => {
            let (own, view) = part(&committed, &view, tenant);
            build(Facts { state: &own, view: &view, now })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::views::explain::{ExplainError, explain};
    use crate::fixture::{mid_failover, name};
    use crate::security::auth::Role;
    use policies::{InstanceId, LogIndex, PlanId, Wall};
    use std::sync::Arc;
    use tokio::time::Instant;

    fn caller(tenant: &str) -> Caller {
        let scope = Scope::Tenant { tenant: name(tenant), until: Instant::now() };
        Caller { name: format!("tenant/{tenant}/eve"), role: Role::Operator, scope }
    }

    /// `web` belongs to shop and moves from n1 to n2; `db` belongs to bank and runs on n3.
    fn two_tenants() -> (ClusterState, View) {
        let fixture = mid_failover();
        let (mut state, mut view) = (fixture.state, fixture.view);
        let web = state.instances.get_mut(&name::<InstanceId>("web")).unwrap();
        Arc::make_mut(&mut web.instance).tenant = Some(name("shop"));
        let mut db = web.clone();
        let described = Arc::make_mut(&mut db.instance);
        (described.name, described.tenant, described.volumes) = (name("db"), Some(name("bank")), vec![]);
        (described.node, db.node) = (name("n3"), name("n3"));
        state.instances.insert(name("db"), db);
        let applies = &mut state.policies.get_mut(&name("quick")).unwrap().policy.applies;
        applies.tenants = [name("shop"), name("bank")].into();
        let missing = vec![(name("n3"), "it carries db".to_owned())];
        view.instances.insert(name("web"), vec![Waiting::NoFittingSpare { missing: missing.clone() }]);
        view.instances.insert(name("db"), vec![Waiting::NoFittingSpare { missing }]);
        (state, view)
    }

    #[test]
    fn the_consoles_lines_in_a_diagnosis_are_only_for_the_project_that_had_the_instance() {
        use policies::{Confirmation, Outcome};
        let (mut state, view) = two_tenants();
        let lines = ["chassis: power on", "console, connected since noon, last lines:", "root password"];
        let outcome = Outcome::Done(Confirmation::Diagnosed(lines.map(String::from).into()));
        for plan in state.plans.values_mut() {
            (plan.tenant, plan.intents[0].end) = (Some(name("shop")), Some((outcome.clone(), Wall(1))));
        }
        let shown = |text: String| [lines[0], lines[2]].map(|line| text.contains(line));
        let seen_by =
            |state: &ClusterState, tenant| shown(format!("{:?}", part(state, &view, &name(tenant)).0));
        assert_eq!(seen_by(&state, "shop"), [true, true]);
        let mut for_readers = state.clone();
        for_readers.hide_console_text();
        assert_eq!(seen_by(&for_readers, "shop"), [true, false]);
        state
            .instances
            .values_mut()
            .for_each(|it| Arc::make_mut(&mut it.instance).tenant = Some(name("bank")));
        assert_eq!(seen_by(&state, "bank"), [true, false]);

        let (code, values) = ("step_ended".to_owned(), serde_json::json!({ "outcome": outcome }).into());
        let event =
            Event { index: LogIndex(1), at: Wall(1), about: vec![], text: String::new(), code, values };
        let of_cluster = |role| Caller { name: "ann".to_owned(), role, scope: Scope::Cluster };
        for (caller, sees) in
            [(of_cluster(Role::Operator), true), (of_cluster(Role::Reader), false), (caller("bank"), false)]
        {
            let event = crate::api::routes::events::redact_for(&caller, event.clone());
            assert_eq!(shown(format!("{event:?}")), [true, sees], "{caller:?}");
        }
    }

    #[test]
    fn only_an_owner_reads_the_users_of_its_tenant_by_their_short_names() {
        let text = "tenant/shop/user/ann cancelled the order by tenant/shop/eve";
        let event = Event { text: text.to_owned(), ..Event::default() };
        let read_by = |caller: Caller| crate::api::routes::events::redact_for(&caller, event.clone()).text;
        assert_eq!(read_by(caller("shop")), "ann cancelled the order by eve");
        assert_eq!(read_by(caller("sho")), text);
        assert_eq!(read_by(Caller { scope: Scope::Cluster, ..caller("shop") }), text);
    }

    #[test]
    fn the_part_of_a_tenant_has_nothing_of_another() {
        let (state, view) = two_tenants();
        let visible_json = |tenant: &str| {
            let (own, own_view) = part(&state, &view, &name(tenant));
            let own = serde_json::to_string(&own).unwrap();
            own + &serde_json::to_string(&own_view).unwrap()
        };
        let shop = visible_json("shop");
        for (other, is_there) in [("\"web\"", true), ("bank", false), ("db", false), ("n3", false)] {
            assert_eq!(shop.contains(other), is_there, "{other}: {shop}");
        }
        let bank = visible_json("bank");
        for other in ["web", "shop", "n1", "n2"] {
            assert!(!bank.contains(other), "{other}: {bank}");
        }
        let (nobody, nobody_view) = part(&state, &view, &name("nobody"));
        assert!(nobody.instances.is_empty() && nobody.nodes.is_empty() && nobody.plans.is_empty());
        assert!(nobody.policies.is_empty() && nobody_view.nodes.is_empty() && nobody_view.checks.is_empty());
    }

    #[test]
    fn a_tenant_s_node_names_no_other_instance_that_its_holder_knows() {
        let (mut state, view) = two_tenants();
        let mut status = crate::fixture::holding(policies::ServiceState::Running, None, policies::Epoch(1));
        status.prepared.insert(name("payroll"), policies::SpareReadiness::default());
        status.strays.insert(name("payroll"), policies::Strays::default());
        let dependency = policies::Dependency::Volume { volume: name("payroll") };
        let (token, result) = (LogIndex(1), policies::DependencyResult::Works);
        status.tested.push(policies::DependencyReport {
            token,
            instance: name("payroll"),
            dependency,
            result,
        });
        let volumes = status.holding.as_ref().unwrap().volumes.clone();
        let node = state.nodes.get_mut(&name("n1")).unwrap();
        node.holder = Some(Box::new(policies::HolderRecord {
            status,
            since: Wall(1),
            is_silent: false,
            in_maintenance: false,
            binding: None,
            is_outdated: false,
        }));
        node.leftovers = Some(Box::new(policies::Leftovers { volumes, ..Default::default() }));
        let own = serde_json::to_string(&part(&state, &view, &name("shop")).0).unwrap();
        assert!(own.contains("holder") && !own.contains("payroll") && !own.contains("orders"), "{own}");
    }

    #[test]
    fn a_tenant_does_not_learn_which_spares_test_its_fault() {
        let (mut state, mut view) = two_tenants();
        let (node, spare) = (name::<policies::NodeId>("n1"), name::<policies::NodeId>("n7"));
        let dependency = policies::Dependency::Volume { volume: name("vol-web") };

        let testers = Some([spare.clone()].into());
        let episode = FaultEpisode { token: LogIndex(1), since: Wall(1), testers, has_result: true };
        let dependencies = &mut state.instances.get_mut(&name::<InstanceId>("web")).unwrap().dependencies;
        dependencies.episode = Some(Box::new(episode));
        dependencies.left.push(policies::Departure { node: spare.clone(), at: Wall(1) });

        let why = format!("{spare} cannot test it");
        let unknown = Waiting::UnknownFault { node: node.clone(), dependency: dependency.clone(), why };
        view.instances.insert(name("web"), vec![unknown, Waiting::SharedFault { node, dependency, spare }]);

        let own = serde_json::to_string(&part(&state, &view, &name("shop"))).unwrap();
        assert!(own.contains("episode") && !own.contains("n7"), "{own}");
    }

    #[test]
    fn answers_are_made_of_the_part() {
        let (state, view) = two_tenants();
        let (own, own_view) = part(&state, &view, &name("shop"));
        let facts = Facts { state: &own, view: &own_view, now: Wall(0) };
        assert_eq!(facts.instances().len(), 1);
        assert_eq!(facts.instances()[0].waiting, ["no spare left"]);
        let plan = *own.plans.keys().next().unwrap();
        assert_eq!(facts.failover(plan).unwrap().plan.decision.runners_up, []);
        assert_eq!(facts.effective_policy(&name("web")).unwrap().detail.instances, 1);
        assert!(explain(facts, "web").is_ok() && explain(facts, &format!("{plan}")).is_ok());
        for other in ["db", "n2", "n3", "nothing"] {
            assert_eq!(explain(facts, other), Err(ExplainError::NotFound(other.to_owned())));
        }
    }

    #[test]
    fn a_tenant_orders_what_is_its_own_and_nothing_else() {
        let (state, _) = two_tenants();
        let reason = || "x".to_owned();
        let plan = *state.plans.keys().next().unwrap();
        let may = |tenant: &str, order: &Command| {
            may_order(&state, &caller(tenant), order).map_err(|problem| problem.code)
        };
        for (instance, tenant, expected) in [
            ("web", "shop", Ok(())),
            ("web", "bank", Err(ErrorCode::NotThere)),
            ("new", "bank", Err(ErrorCode::NotThere)),
        ] {
            let instance: InstanceId = name(instance);
            let evacuate = Command::Evacuate { instance: instance.clone(), reason: reason() };
            let restart = Command::Restart { instance: instance.clone(), unit: None, reason: reason() };
            let approve = Command::Approve { instance, reason: reason() };
            assert_eq!([evacuate, restart, approve].map(|order| may(tenant, &order)), [expected; 3]);
        }
        let cancel = |plan| Command::Cancel { plan, reason: reason() };
        assert_eq!(may("shop", &cancel(plan)), Ok(()));
        assert_eq!(may("bank", &cancel(plan)), Err(ErrorCode::NotThere));
        assert_eq!(may("shop", &cancel(PlanId(4711))), Err(ErrorCode::NotThere));
        let forced = Command::Forced { order: Box::new(cancel(plan)), gaps: vec![] };
        for order in
            [Command::Arm { reason: reason() }, Command::Fence { node: name("n1"), reason: reason() }, forced]
        {
            assert_eq!(may("shop", &order), Err(ErrorCode::NotAllowed));
            assert!(may_order(&state, &Caller { scope: Scope::Cluster, ..caller("shop") }, &order).is_ok());
        }
    }

    #[test]
    fn an_event_is_seen_if_it_is_about_one_s_own_and_about_nobody_else_s() {
        let (state, _) = two_tenants();
        let of = |about: &[&str], text: &str| {
            let about = about.iter().map(|&object| object.to_owned()).collect();
            let event =
                Event { index: LogIndex(1), at: Wall(1), about, text: text.to_owned(), ..Event::default() };
            assert!(may_see(&state, &Caller { scope: Scope::Cluster, ..caller("shop") }, &event));
            may_see(&state, &caller("shop"), &event)
        };
        assert!(of(&["instance/web"], "x"));
        assert!(of(&["failover/f9", "node/n1", "instance/web", "node/n2"], "x"));
        assert!(of(&["node/n1", "instance/web"], "forced: instance/web: no spare"));
        for about in [&[][..], &["node/n1"], &["instance/db"], &["instance/web", "instance/db"]] {
            assert!(!of(about, "x"), "{about:?}");
        }
        for about in ["policy/quick", "provider/rack", "member/m1", "something"] {
            assert!(!of(&["instance/web", about], "x"), "{about}");
        }
        assert!(!of(&["node/n1", "instance/web"], "forced: instance/web: no spare; instance/db: no spare"));
    }
}
