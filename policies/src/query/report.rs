//! The text of a report: what failed, what was done, how long clients waited, what is wrong now, and what mends it.

use crate::model::{Cause, Phase, Plan, ProofMethod};
use crate::policy::window::second;
use crate::query::problems::{Impact, Problem, Severity};
use crate::state::{ClusterState, NodeState};
use crate::util::text::{listed, printable, shortened};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{InstanceId, NodeId, counted, first_of};

/// A summary fits into one chat message, so it has few of each. The details have more.
const NODES_MAX: usize = 3;
const INSTANCES_MAX: usize = 5;
const STEPS_MAX: usize = 3;
const DETAILS_MAX: usize = 20;
const TITLE_BYTES_MAX: usize = 120;
const DETAIL_BYTES_MAX: usize = 400;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub title: String,
    /// Names and fixed text only, because a chat service would interpret what a device says.
    pub summary: String,
    /// The problems as `hactl status` words them. Empty if there are none.
    pub details: String,
}

/// True for a failover that operators should hear of: any but a clean move that was ordered and has worked.
pub fn is_news(state: &ClusterState, plan: &Plan) -> bool {
    let decision = &plan.decision;
    let is_routine =
        decision.cause == Cause::Ordered && !decision.was_down && state.is_stopped_by_holder(plan);

    match plan.phase {
        Phase::Cancelled => false,
        Phase::Failed | Phase::Replaced | Phase::Aborted => true,
        Phase::Done => !(is_routine && plan.is_released()),
        Phase::Reserved | Phase::Stopping | Phase::Fencing | Phase::Moving | Phase::Starting => !is_routine,
    }
}

impl Report {
    /// `plans` have ended, and are oldest first. `problems` are all that the cluster has now.
    pub fn of_failovers(state: &ClusterState, plans: &[&Plan], problems: &[Problem]) -> Report {
        let mut title = vec![failover_title(state, plans)];
        title.extend(exposure(problems).into_iter().next());

        let paragraphs = [history(state, plans), present(state, plans, problems)];
        Report::new(&title.join("; "), &paragraphs, problems)
    }

    /// `first` is the most severe of the problems that are new.
    pub fn of_problem(state: &ClusterState, first: &Problem, problems: &[Problem]) -> Report {
        let title = exposure(std::slice::from_ref(first)).into_iter().next();
        let title = title.unwrap_or_else(|| format!("{}: {}", first.subject_text(), first.text));

        let running = Vec::from_iter(state.running().filter(|it| is_news(state, it)));
        let paragraphs = [history(state, &running), present(state, &running, problems)];
        Report::new(&title, &paragraphs, problems)
    }

    /// `running` are the instances whose outage has ended, while other problems of its report have not.
    pub fn of_return(state: &ClusterState, running: &[&InstanceId], problems: &[Problem]) -> Report {
        let verb = if running.len() == 1 { "is" } else { "are" };
        let title = format!("{} {verb} no longer down", names(running.iter().copied()));
        Report::new(&title, &[vec![format!("{title}.")], present(state, &[], problems)], problems)
    }

    /// `ended` are the titles of the reports whose problems have ended.
    pub fn of_recovery(ended: &[&str], problems: &[Problem]) -> Report {
        let remaining = problems.iter().filter(|it| needs_attention(it)).count();
        let (title, summary) = if remaining > 0 {
            let remaining = counted(remaining, "other problem");
            (
                format!("partly resolved; {remaining} open"),
                format!("What was reported earlier has ended. Still open: {remaining}; see hactl status"),
            )
        } else if problems.iter().any(|it| it.impact.is_some()) {
            let summary = "All is well again, apart from planned work; see hactl status";
            ("all is well again".to_owned(), summary.to_owned())
        } else {
            let summary = "All is well again. Every instance that should run does, and is protected.";
            ("all is well again".to_owned(), summary.to_owned())
        };

        let report = Report::new(&title, &[vec![summary]], problems);
        let ended = first_of(ended.iter().map(|it| format!("Ended: {it}")), DETAILS_MAX).join("\n");
        Report { details: format!("{ended}\n\n{}", report.details).trim_end().to_owned(), ..report }
    }

    fn new(title: &str, paragraphs: &[Vec<String>], problems: &[Problem]) -> Report {
        let paragraphs = paragraphs.iter().filter(|it| !it.is_empty()).map(|lines| lines.join("\n"));
        Report {
            title: shortened(&printable(title), TITLE_BYTES_MAX).into_owned(),
            summary: Vec::from_iter(paragraphs).join("\n\n"),
            details: details(problems),
        }
    }
}

fn needs_attention(problem: &Problem) -> bool {
    problem.severity > Severity::Info
}

fn names<'a>(instances: impl IntoIterator<Item = &'a InstanceId>) -> String {
    let names = first_of(instances.into_iter().map(ToString::to_string), INSTANCES_MAX);
    if names.len() > INSTANCES_MAX { names.join(", ") } else { listed(&names) }
}

fn failover_title(state: &ClusterState, plans: &[&Plan]) -> String {
    let instances = BTreeSet::from_iter(plans.iter().filter_map(|it| it.decision.instance.as_ref()));
    let Some(last) = plans.last().filter(|_| !instances.is_empty()) else {
        let nodes = BTreeSet::from_iter(plans.iter().map(|it| it.decision.from.to_string()));
        return format!("fence of {}", first_of(nodes, NODES_MAX).join(", "));
    };

    let nodes = BTreeSet::from_iter(instances.iter().filter_map(|it| Some(&state.instances.get(*it)?.node)));
    match nodes.first().filter(|_| nodes.len() == 1 && last.phase == Phase::Done) {
        Some(node) => format!("failover of {} to {node}", names(instances)),
        None => format!("failover of {}", names(instances)),
    }
}

/// What has happened on each node that was left, in the sequence of the failovers.
fn history(state: &ClusterState, plans: &[&Plan]) -> Vec<String> {
    let mut by_node: BTreeMap<&NodeId, Vec<&Plan>> = BTreeMap::new();
    for plan in plans {
        by_node.entry(&plan.decision.from).or_default().push(plan);
    }
    let mut groups = Vec::from_iter(by_node.into_values());
    groups.sort_by_key(|plans| plans.first().map(|it| it.id));

    let mut lines = vec![];
    for plans in groups.iter().take(NODES_MAX) {
        // The others may leave only because this one needs the node fenced.
        let reason =
            plans.iter().find(|it| it.decision.cause != Cause::NeighbourNeedsFence).or(plans.first());
        lines.extend(reason.map(|plan| cause(state, plan)));
        lines.extend(first_of(plans.iter().filter_map(|plan| failed_stop(plan)), INSTANCES_MAX));
        lines.extend(plans.iter().find_map(|plan| fence(plan)));

        let outcomes = plans.iter().filter_map(|plan| outcome(state, plan));
        lines.extend(first_of(outcomes, INSTANCES_MAX));
    }

    if groups.len() > NODES_MAX {
        let more = counted(groups.len() - NODES_MAX, "more node");
        lines.push(format!("For {more}, see hactl failover list"));
    }
    lines
}

fn cause(state: &ClusterState, plan: &Plan) -> String {
    let (node, cause) = (&plan.decision.from, plan.decision.cause_text());
    if plan.decision.cause.is_verdict() {
        format!("{node} failed at {}: {cause}.", second(state.downtime(plan).since))
    } else {
        format!("A failover from {node} began at {}: {cause}.", second(plan.at))
    }
}

/// Explains a fence in a move that has begun as a clean one.
fn failed_stop(plan: &Plan) -> Option<String> {
    let (instance, node) = (plan.decision.instance.as_ref()?, &plan.decision.from);
    let was_fenced_instead = plan.service_stop().is_some() && fence(plan).is_some();
    was_fenced_instead.then(|| format!("{node} did not confirm that {instance} has stopped."))
}

/// What was done to the node, unless it has only released its instance.
fn fence(plan: &Plan) -> Option<String> {
    let node = &plan.decision.from;
    match plan.proof.as_ref()?.accepted() {
        ProofMethod::PowerAndIsolation | ProofMethod::PowerAlone => Some(format!("{node} was powered off.")),
        ProofMethod::OperatorAndIsolation { .. } => {
            Some(format!("An operator confirmed that {node} is off."))
        }
        ProofMethod::IsolationAlone { .. } => {
            Some(format!("{node} was cut off from its volumes and networks. It may still have power."))
        }
        ProofMethod::Watchdog { .. } => {
            Some(format!("{node} was fenced by its watchdog. It may still have power."))
        }
        ProofMethod::Released | ProofMethod::Aborted { .. } => None,
    }
}

fn outcome(state: &ClusterState, plan: &Plan) -> Option<String> {
    let (instance, spare) = plan.decision.instance.as_ref().zip(plan.decision.spare.as_ref())?;

    let downtime = state.downtime(plan);
    let outcome = match (plan.phase, downtime.text()) {
        (Phase::Replaced, _) | (Phase::Failed, None) => format!("{instance} did not start on {spare}"),
        (_, Some(length)) => {
            // A service may answer before its unit has started, and a client may retry later.
            let about = if downtime.is_exact { "about " } else { "" };
            format!("{instance} was started on {spare}, and its clients waited {about}{length}")
        }
        (Phase::Done, None) if plan.decision.stays_stopped => {
            format!("{instance} was moved to {spare}, and stays stopped")
        }
        (Phase::Done, None) => format!("{instance} was started on {spare}, but has not passed its check"),
        (Phase::Aborted | Phase::Cancelled, None) => {
            format!("The move of {instance} to {spare} was {}", plan.phase)
        }
        (Phase::Reserved | Phase::Stopping | Phase::Fencing | Phase::Moving | Phase::Starting, None) => {
            format!("{instance} has not reached {spare} yet")
        }
    };
    Some(format!("{outcome} (failover {}).", plan.id))
}

/// What is off, down or unprotected now, and the next steps.
fn present(state: &ClusterState, plans: &[&Plan], problems: &[Problem]) -> Vec<String> {
    let left = BTreeSet::from_iter(plans.iter().map(|it| &it.decision.from));
    let mut lines = first_of(left.iter().filter_map(|node| quarantine(state, node)), NODES_MAX);
    lines.extend(exposure(problems).into_iter().map(|it| format!("{it}.")));

    // What concerns an instance's clients or its protection comes first.
    let mut urgent = Vec::from_iter(problems.iter().filter(|it| needs_attention(it)));
    urgent.sort_by_key(|it| it.impact.is_none());
    let of_left_nodes = problems.iter().filter(|it| it.node.as_ref().is_some_and(|node| left.contains(node)));

    let mut steps = vec![];
    for step in urgent.iter().copied().chain(of_left_nodes).filter_map(|it| it.next.as_ref()) {
        if steps.len() < STEPS_MAX && !steps.contains(&step) {
            steps.push(step);
        }
    }
    lines.extend(steps.iter().map(|step| format!("Next: {step}")));

    if lines.is_empty() {
        let is_well = urgent.is_empty();
        lines.push(if is_well { "Nothing needs attention." } else { "Next: hactl status" }.to_owned());
    }
    lines
}

fn quarantine(state: &ClusterState, node: &NodeId) -> Option<String> {
    let NodeState::Quarantined { proof, .. } = &state.nodes.get(node)?.state else { return None };

    let is_off = proof.leaves_nothing_held() && !proof.rests_on_watchdog();
    let condition = if is_off { "stays off" } else { "takes no service" };
    Some(format!("{node} {condition} until it is released."))
}

/// Says which instances are down, and then which are not protected.
fn exposure(problems: &[Problem]) -> Vec<String> {
    let affected = |is_meant: fn(Impact) -> bool| {
        let problems = problems.iter().filter(|it| needs_attention(it) && it.impact.is_some_and(is_meant));
        BTreeSet::from_iter(problems.filter_map(|it| it.instance.as_ref()))
    };
    let down = affected(Impact::is_down);
    let unprotected = &affected(|it| it == Impact::Unprotected) - &down;

    let sentence = |(instances, condition): (BTreeSet<&InstanceId>, &str)| {
        let verb = if instances.len() == 1 { "is" } else { "are" };
        (!instances.is_empty()).then(|| format!("{} {verb} {condition}", names(instances)))
    };
    [(down, "down"), (unprotected, "not protected")].into_iter().filter_map(sentence).collect()
}

fn details(problems: &[Problem]) -> String {
    let line = |text: String| shortened(&printable(&text), DETAIL_BYTES_MAX).into_owned();
    let describe = |problem: &Problem| {
        let what = line(format!("{}: {}", problem.subject_text(), problem.text));
        let next = problem.next.as_ref().map(|next| format!("\n  {}", line(format!("Next: {next}"))));
        format!("* {what}{}", next.unwrap_or_default())
    };

    let all = Vec::from_iter(problems.iter().filter(|it| needs_attention(it)));
    if all.is_empty() {
        return String::new();
    }

    let mut lines = vec!["Open problems:".to_owned()];
    lines.extend(all.iter().copied().take(DETAILS_MAX).map(describe));
    if all.len() > DETAILS_MAX {
        lines.push(format!("* {} more; see hactl status", all.len() - DETAILS_MAX));
    }
    lines.join("\n")
}
