//! How each mode ends after its faults: what must work again, and by when.

use super::Simulation;
use super::repair::{heal, operate};
use crate::sim::fault::{Fault, ProofFault, ServiceFault};
use crate::sim::half_broken::{REPLACED_WITHIN, STEADY_FOR};
use crate::sim::script::Mode;
use crate::sim::service_faults::{PATIENCE, instance_name};
use crate::sim::world::WorldState;
use operator::Dice;
use policies::NodeState;
use raft_store::Store;

/// In liveness mode everything must be back so long after the healing, in ms: 30 s in which the product settles after a
/// hold, 30 s of doubt after mass silence, and three takeovers in a row that do not start.
const RECOVERY: u64 = 150_000;
/// So much longer if a node may get its time to recover from an outage, in ms.
const OUTAGE_RECOVERY: u64 = 120_000;
/// After rollbacks the members must be one cluster again, or have said what they have lost, so long after the healing, in ms.
const SETTLING: u64 = 40_000;
/// A cluster that has lost changes unnoticed is watched this long, in ms: until it has done a forgotten failover again.
const FAILS_OVER_AGAIN: u64 = 6_000;
/// An instance that survives a dead BMC must run again within this, in ms: detection, `isolation_alone`, a slow disk or OSD, and a few
/// changes of leader.
const SURVIVES_WITHIN: u64 = 30_000;

impl Simulation {
    /// Heals what is needed, breaks the rest for good, and waits until every instance works again.
    pub(super) fn recover(&mut self) {
        let script = self.script.clone();
        self.world.with(|inner| heal(inner, &script));
        let limit = RECOVERY + if script.has_outages { OUTAGE_RECOVERY } else { 0 };
        let (healed, end) = (self.now, self.now + limit * 1000);
        let mut next = self.now;
        while self.now < end {
            if self.now >= next {
                next = self.now + 2_000_000;
                self.world.with(|inner| {
                    self.inside.revive(inner);
                    operate(inner, &script);
                    if script.mode.has_site() {
                        inner.repair_nodes(self.now - healed);
                    } else if script.mode == Mode::Proofs {
                        inner.repair_nodes(PATIENCE);
                        inner.repair_proofs();
                    }
                });
            }
            self.step();
            if self.world.with(|inner| !inner.checkers.violations.is_empty() || self.broken(inner).is_empty())
            {
                return;
            }
        }
        self.world.with(|inner| {
            for what in self.broken(inner) {
                inner.checkers.accuse(inner.now, "recovery", what);
            }
        });
    }

    /// In the repaired site a server is lost with its BMC. Nobody helps, and what coverage has promised must happen.
    pub(super) fn lose_server(&mut self) {
        let dice = &mut Dice::of(self.script.seed, "lost server");
        if dice.chance(700) {
            self.world.with(|inner| inner.happen(&Fault::Proof(ProofFault::CheckProviders)));
        }
        // Until the drills have ended, and the leader's view shows that.
        self.run_until(self.now + 2_000_000);
        let instance = instance_name(dice.between(0, self.script.instances - 1));
        let is_promised = self.world.with(|inner| {
            if dice.chance(300) {
                inner.happen(&Fault::Service(ServiceFault::UnseatLeaders { length: 4_000 }));
            }
            inner.lose_server(&instance)
        });
        let end = self.now + if is_promised { SURVIVES_WITHIN } else { 5_000 } * 1000;
        let missing = |simulation: &Simulation| {
            simulation.world.with(|inner| [sick(inner), simulation.stopped(inner)].concat())
        };
        while self.now < end && !missing(self).is_empty() {
            self.run_until(self.now + 100_000);
            if self.world.with(|inner| !inner.checkers.violations.is_empty()) {
                return;
            }
        }
        let missing = missing(self);
        self.world.with(|inner| match missing.first() {
            _ if !is_promised => {
                inner.checkers.scene.sometimes("coverage says that an instance needs its BMC");
            }
            None => inner.checkers.scene.sometimes("an instance survives a dead BMC, as coverage said"),
            Some(what) => {
                let what = format!("{instance} was said to survive a dead BMC, but {what}");
                inner.checkers.accuse(inner.now, "coverage", what);
            }
        });
    }

    /// Nothing is healed, and nobody helps.
    pub(super) fn get_by(&mut self) {
        let end = self.now + REPLACED_WITHIN * 1000;
        self.step();
        while self.now < end
            && self.world.with(|inner| inner.checkers.violations.is_empty() && !sick(inner).is_empty())
        {
            self.step();
        }
        let (sick, leadership) =
            self.world.with(|inner| (sick(inner), inner.checkers.scene.state.leadership));
        let accuse =
            |it: &Simulation, what| it.world.with(|inner| inner.checkers.accuse(inner.now, "recovery", what));
        sick.into_iter().for_each(|what| accuse(self, what));
        // The network is late now and then, which may cost an election. The broken member must win none.
        let (end, broken) = (self.now + STEADY_FOR * 1000, self.world.with(|inner| inner.net.half_broken));
        while self.now < end && self.world.with(|inner| inner.checkers.violations.is_empty()) {
            self.step();
            let now = self.world.with(|inner| inner.checkers.scene.state.leadership);
            if now != leadership && now.map(|it| it.member) == broken.map(|(member, _)| member) {
                accuse(self, "the half-broken member leads again".to_owned());
            }
        }
    }

    fn broken(&self, inner: &mut WorldState) -> Vec<String> {
        let mut broken = sick(inner);
        broken.extend(self.inside.missing(inner));
        broken.extend(self.stopped(inner));
        if self.script.mode == Mode::Proofs {
            broken.extend(inner.unusable_nodes());
        }
        broken
    }

    /// Held instances that do not run.
    pub(super) fn stopped(&self, inner: &WorldState) -> Vec<String> {
        match self.script.mode.has_holders() {
            true => inner.missing_services(&self.inventory.documents.instances),
            false => vec![],
        }
    }

    /// Stops the clones, and waits until every member takes part again or a loss is reported.
    pub(super) fn settle(&mut self) {
        let (watched, end) = (self.now + FAILS_OVER_AGAIN * 1000, self.now + SETTLING * 1000);
        let applied = self.world.with(|inner| {
            inner.stop_clones();
            inner.checkers.scene.state.applied
        });
        loop {
            let is_fit = |store: Store| {
                store.issues().iter().all(|(id, it)| *id != store.me() || !it.excludes_from_quorum())
                    && store.read(|state| state.applied) > applied
            };
            let fit = self.lives.values().filter_map(|life| life.store.borrow().clone()).map(is_fit);
            let is_whole = fit.filter(|is_fit| *is_fit).count() as u64 == self.script.members;
            let is_over = |inner: &mut WorldState| match &inner.checkers.forgotten {
                _ if !inner.checkers.violations.is_empty() => true,
                Some(it) if it.is_reported() => true,
                Some(it) if it.unreported().is_some() => inner.now >= end,
                Some(it) if it.is_forked() => inner.now >= watched,
                Some(_) | None => is_whole,
            };
            if self.world.with(is_over) {
                return;
            }
            if self.now >= end {
                let what = "not every member takes part again".to_owned();
                return self.world.with(|inner| inner.checkers.accuse(inner.now, "recovery", what));
            }
            self.run_until(self.now + 100_000);
        }
    }
}

/// Instances that do not work, each with what is known about it.
fn sick(inner: &mut WorldState) -> Vec<String> {
    let records: Vec<_> = inner.checkers.scene.state.instances.values().cloned().collect();
    let mut sick = vec![];
    for record in records {
        let now = inner.now;
        let machine = inner.machine(&record.node);
        let works = machine.is_well(now) && machine.epoch == record.epoch;
        let state = &inner.checkers.scene.state;
        let plan = state.plan_of_instance(&record.instance.name);
        let active = state.nodes.get(&record.node).map(|node| &node.state);
        let carries =
            matches!(active, Some(NodeState::Active { instance }) if *instance == record.instance.name);
        if works && carries && plan.is_none() {
            continue;
        }
        let node = state.nodes.get(&record.node);
        sick.push(format!(
            "{} on {} ({}) does not work: {}, {:?}, {:?}",
            record.instance.name,
            record.node,
            record.epoch,
            node.map_or_else(String::new, |node| node.verdict.to_string()),
            state.withheld(&record),
            plan.map(|plan| (plan.id, plan.phase, plan.stuck.clone())),
        ));
    }
    sick
}
