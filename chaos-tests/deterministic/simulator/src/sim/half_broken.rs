//! The mode `half-broken`: the leader keeps running but cannot do its job, and a node hangs.

use super::fault::Fault;
use super::script::{Mode, Script, node_names};
use super::slow_links;
use super::small_modes::{FOR_EVER, rack};
use super::world::WorldState;
use operator::Dice;
use policies::{MemberId, Millis};

/// From the hang until the instance works again, in ms.
pub(super) const REPLACED_WITHIN: u64 = 15_000;
/// Afterwards the leadership must stay where it is for so long, in ms.
pub(super) const STEADY_FOR: u64 = 30_000;
/// The earliest hang, in ms. A member that has never heard a node would give it time to start.
const HEARD_BY_ALL: u64 = 1_000;
/// Heartbeats and handshakes between members are smaller; the entries of a failover are not.
const PACKET_BYTES_MAX: usize = 700;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breakage {
    /// Nothing passes on connections that others make to it.
    PortClosed,
    /// The same for those that it makes.
    CannotConnect,
    LargePacketsLost,
    DiskHangs,
    NoBmcs,
    NoProviders,
    NoNodes,
}

const ALL: [Breakage; 7] = {
    use Breakage::*;
    [PortClosed, CannotConnect, LargePacketsLost, DiskHangs, NoBmcs, NoProviders, NoNodes]
};

/// Consecutive seeds take the breakages in turn; some have a slow link instead. The script ends with the hang.
pub(super) fn script(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "half-broken");
    let members = if dice.chance(200) { 5 } else { 3 };
    let mut script = Script { loss: 0, ..rack(dice, seed, Mode::HalfBroken, members, 4) };
    script.policy.detection.gray_after = Millis(30_000);
    let breakage = ALL[usize::try_from(seed % ALL.len() as u64).unwrap_or(0)];
    let node = dice.one_of(&node_names(script.instances, 0)).clone();
    script.end = HEARD_BY_ALL + if dice.chance(300) { 0 } else { dice.between(0, 60_000) };
    let trouble = slow_links::with_hang(&mut Dice::of(seed, "slow links"), &script);
    let trouble = trouble.unwrap_or((100, Fault::BreakLeader(breakage)));
    script.faults = vec![trouble, (script.end, Fault::Hang { node, length: FOR_EVER })];
    script
}

impl WorldState {
    pub(super) fn break_leader(&mut self, breakage: Breakage) {
        let Some(member) = self.checkers.scene.state.leadership.map(|it| it.member) else { return };
        self.net.half_broken = Some((member, breakage));
        if breakage == Breakage::NoNodes {
            self.happen(&Fault::DeafToAll { member, length: FOR_EVER });
        }
    }

    pub(super) fn has(&self, member: MemberId, breakage: Breakage) -> bool {
        self.net.half_broken == Some((member, breakage))
    }

    /// True if a packet of this size is lost on a connection between the two.
    pub(super) fn blocks(&self, dialer: MemberId, listener: MemberId, bytes: usize) -> bool {
        let is_narrow = [dialer, listener].into_iter().any(|it| self.has(it, Breakage::LargePacketsLost));
        self.has(listener, Breakage::PortClosed)
            || self.has(dialer, Breakage::CannotConnect)
            || is_narrow && bytes > PACKET_BYTES_MAX
    }
}
