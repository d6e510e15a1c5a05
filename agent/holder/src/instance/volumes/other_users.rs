//! Lists the processes outside the service that use its file systems, and ends those that keep it from being released.

use crate::action::Action;
use crate::instance::{HeldInstance, Progress, act};
use crate::record::VolumeConnection;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::{TICK, has_lasted};
use vocabulary::{Millis, StopForce};

#[derive(Clone, Debug, Default)]
pub(in crate::instance) struct OtherUsers {
    /// The result of the last search since the order has asked for them.
    pub(in crate::instance) found: Option<Vec<String>>,
    searched_at: Option<Millis>,
    /// An unmount or a disconnection has failed since the users were last ended.
    pub(in crate::instance) are_in_the_way: bool,
}

impl OtherUsers {
    pub(in crate::instance) fn note_search(&mut self, found: Vec<String>, now: Millis) {
        (self.found, self.searched_at) = (Some(found), Some(now));
    }
}

impl<Target: Clone> HeldInstance<Target> {
    /// A search reads the open files of all processes, so it runs only while the order asks for it.
    pub(in crate::instance) fn keep_listing_users(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) {
        let is_search = |it: &Action<Target>| matches!(it, Action::FindUsers { .. });
        if !round.assignment().is_some_and(|it| it.lists_users) {
            (self.other_users.found, self.other_users.searched_at) = (None, None);
            return tasks.abandon(is_search);
        }

        let is_due = self.other_users.searched_at.is_none_or(|at| has_lasted(at, TICK, round.now));
        if is_due && !tasks.has(is_search) {
            self.other_users.searched_at = Some(round.now);
            let (volumes, units) = (self.mounted_volumes(), self.record.units.clone());
            tasks.start(round.now, Action::FindUsers { volumes, units });
        }
    }

    /// Called once the units have stopped. The first unmount is tried without this, because a process may be about to end by itself.
    pub(in crate::instance) fn end_users_in_the_way(&self, round: &InstanceRound<'_>) -> Progress<Target> {
        let may_end = round.force() >= StopForce::OtherUsers;
        if may_end && self.other_users.are_in_the_way {
            return act(Action::EndUsers(self.mounted_volumes()));
        }
        Ok(())
    }

    fn mounted_volumes(&self) -> Vec<VolumeConnection> {
        let file_systems = self.record.volumes.iter().filter(|it| !it.path().is_link());
        file_systems.filter_map(|it| it.connection.clone()).collect()
    }
}
