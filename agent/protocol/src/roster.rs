//! Wire format of the member list that members send to agents. Pure encoding and decoding.
//!
//! ```text
//! offset  bytes  what (numbers are little-endian)
//!      0      4  "HAR", version 1
//!      4      8  log index of the membership
//!     12   26 n  for each member: id (8), IPv6 or IPv4-mapped address (16), port (2; 0 if the sender does not know it)
//!    end     16  BLAKE3 of all before, keyed with a key derived from the node's, its first 16 bytes
//! ```
//!
//! A replay is harmless: an older list is ignored, and no list removes a configured address.

use crate::MEMBERS_MAX;
use crate::key::Key;
use crate::signing::{MAC_BYTES, is_same_mac, mac_of};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use vocabulary::MemberId;

pub const HEAD: [u8; 4] = *b"HAR\x01";
const CONTEXT: &str = "ha-agent lists of members version 1";
const ENTRY_BYTES: usize = 26;
pub const ROSTER_BYTES_MAX: usize = HEAD.len() + 8 + MEMBERS_MAX * ENTRY_BYTES + MAC_BYTES;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    pub version: u64,
    /// Each member's heartbeat address.
    pub members: BTreeMap<MemberId, Option<SocketAddr>>,
}

fn mac(signed: &[u8], key: &Key) -> [u8; MAC_BYTES] {
    mac_of(signed, &Key::new(blake3::derive_key(CONTEXT, key.bytes())))
}

impl Roster {
    /// Adopts `other` unless it is older. Keeps a known address if `other` has none for that member.
    pub fn merge(&mut self, mut other: Roster) {
        if other.version >= self.version {
            for (id, address) in &mut other.members {
                *address = address.or(self.members.get(id).copied().flatten());
            }
            *self = other;
        }
    }

    pub fn encode(&self, key: &Key) -> Vec<u8> {
        let mut bytes = [&HEAD[..], &self.version.to_le_bytes()].concat();
        for (id, address) in self.members.iter().take(MEMBERS_MAX) {
            let ip = match address.map(|it| it.ip()) {
                Some(IpAddr::V4(ip)) => ip.to_ipv6_mapped(),
                Some(IpAddr::V6(ip)) => ip,
                None => Ipv6Addr::UNSPECIFIED,
            };
            bytes.extend(id.0.to_le_bytes());
            bytes.extend(ip.octets());
            bytes.extend(address.map_or(0, |it| it.port()).to_le_bytes());
        }
        bytes.extend(mac(&bytes, key));
        bytes
    }

    /// The list, if it was made with this node's key.
    pub fn verify(datagram: &[u8], key: &Key) -> Option<Roster> {
        let (signed, found) = datagram.split_last_chunk::<MAC_BYTES>()?;
        let (version, entries) = signed.strip_prefix(&HEAD)?.split_first_chunk::<8>()?;
        let (entries, []) = entries.as_chunks::<ENTRY_BYTES>() else { return None };
        if entries.len() > MEMBERS_MAX || !is_same_mac(&mac(signed, key), found) {
            return None;
        }
        let member = |entry: &[u8; ENTRY_BYTES]| {
            let (id, rest) = entry.split_first_chunk::<8>()?;
            let ip = Ipv6Addr::from(*rest.first_chunk::<16>()?).to_canonical();
            let port = u16::from_le_bytes(*rest.last_chunk()?);
            Some((MemberId(u64::from_le_bytes(*id)), (port != 0).then_some(SocketAddr::new(ip, port))))
        };
        Some(Roster {
            version: u64::from_le_bytes(*version),
            members: entries.iter().map(member).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn roster(version: u64, members: &[(u64, &str)]) -> Roster {
        Roster { version, members: members.iter().map(|(id, at)| (MemberId(*id), at.parse().ok())).collect() }
    }

    #[test]
    fn a_newer_list_says_who_is_a_member_and_forgets_no_address() {
        let mut known = roster(5, &[(1, "10.0.0.1:1"), (2, "10.0.0.2:1")]);
        known.merge(roster(4, &[(9, "10.0.0.9:1")]));
        known.merge(roster(6, &[(2, ""), (3, "10.0.0.3:1")]));
        assert_eq!(known, roster(6, &[(2, "10.0.0.2:1"), (3, "10.0.0.3:1")]));
    }

    proptest! {
        #[test]
        fn only_a_whole_list_with_the_nodes_key_is_read(bit in 0_usize..106 * 8, other in any::<Vec<u8>>()) {
            let (key, sent) = (Key::new([7; 32]), roster(9, &[(1, "10.0.0.1:7301"), (2, ""), (4, "[fd00::4]:7301")]));
            let mut bytes = sent.encode(&key);
            prop_assert_eq!(Roster::verify(&bytes, &key), Some(sent));
            prop_assert_eq!(Roster::verify(&bytes, &Key::new([8; 32])), None);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Roster::verify(&bytes, &key), None);
            prop_assert_eq!(Roster::verify(&other, &key), None);
        }
    }
}
