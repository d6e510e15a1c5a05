//! The timing of a failover, from the stamps that the cluster committed.
//!
//! Each rig adds what it saw itself, such as the fault and the first answer, and has its own table and limits.

use super::clock::WallTime;
use policies::{Action, Intent, LeaderEpoch, Millis, Phase, Plan};
use serde::Serialize;
use std::time::Duration;

/// When a failover entered each phase and took each step. `None`: it did not get there.
#[derive(Clone, Debug, Serialize)]
pub struct Timeline {
    pub decided: WallTime,
    /// The fence was proven.
    pub proven: Option<WallTime>,
    /// The spare had the instance's volumes and ports.
    pub starting: Option<WallTime>,
    /// The first heartbeat of the new epoch.
    pub heard: Option<WallTime>,
    pub steps: Vec<StepTaken>,
}

#[derive(Clone, Debug, Serialize)]
pub struct StepTaken {
    pub action: Action,
    /// Whose intent it was.
    pub leader: LeaderEpoch,
    pub intended: WallTime,
    pub ended: Option<WallTime>,
    pub done: bool,
}

impl Timeline {
    pub fn of(plan: &Plan) -> Timeline {
        let entered = |phase| {
            plan.entered.iter().find(|(entered, _)| *entered == phase).map(|(_, at)| WallTime::of(*at))
        };
        Timeline {
            decided: WallTime::of(plan.at),
            proven: entered(Phase::Moving),
            starting: entered(Phase::Starting),
            heard: entered(Phase::Done),
            steps: plan.intents.iter().map(StepTaken::from).collect(),
        }
    }

    /// The start and end of each successful step with such an action, oldest first.
    pub fn done(&self, wanted: impl Fn(&Action) -> bool) -> impl Iterator<Item = (WallTime, WallTime)> {
        let steps = self.steps.iter().filter(move |step| step.done && wanted(&step.action));
        steps.filter_map(|step| Some((step.intended, step.ended?)))
    }

    /// The start and end of every step. One that is still open counts as ending at `until`.
    pub fn spans(&self, until: WallTime) -> Vec<(WallTime, WallTime)> {
        self.steps.iter().map(|step| (step.intended, step.ended.unwrap_or(until))).collect()
    }

    /// How long no step was under way between the decision and `until`.
    pub fn idle(&self, until: WallTime) -> Millis {
        uncovered(self.spans(until), self.decided, until)
    }

    /// The first thing that anybody but the killed leader did: it ended a step that was open, or began one.
    pub fn taken_up(&self, killed: WallTime) -> Option<WallTime> {
        let first = self.steps.first()?.leader;
        let began = self.steps.iter().filter(|step| step.leader != first).map(|step| step.intended);
        let ended = self.steps.iter().filter_map(|step| step.ended);
        began.chain(ended).filter(|at| *at > killed).min()
    }
}

impl From<&Intent> for StepTaken {
    fn from(intent: &Intent) -> Self {
        StepTaken {
            action: intent.action.clone(),
            leader: intent.leader,
            intended: WallTime::of(intent.at),
            ended: intent.end.as_ref().map(|(_, at)| WallTime::of(*at)),
            done: intent.is_done(),
        }
    }
}

/// The lengths of consecutive phases: the first starts at `start`, and each other one where the previous one ends.
pub fn phases<const N: usize>(mut start: WallTime, ends: [WallTime; N]) -> [Millis; N] {
    ends.map(|end| millis(end.since(std::mem::replace(&mut start, end))))
}

pub fn millis(length: Duration) -> Millis {
    Millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

/// How much of the time from `from` to `until` lies in none of these spans.
fn uncovered(mut spans: Vec<(WallTime, WallTime)>, from: WallTime, until: WallTime) -> Millis {
    spans.sort();
    let (mut idle, mut covered) = (Duration::ZERO, from);
    for (begin, end) in spans {
        idle += begin.min(until).since(covered);
        covered = covered.max(end);
    }
    millis(idle + until.since(covered))
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::Wall;

    fn at(ms: u64) -> WallTime {
        WallTime::of(Wall(ms))
    }

    #[test]
    fn each_phase_starts_where_the_previous_one_ends_and_none_is_negative() {
        assert_eq!(phases(at(10), [15, 14, 20].map(at)), [5, 0, 6].map(Millis));
    }

    #[test]
    fn time_outside_every_step_is_idle() {
        let spans = |pairs: &[(u64, u64)]| pairs.iter().map(|(from, to)| (at(*from), at(*to))).collect();
        assert_eq!(uncovered(spans(&[(12, 20), (11, 15), (25, 30)]), at(10), at(31)), Millis(1 + 5 + 1));
        assert_eq!(uncovered(vec![], at(10), at(31)), Millis(21));
        assert_eq!(uncovered(spans(&[(10, 40)]), at(10), at(31)), Millis(0));
    }
}
