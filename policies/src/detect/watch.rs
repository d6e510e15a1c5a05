//! The watch table: one packed record per node, updated by heartbeats, with deadlines on a lazy timer wheel.
//!
//! Heartbeats arrive at hundreds of thousands per second and rarely change anything. Only silence, a down report, a reboot, a new epoch
//! and a stalled disk are events. A heartbeat updates the record and touches no timer. When a node's old deadline passes, the wheel
//! reschedules it if a heartbeat has arrived since. With a million nodes this costs 35 ns per heartbeat; a heap costs 900.
//!
//! The table reads no clock, does not allocate for a heartbeat, and makes no verdicts. The heartbeat receiver has already checked keys and
//! sequence numbers.
//!
//! Boots. A node picks a new boot id at each start, and boot ids cannot be ordered by age. So a different boot id is accepted only after the
//! current boot has fallen silent or sent a down report, and a displaced id is not accepted again (the last [`BOOTS_REMEMBERED`] are
//! stored). A replayed heartbeat or a cloned disk therefore cannot make a node flap between two boots.
//!
//! Paths. A node's network paths are learned from the heartbeats of its current boot, so a path that was never used does not count as
//! missing. Paths are counted in rounds of `suspect_after`, at the first heartbeat after a round ends. A cut path is therefore reported
//! after one or two rounds.

mod mass_silence;

use crate::policy::GAP_MIN;
use vocabulary::{BootId, DownReport, Epoch, FewPaths, HEARTBEAT_PATHS_MAX, Heartbeat, Millis, Mono};

/// Number of displaced boot ids stored per node. Fewer: a replay from an older boot is accepted once the node is silent. More: each id adds
/// 8 bytes to every record.
pub const BOOTS_REMEMBERED: usize = 4;

/// Length of a wheel step, in ms. Silence is noticed at most this much late, plus the lateness of [`Watch::tick`].
pub const STEP_MS: u64 = 10;

/// Steps of the wheel: 5.12 s, more than the longest usual deadline. Later deadlines are checked once per revolution.
const STEPS: u16 = 512;

/// A node's index in the table: a small, dense number that the caller assigns and reuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchSlot(pub u32);

/// The thresholds at which a change is reported for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchLimits {
    /// The node counts as silent after this long without a heartbeat. The value is stored in 32 bits, so it is capped at 49 days.
    pub suspect_after: Millis,
    /// Its disk is stale if the last acknowledged write is older than this. `Millis(u64::MAX)`: never.
    pub write_stale_after: Millis,
    /// Number of network paths on which heartbeats must arrive; at most [`HEARTBEAT_PATHS_MAX`]. A node with fewer paths needs all of them.
    /// With 0 or 1, any path will do.
    pub paths_min: u8,
}

/// A node's last heartbeat and its arrival time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedHeartbeat {
    /// When the heartbeat receiver read the heartbeat.
    pub at: Mono,
    pub heartbeat: Heartbeat,
}

/// A change of a node's state. A heartbeat yields only the most important change; the others follow with later heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchChange {
    /// A heartbeat arrived: the first ever, or the first after silence, a reboot, a new epoch or a down report. This resets the disk and
    /// path state: a stale disk is reported again with the next heartbeat, and a missing path is reported again after the next round.
    Alive {
        boot: BootId,
        /// The epoch that the node reports; 0 on a spare.
        epoch: Epoch,
    },
    /// The node has been silent for `suspect_after`, or for longer if most nodes are silent too.
    Silent {
        /// The time of its last heartbeat.
        since: Mono,
    },
    /// The node sent no heartbeat within `suspect_after` of its enrollment. This is no sign of failure: the agent may never have run.
    NeverSeen {
        /// When it was enrolled.
        since: Mono,
    },
    /// The node sent a down report.
    DownReport(DownReport),
    /// Its last acknowledged disk write is older than `write_stale_after`.
    WriteStale {
        /// The age reported in the heartbeat.
        age: Millis,
    },
    /// The node's disk writes are acknowledged again, or are no longer watched.
    WriteFresh,
    /// Its heartbeats arrive on too few paths.
    PathsFew(FewPaths),
    /// Its heartbeats arrive on enough paths again.
    PathsEnough,
}

/// The states of a record, in their usual order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchPhase {
    /// No node here.
    Vacant,
    /// Enrolled, no heartbeat yet; its deadline is running.
    Awaited,
    /// Enrolled, but no heartbeat arrived by the deadline, which has been reported.
    Missed,
    /// Sends heartbeats; its deadline is running.
    Alive,
    /// Sent a down report; its deadline is running.
    Leaving,
    /// The node is silent, and the silence has been reported.
    Silent,
}

impl WatchPhase {
    /// True if a passed deadline must be reported.
    fn is_timed(self) -> bool {
        match self {
            WatchPhase::Awaited | WatchPhase::Alive | WatchPhase::Leaving => true,
            WatchPhase::Vacant | WatchPhase::Missed | WatchPhase::Silent => false,
        }
    }

    /// True if at least one heartbeat has come.
    fn has_heartbeat(self) -> bool {
        match self {
            WatchPhase::Alive | WatchPhase::Leaving | WatchPhase::Silent => true,
            WatchPhase::Vacant | WatchPhase::Awaited | WatchPhase::Missed => false,
        }
    }
}

/// Marks the end of a chain of the wheel.
const NONE: u32 = u32::MAX;
/// The step of a record that is not on the wheel.
const UNSCHEDULED: u16 = u16::MAX;
/// Marks a record that has no write age.
const NO_AGE: u32 = u32::MAX;

#[derive(Clone, Copy)]
struct WatchRecord {
    /// The time of the last heartbeat, or of the enrollment if there was none.
    at: Mono,
    boot: BootId,
    epoch: Epoch,
    /// Displaced boot ids, newest first. Unused entries hold the node's first boot id, which is harmless: that id is either displaced or
    /// current.
    displaced: [BootId; BOOTS_REMEMBERED],
    write_age_ms: u32,
    suspect_after_ms: u32,
    write_stale_after_ms: u32,
    /// Neighbours in the chain of wheel step `step`.
    next: u32,
    prev: u32,
    step: u16,
    phase: WatchPhase,
    down_report: Option<DownReport>,
    write_stale: bool,
    paths_min: u8,
    /// Bit masks of the paths used in this boot and in this round.
    paths_known: u8,
    paths_in_round: u8,
    paths_few: bool,
    /// When the current round of path counting began.
    round: Mono,
}

const VACANT: WatchRecord = WatchRecord {
    at: Mono(0),
    boot: BootId(0),
    epoch: Epoch(0),
    displaced: [BootId(0); BOOTS_REMEMBERED],
    write_age_ms: NO_AGE,
    suspect_after_ms: 0,
    write_stale_after_ms: 0,
    next: NONE,
    prev: NONE,
    step: UNSCHEDULED,
    phase: WatchPhase::Vacant,
    down_report: None,
    write_stale: false,
    paths_min: 0,
    paths_known: 0,
    paths_in_round: 0,
    paths_few: false,
    round: Mono(0),
};

impl WatchRecord {
    fn deadline(&self) -> Mono {
        self.at + Millis(u64::from(self.suspect_after_ms))
    }

    fn admits(&self, boot: BootId) -> bool {
        match self.phase {
            WatchPhase::Vacant => false,
            WatchPhase::Awaited | WatchPhase::Missed => true,
            WatchPhase::Alive => boot == self.boot,
            WatchPhase::Leaving | WatchPhase::Silent => boot == self.boot || !self.displaced.contains(&boot),
        }
    }

    /// Stores an admitted heartbeat and returns the change, if any.
    fn take(&mut self, now: Mono, beat: &Heartbeat) -> Option<WatchChange> {
        let before = *self;
        let same_boot = before.phase.has_heartbeat() && before.boot == beat.boot;
        if !before.phase.has_heartbeat() {
            self.displaced = [beat.boot; BOOTS_REMEMBERED];
        } else if !same_boot {
            self.displaced.rotate_right(1);
            if let Some(newest) = self.displaced.first_mut() {
                *newest = before.boot;
            }
        }
        self.at = now;
        self.boot = beat.boot;
        self.epoch = beat.epoch;
        self.write_age_ms = beat.write_age.map_or(NO_AGE, |age| to_u32(age).min(NO_AGE - 1));
        self.down_report = beat.down_report;
        if let Some(report) = beat.down_report {
            self.phase = WatchPhase::Leaving;
            let repeated =
                same_boot && before.phase == WatchPhase::Leaving && before.down_report == Some(report);
            return (!repeated).then_some(WatchChange::DownReport(report));
        }
        self.phase = WatchPhase::Alive;
        if !same_boot || before.phase != WatchPhase::Alive || before.epoch != beat.epoch {
            self.write_stale = false;
            if !same_boot {
                self.paths_known = 0;
            }
            (self.paths_in_round, self.paths_few, self.round) = (0, false, now);
            return Some(WatchChange::Alive { boot: beat.boot, epoch: beat.epoch });
        }
        self.judge_write(beat.write_age).or_else(|| self.judge_paths(now))
    }

    /// Evaluates the paths if a round is over, and begins the next.
    fn judge_paths(&mut self, now: Mono) -> Option<WatchChange> {
        if now.since(self.round) < Millis(u64::from(self.suspect_after_ms)) {
            return None;
        }
        let wanted = self.paths_known.count_ones().min(u32::from(self.paths_min));
        let received = std::mem::take(&mut self.paths_in_round).count_ones();
        self.round = now;
        let few = received < wanted;
        let has_changed = few != std::mem::replace(&mut self.paths_few, few);
        let change = if few {
            WatchChange::PathsFew(FewPaths { heard: received, wanted })
        } else {
            WatchChange::PathsEnough
        };
        has_changed.then_some(change)
    }

    /// Evaluates the age of the last disk write. A missing age is not stale: the operator has removed the write probe on purpose.
    fn judge_write(&mut self, age: Option<Millis>) -> Option<WatchChange> {
        let limit = Millis(u64::from(self.write_stale_after_ms));
        match (age.filter(|age| *age > limit), self.write_stale) {
            (Some(age), false) => {
                self.write_stale = true;
                Some(WatchChange::WriteStale { age })
            }
            (None, true) => {
                self.write_stale = false;
                Some(WatchChange::WriteFresh)
            }
            (Some(_), true) | (None, false) => None,
        }
    }

    /// Called when a timed record's deadline has passed.
    fn expire(&mut self) -> Option<WatchChange> {
        match self.phase {
            WatchPhase::Awaited => {
                self.phase = WatchPhase::Missed;
                Some(WatchChange::NeverSeen { since: self.at })
            }
            WatchPhase::Alive | WatchPhase::Leaving => {
                self.phase = WatchPhase::Silent;
                Some(WatchChange::Silent { since: self.at })
            }
            WatchPhase::Vacant | WatchPhase::Missed | WatchPhase::Silent => None,
        }
    }
}

fn to_u32(length: Millis) -> u32 {
    u32::try_from(length.0).unwrap_or(u32::MAX)
}

/// The table. Memory: one record for each slot up to the largest ever enrolled.
pub struct Watch {
    records: Vec<WatchRecord>,
    /// First record of each step's chain; `STEPS` long.
    heads: Vec<u32>,
    /// The last step that was processed, counted from time 0.
    last_step: u64,
}

impl Watch {
    /// An empty table whose time begins at `now`.
    pub fn new(now: Mono) -> Self {
        Watch { records: Vec::new(), heads: vec![NONE; usize::from(STEPS)], last_step: now.0 / STEP_MS }
    }

    /// Watches a node. A node that is already enrolled keeps its state and gets the new limits.
    pub fn enroll(&mut self, slot: WatchSlot, limits: WatchLimits, now: Mono) {
        let place = slot.0 as usize;
        if place >= self.records.len() {
            self.records.resize(place + 1, VACANT);
        }
        self.unschedule(slot.0);
        let Some(record) = self.records.get_mut(place) else { return };
        if record.phase == WatchPhase::Vacant {
            *record = WatchRecord { at: now, phase: WatchPhase::Awaited, ..VACANT };
        }
        record.suspect_after_ms = to_u32(limits.suspect_after);
        record.write_stale_after_ms = to_u32(limits.write_stale_after);
        record.paths_min = limits.paths_min;
        if record.phase.is_timed() {
            // Schedule the first check early, at a scattered step. Otherwise nodes enrolled together would always be checked together
            // (one tick of 5 ms at a million nodes).
            let early = scatter(slot.0) % u64::from(record.suspect_after_ms).max(1);
            let first_check = (now + Millis(early)).min(record.deadline());
            self.schedule(slot.0, first_check);
        }
    }

    /// Stops watching a node and clears its record. Does nothing if the slot is not enrolled.
    pub fn forget(&mut self, slot: WatchSlot) {
        self.unschedule(slot.0);
        if let Some(record) = self.records.get_mut(slot.0 as usize) {
            *record = VACANT;
        }
    }

    /// True if a heartbeat with this boot id would be accepted: the node is enrolled, and the id is the current one or may displace it. The
    /// heartbeat receiver checks this before it moves its replay window.
    pub fn admits(&self, slot: WatchSlot, boot: BootId) -> bool {
        self.records.get(slot.0 as usize).is_some_and(|record| record.admits(boot))
    }

    /// The time since the last heartbeat, if it exceeds [`GAP_MIN`] but has not been reported as silence. The flight recorder calls
    /// this before the heartbeat is passed to [`Watch::beat`].
    pub fn gap(&self, slot: WatchSlot, now: Mono) -> Option<Millis> {
        let record = self.records.get(slot.0 as usize)?;
        let lasting = now.since(record.at);
        (lasting > GAP_MIN && record.phase == WatchPhase::Alive).then_some(lasting)
    }

    /// Records a heartbeat, unless [`Watch::admits`] rejects it.
    pub fn beat(&mut self, slot: WatchSlot, now: Mono, beat: &Heartbeat) -> Option<WatchChange> {
        let record = self.records.get_mut(slot.0 as usize).filter(|record| record.admits(beat.boot))?;
        let change = record.take(now, beat);
        if record.step == UNSCHEDULED {
            let deadline = record.deadline();
            self.schedule(slot.0, deadline);
        }
        change
    }

    /// Records that the last heartbeat arrived on this path. Call it for every path, including the first. An invalid path number is
    /// ignored.
    pub fn record_path(&mut self, slot: WatchSlot, path: u8) {
        let Some(record) = self.records.get_mut(slot.0 as usize) else { return };
        if path < HEARTBEAT_PATHS_MAX {
            record.paths_known |= 1 << path;
            record.paths_in_round |= 1 << path;
        }
    }

    /// Appends the changes for passed deadlines, in slot order. Call it after recording the heartbeats that have already arrived;
    /// otherwise a stall of the caller looks like silence of the nodes.
    pub fn tick(&mut self, now: Mono, out: &mut Vec<(WatchSlot, WatchChange)>) {
        let current_step = now.0 / STEP_MS;
        if current_step <= self.last_step {
            return;
        }

        let mut overdue = self.take_overdue(current_step);
        overdue.sort_unstable();
        let common_deadline =
            mass_silence::common_deadline(&self.records, &overdue).filter(|it| step_of(*it) > current_step);

        for slot in overdue {
            let Some(record) = self.records.get_mut(slot as usize) else { continue };
            let waits_for_others = record.phase == WatchPhase::Alive
                && common_deadline.is_some_and(|it| it <= record.deadline() + mass_silence::WAIT_MAX);

            if waits_for_others {
                self.schedule(slot, now);
            } else if let Some(change) = record.expire() {
                out.push((WatchSlot(slot), change));
            }
        }
    }

    /// Turns the wheel, and takes off it the slots whose deadline has passed.
    fn take_overdue(&mut self, current_step: u64) -> Vec<u32> {
        let mut overdue = vec![];
        let first = (self.last_step + 1).max((current_step + 1).saturating_sub(u64::from(STEPS)));
        self.last_step = current_step;
        for step in first..=current_step {
            let mut slot = match self.heads.get_mut(usize::from(chain_of(step))) {
                Some(head) => std::mem::replace(head, NONE),
                None => NONE,
            };
            while let Some(record) = self.records.get_mut(slot as usize) {
                let next = std::mem::replace(&mut record.next, NONE);
                record.prev = NONE;
                record.step = UNSCHEDULED;
                let deadline = record.deadline();
                if step_of(deadline) > current_step {
                    self.schedule(slot, deadline);
                } else {
                    overdue.push(slot);
                }
                slot = next;
            }
        }
        overdue
    }

    /// The node's last heartbeat; `None` if it is not enrolled or has sent none.
    pub fn last(&self, slot: WatchSlot) -> Option<ReceivedHeartbeat> {
        let record = self.records.get(slot.0 as usize).filter(|record| record.phase.has_heartbeat())?;
        let write_age = (record.write_age_ms != NO_AGE).then(|| Millis(u64::from(record.write_age_ms)));
        let heartbeat =
            Heartbeat { boot: record.boot, epoch: record.epoch, write_age, down_report: record.down_report };
        Some(ReceivedHeartbeat { at: record.at, heartbeat })
    }

    /// Links an unscheduled record into the first wheel step at which `due` has passed. If that step is more than one revolution away, the
    /// revolution's last step is used.
    fn schedule(&mut self, slot: u32, due: Mono) {
        let step = chain_of(step_of(due).clamp(self.last_step + 1, self.last_step + u64::from(STEPS) - 1));
        let Some(head) = self.heads.get_mut(usize::from(step)) else { return };
        let next = std::mem::replace(head, slot);
        if let Some(record) = self.records.get_mut(slot as usize) {
            record.next = next;
            record.prev = NONE;
            record.step = step;
        }
        if let Some(neighbour) = self.records.get_mut(next as usize) {
            neighbour.prev = slot;
        }
    }

    /// Takes a record out of its chain, if it is in one.
    fn unschedule(&mut self, slot: u32) {
        let Some(record) = self.records.get_mut(slot as usize) else { return };
        let step = std::mem::replace(&mut record.step, UNSCHEDULED);
        if step == UNSCHEDULED {
            return;
        }
        let next = std::mem::replace(&mut record.next, NONE);
        let prev = std::mem::replace(&mut record.prev, NONE);
        if let Some(after) = self.records.get_mut(next as usize) {
            after.prev = prev;
        }
        if let Some(before) = self.records.get_mut(prev as usize) {
            before.next = next;
        } else if let Some(head) = self.heads.get_mut(usize::from(step)) {
            *head = next;
        }
    }
}

/// The first wheel step that begins at or after `due`.
fn step_of(due: Mono) -> u64 {
    due.0.div_ceil(STEP_MS)
}

/// The index of the chain that holds a step's records.
#[expect(clippy::cast_possible_truncation, reason = "the rest is smaller than STEPS, a u16")]
fn chain_of(step: u64) -> u16 {
    (step % u64::from(STEPS)) as u16
}

/// A number that differs widely between neighbouring slots (the finalizer of splitmix64).
fn scatter(slot: u32) -> u64 {
    let mut x = u64::from(slot).wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests;
