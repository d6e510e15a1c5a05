//! `hactl status`: is everything protected, what is wrong, what to do; then where instances run and the last failovers.

use super::layout::one_line;
use super::list::health;
use super::{Screen, Tone, counted, failovers, or_dash};
use policies::{Millis, first_of};
use std::collections::BTreeMap;
use supervisor::api::answers::{Attention, MemberLine, Status};
use supervisor::api::overview::{Overview, Placement};
use supervisor::api::services::ServiceCounts;
use supervisor::time;

/// Problems that are shown without `-o wide`; the rest is counted.
const ATTENTION_MAX: usize = 8;

/// Objects that are named before one sentence; the rest is counted.
const NAMED_MAX: usize = 8;

/// `hactl status`.
pub(crate) fn status(status: &Status, screen: &Screen) -> String {
    let overview = status.overview.clone().unwrap_or_else(|| from_older_member(status));
    let mut problems = [status.attention.as_slice(), &unfinished_members(status)].concat();
    if !status.local {
        // That its service is down does not say why it has no spare.
        let is_same =
            |it: &Attention, gap: &Attention| it.about == gap.about && !it.what.starts_with("service ");
        let is_new = |gap: &&Attention| !status.attention.iter().any(|it| is_same(it, gap));
        problems.extend(overview.unprotected.iter().filter(is_new).cloned());
        problems.extend(uncovered_losses(status).filter(|_| overview.unprotected.is_empty()));
        problems.extend(overview.warnings.iter().cloned());
    }
    let (tone, headline, next) = headline(status, overview.unprotected.len() as u64, &problems);
    let (tone, headline) = with_services(tone, headline, overview.services);
    let mut text = format!("{}\n", screen.tint(tone, &headline));
    if status.local {
        text.push_str(&format!("{}\n", age(status, screen)));
    }
    text.extend(next.map(|next| format!("Next:  {next}\n")));
    text.push_str(&match (problems.is_empty(), tone) {
        (false, _) => attention(&problems, screen),
        (true, Tone::Good | Tone::Strong) => "Nothing needs attention.\n".to_owned(),
        (true, Tone::Bad | Tone::Careful) => String::new(),
    });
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

/// A member of the first release only names the instances that would not fail over.
fn from_older_member(status: &Status) -> Overview {
    let uncovered = status.coverage.iter().flat_map(|it| &it.instances_uncovered);
    let moving = status.failovers.iter().filter_map(|it| it.instance.as_ref());
    let gap = |name| problem(format!("instance/{name}"), "not protected", "hactl coverage");
    Overview { unprotected: uncovered.chain(moving).map(gap).collect(), ..Overview::default() }
}

fn problem(about: String, what: &str, next: &str) -> Attention {
    Attention { about, what: what.to_owned(), next: Some(next.to_owned()) }
}

/// Whether everything is protected and, if the whole cluster is at fault, what to do.
fn headline(
    status: &Status,
    unprotected: u64,
    problems: &[Attention],
) -> (Tone, String, Option<&'static str>) {
    let stopped = |why: &str, next| (Tone::Bad, format!("NOT PROTECTED: {why}"), Some(next));
    let all = status.instances;
    let ready = format!(
        "{} of {all} instance{} can fail over",
        all.saturating_sub(unprotected),
        if all == 1 { "" } else { "s" }
    );
    if status.local {
        stopped(
            "no quorum, so nothing can fail over",
            "start or reconnect a majority of the voters; see hactl member list",
        )
    } else if let Some(why) = &status.not_acting {
        stopped(why, "hactl status --watch")
    } else if let Some(why) = &status.not_judging {
        let next = "check the members' network; if the nodes are really dead: hactl instance evacuate NAME --reason TEXT";
        stopped(&format!("failure detection is suspended: {why}"), next)
    } else if all == 0 {
        (Tone::Strong, "No instances to protect yet".to_owned(), Some("hactl apply -f FILE"))
    } else if !status.armed.armed {
        let is_unverified = status.attention.iter().any(|it| it.about == "cluster");
        stopped(
            "the cluster is disarmed",
            if is_unverified { "hactl verify" } else { "hactl arm --reason TEXT" },
        )
    } else if status.coverage.is_none() {
        stopped("the leader has not checked the spares yet", "hactl status --watch")
    } else if unprotected >= all {
        (Tone::Bad, format!("NOT PROTECTED: {ready}"), None)
    } else if unprotected > 0 {
        (Tone::Bad, format!("PARTLY PROTECTED: {ready}"), None)
    } else if problems.is_empty() {
        (Tone::Good, format!("PROTECTED: {ready}"), None)
    } else {
        (Tone::Careful, format!("PROTECTED, with warnings: {ready}"), None)
    }
}

/// A service that does not run comes before the word that it is protected.
fn with_services(tone: Tone, headline: String, services: ServiceCounts) -> (Tone, String) {
    let ServiceCounts { down, unknown, starting } = services;
    let counts = [(down, "down"), (unknown, "unknown"), (starting, "starting")].into_iter();
    let counts = counts
        .filter(|(count, _)| *count > 0)
        .map(|(count, word)| format!("{} {word}", counted(count, "service")));
    let counts = Vec::from_iter(counts).join(", ");
    let ready = headline.split_once(": ").filter(|(word, _)| word.starts_with("PROTECTED"));
    match ready {
        _ if counts.is_empty() => (tone, headline),
        None => (tone, format!("{headline}; {counts}")),
        Some((_, ready)) if down > 0 => (Tone::Bad, format!("SERVICE DOWN: {counts}; {ready}")),
        Some((_, ready)) if unknown > 0 => (Tone::Bad, format!("SERVICE UNKNOWN: {counts}; {ready}")),
        Some((_, ready)) => (Tone::Careful, format!("STARTING: {counts}; {ready}")),
    }
}

/// The warning above any screen that no quorum has confirmed.
pub(crate) fn stale_notice(status: &Status, screen: &Screen) -> String {
    screen.fit(&format!("No quorum. {}", age(status, screen)))
}

fn age(status: &Status, screen: &Screen) -> String {
    let heard = match status.majority_age() {
        Some(age) => format!("last reached a majority {} ago", time::length(age)),
        None => "has not reached a majority since it started".to_owned(),
    };
    let last = status.overview.as_ref().and_then(|it| it.last_event_at);
    let last = last.map(|at| format!("\nLast recorded change: {}.", screen.at(at))).unwrap_or_default();
    format!("Stale data from member {}, which {heard}.{last}", status.answered_by.0)
}

/// Members without a report, of which the cluster's own list of problems knows nothing.
fn unfinished_members(status: &Status) -> Vec<Attention> {
    let unheard =
        status.members.iter().filter(|it| it.id != status.answered_by && it.report_age_ms.is_none());
    let line = |MemberLine { id, voter, .. }: &MemberLine| {
        let (what, next) = match voter {
            true => ("has not reported", format!("check ha-supervisord and the network on {id}")),
            false => (
                "is a learner and does not vote",
                format!("repeat hactl member add, or withdraw it: hactl member remove {}", id.0),
            ),
        };
        problem(format!("member/{id}"), what, &next)
    };
    unheard.map(line).collect()
}

fn uncovered_losses(status: &Status) -> Option<Attention> {
    let domains = &status.coverage.as_ref()?.losses_uncovered;
    let next = format!("hactl coverage --losing {}", domains.first()?);
    let what = if domains.len() == 1 {
        "losing it would cause an outage"
    } else {
        "losing any one would cause an outage"
    };
    Some(problem(first_of(domains.iter().cloned(), NAMED_MAX).join(", "), what, &next))
}

fn placements(status: &Status, placements: &[Placement], screen: &Screen) -> String {
    let row = |it: &Placement| {
        let spare = it.spare.as_ref().filter(|_| !status.local).map(ToString::to_string);
        vec![
            it.instance.to_string(),
            it.node.to_string(),
            health(&it.verdict, it.service.as_ref(), screen),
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

fn armed(status: &Status, screen: &Screen) -> String {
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
            format!("{} ({by}{until})", screen.tint(Tone::Careful, "no, monitoring only"))
        }
    }
}

pub(super) fn members(status: &Status, screen: &Screen) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let learners = status.members.len() - voters;
    let leader = status.members.iter().find(|member| member.leader);
    let leads = match leader {
        Some(leader) if status.local => format!("member {} was the last leader", leader.id.0),
        Some(leader) => format!("member {} leads", leader.id.0),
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
        text.push_str(&screen.tint(Tone::Careful, &format!(", member {} not upgraded", member.id.0)));
    }
    let late = |member: &&MemberLine| member.voter && !member.is_heard_by(status.answered_by);
    for member in status.members.iter().filter(late) {
        let since = match member.report_age_ms {
            Some(age) => format!("silent for {}", time::length(Millis(age))),
            None => "never reported".to_owned(),
        };
        text.push_str(&screen.tint(Tone::Bad, &format!(", member {} {since}", member.id.0)));
    }
    text
}

fn nodes(status: &Status, screen: &Screen) -> String {
    let order = ["active", "spare", "reserved", "fencing", "quarantined", "cleaning"];
    let count = |word: &str| status.nodes.get(word).copied().unwrap_or(0);
    let all: u64 = status.nodes.values().sum();
    let part = |word: &&str| {
        let text = format!("{} {word}", count(word));
        match *word {
            "spare" if count(word) == 0 => Some(screen.tint(Tone::Bad, &text)),
            "active" | "spare" => Some(text),
            _ if count(word) == 0 => None,
            _ => Some(screen.tint(Tone::Careful, &text)),
        }
    };
    format!("{all}: {}", order.iter().filter_map(part).collect::<Vec<_>>().join(", "))
}

fn attention(problems: &[Attention], screen: &Screen) -> String {
    let mut text = format!("\n{}\n", screen.tint(Tone::Careful, "Needs attention"));
    let groups = grouped(problems);
    let max = if screen.wide { groups.len() } else { ATTENTION_MAX };
    for (first, about) in groups.iter().take(max) {
        text.push_str(&format!(
            "  {}: {}\n",
            screen.tint(Tone::Strong, &named(about)),
            one_line(&first.what)
        ));
        text.extend(first.next.iter().map(|next| format!("    Next:  {next}\n")));
    }
    let more: usize = groups.iter().skip(max).map(|(_, about)| about.len()).sum();
    if more > 0 {
        text.push_str(&format!("  and {more} more; `hactl status -o wide` shows them\n"));
    }
    text
}

/// Each sentence once, in the order in which it is said first, with all that it is about.
fn grouped(attention: &[Attention]) -> Vec<(&Attention, Vec<&str>)> {
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    let mut groups: Vec<(&Attention, Vec<&str>)> = vec![];
    for item in attention {
        let place = *places.entry(&item.what).or_insert(groups.len());
        match groups.get_mut(place) {
            Some((_, about)) => about.push(&item.about),
            None => groups.push((item, vec![&item.about])),
        }
    }
    groups
}

/// `node/n3, n4, n7`: the kind once.
fn named(about: &[&str]) -> String {
    let mut kind = "";
    let mut names: Vec<String> = vec![];
    for object in about.iter().take(NAMED_MAX) {
        let (of_kind, name) = object.split_once('/').unwrap_or(("", object));
        names.push(if of_kind == kind && !kind.is_empty() { name } else { object }.to_owned());
        kind = of_kind;
    }
    let more = about.len().saturating_sub(NAMED_MAX);
    names.extend((more > 0).then(|| format!("{more} more")));
    names.join(", ")
}
