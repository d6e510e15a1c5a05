//! A node whose holder is the real one (the crate `holder`), and whose kernel, systemd and storage are emulated.
//!
//! It stands in for the executor of `ha-agent hold`, in virtual time. It decides nothing.

mod machine;
mod watchdog;

pub use machine::{Fault, Lan, Machine, UnitState};
pub use watchdog::{EmulatedWatchdog, FeederRound};

use holder::{
    Action, ActionError, ActionResult, HoldRecord, Holder, Instructions, Link, NodeRecord, Round, TaskId,
    keeps_readiness,
};
use std::collections::BTreeMap;
use vocabulary::{
    BootId, Epoch, HolderOrder, HolderStatus, InstanceId, Millis, UnitName, Volume, WatchList, WatchdogOrder,
};

/// Rounds in one instant. A holder that needs more is in a loop.
const ROUNDS_MAX: usize = 1_000;

/// What the holder last heard from a leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heard<'a> {
    pub order: Option<&'a HolderOrder>,
    pub watch: Option<&'a WatchList>,
    pub watchdog: Option<&'a WatchdogOrder>,
    /// When the newest request was sent that a leader has answered. Never 0.
    pub confirmed_at: Option<Millis>,
}

impl Heard<'_> {
    pub fn on<Member: Copy + Ord>(link: &Link<Member>) -> Heard<'_> {
        let (order, confirmed_at) = (link.order(), link.confirmed_at());
        Heard {
            order: order.map(|it| &it.content),
            watch: order.and_then(|it| it.watch.as_ref()),
            watchdog: order.and_then(|it| it.watchdog.as_ref()),
            confirmed_at,
        }
    }
}

/// The world around the node: the storage, the network and the passing of time.
pub trait Surroundings {
    /// How long the action takes. Its effect comes at its end.
    fn duration(&mut self, _action: &Action<Volume>) -> Millis {
        Millis(0)
    }

    /// Ends the action in the machine's place, for example because the storage refuses the node.
    fn intercept(&mut self, _action: &Action<Volume>) -> Option<ActionResult<Volume>> {
        None
    }
}

/// Everything works, and takes no time.
impl Surroundings for () {}

#[derive(Clone, Debug)]
pub struct EmulatedNode {
    pub machine: Machine,
    pub watchdog: Option<EmulatedWatchdog>,
    boot: BootId,
    holder: Holder<Volume>,
    saved: NodeRecord<Volume>,
    running: Vec<Running>,
    status: Option<HolderStatus>,
}

#[derive(Clone, Debug)]
struct Running {
    task: TaskId,
    instance: InstanceId,
    action: Action<Volume>,
    ends_at: Millis,
}

impl EmulatedNode {
    pub fn new(boot: BootId, now: Millis) -> EmulatedNode {
        let holder = Holder::new(boot, NodeRecord::default(), now);
        EmulatedNode {
            machine: Machine::default(),
            watchdog: None,
            boot,
            holder,
            saved: NodeRecord::default(),
            running: vec![],
            status: None,
        }
    }

    /// The machine loses all that was set up on it. Its faults stay.
    pub fn reboot(&mut self, boot: BootId, now: Millis) {
        let machine = self.machine.rebooted();
        let watchdog = self.watchdog.as_ref().map(|it| it.rebooted(boot));
        *self = EmulatedNode { machine, watchdog, ..EmulatedNode::new(boot, now) };
    }

    /// The holder process is killed, and the next one starts from the saved record.
    pub fn restart_holder(&mut self, now: Millis) {
        self.holder = Holder::new(self.boot, self.saved.clone(), now);
        self.machine.has_router_answered = false;
        self.running.clear();
        self.status = None;
    }

    /// Like [`Self::restart_holder`], but the actions that are under way take effect, and no holder learns of that.
    pub fn restart_holder_after_effects(&mut self, now: Millis, surroundings: &mut impl Surroundings) {
        self.finish_actions(Millis(u64::MAX), surroundings);
        self.restart_holder(now);
    }

    /// Like [`Self::restart_holder`], after somebody has deleted the record.
    pub fn restart_holder_without_record(&mut self, now: Millis) {
        self.saved = NodeRecord::default();
        self.restart_holder(now);
    }

    /// Like [`Self::restart_holder`], with a record that another program has saved.
    pub fn restart_holder_with_record(&mut self, record: NodeRecord<Volume>, now: Millis) {
        self.saved = record;
        self.restart_holder(now);
    }

    pub fn saved_record(&self) -> &NodeRecord<Volume> {
        &self.saved
    }

    pub fn boot(&self) -> BootId {
        self.boot
    }

    /// `None` until the holder has run a round.
    pub fn status(&self) -> Option<&HolderStatus> {
        self.status.as_ref()
    }

    /// The epoch that the node's heartbeats carry.
    pub fn epoch(&self) -> Epoch {
        self.saved.running_epoch().unwrap_or(Epoch(0))
    }

    /// True while an action is under way.
    pub fn is_busy(&self) -> bool {
        !self.running.is_empty()
    }

    /// Runs rounds until nothing more happens at this time. Returns when the next round is due, unless the order or the machine changes.
    ///
    /// # Panics
    /// The holder starts actions without end.
    #[expect(clippy::panic, reason = "a test has found a fault")]
    pub fn run(&mut self, now: Millis, heard: Heard<'_>, surroundings: &mut impl Surroundings) -> Millis {
        let mut allowed_units = named_units(heard);
        allowed_units.retain(|it| !self.machine.own_units.contains(it));
        let services = self.holder.records().map(HoldRecord::service);
        let forbidden = Vec::from_iter(
            services.filter_map(|it| Some((it.instance.clone(), self.machine.objection(it)?))),
        );

        let Heard { order, watch, watchdog, confirmed_at } = heard;
        let (allowed_units, forbidden) = (allowed_units.as_slice(), forbidden.as_slice());
        let instructions = Instructions { order, watch, watchdog, confirmed_at, allowed_units, forbidden };

        for _ in 0..ROUNDS_MAX {
            self.finish_actions(now, surroundings);
            let next_round = self.run_round(now, instructions, surroundings);

            let next_end = self
                .running
                .iter()
                .filter(|it| !self.machine.delays(&it.instance, &it.action))
                .map(|it| it.ends_at)
                .min();
            let due = next_end.map_or(next_round, |at| at.min(next_round));
            if due > now {
                return due;
            }
        }
        panic!("the holder does not come to rest: {:?}", self.running);
    }

    fn finish_actions(&mut self, now: Millis, surroundings: &mut impl Surroundings) {
        let has_ended = |it: &Running| it.ends_at <= now && !self.machine.delays(&it.instance, &it.action);
        let (ended, running) = std::mem::take(&mut self.running).into_iter().partition(has_ended);
        self.running = running;

        for Running { task, instance, action, .. } in ended {
            // The real executor ends a reading that is no longer wanted before that changes a reservation.
            if matches!(action, Action::WatchVolume { .. }) && !self.holder.awaits(task) {
                continue;
            }
            let result = surroundings.intercept(&action).unwrap_or_else(|| self.perform(&instance, &action));
            self.holder.finish(task, result, now);
        }
    }

    fn perform(&mut self, instance: &InstanceId, action: &Action<Volume>) -> ActionResult<Volume> {
        if matches!(action, Action::Clear) {
            let named = Vec::from_iter(self.holder.records().flat_map(|it| it.footprint().units));
            self.machine.permits.retain(|it| named.contains(it));
        }
        self.machine.perform(instance, action)
    }

    fn run_round(
        &mut self,
        now: Millis,
        instructions: Instructions<'_>,
        surroundings: &mut impl Surroundings,
    ) -> Millis {
        let mut inspection = self.machine.inspect(&self.holder.scope(&instructions), now);
        inspection.feeder = self.watchdog.as_ref().and_then(|it| it.state.clone());

        let prepared = match instructions.order {
            Some(order) if keeps_readiness(order) => {
                Vec::from_iter(self.status.iter().flat_map(|it| it.prepared.keys()))
            }
            Some(order) => Vec::from_iter(order.prepare().iter().map(|it| &it.instance)),
            None => vec![],
        };
        let lacks = BTreeMap::from_iter(prepared.into_iter().map(|it| (it.clone(), self.machine.lacks(it))));
        let decision =
            self.holder.decide(&Round { now, instructions, inspection: &inspection, lacks: &lacks });

        if let (Some(watchdog), Some(task)) = (&mut self.watchdog, decision.feeder_task) {
            watchdog.task = Some(task);
        }

        let is_full = self.machine.faults.contains(&Fault::RunIsFull);
        if is_full {
            self.saved.drop_released(&self.holder.node_record());
        } else {
            self.saved = self.holder.node_record();
        }

        let mut status = decision.status;
        let tests = instructions.order.iter().flat_map(|it| it.tests());
        let of_others = tests.filter(|it| self.holder.record_of(&it.service.instance).is_none());
        status.tested = of_others.flat_map(|it| self.machine.test(it)).collect();
        self.status = Some(status);

        let mut next_round = decision.next_round;
        for (task, action) in decision.actions {
            if is_full && action.needs_saved_record() {
                let error =
                    ActionError::Node("cannot write /run/ha/holder.json: No space left on device".to_owned());
                self.holder.finish(task, Err(error), now);
                next_round = now;
            } else if let Some(instance) = self.holder.instance_of(task).cloned() {
                let duration = if self.machine.resists_stop(&action) {
                    holder::STOP_MAX
                } else {
                    surroundings.duration(&action)
                };
                let ends_at = Millis(now.0 + duration.0);
                self.running.push(Running { task, instance, action, ends_at });
            }
        }
        next_round
    }
}

/// Every unit that the cluster names.
fn named_units(heard: Heard<'_>) -> Vec<UnitName> {
    let prepared = heard.order.into_iter().flat_map(HolderOrder::prepare);
    let services = heard.watch.iter().flat_map(|it| &it.services).chain(prepared);
    services.flat_map(|it| it.units.clone()).collect()
}
