//! Wire format of the heartbeat: one UDP datagram of 64 bytes. Pure encoding and decoding.
//!
//! Sender and receiver share this definition. 64 bytes are one BLAKE3 block. This module has no socket, clock or state; the receiver
//! checks the sequence.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      3  "HAB"
//!      3      1  version, 1
//!      4      1  flags: bit 0 shutdown, bit 1 panic, bit 2 the write age is valid, bit 3 wants an answer; other bits 0
//!      5      1  path: which of the sender's paths this datagram took
//!      6      2  0
//!      8      8  node tag: the first 8 bytes of BLAKE3 of the node's name
//!     16      8  boot id: drawn at the start of the node's operating system
//!     24      8  sequence: grows strictly within one boot; equal on all paths of one heartbeat
//!     32      8  epoch that the node believes to run; 0 on a spare
//!     40      4  age of the last acknowledged disk write in ms; 0 if not valid
//!     44      4  0
//!     48     16  BLAKE3 of bytes 0..48 keyed with the node's key, its first 16 bytes
//! ```
//!
//! A down report (bit 0 or 1) counts at once as evidence that the node is down. A later heartbeat of the same boot cancels it.
//!
//! Bit 3 was added later. Older members refuse a heartbeat that has it set, so upgrade members first ([`crate::reply`]).

use crate::key::Key;
use crate::signing::{MAC_BYTES, SIGNED_BYTES, is_same_mac, mac_of, sign_words};
use std::fmt;
use vocabulary::{BootId, DownReport, Epoch, Heartbeat, Millis};

pub const BEAT_BYTES: usize = 64;

const MAGIC: [u8; 3] = *b"HAB";
const VERSION: u8 = 1;
const SHUTDOWN: u8 = 1;
const PANIC: u8 = 2;
const WRITE_AGE: u8 = 4;
const WANTS_REPLY: u8 = 8;

/// The name of a node on the wire. Not a secret; only for finding the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeTag(pub u64);

impl NodeTag {
    pub fn of(name: &str) -> Self {
        NodeTag(hash_of(name))
    }
}

impl fmt::Display for NodeTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Derives the boot id from a text that changes with each boot, such as `/proc/sys/kernel/random/boot_id` (proc(5)). Surrounding
/// whitespace is ignored.
pub fn boot_id_of(text: &str) -> BootId {
    BootId(hash_of(text.trim()))
}

/// The first 8 bytes of BLAKE3, as a number.
fn hash_of(text: &str) -> u64 {
    let hash = blake3::hash(text.as_bytes());
    let (words, _) = hash.as_bytes().as_chunks::<8>();
    words.first().map_or(0, |word| u64::from_le_bytes(*word))
}

/// One heartbeat of a node over one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beat {
    pub node: NodeTag,
    /// The index of the path in the node's configuration.
    pub path: u8,
    /// Grows strictly within one boot; the same on all paths.
    pub sequence: u64,
    /// Whether the receiver should reply ([`crate::reply`]).
    pub wants_reply: bool,
    pub heartbeat: Heartbeat,
}

/// Why a datagram is not a heartbeat of the node that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("a heartbeat is {BEAT_BYTES} bytes, this datagram is {found}")]
    Length {
        /// The datagram's length. Any value above 64 may mean that a longer datagram was truncated.
        found: usize,
    },
    #[error("the datagram is not a heartbeat")]
    Magic,
    #[error("heartbeat version {found} is not supported; expected version {VERSION}")]
    Version { found: u8 },
    /// Authenticated with another key, or modified in transit.
    #[error("the authentication code is wrong")]
    WrongMac,
    /// Authentic, but not valid in version 1.
    #[error("the heartbeat is authentic, but its fields are invalid for version {VERSION}")]
    Fields,
}

/// Encodes a heartbeat as a datagram. A write age of more than 49 days is sent as 49 days.
pub fn encode(beat: &Beat, key: &Key) -> [u8; BEAT_BYTES] {
    let (down_report, age) = (beat.heartbeat.down_report, beat.heartbeat.write_age);
    let mut flags = match down_report {
        None => 0,
        Some(DownReport::Shutdown) => SHUTDOWN,
        Some(DownReport::Panic) => PANIC,
    };
    if age.is_some() {
        flags |= WRITE_AGE;
    }
    if beat.wants_reply {
        flags |= WANTS_REPLY;
    }
    let age_ms = age.map_or(0, |age| u32::try_from(age.0).unwrap_or(u32::MAX));
    let [m0, m1, m2] = MAGIC;
    let head = [m0, m1, m2, VERSION, flags, beat.path, 0, 0];
    let words =
        [beat.node.0, beat.heartbeat.boot.0, beat.sequence, beat.heartbeat.epoch.0, u64::from(age_ms)];
    sign_words(head, words, key)
}

/// Returns the claimed sender, without authenticating the datagram.
///
/// # Errors
/// [`WireError`] if it is not a heartbeat of this version.
pub fn peek_tag(datagram: &[u8]) -> Result<NodeTag, WireError> {
    parse(datagram).map(|(words, ..)| NodeTag(words.node))
}

/// Decodes a heartbeat authenticated with `key`. The MAC is compared in constant time.
///
/// # Errors
/// [`WireError`] if it is not a heartbeat of this version, not authentic, or not canonical.
pub fn verify(datagram: &[u8], key: &Key) -> Result<Beat, WireError> {
    let (words, signed, mac) = parse(datagram)?;
    if !is_same_mac(&mac_of(signed, key), mac) {
        return Err(WireError::WrongMac);
    }
    let [_, _, _, _, flags, path, zero0, zero1] = words.head;
    let age_ms = u32::try_from(words.age).map_err(|_| WireError::Fields)?;
    let write_age = match (flags & WRITE_AGE != 0, age_ms) {
        (true, ms) => Some(Millis(u64::from(ms))),
        (false, 0) => None,
        (false, _) => return Err(WireError::Fields),
    };
    let down_report = match flags & !(WRITE_AGE | WANTS_REPLY) {
        0 => None,
        SHUTDOWN => Some(DownReport::Shutdown),
        PANIC => Some(DownReport::Panic),
        _ => return Err(WireError::Fields),
    };
    if (zero0, zero1) != (0, 0) {
        return Err(WireError::Fields);
    }
    let heartbeat = Heartbeat { boot: BootId(words.boot), epoch: Epoch(words.epoch), write_age, down_report };
    Ok(Beat {
        node: NodeTag(words.node),
        path,
        sequence: words.sequence,
        wants_reply: flags & WANTS_REPLY != 0,
        heartbeat,
    })
}

/// The signed part, in units of 8 bytes.
struct SignedFields {
    head: [u8; 8],
    node: u64,
    boot: u64,
    sequence: u64,
    epoch: u64,
    age: u64,
}

/// Splits a datagram that looks like a heartbeat into its fields, the signed part and the MAC.
fn parse(datagram: &[u8]) -> Result<(SignedFields, &[u8; SIGNED_BYTES], &[u8; MAC_BYTES]), WireError> {
    let wrong_length = WireError::Length { found: datagram.len() };
    let whole: &[u8; BEAT_BYTES] = datagram.try_into().map_err(|_| wrong_length)?;
    let (signed, rest) = whole.split_first_chunk::<SIGNED_BYTES>().ok_or(wrong_length)?;
    let mac: &[u8; MAC_BYTES] = rest.try_into().map_err(|_| wrong_length)?;
    let (words, _) = signed.as_chunks::<8>();
    let [head, node, boot, sequence, epoch, age] = words else { return Err(wrong_length) };
    let [m0, m1, m2, version, ..] = *head;
    if [m0, m1, m2] != MAGIC {
        return Err(WireError::Magic);
    }
    if version != VERSION {
        return Err(WireError::Version { found: version });
    }
    let [node, boot, sequence, epoch, age] =
        [node, boot, sequence, epoch, age].map(|word| u64::from_le_bytes(*word));
    Ok((SignedFields { head: *head, node, boot, sequence, epoch, age }, signed, mac))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KEY: [u8; 32] = *b"0123456789abcdef0123456789abcdef";

    fn key() -> Key {
        Key::new(KEY)
    }

    fn beats() -> impl Strategy<Value = Beat> {
        let gasps = prop_oneof![Just(None), Just(Some(DownReport::Shutdown)), Just(Some(DownReport::Panic))];
        let ids = (any::<u64>(), any::<u8>(), any::<u64>(), any::<bool>(), any::<u64>(), any::<u64>());
        (ids, proptest::option::of(any::<u32>()), gasps).prop_map(|(ids, age, down_report)| {
            let (node, path, sequence, wants_reply, boot, epoch) = ids;
            let write_age = age.map(|ms| Millis(u64::from(ms)));
            let heartbeat = Heartbeat { boot: BootId(boot), epoch: Epoch(epoch), write_age, down_report };
            Beat { node: NodeTag(node), path, sequence, wants_reply, heartbeat }
        })
    }

    /// Signs bytes that `encode` would never make.
    fn sign(mut datagram: [u8; BEAT_BYTES]) -> [u8; BEAT_BYTES] {
        let (signed, mac) = datagram.split_first_chunk_mut::<SIGNED_BYTES>().unwrap();
        mac.copy_from_slice(&mac_of(signed, &key()));
        datagram
    }

    #[test]
    fn the_format_is_the_one_in_the_table() {
        let heartbeat = Heartbeat {
            boot: BootId(0x2222_2222_2222_2222),
            epoch: Epoch(7),
            write_age: Some(Millis(1234)),
            down_report: Some(DownReport::Panic),
        };
        let beat = Beat { node: NodeTag::of("n1"), path: 3, sequence: 0x0102, wants_reply: true, heartbeat };
        let bytes = encode(&beat, &key());
        let mut expected = b"HAB\x01\x0e\x03\0\0".to_vec();
        expected.extend(&blake3::hash(b"n1").as_bytes()[..8]);
        expected.extend([0x22; 8]);
        expected.extend([2, 1, 0, 0, 0, 0, 0, 0]);
        expected.extend([7, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend([0xd2, 4, 0, 0, 0, 0, 0, 0]);
        expected.extend(&blake3::keyed_hash(&KEY, &expected.clone()).as_bytes()[..16]);
        assert_eq!(bytes.to_vec(), expected);
    }

    #[test]
    fn authentic_nonsense_is_refused() {
        let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(1), write_age: None, down_report: None };
        let good =
            encode(&Beat { node: NodeTag(1), path: 0, sequence: 1, wants_reply: false, heartbeat }, &key());
        for (offset, byte) in [(4, 3), (4, 16), (4, 128), (6, 1), (7, 1), (40, 1), (44, 1), (47, 255)] {
            let mut bad = good;
            bad[offset] = byte;
            assert_eq!(verify(&sign(bad), &key()), Err(WireError::Fields), "byte {offset} = {byte}");
        }
        let mut other = good;
        other[3] = 2;
        assert_eq!(verify(&sign(other), &key()), Err(WireError::Version { found: 2 }));
    }

    #[test]
    fn a_boot_id_is_that_of_the_text_without_space_around_it() {
        assert_eq!(boot_id_of("5f2a\n"), boot_id_of("5f2a"));
        assert_ne!(boot_id_of("5f2a"), boot_id_of("5f2b"));
    }

    proptest! {
        #[test]
        fn what_was_encoded_is_read_back(beat in beats()) {
            let bytes = encode(&beat, &key());
            prop_assert_eq!(peek_tag(&bytes), Ok(beat.node));
            prop_assert_eq!(verify(&bytes, &key()), Ok(beat));
        }

        #[test]
        fn any_flipped_bit_is_refused(beat in beats(), bit in 0..BEAT_BYTES * 8) {
            let mut bytes = encode(&beat, &key());
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(verify(&bytes, &key()).is_err());
        }

        #[test]
        fn another_key_is_refused(beat in beats(), other in any::<[u8; 32]>()) {
            prop_assume!(other != KEY);
            prop_assert_eq!(verify(&encode(&beat, &Key::new(other)), &key()), Err(WireError::WrongMac));
        }

        #[test]
        fn arbitrary_bytes_are_refused_and_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(verify(&bytes, &key()).is_err());
        }

        #[test]
        fn what_is_authentic_and_accepted_encodes_to_the_same_bytes(head in any::<[u8; 2]>(), tail in any::<[u8; 8]>()) {
            let mut bytes = [0; BEAT_BYTES];
            bytes[..4].copy_from_slice(b"HAB\x01");
            bytes[4..6].copy_from_slice(&[head[0] & 31, head[1]]);
            bytes[40..48].copy_from_slice(&(u64::from_le_bytes(tail) & 0x1_0000_00ff).to_le_bytes());
            let bytes = sign(bytes);
            if let Ok(beat) = verify(&bytes, &key()) {
                prop_assert_eq!(encode(&beat, &key()), bytes);
            }
        }
    }
}
