//! A member's mark of its progress on the wire, and the agent's memory of such marks. No I/O.
//!
//! Members that are all put back to disk snapshots agree with each other. Their nodes were not put back, so they are the
//! witnesses: an agent hands back the marks of a member's earlier processes, and the member checks that its disk knows them.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      8  "HAM", version 1, four times 0
//!      8      8  member id
//!     16      8  run: drawn at each start of the member
//!     24      8  step: grows with its progress
//!     32     16  BLAKE3 of bytes 0..32, keyed with a key that only members have, its first 16 bytes
//!     48     16  BLAKE3 of bytes 0..48, keyed with a key derived from the node's, its first 16 bytes
//! ```
//!
//! An agent checks the second code and returns the datagram unchanged; a member checks the first. So a node cannot invent a
//! mark, and a recording can only tell the truth again.
//!
//! An old copy may not know a node, or its key. It sends a *question*: its mark, with a key of zeros in place of the node's. Anybody
//! can make one, so an agent keeps nothing of it, and answers it only to the address of a member.

use crate::config::MEMBERS_MAX;
use crate::key::Key;
use crate::wire::{BEAT_BYTES, MAC_BYTES, mac_of};
use subtle::ConstantTimeEq;
use vocabulary::MemberId;

pub const HEAD: [u8; 8] = *b"HAM\x01\0\0\0\0";
const NO_KEY: [u8; 32] = [0; 32];
const CONTEXT: &str = "ha-agent marks of members version 1";
/// Runs of one member that an agent remembers. Lower: an old copy that restarts in a loop could displace the proof. Higher: more
/// datagrams go back for each mark.
const RUNS_MAX: usize = 4;

pub type Datagram = [u8; BEAT_BYTES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub member: MemberId,
    pub run: u64,
    pub step: u64,
}

fn node_code(signed: &[u8], node: &Key) -> [u8; MAC_BYTES] {
    mac_of(signed, &Key::new(blake3::derive_key(CONTEXT, node.bytes())))
}

impl Mark {
    pub fn encode(&self, members: &Key, node: &Key) -> Datagram {
        let [member, run, step] = [self.member.0, self.run, self.step].map(u64::to_le_bytes);
        let mut bytes = [HEAD, member, run, step].concat();
        bytes.extend(mac_of(&bytes, members));
        bytes.extend(node_code(&bytes, node));
        bytes.try_into().unwrap_or([0; BEAT_BYTES])
    }

    pub fn question(&self, members: &Key) -> Datagram {
        self.encode(members, &Key::new(NO_KEY))
    }

    /// The mark, if a member made it, for whichever node.
    pub fn verify(datagram: &[u8], members: &Key) -> Option<Mark> {
        let mark = Mark::peek(datagram)?;
        let (signed, code) = datagram.split_last_chunk::<MAC_BYTES>()?.0.split_last_chunk::<MAC_BYTES>()?;
        bool::from(mac_of(signed, members).ct_eq(code)).then_some(mark)
    }

    /// What a datagram of this form claims.
    pub fn peek(datagram: &[u8]) -> Option<Mark> {
        let ([HEAD, member, run, step, _, _, _, _], []) = datagram.as_chunks::<8>() else { return None };
        let [member, run, step] = [member, run, step].map(|word| u64::from_le_bytes(*word));
        Some(Mark { member: MemberId(member), run, step })
    }
}

/// The newest mark of the last few runs of each member. It is lost with the agent's process.
#[derive(Debug, Default)]
pub struct Witness {
    /// The member that was heard last comes last.
    members: Vec<(MemberId, Vec<(Mark, Datagram)>)>,
}

impl Witness {
    /// Keeps a mark that was made for this node, and returns those to send back: of the member's other runs, and a later one of
    /// this run, which a snapshot with memory has forgotten. It does so every time, because an echo may be lost.
    pub fn hear(&mut self, datagram: &[u8], node: &Key) -> Option<Vec<Datagram>> {
        let mark = addressed(datagram, node)?;
        let new = (mark, Datagram::try_from(datagram).ok()?);
        let place = self.members.iter().position(|(member, _)| *member == mark.member);
        let mut runs = place.map(|place| self.members.remove(place).1).unwrap_or_default();
        let echoes = others(&runs, mark);
        match runs.iter_mut().find(|(kept, _)| kept.run == mark.run) {
            Some(kept) if kept.0.step < mark.step => *kept = new,
            Some(_) => {}
            None => {
                // The highest steps prove most.
                runs.sort_by_key(|(kept, _)| std::cmp::Reverse(kept.step));
                runs.truncate(RUNS_MAX - 1);
                runs.push(new);
            }
        }
        if self.members.len() == MEMBERS_MAX {
            self.members.remove(0);
        }
        self.members.push((mark.member, runs));
        Some(echoes)
    }

    /// The same for a question.
    pub fn answer(&self, datagram: &[u8]) -> Option<Vec<Datagram>> {
        let mark = addressed(datagram, &Key::new(NO_KEY))?;
        let runs = self.members.iter().find(|(member, _)| *member == mark.member);
        Some(runs.map(|(_, runs)| others(runs, mark)).unwrap_or_default())
    }
}

fn addressed(datagram: &[u8], node: &Key) -> Option<Mark> {
    let (signed, code) = datagram.split_last_chunk::<MAC_BYTES>()?;
    Mark::peek(datagram).filter(|_| bool::from(node_code(signed, node).ct_eq(code)))
}

fn others(runs: &[(Mark, Datagram)], mark: Mark) -> Vec<Datagram> {
    let others = runs.iter().filter(|(kept, _)| kept.run != mark.run || kept.step > mark.step);
    others.map(|(_, datagram)| *datagram).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn keys() -> (Key, Key) {
        (Key::new([1; 32]), Key::new([2; 32]))
    }

    /// The runs and steps that go back.
    fn tell(witness: &mut Witness, member: u64, run: u64, step: u64) -> Vec<(u64, u64)> {
        let (members, node) = keys();
        let echoes =
            witness.hear(&Mark { member: MemberId(member), run, step }.encode(&members, &node), &node);
        let marks = echoes.unwrap().into_iter().map(|echo| Mark::verify(&echo, &members).unwrap());
        marks.map(|mark| (mark.run, mark.step)).collect()
    }

    #[test]
    fn the_newest_mark_of_another_run_goes_back_every_time_and_so_does_a_later_one() {
        let witness = &mut Witness::default();
        assert!(
            [(1, 7, 5), (1, 7, 9), (1, 7, 9), (2, 3, 1)]
                .iter()
                .all(|&(m, r, s)| tell(witness, m, r, s).is_empty())
        );
        assert_eq!(tell(witness, 1, 7, 6), [(7, 9)]);
        assert_eq!(tell(witness, 1, 8, 6), [(7, 9)]);
        assert_eq!(tell(witness, 1, 8, 7), [(7, 9)]);
    }

    #[test]
    fn the_memory_is_bounded_and_an_old_copy_that_keeps_restarting_displaces_no_proof() {
        let witness = &mut Witness::default();
        tell(witness, 1, 0, 1000);
        for run in 1..50 {
            let echoes = tell(witness, 1, run, run);
            assert!(echoes.contains(&(0, 1000)) && echoes.len() <= RUNS_MAX);
            tell(witness, 100 + run, 1, 1);
        }
        assert_eq!(witness.members.len(), MEMBERS_MAX);
    }

    #[test]
    fn a_question_is_answered_and_not_kept() {
        let ((members, node), witness) = (keys(), &mut Witness::default());
        tell(witness, 1, 7, 9);
        let question = Mark { member: MemberId(1), run: 8, step: 99 }.question(&members);
        assert_eq!(witness.hear(&question, &node), None);
        let echoes = witness.answer(&question).unwrap();
        assert_eq!(Vec::from_iter(echoes.iter().map(|echo| Mark::verify(echo, &members).unwrap().step)), [9]);
        assert_eq!(tell(witness, 1, 9, 1), [(7, 9)]);
    }

    proptest! {
        #[test]
        fn a_node_cannot_make_a_mark_and_keeps_none_of_a_stranger(bit in 0..BEAT_BYTES * 8, other in any::<Vec<u8>>()) {
            let ((members, node), mark) = (keys(), Mark { member: MemberId(1), run: 2, step: 3 });
            prop_assert_eq!(Mark::verify(&mark.encode(&node, &node), &members), None);
            prop_assert_eq!(Witness::default().hear(&mark.encode(&members, &members), &node), None);
            let mut bytes = mark.encode(&members, &node);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Witness::default().hear(&bytes, &node), None);
            prop_assert_eq!(Mark::verify(&bytes, &members), (bit / 8 >= 48).then_some(mark));
            prop_assert_eq!(Mark::verify(&other, &members), None);
        }
    }
}
