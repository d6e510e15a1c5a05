//! Renders the full-screen view of `hactl watch`, as a pure function of the API responses and the time.
//!
//! Problems are never hidden for lack of space: the event history shrinks first, and items that do not fit are counted.

use super::{Screen, Tone, status, table};
use ha_api::base::time;
use ha_api::types::{ClusterStatus, FailoverLine, InstancePlacement, NodeLine};
use policies::{Event, Verdict, Wall};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use serde::{Deserialize, Serialize};

/// Height of the problem section and of the failover section on a 24-line screen. On taller screens, each gets a quarter of the lines.
const SECTION_LINES_MIN: usize = 4;
/// Maximum width of a node state's name.
const STATE_WIDTH: usize = 12;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LiveView {
    pub status: ClusterStatus,
    pub nodes: Vec<NodeLine>,
    /// The newest events, oldest first.
    pub events: Vec<Event>,
    /// The error that makes this view stale, if any.
    pub refresh_error: Option<String>,
}

/// Draws the view into `area`. `live` is `None` until the first response arrives.
pub(crate) fn live(live: Option<&LiveView>, screen: &Screen, area: Rect, buffer: &mut Buffer) {
    let height = usize::from(area.height);
    let mut lines = match live {
        Some(live) => sections(live, screen, height.saturating_sub(1), usize::from(area.width)),
        None => vec![Line::from("Connecting to the cluster ...")],
    };
    lines.truncate(height.saturating_sub(1));
    lines.resize(height.saturating_sub(1), Line::default());
    lines.push(footer(screen, usize::from(area.width)));
    for (y, line) in (area.top()..area.bottom()).zip(&lines) {
        buffer.set_line(area.left(), y, line, area.width);
    }
}

fn sections(live: &LiveView, screen: &Screen, height: usize, width: usize) -> Vec<Line<'static>> {
    let section_max = SECTION_LINES_MIN.max(height / 4);
    let mut lines = vec![title(&live.status, screen)];
    lines.extend(banners(live, screen));
    lines.extend(nodes(live, screen, width));
    lines.extend(active_failovers(&live.status, screen, section_max));
    lines.extend(attention(&live.status, screen, section_max));
    lines.extend(instances(&live.status, screen, height.saturating_sub(lines.len()) / 2));
    // The event history gets the remaining lines, and at least one.
    let left = height.saturating_sub(lines.len() + 1).max(1);
    lines.push(heading("Events", screen));
    let newest = live.events.iter().skip(live.events.len().saturating_sub(left));
    let narrow = Screen { width: Some(width), ..screen.clone() };
    let mut history = vec![];
    for event in newest.rev() {
        let text = narrow.fit(&format!("  {}  {}", seconds(event.at, screen), event.text));
        if !history.is_empty() && history.len() + text.lines().count() > left {
            break;
        }
        history.extend(text.lines().rev().map(|line| Line::from(line.to_owned())));
    }
    lines.extend(history.into_iter().rev());
    lines
}

/// Where instances run, unprotected ones first, in at most `room` lines.
fn instances(status: &ClusterStatus, screen: &Screen, room: usize) -> Vec<Line<'static>> {
    // Reserve one line for the heading and one for the count of instances that do not fit.
    let (Some(overview), Some(max)) = (&status.overview, room.checked_sub(2)) else { return vec![] };
    let row = |it: &InstancePlacement| {
        let about = format!("instance/{}", it.instance);
        let protection = match overview.unprotected.iter().find(|gap| gap.about == about) {
            Some(gap) => format!("not protected: {}", gap.what),
            None => it.spare.iter().map(|spare| format!("spare: {spare}")).collect(),
        };
        let service = it.service.as_ref().filter(|it| it.condition != policies::ServiceCondition::Running);
        let service = service.map(|it| format!(", service {}", it.condition)).unwrap_or_default();
        vec![it.instance.to_string(), format!("on {}{service}", it.node), protection]
    };
    let table = table(&[""; 3], overview.placements.iter().take(max).map(row).collect(), "");
    let mut lines = vec![heading(&format!("Instances {}", status.instances), screen)];
    lines.extend(table.lines().skip(1).map(|row| Line::from(format!("  {row}"))));
    let all = usize::try_from(status.instances).unwrap_or(usize::MAX);
    lines.extend(more(all, overview.placements.len().min(max), "hactl instance list"));
    lines
}

/// The quit hint, and a clock that shows that the screen is updating.
fn footer(screen: &Screen, width: usize) -> Line<'static> {
    let (keys, clock) = ("q quits", seconds(screen.now, screen));
    let gap = width.saturating_sub(keys.len());
    Line::from(Span::styled(format!("{keys}{clock:>gap$}"), Style::new().add_modifier(Modifier::DIM)))
}

fn seconds(at: Wall, screen: &Screen) -> String {
    time::clock(at, &screen.zone).split('.').next().unwrap_or_default().to_owned()
}

/// The cluster's name, armed state and members.
fn title(status: &ClusterStatus, screen: &Screen) -> Line<'static> {
    let (armed, tone) = match status.armed.armed {
        true => ("armed", Tone::Good),
        false => ("disarmed", Tone::Warning),
    };
    let plain = Screen { colour: false, ..screen.clone() };
    let members = status::members(status, &plain);
    Line::from(vec![
        Span::styled(status.cluster.clone(), style(Tone::Strong, screen)),
        Span::raw("  "),
        Span::styled(armed, style(tone, screen)),
        Span::raw(format!("  {members}")),
    ])
}

/// Warnings that qualify everything below, such as stale data.
fn banners(live: &LiveView, screen: &Screen) -> Vec<Line<'static>> {
    let status = &live.status;
    let local = status.local.then(|| status::stale_notice(status, &Screen { width: None, ..screen.clone() }));
    let local = local.and_then(|notice| notice.lines().next().map(str::to_owned));
    let old = live.refresh_error.as_ref().map(|reason| format!("Stale: {reason}"));
    let acting = status.not_acting.as_ref().map(|reason| format!("Not acting: {reason}"));
    let judging = status.not_judging.as_ref().map(|reason| format!("Failure detection suspended: {reason}"));
    let messages = [old, local, acting, judging].into_iter().flatten();
    messages.map(|text| Line::from(Span::styled(text, style(Tone::Bad, screen)))).collect()
}

/// One line per node state, with unhealthy nodes first.
fn nodes(live: &LiveView, screen: &Screen, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![heading(&format!("Nodes {}", live.nodes.len()), screen)];
    for word in ["active", "fencing", "quarantined", "cleaning", "reserved", "spare"] {
        let mut in_state: Vec<&NodeLine> =
            live.nodes.iter().filter(|node| node.state.name() == word).collect();
        if in_state.is_empty() {
            continue;
        }
        in_state.sort_by_key(|node| is_normal(node));
        lines.push(names(word, &in_state, screen, width));
    }
    lines
}

fn is_normal(node: &NodeLine) -> bool {
    match node.verdict {
        Verdict::Healthy | Verdict::Unknown => !node.maintenance && !node.cordoned,
        Verdict::Degraded | Verdict::Failed(_) => false,
    }
}

/// As many names as fit, and how many more there are.
fn names(word: &str, in_state: &[&NodeLine], screen: &Screen, width: usize) -> Line<'static> {
    let mut spans = vec![Span::raw(format!("  {word:<STATE_WIDTH$}{:>4} ", in_state.len()))];
    let mut left = width.saturating_sub(STATE_WIDTH + 7);
    for (at, node) in in_state.iter().enumerate() {
        let tone = match node.verdict {
            Verdict::Healthy => Some(Tone::Good),
            Verdict::Unknown => None,
            Verdict::Degraded => Some(Tone::Warning),
            Verdict::Failed(_) => Some(Tone::Bad),
        };
        let mark = match (&node.verdict, node.maintenance, node.cordoned) {
            (Verdict::Failed(_), _, _) => ":failed",
            (Verdict::Degraded, _, _) => ":degraded",
            (Verdict::Unknown | Verdict::Healthy, true, _) => ":maintenance",
            (Verdict::Unknown | Verdict::Healthy, false, true) => ":cordoned",
            (Verdict::Unknown | Verdict::Healthy, false, false) => "",
        };
        let name = format!(" {}{mark}", node.name);
        let more = format!(" +{}", in_state.len() - at);
        let is_last = at + 1 == in_state.len();
        if name.len() + if is_last { 0 } else { more.len() } > left {
            spans.push(Span::raw(more));
            break;
        }
        left -= name.len();
        spans.push(Span::styled(name, tone.map(|tone| style(tone, screen)).unwrap_or_default()));
    }
    Line::from(spans)
}

fn active_failovers(status: &ClusterStatus, screen: &Screen, max: usize) -> Vec<Line<'static>> {
    let mut lines = vec![heading("Failovers in progress", screen)];
    if status.failovers.is_empty() {
        lines.push(Line::from("  none"));
        return lines;
    }
    let shown = || status.failovers.iter().take(max);
    let table = table(&[""; 5], shown().map(|failover| row(failover, screen)).collect(), "");
    lines.extend(table.lines().skip(1).zip(shown()).map(|(row, failover)| {
        let tone = if failover.stuck.is_some() { Tone::Bad } else { Tone::Warning };
        Line::from(Span::styled(format!("  {row}"), style(tone, screen)))
    }));
    lines.extend(more(status.failovers.len(), max, "hactl failover list"));
    lines
}

/// Formats a failover's instance, nodes, phase and most useful reason: why it is stuck, what it waits for, or its cause.
fn row(failover: &FailoverLine, screen: &Screen) -> Vec<String> {
    let what = match (&failover.instance, &failover.spare) {
        (Some(instance), Some(spare)) => format!("{instance}: {} to {spare}", failover.from),
        (Some(_), None) | (None, _) => format!("fence {}", failover.from),
    };
    let phase = match failover.stuck {
        Some(_) => format!("{},stuck", failover.phase),
        None => failover.phase.to_string(),
    };
    let waiting = (!failover.waiting.is_empty()).then(|| failover.waiting.join("; "));
    let reason = failover.stuck.clone().or(waiting).unwrap_or_else(|| failover.cause_text());
    vec![failover.id.to_string(), what, phase, time::length(screen.now.since(failover.at)), reason]
}

fn attention(status: &ClusterStatus, screen: &Screen, max: usize) -> Vec<Line<'static>> {
    let mut lines = vec![heading("Needs attention", screen)];
    if status.attention.is_empty() {
        lines.push(Line::from("  nothing"));
    }
    lines.extend(status.attention.iter().take(max).map(|item| {
        let about = Span::styled(item.about.clone(), style(Tone::Strong, screen));
        Line::from(vec![Span::raw("  "), about, Span::raw(format!(": {}", item.what))])
    }));
    let listed = status.attention.len();
    lines.extend(more(listed + status.omitted.attention, listed.min(max), "hactl status"));
    lines
}

fn more(all: usize, shown: usize, verb: &str) -> Option<Line<'static>> {
    let more = all.saturating_sub(shown);
    (more > 0).then(|| Line::from(format!("  and {more} more: {verb}")))
}

fn heading(text: &str, screen: &Screen) -> Line<'static> {
    Line::from(Span::styled(text.to_owned(), style(Tone::Strong, screen)))
}

/// Uses the same colours as the other screens. Without colours, only `Tone::Strong` is styled.
fn style(tone: Tone, screen: &Screen) -> Style {
    let colour = match tone {
        Tone::Strong => return Style::new().add_modifier(Modifier::BOLD),
        Tone::Good => Color::Green,
        Tone::Bad => Color::Red,
        Tone::Warning => Color::Yellow,
    };
    if screen.colour { Style::new().fg(colour) } else { Style::new() }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{golden, screen, status_of};
    use super::*;
    use crate::fixture::{mid_failover, name};
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn drawn(shown: Option<&LiveView>, screen: &Screen, width: u16, height: u16) -> Terminal<TestBackend> {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| live(shown, screen, frame.area(), frame.buffer_mut())).unwrap();
        terminal
    }

    fn text(shown: &LiveView, width: u16, height: u16) -> String {
        drawn(Some(shown), &screen(), width, height).backend().to_string()
    }

    fn sample_view() -> LiveView {
        let fixture = mid_failover();
        LiveView {
            status: status_of(&fixture),
            nodes: fixture.facts().nodes(),
            events: fixture.events,
            refresh_error: None,
        }
    }

    #[test]
    fn a_failover_fits_a_terminal_of_80_by_24() {
        golden("watch_80x24", &text(&sample_view(), 80, 24));
        golden("watch_120x40", &text(&sample_view(), 120, 40));
    }

    #[test]
    fn trouble_is_not_pushed_out_by_much_else() {
        let mut shown = sample_view();
        let (node, event) = (shown.nodes[2].clone(), shown.events[0].clone());
        for number in 10..200 {
            let verdict = if number == 150 { Verdict::Degraded } else { Verdict::Healthy };
            shown.nodes.push(NodeLine {
                name: name(&format!("n{number}")),
                cordoned: false,
                verdict,
                ..node.clone()
            });
            shown.events.push(event.clone());
            shown.status.attention.push(shown.status.attention[0].clone());
            shown.status.failovers.push(shown.status.failovers[0].clone());
        }
        shown.refresh_error = Some("no member can be reached: 10.2.0.1:7201: connection refused".into());
        shown.status.local = true;
        golden("watch_crowded_80x24", &text(&shown, 80, 24));
    }

    #[test]
    fn a_quiet_cluster_and_no_answer_yet() {
        let mut shown = sample_view();
        shown.status.failovers.clear();
        shown.status.attention.clear();
        shown.events.truncate(2);
        golden("watch_quiet_80x24", &text(&shown, 80, 24));
        let asking = drawn(None, &screen(), 40, 3);
        assert!(asking.backend().to_string().starts_with("\"Connecting to the cluster ..."));
    }

    #[test]
    fn colours_are_left_out_if_they_are_not_wanted() {
        let colours = |colour| {
            let terminal = drawn(Some(&sample_view()), &Screen { colour, ..screen() }, 80, 24);
            terminal.backend().buffer().content.iter().filter(|cell| cell.fg != Color::Reset).count()
        };
        assert_eq!(colours(false), 0);
        assert!(colours(true) > 20);
    }

    #[test]
    fn any_size_is_filled_and_none_panics() {
        let shown = sample_view();
        for (width, height) in (1..90).step_by(7).zip(1..50) {
            text(&shown, width, height);
            text(&shown, height, width);
        }
        assert!(text(&shown, 80, 1).contains("q quits"));
    }
}
