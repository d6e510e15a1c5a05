//! The form of every record on disk: one version byte, a CRC-32 (little endian), JSON.
//!
//! Why it exists: a record that was damaged, or written by a newer program, must be noticed before it is believed.
//! What it never does: repair. A damaged record is an error that names itself.
//!
//! JSON, because an operator with nothing but `strings` can read it at three in the morning, and because unknown
//! fields survive a downgrade; the log holds tens of entries a second at most. The checksum covers the version byte.

use policies::ClusterState;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Version of the records' form. A program reads its own and all earlier ones.
pub(crate) const VERSION: u8 = 1;
/// The same form, for a state above the first cluster level. A program that knows nothing of levels would skip that field and
/// go on by the wrong rules; this number makes it refuse the record.
const VERSION_RAISED: u8 = 2;
const HEAD_BYTES: usize = 5;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BadRecord {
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

pub(crate) fn seal<T: Serialize>(value: &T) -> Result<Vec<u8>, serde_json::Error> {
    seal_as(VERSION, value)
}

pub(crate) fn seal_state(state: &ClusterState) -> Result<Vec<u8>, serde_json::Error> {
    seal_as(if state.level.is_first() { VERSION } else { VERSION_RAISED }, state)
}

fn seal_as<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = vec![0; HEAD_BYTES];
    serde_json::to_writer(&mut bytes, value)?;
    let head = head(version, bytes.get(HEAD_BYTES..).unwrap_or_default());
    bytes.iter_mut().zip(head).for_each(|(byte, value)| *byte = value);
    Ok(bytes)
}

/// What stands before the JSON of a record.
pub(crate) fn head(version: u8, json: &[u8]) -> [u8; HEAD_BYTES] {
    let [crc0, crc1, crc2, crc3] = checksum(version, json).to_le_bytes();
    [version, crc0, crc1, crc2, crc3]
}

pub(crate) fn open<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BadRecord> {
    let (&[version, crc0, crc1, crc2, crc3], json) =
        bytes.split_first_chunk::<HEAD_BYTES>().ok_or(BadRecord::Short(bytes.len()))?;
    if !(VERSION..=VERSION_RAISED).contains(&version) {
        return Err(BadRecord::Version(version));
    }
    let stored = u32::from_le_bytes([crc0, crc1, crc2, crc3]);
    let found = checksum(version, json);
    if stored != found {
        return Err(BadRecord::Checksum { stored, found });
    }
    serde_json::from_slice(json).map_err(BadRecord::Content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_a_raised_state_is_closed_to_the_first_release() {
        for (level, version) in [(policies::Level::FIRST, 1), (policies::Level::PROOFS, 2)] {
            let state = ClusterState { level, ..ClusterState::default() };
            let bytes = seal_state(&state).unwrap();
            assert_eq!((bytes[0], open::<ClusterState>(&bytes).unwrap()), (version, state));
        }
    }

    proptest! {
        #[test]
        fn a_record_comes_back_and_every_flipped_bit_is_noticed(text in ".{0,60}", at in any::<usize>(), bit in 0_u8..8) {
            let mut bytes = seal(&text).unwrap();
            prop_assert_eq!(open::<String>(&bytes).unwrap(), text);
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            prop_assert!(open::<String>(&bytes).is_err());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            prop_assert!(open::<String>(&bytes).is_err());
        }
    }
}
