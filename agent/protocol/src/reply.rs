//! Wire format of a member's reply to a heartbeat that requests one. Pure encoding and decoding.
//!
//! A node cannot tell from sending alone whether its heartbeats arrive. A node with a watchdog must know, because it may run only while
//! a majority of the members receives them (`agent/src/watchdog.rs`).
//! This module uses no socket and no clock. A reply is as long as its heartbeat, so it cannot amplify traffic. It adds only the id of
//! the replying member.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      3  "HAA"
//!      3      1  version, 1
//!      4      4  0
//!      8      8  node tag, as in the heartbeat that is answered
//!     16      8  boot id, as there
//!     24      8  sequence, as there
//!     32      8  member id: who answers
//!     40      8  0
//!     48     16  BLAKE3 of bytes 0..48 keyed with the answers' key, its first 16 bytes
//! ```
//!
//! The reply key is derived from the node's key (BLAKE3 key derivation), so a heartbeat's MAC is never valid for a reply, even in later
//! versions of either format.

use crate::heartbeat::{BEAT_BYTES, Beat, NodeTag};
use crate::key::Key;
use crate::signing::{sign_words, verify_words};
use vocabulary::{BootId, MemberId};

const HEAD: [u8; 8] = *b"HAA\x01\0\0\0\0";
/// Key derivation context of the reply key. It never changes within a version.
const CONTEXT: &str = "ha-agent 2026-11-29 answers to heartbeats version 1";

/// A member's acknowledgement of a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    pub member: MemberId,
    pub node: NodeTag,
    /// The boot in which the node sent it.
    pub boot: BootId,
    /// The heartbeat's sequence, which also gives the time it was sent.
    pub sequence: u64,
}

impl HeartbeatReply {
    pub fn to(beat: &Beat, member: MemberId) -> Self {
        HeartbeatReply { member, node: beat.node, boot: beat.heartbeat.boot, sequence: beat.sequence }
    }
}

/// Encodes a reply, authenticated with the key of the receiving node.
pub fn encode(reply: &HeartbeatReply, key: &Key) -> [u8; BEAT_BYTES] {
    sign_words(HEAD, [reply.node.0, reply.boot.0, reply.sequence, reply.member.0, 0], &reply_key(key))
}

/// Decodes a reply if it was authenticated with this node's key. The MAC is compared in constant time.
pub fn verify(datagram: &[u8], key: &Key) -> Option<HeartbeatReply> {
    let (HEAD, [node, boot, sequence, member, 0]) = verify_words(datagram, &reply_key(key))? else {
        return None;
    };
    Some(HeartbeatReply { member: MemberId(member), node: NodeTag(node), boot: BootId(boot), sequence })
}

fn reply_key(key: &Key) -> Key {
    Key::new(blake3::derive_key(CONTEXT, key.bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heartbeat;
    use proptest::prelude::*;
    use vocabulary::{Epoch, Heartbeat};

    fn key() -> Key {
        Key::new([7; 32])
    }

    fn replies() -> impl Strategy<Value = HeartbeatReply> {
        any::<[u64; 4]>().prop_map(|[member, node, boot, sequence]| HeartbeatReply {
            member: MemberId(member),
            node: NodeTag(node),
            boot: BootId(boot),
            sequence,
        })
    }

    #[test]
    fn the_format_is_the_one_in_the_table() {
        let heartbeat = Heartbeat { boot: BootId(0x22), epoch: Epoch(7), write_age: None, down_report: None };
        let beat = Beat { node: NodeTag::of("n1"), path: 3, sequence: 0x0102, wants_reply: true, heartbeat };
        let mut expected = b"HAA\x01\0\0\0\0".to_vec();
        expected.extend(&blake3::hash(b"n1").as_bytes()[..8]);
        expected.extend([0x22, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend([2, 1, 0, 0, 0, 0, 0, 0]);
        expected.extend([5, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend([0; 8]);
        let derived = blake3::derive_key("ha-agent 2026-11-29 answers to heartbeats version 1", &[7; 32]);
        expected.extend(&blake3::keyed_hash(&derived, &expected.clone()).as_bytes()[..16]);
        assert_eq!(encode(&HeartbeatReply::to(&beat, MemberId(5)), &key()).to_vec(), expected);
    }

    #[test]
    fn neither_passes_for_the_other() {
        let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(0), write_age: None, down_report: None };
        let beat = Beat { node: NodeTag(1), path: 0, sequence: 1, wants_reply: true, heartbeat };
        assert_eq!(verify(&heartbeat::encode(&beat, &key()), &key()), None);
        let mut reply = encode(&HeartbeatReply::to(&beat, MemberId(1)), &key());
        assert!(heartbeat::verify(&reply, &key()).is_err());
        // The reply is still rejected if it carries the heartbeat's magic.
        reply[..3].copy_from_slice(b"HAB");
        assert_eq!(heartbeat::verify(&reply, &key()), Err(heartbeat::WireError::WrongMac));
    }

    proptest! {
        #[test]
        fn what_was_encoded_is_read_back(reply in replies()) {
            prop_assert_eq!(verify(&encode(&reply, &key()), &key()), Some(reply));
        }

        #[test]
        fn any_flipped_bit_is_refused(reply in replies(), bit in 0..BEAT_BYTES * 8) {
            let mut bytes = encode(&reply, &key());
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(verify(&bytes, &key()), None);
        }

        #[test]
        fn another_key_and_arbitrary_bytes_are_refused(reply in replies(), bytes in any::<Vec<u8>>()) {
            prop_assert_eq!(verify(&encode(&reply, &Key::new([8; 32])), &key()), None);
            prop_assert_eq!(verify(&bytes, &key()), None);
        }
    }
}
