//! How an agent gets its key: the join code, and the datagrams that redeem it at the members' heartbeat port. No I/O here.
//!
//! The code holds a secret that only the members can compute. It authenticates requests and replies. Both sides derive the
//! agent's key from that secret and the request's nonce, so neither the secret nor the key is ever sent.
//!
//! ```text
//! code, in hexadecimal   ticket (12 bytes), secret (16), checksum of these and the node's tag (4)
//! ticket                 expiry in seconds since 1970 (4), fingerprint of the key that the code replaces (8)
//! datagram, 1024 bytes   "HAJ" (request) or "HAK" (reply), version 1, node tag (8), ticket, JSON padded with blanks,
//!                        keyed BLAKE3 of all this (32)
//! ```

use crate::heartbeat::NodeTag;
use crate::key::Key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use vocabulary::{NodeId, Sealed, Wall};
use zeroize::Zeroizing;

/// The datagram size. It is the same for requests and replies, so that a member never sends more than it received.
pub const DATAGRAM_BYTES: usize = 1024;
const SIGNED_BYTES: usize = DATAGRAM_BYTES - blake3::OUT_LEN;

const CHECKSUM: &str = "ha-agent join version 1 checksum";
const DATAGRAMS: &str = "ha-agent join version 1 datagrams";
const AGENT_KEY: &str = "ha-agent join version 1 agent key";

pub type Nonce = [u8; 16];

/// A join request. It is sent repeatedly; only the first copy that reaches the leader has an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub node: NodeId,
    pub nonce: Nonce,
    /// The machine's SMBIOS UUID.
    pub uuid: Option<String>,
    /// The address that the request was sent to. The reply echoes it, because a member with several addresses may reply from a different
    /// one.
    pub to: SocketAddr,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinReply {
    pub nonce: Nonce,
    pub to: SocketAddr,
    pub outcome: JoinOutcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JoinOutcome {
    /// This member is not the leader, or has no quorum.
    Undecided,
    Refused(String),
    Joined {
        /// The UUID matches the node's GUID. False if one of them is unknown.
        verified: bool,
        /// The sequence of the node's newest heartbeat. Set once this member accepts only the new key.
        sequence: Option<u64>,
        /// The cluster accepts reports from holder processes, but has received none under the new key yet.
        #[serde(default)]
        awaits_holder: bool,
    },
}

/// The message type. It is authenticated, so a request cannot pass for a reply.
#[derive(Clone, Copy, Debug)]
pub enum JoinMessageKind {
    Request,
    Reply,
}

impl JoinMessageKind {
    fn head(self) -> &'static [u8] {
        match self {
            JoinMessageKind::Request => b"HAJ\x01",
            JoinMessageKind::Reply => b"HAK\x01",
        }
    }
}

/// The public part of a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub node: NodeTag,
    expires: u32,
    replaces: [u8; 8],
}

impl Ticket {
    /// `key` is the node's current key. Joining changes it, which makes the code single-use.
    pub fn new(node: &NodeId, key: Option<&Sealed>, expires: Wall) -> Ticket {
        let expires = u32::try_from(expires.0 / 1000).unwrap_or(u32::MAX);
        Ticket { node: NodeTag::of(node.as_str()), expires, replaces: fingerprint(key) }
    }

    /// The unauthenticated ticket of a request; [`Code::decode`] authenticates it.
    pub fn of_request(datagram: &[u8]) -> Option<Ticket> {
        if datagram.len() != DATAGRAM_BYTES {
            return None;
        }

        let (tag, rest) = datagram.strip_prefix(JoinMessageKind::Request.head())?.split_first_chunk()?;
        Some(Ticket::split(NodeTag(u64::from_le_bytes(*tag)), rest)?.0)
    }

    pub fn expires(&self) -> Wall {
        Wall(u64::from(self.expires) * 1000)
    }

    pub fn replaces(&self, key: Option<&Sealed>) -> bool {
        self.replaces == fingerprint(key)
    }

    fn split(node: NodeTag, bytes: &[u8]) -> Option<(Ticket, &[u8])> {
        let (expires, rest) = bytes.split_first_chunk()?;
        let (replaces, rest) = rest.split_first_chunk()?;
        Some((Ticket { node, expires: u32::from_le_bytes(*expires), replaces: *replaces }, rest))
    }

    fn bytes(&self) -> Vec<u8> {
        [&self.node.0.to_le_bytes()[..], &self.expires.to_le_bytes(), &self.replaces].concat()
    }
}

fn fingerprint(key: Option<&Sealed>) -> [u8; 8] {
    digest(blake3::Hasher::new().update(key.map_or("", |key| &key.0).as_bytes()))
}

fn digest<const N: usize>(hasher: &blake3::Hasher) -> [u8; N] {
    let mut bytes = [0; N];
    hasher.finalize_xof().fill(&mut bytes);
    bytes
}

#[derive(Clone, PartialEq, Eq)]
pub struct Code {
    ticket: Ticket,
    secret: Zeroizing<[u8; 16]>,
}

impl std::fmt::Debug for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<code>")
    }
}

impl Code {
    /// Derives the join code. Every member computes the same code from a ticket, so no code has to be stored.
    pub fn new(cluster: &Key, ticket: Ticket) -> Code {
        let secret = digest(blake3::Hasher::new_keyed(cluster.bytes()).update(&ticket.bytes()));
        Code { ticket, secret: Zeroizing::new(secret) }
    }

    /// `None` if the text is incomplete, mistyped, or the code of another node.
    pub fn parse(node: &NodeId, text: &str) -> Option<Code> {
        let whole: Key = text.parse().ok()?;
        let (ticket, rest) = Ticket::split(NodeTag::of(node.as_str()), whole.bytes())?;
        let code = Code { ticket, secret: Zeroizing::new(*rest.first_chunk()?) };
        code.text().eq_ignore_ascii_case(text).then_some(code)
    }

    pub fn text(&self) -> Zeroizing<String> {
        let (Ticket { expires, replaces, .. }, mut whole) = (self.ticket, [0; 32]);
        let parts = expires.to_le_bytes().into_iter().chain(replaces).chain(*self.secret);
        for (place, byte) in whole.iter_mut().zip(parts.chain(*self.derive(CHECKSUM, &[]).bytes())) {
            *place = byte;
        }
        Key::new(whole).to_hex()
    }

    pub fn agent_key(&self, nonce: &Nonce) -> Key {
        self.derive(AGENT_KEY, nonce)
    }

    /// Fails if the message does not fit.
    pub fn encode(&self, kind: JoinMessageKind, message: &impl Serialize) -> std::io::Result<Vec<u8>> {
        let mut datagram = [kind.head(), &self.ticket.bytes(), &serde_json::to_vec(message)?].concat();
        if datagram.len() > SIGNED_BYTES {
            return Err(std::io::Error::other("the message is too long for one datagram"));
        }
        datagram.resize(SIGNED_BYTES, b' ');
        let mac = self.mac(&datagram);
        datagram.extend(mac.as_bytes());
        Ok(datagram)
    }

    /// Authenticates the datagram, then parses it. `blake3::Hash` compares in constant time.
    pub fn decode<M: DeserializeOwned>(&self, kind: JoinMessageKind, datagram: &[u8]) -> Option<M> {
        let (signed, _) =
            datagram.split_at_checked(SIGNED_BYTES).filter(|(signed, mac)| self.mac(signed) == **mac)?;
        serde_json::from_slice(
            signed.strip_prefix(kind.head())?.strip_prefix(self.ticket.bytes().as_slice())?,
        )
        .ok()
    }

    fn mac(&self, signed: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(self.derive(DATAGRAMS, &[]).bytes(), signed)
    }

    fn derive(&self, context: &str, more: &[u8]) -> Key {
        let mut hasher = blake3::Hasher::new_derive_key(context);
        Key::new(digest(hasher.update(&*self.secret).update(&self.ticket.bytes()).update(more)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn node() -> NodeId {
        "db-1".parse().unwrap()
    }

    fn code(cluster: u8) -> Code {
        Code::new(&Key::new([cluster; 32]), Ticket::new(&node(), None, Wall(7000)))
    }

    #[test]
    fn a_truncated_or_mistyped_code_or_that_of_another_node_is_invalid() {
        let text = code(1).text();
        assert_eq!(Code::parse(&node(), &text.to_uppercase()), Some(code(1)));
        assert_eq!(Code::parse(&"db-2".parse().unwrap(), &text), None);
        for at in 0..text.len() {
            assert_eq!(Code::parse(&node(), &text[..at]), None);
            let other = if &text[at..=at] == "0" { "1" } else { "0" };
            assert_eq!(Code::parse(&node(), &[&text[..at], other, &text[at + 1..]].concat()), None);
        }
    }

    #[test]
    fn a_member_accepts_only_an_unchanged_request_of_its_own_cluster() {
        let read = |cluster, datagram: &[u8]| {
            Code::new(&Key::new([cluster; 32]), Ticket::of_request(datagram)?)
                .decode::<u8>(JoinMessageKind::Request, datagram)
        };
        let datagram = code(1).encode(JoinMessageKind::Request, &7).unwrap();
        assert_eq!((read(1, &datagram), read(2, &datagram)), (Some(7), None));
        assert_eq!(code(1).decode::<u8>(JoinMessageKind::Reply, &datagram), None);
        assert!(!datagram.windows(16).any(|part| part == *code(1).secret));
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!((read(1, &changed), read(1, &datagram[..at])), (None, None), "{at}");
        }
        assert!(code(1).encode(JoinMessageKind::Reply, &"x".repeat(1000)).is_err());
    }

    proptest! {
        #[test]
        fn noise_is_rejected(text in ".{0,70}", bytes in prop::collection::vec(any::<u8>(), 1018..1023)) {
            prop_assert_eq!(Code::parse(&node(), &text), None);
            let datagram = [JoinMessageKind::Request.head(), &bytes].concat();
            prop_assert_eq!(Ticket::of_request(&datagram).is_some(), datagram.len() == DATAGRAM_BYTES);
            prop_assert_eq!(code(1).decode::<JoinRequest>(JoinMessageKind::Request, &datagram), None);
        }
    }
}
