//! When things happened in a failover, each as the time since the fault.
//!
//! What this is: pure functions of what was found. All programs of the demo run on one computer, so their wall clocks
//! are one clock; the array's times are nanoseconds since the rack's start, of which the wall clock is known.
//! What it never does: measure by itself; whoever did or saw a thing stamped it.

use super::report::{Failover, FailoverReport};
use crate::harness::clock::WallTime;
use policies::Action;
use std::time::Duration;

/// Times since the fault; `None`: it did not happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FailoverTimes {
    /// The first member heard the node no more.
    pub(crate) suspected: Option<Duration>,
    /// The cluster committed that the node has failed.
    pub(crate) judged: Option<Duration>,
    /// The cluster committed the proof that the node is fenced.
    pub(crate) proven: Option<Duration>,
    /// The array accepted the first write of the new node.
    pub(crate) back: Option<Duration>,
    /// How long nobody wrote.
    pub(crate) pause: Option<Duration>,
    /// The leader was killed.
    pub(crate) killed: Option<Duration>,
    /// The next leader first did something for the failover.
    pub(crate) taken_up: Option<Duration>,
    /// From the intent to switch off to its proven end.
    pub(crate) power_off: Option<Duration>,
}

impl FailoverTimes {
    pub(crate) fn of(findings: &FailoverReport) -> FailoverTimes {
        let fault = findings.fault_at();
        let since = |point: WallTime| point.since(fault);
        let failover = findings.failovers.first();
        FailoverTimes {
            suspected: findings.suspected.values().min().copied().map(since),
            judged: judged(findings).map(since),
            proven: failover.and_then(|failover| failover.proof.as_ref()).map(|(_, at)| since(*at)),
            back: findings.handover().map(|handover| since(findings.point(handover.first_at))),
            pause: findings
                .handover()
                .map(|handover| Duration::from_nanos(handover.first_at.saturating_sub(handover.last_at))),
            killed: findings.killed.as_ref().map(|killed| since(killed.at)),
            taken_up: findings
                .killed
                .as_ref()
                .and_then(|killed| failover?.timeline.taken_up(killed.at))
                .map(since),
            power_off: failover.and_then(power_off),
        }
    }
}

/// When the verdict was committed. A later verdict, with a better cause, may have taken its place since; then the
/// decision that rests on the first one is the nearest stamp that is left.
fn judged(findings: &FailoverReport) -> Option<WallTime> {
    let decided = findings.failovers.first().map(|failover| failover.timeline.decided);
    findings.judged.into_iter().chain(decided).min()
}

fn power_off(failover: &Failover) -> Option<Duration> {
    let is_it = |action: &Action| matches!(action, Action::PowerOff { node, .. } if *node == failover.from);
    failover.timeline.done(is_it).next().map(|(intended, ended)| ended.since(intended))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::report::tests::hang;

    const fn ms(ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(ms))
    }

    #[test]
    fn times_count_from_the_fault() {
        let pause = Some(Duration::from_nanos(1_000_000_005));
        let expected = FailoverTimes {
            suspected: ms(490),
            judged: ms(700),
            proven: ms(750),
            back: ms(1000),
            pause,
            power_off: ms(25),
            ..FailoverTimes::default()
        };
        assert_eq!(FailoverTimes::of(&hang()), expected);
    }

    #[test]
    fn a_later_verdict_does_not_hide_when_the_first_one_came() {
        let mut findings = hang();
        findings.judged = findings.judged.map(|at| WallTime(at.0 + 9_000_000));
        assert_eq!(FailoverTimes::of(&findings).judged, ms(701), "the decision");
    }

    #[test]
    fn the_next_leader_takes_up_with_the_first_thing_after_the_kill() {
        let mut timeline = hang().failovers.remove(0).timeline;
        let killed = timeline.steps[0].intended;
        assert_eq!(timeline.taken_up(killed), timeline.steps[0].ended);
        timeline.steps[0].ended = None;
        timeline.steps[1].leader.0 += 1;
        assert_eq!(timeline.taken_up(killed), Some(timeline.steps[1].intended));
        assert_eq!(timeline.taken_up(WallTime(u64::MAX)), None);
    }
}
