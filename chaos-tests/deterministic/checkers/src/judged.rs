//! **A dead server does not count as healthy for ever.** If no member receives heartbeats from a node with an instance, the node is
//! judged, or the leader gives a reason why not. That reason ends within a bounded time once no new fault occurs, no node returns, and the members
//! receive heartbeats from most nodes that carry instances. (`docs/development/decisions.md`.)

use super::{CheckContext, Checker, Fact};
use policies::{LeaderEpoch, LogIndex, MemberId, NodeId, NodeRecord, NodeState, Verdict, Waiting};
use std::collections::BTreeMap;

/// No heartbeat for this long, in µs, is silence: `suspect_after` of the simulator's policy.
const SILENT_AFTER: u64 = 500_000;
/// Views in a row, a second apart and with commits between them, in which a verdict may be on its way.
const UNEXPLAINED_MAX: u32 = 10;
/// How long a reason may outlast its cause, in µs: 30 s of self-doubt, and time to elect, probe and commit.
const REASON_MAX: u64 = 50_000_000;

#[derive(Debug, Default)]
pub(super) struct JudgedChecker {
    /// The leadership and the end of the log at the last view.
    last: (Option<LeaderEpoch>, LogIndex),
    /// The last moment of trouble or deafness, or at which a node has returned.
    calm_since: u64,
    /// The number of healthy nodes at the last view.
    healthy: usize,
    /// Silent nodes without a verdict: since when, and how many views in a row gave no reason.
    owed: BTreeMap<NodeId, (u64, u32)>,
}

impl Checker for JudgedChecker {
    fn name(&self) -> &'static str {
        "judged"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Trouble { .. } | Fact::Started { .. } = fact {
            self.calm_since = context.now;
        }
        let Fact::Viewed { view } = fact else { return Ok(()) };
        let (state, up) = (&context.state, &context.truth.up);
        if view.leads != state.leadership.map(|leadership| leadership.epoch) {
            return Ok(());
        }
        let (leader, applied) = std::mem::replace(&mut self.last, (view.leads, state.applied));
        let serves = |record: &&NodeRecord| {
            matches!(record.state, NodeState::Active { .. })
                && !matches!(record.verdict, Verdict::Failed(_))
                && state.plan_of_node(&record.node.name).is_none()
        };
        let serving: Vec<&NodeRecord> = state.nodes.values().filter(serves).collect();
        let missed = |member| serving.iter().filter(|record| misses(context, member, record)).count();
        if up.iter().any(|member| missed(*member) * 2 > serving.len()) {
            self.calm_since = context.now;
        }

        // A node that returns gives those that were lost with it the time to follow.
        let healthy = state.nodes.values().filter(|it| it.verdict == Verdict::Healthy).count();
        if std::mem::replace(&mut self.healthy, healthy) < healthy {
            self.calm_since = context.now;
        }

        let before = std::mem::take(&mut self.owed);
        for record in serving {
            if record.verdict == Verdict::Degraded
                || !up.iter().all(|member| misses(context, *member, record))
            {
                continue;
            }
            let (name, verdict) = (&record.node.name, &record.verdict);
            let mut reasons = view.nodes.get(name).into_iter().flat_map(|node| &node.waiting);
            // A probe takes a fraction of a second, so it explains nothing for long.
            let reason = reasons.find(|why| **why != Waiting::Probing);
            let (since, views) = before.get(name).copied().unwrap_or((context.now, 0));
            let unexplained = reason.is_none() && leader == view.leads;
            let views = if unexplained { views + u32::from(applied < state.applied) } else { 0 };
            if views > UNEXPLAINED_MAX {
                return Err(format!("no member hears {name}; it stays {verdict}, and nothing says why"));
            }
            if let Some(why) = reason.filter(|_| context.now - since.max(self.calm_since) > REASON_MAX) {
                return Err(format!(
                    "no member hears {name}; it stays {verdict} for a reason without end: {why}"
                ));
            }
            self.owed.insert(name.clone(), (since, views));
        }
        Ok(())
    }
}

fn misses(context: &CheckContext, member: MemberId, record: &NodeRecord) -> bool {
    let heard = context.truth.heard.get(&record.node.name).and_then(|heard| heard.get(&member));
    heard.is_none_or(|(_, last)| context.now - last > SILENT_AFTER)
}
