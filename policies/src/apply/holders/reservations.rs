//! Applies the results of reservation tasks: preemptions in a fence, and the drills of `hactl provider check`.

use crate::apply::events::{Events, about_instance};
use crate::apply::not_found;
use crate::event::{EventKind, EventSubject};
use crate::model::Rejected;
use crate::state::{ClusterState, InstanceRecord, Order, ReservationDrill};
use vocabulary::*;

impl ClusterState {
    /// Renews the keys of a state that may be an old copy: its volumes may be reserved with keys that it has forgotten. A running failover
    /// renews its instance's key itself.
    pub(in crate::apply) fn renew_reservation_keys(&mut self, index: LogIndex) {
        let mounting = self.instances.values().filter(|it| it.instance.has_held_volumes());
        let idle = mounting.filter(|it| self.plan_in_the_way(it).is_none());
        for name in Vec::from_iter(idle.map(|it| it.instance.name.clone())) {
            self.instances.get_mut(&name).into_iter().for_each(|it| it.renew_reservation_key(index));
        }
    }

    /// Ends the tasks that the holder process has finished.
    pub(in crate::apply) fn apply_reservation_reports(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        reports: &[ReservationReport],
    ) -> Result<(), Rejected> {
        if reports.is_empty() {
            return Ok(());
        }
        for task in self.reservation_tasks(self.node(node)?) {
            let report = reports.iter().find(|it| it.token == task.token && it.volume == task.volume);
            let Some(result) = report.map(|it| &it.result) else { continue };
            let seen = match result {
                ReservationResult::Proven(reading) => Confirmation::ReadBack(reading.clone()),
                ReservationResult::Unproven(reason) => Confirmation::Asked(reason.clone()),
                ReservationResult::Retrying(_) => continue,
            };
            match task.kind {
                ReservationTaskKind::Preempt => self.resolve(events, task.token, &Outcome::Done(seen))?,
                ReservationTaskKind::Drill => self.end_reservation_drill(events, &task.volume, result),
            }
        }
        Ok(())
    }

    fn end_reservation_drill(&mut self, events: &mut Events, volume: &Volume, result: &ReservationResult) {
        let owner = self.instances.values().find(|record| record.instance.volumes.contains(volume));
        let Some(name) = owner.map(|record| record.instance.name.clone()) else { return };
        let drill =
            self.instances.get_mut(&name).and_then(|it| it.reservations.drills.get_mut(&volume.volume));
        let Some(drill) = drill else { return };
        (drill.running, drill.result) = (None, Some((result.clone(), events.at)));
        let (passed, why) = (drill.has_passed(), result.text());

        let text = format!(
            "volume {} has {} its reservation drill: {why}",
            volume.volume,
            if passed { "passed" } else { "failed" }
        );
        let kind = EventKind::ReservationDrilled {
            instance: name.clone(),
            volume: volume.clone(),
            passed,
            why: why.to_owned(),
        };
        events.push(&[about_instance(&name), EventSubject::Provider(volume.provider.clone())], kind, text);
    }

    /// Orders a drill of each reserved volume at the provider. The leader also repeats its checks of the provider's objects.
    pub(in crate::apply) fn check_provider(
        &mut self,
        events: &mut Events,
        provider: &ProviderId,
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        self.providers.get(provider).ok_or_else(|| not_found("provider", provider))?;
        let about = EventSubject::Provider(provider.clone());
        let text = format!("{by} asked to check provider {provider}: {reason}");
        let kind = EventKind::ProviderCheckOrdered {
            by: by.clone(),
            provider: provider.clone(),
            reason: reason.to_owned(),
        };
        events.push(std::slice::from_ref(&about), kind, text);
        let mut drills = vec![];
        for record in self.instances.values() {
            for volume in record.instance.volumes.iter().filter(|it| it.provider == *provider) {
                let Some(location) = self.reserved_volume(volume).cloned() else { continue };
                let result = self.reservation_drill(record, volume).and_then(|it| it.result.clone());
                let (name, volume) = (record.instance.name.clone(), volume.volume.clone());
                let running = match self.drill_spare(record) {
                    Ok(spare) => Some((events.index, spare)),
                    Err(why) => {
                        let text = format!("volume {volume} is not drilled: {why}");
                        let kind = EventKind::ReservationDrillSkipped {
                            instance: name.clone(),
                            volume: volume.clone(),
                            why: why.to_owned(),
                        };
                        events.push(&[about_instance(&name), about.clone()], kind, text);
                        None
                    }
                };
                drills.push((name, volume, ReservationDrill { location, running, result }));
            }
        }
        for (name, volume, drill) in drills {
            if let Some(InstanceRecord { instance, reservations, .. }) = self.known_instance_mut(&name) {
                reservations.drills.retain(|known, _| instance.volumes.iter().any(|it| it.volume == *known));
                reservations.drills.insert(volume, drill);
            }
        }
        Ok(())
    }

    /// The spare that tries to write while the instance's node has the reservation.
    fn drill_spare(&self, record: &InstanceRecord) -> Result<NodeId, String> {
        let name = &record.instance.name;
        let holding = self.nodes.get(&record.node).and_then(|host| host.holding_of(record));
        if self.plan_of_instance(name).is_some()
            || holding.is_none_or(|it| it.reached < Some(Milestone::Mounted))
        {
            return Err(format!("{name} does not have it mounted; check again when it runs"));
        }
        let spare = self.warm_spare_for(record).map(|spare| spare.node.name.clone());
        spare.ok_or_else(|| format!("no running spare is ready for {name}; see `hactl coverage`"))
    }
}

impl InstanceRecord {
    /// Gives the instance a key that is newer than any that its volumes can be reserved with.
    pub(in crate::apply) fn renew_reservation_key(&mut self, index: LogIndex) {
        if self.instance.has_held_volumes() {
            self.reservations.key = index;
            // A running drill would take the new key for a stranger's.
            self.reservations.drills.values_mut().for_each(|drill| drill.running = None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, site};
    use crate::model::Command;

    #[test]
    fn a_restored_state_reserves_with_keys_above_those_that_it_has_forgotten() {
        let mut state = site(SITE).unwrap();
        state.applied = LogIndex(1_000_000);
        apply(&mut state, Command::MarkUnverified { reason: "restored".to_owned() }).unwrap();
        apply(&mut state, Command::Arm { reason: "verified".to_owned() }).unwrap();
        assert_eq!(state.instances.values().next().unwrap().reservations.key, state.applied);
    }
}
