//! Three engines that exchange reports. Elections are simulated: the member chosen for a handover becomes the leader.

use super::*;
use crate::model::{Documents, Evidence};

const TICK: u64 = 50;

struct Trio {
    engines: BTreeMap<u64, Engine>,
    now: u64,
    index: u64,
    /// Each leader, with the second of its election.
    leaders: Vec<(u64, u64)>,
    incapable: BTreeMap<u64, IncapableReason>,
    /// Members that get no reports.
    without_reports: BTreeSet<u64>,
    /// Pairs of a member and a node that it cannot reach.
    cut: BTreeSet<(u64, &'static str)>,
    readings_by_followers: usize,
}

impl Trio {
    fn new() -> Trio {
        let mut trio = Trio::just_started();
        trio.run(5);
        trio
    }

    fn just_started() -> Trio {
        let engines = (1..=3).map(|id| (id, Engine::new(MemberId(id), BootId(id), "room"))).collect();
        let (leaders, incapable, without_reports, cut) = Default::default();
        let mut trio = Trio {
            engines,
            now: 0,
            index: 0,
            leaders,
            incapable,
            without_reports,
            cut,
            readings_by_followers: 0,
        };
        let node = |name: &str| {
            let bmc = format!("{{ driver = 'ipmi', address = 'b{name}', user = 'u', password = 'p' }}");
            format!(
                "[[node]]\nname = '{name}'\nfencing = [{bmc}]\n[[instance]]\nname = 'on-{name}'\nnode = '{name}'\n"
            )
        };
        let documents: Documents = toml::from_str(&[node("a"), node("b")].concat()).unwrap();
        trio.feed_all(|| Input::Voters((1..=3).map(MemberId).collect()));
        trio.commit(&Command::ApplyInventory(Box::new(documents)));
        trio.elect(1);
        trio
    }

    fn leader(&self) -> u64 {
        self.leaders.last().map_or(0, |(id, _)| *id)
    }

    fn feed_all(&mut self, input: impl Fn() -> Input) {
        (1..=3).for_each(|id| self.feed(id, input()));
    }

    fn commit(&mut self, command: &Command) {
        self.index += 1;
        let (index, proposal) =
            (LogIndex(self.index), Proposal { at: Wall(0), by: "test".into(), command: command.clone() });
        self.feed_all(|| Input::Applied { index, proposal: proposal.clone() });
    }

    fn elect(&mut self, id: u64) {
        self.leaders.push((id, self.now / 1000));
        self.feed_all(|| Input::Leader { leader: Some(MemberId(id)) });
        self.commit(&Command::TookOver { member: MemberId(id), boot: BootId(id) });
    }

    /// The node fails in an armed cluster.
    fn fail(&mut self, node: &str) {
        self.commit(&Command::Arm { reason: "test".into() });
        let leader = self.engines[&self.leader()].leads().unwrap();
        let verdict = Verdict::Failed(crate::model::Cause::Silent);
        let step = Step::Judge { node: node.parse().unwrap(), verdict, evidence: Evidence::default() };
        self.commit(&Command::Lead { leader, step });
    }

    fn feed(&mut self, id: u64, input: Input) {
        let now = Now { mono: Mono(self.now), ..Now::default() };
        for output in self.engines.get_mut(&id).unwrap().handle(now, input) {
            if let Output::Broadcast(report) = &output {
                for other in
                    Vec::from_iter((1..=3).filter(|it| *it != id && !self.without_reports.contains(it)))
                {
                    self.feed(other, Input::Report(report.clone()));
                }
            } else if let Output::ReadPower(at) = &output {
                self.read(id, at.node.name.clone());
            } else if let Output::Incapable(why) = output {
                self.incapable.remove(&id);
                self.incapable.extend(why.map(|why| (id, why)));
            } else if let Output::HandOver(to) = output {
                self.elect(to.0);
            } else if output == Output::Resign {
                self.elect(id % 3 + 1);
            }
        }
    }

    fn read(&mut self, id: u64, node: NodeId) {
        self.readings_by_followers += usize::from(id != self.leader());
        let is_cut = self.cut.iter().any(|it| *it == (id, node.as_str()));
        if is_cut {
            self.feed(
                id,
                Input::Contact { target: ReachTarget::FenceDevice(node.clone()), contact: Contact::Failed },
            );
        }
        self.feed(id, Input::PowerRead { node, power: (!is_cut).then_some(Power::On), took: Millis(0) });
    }

    /// The holder of `a` polls these members, and then rests.
    fn rest_after_polls_of(&mut self, members: &[u64]) {
        for member in members {
            self.feed(*member, Input::HolderPolled("a".parse().unwrap()));
        }
        self.run(REST_MIN.0 / 1000);
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1000 / TICK {
            self.now += TICK;
            for id in 1..=3 {
                let capable = (1..=3).filter(|it| *it != id && !self.incapable.contains_key(it));
                self.feed(id, Input::Capable(capable.map(MemberId).collect()));
                self.feed(id, Input::Tick);
            }
        }
    }
}

#[test]
fn a_follower_that_no_holder_polls_is_cut_off_even_if_the_holders_rest() {
    let mut trio = Trio::new();
    for _ in 0..4 {
        trio.rest_after_polls_of(&[1, 2]);
    }
    assert_eq!(Vec::from_iter(trio.incapable.into_keys()), [3]);
}

#[test]
fn a_member_that_starts_while_a_failover_is_due_waits_for_the_poll_of_a_resting_holder() {
    let mut trio = Trio::just_started();
    trio.fail("b");

    trio.rest_after_polls_of(&[1, 2]);
    assert!(trio.incapable.is_empty());

    trio.rest_after_polls_of(&[1, 2]);
    trio.rest_after_polls_of(&[1, 2]);
    assert_eq!(Vec::from_iter(trio.incapable.into_keys()), [3]);
}

#[test]
fn a_sound_leader_stays_and_followers_leave_the_devices_alone() {
    let mut trio = Trio::new();
    trio.run(120);
    assert_eq!((trio.leaders.len(), trio.incapable.len(), trio.readings_by_followers), (1, 0, 0));
}

#[test]
fn a_leader_without_reports_hands_over_and_stands_again_when_it_has_them() {
    let mut trio = Trio::new();
    trio.without_reports.insert(1);
    trio.run(6);
    assert_eq!((trio.leader(), trio.incapable.clone()), (2, [(1, IncapableReason::NoReports)].into()));
    trio.without_reports.clear();
    trio.run(60);
    assert_eq!((trio.leaders.len(), trio.incapable.len()), (2, 0));
}

#[test]
fn a_leader_stays_if_nobody_has_reports() {
    let mut trio = Trio::new();
    trio.without_reports.extend(1..=3);
    trio.run(60);
    assert_eq!((trio.leaders.len(), trio.incapable.len()), (1, 3));
}

#[test]
fn a_leader_that_is_cut_off_from_the_bmcs_hands_over_and_is_named_until_it_reaches_them() {
    let mut trio = Trio::new();
    trio.cut.extend([(1, "a"), (1, "b")]);
    trio.run(120);
    assert_eq!((trio.leaders.len(), trio.incapable.clone()), (2, [(1, IncapableReason::CutOff)].into()));
    let view = trio.engines[&trio.leader()].view(Now { mono: Mono(trio.now), ..Now::default() });
    assert_eq!(view.members[&MemberId(1)].cut_off.len(), 2);
    trio.cut.clear();
    trio.run(15);
    let readings = trio.readings_by_followers;
    trio.run(60);
    assert_eq!((trio.leaders.len(), trio.incapable.len(), trio.readings_by_followers), (2, 0, readings));
}

/// A cluster of 1,002 nodes whose leader has just found that it alone cannot reach the BMC of `a`.
fn large_with_leader_cut_off() -> Trio {
    let mut trio = Trio::new();
    let spares: String = (0..1000).map(|n| format!("[[node]]\nname = 'n{n}'\n")).collect();
    trio.commit(&Command::ApplyInventory(toml::from_str(&spares).unwrap()));

    trio.cut.insert((1, "a"));
    while !trio.incapable.contains_key(&1) {
        assert!(trio.now < 120_000, "the leader has not noticed the fault");
        trio.run(1);
    }
    trio
}

#[test]
fn the_leader_of_a_large_cluster_hands_over_only_if_it_stays_cut_off() {
    let mut trio = large_with_leader_cut_off();
    trio.run(4);
    assert_eq!(trio.leader(), 1);

    trio.run(3);
    assert_ne!(trio.leader(), 1);
}

#[test]
fn the_leader_of_a_large_cluster_hands_over_at_once_when_a_node_fails() {
    let mut trio = large_with_leader_cut_off();
    trio.fail("a");
    trio.run(1);
    assert_ne!(trio.leader(), 1);
}

#[test]
fn a_bmc_that_is_dead_for_all_and_comes_back_moves_nothing() {
    let mut trio = Trio::new();
    for seconds in [7, 23, 61] {
        trio.cut.extend((1..=3).map(|id| (id, "a")));
        trio.run(seconds);
        trio.cut.clear();
        trio.run(seconds);
    }
    assert_eq!(trio.leaders.len(), 1);
}

#[test]
fn members_that_each_lack_something_settle_and_the_one_leads_that_a_failover_needs() {
    let mut trio = Trio::new();
    trio.cut.extend([(1, "a"), (2, "b"), (3, "a")]);
    trio.run(300);
    let (settled, leader) = (trio.leaders.len(), trio.leader());
    trio.run(300);
    assert!(trio.leaders.len() == settled && settled <= 3, "{:?}", trio.leaders);
    let lacking = if leader == 2 { "b" } else { "a" };
    trio.fail(lacking);
    trio.run(5);
    assert!(!trio.cut.contains(&(trio.leader(), lacking)), "{:?}", trio.leaders);
}

#[test]
fn a_fault_that_follows_the_leader_moves_it_ever_more_seldom() {
    let mut trio = Trio::new();
    for _ in 0..1800 {
        trio.without_reports = [trio.leader()].into();
        trio.run(1);
    }
    let late = trio.leaders.iter().filter(|(_, second)| *second > 1200).count();
    assert!((1..=3).contains(&late), "{:?}", trio.leaders);
}

#[test]
fn a_leader_that_cannot_commit_resigns_and_does_not_stand_for_ten_minutes() {
    let mut trio = Trio::new();
    trio.feed(1, Input::CannotCommit);
    trio.run(590);
    assert_eq!((trio.leader(), trio.incapable.clone()), (2, [(1, IncapableReason::NoCommits)].into()));
    trio.run(20);
    assert_eq!((trio.leaders.len(), trio.incapable.len()), (2, 0));
}

#[test]
fn a_second_sender_is_shown_while_it_sends_and_while_it_stands_in_for_the_node() {
    let mut trio = Trio::new();
    let node: NodeId = "a".parse().unwrap();
    let second = || Input::SecondSender { node: node.clone(), boot: BootId(2), address: None };
    let heartbeat =
        |boot| Input::Changed { node: node.clone(), change: WatchChange::Alive { boot, epoch: Epoch(0) } };
    let mut after = |inputs: Vec<Input>, seconds| {
        inputs.into_iter().for_each(|input| trio.feed(2, input));
        trio.run(seconds);
        let view = trio.engines[&1].view(Now { mono: Mono(trio.now), ..Now::default() });
        view.nodes[&node].second_sender.as_ref().map(|it| it.has_replaced)
    };
    assert_eq!(after(vec![second()], 2), Some(false));
    assert_eq!(after(vec![], 40), None);
    assert_eq!(after(vec![second(), heartbeat(BootId(2))], 100), Some(true));
    assert_eq!(after(vec![heartbeat(BootId(3))], 2), None);
}

/// How often a member tries a failing provider in the first 30 s after a node has failed, if another member reports this of it.
fn attempts_on_failing_provider(elsewhere: Reachability, check_seconds: u64) -> usize {
    let mut trio = Trio::new();
    let documents = toml::from_str(crate::query::coverage::tests::PROVIDER).unwrap();
    trio.commit(&Command::ApplyInventory(Box::new(documents)));
    trio.fail("a");

    let provider = ReachTarget::Provider("sw".parse().unwrap());
    let others = [(provider.clone(), elsewhere)];
    let (mut targets, mut attempts) = (Targets::default(), vec![]);
    for second in 0..=30 {
        let now = Mono(second * 1000);
        if second == 0 || attempts.iter().any(|began| began + check_seconds == second) {
            targets.record(provider.clone(), Contact::Failed, now);
        }

        let (_, due) = targets.compare(trio.engines[&1].state(), others.iter(), true, now);
        attempts.extend(due.iter().map(|_| second));
    }
    attempts.len()
}

#[test]
fn a_provider_that_fails_for_all_is_not_flooded_during_a_failover() {
    assert_eq!(attempts_on_failing_provider(Reachability::Unreached, 1), 3);
    assert_eq!(attempts_on_failing_provider(Reachability::Reached, 1), 30);
}

#[test]
fn a_slow_provider_gets_one_check_at_a_time() {
    assert_eq!(attempts_on_failing_provider(Reachability::Reached, 5), 6);
}
