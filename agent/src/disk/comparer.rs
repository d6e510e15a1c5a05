//! Has the kernel compare the halves of the mirror, once for each order.

use super::layout::SECTOR;
use super::mirror::Scrub;
use std::io;
use vocabulary::{Bytes, Comparison, LogIndex, VerifyOrder};

#[derive(Clone, Copy)]
enum Phase {
    /// The kernel counts differences only in a check, so one follows.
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
pub(super) struct Comparer(Option<(VerifyOrder, Phase)>);

impl Comparer {
    pub(super) fn comparison(&self) -> Option<(LogIndex, Comparison)> {
        let (order, phase) = self.0?;
        let comparison = match phase {
            Phase::Repairing { percent } => Comparison::Running { percent: percent / 2 },
            Phase::Checking { percent } if order.repair => Comparison::Running { percent: 50 + percent / 2 },
            Phase::Checking { percent } => Comparison::Running { percent },
            Phase::Done { differing } => Comparison::Done { differing },
        };
        Some((order.id, comparison))
    }

    /// The halves are no longer in sync, so an unfinished comparison starts again.
    pub(super) fn interrupt(&mut self) {
        self.0.take_if(|(_, phase)| !matches!(phase, Phase::Done { .. }));
    }

    /// Call it while the halves are in sync. `begin` takes the kernel's name of an action.
    pub(super) fn step(
        &mut self,
        order: Option<VerifyOrder>,
        scrub: Scrub,
        begin: impl FnOnce(&str) -> io::Result<()>,
    ) -> io::Result<()> {
        self.0.take_if(|(running, _)| Some(*running) != order);
        let Some(order) = order else { return Ok(()) };
        let phase = match (self.0.map(|(_, phase)| phase), scrub) {
            (Some(Phase::Done { .. }), _) | (None, Scrub::Running { .. }) => return Ok(()),
            (None, Scrub::Idle { .. }) if order.repair => {
                begin("repair").map(|()| Phase::Repairing { percent: 0 })?
            }
            (None | Some(Phase::Repairing { .. }), Scrub::Idle { .. }) => {
                begin("check").map(|()| Phase::Checking { percent: 0 })?
            }
            (Some(Phase::Repairing { .. }), Scrub::Running { percent }) => Phase::Repairing { percent },
            (Some(Phase::Checking { .. }), Scrub::Running { percent }) => Phase::Checking { percent },
            (Some(Phase::Checking { .. }), Scrub::Idle { mismatches }) => {
                Phase::Done { differing: Bytes(mismatches.saturating_mul(SECTOR)) }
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

    /// The action that it has begun, if any.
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
            Some((LogIndex(7), Comparison::Done { differing: Bytes(64 << 10) }))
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
