//! A synthetic run without violations: one failover, from an instance's node to a spare.
//!
//! Why it exists: a check is shown to fire by a change of one thing in it.
//! What it never does: make up what an entry does; each is applied by the product.

use super::background_operator::{self, AckedOrder};
use super::facts::{AppliedState, CommittedLog, ExitKind, MemberExit, ScenarioFacts};
use demo::rack::array::WriteRun;
use demo::rack::world::World;
use demo::rack::{Description, Journal, JournalEntry, JournalEvent, RackSpec};
use policies::*;
use provisioning::rack::{BootChange, PortChange, PortSetting, RackBootAssignment};
use provisioning::storage::protocol::{SnapshotChange, VolumeChange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// When the rack was started.
const STARTED: Wall = Wall(1_700_000_000_000);
/// From one thing that happens to the next.
const STEP_MS: u64 = 10;

pub(super) fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(name: &str) -> T {
    name.parse().unwrap()
}

struct RunBuilder {
    description: Description,
    now: u64,
    state: ClusterState,
    log: CommittedLog,
    journal: Journal,
}

impl RunBuilder {
    fn begin() -> RunBuilder {
        let spec = RackSpec { machines: 3, spares: 1, ..RackSpec::new(name("cautious"), vec![]) };
        let description = Description::draw(&spec).unwrap();
        let journal = World::new(description.clone()).journal();
        RunBuilder {
            description,
            now: 0,
            state: ClusterState::default(),
            log: CommittedLog::default(),
            journal,
        }
    }

    /// An entry is proposed, committed and changes something.
    fn commit(&mut self, command: Command) -> LogIndex {
        self.now += STEP_MS;
        let index = LogIndex(self.state.applied.0 + 1);
        let proposal = Proposal { at: Wall(STARTED.0 + self.now), by: Actor::Member(MemberId(1)), command };
        self.state.apply(index, &proposal).unwrap();
        self.log.entries.insert(index, Arc::new(proposal));
        index
    }

    fn lead(&mut self, step: Step) -> LogIndex {
        let leader = self.state.leadership.unwrap().epoch;
        self.commit(Command::Lead { leader, step })
    }

    fn happens(&mut self, change: JournalEvent) {
        self.now += STEP_MS;
        self.journal.changes.push_back(JournalEntry { at: self.now * 1_000_000, change });
    }

    /// A step of the failover is intended, carried out and resolved.
    fn step(&mut self, plan: PlanId, action: &Action) {
        let token = self.lead(Step::Intend { plan, action: action.clone() });
        let seen = self.carry_out(action, token);
        self.lead(Step::Resolve { token, outcome: Outcome::Done(seen) });
    }

    fn carry_out(&mut self, action: &Action, token: LogIndex) -> Confirmation {
        let initiator = |node: &NodeId| self.description.machine(node).unwrap().initiator.clone();
        let change = match action.clone() {
            Action::ShutDown { .. } | Action::Diagnose { .. } => return Confirmation::Diagnosed([].into()),
            Action::Interrupt { .. } => return Confirmation::Accepted,
            Action::PowerOff { node, .. } => {
                self.happens(JournalEvent::Commanded { node: node.clone(), on: false });
                self.happens(JournalEvent::Power { node: node.clone(), on: false });
                self.happens(JournalEvent::ReportedPower { node: node.clone(), on: false });
                self.happens(JournalEvent::ReportedPower { node, on: false });
                return Confirmation::OffTwice { already: false, took: Millis(20) };
            }
            Action::PowerOn { node } => {
                self.happens(JournalEvent::Commanded { node: node.clone(), on: true });
                self.happens(JournalEvent::Power { node, on: true });
                return Confirmation::On;
            }
            Action::Revoke { node, volume, .. } => {
                let initiator = initiator(&node);
                let change = VolumeChange::Revoke { initiator: initiator.clone(), token };
                self.happens(JournalEvent::Volume { volume: volume.clone(), change });
                JournalEvent::Reach { volume, initiator, open: false }
            }
            Action::Snapshot { volume, name, keep, .. } => {
                JournalEvent::Snapshot { volume, change: SnapshotChange { name, keep, token } }
            }
            Action::Attach { node, volume, .. } => {
                let initiator = initiator(&node);
                let change = VolumeChange::Attach { initiator: initiator.clone(), token };
                self.happens(JournalEvent::Volume { volume: volume.clone(), change });
                JournalEvent::Reach { volume, initiator, open: true }
            }
            Action::ClosePort { port, .. } => {
                JournalEvent::Port { port, change: PortChange { setting: PortSetting::Closed, token } }
            }
            Action::OpenPort { port, vlan, tagged, mac, .. } => JournalEvent::Port {
                port,
                change: PortChange { setting: PortSetting::Open { vlan, tagged, mac }, token },
            },
            Action::MakeVolume { .. } | Action::Restore { .. } => {
                return Confirmation::ReadBack("the rack has no storage host".to_owned());
            }
            Action::StopService { .. }
            | Action::StartService { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::Block { .. }
            | Action::Unblock { .. } => {
                return Confirmation::ReadBack("the rack has no cloud".to_owned());
            }
            Action::SetBoot { node, instance, image, epoch, .. } => {
                let assignment = RackBootAssignment { instance, image, epoch };
                JournalEvent::Boot { node, change: BootChange { assignment, token } }
            }
        };
        self.happens(change);
        Confirmation::ReadBack("as wished".to_owned())
    }

    fn fail_over(&mut self) -> PlanId {
        let from: NodeId = name("node-1");
        let evidence = Evidence { power: Some(Power::On), dead: 2, needed: 2, ..Evidence::default() };
        let verdict = Verdict::Failed(Cause::Silent);
        self.lead(Step::Judge { node: from.clone(), verdict, evidence: evidence.clone() });
        let decision = Decision {
            instance: Some(name("web-1")),
            from,
            spare: Some(name("node-3")),
            cause: Cause::Silent,
            evidence,
            policy: (name("cautious"), LogIndex(0)),
            gates: vec![Gate { name: GateLabel::Armed, found: "yes".to_owned() }],
            runners_up: Vec::new(),
            shutdown: None,
            start: StartMethod::PowerOn,
            rollback: None,
            stays_stopped: false,
            order: None,
            by_owner: false,
            is_return: false,
            was_down: false,
            preempts: vec![],
            fault: None,
        };
        let plan = PlanId(self.lead(Step::Begin(Box::new(decision))).0);
        self.steps(plan);
        self.lead(Step::Place { plan, tried: Millis(100) });
        self.steps(plan);
        let start = self.state.start_actions(&self.state.plans[&plan]).remove(0);
        self.step(plan, &start);
        self.lead(Step::Finish { plan, seen: "a heartbeat".to_owned() });
        plan
    }

    fn steps(&mut self, plan: PlanId) {
        let actions = self.state.phase_actions(&self.state.plans[&plan]);
        assert!(!actions.is_empty(), "{:?}", self.state.plans[&plan].phase);
        for action in actions {
            self.step(plan, &action);
        }
    }
}

pub(super) fn calm() -> ScenarioFacts {
    let mut builder = RunBuilder::begin();
    builder.commit(Command::ApplyInventory(Box::new(builder.description.inventory().unwrap())));
    builder.commit(Command::Arm { reason: "the story begins".to_owned() });
    builder.commit(Command::TookOver { member: MemberId(1), boot: BootId(1) });
    for node in ["node-1", "node-2"] {
        builder.happens(JournalEvent::Power { node: name(node), on: true });
    }
    let asked = (STARTED.0 + builder.now) * 1000;
    let order = background_operator::order(name("note-1")).unwrap();
    let index = builder.commit(order.clone());
    let answered = (STARTED.0 + builder.now + STEP_MS) * 1000;
    let wrote_until = builder.now * 1_000_000;
    builder.fail_over();
    let run = |initiator: &str, grant, first_at, last_at| {
        let initiator = builder.description.machine(&name(initiator)).unwrap().initiator.clone();
        WriteRun { initiator, grant, first: first_at, last: last_at, first_at, last_at }
    };
    let now = (builder.now + STEP_MS) * 1_000_000;
    let runs = vec![run("node-1", 1, wrote_until - 1, wrote_until), run("node-3", 2, now - 1, now)];
    let mut report = World::new(builder.description.clone()).report();
    (report.started, report.now) = (STARTED, now);
    report.volumes.retain(|volume| volume.volume == name("vol-1"));
    report.volumes[0].runs = runs;
    let machines = &builder.description.machines;
    let ports =
        machines.iter().flat_map(|machine| machine.ports.clone().map(|port| (port, machine.name.clone())));
    let memory = AppliedState::of(&builder.state, builder.state.applied);
    let members = (1..=3).map(MemberId);
    ScenarioFacts {
        initiators: machines.iter().map(|node| (node.name.clone(), node.initiator.clone())).collect(),
        ports: ports.collect(),
        report,
        journal: builder.journal,
        struck: BTreeSet::from([name("node-1")]),
        acked: vec![AckedOrder { order, index, asked, answered }],
        ends: vec![MemberExit {
            member: MemberId(2),
            ending: ExitKind::GaveUp,
            status: "exit status: 1".to_owned(),
            last_words: vec![
                "2026-01-02T03:04:05Z ERROR raft_store: cannot write to the store, so this member stops"
                    .to_owned(),
                "ha-supervisord: this member had to stop: the store failed".to_owned(),
            ],
        }],
        memories: members.clone().map(|id| (id, memory.clone())).collect::<BTreeMap<_, _>>(),
        logs: members.map(|id| (id, builder.log.clone())).collect(),
    }
}
