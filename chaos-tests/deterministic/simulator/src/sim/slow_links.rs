//! Bandwidth and distance between members.
//!
//! Why it exists: without them an entry of any size arrives at once, and no time limit of the members' protocol is ever tried.
//! What it never does: drop a packet. The queue of a congested link has no end here, so whatever fills it delays the heartbeats.

use super::fault::Fault;
use super::script::{BEGIN, END, Script, member};
use super::small_modes::FOR_EVER;
use super::world::{ExitCause, WorldState};
use operator::Dice;
use policies::{Command, MemberId};
use std::collections::BTreeMap;

/// The headers of Ethernet, IP, TCP and TLS on each write.
const HEADER_BYTES: u64 = 88;

/// Times are in µs.
#[derive(Debug, Default)]
pub(super) struct SlowLinks {
    /// The rate of each member's uplink in kbit/s, and until when.
    congested: Option<(u64, u64)>,
    /// When each uplink has sent what is queued.
    busy_until: BTreeMap<MemberId, u64>,
    /// The delay to and from a member, one way, and until when.
    distant: BTreeMap<MemberId, (u64, u64)>,
}

impl SlowLinks {
    /// Queues `bytes`, and returns how much later they arrive than on a sound link.
    pub(super) fn transit(&mut self, now: u64, from: MemberId, to: MemberId, bytes: usize) -> u64 {
        let lasting = |(value, until): (u64, u64)| (now < until).then_some(value);
        let distance = |member| self.distant.get(&member).copied().and_then(lasting).unwrap_or(0);
        let distance = distance(from).max(distance(to));
        let Some(kbit_per_second) = self.congested.and_then(lasting) else { return distance };

        let busy_until = self.busy_until.entry(from).or_default();
        *busy_until = now.max(*busy_until) + (bytes as u64 + HEADER_BYTES) * 8_000 / kbit_per_second;
        *busy_until - now + distance
    }
}

/// A quarter of all seeds has a congested link for a while, and as many a distant member.
pub(super) fn draw(dice: &mut Dice, script: &Script) -> Vec<(u64, Fault)> {
    let mut faults = vec![];
    if dice.chance(250) {
        let (kbit_per_second, load) = (*dice.one_of(&[256, 2_000, 8_000]), dice.between(1_000, 200_000));
        let length = dice.between(1_000, 30_000);
        faults.push((dice.between(BEGIN, END), Fault::Congested { kbit_per_second, load, length }));
    }
    if dice.chance(250) {
        let (member, round_trip) = (member(dice, script), dice.between(20, 400));
        let length = dice.between(1_000, 30_000);
        faults.push((dice.between(BEGIN, END), Fault::Distant { member, round_trip, length }));
    }
    faults
}

/// For a quarter of the seeds of the mode `half-broken`: a link on which a node that hangs at the script's end must still be replaced in time.
pub(super) fn with_hang(dice: &mut Dice, script: &Script) -> Option<(u64, Fault)> {
    if !dice.chance(250) {
        return None;
    }
    let fault = match dice.chance(500) {
        true => {
            Fault::Congested { kbit_per_second: 2_000, load: dice.between(50_000, 400_000), length: FOR_EVER }
        }
        false => Fault::LeaderLostAndNextDistant { round_trip: 100 },
    };
    Some((script.end, fault))
}

/// Times are in ms.
impl WorldState {
    pub(super) fn congest(&mut self, kbit_per_second: u64, load: u64, length: u64) {
        self.net.slow.congested = Some((kbit_per_second, self.now + length * 1000));
        self.propose("operator", Command::Note { text: "x".repeat(load as usize) });
    }

    pub(super) fn move_away(&mut self, member: MemberId, round_trip: u64, length: u64) {
        self.net.slow.distant.insert(member, (round_trip * 500, self.now + length * 1000));
    }

    pub(super) fn lose_leader(&mut self, round_trip: u64) {
        let Some(leader) = self.checkers.scene.state.leadership.map(|it| it.member) else { return };
        self.happen(&Fault::Die { member: leader, death: ExitCause::Power, down: FOR_EVER });
        // A machine without power does not refuse connections either.
        self.happen(&Fault::Isolate { member: leader, length: FOR_EVER });
        self.move_away(MemberId(leader.0 % 3 + 1), round_trip, FOR_EVER);
    }
}
