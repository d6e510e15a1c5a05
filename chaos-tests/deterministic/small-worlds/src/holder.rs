//! The holders of a small world whose instance is held. A mount of its shared volume counts as access to it.
//!
//! A poll is answered in one move. An answer that is late is the same as a holder that is slow to act on it.

use super::cluster::{instance, node};
use super::world::World;
use policies::*;

/// The relevant part of a [`HolderOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ModelOrder {
    Hold(Epoch),
    Release(Option<LogIndex>),
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderPhase {
    Empty { released: Option<LogIndex> },
    Running(Epoch),
    Stopping(Epoch),
}

/// What a holder would report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HolderSnapshot {
    stage: HolderPhase,
    /// Counts the changes of `stage`, which is all that the order of reports must tell.
    sequence: u64,
    /// The first entry of the leadership that has answered it last.
    seen: LogIndex,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    order: ModelOrder,
    now: HolderSnapshot,
    /// A copy of a report that is still on its way.
    pub(crate) delayed: Option<HolderSnapshot>,
    /// Its node hangs, with whatever it has mounted.
    pub(crate) hangs: bool,
}

impl Holder {
    /// The first node runs the instance, and the others are warm spares.
    pub(crate) fn new(place: usize) -> Holder {
        let (order, stage) = match place {
            0 => (ModelOrder::Hold(Epoch(1)), HolderPhase::Running(Epoch(1))),
            _ => (ModelOrder::Release(None), HolderPhase::Empty { released: None }),
        };
        Holder {
            order,
            now: HolderSnapshot { stage, sequence: 0, seen: LogIndex(0) },
            delayed: None,
            hangs: false,
        }
    }

    pub(crate) fn status(&self) -> HolderStatus {
        self.now.status()
    }

    fn enter(&mut self, stage: HolderPhase) {
        self.now.sequence += u64::from(self.now.stage != stage);
        self.now.stage = stage;
    }
}

impl HolderSnapshot {
    fn status(self) -> HolderStatus {
        let holding = |epoch, state| Holding {
            volumes: [Volume { provider: "p".parse().unwrap(), volume: "v1".parse().unwrap() }].into(),
            reached: Some(Milestone::CheckPassed),
            ..Holding::new(instance(0), epoch, state)
        };
        let (holding, released) = match self.stage {
            HolderPhase::Empty { released } => (None, released),
            HolderPhase::Running(epoch) => (Some(holding(epoch, ServiceState::Running)), None),
            HolderPhase::Stopping(epoch) => {
                (Some(holding(epoch, ServiceState::Stopping { trouble: None })), None)
            }
        };
        HolderStatus {
            holding,
            released,
            prepared: [(instance(0), SpareReadiness::default())].into(),
            ..HolderStatus::default()
        }
    }
}

impl World {
    /// Members that answer holders: as for commands, only under a lease.
    pub(crate) fn answering(&self) -> impl Iterator<Item = usize> {
        let answers =
            |member: &usize| self.members[*member].engine.leads().is_some() && self.may_send(*member);
        (0..2).filter(|member| !self.is_idle(*member)).filter(answers)
    }

    pub(crate) fn poll(&mut self, place: usize, member: usize) {
        let (engine, holder) = (&self.members[member].engine, &mut self.holders[place]);
        holder.now.seen = LogIndex(engine.leads().unwrap().0);
        holder.order = match engine.state().holder_order(&node(place), &holder.status()).duty(&instance(0)) {
            Duty::Hold(assignment) => ModelOrder::Hold(assignment.epoch),
            Duty::Release(handover) => ModelOrder::Release(handover.map(|it| it.token)),
            Duty::Wait { .. } => ModelOrder::Wait,
        };
    }

    /// One step under the order in force.
    pub(crate) fn follow_order(&mut self, place: usize) {
        let holder = &mut self.holders[place];
        let next = match (holder.now.stage, holder.order) {
            (HolderPhase::Empty { .. }, ModelOrder::Hold(epoch)) => HolderPhase::Running(epoch),
            (HolderPhase::Empty { .. } | HolderPhase::Stopping(_), ModelOrder::Release(released)) => {
                HolderPhase::Empty { released }
            }
            (HolderPhase::Empty { .. } | HolderPhase::Stopping(_), _) => {
                HolderPhase::Empty { released: None }
            }
            (HolderPhase::Running(epoch), ModelOrder::Hold(wanted)) if epoch == wanted => return,
            (HolderPhase::Running(_), ModelOrder::Wait) => return,
            (HolderPhase::Running(epoch), ModelOrder::Hold(_) | ModelOrder::Release(_)) => {
                HolderPhase::Stopping(epoch)
            }
        };
        holder.enter(next);
        self.ground.set_mounted(place, !matches!(next, HolderPhase::Empty { .. }));
    }

    /// The present report arrives, or the delayed one.
    pub(crate) fn report_holder(&mut self, place: usize, is_delayed: bool) {
        let holder = &mut self.holders[place];
        let sent = holder.delayed.take_if(|_| is_delayed).unwrap_or(holder.now);
        let (sequence, seen, status) = (sent.sequence, sent.seen, sent.status());
        let report =
            Box::new(HolderReport { boot: BootId(1), machine: Default::default(), sequence, seen, status });
        for member in Vec::from_iter(self.answering()) {
            self.feed(member, Input::Holder { node: node(place), report: report.clone() });
        }
    }

    pub(crate) fn delay_report(&mut self, place: usize) {
        self.budget.delays -= 1;
        self.holders[place].delayed = Some(self.holders[place].now);
    }

    /// The old node is judged failed. `hangs`: rightly; otherwise its holder goes on.
    pub(crate) fn fail_old_node(&mut self, hangs: bool) {
        self.budget.failures -= 1;
        self.holders[0].hangs = hangs;
        let leader = self.members[self.leader].engine.leads().unwrap();
        let (verdict, evidence) = (Verdict::Failed(Cause::Silent), Evidence::default());
        self.commit(Command::Lead { leader, step: Step::Judge { node: node(0), verdict, evidence } });
    }
}
