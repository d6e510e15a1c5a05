//! Three engines and more nodes than a scenario has: batches, partial reports, paced passes, documents in pieces.

mod rack;

use policies::detect::watch::WatchChange;
use policies::*;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

const NODES: usize = 440;
/// The nodes after these are spares, and off.
const ACTIVE: usize = 390;
const MEMBERS: [MemberId; 3] = [MemberId(0), MemberId(1), MemberId(2)];

fn node(number: usize) -> NodeId {
    format!("n{number}").parse().unwrap()
}

fn documents() -> Documents {
    let bmc = "driver = 'ipmi', user = 'u', password = 'sealed:p'";
    let nodes = (0..NODES).map(|n| {
        format!(
            "[[node]]\nname = 'n{n}'\nagent_key = 'sealed:k'\nfencing = [{{ {bmc}, address = 'b{n}:623' }}]\n"
        )
    });
    let instances =
        (0..ACTIVE).map(|n| format!("[[instance]]\nname = 'i{n}'\nnode = 'n{n}'\npolicy = 'quick'\n"));
    toml::from_str(&nodes.chain(instances).collect::<String>()).unwrap()
}

fn proposal(command: Command) -> Proposal {
    Proposal { at: Wall(0), by: "test".into(), command }
}

fn seen_off() -> Outcome {
    Outcome::Done(Confirmation::OffTwice { already: false, took: Millis(10) })
}

/// The first member leads. Reports and entries take one tick.
#[derive(Default)]
struct Cluster {
    engines: Vec<Engine>,
    queue: VecDeque<(usize, Input)>,
    now: u64,
    entries: u64,
    reports: Vec<Report>,
    polls: Vec<u64>,
    loses_whole_reports: bool,
    /// The leader's proposals.
    steps: Vec<Step>,
    /// The first proposal to fail this node over stays in flight. Its ticket is then in `stalled`.
    stalls: Option<NodeId>,
    stalled: Option<u64>,
    devices_obey: bool,
}

impl Cluster {
    fn running(level: Level) -> Self {
        let engines = MEMBERS.map(|id| Engine::new(id, BootId(id.0), &id.to_string())).into();
        let mut cluster = Cluster { engines, now: 10_000, ..Cluster::default() };
        cluster.broadcast(|| Input::Voters(MEMBERS.into()));
        cluster.broadcast(|| Input::Supported(level));
        cluster.broadcast(|| Input::Leader { leader: Some(MEMBERS[0]) });
        cluster.run(200);
        cluster.commit(Command::ApplyInventory(Box::new(documents())));
        cluster.commit(Command::Arm { reason: "test".to_owned() });
        cluster.change(0..ACTIVE, WatchChange::Alive { boot: BootId(1), epoch: Epoch(1) });
        cluster.run(4_000);
        assert_eq!(cluster.judged(&Verdict::Healthy), ACTIVE);
        cluster
    }

    fn broadcast(&mut self, input: impl Fn() -> Input) {
        self.queue.extend((0..MEMBERS.len()).map(|member| (member, input())));
    }

    fn commit(&mut self, command: Command) -> LogIndex {
        self.entries += 1;
        let (index, proposal) = (LogIndex(self.entries), proposal(command));
        self.broadcast(|| Input::Applied { index, proposal: proposal.clone() });
        index
    }

    fn change(&mut self, nodes: Range<usize>, change: WatchChange) {
        nodes.for_each(|number| self.broadcast(|| Input::Changed { node: node(number), change }));
    }

    fn silence(&mut self, nodes: Range<usize>) {
        self.change(nodes, WatchChange::Silent { since: Mono(self.now - 600) });
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 20 {
            self.now += 20;
            self.broadcast(|| Input::Tick);
            for (member, input) in std::mem::take(&mut self.queue) {
                let now = Now { mono: Mono(self.now), wall: Wall(self.now) };
                self.engines[member].handle(now, input).into_iter().for_each(|output| self.carry_out(output));
            }
        }
        for engine in &self.engines {
            let mut audited = engine.clone().always_audited();
            audited.handle(Now { mono: Mono(self.now + 100), wall: Wall(self.now) }, Input::Tick);
            assert_eq!(audited.differences(), 0);
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Propose { ticket, command: Command::Lead { step: Step::Begin(decision), .. } }
                if self.stalls.as_ref() == Some(&decision.from) =>
            {
                (self.stalls, self.stalled) = (None, Some(ticket));
            }
            Output::Execute { effect: Effect { token, action: Action::PowerOff { .. }, .. }, .. }
                if self.devices_obey =>
            {
                self.queue.push_back((0, Input::Ended { token, outcome: seen_off() }));
            }
            Output::Propose { ticket, command } => {
                if let Command::Lead { step, .. } = &command {
                    self.steps.push(step.clone());
                }
                assert!(command.required_level() <= self.engines[0].state().level);
                let index = Some(self.commit(command));
                self.queue.push_back((0, Input::ProposalDone { ticket, index }));
            }
            Output::Broadcast(report) if report.series.partial || !self.loses_whole_reports => {
                self.broadcast(|| Input::Report(report.clone()));
                self.reports.push(report);
            }
            Output::ReadPower { .. } => self.polls.push(self.now),
            _ => {}
        }
    }

    fn judged(&self, verdict: &Verdict) -> usize {
        self.engines[0].state().nodes.values().filter(|record| record.verdict == *verdict).count()
    }

    fn failed(&self) -> usize {
        self.judged(&Verdict::Failed(Cause::Silent))
    }
}

#[test]
fn a_start_takes_few_entries_and_spreads_its_polls() {
    let cluster = Cluster::running(Level::NEWEST);
    assert!(cluster.entries < 30, "{}", cluster.entries);
    assert_eq!(cluster.polls.len(), NODES);
    assert!(cluster.polls.chunk_by(|a, b| a == b).all(|at_once| at_once.len() <= 20));
}

#[test]
fn one_silent_node_is_judged_at_once_from_reports_that_name_only_it() {
    let mut cluster = Cluster::running(Level::NEWEST);
    cluster.run(8_000);
    cluster.reports.clear();
    cluster.silence(7..8);
    cluster.run(80);
    assert_eq!((cluster.failed(), cluster.engines[0].state().running().count()), (1, 1));
    assert!(cluster.reports.iter().all(|report| report.observations.keys().eq([&node(7)])));
}

#[test]
fn differences_from_a_lost_report_count_for_nothing_and_another_is_asked_for() {
    let mut cluster = Cluster::running(Level::NEWEST);
    cluster.loses_whole_reports = true;
    cluster.run(11_000);
    cluster.silence(7..8);
    cluster.run(500);
    assert_eq!(cluster.failed(), 0);
    cluster.loses_whole_reports = false;
    cluster.run(300);
    assert_eq!(cluster.failed(), 1);
}

#[test]
fn members_of_the_first_level_get_only_whole_reports() {
    let mut cluster = Cluster::running(Level::FIRST);
    cluster.reports.clear();
    cluster.silence(7..8);
    cluster.run(100);
    assert_eq!(cluster.failed(), 1);
    assert!(cluster.reports.iter().all(|report| report.observations.len() == ACTIVE));
}

#[test]
fn a_mass_failure_fences_nobody_and_every_failed_node_has_a_reason() {
    let mut cluster = Cluster::running(Level::NEWEST);
    let before = cluster.entries;
    cluster.silence(0..150);
    cluster.run(400);
    let state = cluster.engines[0].state();
    let held = state.nodes.values().filter(|record| matches!(record.withheld, Some(Waiting::Hold { .. })));
    assert_eq!((cluster.failed(), held.count(), state.plans.len()), (150, 150, 0));
    assert!(cluster.entries - before < 60, "{}", cluster.entries - before);
}

#[test]
fn a_batch_is_applied_whole_or_not_at_all_and_holds_no_effect() {
    let mut state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };
    apply(&mut state, Command::ApplyInventory(Box::new(documents()))).unwrap();
    let nodes = state.nodes.clone();
    let withhold =
        |number| Step::Withhold { node: node(number), instance: None, why: Waiting::NothingToMove };
    let batch =
        |second| Command::Lead { leader: LeaderEpoch(0), step: Step::Batch(vec![withhold(0), second]) };
    for second in [withhold(NODES), Step::Raise { level: Level::NEWEST }, Step::Batch(vec![])] {
        apply(&mut state, batch(second)).unwrap_err();
        assert_eq!(state.nodes, nodes);
    }
    assert_eq!(apply(&mut state, batch(withhold(1))).unwrap().events.len(), 2);
}

fn apply(state: &mut ClusterState, command: Command) -> Result<Applied, Rejected> {
    state.apply(LogIndex(state.applied.0 + 1), &proposal(command))
}

/// A state that has all pieces but the last, as a member reads it from a snapshot; and that last one.
fn staged(documents: Documents) -> (ClusterState, Command) {
    let mut state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };
    let (mut pieces, mut after) = (SharedDocuments::from(documents).chunks(10_000), None);
    let last = Arc::new(pieces.pop().unwrap());
    for piece in pieces {
        assert!(serde_json::to_vec(&piece).unwrap().len() < 10_500);
        apply(&mut state, Command::Chunk { after, documents: Arc::new(piece), last: false }).unwrap();
        after = Some(state.applied);
    }
    assert!(after.is_some() && state.nodes.is_empty());
    let state = serde_json::from_slice(&serde_json::to_vec(&state).unwrap()).unwrap();
    (state, Command::Chunk { after, documents: last, last: true })
}

#[test]
fn pieces_give_the_same_state_as_one_entry() {
    let (mut state, last) = staged(documents());
    let mut at_once = ClusterState { staged: vec![], ..state.clone() };
    assert_eq!(
        apply(&mut state, last).unwrap(),
        apply(&mut at_once, Command::ApplyInventory(Box::new(documents()))).unwrap()
    );
    assert_eq!(state, at_once);
}

#[test]
fn pieces_describe_nothing_if_one_is_wrong_or_the_leader_changes() {
    let mut wrong = documents();
    wrong.instances[0].node = node(NODES);
    let (mut state, last) = staged(wrong);
    assert!(matches!(apply(&mut state, last), Err(Rejected::NotThere { .. })));
    assert!(state.nodes.is_empty());

    let (mut state, last) = staged(documents());
    apply(&mut state, Command::TookOver { member: MEMBERS[1], boot: BootId(1) }).unwrap();
    assert!(matches!(apply(&mut state, last), Err(Rejected::BadValue { .. })));
    assert!(state.nodes.is_empty() && state.staged.is_empty());
}

#[test]
fn the_quiet_preset_comes_with_level_two_and_hurries_only_nodes_that_have_agent_and_probe() {
    let mut engine = Engine::new(MEMBERS[0], BootId(1), "room");
    let (agent, probe) = ("agent_key = 'sealed:k'\n", "probe.tcp = '127.0.0.1:22'\n");
    let pairs = [agent, probe, &format!("{agent}{}", probe.replace(".1:", ".2:"))].map(str::to_owned);
    let text = pairs.iter().enumerate().map(|(n, keys)| {
        format!(
            "[[node]]\nname = 'n{n}'\n{keys}[[instance]]\nname = 'i{n}'\nnode = 'n{n}'\npolicy = 'quiet'\n"
        )
    });
    let describe = Command::ApplyInventory(toml::from_str(&text.collect::<String>()).unwrap());
    let mut deadlines = |index, command| {
        let input = Input::Applied { index: LogIndex(index), proposal: proposal(command) };
        let deadline =
            |it| if let Output::Watch { limits, .. } = it { Some(limits.suspect_after.0) } else { None };
        Vec::from_iter(engine.handle(Now::default(), input).into_iter().filter_map(deadline))
    };
    assert!(deadlines(1, describe.clone()).is_empty());
    deadlines(2, Command::Lead { leader: LeaderEpoch(0), step: Step::Raise { level: Level::NEWEST } });
    assert_eq!(deadlines(3, describe), [500, 500, 280]);
}
