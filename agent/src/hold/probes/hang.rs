//! Decides whether a slow probe hangs. It does only if its thread waits in the kernel and the device completes nothing meanwhile.
//!
//! So a busy device is no hang, and neither is a thread that gets no processor time.

use super::age;
use super::worker::{RunningProbe, SLOW};
use crate::hold::now;
use holder::{DependencyReading, TICK};
use std::fs;
use std::path::Path;
use vocabulary::{Millis, Symptom};

/// How long two samples must lie apart to show that nothing completes.
const STALL_MIN: Millis = Millis(500);
/// A probe of this age whose progress cannot be read is reported as such. Lower: a slow disk causes warnings.
const UNEXPLAINED_MAX: Millis = Millis::secs(5);
/// Where a thread waits for a frozen file system. The name in `wchan` depends on the kernel's version and on what its compiler has inlined.
const FREEZE_FUNCTIONS: [&str; 4] =
    ["percpu_rwsem_wait", "percpu_down_read", "sb_start_write", "mnt_want_write"];

/// Counters of the work that a probe may be waiting behind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// Any change is progress.
    pub(super) work: u64,
    /// The device's reads, less the holder's own. The two are not counted at the same moment, so a rise by one shows nothing.
    pub(super) foreign_reads: i128,
}

impl Progress {
    fn is_beyond(self, earlier: Progress) -> bool {
        self.work != earlier.work || self.foreign_reads > earlier.foreign_reads + 1
    }
}

#[derive(Default)]
pub(super) struct HangWatch {
    /// When the probe began that was sampled last.
    sampled_probe: Option<Millis>,
    stall: Option<Stall>,
}

struct Stall {
    since: Millis,
    sampled_at: Millis,
    progress: Progress,
}

impl HangWatch {
    /// Returns since when the probe hangs. `progress` gets the thread's directory in `/proc`, and is called only for a slow probe.
    pub(super) fn observe(
        &mut self,
        probe: Option<&RunningProbe>,
        progress: impl FnOnce(&Path) -> Result<Progress, String>,
    ) -> Result<Option<Millis>, String> {
        let Some(probe) = probe.filter(|it| age(it.began, now()) >= SLOW) else { return Ok(None) };

        let sample = || if is_waiting(&probe.thread)? { progress(&probe.thread).map(Some) } else { Ok(None) };
        match sample() {
            Ok(sample) => Ok(self.judge(probe.began, sample, now())),
            Err(why) if age(probe.began, now()) >= UNEXPLAINED_MAX => Err(why),
            Err(_) => Ok(None),
        }
    }

    /// `sample` is `None` if the thread does not wait in the kernel.
    fn judge(&mut self, began: Millis, sample: Option<Progress>, now: Millis) -> Option<Millis> {
        let is_first_sample = self.sampled_probe.replace(began) != Some(began);
        if is_first_sample {
            self.stall = None;
        }

        let earlier = self.stall.take();
        let progress = sample?;

        let stall = earlier.filter(|it| !progress.is_beyond(it.progress)).unwrap_or_else(|| {
            // What the probe did before the last round is unknown: the whole process may have been stopped.
            let since = if is_first_sample { began.max(Millis(now.0.saturating_sub(TICK.0))) } else { now };
            Stall { since, sampled_at: now, progress }
        });
        let stall = self.stall.insert(stall);
        (age(stall.sampled_at, now) >= STALL_MIN).then_some(stall.since)
    }
}

/// The reading of a dependency, given its reading so far and the result of [`HangWatch::observe`]. `what` says what hangs.
pub(super) fn combine(
    so_far: Option<(Millis, DependencyReading)>,
    hang: Result<Option<Millis>, String>,
    what: &str,
) -> Option<(Millis, DependencyReading)> {
    let fault_since = match &so_far {
        Some((_, DependencyReading::Fails { since, .. } | DependencyReading::WritesHang { since, .. })) => {
            Some(*since)
        }
        Some((_, DependencyReading::Works | DependencyReading::Unknown(_))) | None => None,
    };

    let reading = match (hang, fault_since) {
        (Ok(None), _) | (Err(_), Some(_)) => return so_far,
        (Ok(Some(since)), _) => DependencyReading::Fails {
            since: fault_since.map_or(since, |it| it.min(since)),
            symptom: Symptom::Silence,
            why: what.to_owned(),
        },
        (Err(why), None) => DependencyReading::Unknown(format!("{what}, and may only be busy: {why}")),
    };
    Some((so_far.map_or_else(now, |(at, _)| at), reading))
}

/// Whether the thread is in state `D`, as it is while it waits for a disk, an NFS server or a thaw (proc_pid_stat(5)).
fn is_waiting(thread: &Path) -> Result<bool, String> {
    let file = thread.join("stat");
    let line = fs::read_to_string(&file).map_err(|error| format!("cannot read /proc: {error}; mount it"))?;
    Ok(line.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('D')))
}

/// False also if the kernel does not show where the thread waits.
pub(super) fn waits_for_thaw(thread: &Path) -> bool {
    fs::read_to_string(thread.join("wchan"))
        .is_ok_and(|it| FREEZE_FUNCTIONS.iter().any(|name| it.contains(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples a probe that began at 10 s once a second, from `first` on. Returns the second since which it hangs after each sample.
    fn verdicts<const N: usize>(first: u64, samples: [Option<(u64, i128)>; N]) -> [Option<u64>; N] {
        let (mut watch, mut second) = (HangWatch::default(), first - 1);
        samples.map(|sample| {
            second += 1;
            let progress = sample.map(|(work, foreign_reads)| Progress { work, foreign_reads });
            watch.judge(Millis::secs(10), progress, Millis::secs(second)).map(|since| since.0 / 1000)
        })
    }

    #[test]
    fn a_probe_hangs_from_when_the_device_last_completed_something() {
        assert_eq!(verdicts(11, [Some((5, 0)); 3]), [None, Some(10), Some(10)]);
        assert_eq!(verdicts(11, [5, 6, 7, 7].map(|it| Some((it, 0)))), [None, None, None, Some(13)]);
    }

    #[test]
    fn reads_are_progress_only_if_they_cannot_be_the_holders_own() {
        assert_eq!(verdicts(11, [0, 1, 0, 2].map(|it| Some((5, it)))), [None, Some(10), Some(10), None]);
    }

    #[test]
    fn time_in_which_the_thread_was_not_seen_waiting_does_not_count() {
        assert_eq!(
            verdicts(11, [Some((5, 0)), None, Some((5, 0)), Some((5, 0))]),
            [None, None, None, Some(13)]
        );
        assert_eq!(verdicts(70, [Some((5, 0)); 2]), [None, Some(69)]);
    }

    #[test]
    fn a_thread_that_runs_does_not_hang_however_old_its_probe() {
        let probe = RunningProbe { began: Millis(0), thread: "/proc/thread-self".into() };
        let progress = |_: &Path| panic!("only a waiting thread's device is looked at");
        assert_eq!(HangWatch::default().observe(Some(&probe), progress), Ok(None));
    }
}
