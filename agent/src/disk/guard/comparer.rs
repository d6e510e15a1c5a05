//! Makes the kernel compare the halves of the mirror, once for each `VerifyOrder` from the leader.

use crate::disk::device::layout::SECTOR;
use crate::disk::device::mirror::Scrub;
use std::io;
use vocabulary::{Bytes, DiskComparison, LogIndex, VerifyOrder};

#[derive(Clone, Copy)]
enum ComparisonPhase {
    /// The kernel is repairing differences. It counts them only during a check, so a check follows the repair.
    Repairing {
        percent: u8,
    },
    Checking {
        percent: u8,
    },
    Done {
        differing: Bytes,
    },
}

#[derive(Default)]
pub(crate) struct Comparer(Option<(VerifyOrder, ComparisonPhase)>);

impl Comparer {
    pub(crate) fn comparison(&self) -> Option<(LogIndex, DiskComparison)> {
        let (order, phase) = self.0?;
        let comparison = match phase {
            ComparisonPhase::Repairing { percent } => DiskComparison::Running { percent: percent / 2 },
            ComparisonPhase::Checking { percent } if order.repair => {
                DiskComparison::Running { percent: 50 + percent / 2 }
            }
            ComparisonPhase::Checking { percent } => DiskComparison::Running { percent },
            ComparisonPhase::Done { differing } => DiskComparison::Done { differing },
        };
        Some((order.id, comparison))
    }

    /// Makes an unfinished comparison start over. Call it when the halves are no longer in sync.
    pub(crate) fn interrupt(&mut self) {
        self.0.take_if(|(_, phase)| !matches!(phase, ComparisonPhase::Done { .. }));
    }

    /// Advances the comparison. Call it while the halves are in sync. `begin` starts the kernel action with the given name.
    pub(crate) fn step(
        &mut self,
        order: Option<VerifyOrder>,
        scrub: Scrub,
        begin: impl FnOnce(&str) -> io::Result<()>,
    ) -> io::Result<()> {
        self.0.take_if(|(running, _)| Some(*running) != order);
        let Some(order) = order else { return Ok(()) };
        let phase = match (self.0.map(|(_, phase)| phase), scrub) {
            (Some(ComparisonPhase::Done { .. }), _) | (None, Scrub::Running { .. }) => return Ok(()),
            (None, Scrub::Idle { .. }) if order.repair => {
                begin("repair").map(|()| ComparisonPhase::Repairing { percent: 0 })?
            }
            (None | Some(ComparisonPhase::Repairing { .. }), Scrub::Idle { .. }) => {
                begin("check").map(|()| ComparisonPhase::Checking { percent: 0 })?
            }
            (Some(ComparisonPhase::Repairing { .. }), Scrub::Running { percent }) => {
                ComparisonPhase::Repairing { percent }
            }
            (Some(ComparisonPhase::Checking { .. }), Scrub::Running { percent }) => {
                ComparisonPhase::Checking { percent }
            }
            (Some(ComparisonPhase::Checking { .. }), Scrub::Idle { mismatches }) => {
                ComparisonPhase::Done { differing: Bytes(mismatches.saturating_mul(SECTOR)) }
            }
        };
        self.0 = Some((order, phase));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Scrub = Scrub::Idle { mismatches: 128 };

    fn step(comparer: &mut Comparer, id: u64, repair: bool, scrub: Scrub) -> String {
        let (order, mut begun) = (VerifyOrder { id: LogIndex(id), repair }, String::new());
        let begin = |action: &str| {
            begun.push_str(action);
            Ok(())
        };
        comparer.step(Some(order), scrub, begin).unwrap();
        begun
    }

    #[test]
    fn a_repair_is_followed_by_a_check_whose_count_is_the_result() {
        let mut comparer = Comparer::default();
        let scrubs = [IDLE, Scrub::Running { percent: 9 }, IDLE, IDLE, IDLE];
        assert_eq!(scrubs.map(|scrub| step(&mut comparer, 7, true, scrub)), ["repair", "", "check", "", ""]);
        assert_eq!(
            comparer.comparison(),
            Some((LogIndex(7), DiskComparison::Done { differing: Bytes(64 << 10) }))
        );
    }

    #[test]
    fn neither_an_interrupted_check_nor_that_of_another_order_gives_a_result() {
        let mut comparer = Comparer::default();
        step(&mut comparer, 7, false, IDLE);
        comparer.interrupt();
        assert_eq!(step(&mut comparer, 7, false, IDLE), "check");
        assert_eq!(step(&mut comparer, 8, false, Scrub::Running { percent: 9 }), "");
        assert_eq!(comparer.comparison(), None);
        assert_eq!(step(&mut comparer, 8, false, IDLE), "check");
    }
}
