//! Builds API responses as pure functions of the committed state and the leader's view.
//!
//! Each response is built in one place for all callers. Responses never include secrets, sealed or not.

mod inventory;
mod overview;
mod policy;
mod service;

use crate::security::seal;
use ha_api::types::{
    FailingStep, FailoverDetail, FailoverLine, InstanceDetail, InstanceLine, NextStep, NodeDetail, NodeLine,
    PolicyDetail,
};
use policies::query::escalation::escalations;
use policies::query::problems::{Advice, Remedy, failover_advice};
use policies::query::wait_end::end_text;
use policies::*;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The inputs of every response: the committed state and the leader's view of it.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub state: &'a ClusterState,
    pub view: &'a View,
    /// The responding member's time.
    pub now: Wall,
}

pub(crate) fn power(read: Option<Power>) -> &'static str {
    match read {
        Some(Power::On) => "on",
        Some(Power::Off) => "off",
        None => "no answer",
    }
}

impl Facts<'_> {
    /// Returns the last power reading of the node's BMC, as text. A node that has come up since it was read as off has none.
    pub(crate) fn power_of(&self, node: &NodeId) -> Option<String> {
        let (read, age) = self.view.nodes.get(node)?.power?;

        let has_come_up =
            |it: &NodeRecord| it.verdict == Verdict::Healthy && self.view.at.since(it.judged) < age;
        let is_outdated = read == Some(Power::Off) && self.state.nodes.get(node).is_some_and(has_come_up);
        (!is_outdated).then(|| power(read).to_owned())
    }

    /// Builds the response to `node list`.
    pub fn nodes(&self) -> Vec<NodeLine> {
        let line = |(name, record): (&NodeId, &NodeRecord)| NodeLine {
            name: name.clone(),
            state: record.state.clone(),
            state_name: record.state.name().to_owned(),
            verdict: record.health(),
            power: self.power_of(name),
            instance: self.residents(name).next(),
            instances: self.residents(name).collect(),
            cordoned: record.cordoned,
            maintenance: record.maintenance.is_some(),
            waiting: self.format_reasons(&self.node_waiting(record), Some(record)),
            judged: record.judged,
            agent: record.node.agent_key.is_some(),
            fencing: record.node.fencing.iter().map(FenceDevice::place).collect(),
            serial: record.node.identity.serial.clone(),
            domains: record.node.domains.clone(),
            labels: record.node.labels.clone(),
        };
        self.state.nodes.iter().map(line).collect()
    }

    /// The names of the node's instances.
    pub(crate) fn residents(&self, node: &NodeId) -> impl Iterator<Item = InstanceId> {
        self.state.residents(node).map(|it| it.instance.name.clone())
    }

    /// Returns why the cluster has not acted on a node yet. Uses the committed reasons if the view has none, as on a follower.
    pub(crate) fn node_waiting(&self, record: &NodeRecord) -> Vec<Waiting> {
        let from_view = self.view.nodes.get(&record.node.name).filter(|it| !it.waiting.is_empty());
        from_view.map_or_else(|| self.withheld(record), |it| it.waiting.clone())
    }

    /// The committed reasons for not acting on the node and its instances, each once.
    pub(crate) fn withheld(&self, record: &NodeRecord) -> Vec<Waiting> {
        let of_instances = self.state.residents(&record.node.name).filter_map(|it| self.state.withheld(it));

        let mut reasons = Vec::from_iter(record.withheld.clone());
        for reason in of_instances {
            if !reasons.contains(reason) {
                reasons.push(reason.clone());
            }
        }
        reasons
    }

    /// Formats wait reasons, each with the time that it has left.
    pub(crate) fn format_reasons(&self, reasons: &[Waiting], node: Option<&NodeRecord>) -> Vec<String> {
        let text = |reason| format!("{reason}{}", end_text(reason, self.state, node, self.now));
        reasons.iter().map(text).collect()
    }

    /// Builds the response to `node show`.
    pub fn node(&self, name: &NodeId) -> Option<NodeDetail> {
        let mut record = self.state.nodes.get(name)?.clone();
        seal::hide_node(Arc::make_mut(&mut record.node));
        let node = Arc::clone(&record.node);
        Some(NodeDetail {
            state_name: record.state.name().to_owned(),
            fence_warning: self.view.leads.and_then(|_| policies::fence_warning(self.state, self.view, name)),
            withheld: self.withheld(&record),
            record,
            view: self.view.nodes.get(name).cloned().unwrap_or_default(),
            instance: self.residents(name).next(),
            instances: self.residents(name).collect(),
            arrivals: self.state.arrivals(name).filter_map(|plan| plan.decision.instance.clone()).collect(),
            policy: self.state.policy_of_node(name).map(|(name, _)| name.clone()),
            checks: self.checks_matching(|check| match check {
                Check::Port(port) => node.ports.contains(port),
                Check::Free(free) => node.at_cloud(&free.provider) == Some(&free.node),
                Check::Blocked(blocked) => blocked.node == node.name,
                Check::Volume(_) | Check::Boot(_) | Check::Snapshot(_) | Check::Backup(_) => false,
            }),
            now: self.now,
        })
    }

    /// Builds the response to `instance list`.
    pub fn instances(&self) -> Vec<InstanceLine> {
        let moving: BTreeMap<&InstanceId, PlanId> = self
            .state
            .running()
            .filter_map(|plan| Some((plan.decision.instance.as_ref()?, plan.id)))
            .collect();
        let line = |(name, record): (&InstanceId, &InstanceRecord)| {
            self.instance_line(name, record, moving.get(name).copied())
        };
        self.state.instances.iter().map(line).collect()
    }

    fn instance_line(
        &self,
        name: &InstanceId,
        record: &InstanceRecord,
        failover: Option<PlanId>,
    ) -> InstanceLine {
        let Instance { volumes, networks, boot, needs, tenant, labels, .. } = &*record.instance;
        InstanceLine {
            name: name.clone(),
            node: record.node.clone(),
            verdict: self.state.nodes.get(&record.node).map(NodeRecord::health).unwrap_or_default(),
            epoch: record.epoch,
            policy: record.policy.clone(),
            failover,
            waiting: self
                .view
                .instances
                .get(name)
                .map(|reasons| self.format_reasons(reasons, None))
                .unwrap_or_default(),
            vlans: networks.iter().filter_map(Network::vlans).map(|it| it.vlan).collect(),
            volumes: volumes.iter().map(|volume| format!("{}/{}", volume.provider, volume.volume)).collect(),
            boot: boot.as_ref().map(|boot| boot.image.clone()),
            needs: needs.clone(),
            tenant: tenant.clone(),
            labels: labels.clone(),
            service: self.state.service_health(record),
            pause: self.state.pause_of(record).and_then(|order| order.pause),
        }
    }

    /// Builds the response to `instance show`.
    pub fn instance(&self, name: &InstanceId) -> Option<InstanceDetail> {
        let record = self.state.instances.get(name)?;
        let failover = self.state.plan_of_instance(name).map(|plan| plan.id);
        let plans = self.state.plans.values().rev();
        let its = plans.filter(|plan| plan.decision.instance.as_ref() == Some(name));
        Some(InstanceDetail {
            record: record.clone(),
            line: self.instance_line(name, record, failover),
            parts: self.parts(record),
            because: self.state.selection(name).map(|selection| selection.reason),
            can_release: self.state.can_release(record),
            neighbours: self.residents(&record.node).filter(|it| it != name).collect(),
            return_after: self.return_after(record),
            escalations: escalations(self.state, self.view, record),
            failovers: its.map(|plan| self.failover_line(plan)).collect(),
            checks: self.checks_matching(|check| check.belongs_to(&record.instance)),
            now: self.now,
        })
    }

    fn return_after(&self, record: &InstanceRecord) -> Option<Millis> {
        record.instance.home.as_ref()?;
        self.state.policies.get(&record.policy)?.policy.services.return_after
    }

    fn checks_matching(&self, concerns: impl Fn(&Check) -> bool) -> Vec<CheckResult> {
        self.view.checks.iter().filter(|checked| concerns(&checked.check)).cloned().collect()
    }

    /// Builds the response to `failover list`, newest first.
    pub fn failovers(&self) -> Vec<FailoverLine> {
        self.state.plans.values().rev().map(|plan| self.failover_line(plan)).collect()
    }

    fn failover_line(&self, plan: &Plan) -> FailoverLine {
        FailoverLine {
            id: plan.id,
            at: plan.at,
            instance: plan.decision.instance.clone(),
            from: plan.decision.from.clone(),
            spare: plan.decision.spare.clone(),
            cause: plan.decision.cause.clone(),
            by_owner: plan.decision.by_owner,
            is_return: plan.decision.is_return,
            lost: plan.decision.fault.as_ref().map(|it| it.dependency.clone()),
            phase: plan.phase,
            entered: plan.entered.last().map_or(plan.at, |(_, at)| *at),
            downtime: self.downtime(plan),
            stuck: plan.stuck.clone(),
            waiting: self.plan_waiting(plan, None),
        }
    }

    fn downtime(&self, plan: &Plan) -> Option<Downtime> {
        plan.decision.instance.is_some().then(|| self.state.downtime(plan))
    }

    /// Like [`Self::format_reasons`], for what a failover waits for.
    pub(crate) fn plan_waiting(&self, plan: &Plan, node: Option<&NodeRecord>) -> Vec<String> {
        let text = |reason| plan.wait_text(reason) + &end_text(reason, self.state, node, self.now);
        self.view.plans.get(&plan.id).into_iter().flatten().map(text).collect()
    }

    /// Builds the response to `failover show`.
    pub fn failover(&self, id: PlanId) -> Option<FailoverDetail> {
        let plan = self.state.plans.get(&id)?.clone();
        // A tenant's part of the state has cluster level 1, so `can_abort` is always false for a tenant.
        let can_abort = self.state.level.has(LevelRule::Abort) && !plan.phase.is_over();
        let failing = if can_abort { self.state.confirmable(&plan) } else { vec![] };
        let confirmable = failing.into_iter().map(failing_step).collect();

        let advice = if can_abort { failover_advice(self.state, &plan) } else { vec![] };
        let next_steps = advice.iter().map(next_step).collect();

        let (waiting, downtime) = (self.plan_waiting(&plan, None), self.downtime(&plan));
        Some(FailoverDetail { plan, downtime, waiting, confirmable, can_abort, next_steps, now: self.now })
    }

    /// Builds the response to `policy list`.
    pub fn policies(&self) -> Vec<PolicyDetail> {
        self.state.policies.keys().filter_map(|name| self.policy(name)).collect()
    }

    /// Builds the response to `policy get`.
    pub fn policy(&self, name: &PolicyId) -> Option<PolicyDetail> {
        let record = self.state.policies.get(name)?;
        let protects = |instance: &&InstanceRecord| instance.policy == *name;
        Some(PolicyDetail {
            name: name.clone(),
            version: record.version,
            order: record.order.clone(),
            instances: self.state.instances.values().filter(protects).count() as u64,
            policy: record.policy.clone(),
        })
    }

    /// Counts the nodes in each state, including states with no nodes.
    pub fn node_counts(&self) -> BTreeMap<String, u64> {
        let state_names = ["active", "spare", "reserved", "fencing", "quarantined", "cleaning"];
        let mut counts: BTreeMap<String, u64> =
            state_names.into_iter().map(|word| (word.to_owned(), 0)).collect();
        for record in self.state.nodes.values() {
            *counts.entry(record.state.name().to_owned()).or_default() += 1;
        }
        counts
    }
}

fn next_step(advice: &Advice) -> NextStep {
    let (order, step) = match advice.remedy {
        Remedy::ConfirmOff(_) => (Some("confirm-off"), None),
        Remedy::ConfirmStep(_, step) => (Some("confirm"), Some(step)),
        Remedy::Cancel(_) => (Some("cancel"), None),
        Remedy::Abort(_) => (Some("abort"), None),
        _ => (None, None),
    };
    NextStep { text: advice.to_string(), order: order.map(str::to_owned), step }
}

fn failing_step(first: &Intent) -> FailingStep {
    let risk = match first.action {
        Action::Revoke { .. } | Action::ClosePort { .. } => {
            "two machines use one volume or address as soon as the old node has power"
        }
        Action::Restore { .. } => "the instance starts with other data than ordered",
        Action::PowerOn { .. } | Action::SetBoot { .. } => {
            "the instance does not start, and the spare is fenced"
        }
        _ => "the instance starts without that volume or network",
    };
    FailingStep { step: first.token, action: first.action.to_string(), risk: risk.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::views::explain::explain;
    use crate::fixture::{BEGIN, ClusterFixture, healthy, mid_failover, moved, name};

    /// Returns the text that `explain` appends to this reason for n1, `seconds` after 05:20:00. The fence of n1 began at 05:21:00.
    fn added(fixture: &mut ClusterFixture, reason: &Waiting, seconds: u64) -> String {
        fixture.view.nodes.get_mut(&name("n1")).unwrap().waiting = vec![reason.clone()];
        let facts = Facts { state: &fixture.state, view: &fixture.view, now: Wall(BEGIN + seconds * 1000) };
        let text = explain(facts, "n1").unwrap().waiting.remove(0);
        text.strip_prefix(&reason.to_string()).unwrap().to_owned()
    }

    #[test]
    fn a_degraded_node_shows_its_deadline_once() {
        let (mut fixture, reason) = (mid_failover(), Waiting::Degraded { after: Millis::secs(30) });
        assert_eq!(added(&mut fixture, &reason, 68), "", "the verdict is not committed yet");
        fixture.state.nodes.get_mut(&name("n1")).unwrap().verdict = Verdict::Degraded;
        assert_eq!(added(&mut fixture, &reason, 68), "; about 30s left");
        assert_eq!(added(&mut fixture, &reason, 90), "", "it is overdue");
    }

    #[test]
    fn a_node_that_an_order_has_fenced_is_not_listed_as_healthy() {
        let mut fixture = healthy();
        let proof = moved().last_plan().proof.clone().unwrap();
        let n2 = fixture.state.nodes.get_mut(&name("n2")).unwrap();
        n2.state = NodeState::Quarantined { plan: PlanId(9), proof, unclean: None };

        let facts = Facts { state: &fixture.state, view: &fixture.view, now: Wall(BEGIN) };
        let listed = Vec::from_iter(facts.nodes().into_iter().map(|it| it.verdict));
        assert_eq!(listed, [Verdict::Healthy, Verdict::Unknown, Verdict::Healthy]);
    }

    #[test]
    fn the_fencing_limit_shows_when_the_next_fence_may_begin() {
        let mut fixture = mid_failover();
        let limit = |now, max| Waiting::FencesPer10Min { now, max };
        assert_eq!(added(&mut fixture, &limit(2, 2), 200), "", "one of the fences is unknown");
        let mut later = fixture.state.plans[&PlanId(9)].clone();
        (later.decision.from, later.intents[0].at) = (name("n0"), Wall(BEGIN + 180_000));
        fixture.state.plans.insert(PlanId(30), later);
        assert_eq!(added(&mut fixture, &limit(2, 2), 200), "; about 8m left");
        assert_eq!(added(&mut fixture, &limit(2, 1), 200), "; about 10m left");
    }

    #[test]
    fn a_cool_down_counts_from_the_end_of_the_command() {
        let mut fixture = mid_failover();
        fixture.state.policies.get_mut(&name("quick")).unwrap().policy.fencing.power_effect_max =
            Millis::secs(48);
        let reason = Waiting::Draining { older: "power off n1".into(), token: LogIndex(10) };
        assert_eq!(added(&mut fixture, &reason, 62), "; about 50s left");
        assert_eq!(added(&mut fixture, &reason, 110), "");
    }
}
