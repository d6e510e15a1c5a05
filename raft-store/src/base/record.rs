//! The encoding of every record on disk: one version byte, a CRC-32 (little endian), JSON.
//!
//! Why it exists: a record that is corrupt or was written by a newer program must be detected before it is used.
//! What it never does: repair. A corrupt record causes an error that identifies it.
//!
//! The format is JSON because an operator can read it with just `strings`, and because unknown fields survive a downgrade. JSON is fast
//! enough, since the log takes at most tens of entries per second. The checksum covers the version byte.

use policies::{ClusterState, Level};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The record format version. A program reads this version and all earlier ones.
pub(crate) const VERSION: u8 = 1;
/// The version for a state above the first cluster level; the format is that of `VERSION`. A program that predates cluster levels would skip
/// the state's `level` field and apply the wrong rules, so this version makes it reject the record.
const VERSION_RAISED: u8 = 2;
const HEAD_BYTES: usize = 5;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("it has {0} bytes, fewer than a record header")]
    Short(usize),
    #[error("it was written in version {0}; this program supports versions up to {VERSION_RAISED}")]
    Version(u8),
    #[error("its checksum is {found:08x}, expected {stored:08x}")]
    Checksum { stored: u32, found: u32 },
    #[error("its content cannot be parsed")]
    Content(#[source] serde_json::Error),
}

fn checksum(version: u8, json: &[u8]) -> u32 {
    let mut hash = crc32fast::Hasher::new();
    hash.update(&[version]);
    hash.update(json);
    hash.finalize()
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, serde_json::Error> {
    encode_as(VERSION, value)
}

pub(crate) fn encode_state(state: &ClusterState) -> Result<Vec<u8>, serde_json::Error> {
    encode_as(if state.level.is_first() { VERSION } else { VERSION_RAISED }, state)
}

/// Encodes only the field `level` of a state above the first cluster level.
pub(crate) fn encode_level(level: Level) -> Result<Vec<u8>, serde_json::Error> {
    encode_as(VERSION_RAISED, &serde_json::json!({ "level": level }))
}

fn encode_as<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = vec![0; HEAD_BYTES];
    serde_json::to_writer(&mut bytes, value)?;
    let head = head(version, bytes.get(HEAD_BYTES..).unwrap_or_default());
    bytes.iter_mut().zip(head).for_each(|(byte, value)| *byte = value);
    Ok(bytes)
}

/// The header that precedes a record's JSON.
pub(crate) fn head(version: u8, json: &[u8]) -> [u8; HEAD_BYTES] {
    let [crc0, crc1, crc2, crc3] = checksum(version, json).to_le_bytes();
    [version, crc0, crc1, crc2, crc3]
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (&[version, crc0, crc1, crc2, crc3], json) =
        bytes.split_first_chunk::<HEAD_BYTES>().ok_or(DecodeError::Short(bytes.len()))?;
    if !(VERSION..=VERSION_RAISED).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let stored = u32::from_le_bytes([crc0, crc1, crc2, crc3]);
    let found = checksum(version, json);
    if stored != found {
        return Err(DecodeError::Checksum { stored, found });
    }
    serde_json::from_slice(json).map_err(DecodeError::Content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_a_raised_state_is_closed_to_the_first_release() {
        for (level, version) in [(policies::Level::FIRST, 1), (policies::Level::PROOFS, 2)] {
            let state = ClusterState { level, ..ClusterState::default() };
            let bytes = encode_state(&state).unwrap();
            assert_eq!((bytes[0], decode::<ClusterState>(&bytes).unwrap()), (version, state));
        }
    }

    proptest! {
        #[test]
        fn a_record_comes_back_and_every_flipped_bit_is_noticed(text in ".{0,60}", at in any::<usize>(), bit in 0_u8..8) {
            let mut bytes = encode(&text).unwrap();
            prop_assert_eq!(decode::<String>(&bytes).unwrap(), text);
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            prop_assert!(decode::<String>(&bytes).is_err());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            prop_assert!(decode::<String>(&bytes).is_err());
        }
    }
}
