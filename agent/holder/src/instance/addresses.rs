//! Probes and adds an instance's addresses, and removes them.

use super::gate::Acquisition;
use super::{Halt, HeldInstance, Progress, Purpose, act};
use crate::action::Action;
use crate::error::HoldError;
use crate::inspection::{HeldReading, Inspection};
use crate::record::{PlacedAddress, TakenAddress};
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use vocabulary::{Address, AddressReport, AddressRole};

fn is_probe<Target>(action: &Action<Target>) -> bool {
    matches!(action, Action::ProbeAddresses { .. })
}

impl<Target: Clone> HeldInstance<Target> {
    /// The additions are taken apart from the other addresses, so that neither waits for the other.
    fn is_of_purpose(&self, address: &Address) -> bool {
        self.record.additions.addresses.contains(&address.address.ip) == (self.purpose == Purpose::Addition)
    }

    fn unprobed(&self) -> impl Iterator<Item = &TakenAddress> {
        self.record.addresses.iter().filter(|it| !it.is_probed && self.is_of_purpose(&it.wanted))
    }

    /// Finds the interfaces of new addresses, and starts probing whether another machine has them.
    pub(super) fn start_probe(
        &self,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) -> Progress<Target> {
        let record = &self.record;
        let is_located = |wanted: &Address| record.addresses.iter().any(|it| it.wanted == *wanted);
        if let Some(address) =
            record.service.addresses.iter().find(|it| self.is_of_purpose(it) && !is_located(it))
        {
            return act(Action::LocateAddress {
                address: address.clone(),
                mounts: record.service.mounts.clone(),
            });
        }

        let unprobed = Vec::from_iter(self.unprobed().map(|it| it.placed.clone()));
        if !unprobed.is_empty() && !tasks.has(is_probe) {
            for placed in &unprobed {
                self.may_acquire(round, Acquisition::Address(placed.address.address))?;
            }
            tasks.start(round.now, self.probe_of(unprobed));
        }
        Ok(())
    }

    fn probe_of(&self, addresses: Vec<PlacedAddress>) -> Action<Target> {
        Action::ProbeAddresses { addresses, ignored: self.record.former_macs.clone() }
    }

    /// Keeps the volumes untouched while another machine may answer on an address, because that machine may still have the volumes too. It
    /// answers the first probe, so the first attempt runs the rest of the probe beside the file system check.
    pub(super) fn await_first_probe(&self, tasks: &Tasks<Target>) -> Progress<Target> {
        let has_gone_unanswered = tasks.find(is_probe).is_some_and(|it| it.has_progressed);
        if has_gone_unanswered && self.failure.is_none() { Ok(()) } else { self.await_probe() }
    }

    pub(super) fn await_probe(&self) -> Progress<Target> {
        if self.unprobed().next().is_none() { Ok(()) } else { Err(Halt::Wait) }
    }

    /// The next attempt at a take-over probes again, because it may come much later.
    pub(super) fn forget_probe(&mut self, tasks: &mut Tasks<Target>) {
        tasks.abandon(is_probe);
        if !self.record.has_run() {
            self.record.addresses.iter_mut().for_each(|it| it.is_probed = false);
        }
    }

    /// Adds the probed addresses that are missing or incomplete. A missing one is probed again, unless this attempt has done that.
    pub(super) fn add_addresses(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) -> Progress<Target> {
        let observes_only = self.is_repairing() && self.limits(round).is_none();

        for taken in &self.record.addresses {
            if !taken.is_probed || !self.is_of_purpose(&taken.wanted) {
                continue;
            }

            let cidr = taken.wanted.address;
            let reading = round.inspection.address(cidr.ip)?;
            if reading.is_some_and(|it| it.is_complete || observes_only) {
                continue;
            }

            let permission = match self.attempt.added.contains(&cidr.ip) {
                true => Err(HoldError::AddressNotSeen(cidr)),
                false => self.may_acquire(round, Acquisition::Address(cidr)),
            };
            if let Err(error) = permission {
                let is_of_this_address = error.is_use_elsewhere() || error == HoldError::AddressNotSeen(cidr);
                if !is_of_this_address || !self.defers_address_errors() {
                    return Err(error.into());
                }
                self.attempt.address_error.get_or_insert(error);
                continue;
            }

            if reading.is_some() || self.attempt.probed.contains(&cidr.ip) {
                return act(Action::AddAddress(taken.placed.clone()));
            }
            if !tasks.has(is_probe) {
                tasks.start(round.now, self.probe_of(vec![taken.placed.clone()]));
            }
            return Err(Halt::Wait);
        }
        Ok(())
    }

    /// True if each of the addresses has passed an earlier probe.
    pub(super) fn is_repeated_probe(&self, addresses: &[PlacedAddress]) -> bool {
        self.record.addresses.iter().filter(|it| addresses.contains(&it.placed)).all(|it| it.is_probed)
    }

    /// True if the trouble with one address must not keep a running service from its others.
    pub(super) fn defers_address_errors(&self) -> bool {
        self.record.has_run() && self.purpose == Purpose::Upkeep
    }

    pub(super) fn drop_surplus_addresses(&self) -> Progress<Target> {
        match self.record.addresses.iter().rfind(|it| !self.is_wanted(it)) {
            Some(surplus) => act(Action::RemoveAddress(surplus.placed.clone())),
            None => Ok(()),
        }
    }

    fn is_wanted(&self, taken: &TakenAddress) -> bool {
        self.record.service.addresses.contains(&taken.wanted)
    }

    /// What the network shows of the addresses. A take-over has added them first, so that this costs it no log entry.
    pub(crate) fn address_reports(&mut self, round: &InstanceRound<'_>) -> Vec<AddressReport> {
        let (mut earlier, mut reports) = (std::mem::take(&mut self.witnesses), Vec::new());
        if !self.record.has_run() {
            return reports;
        }

        for address in self.record.service.addresses.iter().map(|it| it.address.ip) {
            let Some(&HeldReading { sample, mac, claimed_by }) = round.probed.held.get(&address) else {
                continue;
            };

            let mut witness = earlier.remove(&address).unwrap_or_default();
            reports.push(AddressReport {
                instance: self.record.service.instance.clone(),
                epoch: self.record.epoch,
                address,
                surroundings: witness.observe(&sample, round.now),
                role: AddressRole::Holder { mac, claimed_by },
            });
            self.witnesses.insert(address, witness);
        }
        reports
    }

    /// The addresses to announce to the neighbours: those that the node has, and is to keep.
    pub(crate) fn announced(&self, inspection: &Inspection) -> Vec<PlacedAddress> {
        let is_in_place = |taken: &&TakenAddress| match inspection.address(taken.wanted.address.ip) {
            Ok(reading) => reading.is_some(),
            Err(_) => self.is_repairing(),
        };
        let kept = self.record.addresses.iter().filter(|it| it.is_probed && self.is_wanted(it));
        kept.filter(is_in_place).map(|it| it.placed.clone()).collect()
    }
}
