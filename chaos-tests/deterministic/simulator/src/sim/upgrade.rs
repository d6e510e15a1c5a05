//! A rolling upgrade: members that announce level 1 are restarted one by one, beginning in the middle of a failover.
//!
//! They run today's code throughout. `chaos-tests/system/released` does the same with the released programs.

use super::fault::Fault;
use super::script::{END, Script};
use super::world::{ExitCause, WorldState};
use operator::Dice;
use policies::{Level, MemberId};

pub(super) struct Upgrade {
    /// Members up to this id are still old.
    old: u64,
    /// The earliest time for the next restart, in µs.
    next: u64,
    dice: Dice,
}

impl Upgrade {
    /// A fifth of all seeds begins with old members.
    pub(super) fn of(script: &Script) -> Upgrade {
        let mut dice = Dice::of(script.seed, "upgrade");
        Upgrade {
            old: if dice.chance(200) && !script.mode.is_small() { script.members } else { 0 },
            next: 0,
            dice,
        }
    }

    pub(super) fn supports(&self, member: MemberId) -> Level {
        if member.0 <= self.old { Level::FIRST } else { Level::NEWEST }
    }

    pub(super) fn go_on(&mut self, inner: &mut WorldState) {
        let is_time = (self.next..END * 1000).contains(&inner.now);
        if self.old > 0 && is_time && inner.checkers.scene.state.running().next().is_some() {
            let down = self.dice.between(20, 500);
            inner.happen(&Fault::Die { member: MemberId(self.old), death: ExitCause::Killed, down });
            self.old -= 1;
            self.next = inner.now + (down + self.dice.between(100, 1_500)) * 1000;
        }
    }
}
