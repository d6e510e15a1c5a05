//! Runs a script: forms the cluster, injects the faults, and checks the result.
//!
//! Why it exists: one thread, one queue, one clock; the same script gives the same history, byte for byte.
//! What it never does: use anything of the machine it runs on.

mod endings;
mod repair;

use super::colocated::ColocatedMembers;
use super::libc;
use super::machine::{Machine, password};
use super::member::{ClientCall, Incarnation};
use super::orders::Operator;
use super::script::{BEGIN, Mode, Script, node_names};
use super::setup::{SimInventory, SimSetup, inventory};
use super::sites::{self, Player, draw::Draw};
use super::trace::Trace;
use super::upgrade::Upgrade;
use super::world::{ExitCause, World, WorldState};
use checkers::{CheckerSet, ForgottenChecker, QuorumChecker, Violation, all};
use operator::Dice;
use policies::{Command, Documents, Epoch, MemberId, Network};
use raft_store::{SnapshotConfig, Timing};
use std::collections::BTreeMap;
use std::sync::Arc;
use supervisor::security::seal::Seal;

/// The step of the world, in µs: no packet and no device is faster. Smaller steps find the same bugs and cost more.
const QUANTUM: u64 = 5_000;
/// The same in the small modes, whose seeds must be cheap.
const QUANTUM_SMALL: u64 = 10_000;
/// The same in the mode `sites`, whose seeds live for minutes.
const QUANTUM_SITES: u64 = 20_000;
/// A formed site runs this long before its faults, in µs: until the spares and the BMCs have been checked.
const SITE_WARM_UP: u64 = 4_000_000;
/// Between two lives of a member that stopped by itself, in µs: systemd's `RestartSec=1`.
const RESTART: u64 = 1_000_000;

#[derive(Debug)]
pub struct Report {
    /// The digest of the whole history.
    pub digest: u64,
    pub violations: Vec<Violation>,
    /// Interesting things that were reached, and how often.
    pub sometimes: BTreeMap<&'static str, u64>,
    pub facts: u64,
    /// Simulated ms.
    pub length: u64,
    /// The lines, if they were kept.
    pub lines: Vec<(u64, String)>,
    /// The trace lines, if they were recorded.
    pub timeline: Vec<(u64, String)>,
}

struct Simulation {
    world: World,
    script: Script,
    setup: Arc<SimSetup>,
    inventory: SimInventory,
    lives: BTreeMap<MemberId, Incarnation>,
    upgrade: Upgrade,
    inside: ColocatedMembers,
    /// The step of the world, in µs.
    quantum: u64,
    now: u64,
}

/// Plays a script. `only`: the faults with these numbers; `until`: in ms; `lines`: keep the lines.
pub fn play(script: Script, only: Option<&[usize]>, until: Option<u64>, lines: bool) -> Report {
    libc::seed(Dice::of(script.seed, "libc").draw());
    let mut simulation = Simulation::new(script, lines);
    let (is_formed, mode) = (simulation.form(), simulation.script.mode);
    if is_formed && mode == Mode::Sites {
        simulation.play_site(only, until);
    } else if is_formed {
        let origin = if mode.is_small() { simulation.now } else { 0 };
        simulation.trouble(origin, only);
        let end = origin + simulation.script.end * 1000;
        if mode == Mode::Large {
            simulation.world.with(|inner| inner.audit_rests(end));
        }
        simulation.run_until(until.map_or(end, |until| end.min(until * 1000)));
        match mode {
            _ if until.is_some() => {}
            Mode::Safety | Mode::Disks | Mode::Orders | Mode::Sites => {}
            Mode::Liveness | Mode::Inside | Mode::Services | Mode::Large => simulation.recover(),
            Mode::Proofs => {
                for stage in [Simulation::recover, Simulation::lose_server, Simulation::recover] {
                    if simulation.world.with(|inner| inner.checkers.violations.is_empty()) {
                        stage(&mut simulation);
                    }
                }
            }
            Mode::Copies => simulation.settle(),
            Mode::HalfBroken => simulation.get_by(),
        }
    }
    simulation.finish()
}

impl Simulation {
    fn new(script: Script, lines: bool) -> Self {
        let dice = Dice::of(script.seed, "world");
        #[expect(clippy::expect_used, reason = "32 bytes are a key")]
        let seal = Seal::new(&[7; 32], "sim").expect("a key");
        let inventory = inventory(&seal, &script, &mut Dice::of(script.seed, "keys"));
        let setup = SimSetup {
            founder: MemberId(1),
            timing: match script.mode.has_witnesses() {
                true => {
                    Timing { startup_grace: supervisor::detect::witnesses::WITNESS_WAIT, ..Timing::default() }
                }
                false => Timing::default(),
            },
            snapshots: SnapshotConfig { after_entries: script.snapshot_after, keep_entries: 10 },
            policy: script.policy.clone(),
            seal,
            reconciles_issues: script.mode.has_witnesses(),
        };
        let mut checkers = all();
        if script.mode.has_holders() {
            checkers.extend(checkers::of_services());
        }
        if script.mode == Mode::Proofs {
            checkers.push(checkers::of_proofs());
        }
        if script.mode == Mode::Inside || script.site.has_members {
            checkers.push(Box::<QuorumChecker>::default());
        }
        if script.mode == Mode::Disks {
            checkers.push(Box::<checkers::MirrorChecker>::default());
        }
        if script.mode == Mode::Orders {
            checkers.push(Box::<checkers::DesiredChecker>::default());
        }
        if script.mode == Mode::Sites {
            // Its player has the only judge.
            checkers.clear();
        }
        let mut checker_set = CheckerSet::new(checkers);
        checker_set.forgotten = script.mode.has_witnesses().then(ForgottenChecker::default);
        let world = World::new(dice, Trace::new(lines), checker_set);
        let (inside, quantum) = if script.mode == Mode::Sites {
            // Its player ties the members to their machines.
            (ColocatedMembers::of(&Documents::default()), QUANTUM_SITES)
        } else {
            let quantum = if script.mode.is_small() { QUANTUM_SMALL } else { QUANTUM };
            (ColocatedMembers::of(&inventory.documents), quantum)
        };
        let simulation = Simulation {
            world,
            setup: Arc::new(setup),
            inside,
            quantum,
            inventory,
            lives: BTreeMap::new(),
            upgrade: Upgrade::of(&script),
            now: 0,
            script,
        };
        simulation.world.with(|inner| simulation.furnish(inner));
        if simulation.script.mode == Mode::Sites {
            simulation.world.with(|inner| sites::furnish(&Draw::of(simulation.script.seed).site, inner));
        }
        simulation
    }

    /// The nodes, what they run, and the devices' manners.
    fn furnish(&self, inner: &mut WorldState) {
        let script = &self.script;
        inner.net.usual_loss = script.loss;
        inner.net.is_reliable = script.mode == Mode::Large;
        inner.calm_network();
        (inner.array.is_exclusive, inner.array.compares_tokens) = (script.exclusive, script.tokens);
        inner.array.proves_no_revoke = script.proves_no_revoke;
        if script.mode == Mode::Proofs {
            script.proof_site.furnish(inner);
        }
        inner.operator =
            (script.mode == Mode::Orders).then(|| Operator::new(&self.inventory, &self.setup.seal));
        let names = node_names(script.instances, script.spares);
        let mut hot = script.hot;
        for (name, (boot_time, off_time, shared)) in names.iter().zip(&script.nodes) {
            let Some(key) = self.inventory.keys.get(name) else { continue };
            let carries = self.inventory.documents.instances.iter().any(|instance| instance.node == *name);
            let waits = !carries && hot > 0;
            hot -= u64::from(waits);
            let epoch = if waits { Epoch::STANDBY } else { Epoch(u64::from(carries)) };
            let mut machine = match script.mode.has_holders() {
                true => Machine::new(name.clone(), key.clone(), true, Epoch(0)),
                false => Machine::new(name.clone(), key.clone(), carries || waits, epoch),
            };
            (machine.boot_time, machine.off_time) = (*boot_time, *off_time);
            machine.bmc_dies_with_power = *shared && carries;
            machine.password =
                self.inventory.documents.nodes.iter().find(|it| it.name == *name).and_then(password).cloned();
            inner.machines.insert(name.clone(), machine);
        }
        for instance in &self.inventory.documents.instances {
            let vlans = instance.networks.first().and_then(Network::vlans);
            if instance.is_held() {
                inner.array.place_held(instance);
            } else if let (Some(volume), Some(vlans)) = (instance.volumes.first(), vlans) {
                inner.array.place(&instance.name, &volume.volume, vlans.vlan, &instance.node);
            }
        }
        let mut hot = Dice::of(script.seed, "standby");
        for name in names {
            inner.announce(&name);
            inner.beat_for_ever(name.clone());
            if script.mode == Mode::Disks {
                let is_enabled = inner.machine(&name).epoch == Epoch(1);
                inner.guard_for_ever(name.clone(), is_enabled);
            }
            if script.mode.has_holders() {
                inner.start_holder(name.clone());
            }
            if script.hot > 0 {
                inner.wait_for_ever(name, Dice::new(hot.draw()));
            }
        }
        for (member, rate) in (1..).map(MemberId).zip(&script.rates) {
            if member.0 <= script.members {
                let process = inner.process(member);
                process.restart_at = Some(0);
                process.rate = *rate;
                // Machines that were switched on at different times.
                process.local = member.0 * 1_000_000_000_000;
                if script.mode.is_small() {
                    // Wall clocks that agree: members would write events about them.
                    process.wall_step = (script.members - member.0) * 1_000_000_000_000;
                    process.platter.born = Some(0);
                }
            }
        }
    }

    /// Forms the cluster and describes the inventory. False if it takes too long.
    fn form(&mut self) -> bool {
        let wanted: Vec<MemberId> = (1..=self.script.members).map(MemberId).collect();
        for member in wanted {
            let joined = |simulation: &Simulation| simulation.voters().contains(&member);
            let ask = |inner: &mut WorldState| {
                // Leadership may move while the cluster forms.
                for calls in
                    inner.processes.values().filter_map(|it| it.calls.as_ref()).filter(|_| member.0 > 1)
                {
                    drop(calls.send(ClientCall::Admit(member)));
                }
            };
            if !self.insist(ask, joined) {
                return self.give_up(&format!("{member} does not join"));
            }
        }
        let documents = self.inventory.documents.clone();
        let describe = |inner: &mut WorldState| {
            inner.propose("admin", Command::ApplyInventory(Box::new(documents.clone())));
        };
        let described = |inner: &WorldState| !inner.checkers.scene.state.nodes.is_empty();
        if !self.insist(describe, |simulation| simulation.world.with(|inner| described(inner))) {
            return self.give_up("the inventory is not taken");
        }
        let arm = |inner: &mut WorldState| inner.propose("admin", Command::Arm { reason: "sim".to_owned() });
        if !self
            .insist(arm, |simulation| simulation.world.with(|inner| inner.checkers.scene.state.armed.armed))
        {
            return self.give_up("the cluster is not armed");
        }
        if !self.script.mode.is_small() {
            self.run_until(BEGIN * 1000);
            return true;
        }
        // A node that was never judged is never failed over.
        let is_watched = |inner: &mut WorldState| {
            let state = &inner.checkers.scene.state;
            state.instances.values().all(|it| state.nodes[&it.node].verdict == policies::Verdict::Healthy)
        };
        if !self.insist(|_| {}, |simulation| simulation.world.with(is_watched)) {
            return self.give_up("nodes are not heard");
        }
        let runs =
            |simulation: &Simulation| simulation.world.with(|inner| simulation.stopped(inner).is_empty());
        self.insist(|_| {}, runs) || self.give_up("the services do not start")
    }

    fn give_up(&self, why: &str) -> bool {
        self.world.with(|inner| inner.checkers.accuse(inner.now, "form", why.to_owned()));
        false
    }

    /// Does something every 200 ms until it has worked.
    fn insist(&mut self, ask: impl Fn(&mut WorldState), done: impl Fn(&Simulation) -> bool) -> bool {
        let limit = if self.script.mode == Mode::Large { 8 * BEGIN } else { 4 * BEGIN };
        while !done(self) && self.now < limit * 1000 {
            self.world.with(&ask);
            let end = self.now + 200_000;
            while !done(self) && self.now < end {
                self.step();
            }
        }
        done(self)
    }

    fn voters(&self) -> Vec<MemberId> {
        let store = self.lives.get(&MemberId(1)).and_then(|life| life.store.borrow().clone());
        let members = store.map(|store| store.members()).unwrap_or_default();
        members.into_iter().filter(|member| member.voter).map(|member| member.id).collect()
    }

    /// `origin`: from when the script's times count, in µs.
    fn trouble(&mut self, origin: u64, only: Option<&[usize]>) {
        let (faults, has_copies) = (self.script.faults.clone(), self.script.mode == Mode::Copies);
        // Most clusters write nothing for hours, so no request reveals a fault.
        let is_idle = self.script.mode == Mode::HalfBroken && !self.script.seed.is_multiple_of(3);
        self.world.with(|inner| {
            if !is_idle {
                inner.clients(if has_copies { 600 } else { 900 });
            }
            if has_copies {
                inner.watch_touch(&BTreeMap::new());
            }
            for (number, (at, fault)) in faults.into_iter().enumerate() {
                if only.is_none_or(|only| only.contains(&number)) {
                    inner.at(origin + at * 1000, move |inner| inner.happen(&fault));
                }
            }
        });
    }

    /// `until`: in ms.
    fn play_site(&mut self, only: Option<&[usize]>, until: Option<u64>) {
        let draw = Draw::of(self.script.seed);
        self.run_until(self.now + SITE_WARM_UP);

        if draw.site.has_watchdogs && !self.drill_watchdogs(&draw) {
            return;
        }

        let orders = sites::orders_for_cold_spares(&draw.site);
        if !orders.is_empty() {
            self.world.with(|inner| orders.into_iter().for_each(|order| inner.propose("operator", order)));
            self.run_until(self.now + draw.site.bmc_ms * 1000 + SITE_WARM_UP);
        }

        let mut player = Player::new(draw, only);
        let end = until.map_or(u64::MAX, |until| until * 1000);
        while self.now < end && self.world.with(|inner| player.tick(inner)) {
            self.run_until(self.now + sites::TICK * 1000);
        }
    }

    /// False if they do not all count in time.
    fn drill_watchdogs(&mut self, draw: &Draw) -> bool {
        const ORDER_EVERY: u64 = 1_000_000;
        const DRILLS_MAX: u64 = 600_000_000;

        let end = self.now + DRILLS_MAX;
        while !self.world.with(|inner| sites::do_all_watchdogs_count(draw, &inner.checkers.scene.state)) {
            if self.now >= end {
                return self.give_up("the watchdogs do not count");
            }

            self.world.with(|inner| {
                if let Some(order) = sites::order_for_watchdogs(draw, &inner.checkers.scene.state) {
                    inner.propose("operator", order);
                }
            });
            self.run_until(self.now + ORDER_EVERY);
        }

        self.run_until(self.now + SITE_WARM_UP);
        self.world.with(|inner| inner.machines.values_mut().for_each(|it| it.was_reset = false));
        true
    }

    fn run_until(&mut self, end: u64) {
        while self.now < end {
            self.step();
            if self.world.with(|inner| !inner.checkers.violations.is_empty()) {
                return;
            }
        }
    }

    /// One quantum: what is due happens, then every member runs.
    fn step(&mut self) {
        self.now += self.quantum;
        let now = self.now;
        self.world.with(|inner| {
            inner.advance(now);
            self.upgrade.go_on(inner);
            self.inside.follow(inner);
        });
        let mut members: Vec<MemberId> = self.world.with(|inner| inner.processes.keys().copied().collect());
        // Nobody is always first.
        let turn = self.world.with(|inner| inner.dice.draw());
        let first = usize::try_from(turn % members.len() as u64).unwrap_or(0);
        members.rotate_left(first);
        for member in members {
            self.step_member(member);
        }
    }

    fn step_member(&mut self, member: MemberId) {
        let turn = self.world.with(|inner| {
            let now = inner.now;
            let process = inner.process(member);
            let length = self.quantum * process.rate / 1000;
            process.local += length;
            let asleep = now < process.asleep_until;
            let stepped = std::mem::take(&mut process.wall_stepped);
            *(if asleep { &mut process.suspended } else { &mut process.unserved }) += length;
            if !process.running {
                (process.unserved, process.suspended) = (0, 0);
            }
            let paused = asleep || now < process.paused_until;
            let suspended = if paused { 0 } else { std::mem::take(&mut process.suspended) };
            let owed = if paused { 0 } else { std::mem::take(&mut process.unserved) };
            let restarts =
                !process.running && !process.homeless && process.restart_at.is_some_and(|at| now >= at);
            MemberStep { length: owed, jump: owed > 2 * length, suspended, stepped, restarts, paused }
        });
        if turn.restarts {
            self.world.with(|inner| inner.process(member).restart_at = None);
            match Incarnation::begin(&self.world, member, &self.setup, self.upgrade.supports(member)) {
                Ok(life) => drop(self.lives.insert(member, life)),
                Err(error) => self.world.with(|inner| {
                    inner.checkers.accuse(inner.now, "simulator", error.to_string());
                }),
            }
        }
        let Some(life) = self.lives.get_mut(&member) else { return };
        if turn.suspended > 0 {
            life.suspend(turn.suspended);
        }
        life.step_wall(turn.stepped);
        if !turn.paused && self.world.with(|inner| inner.process(member).doomed.is_none()) {
            supervisor::base::clock::set_offset(self.world.with(|inner| inner.process(member).time_offset));
            life.run(turn.length, turn.jump);
        }
        if self.world.with(|inner| inner.process(member).doomed.is_some()) {
            self.bury(member);
        }
    }

    /// A life is over: everything that it was doing is dropped where it stands.
    fn bury(&mut self, member: MemberId) {
        self.lives.remove(&member);
        self.world.with(|inner| {
            let now = inner.now;
            let process = inner.process(member);
            let death = process.doomed.take();
            process.running = false;
            process.calls = None;
            process.platter.failing = None;
            let stopped = death == Some(ExitCause::Stopped);
            let down = if stopped && !process.excused { RESTART } else { process.down.max(QUANTUM) };
            let excused = std::mem::take(&mut process.excused) | process.unsound;
            process.restart_at = (!process.retired).then_some(now + down);
            if stopped && !excused && !process.retired {
                let what = format!("{member} stopped by itself, and nothing was wrong with its disk");
                inner.checkers.accuse(now, "stopped", what);
            }
        });
    }

    fn finish(self) -> Report {
        let stores = self.lives.values().filter_map(|life| life.store.borrow().clone());
        let states: Vec<policies::ClusterState> = stores.map(|store| store.read(Clone::clone)).collect();
        let now = self.now;
        drop(self.lives);
        self.world.with(|inner| {
            let is_forked = inner.checkers.forgotten.as_ref().is_some_and(ForgottenChecker::is_forked);
            for state in states.into_iter().filter(|_| !is_forked) {
                if state.applied == inner.checkers.scene.state.applied && state != inner.checkers.scene.state
                {
                    inner.checkers.accuse(now, "log", "a member's state at the end differs".to_owned());
                }
            }
            inner.checkers.end(now);
            inner.mix(&[libc::drawn(), inner.dice.drawn()]);
            Report {
                digest: inner.trace.digest(),
                violations: std::mem::take(&mut inner.checkers.violations),
                sometimes: inner.checkers.sometimes(),
                facts: inner.trace.facts,
                length: now / 1000,
                lines: inner.trace.lines().to_vec(),
                timeline: inner.trace.timeline().to_vec(),
            }
        })
    }
}

/// What a member does in one quantum.
struct MemberStep {
    length: u64,
    jump: bool,
    suspended: u64,
    stepped: u64,
    restarts: bool,
    paused: bool,
}
