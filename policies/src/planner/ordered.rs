//! Errands: operators' commands, backups, and what the cluster does to a node outside failovers.
//!
//! Why it exists: an order is done once, by the leadership that recorded it. What it never does: make a failover wait.

use super::{Desk, Wishes};
use crate::command::{Owner, Step};
use crate::plan::Intent;
use crate::policy::Policy;
use crate::state::{InstanceRecord, NodeRecord, NodeState};
use crate::steps::contradicts;
use crate::steps::errand::{MAKE_VOLUME, Row};
use crate::waiting::{Subject, Waiting};
use vocabulary::{Action, Bearing, Doubt, Effect, Millis, Outcome, Refusal};

/// The pause before a volume that could not be made is asked for again. Lower: more entries in the log. Higher: later protection.
const MAKE_AGAIN: Millis = Millis(15_000);

impl Desk<'_> {
    pub(super) fn make_disk_volume(&self, record: &InstanceRecord, wishes: &mut Wishes) {
        let home = self.state.nodes.get(&record.node).filter(|_| record.lacks_disk_volume());
        let Some(home) = home.filter(|home| !home.is_ordered()) else { return };
        match home.ordered().rfind(|intent| matches!(intent.action, Action::MakeVolume { .. })) {
            Some(last) => self.again_after(MAKE_AGAIN, home, last, &MAKE_VOLUME, wishes),
            None => self.run(&MAKE_VOLUME, home, wishes),
        }
    }

    /// Begins the row's errand, if the table has one for this node.
    pub(super) fn run(&self, row: &Row, record: &NodeRecord, wishes: &mut Wishes) {
        if let Ok(due) = (row.due)(self.state, record, self.wall) {
            self.operate(Owner::Node(record.node.name.clone()), &due.action, wishes);
        }
    }

    pub(super) fn errands(&self, record: &NodeRecord, wishes: &mut Wishes) {
        if let Some(older) = self.before_offer(record) {
            wishes.wait(Subject::Node(record.node.name.clone()), older);
        } else if record.is_ordered() {
            let policy = self.state.policy_of_node(&record.node.name).map(|(_, it)| &it.policy);
            self.ordered(record.ordered(), &Subject::Node(record.node.name.clone()), policy, wishes);
        }
    }

    /// R5: a late copy of what fenced the node would switch it off again.
    fn before_offer(&self, record: &NodeRecord) -> Option<Waiting> {
        let on = &record.offered_to().and(record.open())?.intent.action;
        let undoes = |intent: &Intent| contradicts(on, &intent.action, false);
        self.undrained(|_, intent| undoes(intent)).or_else(|| self.undrained_errand(record, undoes))
    }

    /// What is to be kept of an instance's volumes: all of them at once, for what is kept of one should not be much older than
    /// what is kept of the next.
    pub(super) fn back_up(&self, record: &InstanceRecord, wishes: &mut Wishes) {
        let Some(backup) = record.backing_up() else { return };
        let policy = self.state.policies.get(&record.policy).map(|it| &it.policy);
        let instance = &record.instance.name;
        for action in backup.left() {
            self.operate(Owner::Backup(instance.clone()), action, wishes);
        }
        self.ordered(backup.intents.iter(), &Subject::Instance(instance.clone()), policy, wishes);
    }

    /// What was ordered outside of failovers is done by the leadership that recorded it, once; of another one's nobody knows
    /// whether it was done, and it is not repeated.
    fn ordered<'i>(
        &self,
        intents: impl Iterator<Item = &'i Intent>,
        subject: &Subject,
        policy: Option<&Policy>,
        wishes: &mut Wishes,
    ) {
        for intent in intents.filter(|intent| intent.end.is_none()) {
            let (token, action) = (intent.token, intent.action.clone());
            if self.memory.in_flight.contains_key(&token) || intent.leader == self.leader {
                let steps = vec![action.to_string()];
                wishes.wait(subject.clone(), Waiting::InFlight { steps });
                let limit = Row::of(&action).zip(policy).map(|(row, policy)| (row.limit)(policy));
                if let Some(limit) = limit.filter(|_| !self.memory.in_flight.contains_key(&token)) {
                    self.send(Effect { token, plan: None, action }, limit, wishes);
                }
            } else {
                let outcome = Outcome::Unknown(Doubt::LeadershipEnded);
                wishes.lead(self.leader, Step::Resolve { token, outcome });
            }
        }
    }

    /// A command that may not stop a member is refused, not kept: it would strike when nobody expects it any more.
    fn send(&self, effect: Effect, limit: Millis, wishes: &mut Wishes) {
        let node = effect.action.node();
        let serves =
            |it: &NodeRecord| it.node.member.is_some() || matches!(it.state, NodeState::Active { .. });
        let serves = self.state.nodes.get(node).is_some_and(serves);
        if serves
            && effect.action.bearing() == Bearing::Takes
            && let Err(why) = self.may_stop(node)
        {
            wishes.note_heirs(&why);
            return wishes.refused.push((effect.token, Refusal::MemberNeeded(why.to_string())));
        }
        wishes.effects.push((effect, limit));
    }
}
