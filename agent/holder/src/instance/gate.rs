//! The one gate before every mount and every address: in a take-over, a change, an addition or a repair.
//!
//! It is asked in each round in which a part is missing, so a new order also stops an attempt that is under way. It never takes away what
//! is in place.

use super::{Halt, HeldInstance, Progress, Purpose};
use crate::error::{HoldError, Loss};
use crate::link::RESPONSE_MAX;
use crate::record::HoldStage;
use crate::round::InstanceRound;
use crate::time::has_lasted;
use vocabulary::{Cidr, Service, ServiceMount, VolumeId};

/// What the holder is about to acquire.
#[derive(Clone, Copy)]
pub(super) enum Acquisition<'a> {
    /// Stands for each step from the login to the mount or link.
    Mount(&'a ServiceMount),
    /// Stands for the probe too.
    Address(Cidr),
}

impl Acquisition<'_> {
    /// What a service that has had the part has lost.
    pub(super) fn loss(self) -> Loss {
        match self {
            Acquisition::Mount(ServiceMount { mount, .. }) => {
                Loss::Mount { volume: mount.volume.clone(), path: mount.path.clone() }
            }
            Acquisition::Address(cidr) => Loss::Address(cidr),
        }
    }
}

fn linked_volumes(service: &Service) -> impl Iterator<Item = &VolumeId> {
    service.mounts.iter().filter(|it| it.mount.path.is_link()).map(|it| &it.mount.volume)
}

impl<Target: Clone> HeldInstance<Target> {
    pub(super) fn may_acquire(
        &self,
        round: &InstanceRound<'_>,
        part: Acquisition<'_>,
    ) -> Result<(), HoldError> {
        self.expect_unused_elsewhere(part)?;
        if self.is_repairing() {
            self.may_repair(round, part.loss())?;
        }
        self.may_take(round)
    }

    /// Takes over what the newest order says of other nodes. That holds until another order differs, however long no leader is heard.
    pub(super) fn follow_use_elsewhere(&mut self, round: &InstanceRound<'_>) {
        let Some(used) = round.used_elsewhere() else { return };

        if *used != self.record.used_elsewhere {
            self.record.used_elsewhere = used.clone();
            self.retry_at_once();
        }
    }

    fn expect_unused_elsewhere(&self, part: Acquisition<'_>) -> Result<(), HoldError> {
        match part {
            Acquisition::Mount(ServiceMount { mount, .. }) => {
                // A logical volume may lie on any of the linked volumes.
                if mount.lv.is_some() {
                    self.expect_links_unused_elsewhere(&self.record.service)?;
                }
                self.expect_volume_unused_elsewhere(&mount.volume)
            }
            Acquisition::Address(Cidr { ip, .. }) => match self.record.used_elsewhere.addresses.get(&ip) {
                Some(node) => Err(HoldError::AddressUsedElsewhere { ip, node: node.clone() }),
                None => Ok(()),
            },
        }
    }

    /// The units open a linked volume themselves, so to start one of them is to acquire that volume.
    pub(super) fn expect_links_unused_elsewhere(&self, service: &Service) -> Result<(), HoldError> {
        linked_volumes(service).try_for_each(|volume| self.expect_volume_unused_elsewhere(volume))
    }

    fn expect_volume_unused_elsewhere(&self, volume: &VolumeId) -> Result<(), HoldError> {
        match self.record.used_elsewhere.volumes.get(volume) {
            Some(node) => Err(HoldError::VolumeUsedElsewhere { volume: volume.clone(), node: node.clone() }),
            None => Ok(()),
        }
    }

    /// Gives a leader the time to answer before a lost mount is repaired, because the order of a holder that has rested or restarted may be
    /// old. Without an answer, the repair goes on. An address needs no such wait: its probe asks the network.
    pub(super) fn await_current_order(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        let since = *self.lacks_mount_since.get_or_insert(round.now);
        let has_waited = has_lasted(since, RESPONSE_MAX, round.now);

        if round.is_confirmed() || has_waited { Ok(()) } else { Err(Halt::Wait) }
    }

    pub(super) fn is_ordered(&self, round: &InstanceRound<'_>) -> bool {
        round.assignment().is_some_and(|it| self.record.is_of(it)) && round.is_confirmed()
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.record.stage == HoldStage::Holding && self.purpose != Purpose::Addition
    }

    /// Checks that the holder may set up anything at all. Only a repair needs no order.
    pub(super) fn may_take(&self, round: &InstanceRound<'_>) -> Result<(), HoldError> {
        match round.forbidden {
            Some(reason) => Err(HoldError::Forbidden(reason.to_owned())),
            None if self.is_repairing() || self.is_ordered(round) => Ok(()),
            None => Err(HoldError::AwaitsOrder),
        }
    }

    pub(super) fn may_repair(&self, round: &InstanceRound<'_>, lost: Loss) -> Result<(), HoldError> {
        match (round.forbidden, self.record.supervision) {
            (Some(forbidden), _) => Err(HoldError::RepairForbidden { lost, forbidden: forbidden.to_owned() }),
            (None, None) => Err(HoldError::InMaintenance(lost)),
            (None, Some(_)) => Ok(()),
        }
    }
}
