//! SCSI disks with persistent reservations, and what a spare does with them (`vocabulary::message::reservation`).

use super::world::WorldState;
use checkers::HeldResource;
use policies::{
    LogIndex, NodeId, ReservationReport, ReservationResult, ReservationTask, ReservationTaskKind, VolumeId,
};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Lun {
    /// False: the array accepts every reservation command, and every write too.
    is_enforced: bool,
    reservation: Option<(NodeId, LogIndex)>,
    /// How long a write waits for the disk, in µs.
    write_time: u64,
    /// Preempted nodes whose accepted writes still land, and until when. PREEMPT AND ABORT returns after that.
    in_flight: BTreeMap<NodeId, u64>,
}

impl Lun {
    pub(super) fn new(is_enforced: bool, write_time: u64) -> Lun {
        Lun { is_enforced, write_time, ..Lun::default() }
    }

    fn accepts_writes_of(&self, node: &NodeId) -> bool {
        !self.is_enforced || self.reservation.as_ref().is_none_or(|(holder, _)| holder == node)
    }
}

impl WorldState {
    fn lun(&mut self, volume: &VolumeId) -> &mut Lun {
        #[expect(clippy::expect_used, reason = "every reserved volume is made at the beginning")]
        self.array.luns.get_mut(volume).expect("a disk of this world")
    }

    pub(super) fn update_lun_sessions(&mut self) {
        let now = self.now;
        for volume in Vec::from_iter(self.array.luns.keys().cloned()) {
            let mut writers = self.nodes_with(&HeldResource::Mount(volume.clone()));
            let lun = self.lun(&volume);
            lun.in_flight.retain(|node, until| now < *until && writers.contains(node));
            writers.retain(|node| lun.accepts_writes_of(node) || lun.in_flight.contains_key(node));
            self.set_writers(&volume, &writers);
        }
    }

    pub(super) fn is_reserved(&self, volume: &VolumeId) -> bool {
        self.array.luns.get(volume).is_some_and(|lun| lun.reservation.is_some())
    }

    /// Takes the reservation. Returns whether the command has returned, or fails with the newer key that the reservation has.
    pub(super) fn reserve(
        &mut self,
        node: &NodeId,
        volume: &VolumeId,
        key: LogIndex,
    ) -> Result<bool, LogIndex> {
        let (now, lun) = (self.now, self.lun(volume));
        if let Some((_, newer)) = lun.reservation.as_ref().filter(|(_, theirs)| *theirs > key) {
            return Err(*newer);
        }
        let (old, write_time) = (lun.reservation.replace((node.clone(), key)), lun.write_time);
        if let Some((old, _)) = old.filter(|(old, _)| old != node && self.array.has_session(volume, old)) {
            self.checkers.scene.sometimes("a node is preempted with writes in flight");
            self.lun(volume).in_flight.insert(old, now + write_time);
            self.after(write_time, WorldState::update_lun_sessions);
        }
        self.update_lun_sessions();
        Ok(self.lun(volume).in_flight.is_empty())
    }

    /// The array forgets the reservation. It does not while that is all that keeps a former holder away: no product survives that.
    pub(super) fn forget_reservation(&mut self, volume: &VolumeId) {
        let wanting = self.holders.nodes.values().filter(|holder| holder.may_use(volume)).count();
        if wanting == 1 && self.checkers.scene.state.running().next().is_none() {
            self.array.luns.get_mut(volume).into_iter().for_each(|lun| lun.reservation = None);
            self.update_lun_sessions();
        }
    }

    /// Keeps the results of the tasks that are still ordered, and works on the others.
    pub(super) fn do_reservation_tasks(
        &mut self,
        node: &NodeId,
        tasks: &[ReservationTask],
        known: &[ReservationReport],
    ) -> Vec<ReservationReport> {
        let report = |task: &ReservationTask| {
            let known = known.iter().find(|it| it.token == task.token && it.volume == task.volume);
            let result =
                known.map(|it| it.result.clone()).or_else(|| self.do_reservation_task(node, task))?;
            Some(ReservationReport { token: task.token, volume: task.volume.clone(), result })
        };
        tasks.iter().filter_map(report).collect()
    }

    /// `None` while the array has not answered.
    fn do_reservation_task(&mut self, node: &NodeId, task: &ReservationTask) -> Option<ReservationResult> {
        let lun = self.lun(&task.volume.volume);
        let unproven = |why: &str| Some(ReservationResult::Unproven(why.to_owned()));
        match (task.kind, lun.reservation.as_ref().map(|(_, key)| *key)) {
            (ReservationTaskKind::Preempt, None) => {
                self.checkers.scene.sometimes("a reservation is missing at the fence");
                unproven("there is no reservation")
            }
            (ReservationTaskKind::Preempt, Some(_)) => {
                match self.reserve(node, &task.volume.volume, task.token) {
                    Ok(has_returned) => has_returned.then(|| ReservationResult::Proven("ours".to_owned())),
                    Err(newer) => unproven(&format!("it is reserved with the newer key {newer}")),
                }
            }
            (ReservationTaskKind::Drill, key) if key != Some(task.owner_key) => {
                unproven("its node does not have the reservation")
            }
            (ReservationTaskKind::Drill, _) if lun.accepts_writes_of(node) => {
                self.checkers.scene.sometimes("a drill finds that the array ignores reservations");
                unproven("the array accepted the write")
            }
            (ReservationTaskKind::Drill, _) => Some(ReservationResult::Proven("refused".to_owned())),
        }
    }
}
