//! What a candidate policy would have done, as `hactl policy replay` prints it.

use super::{Screen, Tone};
use ha_api::base::time::{length, local};
use policies::query::replay::{Actions, Replay, ReplayDifference, ReplayFence};
use policies::{MemberId, Millis, Wall};
use serde::{Deserialize, Serialize};

/// Maximum number of table rows. JSON and YAML output contain all.
const ROWS_MAX: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplayOutput {
    /// The source of the candidate policy.
    pub candidate: String,
    /// Members whose record is missing, and why.
    pub missing: Vec<(MemberId, String)>,
    pub failover_takes: Millis,
    /// The number of failovers that `failover_takes` is the median of; 0 if it was given or assumed.
    pub failovers_measured: usize,
    pub replay: Replay,
}

pub(crate) fn replay_report(output: &ReplayOutput, screen: &Screen) -> String {
    let ReplayOutput { replay, candidate, .. } = output;
    let span = length(replay.until.since(replay.since));
    let (from, to) = (local(replay.since, &screen.zone), local(replay.until, &screen.zone));
    let mut text = format!(
        "Replay of {candidate} in place of policy {}, from {from} to {to} ({span})\n\n",
        replay.policy
    );
    text.push_str(&members(output, screen));
    text.push('\n');
    text.push_str(&actions_table(&replay.in_force, &replay.candidate, screen));
    text.push('\n');
    let rows = replay.differences.iter().take(ROWS_MAX).map(|row| cells(row, screen)).collect();
    let headers = ["DIFFERENCE", "NODE", "TROUBLE SINCE", "CURRENT", "CANDIDATE", "RECOVERED", "DOWNTIME"];
    text.push_str(&screen.table(&headers, rows, "No difference: both would have done the same."));
    if let Some(more) = replay.differences.len().checked_sub(ROWS_MAX).filter(|more| *more > 0) {
        text.push_str(&format!("... and {more} more; use -o json to see all\n"));
    }
    if replay.differs() {
        text.push_str(&by_node(output));
    }
    let (really, found) = replay.really_fenced;
    if really > 0 {
        text.push_str(&format!(
            "\nThe replay of the current policy reproduces {found} of {really} actual fences.\n"
        ));
    }
    for note in &replay.notes {
        text.push_str(&format!("Note: {note}.\n"));
    }
    screen.fit(&text)
}

fn members(output: &ReplayOutput, screen: &Screen) -> String {
    let rows = output.replay.members.iter().map(|member| {
        vec![
            member.member.to_string(),
            member.records.to_string(),
            local(member.from, &screen.zone),
            length(member.blind),
            length(member.abstained),
        ]
    });
    let mut text = screen.table(
        &["MEMBER", "RECORDS", "FROM", "NOT RECORDED", "UNRELIABLE"],
        rows.collect(),
        "No member has a record.",
    );
    for (member, reason) in &output.missing {
        text.push_str(&screen.tint(Tone::Bad, &format!("{member}: records unavailable: {reason}")));
        text.push('\n');
    }
    text
}

fn actions_table(in_force: &Actions, candidate: &Actions, screen: &Screen) -> String {
    let line = |who: &str, actions: &Actions| {
        let back = |fence: &&ReplayFence| fence.back_after.is_some() && !fence.really;
        let came_back = actions.fences.iter().filter(back).count();
        let never_fenced = actions.braked.iter().filter(|braked| !braked.fenced_later).count();
        vec![
            who.to_owned(),
            actions.fences.len().to_string(),
            came_back.to_string(),
            actions.braked.len().to_string(),
            never_fenced.to_string(),
        ]
    };
    let headers = ["", "FENCES", "UNNECESSARY", "BLOCKED BY A LIMIT", "NEVER FENCED"];
    screen.table(&headers, vec![line("current", in_force), line("candidate", candidate)], "")
}

fn cells(row: &ReplayDifference, screen: &Screen) -> Vec<String> {
    let after = |fence: &Option<ReplayFence>| match fence {
        Some(fence) => {
            let assumed = if fence.assumed { " (assumed)" } else { "" };
            format!("after {}{assumed}", short(fence.at.since(row.trouble_since)))
        }
        None => "-".to_owned(),
    };
    let either = row.candidate.as_ref().or(row.in_force.as_ref());
    let back = either.and_then(|fence| {
        let back = Wall(fence.at.0.saturating_add(fence.back_after?.0));
        Some(format!("after {}", short(back.since(row.trouble_since))))
    });
    vec![
        format!("{:?}", row.difference).to_lowercase(),
        row.node.to_string(),
        local(row.trouble_since, &screen.zone),
        after(&row.in_force),
        after(&row.candidate),
        back.unwrap_or_else(|| "no".to_owned()),
        row.downtime_ms.map_or_else(|| "unknown".to_owned(), signed),
    ]
}

fn by_node(output: &ReplayOutput) -> String {
    let replay = &output.replay;
    let source = match output.failovers_measured {
        0 => "as given or assumed".to_owned(),
        count => format!("the median of {count}"),
    };
    let mut text = format!(
        "\nChange in downtime: {}, if a failover takes {} ({source})\n",
        signed(replay.downtime_ms),
        length(output.failover_takes)
    );
    let mut nodes: Vec<_> = replay.downtime_by_node_ms.iter().collect();
    nodes.sort_by_key(|(_, downtime)| std::cmp::Reverse(downtime.unsigned_abs()));
    for (node, downtime) in nodes.into_iter().take(10) {
        text.push_str(&format!("  {node}: {}\n", signed(*downtime)));
    }
    text
}

/// Formats a duration, with milliseconds if it is under a minute: `1.200s`, `2m 5s`.
fn short(span: Millis) -> String {
    match span.0 {
        0..60_000 => format!("{}.{:03}s", span.0 / 1000, span.0 % 1000),
        _ => length(span),
    }
}

/// Formats a change in downtime: `+` is more downtime, `-` is less.
fn signed(downtime_ms: i64) -> String {
    let sign = if downtime_ms < 0 { '-' } else { '+' };
    format!("{sign}{}", short(Millis(downtime_ms.unsigned_abs())))
}
