//! An instance *resumes* on its own node when that node is released from quarantine before the instance has left it.
//!
//! That is a failover in place, like a restore in place without a backup. So it rests on no earlier proof: the node is fenced again, and
//! gets its volumes, ports and power back only once it was seen off and no older command can take effect (R5). No other node has had the
//! instance meanwhile, so its data stays where it is, and its copies need not be current.

use crate::model::Waiting;
use crate::state::{ClusterState, Evacuation, InstanceRecord};
use vocabulary::{Epoch, LevelRule, ProviderCapability};

impl InstanceRecord {
    /// True from the release of its node until the node has it back.
    pub fn is_to_resume(&self) -> bool {
        self.evacuate.as_ref().is_some_and(Evacuation::is_release)
    }

    /// The epoch of its next placement; `None` if there is none left.
    pub(crate) fn next_epoch(&self) -> Option<Epoch> {
        // A mirrored disk is labelled with its epoch. In any other, the guard would refuse the disk or overwrite it with the copy.
        if self.is_to_resume() && self.copy.is_some() {
            return Some(self.epoch);
        }
        self.epoch.0.checked_add(1).map(Epoch)
    }
}

impl InstanceRecord {
    /// What the other instances of a released node wait for while this one cannot resume.
    pub(crate) fn delays_release(&self) -> Waiting {
        let name = &self.instance.name;
        Waiting::Retrying {
            step: format!("release {}", self.node),
            last: format!("it does not get {name} back yet; see `hactl explain {name}`"),
        }
    }
}

impl ClusterState {
    /// Why the instance's node cannot be released with it, with the next step.
    pub(crate) fn resumption_obstacle(&self, record: &InstanceRecord) -> Option<&'static str> {
        if !self.level.has(LevelRule::ReleaseWithInstance) {
            return Some("move or delete that instance first");
        }
        if record.copy.as_ref().is_some_and(|it| it.is_unrestored) {
            return Some(
                "only a failover restores its mirror copy, so release or add another node, and start it there",
            );
        }

        let boot = record.instance.boot_on(&self.nodes.get(&record.node)?.node)?;
        let is_deployed = self.providers.get(&boot.provider)?.kind.has(ProviderCapability::Deploys);
        is_deployed.then_some("a cloud deploys no node that is fenced, so free or add a spare first")
    }
}
