//! A simulated node: power, operating system, agent and BMC. Executes the commands that reach it, and has no access to plans.
//!
//! Why it exists: nodes hang, panic, come back by themselves, and their BMCs are slow, dead, or lie.
//! What it never does: stop using what it was given before it is really cut off.

use super::world::WorldState;
use agent_protocol::heartbeat::{Beat, NodeTag, encode};
use agent_protocol::key::Key;
use checkers::{DeviceCommand, Fact};
use operator::Dice;
use policies::{
    BootId, BootRole, DownReport, Epoch, FenceDevice, Heartbeat, MemberId, Millis, Node, NodeId, Power,
    Sealed,
};

/// Between two heartbeats.
const BEAT: u64 = 250_000;
/// From the agent's farewell to the end of power when a node shuts down, in µs.
const SHUTDOWN: (u64, u64) = (500_000, 20_000_000);
/// Operating systems in a thousand that ignore the power button.
const DEAF_TO_THE_BUTTON: u64 = 100;

/// What runs on a node that has power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemState {
    /// Nothing yet.
    Boots,
    /// Everything.
    Works,
    /// The kernel alone.
    KernelOnly,
    /// Nothing answers; memory and sessions are still there.
    Hangs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BmcFaultMode {
    Honest,
    /// Takes this many ms for an answer.
    Slow(u64),
    /// Says that it has switched off, reads as off, and does nothing.
    Lies,
    /// Reads as off whatever the power is, and obeys at once.
    ReadsOff,
    Dead,
    /// Takes commands, answers nothing, and carries them out as late as it may.
    Late,
    /// Lets nobody in.
    Full,
    Refuses,
}

#[derive(Debug)]
pub struct Machine {
    pub name: NodeId,
    pub(super) key: Key,
    /// Once it was sent a mark.
    pub(super) agent: Option<super::watermarks::AgentProcess>,
    pub power: bool,
    pub life: SystemState,
    /// Counts its starts; also its boot id.
    pub starts: u64,
    sequence: u64,
    /// The placement that it believes to run.
    pub epoch: Epoch,
    /// Nothing goes in or out of its network card until then.
    pub nic_cut_until: u64,
    pub fault_mode: BmcFaultMode,
    /// What its BMC wants.
    pub(super) password: Option<Sealed>,
    /// It has switched itself on, and has not got as far as its volumes (`firmware.rs`).
    pub(super) is_in_firmware: bool,
    /// The BMC has no power of its own.
    pub bmc_dies_with_power: bool,
    /// What a lying BMC claims.
    claims_off: bool,
    /// It stays dark when it is switched on.
    pub boots: bool,
    /// Milliseconds from power-on to the first heartbeat.
    pub boot_time: u64,
    /// Milliseconds from the command to the end of power.
    pub off_time: u64,
    gasp: Option<DownReport>,
    pub(super) last_write: u64,
    /// What its BMC was last told to do with the power, until somebody takes note of it.
    pub(super) last_command: Option<Power>,
    /// Likewise, that its watchdog has reset it.
    pub(super) was_reset: bool,
}

/// As described.
pub(super) fn password(node: &Node) -> Option<&Sealed> {
    if let FenceDevice::Ipmi { password, .. } = node.fencing.first()? { Some(password) } else { None }
}

impl Machine {
    /// A node that is on and works, or is off.
    pub fn new(name: NodeId, key: Key, power: bool, epoch: Epoch) -> Self {
        Machine {
            name,
            key,
            agent: None,
            power,
            life: SystemState::Works,
            starts: 1,
            sequence: 0,
            epoch,
            nic_cut_until: 0,
            fault_mode: BmcFaultMode::Honest,
            password: None,
            is_in_firmware: false,
            bmc_dies_with_power: false,
            claims_off: false,
            boots: true,
            boot_time: 1000,
            off_time: 50,
            gasp: None,
            last_write: 0,
            last_command: None,
            was_reset: false,
        }
    }

    /// True if its kernel would answer a question that reaches it.
    pub fn kernel_answers(&self) -> bool {
        self.power && matches!(self.life, SystemState::Works | SystemState::KernelOnly)
    }

    /// What its BMC says of power; `None`: it does not answer.
    pub fn reads_on(&self) -> Option<bool> {
        match self.fault_mode {
            BmcFaultMode::Dead | BmcFaultMode::Late | BmcFaultMode::Full => None,
            _ if self.bmc_dies_with_power && !self.power => None,
            BmcFaultMode::Lies => Some(self.power && !self.claims_off),
            BmcFaultMode::ReadsOff => Some(false),
            BmcFaultMode::Honest | BmcFaultMode::Slow(_) | BmcFaultMode::Refuses => Some(self.power),
        }
    }

    /// True if it waits for an instance.
    fn waits_hot(&self) -> bool {
        self.power && self.life == SystemState::Works && self.epoch == Epoch::STANDBY
    }

    pub(super) fn agent_runs(&self) -> bool {
        self.power && self.life == SystemState::Works
    }

    /// True if nothing is wrong with it.
    pub fn is_well(&self, now: u64) -> bool {
        self.power && self.life == SystemState::Works && now >= self.nic_cut_until
    }
}

impl WorldState {
    pub fn machine(&mut self, node: &NodeId) -> &mut Machine {
        let place = self.machines.get_mut(node);
        #[expect(clippy::expect_used, reason = "every node of a simulation is made at its beginning")]
        place.expect("a node of this world")
    }

    /// Its next heartbeats, for ever.
    pub fn beat_for_ever(&mut self, node: NodeId) {
        let pause = self.dice.between(BEAT - 2_000, BEAT + 2_000);
        self.after(pause, move |inner| {
            inner.beat(&node);
            inner.bear_witness(&node);
            inner.beat_for_ever(node);
        });
    }

    fn beat(&mut self, node: &NodeId) {
        let now = self.now;
        let writes = self.array.may_write(node);
        let machine = self.machine(node);
        if writes && machine.life == SystemState::Works {
            machine.last_write = now;
        }
        if !machine.is_well(now) {
            return;
        }
        machine.sequence += 1;
        let runs = machine.epoch.0 > 0 && machine.epoch != Epoch::STANDBY;
        let write_age = runs.then(|| Millis((now - machine.last_write) / 1000));
        let said = Heartbeat {
            boot: BootId(machine.starts),
            epoch: machine.epoch,
            write_age,
            down_report: machine.gasp,
        };
        let tag = NodeTag::of(machine.name.as_str());
        let beat =
            Beat { node: tag, path: 0, sequence: machine.sequence, wants_reply: false, heartbeat: said };
        let datagram = encode(&beat, &machine.key);
        self.checkers.scene.truth.said(now, self.names.described(node), &beat.heartbeat);
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        for member in members {
            self.send_beat(node, member, datagram);
        }
    }

    /// A datagram: late, twice, or never.
    pub(super) fn send_beat(&mut self, node: &NodeId, member: MemberId, datagram: [u8; 64]) {
        if self.is_node_cut(node, member) || self.dice.chance(self.net.loss) {
            return;
        }
        let copies = 1 + u64::from(self.dice.chance(5));
        for _ in 0..copies {
            let late = if self.dice.chance(5) { self.dice.between(0, 800_000) } else { 0 };
            let delay = self.dice.between(100, 2_000) + late;
            let node = node.clone();
            self.after(delay, move |inner| inner.hear(&node, member, datagram));
        }
    }

    fn hear(&mut self, node: &NodeId, member: MemberId, datagram: [u8; 64]) {
        let now = self.now;
        let process = self.process(member);
        if !process.is_up() || process.unaddressed {
            return;
        }
        process.inbox.push(datagram);
        if let Some(waker) = process.ingest_waker.take() {
            waker.wake();
        }
        if agent_protocol::heartbeat::peek_tag(&datagram).is_ok() {
            self.checkers.heard(now, self.names.described(node), member);
        }
    }

    /// Whether nothing passes between a node and a member.
    pub fn is_node_cut(&self, node: &NodeId, member: MemberId) -> bool {
        let until = self.cut_nodes.get(&(node.clone(), member)).copied().unwrap_or(0);
        let nic = self.machines.get(node).map_or(0, |machine| machine.nic_cut_until);
        self.now < until.max(nic)
    }

    /// The kernel panics: its last words, then silence.
    pub fn panic(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        if machine.power && machine.life == SystemState::Works {
            machine.gasp = Some(DownReport::Panic);
            self.beat(node);
            self.machine(node).life = SystemState::Hangs;
        }
    }

    /// The diagnostic interrupt: whatever runs stops, and nothing tells of it.
    pub fn interrupt(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        if machine.power {
            machine.life = SystemState::Hangs;
        }
    }

    /// The power button is pressed shortly: what works says farewell, ends its work, and is off a while later. What hangs
    /// does not notice, and some do not listen.
    pub fn press_button(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        machine.last_command = Some(Power::Off);
        if !machine.power || machine.life != SystemState::Works || self.dice.chance(DEAF_TO_THE_BUTTON) {
            return;
        }
        self.machine(node).gasp = Some(DownReport::Shutdown);
        self.beat(node);
        let machine = self.machine(node);
        machine.life = SystemState::KernelOnly;
        let (start, node) = (machine.starts, node.clone());
        let length = self.dice.between(SHUTDOWN.0, SHUTDOWN.1);
        self.after(length, move |inner| {
            if inner.machine(&node).starts == start {
                inner.lose_power(&node);
            }
        });
    }

    /// Power comes. Booting takes a while, and what is booted is what the boot service says by then.
    pub fn gain_power(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        if machine.power {
            return;
        }
        (machine.power, machine.life, machine.gasp) = (true, SystemState::Boots, None);
        machine.starts += 1;
        machine.epoch = Epoch(0);
        self.fact(Fact::Power { node: node.clone(), on: true });
        self.start_booting(node);
    }

    pub(super) fn start_booting(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        let (start, boot_time) = (machine.starts, machine.boot_time * 1000);
        let boots = machine.boots && !machine.is_in_firmware;
        self.use_what_it_may(node);
        if boots {
            let node = node.clone();
            self.after(boot_time, move |inner| inner.booted(&node, start));
        }
    }

    /// While it waits as a hot spare, for ever: it asks what it is to run, and is told what was so when it asked, soon or late.
    pub fn wait_for_ever(&mut self, node: NodeId, mut dice: Dice) {
        self.after(dice.between(50_000, 150_000), move |inner| {
            let now = inner.now;
            let machine = inner.machine(&node);
            let (waits, start) = (machine.waits_hot() && machine.is_well(now), machine.starts);
            if waits {
                let late = if dice.chance(20) { dice.between(0, 2_000_000) } else { 0 };
                let (delay, target) = (dice.between(500, 5_000) + late, node.clone());
                let role = inner.checkers.scene.state.boot_role(inner.names.described(&node), None);
                inner.after(delay, move |inner| inner.receive_boot_role(&target, start, role));
            }
            inner.wait_for_ever(node, dice);
        });
    }

    /// A hot spare receives its boot role. Its requests end when its system stops.
    fn receive_boot_role(&mut self, node: &NodeId, start: u64, role: BootRole) {
        let machine = self.machine(node);
        if machine.starts != start || !machine.waits_hot() {
            return;
        }
        match role {
            BootRole::Boots(booting) => {
                machine.gasp = Some(DownReport::Shutdown);
                self.beat(node);
                let machine = self.machine(node);
                (machine.life, machine.gasp) = (SystemState::Boots, None);
                machine.starts += 1;
                let (start, boot_time, boots) = (machine.starts, machine.boot_time * 1000, machine.boots);
                if boots {
                    let node = node.clone();
                    self.after(boot_time, move |inner| inner.works(&node, start, booting.epoch));
                }
            }
            BootRole::Halts { .. } => self.lose_power(node),
            BootRole::Stands { .. }
            | BootRole::Offers { .. }
            | BootRole::Local { .. }
            | BootRole::Waits { .. } => {}
        }
    }

    fn booted(&mut self, node: &NodeId, start: u64) {
        let role = self.checkers.scene.state.boot_role(self.names.described(node), None);
        let stands = matches!(role, BootRole::Stands { .. });
        let epoch = if stands { Epoch::STANDBY } else { self.array.boots(node) };
        self.works(node, start, epoch);
    }

    fn works(&mut self, node: &NodeId, start: u64, epoch: Epoch) {
        let now = self.now;
        let machine = self.machine(node);
        if machine.power && machine.starts == start && machine.life == SystemState::Boots {
            (machine.life, machine.epoch, machine.last_write) = (SystemState::Works, epoch, now);
        }
    }

    /// Power goes.
    pub fn lose_power(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        if machine.power {
            (machine.power, machine.is_in_firmware) = (false, false);
            self.drop_sessions(node);
            self.lose_link(node);
            if let Some(holder) = self.holders.nodes.get_mut(node) {
                holder.lose_power(self.now);
            }
            self.fact(Fact::Power { node: node.clone(), on: false });
        }
    }

    /// A power command takes effect.
    pub fn switch(&mut self, node: &NodeId, on: bool) {
        let machine = self.machine(node);
        machine.last_command = Some(if on { Power::On } else { Power::Off });
        match (machine.fault_mode, on) {
            (BmcFaultMode::Lies, false) => machine.claims_off = true,
            (BmcFaultMode::ReadsOff, false) => {
                self.fact(Fact::Struck { command: DeviceCommand::PowerOff { node: node.clone() } });
                self.lose_power(node);
            }
            (_, false) => {
                let (start, off_time) = (machine.starts, machine.off_time * 1000);
                let command = DeviceCommand::PowerOff { node: node.clone() };
                self.fact(Fact::Struck { command });
                let node = node.clone();
                self.after(off_time, move |inner| {
                    if inner.machine(&node).starts == start {
                        inner.lose_power(&node);
                    }
                });
            }
            (_, true) => {
                machine.claims_off = false;
                let command = DeviceCommand::PowerOn { node: node.clone() };
                self.fact(Fact::Struck { command });
                self.gain_power(node);
            }
        }
    }
}
