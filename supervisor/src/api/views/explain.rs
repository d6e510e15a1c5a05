//! `hactl explain`: what was observed, judged, planned, attempted and proved for a node, an instance or a failover.
//!
//! An on-call operator must see within a minute what the cluster concluded, what it did, and what it is waiting for. These are pure
//! functions of the committed state and the leader's view. They only format what was recorded and never re-evaluate it.

use crate::api::views::facts::Facts;
use ha_api::base::variant::variant_name;
use ha_api::progress::{self, outcome_text};
use ha_api::types::{Explanation, ExplanationLine, ExplanationSection, listed, state_text};
use policies::query::problems::{holder_fault, service_advice};
use policies::{
    Backup, Decision, Evidence, InstanceId, Intent, NodeId, NodeOperation, NodeRecord, Order, Phase, Plan,
    PlanId, Power, StartMethod, Waiting, Wall,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExplainError {
    #[error("there is no node, instance or failover {0:?}")]
    NotFound(String),
    #[error("{0:?} is both a node and an instance; write node/{0} or instance/{0}")]
    Ambiguous(String),
}

/// Explains `node/n1`, `instance/web`, `failover/f12`, or an unambiguous bare name.
pub fn explain(facts: Facts<'_>, target: &str) -> Result<Explanation, ExplainError> {
    let (kind, name) = match target.split_once('/') {
        Some((kind, name)) => (Some(kind), name),
        None => (None, target),
    };
    let matches_kind = |this: &str| kind.is_none_or(|kind| kind == this);
    let node = name.parse().ok().filter(|_| matches_kind("node")).and_then(|name| explain_node(facts, &name));
    let instance = name
        .parse()
        .ok()
        .filter(|_| matches_kind("instance"))
        .and_then(|name| explain_instance(facts, &name));
    let id: Option<PlanId> = name.strip_prefix('f').and_then(|_| name.parse().ok());
    let plan = id.filter(|_| matches_kind("failover")).and_then(|id| explain_plan(facts, id));
    match (node, instance, plan) {
        (Some(_), Some(_), _) => Err(ExplainError::Ambiguous(name.to_owned())),
        (Some(found), None, _) | (None, Some(found), _) | (None, None, Some(found)) => Ok(found),
        (None, None, None) => Err(ExplainError::NotFound(target.chars().take(80).collect())),
    }
}

fn explain_node(facts: Facts<'_>, name: &NodeId) -> Option<Explanation> {
    let record = facts.state.nodes.get(name)?;
    let takes_part = |plan: &&Plan| plan.decision.from == *name || plan.decision.spare.as_ref() == Some(name);
    let newest = facts.state.plans.values().rev().find(takes_part);
    // Each instance has its own failover. Those that ran beside the newest one are shown too.
    let is_shown = |plan: &&Plan| {
        newest.is_some_and(|it| it.id == plan.id || (record.is_shared() && !has_ended_by(plan, it.at)))
    };
    let plans = Vec::from_iter(facts.state.plans.values().filter(takes_part).filter(is_shown));

    let mut sections = vec![seen(facts, name), judged(record, newest, &facts.withheld(record))];
    sections.extend(plans.iter().flat_map(|plan| planned(facts, plan)));
    for (question, manual) in [("done by hand", true), ("done by the cluster", false)] {
        let operations = record.operations.iter().filter(|it| it.is_manual() == manual);
        let lines: Vec<ExplanationLine> = operations.flat_map(operation_lines).collect();
        sections.extend((!lines.is_empty()).then(|| section(question, lines, "nothing")));
    }

    let mut waiting = facts.format_reasons(&facts.node_waiting(record), Some(record));
    let running = plans.iter().filter(|plan| !plan.phase.is_over());
    waiting.extend(running.flat_map(|plan| facts.plan_waiting(plan, Some(record))));
    waiting.extend(facts.state.residents(name).filter_map(|it| awaited_stop(facts, it)));

    Some(finish(facts, format!("node/{name}"), node_summary(facts, record), waiting, sections))
}

fn has_ended_by(plan: &Plan, time: Wall) -> bool {
    plan.entered.iter().any(|(phase, at)| phase.is_over() && *at <= time)
}

fn node_summary(facts: Facts<'_>, record: &NodeRecord) -> String {
    let name = &record.node.name;
    let instances = Vec::from_iter(facts.residents(name));
    let mut summary =
        format!("{name} is {}; health: {}", state_text(&record.state, &instances), record.health());

    for resident in facts.state.residents(name) {
        let Some(health) = facts.state.service_health(resident) else { continue };
        let subject = if instances.len() > 1 { resident.instance.name.as_str() } else { "service" };
        summary.push_str(&format!("; {subject} {health}"));
    }
    summary.extend(holder_fault(record).map(|fault| format!("; {fault}")));
    if record.cordoned {
        summary.push_str("; cordoned, so it is not a failover target");
    }
    if let Some(order) = &record.maintenance {
        summary.push_str(&format!(
            "; in maintenance by {} ({}), so it is not fenced automatically",
            order.by, order.reason
        ));
    }
    summary
}

fn explain_instance(facts: Facts<'_>, name: &InstanceId) -> Option<Explanation> {
    let record = facts.state.instances.get(name)?;
    let node = facts.state.nodes.get(&record.node);
    let plan = facts.state.plans.values().rev().find(|plan| plan.decision.instance.as_ref() == Some(name));
    let health = facts.state.service_health(record);
    let mut sections = Vec::from_iter(health.as_ref().map(|health| service(facts, record, health)));
    sections.push(seen(facts, &record.node));
    let withheld = Vec::from_iter(facts.state.withheld(record).cloned());
    sections.extend(node.map(|it| judged(it, plan, &withheld)));
    sections.extend(plan.into_iter().flat_map(|plan| planned(facts, plan)));
    if let Some(newest) = record.backups.last() {
        sections.push(section("backed up", backed_up(newest), "nothing"));
    }
    let node_health = node.map(NodeRecord::health).unwrap_or_default();
    let mut summary = format!("{name} is assigned to {}; node health: {node_health}", record.node);
    summary.extend(health.map(|health| format!("; service: {}", health.condition)));
    let neighbours = Vec::from_iter(facts.residents(&record.node).filter(|it| it != name));
    summary.extend(
        (!neighbours.is_empty()).then(|| format!("; it shares the node with {}", listed(&neighbours))),
    );
    if let Some(order) = &record.evacuate {
        let Order { by, reason, .. } = &order.order;
        let what = match &order.destination {
            Some(_) => "move",
            None if order.is_release() => "node's release",
            None => "evacuation",
        };
        summary.push_str(&format!("; {by} requested its {what} ({reason})"));
    }

    let mut waiting = facts.format_reasons(facts.view.instances.get(name).map_or(&[], Vec::as_slice), node);
    if let Some(plan) = plan.filter(|plan| !plan.phase.is_over()) {
        waiting.extend(facts.plan_waiting(plan, node));
    } else if let Some(seen) = facts.view.nodes.get(&record.node) {
        waiting.extend(facts.format_reasons(&seen.waiting, node));
    }
    waiting.extend(awaited_stop(facts, record));
    Some(finish(facts, format!("instance/{name}"), summary, waiting, sections))
}

fn awaited_stop(facts: Facts<'_>, record: &policies::InstanceRecord) -> Option<String> {
    let (node, instance) = (&record.node, &record.instance.name);
    facts
        .state
        .has_unconfirmed_stop(record)
        .then(|| format!("{node} has not confirmed that {instance} has stopped"))
}

fn explain_plan(facts: Facts<'_>, id: PlanId) -> Option<Explanation> {
    let plan = facts.state.plans.get(&id)?;
    let what = match &plan.decision.instance {
        Some(instance) => format!("moves {instance} from {}", plan.decision.from),
        None => format!("fences {}", plan.decision.from),
    };
    let to = plan.decision.spare.as_ref().map(|spare| format!(" to {spare}")).unwrap_or_default();
    let mut summary = format!("{id} {what}{to}: {}", plan.phase);

    let reasons = facts.plan_waiting(plan, None);
    if let Some(stuck) = &plan.stuck {
        summary.push_str("; stuck, needs an operator");
        let is_listed = reasons.iter().any(|reason| reason.starts_with(stuck));
        summary.extend((!is_listed).then(|| format!(": {stuck}")));
    }
    Some(finish(facts, format!("failover/{id}"), summary, reasons, planned(facts, plan)))
}

fn finish(
    facts: Facts<'_>,
    about: String,
    summary: String,
    mut waiting: Vec<String>,
    sections: Vec<ExplanationSection>,
) -> Explanation {
    if let Some(detail) = &facts.view.not_acting {
        waiting.push(detail.to_string());
    }
    waiting.dedup();
    Explanation { about, answer: summary, waiting, sections, now: facts.now }
}

fn section(question: &str, lines: Vec<ExplanationLine>, none: &str) -> ExplanationSection {
    let lines = if lines.is_empty() { vec![ExplanationLine::now(none)] } else { lines };
    ExplanationSection { question: question.to_owned(), lines }
}

fn service(
    facts: Facts<'_>,
    record: &policies::InstanceRecord,
    health: &policies::ServiceHealth,
) -> ExplanationSection {
    let mut lines = vec![ExplanationLine { at: health.since, text: health.to_string() }];
    lines.extend(health.warnings.iter().map(|warning| ExplanationLine::now(format!("warning: {warning}"))));
    let advice = service_advice(facts.state, record, facts.now);
    lines.extend(advice.map(|advice| ExplanationLine::now(format!("next: {advice}"))));
    section("service", lines, "nothing")
}

fn seen(facts: Facts<'_>, name: &NodeId) -> ExplanationSection {
    let view = facts.view.nodes.get(name);
    let mut lines: Vec<ExplanationLine> = view
        .into_iter()
        .flat_map(|node| &node.observations)
        .map(|(member, observation)| ExplanationLine::now(format!("{member}: {observation}")))
        .collect();
    lines.extend(view.into_iter().flat_map(|node| node.probe_warnings()).map(ExplanationLine::now));
    for (member, view) in &facts.view.members {
        if let Some(abstention) = &view.abstention {
            lines.push(ExplanationLine::now(format!("{member} abstains: {abstention}")));
        }
    }
    if let Some((power, age)) = view.and_then(|view| view.power) {
        let read = match power {
            Some(Power::On) => "reported power on",
            Some(Power::Off) => "reported power off",
            None => "did not answer",
        };
        lines.push(ExplanationLine::now(format!("BMC {read} {} ago", ha_api::base::time::length(age))));
    }
    section("seen", lines, "no member has reported on it yet")
}

/// Builds the `judged` section. `plan` is the last failover that involved the node.
fn judged(record: &NodeRecord, plan: Option<&Plan>, withheld: &[Waiting]) -> ExplanationSection {
    let mut lines = vec![];
    if record.judged != Wall(0) {
        lines.push(ExplanationLine::at(record.judged, record.verdict.to_string()));
        // A finished failover sets its spare's verdict without evidence. Below cluster level 3, the record keeps an earlier verdict's
        // evidence, so show the failover's name instead.
        let has_judged = |plan: &&Plan| {
            plan.decision.spare.as_ref() == Some(&record.node.name)
                && plan.entered.last() == Some(&(Phase::Done, record.judged))
        };
        match plan.filter(has_judged) {
            Some(plan) => {
                lines.push(ExplanationLine::at(
                    record.judged,
                    format!("as seen at the end of failover {}", plan.id),
                ));
            }
            None => lines.extend(evidence(record.judged, &record.evidence)),
        }
    }
    for detail in withheld {
        lines.push(ExplanationLine::now(format!("no action taken: {detail}")));
    }
    if let Some(order) = &record.fence_order {
        lines
            .push(ExplanationLine::at(order.at, format!("{} requested a fence: {}", order.by, order.reason)));
    }
    if let Some(order) = &record.confirmed_off {
        lines.push(ExplanationLine::at(
            order.at,
            format!("{} confirmed that it is off: {}", order.by, order.reason),
        ));
    }
    section("judged", lines, "no verdict has been committed yet")
}

fn planned(facts: Facts<'_>, plan: &Plan) -> Vec<ExplanationSection> {
    let is_clean = is_clean_move(facts.state, plan);
    let attempted = plan.intents.iter().flat_map(attempt).collect();
    let proved = plan.proof.iter().map(|proof| {
        let release = plan.service_stop().filter(|_| is_clean).map(|stop| stop.token);
        let tokens = Vec::from_iter(release.into_iter().chain(proof.rests_on()).map(|it| it.to_string()));
        ExplanationLine::now(format!("{proof}; based on log entries {}", tokens.join(", ")))
    });
    let reached = progress::timeline(plan).into_iter().map(|(at, stage)| ExplanationLine::at(at, stage));
    vec![
        section("planned", decided(plan, is_clean || plan.service_stop().is_some()), "nothing"),
        section("attempted", attempted, "no action taken yet"),
        section(if is_clean { "released" } else { "proved" }, proved.collect(), "not yet"),
        section("reached", reached.collect(), "nothing yet"),
    ]
}

/// Formats the evidence with one line per member, so that the observations are easy to compare.
fn evidence(at: Wall, evidence: &Evidence) -> Vec<ExplanationLine> {
    let mut lines = vec![match evidence.dead {
        0 => "no member reports it down".to_owned(),
        1 => format!("reported down by 1 member, {} required", evidence.needed),
        dead => format!("reported down by {dead} members, {} required", evidence.needed),
    }];
    lines.extend(evidence.members.iter().map(|(member, observation)| format!("  {member}: {observation}")));
    lines.extend(
        evidence.abstentions.iter().map(|(member, abstention)| format!("  {member} abstains: {abstention}")),
    );
    lines.extend(evidence.power.map(|power| match power {
        Power::On => "  BMC: power on".to_owned(),
        Power::Off => "  BMC: power off".to_owned(),
    }));
    lines.into_iter().map(|line| ExplanationLine::at(at, line)).collect()
}

fn decided(plan: &Plan, stops_service: bool) -> Vec<ExplanationLine> {
    let Decision {
        instance,
        from,
        spare,
        cause: _,
        evidence: decision_evidence,
        policy,
        gates,
        runners_up,
        shutdown,
        start,
        rollback: _,
        stays_stopped: _,
        order: _,
        by_owner: _,
        is_return: _,
        was_down: _,
        preempts: _,
        fault: _,
    } = &plan.decision;
    let what = match (instance, spare) {
        (Some(instance), Some(spare)) => format!("{}: move {instance} from {from} to {spare}", plan.id),
        (Some(instance), None) => format!("{}: move {instance} away from {from}", plan.id),
        (None, _) => format!("{}: fence {from}", plan.id),
    };
    let (policy, version) = policy;
    let mut lines = vec![
        ExplanationLine::at(plan.at, what),
        ExplanationLine::at(plan.at, format!("cause: {}", plan.decision.cause_text())),
    ];
    let stop = if stops_service { "stop the service" } else { "shut down" };
    lines.extend(
        shutdown.map(|time| ExplanationLine::at(plan.at, format!("{from} has {time} to {stop} first"))),
    );
    lines.extend(match start {
        StartMethod::PowerOn => None,
        StartMethod::Warm => Some(ExplanationLine::at(plan.at, "warm spare: takes over without a boot")),
        StartMethod::Kexec => Some(ExplanationLine::at(plan.at, "hot spare: boots the instance's kernel with kexec")),
        StartMethod::Deploy => {
            let message =
                "the cloud deploys the instance on the spare and updates its ports to the spare's MAC addresses";
            Some(ExplanationLine::at(plan.at, message))
        }
        StartMethod::PowerCycle => Some(ExplanationLine::at(plan.at, "hot spare: starts with a power cycle")),
    });

    // Any other failover carries the evidence of a verdict that may be weeks old, and that did not cause it.
    if plan.decision.cause.is_verdict() {
        lines.extend(evidence(plan.at, decision_evidence));
    }
    lines.push(ExplanationLine::at(plan.at, format!("policy {policy} at version {version}")));
    lines.extend(gates.iter().map(|gate| {
        ExplanationLine::at(plan.at, format!("checked {}: {}", variant_name(&gate.name), gate.found))
    }));
    lines.extend(
        runners_up
            .iter()
            .map(|(node, detail)| ExplanationLine::at(plan.at, format!("{node} not chosen: {detail}"))),
    );
    lines
}

fn operation_lines(done: &NodeOperation) -> Vec<ExplanationLine> {
    let Order { by, reason, at, .. } = &done.order;
    let mut lines = vec![ExplanationLine::at(*at, format!("requested by {by}: {reason}"))];
    lines.extend(attempt(&done.intent));
    lines
}

/// Formats an instance's newest backup; `hactl instance show` lists the older ones.
fn backed_up(backup: &Backup) -> Vec<ExplanationLine> {
    let Order { by, reason, at, .. } = &backup.order;
    let mut lines = vec![ExplanationLine::at(*at, format!("{by} requested backup {}: {reason}", backup.id))];
    lines.extend(backup.intents.iter().flat_map(attempt));
    lines.extend(backup.remaining().map(|action| ExplanationLine::now(format!("{action}: not started yet"))));
    lines
}

fn attempt(intent: &Intent) -> Vec<ExplanationLine> {
    let Intent { token, leader, at, action, end, is_final: _ } = intent;
    let begun =
        Some(ExplanationLine::at(*at, format!("{action} (log entry {token}, leader epoch {leader})")));
    let end = end.as_ref().map(|(outcome, ended)| {
        let after = ha_api::base::time::length(ended.since(*at));
        ExplanationLine::at(*ended, format!("  {} (took {after})", outcome_text(outcome)))
    });
    let diagnosis = intent.diagnosis().iter().map(|line| ExplanationLine::at(*at, format!("  {line}")));
    begun.into_iter().chain(end).chain(diagnosis).collect()
}

/// Whether the old node's holder process stops the service, and no power-off has become necessary so far.
pub(crate) fn is_clean_move(state: &policies::ClusterState, plan: &policies::Plan) -> bool {
    let has_failed = plan.service_stop().is_some_and(|stop| stop.end.is_some()) && !plan.is_released();
    state.is_stopped_by_holder(plan) && !has_failed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{NOW, mid_failover};

    proptest::proptest! {
        #[test]
        fn any_name_is_explained_or_refused(text in "\\PC{0,100}") {
            let fixture = mid_failover();
            let facts = Facts { state: &fixture.state, view: &fixture.view, now: NOW };
            if let Err(error) = explain(facts, &text) {
                assert!(error.to_string().contains("there is no"), "{error}");
            }
        }
    }
}
