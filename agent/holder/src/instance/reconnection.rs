//! Connects a mounted volume again whose device goes on failing, as after the kernel has removed it.
//!
//! That touches neither the units nor the mount. Only a new connection that is of use leads to a remount. A volume that hangs is left alone,
//! because its service continues when the storage does.

use super::gate::Acquisition;
use super::{HeldInstance, Progress, Purpose, act};
use crate::action::{Action, ActionResult, Outcome};
use crate::record::{HoldStage, TakenVolume};
use crate::round::InstanceRound;
use crate::time::{after, has_lasted};
use std::collections::BTreeSet;
use vocabulary::{FaultLimits, Millis, MountPath};

/// The pause between tries. Lower: more failed logins in the logs. Higher: the service returns later than its storage.
const RECONNECT_EVERY: Millis = Millis::secs(5);

/// One try for each volume that fails.
#[derive(Clone, Debug, Default)]
pub(super) struct Reconnection {
    due: Millis,
    located: BTreeSet<MountPath>,
    tried: BTreeSet<MountPath>,
}

impl<Target: Clone> HeldInstance<Target> {
    pub(super) fn reconnect(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        if round.now < self.reconnection.due || self.limits(round).is_none() {
            return Ok(());
        }

        let is_untried = |it: &&TakenVolume<Target>| !self.reconnection.tried.contains(it.path());
        let mut untried =
            self.record.volumes.iter().filter(|it| it.wanted.mount.lv.is_none()).filter(is_untried);
        let is_due = |it: &&TakenVolume<Target>| {
            self.needs_connection(it, round.now)
                && self.may_acquire(round, Acquisition::Mount(&it.wanted)).is_ok()
        };
        let Some(taken) = untried.find(is_due) else {
            let has_tried = !self.reconnection.tried.is_empty();
            let due = if has_tried { after(round.now, RECONNECT_EVERY) } else { Millis(0) };
            self.reconnection = Reconnection { due, ..Reconnection::default() };
            return Ok(());
        };

        let (wanted, target) = (taken.wanted.clone(), taken.target.clone());
        self.purpose = Purpose::Reconnection;
        if self.reconnection.located.contains(&wanted.mount.path) {
            act(Action::Connect { path: wanted.mount.path, target })
        } else {
            act(Action::LocateVolume { wanted, recorded: Some(target), was_connected: true })
        }
    }

    /// The leader gets the time to move the instance first, because a release would have to wait for a login that is under way.
    fn needs_connection(&self, taken: &TakenVolume<Target>, now: Millis) -> bool {
        let FaultLimits { error, silence } = self.record.fault_limits;
        let since = self.dependencies.has_errors_since(&taken.wanted.mount.volume);
        since.is_some_and(|since| has_lasted(since, after(error, silence), now))
    }

    /// Takes the result of an action of [`Self::reconnect`]. Returns a line for the journal.
    pub(super) fn note_reconnection(
        &mut self,
        path: &MountPath,
        result: ActionResult<Target>,
    ) -> Option<String> {
        let is_holding = self.record.stage == HoldStage::Holding;
        let taken = self.record.volume_at(path)?;
        let volume = taken.wanted.mount.volume.clone();

        match result {
            Ok(Outcome::VolumeLocated(target)) => {
                taken.target = target;
                self.reconnection.located.insert(path.clone());
                None
            }
            // The record keeps the old connection, which identifies the mount until that is gone.
            Ok(Outcome::Connected(connection)) => {
                // A share has no device that could change. If its server answers and the mount still fails, the mount is stale.
                let is_of_use = !connection.source.is_block || taken.connection.as_ref() != Some(&connection);
                if is_of_use && is_holding {
                    let why = format!(
                        "volume {volume} has failed, and is mounted again from {}",
                        connection.source.what
                    );
                    self.record.lifecycle.begin_remount(why);
                }
                self.reconnection.tried.insert(path.clone());
                None
            }
            Ok(_) => None,
            Err(error) => {
                self.reconnection.tried.insert(path.clone());
                Some(format!("cannot connect volume {volume} again: {error}"))
            }
        }
    }
}
