//! Finds a device that has writes in flight and completes none. The probes would miss that, because they never wait for a write.

use super::age;
use crate::hold::now;
use crate::hold::storage::{self, DeviceCompletions};
use vocabulary::Millis;

/// Lower: a slow flush counts as an outage, and gives the service a free restart.
const STALL_MIN: Millis = Millis::secs(2);
/// Lower: the last read before a path hangs passes for one after it, and the node is not replaced.
const READ_AFTER_STALL_MIN: Millis = Millis(500);

/// True if the device has answered a read that began when its writes had stalled already. A path that hangs stops both at once.
pub(super) fn began_alone(stalled_since: Option<Millis>, answered_read_began: Option<Millis>) -> bool {
    stalled_since
        .zip(answered_read_began)
        .is_some_and(|(stall, read)| age(stall, read) >= READ_AFTER_STALL_MIN)
}

#[derive(Default)]
pub(super) struct WriteStall {
    /// Since when each sample has shown writes in flight, and this time of completed writes.
    unchanged: Option<(Millis, u64)>,
}

impl WriteStall {
    /// Returns since when the device's writes hang. Counters that cannot be read show no hang.
    pub(super) fn observe(&mut self, device: u64) -> Option<Millis> {
        let completions = storage::has_writes_in_flight(device).then(|| DeviceCompletions::read(device).ok());
        self.judge(completions.flatten().map(|it| it.disk.write_time), now())
    }

    /// `write_time` is `None` if no write is in flight.
    fn judge(&mut self, write_time: Option<u64>, now: Millis) -> Option<Millis> {
        let earlier = self.unchanged.take();
        let write_time = write_time?;

        let since = earlier.filter(|(_, before)| *before == write_time).map_or(now, |(since, _)| since);
        self.unchanged = Some((since, write_time));
        (age(since, now) >= STALL_MIN).then_some(since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one sample a second, from 1 s on.
    fn hangs_since(samples: &[Option<u64>]) -> Option<Millis> {
        let mut stall = WriteStall::default();
        let verdicts =
            Vec::from_iter(samples.iter().zip(1..).map(|(it, at)| stall.judge(*it, Millis::secs(at))));
        verdicts.last().copied().flatten()
    }

    #[test]
    fn writes_hang_only_while_some_are_in_flight_and_none_completes() {
        assert_eq!(hangs_since(&[Some(4), Some(5), Some(5), Some(5)]), Some(Millis::secs(2)));
        assert_eq!(hangs_since(&[Some(5), Some(5), Some(5), Some(6)]), None);
        assert_eq!(hangs_since(&[Some(5), Some(5), None, Some(5)]), None);
    }

    #[test]
    fn only_a_read_well_after_the_stall_shows_that_the_path_works() {
        let stall = Some(Millis::secs(10));
        let reads = [None, Some(9_000), Some(10_100), Some(11_000)];

        assert_eq!(reads.map(|it| began_alone(stall, it.map(Millis))), [false, false, false, true]);
        assert!(!began_alone(None, Some(Millis::secs(11))));
    }
}
