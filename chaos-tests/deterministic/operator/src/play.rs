//! Runs one seed: orders, faults and waits in turn.

use crate::checks::neighbours::SharedCounts;
use crate::checks::{Violation, advice, promise, way_out};
use crate::generate::{aim, reason};
use crate::world::{MINUTE, SECOND, World};
use crate::{Dice, Kind, OrderPairs, Sites, draw};
use policies::Command;

/// Orders in one seed. Fewer: no long histories. More: the state grows, and each order costs more.
const ORDERS: u64 = 200;

#[derive(Clone, Debug, Default)]
pub struct Totals {
    pub seeds: u64,
    pub orders: u64,
    /// Simulated milliseconds, without those in copies.
    pub time: u64,
    pub failovers: u64,
    /// How many the checkers have tried.
    pub promises: u64,
    pub advices: u64,
    pub pairs: OrderPairs,
    pub shared: SharedCounts,
}

impl Totals {
    pub fn add(&mut self, other: &Totals) {
        self.seeds += other.seeds;
        self.orders += other.orders;
        self.time += other.time;
        self.failovers += other.failovers;
        self.promises += other.promises;
        self.advices += other.advices;
        self.pairs.add(&other.pairs);
        self.shared.add(other.shared);
    }
}

#[derive(Debug)]
pub struct SeedResult {
    pub totals: Totals,
    pub violation: Option<Violation>,
    /// Empty unless it was asked for.
    pub log: Vec<String>,
}

pub fn play(seed: u64, sites: Sites, logs: bool) -> SeedResult {
    let (mut world, mut dice) = (World::new(seed, sites, logs), Dice::of(seed, "operator"));
    let mut totals = Totals { seeds: 1, ..Totals::default() };
    let faults = *dice.one_of(&[50, 200, 400]);
    world.orders.pairs = Some(OrderPairs::default());
    while totals.orders < ORDERS && world.violation.is_none() {
        if dice.chance(faults) {
            world.draw_fault();
            wait(&mut world, &mut dice);
        }
        // The API takes no order without a leader.
        world.run_until(MINUTE, |it| it.engine.leads().is_some());
        let order = draw(&world.cluster.state, &world.inventory, &mut dice, world.cluster.wall());
        // Only in its first moment can a failover be cancelled.
        let cancel = world
            .beginning()
            .filter(|_| dice.chance(100))
            .map(|plan| Command::Cancel { plan, reason: reason() });
        let concerned = aim(&world.cluster.state, &order.command);
        // What a power-on does to the protection lasts only a minute, which a random moment would mostly miss.
        let is_power_on = matches!(Kind::of(&order.command), Some(Kind::PowerOn));
        world.give(order.by, cancel.unwrap_or(order.command));
        totals.orders += 1;
        wait(&mut world, &mut dice);
        let tries_promise = dice.chance(50) || is_power_on;
        totals.promises += u64::from(tries_promise && promise::check(&mut world, concerned.as_ref()));
        totals.advices += if dice.chance(20) { advice::check(&mut world) } else { 0 };
    }
    way_out::check(&mut world);
    totals.shared = world.neighbours.counts;
    totals.pairs = world.orders.pairs.unwrap_or_default();
    (totals.time, totals.failovers) = (world.cluster.now, world.cluster.state.plans.len() as u64);
    SeedResult { totals, violation: world.violation, log: world.log.unwrap_or_default() }
}

/// Sometimes only until the leader has decided on a failover, so that the next order crosses it.
fn wait(world: &mut World, dice: &mut Dice) {
    let crosses = dice.chance(300);
    world.run_until(pause(dice), |it| crosses && it.beginning().is_some());
}

/// From none, so that orders race each other and the leader, to half a day.
fn pause(dice: &mut Dice) -> u64 {
    match dice.between(0, 99) {
        0..35 => dice.between(0, 50),
        35..65 => dice.between(50, 3 * SECOND),
        65..87 => dice.between(3 * SECOND, MINUTE),
        87..98 => dice.between(MINUTE, 15 * MINUTE),
        _ => dice.between(60 * MINUTE, 720 * MINUTE),
    }
}
