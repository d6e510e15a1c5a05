//! Wire format of a member's progress watermark, and the agent's store of watermarks. No I/O.
//!
//! Watermarks detect a rollback. Members that are all rolled back to disk snapshots agree with each other, but the nodes were not rolled
//! back. So an agent echoes the watermarks of a member's earlier processes, and the member checks that its disk has recorded them.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      8  "HAM", version 1, four times 0
//!      8      8  member id
//!     16      8  incarnation: drawn at each start of the member
//!     24      8  sequence: grows with its progress
//!     32     16  BLAKE3 of bytes 0..32, keyed with a key that only members have, its first 16 bytes
//!     48     16  BLAKE3 of bytes 0..48, keyed with a key derived from the node's, its first 16 bytes
//! ```
//!
//! An agent checks the second MAC and returns the datagram unchanged; a member checks the first. So a node cannot forge a watermark,
//! and a replayed one is still true.
//!
//! A rolled-back member may not know a node or its key. It then sends a *query*: its watermark, with an all-zero key in place of the node's
//! key. Anybody can forge a query, so an agent never stores one, and replies only to a member's address.

use crate::MEMBERS_MAX;
use crate::heartbeat::BEAT_BYTES;
use crate::key::Key;
use crate::signing::{MAC_BYTES, is_same_mac, mac_of};
use vocabulary::MemberId;

pub const HEAD: [u8; 8] = *b"HAM\x01\0\0\0\0";
const NO_KEY: [u8; 32] = [0; 32];
const CONTEXT: &str = "ha-agent marks of members version 1";
/// Incarnations stored per member. Lower: a rolled-back member that restarts in a loop could evict the evidence. Higher: more datagrams
/// are echoed for each watermark.
const INCARNATIONS_MAX: usize = 4;

pub type Datagram = [u8; BEAT_BYTES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberWatermark {
    pub member: MemberId,
    pub incarnation: u64,
    pub sequence: u64,
}

fn node_mac(signed: &[u8], node: &Key) -> [u8; MAC_BYTES] {
    mac_of(signed, &Key::new(blake3::derive_key(CONTEXT, node.bytes())))
}

impl MemberWatermark {
    pub fn encode(&self, members: &Key, node: &Key) -> Datagram {
        let [member, incarnation, sequence] =
            [self.member.0, self.incarnation, self.sequence].map(u64::to_le_bytes);
        let mut bytes = [HEAD, member, incarnation, sequence].concat();
        bytes.extend(mac_of(&bytes, members));
        bytes.extend(node_mac(&bytes, node));
        bytes.try_into().unwrap_or([0; BEAT_BYTES])
    }

    pub fn query(&self, members: &Key) -> Datagram {
        self.encode(members, &Key::new(NO_KEY))
    }

    /// Decodes a watermark if the members' key authenticates it. The node's MAC is not checked.
    pub fn verify(datagram: &[u8], members: &Key) -> Option<MemberWatermark> {
        let watermark = MemberWatermark::peek(datagram)?;
        let (signed, code) = datagram.split_last_chunk::<MAC_BYTES>()?.0.split_last_chunk::<MAC_BYTES>()?;
        is_same_mac(&mac_of(signed, members), code).then_some(watermark)
    }

    /// Decodes a watermark without authenticating it.
    pub fn peek(datagram: &[u8]) -> Option<MemberWatermark> {
        let ([HEAD, member, incarnation, sequence, _, _, _, _], []) = datagram.as_chunks::<8>() else {
            return None;
        };
        let [member, incarnation, sequence] =
            [member, incarnation, sequence].map(|word| u64::from_le_bytes(*word));
        Some(MemberWatermark { member: MemberId(member), incarnation, sequence })
    }
}

/// The newest watermark of each member's last few incarnations. Held in memory only.
#[derive(Debug, Default)]
pub struct WatermarkStore {
    /// Ordered by last contact, most recent last.
    members: Vec<(MemberId, Vec<(MemberWatermark, Datagram)>)>,
}

impl WatermarkStore {
    /// Stores a watermark addressed to this node, and returns the stored watermarks to echo. These are the watermarks of the member's other
    /// incarnations, and any later watermark of the same incarnation (evidence of a rollback to a memory snapshot). They are returned every
    /// time, because an echo may be lost.
    pub fn receive(&mut self, datagram: &[u8], node: &Key) -> Option<Vec<Datagram>> {
        let watermark = addressed(datagram, node)?;
        let new = (watermark, Datagram::try_from(datagram).ok()?);
        let place = self.members.iter().position(|(member, _)| *member == watermark.member);
        let mut incarnations = place.map(|place| self.members.remove(place).1).unwrap_or_default();
        let echoes = others(&incarnations, watermark);
        match incarnations.iter_mut().find(|(stored, _)| stored.incarnation == watermark.incarnation) {
            Some(stored) if stored.0.sequence < watermark.sequence => *stored = new,
            Some(_) => {}
            None => {
                // The highest sequences are the strongest evidence.
                incarnations.sort_by_key(|(stored, _)| std::cmp::Reverse(stored.sequence));
                incarnations.truncate(INCARNATIONS_MAX - 1);
                incarnations.push(new);
            }
        }
        if self.members.len() == MEMBERS_MAX {
            self.members.remove(0);
        }
        self.members.push((watermark.member, incarnations));
        Some(echoes)
    }

    /// Returns the watermarks to echo for a query, without storing it.
    pub fn reply_to_query(&self, datagram: &[u8]) -> Option<Vec<Datagram>> {
        let watermark = addressed(datagram, &Key::new(NO_KEY))?;
        let incarnations = self.members.iter().find(|(member, _)| *member == watermark.member);
        Some(incarnations.map(|(_, incarnations)| others(incarnations, watermark)).unwrap_or_default())
    }
}

fn addressed(datagram: &[u8], node: &Key) -> Option<MemberWatermark> {
    let (signed, code) = datagram.split_last_chunk::<MAC_BYTES>()?;
    let watermark = MemberWatermark::peek(datagram)?;
    is_same_mac(&node_mac(signed, node), code).then_some(watermark)
}

fn others(incarnations: &[(MemberWatermark, Datagram)], watermark: MemberWatermark) -> Vec<Datagram> {
    let others = incarnations.iter().filter(|(stored, _)| {
        stored.incarnation != watermark.incarnation || stored.sequence > watermark.sequence
    });
    others.map(|(_, datagram)| *datagram).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn keys() -> (Key, Key) {
        (Key::new([1; 32]), Key::new([2; 32]))
    }

    /// Returns the incarnations and sequences that are echoed.
    fn deliver(store: &mut WatermarkStore, member: u64, incarnation: u64, sequence: u64) -> Vec<(u64, u64)> {
        let (members, node) = keys();
        let echoes = store.receive(
            &MemberWatermark { member: MemberId(member), incarnation, sequence }.encode(&members, &node),
            &node,
        );
        let marks = echoes.unwrap().into_iter().map(|echo| MemberWatermark::verify(&echo, &members).unwrap());
        marks.map(|watermark| (watermark.incarnation, watermark.sequence)).collect()
    }

    #[test]
    fn the_newest_mark_of_another_run_goes_back_every_time_and_so_does_a_later_one() {
        let store = &mut WatermarkStore::default();
        assert!(
            [(1, 7, 5), (1, 7, 9), (1, 7, 9), (2, 3, 1)]
                .iter()
                .all(|&(m, r, s)| deliver(store, m, r, s).is_empty())
        );
        assert_eq!(deliver(store, 1, 7, 6), [(7, 9)]);
        assert_eq!(deliver(store, 1, 8, 6), [(7, 9)]);
        assert_eq!(deliver(store, 1, 8, 7), [(7, 9)]);
    }

    #[test]
    fn the_memory_is_bounded_and_an_old_copy_that_keeps_restarting_displaces_no_proof() {
        let store = &mut WatermarkStore::default();
        deliver(store, 1, 0, 1000);
        for incarnation in 1..50 {
            let echoes = deliver(store, 1, incarnation, incarnation);
            assert!(echoes.contains(&(0, 1000)) && echoes.len() <= INCARNATIONS_MAX);
            deliver(store, 100 + incarnation, 1, 1);
        }
        assert_eq!(store.members.len(), MEMBERS_MAX);
    }

    #[test]
    fn a_question_is_answered_and_not_kept() {
        let ((members, node), store) = (keys(), &mut WatermarkStore::default());
        deliver(store, 1, 7, 9);
        let question = MemberWatermark { member: MemberId(1), incarnation: 8, sequence: 99 }.query(&members);
        assert_eq!(store.receive(&question, &node), None);
        let echoes = store.reply_to_query(&question).unwrap();
        assert_eq!(
            Vec::from_iter(
                echoes.iter().map(|echo| MemberWatermark::verify(echo, &members).unwrap().sequence)
            ),
            [9]
        );
        assert_eq!(deliver(store, 1, 9, 1), [(7, 9)]);
    }

    proptest! {
        #[test]
        fn a_node_cannot_forge_a_watermark_and_stores_no_unauthenticated_one(bit in 0..BEAT_BYTES * 8, other in any::<Vec<u8>>()) {
            let ((members, node), watermark) = (keys(), MemberWatermark { member: MemberId(1), incarnation: 2, sequence: 3 });
            prop_assert_eq!(MemberWatermark::verify(&watermark.encode(&node, &node), &members), None);
            prop_assert_eq!(WatermarkStore::default().receive(&watermark.encode(&members, &members), &node), None);
            let mut bytes = watermark.encode(&members, &node);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(WatermarkStore::default().receive(&bytes, &node), None);
            prop_assert_eq!(MemberWatermark::verify(&bytes, &members), (bit / 8 >= 48).then_some(watermark));
            prop_assert_eq!(MemberWatermark::verify(&other, &members), None);
        }
    }
}
