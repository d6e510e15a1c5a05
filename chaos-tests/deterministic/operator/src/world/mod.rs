//! Drives `engine-world` with one member's engine, on a clock that skips what is quiet. A clone is fully independent.
//!
//! Raft, the network and drivers are left out, which makes it fast; the simulator has those.

mod devices;
mod faults;
mod holder;
mod machine;
mod manual;
mod watch;

pub(crate) use engine_world::System;
pub(crate) use holder::TIMERS_FOLLOWED;
pub(crate) use machine::Machine;

use crate::checks::{self, Violation};
use crate::site::{HOT_SPARE, SiteKind, Sites, number_of};
use crate::{Dice, SiteInventory};
use engine_world::{Cluster, Entry, EventKey, Submission};
use policies::*;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub(crate) const SECOND: u64 = 1_000;
pub(crate) const MINUTE: u64 = 60 * SECOND;
const ME: MemberId = MemberId(1);
/// The pause before the next tick is twice as long as nothing has happened, and at least this.
const TICK_MIN: u64 = 250;
/// The longest pause while a fenced machine boots: the cluster has to stop it in time.
const TICK_BOOTING: u64 = 4 * SECOND;
/// Events and ticks between two orders. Many times what the longest failover takes.
const TURNS_MAX: u32 = 20_000;

#[derive(Clone, Debug)]
pub(crate) enum Event {
    Commit(Submission),
    Elected,
    /// A command has reached its device, and ends.
    Effect(Effect, Millis),
    /// The time in which a shutdown was watched is over.
    Watched(Effect, Millis),
    /// The machine, in this start of it.
    Booted(usize, u64),
    ShutDown(usize, u64),
    Listen(NodeId),
    HoldersPoll,
}

impl From<Submission> for Event {
    fn from(submission: Submission) -> Event {
        Event::Commit(submission)
    }
}

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) site: SiteKind,
    pub(crate) inventory: Rc<SiteInventory>,
    pub(crate) dice: Dice,
    pub(crate) cluster: Cluster<Event>,
    pub(crate) engine: Engine,
    pub(crate) elected: u64,
    pub(crate) machines: Vec<Machine>,
    /// A shared volume that fails its file system check.
    damaged: Option<VolumeId>,
    /// The snapshot to which each volume was last put back.
    pub(crate) restored: BTreeMap<VolumeId, SnapshotName>,
    /// In how many of 1,000 cases the lease ends just before a command is sent.
    pub(crate) lease_losses: u64,
    pub(crate) orders: checks::orders::OrdersChecker,
    pub(crate) neighbours: checks::neighbours::NeighboursChecker,
    /// The first.
    pub(crate) violation: Option<Violation>,
    /// What has happened, if somebody wants to read it.
    pub(crate) log: Option<Vec<String>>,
    /// Instances that were described on one node while another still has them.
    misplaced: BTreeSet<InstanceId>,
    /// An old state, for a restore or a recovery.
    saved: Option<ClusterState>,
    /// The entry that last raised the cluster level.
    pub(crate) raised: LogIndex,
    /// What the member's release supports.
    release: Level,
    boots: u64,
    watched: BTreeMap<NodeId, watch::WatchModel>,
    last_change: u64,
    last_tick: u64,
    last_poll: u64,
    /// The key of [`Event::HoldersPoll`] in the queue.
    holders_poll: Option<EventKey>,
}

/// A failover that cannot go on writes such events for ever, so they do not keep the ticks fine.
fn repeats_while_stuck(event: &policies::Event) -> bool {
    use EventCode::{FailoverStuck, FailoverUnstuck, StepBegun, StepConfirmed, StepEnded};
    matches!(event.code(), Some(StepBegun | StepEnded | StepConfirmed | FailoverStuck | FailoverUnstuck))
}

impl World {
    /// An armed cluster whose instances run.
    pub(crate) fn new(seed: u64, sites: Sites, logs: bool) -> World {
        let mut dice = Dice::of(seed, "world");
        let site = SiteKind::draw(sites, &mut dice);
        let is_old = !site.has_holders() && dice.chance(200);
        // Level 1 has no word for a revoke that proves nothing.
        let oldest =
            if site == SiteKind::Unprovable || dice.chance(500) { Level::PROOFS } else { Level::FIRST };
        let release = if is_old { oldest } else { Level::NEWEST };
        let inventory = Rc::new(site.inventory(&mut dice));
        let lease_losses = *dice.one_of(&[0, 20, 100]);

        let mut cluster = Cluster::new(release, *dice.one_of(&[2, 20, 300]));
        if site == SiteKind::Unprovable {
            cluster.providers.set("volume ", Finding::Unprovable(devices::NO_PROOF.to_owned()));
        }

        let machine = |number| Machine::new(number, number == HOT_SPARE && !site.has_holders());
        let machines = (0..inventory.documents.nodes.len()).map(machine).collect();
        let mut world = World {
            site,
            inventory,
            cluster,
            engine: Engine::new(ME, BootId(0), "room"),
            elected: 0,
            machines,
            damaged: None,
            restored: BTreeMap::new(),
            lease_losses,
            orders: checks::orders::OrdersChecker::default(),
            neighbours: checks::neighbours::NeighboursChecker::default(),
            violation: None,
            log: logs.then(Vec::new),
            misplaced: BTreeSet::new(),
            saved: None,
            raised: LogIndex(0),
            release,
            boots: 0,
            watched: BTreeMap::new(),
            last_change: 0,
            last_tick: 0,
            last_poll: 0,
            holders_poll: None,
            dice,
        };
        world.note(|| format!("site {site:?} at level {release}"));
        world.set_up();
        world
    }

    fn set_up(&mut self) {
        self.restart();
        self.must("admin", Command::ApplyInventory(Box::new(self.inventory.documents.clone())));
        let has_holders = self.site.has_holders();
        for number in self.numbers().filter(|it| *it < 3 || *it == HOT_SPARE || has_holders) {
            self.power_on(number);
        }

        self.must("admin", Command::Arm { reason: "ready".to_owned() });
        self.run_for(MINUTE);
    }

    /// Those of the machines.
    pub(crate) fn numbers(&self) -> std::ops::Range<usize> {
        0..self.machines.len()
    }

    pub(crate) fn view(&self) -> View {
        self.engine.view(self.clock())
    }

    #[expect(clippy::indexing_slicing, reason = "there is a machine for each node of the site")]
    pub(crate) fn machine(&self, node: &NodeId) -> &Machine {
        &self.machines[number_of(node)]
    }

    #[expect(clippy::indexing_slicing, reason = "there is a machine for each node of the site")]
    pub(crate) fn machine_mut(&mut self, number: usize) -> &mut Machine {
        &mut self.machines[number]
    }

    /// The record of a machine, unless it is deleted.
    pub(crate) fn record_of(&self, number: usize) -> Option<&NodeRecord> {
        self.cluster.state.nodes.values().find(|it| number_of(&it.node.name) == number)
    }

    pub(crate) fn is_served(&self, name: &InstanceId) -> bool {
        self.machines.iter().any(|it| it.serves(name, self.site))
    }

    pub(crate) fn note(&mut self, text: impl FnOnce() -> String) {
        let (minutes, millis) = (self.cluster.now / MINUTE, self.cluster.now % MINUTE);
        if let Some(log) = &mut self.log {
            log.push(format!("{minutes:>5}:{:02}.{:03} {}", millis / 1000, millis % 1000, text()));
        }
    }

    pub(crate) fn report(&mut self, checker: &'static str, text: String) {
        if self.violation.is_none() {
            self.note(|| format!("FOUND {checker}: {text}"));
            self.violation = Some(Violation { checker, text });
        }
    }

    /// A copy in which a checker tries something. No fault happens in it.
    pub(crate) fn copy(&self, purpose: impl FnOnce() -> String) -> World {
        let mut copy = World { lease_losses: 0, ..self.clone() };
        copy.note(|| format!("IN A COPY: {}", purpose()));
        copy
    }

    /// Takes over what was found in a copy, with what has led to it.
    pub(crate) fn learn_from(&mut self, copy: World) {
        if copy.violation.is_some() && self.violation.is_none() {
            (self.violation, self.log) = (copy.violation, copy.log);
        }
    }

    pub(crate) fn run_for(&mut self, time: u64) {
        self.run_until(time, |_| false);
    }

    /// True if the condition has come true within the time.
    pub(crate) fn run_until(&mut self, time: u64, mut is_over: impl FnMut(&World) -> bool) -> bool {
        let end = self.cluster.now + time;
        for turn in 0.. {
            if turn == TURNS_MAX {
                self.report("way_out", "the leader never comes to rest".to_owned());
            }
            if self.violation.is_some() || is_over(self) {
                return self.violation.is_none();
            }
            let is_raced =
                self.machines.iter().any(|it| it.started_itself && it.server.system == System::Booting);
            let pause = (2 * self.last_tick.saturating_sub(self.last_change)).max(TICK_MIN);
            let tick = self.last_tick + if is_raced { pause.min(TICK_BOOTING) } else { pause };
            match self.cluster.queue.pop_until(tick.min(end)) {
                Some((at, event)) => {
                    self.advance(at);
                    self.happen(event);
                }
                None if end < self.last_tick + TICK_MIN => {
                    self.advance(end);
                    break;
                }
                None => {
                    self.advance(tick.min(end));
                    self.last_tick = self.cluster.now;
                    self.feed(Input::Tick);
                    checks::orders::after_tick(self);
                }
            }
        }
        false
    }

    /// Holders poll all the time, also in what the clock skips.
    fn advance(&mut self, to: u64) {
        self.cluster.now = self.cluster.now.max(to);
        if self.cluster.now >= self.last_poll + 2 * HOLDER_POLL.0 {
            self.last_poll = self.cluster.now;
            self.poll_holders(true);
        }
    }

    /// Until the member leads, and nothing is on its way into the log.
    pub(crate) fn await_log(&mut self) -> bool {
        let is_commit = |event: &Event| matches!(event, Event::Commit(_));
        self.run_until(MINUTE, |it| it.engine.leads().is_some() && !it.cluster.queue.iter().any(is_commit))
    }

    /// The failover that is on its way into the log, if there is one.
    pub(crate) fn beginning(&self) -> Option<PlanId> {
        let mut commits = self.cluster.queue.iter().filter(|it| matches!(it, Event::Commit(_)));
        let ahead = commits.position(|it| {
            matches!(
                it,
                Event::Commit(Submission { command: Command::Lead { step: Step::Begin(_), .. }, .. })
            )
        })?;
        Some(PlanId(self.cluster.state.applied.0 + 1 + ahead as u64))
    }

    /// Sends an order to the log, behind what the leader has proposed.
    pub(crate) fn give(&mut self, by: Actor, command: Command) {
        self.cluster.submit(Submission::order(by, command));
    }

    /// An order that the documentation tells an operator to give.
    pub(crate) fn must(&mut self, by: &str, command: Command) {
        let order = crate::generate::in_short(&command);
        if let Err(why) = self.commit(by, command) {
            self.report("way_out", format!("{order} is refused: {why}"));
        }
    }

    pub(crate) fn commit(&mut self, by: impl Into<Actor>, command: Command) -> Result<(), Rejected> {
        let by = by.into();
        let is_order = crate::Kind::of(&command).is_some();
        if is_order {
            self.before_order(&command);
            self.note(|| format!("ORDER {by}: {}", crate::generate::in_short(&command)));
        }

        let before = is_order.then(|| self.cluster.state.clone());
        let level = self.cluster.state.level;
        let Entry { index, proposal, result } = self.cluster.commit(by, command);
        if self.cluster.state.level > level {
            self.raised = index;
        }

        match &result {
            Err(why) => self.note(|| format!("refused: {why}")),
            Ok(Applied { events }) => {
                events.iter().for_each(|event| self.note(|| format!("{index} {}", event.text)));
                if !events.iter().all(repeats_while_stuck) {
                    self.last_change = self.cluster.now;
                }
                if let Some(before) = &before {
                    self.after_order(before, &proposal.command);
                }
                checks::restraint::after_entry(self, &proposal, events);
                checks::orders::after_entry(self, &proposal, events);
                checks::neighbours::after_entry(self, &proposal);
                self.wake_holders();
            }
        }

        self.orders.count(&proposal, before.as_ref(), result.is_ok());
        self.feed(Input::Applied { index, proposal });
        result.map(drop)
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Commit(Submission { by, command, proposer }) => {
                // A refusal is an answer like any other: the checkers have seen it.
                let (Ok(()) | Err(_)) = self.commit(by, command);
                if let Some((_, ticket)) = proposer {
                    self.observe(Input::ProposalDone { ticket, index: Some(self.cluster.state.applied) });
                }
            }
            Event::Elected => {
                (self.last_change, self.elected) = (self.cluster.now, self.cluster.now);
                self.feed(Input::Leader { leader: Some(ME) });
            }
            Event::Effect(effect, limit) => self.end_effect(&effect, limit),
            Event::Watched(effect, limit) => self.end_shutdown(&effect, limit),
            Event::Booted(number, start) => self.finish_boot(number, start),
            Event::ShutDown(number, start) => self.finish_shutdown(number, start),
            Event::Listen(node) => self.listen(&node),
            Event::HoldersPoll => {
                self.holders_poll = None;
                if self.poll_holders(false) {
                    self.feed(Input::Tick);
                }
            }
        }
    }

    fn clock(&self) -> Now {
        Now { mono: Mono(self.cluster.now), wall: self.cluster.wall() }
    }

    /// Questions are answered at once, and the engine decides once on all answers.
    fn feed(&mut self, input: Input) {
        let outputs = self.engine.handle(self.clock(), input);
        if self.carry_all(outputs) {
            self.feed(Input::Tick);
        }
    }

    fn observe(&mut self, input: Input) {
        let outputs = self.engine.observe(self.clock(), input);
        self.carry_all(outputs);
    }

    /// True if a question was among them.
    fn carry_all(&mut self, outputs: Vec<Output>) -> bool {
        let mut is_answered = false;
        for output in outputs {
            match output {
                Output::Propose { ticket, command } => {
                    checks::restraint::on_proposal(self, &command);
                    checks::neighbours::on_proposal(self, &command);
                    self.cluster.submit(Submission::proposal(ME, ticket, command));
                }
                Output::Execute { effect, limit, .. } => self.begin_effect(effect, limit),
                Output::Watch { node, limits, .. } => self.watch(node, limits),
                Output::Unwatch { node } => drop(self.watched.remove(&node)),
                Output::Broadcast(_) | Output::Incapable(_) => {}
                question => {
                    let answer = self.cluster.answer(question, |node| Some(&self.machine(node).server));
                    self.observe(answer);
                    is_answered = true;
                }
            }
        }
        is_answered
    }

    pub(crate) fn instances(&self) -> Vec<InstanceId> {
        self.inventory.documents.instances.iter().map(|it| it.name.clone()).collect()
    }
}
