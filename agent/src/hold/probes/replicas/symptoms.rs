//! Tells from DRBD's counters whether a replica waits for its own disk or for its peer, and whether it has lost its disk.
//!
//! A symptom of its own disk can get a node powered off. So whatever the peer, the link or a suspension could explain is not one.

use crate::hold::probes::age;
use crate::node::drbd::status::{Device, DiskIo, Resource};
use vocabulary::{Millis, ReplicaDisk, ReplicaSymptom};

/// How long a symptom must last. Lower: each slow flush is an entry in the cluster's log, and a disk that `drbdadm adjust` attaches
/// anew moves the service. Higher: under `quick`, a hang is confirmed before it is known what it waits for.
const SYMPTOM_MIN: Millis = Millis::secs(3);

/// What one reading suggests. A replica that is only busy suggests the same, but with another `progress` each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    symptom: ReplicaSymptom,
    progress: u64,
}

impl Sample {
    fn of_hang(resource: &Resource, device: &Device, is_writing: bool) -> Option<Sample> {
        if resource.is_suspended {
            return None;
        }

        let (peer, DiskIo { pending, reads, writes }) = (device.peer_io(), device.disk_io);
        if let Some(peer) = peer.filter(|it| it.pending > 0) {
            return Some(Sample { symptom: ReplicaSymptom::PeerHangs, progress: peer.traffic });
        }

        // A resynchronization holds requests back from the disk until the peer has done its part.
        let is_resynchronizing = peer.is_some_and(|it| !it.is_established);
        if pending == 0 || is_resynchronizing {
            return None;
        }

        // A disk may go on answering reads, such as the holder's own, while its writes hang.
        let progress = if is_writing { writes } else { writes.wrapping_add(reads) };
        Some(Sample { symptom: ReplicaSymptom::DiskHangs, progress })
    }

    /// With `on-io-error pass_on`, DRBD keeps a disk that has failed, and calls it `Inconsistent`.
    fn of_failed_disk(resource: &Resource, device: &Device) -> Option<Sample> {
        let is_catching_up = device.peer_io().is_some_and(|it| !it.is_established);
        let has_failed = match device.disk {
            ReplicaDisk::Diskless => true,
            ReplicaDisk::Inconsistent => !is_catching_up,
            ReplicaDisk::Outdated | ReplicaDisk::Consistent | ReplicaDisk::UpToDate => false,
        };
        (resource.is_primary && has_failed)
            .then_some(Sample { symptom: ReplicaSymptom::DiskFailed, progress: 0 })
    }
}

/// Follows one replica from reading to reading.
#[derive(Default)]
pub(super) struct SymptomWatch {
    hang: Unchanged,
    failure: Unchanged,
}

impl SymptomWatch {
    /// `is_writing` is true while the DRBD device has writes in flight.
    pub(super) fn observe(
        &mut self,
        resource: &Resource,
        device: &Device,
        is_writing: bool,
        now: Millis,
    ) -> Option<ReplicaSymptom> {
        let hang = self.hang.observe(Sample::of_hang(resource, device, is_writing), now);
        let failure = self.failure.observe(Sample::of_failed_disk(resource, device), now);
        hang.or(failure)
    }
}

/// The newest sample, and since when all have been the same.
#[derive(Default)]
struct Unchanged(Option<(Sample, Millis)>);

impl Unchanged {
    fn observe(&mut self, sample: Option<Sample>, now: Millis) -> Option<ReplicaSymptom> {
        let earlier = self.0.take();
        let sample = sample?;

        let since = earlier.filter(|(before, _)| *before == sample).map_or(now, |(_, since)| since);
        self.0 = Some((sample, since));
        (age(since, now) >= SYMPTOM_MIN).then_some(sample.symptom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::drbd::status::{OUTPUT_OF_9_2, Status};
    use ReplicaSymptom::{DiskFailed, DiskHangs, PeerHangs};

    /// The symptom after four readings, a second apart. Each is the real output with these fields changed; `N` is the reading's number.
    fn symptom(changes: &str, is_writing: bool) -> Option<ReplicaSymptom> {
        symptoms(&[changes; 4], is_writing).pop().flatten()
    }

    fn symptoms(readings: &[&str], is_writing: bool) -> Vec<Option<ReplicaSymptom>> {
        let mut watch = SymptomWatch::default();
        let observe = |(changes, second): (&&str, u64)| {
            let status = changed_status(&changes.replace(":N", &format!(":{second}")));
            let (resource, device) = status.volume(&"orders".parse().unwrap()).unwrap();
            watch.observe(resource, device, is_writing, Millis::secs(second))
        };
        readings.iter().zip(1..).map(observe).collect()
    }

    fn changed_status(changes: &str) -> Status {
        let mut text = OUTPUT_OF_9_2.to_owned();
        for change in changes.split_whitespace() {
            let key = change.split_inclusive(':').next().unwrap();
            let old = text.split_whitespace().find(|it| it.starts_with(key)).unwrap();
            text = text.replacen(&format!(" {old}"), &format!(" {change}"), 1);
        }
        Status::parse(&text).unwrap()
    }

    #[test]
    fn a_disk_hangs_once_it_has_completed_nothing_for_some_seconds() {
        let (stuck, moved_on) = ("lower-pending:2", "lower-pending:2 written:9");
        assert_eq!(
            symptoms(&[stuck, stuck, stuck, stuck, moved_on], true),
            [None, None, None, Some(DiskHangs), None]
        );
        assert_eq!(symptoms(&[stuck, stuck, "", stuck, stuck], true), [None; 5]);
    }

    #[test]
    fn a_replica_that_is_idle_or_busy_has_no_symptom() {
        for changes in ["", "lower-pending:9 written:N", "lower-pending:9 al-writes:N", "pending:9 sent:N"] {
            assert_eq!(symptom(changes, true), None, "{changes}");
        }
    }

    #[test]
    fn reads_are_progress_only_while_no_write_waits() {
        assert_eq!(symptom("lower-pending:1 read:N", false), None);
        assert_eq!(symptom("lower-pending:1 read:N", true), Some(DiskHangs));
    }

    #[test]
    fn the_disk_is_not_blamed_for_what_the_peer_or_a_suspension_explains() {
        for (changes, expected) in [
            ("pending:3", Some(PeerHangs)),
            ("pending:3 lower-pending:2", Some(PeerHangs)),
            ("pending:3 lower-pending:2 sent:N", None),
            ("lower-pending:2 suspended:fencing", None),
            ("lower-pending:2 replication:SyncSource", None),
            ("lower-pending:2 replication:VerifyT", None),
        ] {
            assert_eq!(symptom(changes, true), expected, "{changes}");
        }
    }

    #[test]
    fn a_primary_has_lost_its_disk_unless_that_is_catching_up() {
        for (changes, expected) in [
            ("role:Primary disk:Diskless", Some(DiskFailed)),
            ("role:Primary disk:Diskless pending:3 sent:N", Some(DiskFailed)),
            ("role:Primary disk:Diskless pending:3", Some(PeerHangs)),
            ("role:Primary disk:Inconsistent", Some(DiskFailed)),
            ("role:Primary disk:Inconsistent replication:SyncTarget", None),
            ("role:Secondary disk:Diskless", None),
        ] {
            assert_eq!(symptom(changes, true), expected, "{changes}");
        }
    }
}
