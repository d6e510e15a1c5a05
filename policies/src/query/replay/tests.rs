//! Small replay scenarios with expected results, and property tests over generated ones.

use super::*;
use crate::detect::flight::{Fact, NodeFact, NodeProfile, NodeRole};
use proptest::prelude::*;
use vocabulary::{DownReport, Power};

const BEGIN: u64 = 1_795_411_200_000;
const MEMBERS: u64 = 3;

/// The flight records of three members under the policy `cautious`, which suspects after 2 s.
struct ReplayScenario {
    records: Vec<(MemberId, FlightEntry)>,
    end: u64,
    down: Vec<(u64, u64, u64)>,
}

fn node(number: u64) -> NodeId {
    format!("n{number}").parse().unwrap()
}

impl ReplayScenario {
    /// Nodes `n1` to `n{nodes}`, four in a rack, all alive, each protected by `cautious`.
    fn new(nodes: u64, end: u64) -> Self {
        let mut scenario = ReplayScenario { records: vec![], end, down: vec![] };
        for member in 1..=MEMBERS {
            scenario.begin(member, 0, 1);
            for number in 1..=nodes {
                let domains = [("rack".to_owned(), format!("r{}", (number - 1) / 4 + 1))].into();
                let role = NodeRole::Protected("cautious".parse().unwrap());
                scenario.sign(
                    member,
                    number,
                    1,
                    NodeFact::Profile(NodeProfile { role, has_probe: true, has_agent: true, domains }),
                );
                scenario.sign(member, number, 2, NodeFact::Alive { epoch: Epoch(1) });
            }
        }
        scenario
    }

    fn put(&mut self, member: u64, at: u64, fact: Fact) {
        self.records.push((MemberId(member), FlightEntry { at: Wall(BEGIN + at), fact }));
    }

    fn begin(&mut self, member: u64, at: u64, boot: u64) {
        self.put(member, at, Fact::Began { boot: BootId(boot), lost: 0, domain: format!("room-{member}") });
    }

    fn sign(&mut self, member: u64, number: u64, at: u64, sign: NodeFact) {
        self.put(member, at, Fact::Node(node(number), sign));
    }

    /// The node is silent for one member in this period. `replies`: whether it replies to probes.
    fn silent_for_member(
        mut self,
        member: u64,
        number: u64,
        from: u64,
        to: Option<u64>,
        replies: bool,
    ) -> Self {
        let long = to.is_none_or(|to| to - from > 2000);
        if long {
            self.sign(member, number, from + 2000, NodeFact::Silent { lasting: Millis(2000) });
            self.sign(member, number, from + 2200, NodeFact::Probed(Some(replies)));
        }
        match to {
            Some(to) if long => self.sign(member, number, to, NodeFact::Alive { epoch: Epoch(1) }),
            Some(to) => self.sign(member, number, to, NodeFact::Gap { lasting: Millis(to - from) }),
            None => {}
        }
        self
    }

    /// The node is silent for all members in this period.
    fn silent(self, number: u64, from: u64, to: Option<u64>) -> Self {
        (1..=MEMBERS)
            .fold(self, |scenario, member| scenario.silent_for_member(member, number, from, to, false))
    }

    fn record_for_all(mut self, number: u64, at: u64, sign: &NodeFact) -> Self {
        for member in 1..=MEMBERS {
            self.sign(member, number, at, sign.clone());
        }
        self
    }

    /// The member does not run in this time.
    fn down(mut self, member: u64, from: u64, to: u64) -> Self {
        self.down.push((member, from, to));
        self
    }

    fn records(mut self) -> Vec<(MemberId, FlightEntry)> {
        for member in 1..=MEMBERS {
            for at in (0..=self.end).step_by(10_000) {
                self.put(member, at, Fact::Mark);
            }
        }
        let down = self.down.clone();
        let runs = |member: u64, at: u64| {
            !down.iter().any(|(down, from, to)| *down == member && at >= *from && at < *to)
        };
        self.records.retain(|(member, record)| runs(member.0, record.at.0 - BEGIN));
        for (member, _, to) in down {
            self.begin(member, to, to);
        }
        self.records.sort_by_key(|(_, record)| record.at);
        self.records
    }

    fn play(self, candidate: &Policy) -> Replay {
        replay(&trial(candidate), self.records()).unwrap()
    }
}

fn trial(candidate: &Policy) -> ReplayParams {
    ReplayParams {
        in_force: Policy::presets().into_iter().collect(),
        name: "cautious".parse().unwrap(),
        candidate: candidate.clone(),
        voters: 3,
        since: Wall(BEGIN),
        failover_takes: Millis(60_000),
    }
}

fn cautious(changes: &[(&str, &str)]) -> Policy {
    Policy::presets().remove(0).1.with(changes.iter().copied()).unwrap()
}

/// Summarizes the replay, with times in ms since the scenario began.
fn summary(replay: &Replay) -> Vec<String> {
    let fence = |fence: &ReplayFence| {
        let mut text = format!("{}", fence.at.0 - BEGIN);
        for (holds, label) in [(fence.assumed, " assumed"), (fence.really, " really")] {
            text.push_str(if holds { label } else { "" });
        }
        fence.back_after.map_or(text.clone(), |after| format!("{text} back after {after}"))
    };
    let one = |found: &Option<ReplayFence>| found.as_ref().map_or("-".to_owned(), fence);
    let mut lines: Vec<String> = vec![];
    for (who, doings) in [("in force", &replay.in_force), ("candidate", &replay.candidate)] {
        for fence in &doings.fences {
            lines.push(format!("{who}: fences {}: {}", fence.node, fence.cause));
        }
        for braked in &doings.braked {
            let later = if braked.fenced_later { ", later fenced" } else { "" };
            lines.push(format!(
                "{who}: withholds {} at {}: {}{later}",
                braked.node,
                braked.at.0 - BEGIN,
                braked.why
            ));
        }
    }
    for row in &replay.differences {
        let downtime = row.downtime_ms.map_or("?".to_owned(), |ms| ms.to_string());
        let (old, new) = (one(&row.in_force), one(&row.candidate));
        lines.push(format!("{:?} {}: {old} => {new}, downtime {downtime}", row.difference, row.node));
    }
    lines
}

#[test]
fn a_quick_policy_would_have_fenced_a_node_that_stalled() {
    let scenario = ReplayScenario::new(3, 60_000).silent(1, 20_000, Some(21_200));
    assert_eq!(
        summary(&scenario.play(&cautious(&[("detection.suspect_after", "500ms")]))),
        [
            "candidate: fences n1: silent and unreachable",
            "Added n1: - => 20700 assumed back after 500ms, downtime 59500",
        ]
    );
}

#[test]
fn a_more_careful_policy_is_later_by_what_it_waits() {
    let scenario = || ReplayScenario::new(3, 60_000).silent(2, 20_000, None);
    assert_eq!(
        summary(&scenario().play(&cautious(&[("detection.suspect_after", "3500ms")]))),
        [
            "in force: fences n2: silent and unreachable",
            "candidate: fences n2: silent and unreachable",
            "Later n2: 22200 => 23700, downtime 1500",
        ]
    );
    // A node that was actually fenced is judged by the observations until then.
    let standing = NodeProfile { role: NodeRole::Fenced, has_probe: true, has_agent: true, domains: vec![] };
    let replay = scenario()
        .record_for_all(2, 22_300, &NodeFact::Profile(standing))
        .play(&cautious(&[("detection.suspect_after", "3500ms")]));
    assert_eq!(summary(&replay)[2], "Later n2: 22200 really => 23700 really, downtime 1500");
    assert_eq!(replay.really_fenced, (1, 1));
}

#[test]
fn a_more_careful_policy_leaves_alone_what_comes_back() {
    let scenario = ReplayScenario::new(3, 60_000).silent(1, 20_000, Some(23_000));
    assert_eq!(
        summary(&scenario.play(&cautious(&[("detection.suspect_after", "5s")]))),
        [
            "in force: fences n1: silent and unreachable",
            "Avoided n1: 22200 back after 800ms => -, downtime -59200",
        ]
    );
}

#[test]
fn a_switch_that_drops_a_rack_is_held() {
    // Four of twelve nodes go silent: too few for the members to abstain, but so many in one rack that fencing is suspended.
    let scenario = (1..=4).fold(ReplayScenario::new(12, 120_000), |scenario, number| {
        scenario.silent(number, 20_000 + number, Some(40_000))
    });
    let replay = scenario.play(&cautious(&[("detection.suspect_after", "1s")]));

    let lines = summary(&replay);
    assert_eq!(replay.candidate.fences, []);
    assert!(!replay.differs() && lines.len() == 8, "{lines:#?}");
    assert!(lines.iter().all(|line| line.contains("withholds")), "{lines:#?}");
}

#[test]
fn members_that_hear_nobody_doubt_themselves() {
    let scenario = (1..=8).fold(ReplayScenario::new(8, 120_000), |scenario, number| {
        scenario.silent(number, 20_000 + number, Some(40_000))
    });
    let replay = scenario.play(&cautious(&[("detection.suspect_after", "500ms")]));
    assert_eq!(summary(&replay), Vec::<String>::new());
}

#[test]
fn a_member_that_was_down_proves_nothing() {
    // Two of three members do not record; n1 is silent for the third.
    let scenario = ReplayScenario::new(3, 120_000)
        .silent_for_member(3, 1, 60_000, Some(90_000), false)
        .down(1, 30_000, 100_000)
        .down(2, 30_000, 100_000);
    let replay = scenario.play(&cautious(&[("detection.suspect_after", "500ms")]));
    assert_eq!(summary(&replay), Vec::<String>::new());
    let blind: Vec<u64> = replay.members.iter().map(|member| member.blind.0).collect();
    assert_eq!(blind, [80_000, 80_000, 0]);
}

#[test]
fn a_gray_node_has_the_slower_deadline_and_a_farewell_needs_none() {
    let scenario = || {
        (1..=3).fold(ReplayScenario::new(3, 120_000), |scenario, member| {
            scenario.silent_for_member(member, 1, 20_000, None, true)
        })
    };
    let replay = scenario().play(&cautious(&[("detection.gray_after", "40s")]));
    assert_eq!(summary(&replay)[2], "Later n1: 52200 => 62200, downtime 10000");
    let scenario =
        ReplayScenario::new(3, 60_000).record_for_all(1, 20_000, &NodeFact::ReportedDown(DownReport::Panic));
    let replay = scenario.play(&cautious(&[]));
    assert_eq!(summary(&replay)[0], "in force: fences n1: it reported a kernel panic");
    assert_eq!(replay.in_force.fences[0].at.0 - BEGIN, 20_000);
}

#[test]
fn power_that_reads_off_is_positive_proof() {
    let scenario = ReplayScenario::new(3, 60_000).silent(1, 20_000, None).record_for_all(
        1,
        22_050,
        &NodeFact::Power(Some(Power::Off)),
    );
    let replay = scenario.play(&cautious(&[]));
    assert_eq!(replay.in_force.fences[0].at.0 - BEGIN, 22_050);
    assert_eq!(replay.in_force.fences[0].cause, Cause::PowerOff);
}

#[test]
fn one_fence_at_a_time_and_few_in_ten_minutes() {
    let scenario = (1..=2).fold(ReplayScenario::new(12, 120_000), |scenario, number| {
        scenario.silent(number * 5, 20_000 + number, None)
    });
    let replay = scenario.play(&cautious(&[("brakes.fences_in_flight_max", "2")]));
    assert_eq!(
        summary(&replay)[2],
        "in force: withholds n10 at 22202: fencing limit reached (1 in progress, limit 1); waiting for a fence to finish, later fenced"
    );
    assert_eq!(
        summary(&replay).last().map(String::as_str),
        Some("Sooner n10: 27201 => 22202, downtime -4999")
    );
}

#[test]
fn a_trial_that_cannot_be_is_refused() {
    let mut other = trial(&cautious(&[]));
    other.name = "mine".parse().unwrap();
    let refused = replay(&other, []).unwrap_err().to_string();
    assert_eq!(refused, "there is no policy mine for the candidate to replace; name one of: cautious, quick");
    let refused = replay(&trial(&cautious(&[])), []).unwrap_err().to_string();
    assert_eq!(refused, "too few members have records for a verdict: 0, 2 required");
}

/// Arbitrary records of any node at any time, including sequences that no member would write.
fn arbitrary_signs() -> impl Strategy<Value = Vec<(u64, u64, u64, u8, u64)>> {
    proptest::collection::vec((1..=MEMBERS, 1..6_u64, 0..200_000_u64, 0..14_u8, 0..40_000_u64), 0..120)
}

fn arbitrary_scenario(signs: Vec<(u64, u64, u64, u8, u64)>) -> ReplayScenario {
    let mut scenario = ReplayScenario::new(5, 200_000);
    for (member, number, at, kind, length) in signs {
        let lasting = Millis(length);
        let standing = |role| NodeProfile { role, has_probe: true, has_agent: true, domains: vec![] };
        let sign = match kind {
            0 | 1 => NodeFact::Alive { epoch: Epoch(1) },
            2 => NodeFact::Gap { lasting: Millis(length % 2000) },
            3 | 4 => NodeFact::Silent { lasting: Millis(2000) },
            5 => NodeFact::NeverSeen { lasting },
            6 => NodeFact::ReportedDown(DownReport::Shutdown),
            7 => NodeFact::WriteStale { age: lasting },
            8 => NodeFact::WriteFresh,
            9 => NodeFact::Probed((length % 3 != 0).then_some(length % 2 == 0)),
            10 => NodeFact::Power(Some(Power::Off)),
            11 => NodeFact::Profile(standing(if length % 2 == 0 {
                NodeRole::Fenced
            } else {
                NodeRole::Inactive
            })),
            12 => NodeFact::Profile(standing(NodeRole::Protected("cautious".parse().unwrap()))),
            _ => {
                scenario.begin(member, at, length);
                continue;
            }
        };
        scenario.sign(member, number, at, sign);
    }
    scenario
}

proptest! {
    #[test]
    fn the_same_policy_makes_no_difference(signs in arbitrary_signs()) {
        let replay = arbitrary_scenario(signs).play(&cautious(&[]));
        prop_assert!(!replay.differs() && replay.downtime_ms == 0);
        prop_assert_eq!(replay.in_force, replay.candidate);
    }

    #[test]
    fn any_record_is_played_under_any_candidate(signs in arbitrary_signs(), suspect in 500..10_000_u64, flight in 1..5_u32) {
        let mut candidate = cautious(&[]);
        candidate.detection.suspect_after = Millis(suspect);
        candidate.brakes.fences_in_flight_max = flight;
        let replay = arbitrary_scenario(signs).play(&candidate);
        let rows = replay.differences.iter().filter(|row| row.in_force.is_none() && row.candidate.is_none());
        prop_assert_eq!(rows.count(), 0);
    }
}
