//! What a seed decides in the mode `sites`: a site, and up to three faults that know nothing of each other.
//!
//! It is plain data, so that `make soak-faults` can play the same seed on real programs. It never depends on what happens.

use super::kept;
use super::kind::{Course, KINDS, Kind, KindRow, Scope};
use operator::Dice;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const MEMBERS: usize = 3;
/// The last machine returns at most so long after a fault's end, in ms. Below the 30 s that the product waits for it.
const STAGGER_MAX: u64 = 20_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draw {
    pub seed: u64,
    pub site: Site,
    /// In the order of their beginnings.
    pub faults: Vec<SiteFault>,
    /// If the status says `PROTECTED` after the faults, the active node then hangs for good.
    pub tests_protection: bool,
    /// The first node of each further service. All nodes then have room for all services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub neighbours: Vec<usize>,
}

/// One service with a shared volume and an address, and three members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The nodes come first, and the very first runs the service.
    pub machines: Vec<SiteMachine>,
    /// The first two nodes have the label `pair`.
    pub has_pair: bool,
    /// The service's address names its `gateway`.
    pub has_gateway: bool,
    /// The nodes' default route leads through the clients' network.
    pub has_default_router: bool,
    /// From a power-off command to the end of power.
    pub bmc_ms: u64,
    /// From power-on until our processes run.
    pub boot_ms: u64,
    /// From the carrier of a clients' link until its switch port forwards.
    pub port_delay_ms: u64,
    pub policy: Preset,
    /// Each node's watchdog is its last fencing level. Real programs play the site without them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_watchdogs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteMachine {
    pub role: Role,
    /// The id of its member. Member 1 leads at first.
    pub member: Option<u64>,
    pub switch: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Active,
    WarmSpare,
    ColdSpare,
    /// It is no node.
    MemberOnly,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Preset {
    Cautious,
    Quick,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteFault {
    pub kind: Kind,
    pub target: Target,
    /// Counted from when the site is ready.
    pub begins_ms: u64,
    /// `None`: it never ends. 0 for what is over at once.
    pub lasts_ms: Option<u64>,
    pub shape: Shape,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// Its position in [`Site::machines`].
    Machine(usize),
    /// All machines on this switch.
    Switch(usize),
    /// All machines.
    Site,
    /// The service, wherever it is by then.
    Instance,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    Steady,
    /// It is present and absent in turn.
    Flapping {
        present_ms: u64,
        absent_ms: u64,
    },
    /// It ends port by port: for each machine of the site, so much later.
    Staggered {
        delays_ms: Vec<u64>,
    },
}

impl Draw {
    pub fn of(seed: u64) -> Draw {
        kept::draw_of(seed).unwrap_or_else(|| Draw::new(seed))
    }

    fn new(seed: u64) -> Draw {
        let site = Site::draw(&mut Dice::of(seed, "site"));

        let dice = &mut Dice::of(seed, "faults of a site");
        let count = *dice.one_of(&[1, 2, 2, 3, 3, 3]);
        let window = *dice.one_of(&[3_000, 15_000, 15_000, 40_000]);
        let mut faults = Vec::from_iter((0..count).map(|_| SiteFault::draw(dice, &site, window)));
        faults.sort_by_key(|fault| fault.begins_ms);

        let neighbours = draw_neighbours(&mut Dice::of(seed, "neighbours"), &site, &faults);
        Draw { seed, site, faults, tests_protection: dice.chance(500), neighbours }
    }

    /// The first node of each service.
    pub fn places(&self) -> Vec<usize> {
        [&[0], self.neighbours.as_slice()].concat()
    }
}

fn draw_neighbours(dice: &mut Dice, site: &Site, faults: &[SiteFault]) -> Vec<usize> {
    // The emulated network has these faults for all addresses or for none.
    let hits_address = faults.iter().any(|it| matches!(it.kind, Kind::AddressClaimed | Kind::SwitchCaches));
    if hits_address || !dice.chance(400) {
        return vec![];
    }

    let running =
        Vec::from_iter((0..site.candidates()).filter(|it| site.machines[*it].role != Role::ColdSpare));
    let count = *dice.one_of(&[1, 1, 2, 3]);
    (0..count).map(|_| if dice.chance(400) { 0 } else { *dice.one_of(&running) }).collect()
}

impl Site {
    fn draw(dice: &mut Dice) -> Site {
        let nodes = *dice.one_of(&[2, 2, 3, 3, 3, 4, 4, 5, 6]);
        let switches = dice.between(1, 2);

        // With two nodes, the third member is always apart. With more than three, the active node may have none.
        let hosts = match dice.chance(600) {
            true if nodes > MEMBERS && dice.chance(400) => 1..=MEMBERS,
            true => 0..=MEMBERS - 1,
            false => nodes..=nodes + MEMBERS - 1,
        };
        let first_id = dice.between(0, MEMBERS as u64 - 1);

        let mut machines = vec![];
        for number in 0..nodes.max(hosts.end() + 1) {
            let member = hosts.contains(&number).then(|| (number as u64 + first_id) % MEMBERS as u64 + 1);
            let role = if number == 0 {
                Role::Active
            } else if number >= nodes {
                Role::MemberOnly
            } else if member.is_none() && dice.chance(250) {
                Role::ColdSpare
            } else {
                Role::WarmSpare
            };
            machines.push(SiteMachine { role, member, switch: dice.between(0, switches - 1) as usize });
        }

        Site {
            machines,
            has_pair: dice.chance(if nodes == 2 { 600 } else { 200 }),
            has_gateway: dice.chance(500),
            bmc_ms: dice.between(0, 6) * 1_000,
            boot_ms: dice.between(5, 25) * 1_000,
            port_delay_ms: *dice.one_of(&[0, 5_000]),
            policy: if dice.chance(850) { Preset::Cautious } else { Preset::Quick },
            has_default_router: dice.chance(600),
            has_watchdogs: dice.chance(250),
        }
    }

    pub fn nodes(&self) -> usize {
        self.machines.iter().filter(|it| it.role != Role::MemberOnly).count()
    }

    /// The first so many nodes may get the service.
    pub fn candidates(&self) -> usize {
        if self.has_pair { 2 } else { self.nodes() }
    }

    /// True if the nodes know a router in the clients' network.
    pub fn has_router(&self) -> bool {
        self.has_gateway || self.has_default_router
    }

    pub fn has_two_switches(&self) -> bool {
        self.machines.iter().any(|it| it.switch != self.machines[0].switch)
    }

    /// The machines that a fault of this target hits. Those that lack what fails, such as a member, do not notice.
    pub fn machines_of(&self, target: Target) -> Vec<usize> {
        let is_hit = |number: &usize| match target {
            Target::Machine(machine) => *number == machine,
            Target::Switch(switch) => self.machines[*number].switch == switch,
            Target::Site => true,
            Target::Instance => false,
        };
        (0..self.machines.len()).filter(is_hit).collect()
    }

    /// One of the machines in the scope. Most faults matter only on the active node or its first spare.
    fn draw_machine(&self, dice: &mut Dice, scope: Scope) -> usize {
        let mut choices = vec![];
        for (number, machine) in self.machines.iter().enumerate() {
            let weight = match scope {
                Scope::Members => usize::from(machine.member.is_some()),
                Scope::Nodes if machine.role == Role::MemberOnly => 0,
                Scope::Machines | Scope::Nodes | Scope::Uplink | Scope::Instance => match number {
                    0 => 4,
                    1 => 3,
                    _ => 1,
                },
            };
            choices.extend(std::iter::repeat_n(number, weight));
        }
        *dice.one_of(&choices)
    }
}

impl SiteFault {
    fn draw(dice: &mut Dice, site: &Site, window: u64) -> SiteFault {
        let possible = KINDS.iter().filter(|row| row.scope != Scope::Uplink || site.has_two_switches());
        let rows = Vec::from_iter(possible.flat_map(|row| std::iter::repeat_n(row, row.weight)));
        let row = *dice.one_of(&rows);

        let target = draw_target(dice, site, row);
        let lasts_ms = if row.course == Course::Instant { Some(0) } else { draw_length(dice) };

        let hits_several = site.machines_of(target).len() > 1 && row.scope != Scope::Uplink;
        let shape = if row.course == Course::MayFlap && dice.chance(250) {
            Shape::Flapping { present_ms: tenths(dice, 500, 5_000), absent_ms: tenths(dice, 1_000, 8_000) }
        } else if hits_several && lasts_ms.is_some() && dice.chance(750) {
            let longest = *dice.one_of(&[STAGGER_MAX / 4, STAGGER_MAX]);
            Shape::Staggered { delays_ms: site.machines.iter().map(|_| tenths(dice, 0, longest)).collect() }
        } else {
            Shape::Steady
        };

        SiteFault { kind: row.kind, target, begins_ms: tenths(dice, 0, window), lasts_ms, shape }
    }

    /// When it has ended on all machines, in ms.
    pub fn ends_ms(&self) -> Option<u64> {
        let delay = match &self.shape {
            Shape::Staggered { delays_ms } => delays_ms.iter().copied().max().unwrap_or(0),
            Shape::Steady | Shape::Flapping { .. } => 0,
        };
        Some(self.begins_ms + self.lasts_ms? + delay)
    }

    /// Whether it is present on a machine that it hits. What is over at once is present only at its beginning.
    pub fn is_present(&self, machine: usize, now_ms: u64) -> bool {
        let Some(age) = now_ms.checked_sub(self.begins_ms) else { return false };
        let lasts_until = |delay: u64| age == 0 || self.lasts_ms.is_none_or(|length| age < length + delay);

        match &self.shape {
            Shape::Steady => lasts_until(0),
            Shape::Flapping { present_ms, absent_ms } => {
                lasts_until(0) && age % (present_ms + absent_ms) < *present_ms
            }
            Shape::Staggered { delays_ms } => lasts_until(delays_ms[machine]),
        }
    }
}

fn draw_target(dice: &mut Dice, site: &Site, row: &KindRow) -> Target {
    match row.scope {
        Scope::Instance => Target::Instance,
        Scope::Uplink => Target::Site,
        Scope::Machines | Scope::Nodes | Scope::Members => {
            let machine = site.draw_machine(dice, row.scope);
            if !dice.chance(row.shared) {
                Target::Machine(machine)
            } else if dice.chance(700) {
                Target::Switch(site.machines[machine].switch)
            } else {
                Target::Site
            }
        }
    }
}

/// Around each of the default policy's waits: 2 s, 6 s, 30 s and a minute.
fn draw_length(dice: &mut Dice) -> Option<u64> {
    let (least, most) = match dice.between(0, 9) {
        0 | 1 => (500, 5_000),
        2..=4 => (5_000, 25_000),
        5..=7 => (25_000, 70_000),
        _ => return None,
    };
    Some(tenths(dice, least, most))
}

/// A time in ms, in whole tenths of a second.
fn tenths(dice: &mut Dice, least: u64, most: u64) -> u64 {
    dice.between(least / 100, most / 100) * 100
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

impl fmt::Display for SiteFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind)?;
        match self.target {
            Target::Machine(machine) => write!(f, " of machine {machine}")?,
            Target::Switch(switch) => write!(f, " of all on switch {switch}")?,
            Target::Site => write!(f, " of the site")?,
            Target::Instance => {}
        }
        match self.lasts_ms {
            Some(0) => {}
            Some(length) => write!(f, " for {} s", seconds(length))?,
            None => write!(f, " for good")?,
        }
        match &self.shape {
            Shape::Steady => Ok(()),
            Shape::Flapping { present_ms, absent_ms } => {
                write!(f, ", present for {} s and absent for {} s", seconds(*present_ms), seconds(*absent_ms))
            }
            Shape::Staggered { delays_ms } => write!(f, ", and {delays_ms:?} ms longer for each machine"),
        }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, SiteMachine { role, member, switch }) in self.machines.iter().enumerate() {
            let member = member.map(|id| format!(", member {id}")).unwrap_or_default();
            writeln!(f, "machine {number}: {role:?}, switch {switch}{member}")?;
        }
        write!(
            f,
            "policy {:?}, watchdogs: {}, pair: {}, gateway: {}, default router: {}; a BMC takes {} s, a boot {} s, a port {} s",
            self.policy,
            self.has_watchdogs,
            self.has_pair,
            self.has_gateway,
            self.has_default_router,
            seconds(self.bmc_ms),
            seconds(self.boot_ms),
            seconds(self.port_delay_ms)
        )
    }
}
