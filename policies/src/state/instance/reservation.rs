//! An instance's SCSI persistent reservations: their key, and the drills that show whether the array enforces them.

use crate::state::{ClusterState, InstanceRecord, NodeRecord, pairs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::*;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Reservations {
    /// The key with which the instance's node reserves: the log entry that last placed the instance or changed its volumes.
    pub key: LogIndex,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drills: BTreeMap<VolumeId, ReservationDrill>,
}

impl Reservations {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Reservations::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReservationDrill {
    /// The drill says nothing about a volume that is now elsewhere.
    pub location: SharedVolume,
    /// The token and the spare of a drill that has not ended. The last result stays in force meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running: Option<(LogIndex, NodeId)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<(ReservationResult, Wall)>,
}

impl ReservationDrill {
    pub fn has_passed(&self) -> bool {
        matches!(self.result, Some((ReservationResult::Proven(_), _)))
    }
}

impl ClusterState {
    /// The volume's location, if its node holds a reservation on it.
    pub fn reserved_volume(&self, volume: &Volume) -> Option<&SharedVolume> {
        self.providers.get(&volume.provider)?.kind.reserved_volume(&volume.volume)
    }

    /// The drill of a reserved volume at its present location.
    pub fn reservation_drill<'a>(
        &self,
        record: &'a InstanceRecord,
        volume: &Volume,
    ) -> Option<&'a ReservationDrill> {
        let location = self.reserved_volume(volume)?;
        record.reservations.drills.get(&volume.volume).filter(|drill| drill.location == *location)
    }

    /// The instance's volumes for which preempting the reservation is a proof.
    pub(crate) fn preemptable(&self, record: &InstanceRecord) -> Vec<Volume> {
        let has_passed =
            |it: &&Volume| self.reservation_drill(record, it).is_some_and(ReservationDrill::has_passed);
        record.instance.volumes.iter().filter(has_passed).cloned().collect()
    }

    /// A running spare whose holder process has reported that it can reach the instance's volumes. Prefers one that is not cordoned.
    pub(crate) fn warm_spare_for(&self, record: &InstanceRecord) -> Option<&NodeRecord> {
        // `apply` calls this too, and older members know no pairs.
        let host = self.nodes.get(&record.node).filter(|_| self.level.has(LevelRule::Pairs));
        let is_ready = |spare: &&NodeRecord| {
            let holder = spare.holder.as_ref().filter(|holder| !holder.is_silent);
            let prepared = holder.and_then(|holder| holder.status.prepared.get(&record.instance.name));
            spare.verdict == crate::model::Verdict::Healthy
                && spare.maintenance.is_none()
                && host.is_none_or(|host| pairs::misfit(host, spare).is_none())
                && prepared.is_some_and(|it| it.lacks.is_empty())
        };
        self.possible_spares()
            .filter(|it| it.is_spare_for(record))
            .filter(is_ready)
            .min_by_key(|spare| spare.cordoned)
    }
}
