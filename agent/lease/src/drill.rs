//! The drill of a watchdog: the feeder stops feeding, and keeps noting on disk for how long the machine has run since. After the boot, the last
//! note says when the reset came.

use crate::messages::FeederTask;
use serde::{Deserialize, Serialize};
use vocabulary::{
    BootId, Millis, RESET_TOLERANCE, WatchdogDevice, WatchdogDrillOutcome, WatchdogDrillReport,
};

/// What the drill will have shown if the machine is reset now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRecord {
    boot: BootId,
    report: WatchdogDrillReport,
}

#[derive(Clone, Debug)]
pub struct Drills {
    boot: BootId,
    last: Option<DrillRecord>,
    /// When the watchdog was last fed, while a drill runs.
    fed_at: Option<Millis>,
}

impl Drills {
    /// `saved` is the record on disk.
    pub fn new(boot: BootId, mut saved: Option<DrillRecord>) -> Drills {
        if let Some(DrillRecord { report, .. }) = saved.as_mut().filter(|it| it.boot == boot)
            && matches!(report.outcome, WatchdogDrillOutcome::Reset { .. })
        {
            report.outcome = WatchdogDrillOutcome::Interrupted;
        }
        Drills { boot, last: saved, fed_at: None }
    }

    /// True while the watchdog must not be fed.
    pub fn is_running(&self) -> bool {
        self.fed_at.is_some()
    }

    /// To be on disk after each change.
    pub fn record(&self) -> Option<&DrillRecord> {
        self.last.as_ref()
    }

    /// The last drill that has ended.
    pub fn report(&self) -> Option<&WatchdogDrillReport> {
        if self.is_running() { None } else { self.last.as_ref().map(|it| &it.report) }
    }

    /// True if the task asks for a drill that has not begun, and the node holds nothing.
    pub fn is_due(&self, task: &FeederTask) -> bool {
        let last = self.last.as_ref().map(|it| it.report.token);
        task.order.drill.is_some() && task.order.drill != last && task.needed_since.is_none()
    }

    /// Begins the task's drill. The watchdog has been fed at `fed_at`, for the last time.
    pub fn begin(&mut self, task: &FeederTask, device: &WatchdogDevice, fed_at: Millis) {
        let Some(token) = task.order.drill else { return };

        let outcome = WatchdogDrillOutcome::Reset { after: Millis(0) };
        let report = WatchdogDrillReport { token, device: device.clone(), outcome };
        self.last = Some(DrillRecord { boot: self.boot, report });
        self.fed_at = Some(fed_at);
    }

    /// Notes that the machine still runs, and ends the drill if the reset is overdue.
    pub fn note_time(&mut self, now: Millis) {
        let (Some(fed_at), Some(DrillRecord { report, .. })) = (self.fed_at, &mut self.last) else { return };

        let after = Millis(now.0.saturating_sub(fed_at.0));
        if after.0 > report.device.timeout.0.saturating_add(RESET_TOLERANCE.0) {
            self.end(WatchdogDrillOutcome::Survived);
        } else {
            report.outcome = WatchdogDrillOutcome::Reset { after };
        }
    }

    /// Ends a running drill, so that a later reboot does not pass for the watchdog's reset.
    pub fn interrupt(&mut self) {
        self.end(WatchdogDrillOutcome::Interrupted);
    }

    fn end(&mut self, outcome: WatchdogDrillOutcome) {
        if let (Some(_), Some(record)) = (self.fed_at.take(), &mut self.last) {
            record.report.outcome = outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::{LogIndex, WatchdogOrder};

    fn task() -> FeederTask {
        FeederTask {
            order: WatchdogOrder { drill: Some(LogIndex(7)), ..Default::default() },
            needed_since: None,
        }
    }

    /// The feeder of `boot` finds what was saved `after` ms into a drill of boot 1.
    fn found(after: u64, boot: u64) -> Drills {
        let device =
            WatchdogDevice { path: "/dev/watchdog0".into(), driver: "a".into(), timeout: Millis::secs(5) };
        let mut drills = Drills::new(BootId(1), None);
        drills.begin(&task(), &device, Millis(100));
        drills.note_time(Millis(100 + after));

        Drills::new(BootId(boot), drills.record().cloned())
    }

    #[test]
    fn only_a_reset_at_the_timeout_passes() {
        let result = |after, boot| found(after, boot).report().unwrap().reset_time();

        assert_eq!(result(4_800, 2), Ok(Millis(4_800)));
        assert!(result(2_000, 2).unwrap_err().contains("stopped 2s after"));
        assert!(result(6_100, 2).unwrap_err().contains("did not reset"));
        assert!(result(4_800, 1).unwrap_err().contains("was ended"));
    }

    #[test]
    fn a_drill_runs_once_and_never_under_a_service() {
        let fresh = Drills::new(BootId(1), None);

        assert!(fresh.is_due(&task()));
        assert!(!fresh.is_due(&FeederTask { needed_since: Some(Millis(1)), ..task() }));
        assert!(!found(4_800, 2).is_due(&task()));
    }
}
