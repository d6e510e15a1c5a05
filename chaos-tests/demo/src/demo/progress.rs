//! Prints the progress of a failover while it happens.
//!
//! What this is: the cluster's history and the members' suspicions, merged by their stamps and printed.
//! Why it exists: the reader sees what was decided when, and why, in the words of the committed records.
//! What it never does: invent a line; each is an entry of the replicated log, a line of a member's log, or what the rack saw.

use crate::harness::clock::WallTime;
use crate::harness::error::HarnessError;
use crate::harness::history::suspicions;
use crate::harness::table::{say, timeline};
use policies::{Event, EventCode, MemberId, NodeId, PlanId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

/// Lines wait this long, so that an earlier one that comes later still stands before them.
const HOLD: Duration = Duration::from_millis(150);
/// How often it looks for new lines.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Handle of the task that prints the progress.
pub(super) struct ProgressReporter {
    seen: mpsc::UnboundedSender<(WallTime, String)>,
    task: JoinHandle<Result<(), HarnessError>>,
}

impl ProgressReporter {
    /// Begins to tell what happens to `node`. `events`: the history, and how much of it is older than the fault.
    pub(super) fn begin(
        node: NodeId,
        fault_at: WallTime,
        logs: BTreeMap<MemberId, PathBuf>,
        (events, printed): (watch::Receiver<Vec<Event>>, usize),
    ) -> ProgressReporter {
        let (seen, inbox) = mpsc::unbounded_channel();
        let progress = ProgressTask {
            node,
            fault_at,
            logs,
            events,
            printed,
            suspecting: BTreeSet::new(),
            named: BTreeSet::new(),
            waiting: BTreeMap::new(),
            lines: 0,
        };
        ProgressReporter { seen, task: tokio::spawn(progress.run(inbox)) }
    }

    /// Adds something that was seen outside the cluster.
    pub(super) fn report(&self, at: WallTime, text: String) {
        // It fails only if the telling has ended already, and then `end` says why.
        self.seen.send((at, text)).ok();
    }

    /// Tells what is left and ends.
    pub(super) async fn end(self) -> Result<(), HarnessError> {
        drop(self.seen);
        self.task
            .await
            .map_err(|error| HarnessError::Unexpected(format!("cannot print the timeline: {error}")))?
    }
}

struct ProgressTask {
    node: NodeId,
    fault_at: WallTime,
    logs: BTreeMap<MemberId, PathBuf>,
    events: watch::Receiver<Vec<Event>>,
    printed: usize,
    suspecting: BTreeSet<MemberId>,
    /// Failovers whose number was told.
    named: BTreeSet<PlanId>,
    /// By time, and by order of arrival where times are the same.
    waiting: BTreeMap<(WallTime, u64), String>,
    lines: u64,
}

impl ProgressTask {
    async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<(WallTime, String)>,
    ) -> Result<(), HarnessError> {
        let mut tick = interval(LOOK_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                seen = inbox.recv() => match seen {
                    Some((at, text)) => self.add(at, text),
                    None => {
                        self.gather();
                        return self.print_until(WallTime(u64::MAX));
                    }
                }
            }
            self.gather();
            let ripe = WallTime::now().0.saturating_sub(u64::try_from(HOLD.as_micros()).unwrap_or(0));
            self.print_until(WallTime(ripe))?;
        }
    }

    fn gather(&mut self) {
        let news: Vec<Event> = self.events.borrow_and_update().iter().skip(self.printed).cloned().collect();
        self.printed += news.len();
        for event in news {
            let text = sentence(&event, &mut self.named);
            self.add(WallTime::of(event.at), text);
        }
        for (member, at) in suspicions(&self.logs, &self.node, self.fault_at) {
            if self.suspecting.insert(member) {
                let node = &self.node;
                self.add(
                    at,
                    format!("{member} gets no heartbeats from {node}; probing the node and its BMC"),
                );
            }
        }
    }

    fn add(&mut self, at: WallTime, text: String) {
        self.lines += 1;
        self.waiting.insert((at, self.lines), text);
    }

    fn print_until(&mut self, until: WallTime) -> Result<(), HarnessError> {
        while let Some(entry) = self.waiting.first_entry()
            && entry.key().0 <= until
        {
            let ((at, _), text) = entry.remove_entry();
            say(&timeline(at.since(self.fault_at), &text))?;
        }
        Ok(())
    }
}

/// An event's sentence, with the number of its failover only where that is new. The beginning of a step is marked as an intent: the
/// committed record that something is about to be done.
fn sentence(event: &Event, named: &mut BTreeSet<PlanId>) -> String {
    let short = match event.failover() {
        Some(id) if !named.insert(id) => {
            event.text.strip_prefix(&format!("failover {id}: ")).unwrap_or(&event.text)
        }
        Some(_) | None => &event.text,
    };

    let is_intent = event.code() == Some(EventCode::StepBegun);
    if is_intent { format!("intent: {short}") } else { short.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{Action, EventKind, EventSubject, LogIndex, Wall};

    #[test]
    fn a_failover_is_named_once_and_an_intent_is_marked() {
        let (failover, node): (_, NodeId) = (PlanId(20), "node-1".parse().unwrap());
        let action = Action::PowerOff { node: node.clone(), level: 0 };
        let intent =
            EventKind::StepBegun { action, failover: Some(failover), backup: None, by: None, reason: None };
        let other = EventKind::NodeFenced { failover, node };

        let mut named = BTreeSet::new();
        let mut sentence_for = |kind: &EventKind, text: &str| {
            let about = vec![EventSubject::Failover(failover)];
            sentence(&Event::new(LogIndex(21), Wall(1), about, kind, text.to_owned()), &mut named)
        };

        assert_eq!(sentence_for(&other, "failover f20: web-1 moves"), "failover f20: web-1 moves");
        assert_eq!(
            sentence_for(&intent, "failover f20: power off node-1 (i21)"),
            "intent: power off node-1 (i21)"
        );
        assert_eq!(
            sentence_for(&other, "failover f20: power off node-1 done (i21, 19ms)"),
            "power off node-1 done (i21, 19ms)"
        );
        assert_eq!(sentence_for(&other, "failover f20 is done"), "failover f20 is done");
    }
}
