//! Wire format of a holder's hello and of the leader's reply. Pure encoding and decoding.
//!
//! Both have the size of a heartbeat, and use the members' heartbeat port. The MAC covers the first three bytes, so no kind of datagram
//! passes for another.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      3  "HAH" in a hello, "HAU" in a reply
//!      3      1  version, 1
//!      4      1  hello: 1 if it wants an acknowledgement, else 0. Reply: 1 to wake up, 0 to acknowledge
//!      5      3  0
//!      8      8  node tag, as in a heartbeat
//!     16      8  boot id
//!     24      8  the hello's sequence
//!     32      8  hello: the digest of the rest. Reply: 0
//!     40      8  0
//!     48     16  BLAKE3 of bytes 0..48 keyed with the node's key, its first 16 bytes
//! ```

use crate::heartbeat::{BEAT_BYTES, NodeTag};
use crate::key::Key;
use crate::signing::{sign_words, verify_words};
use vocabulary::{BootId, Hello, HelloReply, HelloReplyKind, RestDigest};

const HELLO: [u8; 8] = *b"HAH\x01\0\0\0\0";
const HELLO_TO_ACKNOWLEDGE: [u8; 8] = *b"HAH\x01\x01\0\0\0";
const ACKNOWLEDGEMENT: [u8; 8] = *b"HAU\x01\0\0\0\0";
const WAKE_UP: [u8; 8] = *b"HAU\x01\x01\0\0\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Hello,
    Reply,
}

pub fn encode(node: NodeTag, hello: &Hello, key: &Key) -> [u8; BEAT_BYTES] {
    let head = if hello.wants_acknowledgement { HELLO_TO_ACKNOWLEDGE } else { HELLO };
    sign_words(head, [node.0, hello.boot.0, hello.sequence, hello.digest.0, 0], key)
}

pub fn encode_reply(node: NodeTag, reply: &HelloReply, key: &Key) -> [u8; BEAT_BYTES] {
    let head = match reply.kind {
        HelloReplyKind::Acknowledgement => ACKNOWLEDGEMENT,
        HelloReplyKind::WakeUp => WAKE_UP,
    };
    sign_words(head, [node.0, reply.boot.0, reply.sequence, 0, 0], key)
}

/// The node that the datagram names, if it begins like one of this kind. This authenticates nothing.
pub fn peek_tag(datagram: &[u8], kind: Kind) -> Option<NodeTag> {
    let heads = match kind {
        Kind::Hello => [HELLO, HELLO_TO_ACKNOWLEDGE],
        Kind::Reply => [ACKNOWLEDGEMENT, WAKE_UP],
    };
    let [head, node] = datagram.as_chunks::<8>().0.first_chunk()?;
    heads.contains(head).then_some(NodeTag(u64::from_le_bytes(*node)))
}

/// Decodes a hello if it was authenticated with this key.
pub fn verify(datagram: &[u8], key: &Key) -> Option<Hello> {
    let (head, [_, boot, sequence, digest, _]) = verify_words(datagram, key)?;
    let wants_acknowledgement = match head {
        HELLO => false,
        HELLO_TO_ACKNOWLEDGE => true,
        _ => return None,
    };
    Some(Hello { boot: BootId(boot), sequence, digest: RestDigest(digest), wants_acknowledgement })
}

/// Decodes a reply if it was authenticated with this key.
pub fn verify_reply(datagram: &[u8], key: &Key) -> Option<HelloReply> {
    let (head, [_, boot, sequence, ..]) = verify_words(datagram, key)?;
    let kind = match head {
        ACKNOWLEDGEMENT => HelloReplyKind::Acknowledgement,
        WAKE_UP => HelloReplyKind::WakeUp,
        _ => return None,
    };
    Some(HelloReply { kind, boot: BootId(boot), sequence })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heartbeat;
    use proptest::prelude::*;

    const NODE: NodeTag = NodeTag(0x11);

    fn key() -> Key {
        Key::new([7; 32])
    }

    fn hello([boot, sequence, digest]: [u64; 3], wants_acknowledgement: bool) -> Hello {
        Hello { boot: BootId(boot), sequence, digest: RestDigest(digest), wants_acknowledgement }
    }

    #[test]
    fn the_format_is_the_one_in_the_table() {
        let datagram = |head: &[u8], words: [u64; 5]| {
            let signed = [head, words.map(u64::to_le_bytes).as_flattened()].concat();
            [&signed, &blake3::keyed_hash(&[7; 32], &signed).as_bytes()[..16]].concat()
        };
        let hello = hello([2, 3, 4], true);
        let wake_up = encode_reply(NODE, &hello.reply(HelloReplyKind::WakeUp), &key());

        assert_eq!(datagram(b"HAH\x01\x01\0\0\0", [0x11, 2, 3, 4, 0]), encode(NODE, &hello, &key()));
        assert_eq!(datagram(b"HAU\x01\x01\0\0\0", [0x11, 2, 3, 0, 0]), wake_up);
    }

    proptest! {
        #[test]
        fn each_is_read_back_and_passes_for_no_other(words: [u64; 3], flag: bool) {
            let hello = hello(words, flag);
            let reply = hello.reply(if flag { HelloReplyKind::WakeUp } else { HelloReplyKind::Acknowledgement });
            let read = |bytes: &[u8]| {
                let tags = [Kind::Hello, Kind::Reply].map(|kind| peek_tag(bytes, kind));
                (tags, verify(bytes, &key()), verify_reply(bytes, &key()), heartbeat::verify(bytes, &key()).ok())
            };

            prop_assert_eq!(read(&encode(NODE, &hello, &key())), ([Some(NODE), None], Some(hello), None, None));
            prop_assert_eq!(read(&encode_reply(NODE, &reply, &key())), ([None, Some(NODE)], None, Some(reply), None));
        }

        #[test]
        fn a_flipped_bit_or_another_key_is_refused(words: [u64; 3], bit in 0..BEAT_BYTES * 8) {
            let mut bytes = encode(NODE, &hello(words, false), &key());
            prop_assert_eq!(verify(&bytes, &Key::new([8; 32])), None);

            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(verify(&bytes, &key()), None);
        }
    }
}
