//! `hactl status`: outages, protection and next steps, followed by instance placement and recent failovers.

mod problem_list;

use super::layout::one_line;
use super::list::health;
use super::{Screen, Tone, counted, failovers, or_dash};
use ha_api::base::time;
use ha_api::base::variant::variant_name;
use ha_api::types::{AttentionItem, ClusterStatus, InstancePlacement, MemberLine, Overview, ProblemLine};
use policies::Millis;
use policies::query::problems::{Impact, ProblemCode, Severity};
use problem_list::ProblemList;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of objects named for one message; the rest are counted.
const NAMED_MAX: usize = 8;

pub(crate) fn status(status: &ClusterStatus, screen: &Screen) -> String {
    let (overview, problems) = &contents(status);
    let (tone, headline, next) = headline(status, overview, problems);
    let mut text = format!("{}\n", screen.tint(tone, &headline));
    if status.local {
        text.push_str(&format!("{}\n", age(status, screen)));
    }
    text.extend(next.map(|next| format!("Next:  {next}\n")));
    // The headline or the footer already reports these.
    let already_reported =
        [ProblemCode::NotActing, ProblemCode::LeaseTooShort, ProblemCode::NotJudging, ProblemCode::Disarmed]
            .map(|code| variant_name(&code));
    let notes = ProblemList::of(problems, &status.omitted, |_, severity| severity == Severity::Info);
    let faults = ProblemList::of(problems, &status.omitted, |code, severity| {
        severity > Severity::Info && !already_reported.iter().any(|it| it == code)
    });
    if faults.total() == 0 && matches!(tone, Tone::Good | Tone::Strong) {
        text.push_str("Nothing needs attention.\n");
    }
    text.push_str(&faults.section(&screen.tint(Tone::Warning, "Needs attention"), screen));
    text.push_str(&notes.section(&screen.tint(Tone::Strong, "Planned work and notes"), screen));
    text.push_str(&placements(status, &overview.placements, screen));
    let recent = [status.failovers.as_slice(), &overview.finished].concat();
    if !recent.is_empty() {
        text.push_str(&format!(
            "\n{}\n{}",
            screen.tint(Tone::Strong, "Last failovers"),
            failovers(&recent, screen)
        ));
    }
    text.push_str(&format!("\nCluster    {}\n", screen.tint(Tone::Strong, &status.cluster)));
    text.push_str(&format!("Armed      {}\n", one_line(&armed(status, screen))));
    text.push_str(&format!("Members    {}\n", members(status, screen)));
    text.push_str(&format!("Nodes      {}\n", nodes(status, screen)));
    screen.fit(&text)
}

/// `hactl status --check`: the exit code and output of a monitoring plug-in. The first line is self-contained.
pub(crate) fn check(status: &ClusterStatus) -> (u8, String) {
    let (overview, problems) = &contents(status);
    let count = |severity| ProblemList::of(problems, &status.omitted, |_, it| it == severity).total();
    let (critical, warning) = (count(Severity::Critical), count(Severity::Warning));
    let (code, result) = match (critical, warning) {
        _ if status.local => (2, "CRITICAL"),
        (1.., _) => (2, "CRITICAL"),
        (0, 1..) => (1, "WARNING"),
        (0, 0) if status.coverage.is_none() => (3, "UNKNOWN"),
        (0, 0) => (0, "OK"),
    };
    // Replace `|`, which starts the performance data in a monitoring plug-in's output.
    let plain = |text: &str| one_line(text).replace('|', "/");
    let headline = plain(&headline(status, overview, problems).1);
    let mut text = format!("{result} - {headline} | critical={critical} warning={warning}\n");
    let faults = ProblemList::of(problems, &status.omitted, |_, severity| severity > Severity::Info);
    for (about, what) in faults.first_messages() {
        text.push_str(&format!("{about}: {}\n", plain(what)));
    }
    (code, text)
}

fn contents(status: &ClusterStatus) -> (Overview, Vec<ProblemLine>) {
    let overview = status.overview.clone().unwrap_or_else(|| older_overview(status));
    let problems = status.problems.clone().unwrap_or_else(|| older_problems(status, &overview));
    (overview, problems)
}

/// Builds the overview for a member that runs the first software release. Such a member reports only which instances would not fail over.
fn older_overview(status: &ClusterStatus) -> Overview {
    let uncovered = status.coverage.iter().flat_map(|it| &it.instances_uncovered);
    let moving = status.failovers.iter().filter_map(|it| it.instance.as_ref());
    let gap = |name| line(format!("instance/{name}"), "not protected", "hactl coverage");
    Overview { unprotected: uncovered.chain(moving).map(gap).collect(), ..Overview::default() }
}

/// Builds the problem list for a member on an older software release, which reports neither such a list nor severities.
fn older_problems(status: &ClusterStatus, overview: &Overview) -> Vec<ProblemLine> {
    let problem =
        |code, severity, line| ProblemLine { code, severity, line, node: None, instance: None, impact: None };
    let of_cluster = |code, severity, what: Option<&str>, next| {
        Some(problem(variant_name(&code), severity, line("cluster".to_owned(), what?, next)))
    };
    let is_unverified = status.attention.iter().any(|it| it.about == "cluster");
    let arm = if is_unverified { "hactl verify" } else { "hactl arm --reason TEXT" };
    let cluster = [
        of_cluster(
            ProblemCode::NotActing,
            Severity::Critical,
            status.not_acting.as_deref(),
            "hactl member list",
        ),
        of_cluster(
            ProblemCode::NotJudging,
            Severity::Critical,
            status.not_judging.as_deref(),
            "hactl member list",
        ),
        of_cluster(
            ProblemCode::Disarmed,
            Severity::Warning,
            (!status.armed.armed).then_some("disarmed"),
            arm,
        ),
    ];
    let is_new = |gap: &&AttentionItem| !status.attention.iter().any(|it| it.about == gap.about);
    let others = status.attention.iter().chain(overview.unprotected.iter().filter(is_new));
    let others = others.map(|it| problem(String::new(), Severity::Warning, it.clone()));
    cluster.into_iter().flatten().chain(others).collect()
}

fn line(about: String, what: &str, next: &str) -> AttentionItem {
    AttentionItem { about, what: what.to_owned(), next: Some(next.to_owned()) }
}

/// Builds the headline: which instances are down, and whether the others are protected. Adds the next step for a cluster-wide fault.
fn headline<'a>(
    status: &ClusterStatus,
    overview: &Overview,
    problems: &'a [ProblemLine],
) -> (Tone, String, Option<&'a str>) {
    let (tone, label, text, next) = protection(status, overview, problems);
    let (unknown, starting) =
        (variant_name(&ProblemCode::ServiceUnknown), variant_name(&ProblemCode::ServiceStarting));
    let kind = |code: &str, severity, impact| match impact {
        Some(Impact::Down | Impact::ServiceDown) if severity == Severity::Info => {
            Some((3, "DOWN FOR PLANNED WORK"))
        }
        Some(Impact::Down) => Some((0, "DOWN")),
        Some(Impact::ServiceDown) => Some((1, "SERVICE DOWN")),
        _ if code == unknown => Some((2, "SERVICE UNKNOWN")),
        _ if code == starting => Some((4, "STARTING")),
        _ => None,
    };
    let (mut outages, mut is_unplanned) = (BTreeMap::<_, BTreeSet<_>>::new(), false);
    // Report no outages from a status without a quorum: the instances may run elsewhere by now.
    for problem in problems.iter().filter(|_| !status.local) {
        if let (Some(kind), Some(name)) =
            (kind(&problem.code, problem.severity, problem.impact), &problem.instance)
        {
            outages.entry(kind).or_default().insert(name);
            is_unplanned |= problem.severity > Severity::Info;
        }
    }
    if outages.is_empty() {
        return (tone, format!("{}{text}", label.prefix()), next);
    }
    let outages = outages.iter().map(|(outage @ (_, label), names)| {
        let omitted = status
            .omitted
            .problems
            .iter()
            .filter(|it| kind(&it.code, it.severity, it.impact) == Some(*outage));
        let more = names.len().saturating_sub(NAMED_MAX) + omitted.map(|it| it.count).sum::<usize>();

        let mut named = Vec::from_iter(names.iter().take(NAMED_MAX).map(ToString::to_string));
        named.extend((more > 0).then(|| format!("and {more} more")));
        format!("{label}: {}; ", named.join(", "))
    });
    // Omit the label "PROTECTED", which would contradict the outages listed before it.
    let prefix =
        if matches!(label, Protection::Full | Protection::WithWarnings) { "" } else { label.prefix() };
    (if is_unplanned { Tone::Bad } else { Tone::Warning }, String::from_iter(outages) + prefix + &text, next)
}

#[derive(Clone, Copy)]
enum Protection {
    Full,
    WithWarnings,
    Partial,
    Missing,
    AllStopped,
    NoInstances,
}

impl Protection {
    fn prefix(self) -> &'static str {
        match self {
            Protection::Full => "PROTECTED: ",
            Protection::WithWarnings => "PROTECTED, with warnings: ",
            Protection::Partial => "PARTLY PROTECTED: ",
            Protection::Missing => "NOT PROTECTED: ",
            Protection::AllStopped => "STOPPED: ",
            Protection::NoInstances => "",
        }
    }
}

/// What keeps every instance from failing over, if anything does, and the next step.
pub(crate) fn why_none_fails_over<'a>(
    status: &ClusterStatus,
    problems: &'a [ProblemLine],
) -> Option<(String, Option<&'a str>)> {
    let next = |code| {
        let code = variant_name(&code);
        problems.iter().find(|it| it.code == code)?.line.next.as_deref()
    };

    if status.local {
        let next = "start or reconnect a majority of the voters; see hactl member list";
        Some(("no quorum, so nothing can fail over".to_owned(), Some(next)))
    } else if let Some(reason) = &status.not_acting {
        Some((reason.clone(), next(ProblemCode::NotActing).or(next(ProblemCode::LeaseTooShort))))
    } else if let Some(reason) = &status.not_judging {
        Some((format!("failure detection is suspended: {reason}"), next(ProblemCode::NotJudging)))
    } else if status.instances == 0 {
        None
    } else if !status.armed.armed {
        Some((
            "the cluster is disarmed".to_owned(),
            next(ProblemCode::Unverified).or(next(ProblemCode::Disarmed)),
        ))
    } else if status.coverage.is_none() {
        Some(("the leader has not checked the spares yet".to_owned(), Some("hactl status --watch")))
    } else {
        None
    }
}

fn protection<'a>(
    status: &ClusterStatus,
    overview: &Overview,
    problems: &'a [ProblemLine],
) -> (Tone, Protection, String, Option<&'a str>) {
    let not_protected = |reason: &str, next| (Tone::Bad, Protection::Missing, reason.to_owned(), next);
    let all = status.instances.saturating_sub(overview.stopped);
    let unprotected = (overview.unprotected.len() + status.omitted.unprotected) as u64;
    let mut ready =
        format!("{} of {} can fail over", all.saturating_sub(unprotected), counted(all, "instance"));
    ready.extend((overview.stopped > 0).then(|| format!(", {} stopped", overview.stopped)));
    if let Some((reason, next)) = why_none_fails_over(status, problems) {
        not_protected(&reason, next)
    } else if status.instances == 0 {
        (
            Tone::Strong,
            Protection::NoInstances,
            "No instances to protect yet".to_owned(),
            Some("hactl apply -f FILE"),
        )
    } else if all == 0 {
        (Tone::Strong, Protection::AllStopped, "every instance is stopped".to_owned(), None)
    } else if unprotected >= all {
        not_protected(&ready, None)
    } else if unprotected > 0 {
        (Tone::Bad, Protection::Partial, ready, None)
    } else if problems.iter().all(|it| it.severity == Severity::Info) {
        (Tone::Good, Protection::Full, ready, None)
    } else {
        (Tone::Warning, Protection::WithWarnings, ready, None)
    }
}

/// The warning shown above data that no quorum has confirmed.
pub(crate) fn stale_notice(status: &ClusterStatus, screen: &Screen) -> String {
    screen.fit(&format!("No quorum. {}", age(status, screen)))
}

fn age(status: &ClusterStatus, screen: &Screen) -> String {
    let last_contact = match status.majority_age() {
        Some(age) => format!("last reached a majority {} ago", time::length(age)),
        None => "has not reached a majority since it started".to_owned(),
    };
    let last = status.overview.as_ref().and_then(|it| it.last_event_at);
    let last = last.map(|at| format!("\nLast recorded change: {}.", screen.at(at))).unwrap_or_default();
    let lease = status.overview.as_ref().and_then(|it| it.shortest_lease);
    let lease = lease.map(|lease| {
        format!(
            "\nA service that a watchdog guards has stopped if its node has reached no majority for {lease}."
        )
    });
    let lease = lease.unwrap_or_default();

    let member = status.members.iter().find(|it| it.id == status.answered_by);
    let machine = member.map_or_else(|| status.answered_by.to_string(), MemberLine::machine);
    format!("Stale data from {machine}, which {last_contact}.{last}{lease}")
}

fn placements(status: &ClusterStatus, placements: &[InstancePlacement], screen: &Screen) -> String {
    let row = |it: &InstancePlacement| {
        let spare = it.spare.as_ref().filter(|_| !status.local).map(ToString::to_string);
        vec![
            it.instance.to_string(),
            it.node.to_string(),
            health(&it.verdict, it.service.as_ref(), it.pause, screen),
            or_dash(spare),
        ]
    };
    let table =
        screen.table(&["INSTANCE", "NODE", "HEALTH", "SPARE"], placements.iter().map(row).collect(), "");
    match status.instances {
        0 => String::new(),
        all if all == placements.len() as u64 => format!("\n{table}"),
        all => format!("\n{table}`hactl instance list` shows all {all} instances.\n"),
    }
}

fn armed(status: &ClusterStatus, screen: &Screen) -> String {
    let order = &status.armed.order;
    let by = match order.at.0 {
        0 => order.reason.clone(),
        _ => format!("{}: {}, {}", order.by, order.reason, screen.at(order.at)),
    };
    match status.armed.armed {
        true => format!("{} ({by})", screen.tint(Tone::Good, "yes")),
        false => {
            let until =
                order.until.map_or_else(String::new, |until| format!(", re-arms {}", screen.deadline(until)));
            format!("{} ({by}{until})", screen.tint(Tone::Warning, "no, monitoring only"))
        }
    }
}

pub(super) fn members(status: &ClusterStatus, screen: &Screen) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let learners = status.members.len() - voters;
    let leader = status.members.iter().find(|member| member.leader);
    let leads = match leader {
        Some(leader) if status.local => format!("{} was the last leader", leader.machine()),
        Some(leader) => format!("{} leads", leader.machine()),
        None => screen.tint(Tone::Bad, "no leader"),
    };
    let plural = if voters == 1 { "" } else { "s" };
    let mut text = format!("{voters} voter{plural}, {leads}");
    if learners > 0 {
        text.push_str(&format!(", {learners} learning"));
    }
    let newest = status.members.iter().filter_map(|member| member.supports_level).max();
    for member in status.members.iter().filter(|it| it.supports_level.is_some() && it.supports_level < newest)
    {
        text.push_str(&screen.tint(Tone::Warning, &format!(", {} not upgraded", member.machine())));
    }
    let late = |member: &&MemberLine| member.voter && !member.is_reachable_from(status.answered_by);
    for member in status.members.iter().filter(late) {
        let since = match member.report_age_ms {
            Some(age) => format!("silent for {}", time::length(Millis(age))),
            None => "never reported".to_owned(),
        };
        text.push_str(&screen.tint(Tone::Bad, &format!(", {} {since}", member.machine())));
    }
    text
}

fn nodes(status: &ClusterStatus, screen: &Screen) -> String {
    let order = ["active", "spare", "reserved", "fencing", "quarantined", "cleaning"];
    let count = |word: &str| status.nodes.get(word).copied().unwrap_or(0);
    let all: u64 = status.nodes.values().sum();
    // A shared node is the spare of other nodes' instances, although it counts as active.
    let has_spare = status.overview.iter().flat_map(|it| &it.placements).any(|it| it.spare.is_some());
    let part = |word: &&str| {
        let text = format!("{} {word}", count(word));
        match *word {
            "spare" if count(word) == 0 && has_spare => None,
            "spare" if count(word) == 0 => Some(screen.tint(Tone::Bad, &text)),
            "active" | "spare" => Some(text),
            _ if count(word) == 0 => None,
            _ => Some(screen.tint(Tone::Warning, &text)),
        }
    };
    format!("{all}: {}", order.iter().filter_map(part).collect::<Vec<_>>().join(", "))
}
