//! The keys in `seal.key`, and what is derived from each.
//!
//! The file has one key on each line, oldest first. The last is the *current* key. A rotation first adds its key on every member as a line
//! that begins with `next`, and only then makes it current, so every member can always decrypt what another has encrypted.
//!
//! A former member may know an earlier key. So nothing that an earlier key signs is believed, and nothing new is encrypted with it.

use agent_protocol::key::Key;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use ha_api::security::secrets::KEY_BYTES;
use std::sync::Arc;
use zeroize::Zeroizing;

const NEXT: &str = "next ";

/// What is derived from one line of the file.
pub(crate) struct SealKey {
    pub(super) secrets: XChaCha20Poly1305,
    pub(crate) backups: XChaCha20Poly1305,
    pub(super) destinations: Zeroizing<[u8; KEY_BYTES]>,
    pub(crate) join_codes: Key,
    pub(crate) watermarks: Key,
    pub(crate) comparisons: Key,
    /// Changes the incarnation in this key's watermarks. Agents keep one watermark for each incarnation, and must keep that of the
    /// [previous](KeyRing::previous) key too.
    pub(crate) incarnation_mask: u64,
}

impl SealKey {
    fn derive(key: &[u8], is_first: bool) -> Option<SealKey> {
        let derive = |purpose| Zeroizing::new(blake3::derive_key(purpose, key));
        let mask = u64::from_le_bytes(*derive("ha-supervisor incarnations version 1").first_chunk()?);

        Some(SealKey {
            secrets: XChaCha20Poly1305::new_from_slice(key).ok()?,
            backups: XChaCha20Poly1305::new_from_slice(derive("ha-supervisor backups version 1").as_ref())
                .ok()?,
            destinations: derive("ha-supervisor destinations version 1"),
            join_codes: Key::new(*derive("ha-supervisor join codes version 1")),
            watermarks: Key::new(*derive("ha-supervisor marks version 1")),
            comparisons: Key::new(*derive("ha-supervisor comparisons version 1")),
            incarnation_mask: if is_first { 0 } else { mask },
        })
    }
}

pub(crate) struct KeyRing {
    pub(crate) current: Arc<SealKey>,
    /// The key that was current before. A member that is rolled back to before the last rotation can verify only this key's watermarks.
    pub(crate) previous: Option<Arc<SealKey>>,
    /// All earlier keys, and those of rotations that have not finished here.
    pub(crate) others: Vec<Arc<SealKey>>,
}

impl KeyRing {
    /// `None` unless the key has 32 bytes.
    pub(super) fn of_one(key: &[u8]) -> Option<KeyRing> {
        Some(KeyRing { current: Arc::new(SealKey::derive(key, true)?), previous: None, others: vec![] })
    }

    /// `None` unless every line is a key, and one of them is current.
    pub(super) fn parse(file: &str) -> Option<KeyRing> {
        let (mut current, mut previous, mut others) = (None, None, vec![]);
        for (position, line) in lines(file).enumerate() {
            let next = line.strip_prefix(NEXT);
            let bytes = Zeroizing::new(super::from_hex(next.unwrap_or(line))?);
            let key = Arc::new(SealKey::derive(&bytes, position == 0)?);

            if next.is_some() {
                others.push(key);
            } else {
                previous = current.replace(key);
                others.extend(previous.clone());
            }
        }
        Some(KeyRing { current: current?, previous, others })
    }

    /// The key that the cluster was founded with.
    pub(crate) fn first(&self) -> &SealKey {
        if self.previous.is_some() { self.others.first().unwrap_or(&self.current) } else { &self.current }
    }

    /// The current key first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<SealKey>> {
        std::iter::once(&self.current).chain(&self.others)
    }
}

fn lines(file: &str) -> impl Iterator<Item = &str> {
    file.lines().map(str::trim).filter(|line| !line.is_empty())
}

fn text_of<'a>(lines: impl Iterator<Item = &'a str>) -> Zeroizing<String> {
    Zeroizing::new(lines.flat_map(|line| [line, "\n"]).collect())
}

/// Whether the key that was added last has not become current.
pub(crate) fn has_unused_key(file: &str) -> bool {
    lines(file).last().is_some_and(|line| line.starts_with(NEXT))
}

/// The file with `key` as a next key. `None` if that is no key.
pub(crate) fn with_next(file: &str, key: &str) -> Option<Zeroizing<String>> {
    KeyRing::of_one(&Zeroizing::new(super::from_hex(key)?))?;

    let line = Zeroizing::new(format!("{NEXT}{key}"));
    let is_new = !lines(file).any(|it| it.ends_with(key));
    Some(text_of(lines(file).chain(is_new.then_some(line.as_str()))))
}

/// The file with `key` as the current key. `None` unless it is the key that was added last.
pub(crate) fn with_current(file: &str, key: &str) -> Option<Zeroizing<String>> {
    let mut lines = Vec::from_iter(lines(file));
    let last = lines.pop()?;
    let is_newest = last.strip_prefix(NEXT).unwrap_or(last) == key;

    is_newest.then(|| text_of(lines.into_iter().chain([key])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> String {
        digit.repeat(2 * KEY_BYTES)
    }

    fn current(file: &str) -> Key {
        KeyRing::parse(file).unwrap().current.join_codes.clone()
    }

    #[test]
    fn a_key_becomes_current_in_two_steps_that_can_be_repeated() {
        let added = with_next(&key("a"), &key("b")).unwrap();
        assert!(current(&added) == current(&key("a")));
        assert_eq!(with_next(&added, &key("b")).unwrap(), added);

        let used = with_current(&added, &key("b")).unwrap();
        assert!(current(&used) == current(&key("b")));
        assert_eq!(with_current(&used, &key("b")).unwrap(), used);
        assert_eq!(KeyRing::parse(&used).unwrap().all().count(), 2);
    }

    #[test]
    fn the_key_of_an_interrupted_rotation_stays_but_cannot_become_current() {
        let added = with_next(&with_next(&key("a"), &key("b")).unwrap(), &key("c")).unwrap();
        assert!(with_current(&added, &key("b")).is_none() && with_current(&added, &key("d")).is_none());

        let used = with_current(&added, &key("c")).unwrap();
        assert!(has_unused_key(&added) && !has_unused_key(&used));
        assert!(KeyRing::parse(&used).unwrap().previous.unwrap().join_codes == current(&key("a")));
        assert_eq!(KeyRing::parse(&used).unwrap().all().count(), 3);
    }

    #[test]
    fn a_file_needs_a_current_key_and_nothing_but_keys() {
        assert!(KeyRing::parse(&format!("{}\r\n\r\n{}\r\n", key("a"), key("B"))).is_some());
        for wrong in [String::new(), format!("next {}", key("a")), format!("{}\nabcd", key("a"))] {
            assert!(KeyRing::parse(&wrong).is_none(), "{wrong}");
        }
        assert!(with_next(&key("a"), "abcd").is_none());
    }
}
