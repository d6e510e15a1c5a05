//! The simulated world: one clock, one event queue, and everything that members can access.
//!
//! Why it exists: nothing in a simulation happens but by this queue, so the same seed gives the same history.
//! What it never does: run a member; that is `simulation.rs`.

use super::array::Array;
use super::fault::{TrapAction, TrapTrigger};
use super::machine::Machine;
use super::net::Net;
use super::trace::Trace;
use checkers::{CheckerSet, Fact};
use operator::Dice;
use policies::{Actor, MemberId, NodeId, View, Wall};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;

/// A heartbeat on the wire.
pub type Datagram = [u8; agent_protocol::heartbeat::BEAT_BYTES];

/// The world, shared by everything in it. One thread: the lock is never waited for.
#[derive(Clone, Debug)]
pub struct World(Arc<Mutex<WorldState>>);

impl World {
    pub fn new(dice: Dice, trace: Trace, checkers: CheckerSet) -> Self {
        World(Arc::new(Mutex::new(WorldState {
            now: 0,
            queue: BTreeMap::new(),
            queued: 0,
            checks: Dice::of(dice.clone().draw(), "checks"),
            dice,
            trace,
            checkers,
            net: Net::default(),
            processes: BTreeMap::new(),
            machines: BTreeMap::new(),
            array: Array::default(),
            disks: Default::default(),
            holders: Default::default(),
            cut_nodes: BTreeMap::new(),
            operator: None,
            names: Default::default(),
            view: None,
            requests: 0,
            trap: None,
            echo: ECHO,
            late_commands: LATE_COMMANDS,
        })))
    }

    /// Looks at the world, or changes it.
    pub fn with<T>(&self, doing: impl FnOnce(&mut WorldState) -> T) -> T {
        doing(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

type ScheduledEvent = Box<dyn FnOnce(&mut WorldState) + Send>;

/// Of 1,000 commands to devices so many are usually carried out twice: a retry by what lies between.
pub const ECHO: u64 = 10;
/// Of 1,000 commands to a sound device so many usually take effect late.
const LATE_COMMANDS: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitCause {
    /// The process is killed; its machine lives on.
    Killed,
    /// The machine loses power.
    Power,
    /// It stopped by itself.
    Stopped,
}

/// A member, seen from outside.
#[derive(Debug, Default)]
pub struct MemberProcess {
    /// Counts its starts.
    pub life: u64,
    /// Set the moment its life is over: from then on nothing that it does reaches the world.
    pub doomed: Option<ExitCause>,
    pub running: bool,
    pub platter: super::disk::DiskImage,
    /// Heartbeats that have arrived and were not read yet.
    pub inbox: Vec<Datagram>,
    /// Wakes the task that reads the inbox.
    pub ingest_waker: Option<Waker>,
    /// It dies after this many more syncs.
    pub dies_after_syncs: Option<(u64, ExitCause)>,
    /// It dies after this many more commands to devices.
    pub dies_after_sends: Option<(u64, ExitCause)>,
    /// Runs no instruction until then (SIGSTOP, a frozen virtual machine).
    pub paused_until: u64,
    /// How fast its clock runs, in millionths.
    pub rate: u64,
    /// What its clock has passed since the beginning, in ns.
    pub local: u64,
    /// Of that, what its life has not yet been given.
    pub unserved: u64,
    /// Added to what its wall clock shows, in ns.
    pub wall_step: u64,
    /// Of that, what its life does not know yet.
    pub wall_stepped: u64,
    /// The cluster's time less its own clock, in ms; 0 until its store is open.
    pub time_offset: i64,
    /// Where clients reach it.
    pub calls: Option<tokio::sync::mpsc::UnboundedSender<super::member::ClientCall>>,
    /// It has begun the cluster.
    pub founded: bool,
    /// How long it stays down when it dies next, in µs.
    pub down: u64,
    /// When its next life begins.
    pub restart_at: Option<u64>,
    /// It may stop by itself: its disk fails.
    pub excused: bool,
    /// It was removed from the cluster for good.
    pub retired: bool,
    /// Its disk has changed what it keeps: it may find that out and stop, at every start.
    pub unsound: bool,
    /// Its disk has lost what it had said to keep: it reaches nobody any more.
    pub outcast: bool,
    /// Its machine sleeps until then: all its clocks but CLOCK_BOOTTIME stand still.
    pub asleep_until: u64,
    /// What CLOCK_BOOTTIME is to jump ahead by when it wakes, in ns.
    pub suspended: u64,
    /// The last snapshot of its disk.
    pub snapshot: Option<super::disk::DiskImage>,
    /// The member that it says it is, if it is a clone.
    pub clone_of: Option<MemberId>,
    /// Another process answers at its address, or it has none that anybody knows.
    pub unaddressed: bool,
    /// It runs inside an instance that runs nowhere, and so cannot start.
    pub homeless: bool,
}

/// A proposal that seems older, in ms, was made before the clock was moved.
const CLOCK_MOVED: u64 = 20_000;
/// What wall clocks show when a simulation begins, in ns since 1970.
const WALL: u64 = 1_800_000_000_000_000_000;

impl MemberProcess {
    /// What its wall clock shows, in ns since 1970.
    pub fn wall(&self) -> u64 {
        WALL + self.local + self.wall_step
    }

    /// The cluster's time, as it has it.
    pub fn time(&self) -> Wall {
        match self.time_offset {
            0 => Wall(self.wall() / 1_000_000),
            offset => Wall((self.local / 1_000_000).saturating_add_signed(offset)),
        }
    }

    /// True if this life is still going on.
    pub fn is(&self, life: u64) -> bool {
        self.life == life && self.is_up()
    }

    /// True if any life is going on.
    pub fn is_up(&self) -> bool {
        self.running && self.doomed.is_none()
    }
}

pub struct WorldState {
    /// Its clock, in µs.
    pub now: u64,
    queue: BTreeMap<(u64, u64), ScheduledEvent>,
    queued: u64,
    pub dice: Dice,
    /// Chances of questions that change nothing, so that asking them leaves all others as they are.
    pub checks: Dice,
    pub trace: Trace,
    pub checkers: CheckerSet,
    /// The network between members.
    pub net: Net,
    pub processes: BTreeMap<MemberId, MemberProcess>,
    pub machines: BTreeMap<NodeId, Machine>,
    /// Storage, switch and boot service.
    pub array: Array,
    pub disks: super::guard::SimDisks,
    pub holders: super::holder::Holders,
    /// Ways between a node and a member that are cut, until this time: heartbeats, and questions to the kernel.
    pub cut_nodes: BTreeMap<(NodeId, MemberId), u64>,
    /// Only in the mode `orders`.
    pub(super) operator: Option<super::orders::Operator>,
    pub(super) names: super::names::NodeNames,
    /// The newest view of a leader.
    pub(super) view: Option<Arc<View>>,
    /// Requests of clients so far.
    pub requests: u64,
    /// Whoever comes to this moment after so many others is struck, for so many µs.
    pub trap: Option<(TrapTrigger, u64, TrapAction, u64)>,
    /// Of 1,000 commands to devices so many are carried out twice.
    pub echo: u64,
    /// Of 1,000 commands to a sound device so many take effect late.
    pub late_commands: u64,
}

impl std::fmt::Debug for WorldState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the world at {} µs", self.now)
    }
}

impl WorldState {
    /// Lets something happen at `time`, after all that happens then already.
    pub fn at(&mut self, time: u64, happening: impl FnOnce(&mut WorldState) + Send + 'static) {
        self.queued += 1;
        self.queue.insert((time.max(self.now), self.queued), Box::new(happening));
    }

    /// The same, `delay` µs from now.
    pub fn after(&mut self, delay: u64, happening: impl FnOnce(&mut WorldState) + Send + 'static) {
        self.at(self.now + delay, happening);
    }

    /// Lets everything happen that is due by `time`.
    pub fn advance(&mut self, time: u64) {
        while let Some(((due, _), _)) = self.queue.first_key_value()
            && *due <= time
        {
            let Some(((due, _), happening)) = self.queue.pop_first() else { break };
            self.now = self.now.max(due);
            happening(self);
        }
        self.now = time;
    }

    pub fn process(&mut self, member: MemberId) -> &mut MemberProcess {
        self.processes
            .entry(member)
            .or_insert_with(|| MemberProcess { rate: 1_000_000, ..MemberProcess::default() })
    }

    /// Something happened that is told and judged.
    pub fn fact(&mut self, mut fact: Fact) {
        if let Some(node) = fact.node_mut() {
            *node = self.names.described(node).clone();
        }
        self.trace.fact(self.now, &fact);
        self.checkers.scene.on_its_way = self.on_its_way(&fact);
        self.checkers.hear(self.now, &fact);
        self.log_fact(&fact);
        if let Fact::Viewed { view } = &fact {
            self.view = Some(Arc::clone(view));
        }
        if let Some((old, new)) = self.checkers.scene.renamed(&fact) {
            self.names.rename(old, new);
        }
        if let Some((_, proposal)) = self.checkers.scene.entry(&fact).filter(|_| self.operator.is_some()) {
            self.make_true(proposal.command.unforced());
        }
    }

    /// How long ago a member proposed an entry, in µs, by that member's own clock. 0 if that has been moved since.
    fn on_its_way(&self, fact: &Fact) -> u64 {
        let Fact::Applied { proposal, .. } = fact else { return 0 };
        let Actor::Member(member) = &proposal.by else { return 0 };
        let Some(process) = self.processes.get(member) else { return 0 };

        let age = process.time().since(proposal.at).0;
        if age < CLOCK_MOVED { age * 1000 } else { 0 }
    }

    /// Adds a fact to the trace, in the language of the scenarios.
    fn log_fact(&mut self, fact: &Fact) {
        let now = self.now;
        match fact {
            Fact::Trouble { what } => self.trace.log(now, || format!(">    {what}")),
            Fact::Started { member, .. } => self.trace.log(now, || format!(">    {member} starts")),
            Fact::Died { member, how } => self.trace.log(now, || format!(">    {member} dies ({how})")),
            Fact::Warned { .. } => self.trace.log(now, || format!("is   {fact}")),
            Fact::Sent { member, command, .. } => {
                self.trace.log(now, || format!("do   {command} ({member})"));
            }
            Fact::Power { .. }
            | Fact::Session { .. }
            | Fact::Port { .. }
            | Fact::Mounted { .. }
            | Fact::Has { .. }
            | Fact::Released { .. }
            | Fact::Outage { .. }
            | Fact::GaveUp { .. }
            | Fact::Stray { .. }
            | Fact::Lies { .. } => {
                self.trace.log(now, || fact.to_string().replacen("world  ", "is   ", 1));
            }
            Fact::Applied { index, proposal, .. } => {
                for event in std::mem::take(&mut self.checkers.scene.events) {
                    self.trace.log(now, || format!("log  {}", event.text));
                }
                if let Some(Err(why)) = &self.checkers.scene.applied {
                    self.trace.log(now, || format!("no   {index} by {}: {why}", proposal.by));
                }
            }
            Fact::Struck { .. }
            | Fact::Wrote { .. }
            | Fact::ToldToStart { .. }
            | Fact::Looked { .. }
            | Fact::Installed { .. }
            | Fact::Viewed { .. }
            | Fact::Copied { .. }
            | Fact::PutBack { .. }
            | Fact::InTouch { .. }
            | Fact::Holds { .. }
            | Fact::AgentGone { .. }
            | Fact::Asked { .. }
            | Fact::Answered { .. } => {}
        }
    }

    /// Something happened that only makes this history different from others.
    pub fn mix(&mut self, numbers: &[u64]) {
        self.trace.mix(self.now, numbers);
    }

    /// A sync has succeeded: the moment at which a crash is most revealing.
    pub fn maybe_die_after_sync(&mut self, member: MemberId) {
        let process = self.process(member);
        let due = count_down(&mut process.dies_after_syncs);
        self.doom(member, due);
    }

    /// A command has been sent: the next such moment.
    pub fn maybe_die_after_send(&mut self, member: MemberId) {
        let process = self.process(member);
        let due = count_down(&mut process.dies_after_sends);
        self.doom(member, due);
        self.spring(member, TrapTrigger::Sent);
    }

    /// A member has come to a moment in which it may be struck. True if the device's answer to it is to be late.
    pub fn spring(&mut self, member: MemberId, moment: TrapTrigger) -> bool {
        let Some((at, skips, blow, length)) = &mut self.trap else { return false };
        if *at != moment {
            return false;
        }
        if *skips > 0 {
            *skips -= 1;
            return false;
        }
        let (blow, length) = (*blow, *length);
        self.trap = None;
        self.fact(Fact::Trouble {
            what: format!("{member} is struck ({blow:?}) when it has just {moment:?}"),
        });
        match blow {
            TrapAction::Pause => self.process(member).paused_until = self.now + length,
            TrapAction::CutOff => self.isolate(member, length),
            TrapAction::PauseAndCutOff => {
                // In µs: longer than a round trip, and shorter than an election.
                const IN_FLIGHT_MAX: u64 = 300_000;

                self.process(member).paused_until = self.now + length;
                self.after(IN_FLIGHT_MAX, move |inner| inner.isolate(member, length));
            }
            TrapAction::Kill => {
                self.process(member).down = length;
                self.doom(member, Some(ExitCause::Killed));
            }
        }
        matches!(blow, TrapAction::CutOff | TrapAction::PauseAndCutOff)
    }

    /// Ends a life, now.
    pub fn doom(&mut self, member: MemberId, death: Option<ExitCause>) {
        let Some(death) = death else { return };
        let process = self.process(member);
        if !process.is_up() {
            return;
        }
        process.doomed = Some(death);
        (process.dies_after_syncs, process.dies_after_sends) = (None, None);
        let life = process.life;
        self.fact(Fact::Died { member, how: format!("{death:?}") });
        match death {
            ExitCause::Power => {
                let mut dice = Dice::new(self.dice.draw());
                let process = self.process(member);
                let lied = std::mem::take(&mut process.platter.lying);
                (process.unsound, process.outcast) = (process.unsound | lied, process.outcast | lied);
                process.platter.lose_power(&mut dice);
            }
            ExitCause::Killed | ExitCause::Stopped => self.close_streams(member, life),
        }
    }
}

fn count_down(counter: &mut Option<(u64, ExitCause)>) -> Option<ExitCause> {
    match counter {
        Some((0, death)) => Some(*death),
        Some((left, _)) => {
            *left -= 1;
            None
        }
        None => None,
    }
}
