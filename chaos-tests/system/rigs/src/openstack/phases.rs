//! The duration of each phase of a failover, the product's share of it, and the number of calls.
//!
//! Why it exists: both are promises. All times are the cluster's committed stamps. What it never does: guess; a line of a log that
//! names no effect of the failover is not counted.

use demo::harness::clock::WallTime;
use demo::harness::timeline::{Timeline, phases};
use policies::{Action, LogIndex, Millis, Plan, Wall};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// Calls that one try of a step may make on average, beside its polling. The four steps of a failover without a volume need 32.
const CALLS_MAX: usize = 8;
/// Some polls are two calls, so one is allowed this often even where the client polls more rarely.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// A failover that is done, in its parts; each begins where the one before ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Phases {
    /// From the fault to the committed decision.
    detect: Millis,
    /// To the committed proof.
    fence: Millis,
    /// Volume and port to the spare, to the seen end of the deployment and of power on, or to the first heartbeat.
    deploy: Millis,
    /// To the first heartbeat of the new epoch.
    boot: Millis,
    /// What of `fence` and `deploy` passed while nothing was asked of a service.
    pub(super) ours: Millis,
    /// Calls that reached the cloud: what waits for a service that is away is no burden to it.
    pub(super) calls: usize,
    /// The tries of all steps.
    tries: usize,
    /// How often they had time to poll, together.
    polls: usize,
}

impl Phases {
    /// Of a plan that is done; `None` if one of its stamps is missing.
    pub(super) fn of(plan: &Plan, fault: Wall, logs: &str) -> Option<Phases> {
        let timeline = Timeline::of(plan);
        let (proven, heard) = (timeline.proven?, timeline.heard?);
        let starts = |action: &Action| matches!(action, Action::SetBoot { .. } | Action::PowerOn { .. });
        // A node may be heard while its deployment is still being finished.
        let on = timeline.done(starts).map(|(_, ended)| ended).max().map_or(heard, |at| at.min(heard));
        let [detect, fence, deploy, boot] =
            phases(WallTime::of(fault), [timeline.decided, proven, on, heard]);
        let effects: BTreeSet<LogIndex> = plan.intents.iter().map(|intent| intent.token).collect();
        Some(Phases {
            detect,
            fence,
            deploy,
            boot,
            tries: timeline.steps.len(),
            polls: timeline.spans(on).iter().map(|(from, until)| polls(until.since(*from))).sum(),
            ours: timeline.idle(on),
            calls: calls(logs, &effects).len(),
        })
    }

    pub(super) fn calls_max(&self) -> usize {
        CALLS_MAX * self.tries + self.polls
    }
}

/// How often the client polls in a step that lasts so long: most often at first, so a fast cloud gets more calls a second.
fn polls(lasted: Duration) -> usize {
    let next = |waited: &Duration| Some(*waited + openstack::pause(*waited).min(POLL_PAUSE_MAX));
    let times = std::iter::successors(Some(Duration::ZERO), next);
    times.take_while(|waited| *waited < lasted).count()
}

impl fmt::Display for Phases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Phases { detect, fence, deploy, boot, ours, calls, tries, polls: _ } = self;
        write!(f, "detect {detect}, fence {fence}, deploy {deploy}, boot {boot}; ours {ours}, ")?;
        write!(f, "{calls} calls for {tries} tries of steps")
    }
}

/// The calls that members made for these effects, from their logs: what each was for.
fn calls(log: &str, effects: &BTreeSet<LogIndex>) -> Vec<String> {
    let call = |line: &str| {
        let (_, after) = line.split_once("effect{token=i")?;
        let (token, after) = after.split_once('}')?;
        let is_its = effects.contains(&LogIndex(token.parse().ok()?));
        let (_, doing) = after.split_once(": asked doing=\"")?;
        let (doing, _) = doing.split_once(" (")?;
        (is_its && !after.contains(": not sent: ")).then(|| doing.to_owned())
    };
    log.lines().filter_map(call).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sent_calls_of_the_given_effects_count() {
        let line = |effect: &str, doing: &str| {
            let at = "2026-11-30T04:00:00.0Z";
            format!(
                "{at} DEBUG {effect}openstack::exchange: asked doing=\"{doing} (GET http://h/v1)\" took=3ms\n"
            )
        };
        let log = [
            line("effect{token=i7}: ", "read node n1"),
            line("", "read node n1"),
            line("effect{token=i8}: ", "read node n2"),
            line("effect{token=i7}: ", "power off n1"),
            "effect{token=i7}: openstack::exchange: asked doing=\"read node n1 (GET u)\" took=1ms error=\"read node n1 (GET u): not sent: x\"\n".to_owned(),
        ];
        let made = calls(&log.concat(), &BTreeSet::from([LogIndex(7)]));
        assert_eq!(made, ["read node n1", "power off n1"]);
    }

    #[test]
    fn a_short_step_may_poll_twice_a_second_and_a_long_one_once() {
        assert_eq!([0, 2_000, 60_000].map(|ms| polls(Duration::from_millis(ms))), [0, 4, 64]);
    }
}
