//! What an instance's owner may read: the tenant's part of the state and of the view, its events, and the refusals of its orders.
//!
//! An owner gets codes and the cluster's own words, names from the inventory, and the reasons that people gave for their orders. It never
//! gets a device's address, or a text that a device, a provider or a node's holder process wrote.
//!
//! Every record that can hold such a text is built anew, field by field. So a new field is either empty or does not compile, and a new
//! kind of event is hidden, until somebody decides here what an owner may read of it.

mod events;
mod holder;
mod reasons;
mod refusals;
mod steps;

pub(crate) use events::event;
pub(crate) use reasons::reason;
pub(crate) use refusals::rejection;

use policies::*;
use std::sync::Arc;

/// Stands where a device's or a holder's own words were.
pub(crate) const DETAILS_HIDDEN: &str = "an operator can see the details";

pub(crate) fn owns(tenant: &TenantId, record: &InstanceRecord) -> bool {
    record.instance.tenant.as_ref() == Some(tenant)
}

pub(crate) fn moves_own(state: &ClusterState, tenant: &TenantId, plan: &Plan) -> bool {
    let instance = plan.decision.instance.as_ref().and_then(|name| state.instances.get(name));
    instance.is_some_and(|record| owns(tenant, record))
}

/// Returns the tenant's part of the state and the view: its instances, and their nodes, policies and failovers.
pub(crate) fn part(state: &ClusterState, view: &View, tenant: &TenantId) -> (ClusterState, View) {
    let own = part_of_state(state, tenant);
    let view = part_of_view(view, &own);
    (own, view)
}

fn part_of_state(state: &ClusterState, tenant: &TenantId) -> ClusterState {
    let instances = Vec::from_iter(state.instances.values().filter(|record| owns(tenant, record)));
    let nodes = instances.iter().filter_map(|record| state.nodes.get_key_value(&record.node));
    let policies = instances.iter().filter_map(|record| state.policies.get_key_value(&record.policy));
    let plans = state.plans.values().filter(|plan| moves_own(state, tenant, plan));

    ClusterState {
        applied: state.applied,
        leadership: state.leadership,
        armed: state.armed.clone(),
        instances: instances.iter().map(|it| (it.instance.name.clone(), instance(state, it))).collect(),
        nodes: nodes.map(|(name, record)| (name.clone(), node(state, tenant, record))).collect(),
        policies: policies.map(|(name, record)| (name.clone(), policy(tenant, record))).collect(),
        plans: plans.map(|plan| (plan.id, steps::plan(plan, tenant))).collect(),
        ..ClusterState::default()
    }
}

fn instance(state: &ClusterState, record: &InstanceRecord) -> InstanceRecord {
    InstanceRecord {
        instance: configured_instance(state, &record.instance),
        node: record.node.clone(),
        epoch: record.epoch,
        evacuate: record.evacuate.clone(),
        policy: record.policy.clone(),
        backups: record.backups.iter().map(steps::backup).collect(),
        copy: record.copy.as_deref().map(|copy| Box::new(disk_copy(copy))),
        was_moved: record.was_moved,
        pause: record.pause.clone(),
        is_new: record.is_new,
        // A drill names a spare and the storage's address.
        reservations: Reservations { key: record.reservations.key, ..Reservations::default() },
        needs_revision: record.needs_revision,
        restart: record.restart.clone(),
        dependencies: holder::dependencies(state, record),
        replications: record.replications.clone(),
        withheld: record.withheld.clone().map(|it| Box::new(reason(*it))),
        approval: record.approval.clone(),
        stays_away: record.stays_away.clone(),
        // These tell of spares.
        runs: Default::default(),
        differences: Default::default(),
    }
}

/// Removes other tenants' instances from those that it is kept apart from.
fn configured_instance(state: &ClusterState, instance: &Arc<Instance>) -> Arc<Instance> {
    let is_own =
        |name: &InstanceId| state.instances.get(name).is_some_and(|it| it.instance.tenant == instance.tenant);

    let mut shown = Arc::clone(instance);
    if !instance.apart_from.iter().all(is_own) {
        Arc::make_mut(&mut shown).apart_from.retain(is_own);
    }
    shown
}

fn disk_copy(copy: &DiskCopy) -> DiskCopy {
    DiskCopy {
        volume: copy.volume.clone(),
        size: copy.size,
        began: copy.began,
        stage: copy.stage,
        version: copy.version,
        since: copy.since,
        was_whole: copy.was_whole,
        older: copy.older,
        percent: copy.percent,
        trouble: copy.trouble.as_ref().map(|_| format!("the node reports a fault; {DETAILS_HIDDEN}")),
        unprotected: copy.unprotected.clone(),
        verifying: copy.verifying,
        verified: copy.verified,
        boot: None,
        is_uncompared: copy.is_uncompared,
        was_left_to_operator: false,
        is_unrestored: copy.is_unrestored,
    }
}

fn node(state: &ClusterState, tenant: &TenantId, record: &NodeRecord) -> NodeRecord {
    let mut node_state = record.state.clone();
    if let NodeState::Quarantined { unclean: Some(why), .. } = &mut node_state {
        DETAILS_HIDDEN.clone_into(why);
    }

    NodeRecord {
        node: Arc::new(configured_node(&record.node)),
        state: node_state,
        verdict: record.health(),
        evidence: record.evidence.clone(),
        judged: record.judged,
        withheld: record.withheld.clone().map(reason),
        cordoned: record.cordoned,
        maintenance: record.maintenance.clone(),
        approved: record.approved.clone(),
        takeover: record.takeover,
        fence_order: record.fence_order.clone(),
        confirmed_off: record.confirmed_off.clone(),
        operations: operations(state, tenant, record),
        holder: record.holder.as_deref().map(|it| Box::new(holder::record(state, tenant, it))),
        http_failing: record.http_failing,
        awaits_power_on: record.awaits_power_on,

        strikes: vec![],
        found: None,
        hardware_fault: None,
        wirings: vec![],
        drill: None,
        watchdog_drill: None,
        lease: None,
        old_disk: None,
        leftovers: None,
        blocklisted: None,
        agent_name: None,
        key_known_to: Default::default(),
    }
}

/// Of the fence devices, this keeps only whether there is one, and whether it records the console.
fn configured_node(node: &Node) -> Node {
    let device = FenceDevice::Ipmi {
        address: String::new(),
        user: String::new(),
        password: Sealed(String::new()),
        cipher_suite: 0,
        boot_device: None,
        console: node.has_console(),
    };

    Node {
        name: node.name.clone(),
        fencing: if node.fencing.is_empty() { vec![] } else { vec![device] },
        standby: node.standby.clone(),
        instances_max: node.instances_max,
        probe: Probe { http: node.probe.http.clone(), ..Probe::default() },

        identity: Default::default(),
        domains: Default::default(),
        labels: Default::default(),
        watchdog: policies::WatchdogLevel::default(),
        ports: vec![],
        boot_macs: vec![],
        initiator: None,
        storage_addresses: Default::default(),
        agent_key: None,
        capabilities: Default::default(),
        links: Default::default(),
        member: None,
    }
}

/// The node may have belonged to another tenant, so this keeps only the operations that this tenant ordered, and the one that paused
/// one of its instances, whoever ordered that.
fn operations(state: &ClusterState, tenant: &TenantId, record: &NodeRecord) -> Vec<NodeOperation> {
    let pauses = || state.residents(&record.node.name).filter_map(|it| state.pause_of(it));
    let is_pause = |order: &Order| pauses().any(|it| it.by == order.by && it.reason == order.reason);
    let pausing = record.operations.last().filter(|it| is_pause(&it.order)).map(|it| it.intent.token);

    let is_shown = |it: &&NodeOperation| it.order.by.is_owner_in(tenant) || Some(it.intent.token) == pausing;
    let shown = record.operations.iter().filter(is_shown);
    shown.map(|it| NodeOperation { order: it.order.clone(), intent: steps::intent(&it.intent) }).collect()
}

/// Removes other tenants' names from a policy's selector.
fn policy(tenant: &TenantId, record: &PolicyRecord) -> PolicyRecord {
    let mut record = record.clone();
    record.policy.applies.tenants.retain(|applies| applies == tenant);
    record
}

fn part_of_view(view: &View, own: &ClusterState) -> View {
    let nodes = view.nodes.iter().filter(|(name, _)| own.nodes.contains_key(*name));
    let instances = view.instances.iter().filter(|(name, _)| own.instances.contains_key(*name));
    let plans = view.plans.iter().filter(|(id, _)| own.plans.contains_key(id));
    let is_own = |check: &Check| own.instances.values().any(|record| check.belongs_to(&record.instance));
    let checks = view.checks.iter().filter(|it| is_own(&it.check));

    View {
        applied: view.applied,
        member: view.member,
        at: view.at,
        leads: view.leads,
        not_acting: view.not_acting.clone().map(reason),
        members: view.members.iter().map(|(id, member)| (*id, member_view(member))).collect(),
        nodes: nodes.map(|(name, node)| (name.clone(), node_view(node))).collect(),
        instances: instances.map(|(name, waiting)| (name.clone(), reasons::all(waiting))).collect(),
        plans: plans.map(|(id, waiting)| (*id, reasons::all(waiting))).collect(),
        checks: checks.map(check_result).collect(),
        ..View::default()
    }
}

fn member_view(member: &MemberView) -> MemberView {
    MemberView {
        report_age: member.report_age,
        abstention: member.abstention.clone(),
        ..MemberView::default()
    }
}

fn node_view(node: &NodeView) -> NodeView {
    NodeView {
        observations: node.observations.clone(),
        probe_faults: node.probe_faults.clone(),
        power: node.power,
        waiting: reasons::all(&node.waiting),
        ..NodeView::default()
    }
}

fn check_result(result: &CheckResult) -> CheckResult {
    CheckResult {
        check: Arc::clone(&result.check),
        finding: reasons::finding(&result.finding),
        age: result.age,
        lasting: result.lasting,
    }
}

#[cfg(test)]
pub(crate) mod tests;
