//! The MAC of all datagrams, and the layout of those that have a heartbeat's size: a head of 8 bytes, five numbers and the MAC.

use crate::key::Key;
use subtle::ConstantTimeEq;

pub(crate) const MAC_BYTES: usize = 16;
pub(crate) const SIGNED_BYTES: usize = 48;

type Mac = [u8; MAC_BYTES];

pub(crate) fn mac_of(signed: &[u8], key: &Key) -> Mac {
    let mut mac = [0; MAC_BYTES];
    for (to, from) in mac.iter_mut().zip(blake3::keyed_hash(key.bytes(), signed).as_bytes()) {
        *to = *from;
    }
    mac
}

/// Compares in constant time. It does so as one number, because `subtle` makes a call for each element of a slice.
pub(crate) fn is_same_mac(expected: &Mac, found: &Mac) -> bool {
    u128::from_le_bytes(*expected).ct_eq(&u128::from_le_bytes(*found)).into()
}

pub(crate) fn sign_words(head: [u8; 8], words: [u64; 5], key: &Key) -> [u8; SIGNED_BYTES + MAC_BYTES] {
    let mut datagram = [0; SIGNED_BYTES + MAC_BYTES];
    let (signed, mac) = datagram.split_at_mut(SIGNED_BYTES);
    let (head_bytes, word_bytes) = signed.split_at_mut(head.len());

    head_bytes.copy_from_slice(&head);
    word_bytes.copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
    mac.copy_from_slice(&mac_of(signed, key));
    datagram
}

/// The head and the numbers, if [`sign_words`] has made the datagram with this key.
pub(crate) fn verify_words(datagram: &[u8], key: &Key) -> Option<([u8; 8], [u64; 5])> {
    let (signed, mac) = datagram.split_last_chunk::<MAC_BYTES>()?;
    let ([head, words @ ..], []) = signed.as_chunks::<8>() else { return None };
    let words: [[u8; 8]; 5] = words.try_into().ok()?;

    is_same_mac(&mac_of(signed, key), mac).then(|| (*head, words.map(u64::from_le_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: [u8; 8] = *b"any head";
    const WORDS: [u64; 5] = [1, 2, 3, 4, 5];

    #[test]
    fn every_bit_counts() {
        let key = Key::new([7; 32]);
        let datagram = sign_words(HEAD, WORDS, &key);
        assert_eq!(verify_words(&datagram, &key), Some((HEAD, WORDS)));

        for bit in 0..datagram.len() * 8 {
            let mut changed = datagram;
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(verify_words(&changed, &key), None, "bit {bit}");
        }
    }

    #[test]
    fn an_authentic_datagram_of_another_length_is_refused() {
        let key = Key::new([7; 32]);
        for length in 0..2 * SIGNED_BYTES {
            let mut datagram = vec![1; length];
            datagram.extend(mac_of(&datagram, &key));
            assert_eq!(verify_words(&datagram, &key).is_some(), length == SIGNED_BYTES, "{length} bytes");
        }
    }
}
