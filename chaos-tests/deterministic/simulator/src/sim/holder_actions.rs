//! How long a holder's actions take, and what the storage and the network answer to them.

use super::holder::{STEP, address_part, millis};
use super::world::WorldState;
use checkers::{HeldResource, Impairment};
use emulated_node::Surroundings;
use holder::{Action, ActionError, ActionResult, CONFIRMED_FOR, Outcome, VolumeReading};
use policies::{LogIndex, Millis, NodeId, Volume, VolumeId};

/// The longest time that a change of an address or a reading of the storage takes, in µs.
const QUICK_STEP_MAX: u64 = 60_000;

pub(super) struct NodeSurroundings<'a> {
    pub(super) world: &'a mut WorldState,
    pub(super) node: &'a NodeId,
    pub(super) confirmed_at: Option<Millis>,
}

impl Surroundings for NodeSurroundings<'_> {
    /// Whatever changes a part takes time, so that the checkers see each state of the machine.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other actions take no time")]
    fn duration(&mut self, action: &Action<Volume>) -> Millis {
        let longest = match action {
            Action::Connect { .. }
            | Action::CheckFileSystem { .. }
            | Action::Mount { .. }
            | Action::Unmount(_)
            | Action::Start(_)
            | Action::Stop(_)
            | Action::ProbeAddresses { .. } => STEP.1,
            Action::AddAddress(_)
            | Action::RemoveAddress(_)
            | Action::Reserve { .. }
            | Action::WatchVolume { .. }
            | Action::CheckService { .. } => QUICK_STEP_MAX,
            _ => return Millis(0),
        };
        millis(self.world.dice.between(STEP.0, longest))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the machine carries out the other actions")]
    fn intercept(&mut self, action: &Action<Volume>) -> Option<ActionResult<Volume>> {
        match action {
            Action::Connect { target, .. } => self.refusal(&target.volume),
            Action::Mount { mount, .. } => self.refusal(&mount.volume),
            Action::CheckFileSystem { mount, .. } => self.damage(&mount.volume),
            Action::ProbeAddresses { addresses, .. } => {
                let is_taken = addresses.iter().any(|it| self.is_taken(&address_part(it.address.address.ip)));
                is_taken.then(|| {
                    self.world
                        .checkers
                        .scene
                        .sometimes("a holder waits for an address on which the old node answers");
                    Err(ActionError::AddressTaken("another machine answers on the address".to_owned()))
                })
            }
            Action::Reserve { target, key, confirmed_after, .. }
            | Action::WatchVolume { target, key: Some(key), confirmed_after, .. } => {
                Some(Ok(self.reserve(&target.volume, *key, *confirmed_after)))
            }
            Action::WatchVolume { target, key: None, .. } => self.read_blocklist(&target.volume),
            _ => None,
        }
    }
}

impl NodeSurroundings<'_> {
    /// Fails if the storage keeps the node from the volume.
    fn refusal(&mut self, volume: &VolumeId) -> Option<ActionResult<Volume>> {
        let (array, now) = (&self.world.array, self.world.now);
        let lacks_session = array.manages(volume) && !array.has_session(volume, self.node);
        if !lacks_session && !array.ceph.refuses(self.node, volume) {
            return None;
        }

        self.world.checkers.scene.truth.impair(self.node, Impairment::CannotStart, now);
        Some(Err(ActionError::Node(format!("the storage refuses this node volume {volume}"))))
    }

    fn damage(&self, volume: &VolumeId) -> Option<ActionResult<Volume>> {
        self.world.holders.damaged.get(volume).filter(|until| self.world.now < **until)?;
        self.world.checkers.scene.sometimes("a volume fails its check");
        Some(Err(ActionError::Volume(format!("volume {volume} fails its check"))))
    }

    /// True if another machine answers a probe of the address.
    fn is_taken(&self, address: &HeldResource) -> bool {
        let world = &*self.world;
        let answers = |other: &NodeId| {
            let machine = &world.machines[other];
            other != self.node
                && machine.kernel_answers()
                && world.now >= machine.nic_cut_until
                && world.checkers.scene.truth.reaches(other, address)
        };
        world.holders.probe_addresses && world.nodes_with(address).iter().any(answers)
    }

    /// Takes or renews the reservation. A volume without one needs an order that was confirmed after `confirmed_after`.
    fn reserve(
        &mut self,
        volume: &VolumeId,
        key: LogIndex,
        confirmed_after: Option<Millis>,
    ) -> Outcome<Volume> {
        let now = millis(self.world.now);
        let is_confirmed = self
            .confirmed_at
            .zip(confirmed_after)
            .is_some_and(|(at, after)| at > after && now.0 - at.0 <= CONFIRMED_FOR.0);
        if !is_confirmed && !self.world.is_reserved(volume) {
            let weakness = "the volume has no reservation".to_owned();
            return Outcome::Volume(VolumeReading::Unreserved { weakness });
        }

        match self.world.reserve(self.node, volume, key) {
            Ok(true) => Outcome::Volume(VolumeReading::Reserved { weakness: None }),
            // The old node's writes are still in flight. The holder asks again until the command has returned.
            Ok(false) => Outcome::Pending,
            Err(newer) => Outcome::Volume(VolumeReading::Refused {
                why: format!("it is reserved with the newer key {newer}"),
                newer_key: Some(newer.to_string()),
            }),
        }
    }

    /// `None` if the volume is not on Ceph.
    fn read_blocklist(&self, volume: &VolumeId) -> Option<ActionResult<Volume>> {
        let ceph = &self.world.array.ceph;
        let reading = match ceph.refuses(self.node, volume) {
            true => VolumeReading::Blocklisted,
            false => VolumeReading::NotBlocklisted,
        };
        ceph.volumes.contains(volume).then_some(Ok(Outcome::Volume(reading)))
    }
}
