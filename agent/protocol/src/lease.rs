//! Wire format of a node's request for a lease, and of a member's grant. Pure encoding and decoding.
//!
//! Both have the size of a heartbeat, and use the members' heartbeat port. A replay is harmless: a lease counts from the time in the request.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      3  "HAL" in a request, "HAG" in a grant
//!      3      1  version, 1
//!      4      4  0
//!      8      8  node tag, as in a heartbeat
//!     16      8  boot id
//!     24      8  when the request was sent, in ms since that boot
//!     32      8  request: 0. Grant: the member's id
//!     40      8  0
//!     48     16  BLAKE3 of bytes 0..48 keyed with the node's key, its first 16 bytes
//! ```

use crate::heartbeat::{BEAT_BYTES, NodeTag};
use crate::key::Key;
use crate::signing::{sign_words, verify_words};
use vocabulary::{BootId, MemberId, Millis};

const REQUEST: [u8; 8] = *b"HAL\x01\0\0\0\0";
const GRANT: [u8; 8] = *b"HAG\x01\0\0\0\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    pub node: NodeTag,
    pub boot: BootId,
    pub sent: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    pub request: LeaseRequest,
    pub member: MemberId,
}

impl LeaseRequest {
    pub fn encode(&self, key: &Key) -> [u8; BEAT_BYTES] {
        sign_words(REQUEST, [self.node.0, self.boot.0, self.sent.0, 0, 0], key)
    }

    /// The node that the datagram names, if it begins like a request. This authenticates nothing.
    pub fn peek_tag(datagram: &[u8]) -> Option<NodeTag> {
        let [head, node] = datagram.as_chunks::<8>().0.first_chunk()?;
        (*head == REQUEST).then_some(NodeTag(u64::from_le_bytes(*node)))
    }

    pub fn verify(datagram: &[u8], key: &Key) -> Option<LeaseRequest> {
        let (REQUEST, [node, boot, sent, ..]) = verify_words(datagram, key)? else { return None };
        Some(LeaseRequest { node: NodeTag(node), boot: BootId(boot), sent: Millis(sent) })
    }
}

impl LeaseGrant {
    pub fn encode(&self, key: &Key) -> [u8; BEAT_BYTES] {
        let LeaseRequest { node, boot, sent } = self.request;
        sign_words(GRANT, [node.0, boot.0, sent.0, self.member.0, 0], key)
    }

    pub fn verify(datagram: &[u8], key: &Key) -> Option<LeaseGrant> {
        let (GRANT, [node, boot, sent, member, _]) = verify_words(datagram, key)? else { return None };
        let request = LeaseRequest { node: NodeTag(node), boot: BootId(boot), sent: Millis(sent) };
        Some(LeaseGrant { request, member: MemberId(member) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn each_is_read_back_whole_and_passes_for_no_other(words: [u64; 4], bit in 0..BEAT_BYTES * 8) {
            let (key, [node, boot, sent, member]) = (Key::new([7; 32]), words);
            let request = LeaseRequest { node: NodeTag(node), boot: BootId(boot), sent: Millis(sent) };
            let grant = LeaseGrant { request, member: MemberId(member) };
            let read = |bytes: &[u8]| (LeaseRequest::verify(bytes, &key), LeaseGrant::verify(bytes, &key));

            prop_assert_eq!(LeaseRequest::peek_tag(&request.encode(&key)), Some(request.node));
            prop_assert_eq!(read(&request.encode(&key)), (Some(request), None));
            prop_assert_eq!(read(&grant.encode(&key)), (None, Some(grant)));

            let mut changed = grant.encode(&key);
            changed[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(read(&changed), (None, None));
        }
    }
}
