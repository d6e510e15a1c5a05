//! How long the brain takes on a large cluster: `cargo run --release -p policies --example scale [NODES]`.
//!
//! Nine of ten nodes carry an instance, the others are spares; racks of twenty. Prints the median of several rounds.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark prints, and one whose own texts are wrong must end"
)]

use policies::*;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const ROUNDS: usize = 11;

fn documents(nodes: std::ops::Range<usize>) -> Documents {
    let provider = "[[provider]]\nname = \"sw\"\nkind = \"rack\"\nurl = \"http://h\"\ntoken = \"sealed\"\n";
    let mut documents: Documents = toml::from_str(provider).expect("a provider");
    let text = "name = \"n\"\nprobe = { tcp = \"10.0.0.1:22\" }\nagent_key = \"sealed\"\n\
                ports = [{ provider = \"sw\", port = \"p\" }]\n\
                [[fencing]]\ndriver = \"ipmi\"\naddress = \"b:623\"\nuser = \"u\"\npassword = \"sealed\"\n";
    let node: Node = toml::from_str(text).expect("a node");
    let text = "name = \"i\"\nnode = \"n\"\npolicy = \"quick\"\nnetworks = [{ vlan = 10 }]\nneeds = { pool = \"gold\" }\n";
    let instance: Instance = toml::from_str(text).expect("an instance");
    for number in nodes {
        let mut node = node.clone();
        node.name = format!("n{number:05}").parse().expect("a name");
        node.domains.insert("rack".to_owned(), format!("r{}", number / 20));
        node.domains.insert("pdu".to_owned(), format!("p{}", number / 10));
        node.domains.insert("switch".to_owned(), format!("s{}", number / 40));
        node.labels.insert("pool".to_owned(), if number % 3 == 0 { "gold" } else { "iron" }.to_owned());
        for port in &mut node.ports {
            port.port = format!("p{number}");
        }
        for device in &mut node.fencing {
            match device {
                FenceDevice::Ipmi { address, .. } => *address = format!("b{number}:623"),
                FenceDevice::Redfish { url, .. } => *url = format!("https://b{number}"),
                FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => {}
            }
        }
        if number % 10 != 0 {
            let mut instance = instance.clone();
            instance.name = format!("i{number:05}").parse().expect("a name");
            instance.node = node.name.clone();
            documents.instances.push(instance);
        }
        documents.nodes.push(node);
    }
    documents
}

/// Put together from several clusters, so that it may have more nodes than `apply` accepts.
fn healthy(nodes: usize) -> ClusterState {
    let mut state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };
    for first in (0..nodes).step_by(OBJECTS_MAX) {
        let command = Command::ApplyInventory(Box::new(documents(first..nodes.min(first + OBJECTS_MAX))));
        let mut part = ClusterState::default();
        part.apply(LogIndex(0), &Proposal { at: Wall(0), by: Actor::default(), command })
            .expect("an inventory");
        state.nodes.extend(part.nodes.iter().map(|(name, it)| (name.clone(), it.clone())));
        state.instances.extend(part.instances.iter().map(|(name, it)| (name.clone(), it.clone())));
        state.providers = part.providers;
    }
    state.nodes.values_mut().for_each(|record| record.verdict = Verdict::Healthy);
    state
}

/// One of three that has heard every node. The first leads.
struct Member {
    engine: Engine,
    index: u64,
    now: u64,
}

impl Member {
    fn new(id: u64, state: &ClusterState) -> Self {
        let mut member =
            Member { engine: Engine::new(MemberId(id), BootId(1), "room"), index: 0, now: 1_000 };
        member.input(Input::Voters([1, 2, 3].map(MemberId).into()));
        member.input(Input::Installed(Box::new(state.clone())));
        for node in state.nodes.keys().cloned() {
            let change = detect::watch::WatchChange::Alive { boot: BootId(1), epoch: Epoch(1) };
            member.input(Input::Changed { node, change });
        }
        member.now += 5_000;
        member.input(Input::Leader { leader: Some(MemberId(1)) });
        member.commit(Command::TookOver { member: MemberId(1), boot: BootId(1) });
        member
    }

    /// An entry of an operator is followed by a pass at once; a tick may not be.
    fn pass(&mut self) {
        self.commit(Command::Note { text: String::new() });
    }

    fn input(&mut self, input: Input) -> Vec<Output> {
        let now = Now { mono: Mono(self.now), wall: Wall(self.now) };
        self.engine.handle(now, input)
    }

    /// So many nodes have failed, and no brake holds.
    fn fail(&mut self, nodes: usize) {
        let mut state = self.engine.state().clone();
        for record in state.policies.values_mut() {
            let brakes = &mut record.policy.brakes;
            brakes.hold_above_failed = u32::MAX;
            brakes.hold_above_failed_per_domain = u32::MAX;
            brakes.fences_per_10min_max = u32::MAX;
            brakes.fences_in_flight_max = u32::MAX;
        }
        state.armed.armed = true;
        let active =
            state.nodes.values_mut().filter(|record| matches!(record.state, NodeState::Active { .. }));
        for record in active.take(nodes) {
            let change = detect::watch::WatchChange::Silent { since: Mono(0) };
            self.input(Input::Changed { node: record.node.name.clone(), change });
            record.verdict = Verdict::Failed(Cause::Silent);
        }
        self.input(Input::Installed(Box::new(state)));
        self.commit(Command::TookOver { member: MemberId(1), boot: BootId(1) });
    }

    fn commit(&mut self, command: Command) {
        self.index += 1;
        let proposal = Proposal { at: Wall(self.now), by: "bench".into(), command };
        self.input(Input::Applied { index: LogIndex(self.index), proposal });
    }
}

/// Lets 20 ms pass, gives each member the input, and delivers reports and unanswered probes. True if a verdict was proposed.
fn round(members: &mut [Member; 3], input: impl Fn() -> Input) -> bool {
    members.iter_mut().for_each(|member| member.now += 20);
    let (mut queue, mut judged) = (VecDeque::from_iter((0..3).map(|to| (to, input()))), false);
    while let Some((to, input)) = queue.pop_front() {
        for output in members[to].input(input) {
            match output {
                Output::Broadcast(report) => {
                    queue.extend([1, 2].map(|next| ((to + next) % 3, Input::Report(report.clone()))));
                }
                Output::Probe(ProbeRequest { node, .. }) => {
                    queue.push_back((to, Input::ProbeDone { node, answers: Ok(false) }));
                }
                Output::Propose { command: Command::Lead { step, .. }, .. } => {
                    judged |= matches!(step, Step::Judge { verdict: Verdict::Failed(_), .. });
                }
                _ => {}
            }
        }
    }
    judged
}

/// Three members without sockets or log.
fn detection(state: &ClusterState) {
    let mut members = [1, 2, 3].map(|id| Member::new(id, state));
    let mut minute = || Vec::from_iter((0..3_000).map(|_| timed(|| round(&mut members, || Input::Tick))));
    minute();
    let rounds = minute();
    let (all, longest) = (rounds.iter().sum::<Duration>(), rounds.iter().max().expect("rounds"));
    println!("a minute at rest        {all:?} for three members, longest step {longest:?}");
    let mut each = |input: &dyn Fn() -> Input| {
        median(|| timed(|| (0..1_000).for_each(|_| drop(members[0].input(input()))))) / 1_000
    };
    let n: NodeId = "n00001".parse().expect("a name");
    println!("tick                    {:?}", each(&|| Input::Tick));
    let read = || Input::PowerRead { node: n.clone(), power: Some(Power::On), took: Millis(0) };
    println!("power reading           {:?}", each(&read));
    let mut nodes = state.instances.values().map(|record| &record.node);
    let silence = median(|| {
        let (node, since) = (nodes.next().expect("a node"), Mono(members[0].now - 500));
        let silent =
            || Input::Changed { node: node.clone(), change: detect::watch::WatchChange::Silent { since } };
        timed(|| assert!(round(&mut members, silent), "{node} is not judged"))
    });
    println!("silence to verdict      {silence:?}");
}

fn median(mut round: impl FnMut() -> Duration) -> Duration {
    let mut times: Vec<Duration> = (0..ROUNDS).map(|_| round()).collect();
    times.sort();
    times[ROUNDS / 2]
}

fn timed<T>(work: impl FnOnce() -> T) -> Duration {
    let began = Instant::now();
    std::hint::black_box(work());
    began.elapsed()
}

fn main() {
    let nodes = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(10_000);
    println!("{nodes} nodes, median of {ROUNDS}");
    let state = healthy(nodes);
    detection(&state);
    if nodes > OBJECTS_MAX {
        return;
    }
    let mut leader = Member::new(1, &state);
    let now = Now { mono: Mono(leader.now), wall: Wall(leader.now) };
    println!("view                    {:?}", median(|| timed(|| leader.engine.view(now))));
    println!("clone of the engine     {:?}", median(|| timed(|| leader.engine.clone())));
    let quiet = median(|| timed(|| leader.pass()));
    leader.fail(1_000);
    let busy = median(|| timed(|| leader.pass()));
    println!(
        "placement of 1000       {:?} (a pass with 1000 failed nodes, less one with none)",
        busy.saturating_sub(quiet)
    );
    let leader = Member::new(1, &state);
    let view = leader.engine.view(now);
    let name: PolicyId = "quick".parse().expect("a name");
    let mut policy = leader.engine.state().policies[&name].policy.clone();
    policy.spares.differs_in = vec!["switch".to_owned()];
    println!(
        "policy plan             {:?}",
        median(|| timed(|| preview(&leader.engine, now, &name, &policy)))
    );
    println!("coverage                {:?}", median(|| timed(|| Coverage::of(leader.engine.state(), &view))));
}
