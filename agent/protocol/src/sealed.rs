//! Authenticated requests from a node to a member, over plain HTTP.
//!
//! Both bodies are a nonce and JSON, sealed by XChaCha20-Poly1305 under a key derived from the node's. A response also
//! authenticates the request's nonce, so a replayed response is never accepted. Each protocol must make a replayed request harmless.
//!
//! A nonce is random, or begins with a [`RequestNumber`]. Members of 0.3 accept a number there, and would refuse one in a login's JSON.

use crate::key::Key;
use chacha20poly1305::aead::{Aead, Generate, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use vocabulary::BootId;

/// One protocol. Each direction of each protocol has its own key.
#[derive(Clone, Copy, Debug)]
pub struct SealedChannel {
    requests: &'static str,
    responses: &'static str,
    /// Maximum size of a request or response body.
    pub bytes_max: usize,
}

/// The disk guard's protocol: `POST /boot/disk/NODE` at the boot service.
pub const DISKS: SealedChannel = SealedChannel {
    requests: "ha-agent questions about disks version 1",
    responses: "ha-agent answers about disks version 1",
    bytes_max: 16 << 10,
};

/// The holder's protocol: `POST /hold/NODE`, at the TCP port that has the same number as the member's UDP heartbeat port.
pub const HOLDER: SealedChannel = SealedChannel {
    requests: "ha-agent holder requests version 1",
    responses: "ha-agent holder answers version 1",
    bytes_max: 1 << 20,
};

/// Orders the requests of one boot. A random nonce reads as a number of a boot that nobody knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestNumber {
    pub boot: BootId,
    pub sequence: u64,
}

impl RequestNumber {
    /// The last eight bytes stay random.
    fn nonce(self) -> XNonce {
        let mut nonce = random_nonce();
        let number = [self.boot.0, self.sequence].into_iter().flat_map(u64::to_le_bytes);
        nonce.iter_mut().zip(number).for_each(|(byte, of_number)| *byte = of_number);
        nonce
    }

    fn of(nonce: &XNonce) -> RequestNumber {
        let mut words = nonce.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word));
        let mut next = || words.next().unwrap_or_default();
        RequestNumber { boot: BootId(next()), sequence: next() }
    }
}

pub struct Responder {
    context: &'static str,
    nonce: XNonce,
    key: Key,
}

/// A request that awaits its response.
pub struct PendingCall(Responder);

impl PendingCall {
    /// The response, if it is authentic and answers this request.
    pub fn read_response<T: DeserializeOwned>(self, body: &[u8]) -> Option<T> {
        let Responder { context, nonce, key } = self.0;
        open(context, &key, &nonce, body).map(|(_, response)| response)
    }
}

impl SealedChannel {
    /// The body of a request, and what is needed to read its response.
    ///
    /// # Errors
    /// The request cannot be encoded as JSON.
    pub fn write_request(
        &self,
        request: &impl Serialize,
        number: Option<RequestNumber>,
        key: Key,
    ) -> io::Result<(Vec<u8>, PendingCall)> {
        let nonce = number.map_or_else(random_nonce, RequestNumber::nonce);
        let body = seal(self.requests, &key, &nonce, &[], request)?;
        Ok((body, PendingCall(Responder { context: self.responses, nonce, key })))
    }

    /// The request, if it was made with this key.
    pub fn read_request<T: DeserializeOwned>(&self, body: &[u8], key: Key) -> Option<(T, Responder)> {
        let (nonce, request) = open(self.requests, &key, &[], body)?;
        Some((request, Responder { context: self.responses, nonce, key }))
    }
}

impl Responder {
    /// The number of the request.
    pub fn number(&self) -> RequestNumber {
        RequestNumber::of(&self.nonce)
    }

    /// # Errors
    /// The response cannot be encoded as JSON.
    pub fn respond(self, response: &impl Serialize) -> io::Result<Vec<u8>> {
        seal(self.context, &self.key, &random_nonce(), &self.nonce, response)
    }
}

fn cipher(context: &str, key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&blake3::derive_key(context, key.bytes()).into())
}

fn random_nonce() -> XNonce {
    XNonce::generate()
}

fn seal(context: &str, key: &Key, nonce: &XNonce, aad: &[u8], value: &impl Serialize) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    let sealed = cipher(context, key).encrypt(nonce, Payload { msg: &json, aad });
    Ok([&nonce[..], &sealed.map_err(|_| io::Error::other("too long to encrypt"))?].concat())
}

fn open<T: DeserializeOwned>(context: &str, key: &Key, aad: &[u8], body: &[u8]) -> Option<(XNonce, T)> {
    let (nonce, msg) = body.split_first_chunk::<24>()?;
    let nonce = XNonce::from(*nonce);
    let json = cipher(context, key).decrypt(&nonce, Payload { msg, aad }).ok()?;
    Some((nonce, serde_json::from_slice(&json).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_the_whole_answer_to_this_request_is_read(bit in 0_usize..48 * 8, other in any::<Vec<u8>>()) {
            let (key, other_key) = (Key::new([7; 32]), Key::new([8; 32]));
            let new_request = || {
                let (body, PendingCall(call)) = DISKS.write_request(&"login", None, key.clone()).unwrap();
                (call.nonce, body)
            };
            let read = |channel: SealedChannel, body: &[u8]| channel.read_request::<String>(body, key.clone());
            let ((nonce, request), (later, _)) = (new_request(), new_request());
            let mut body = read(DISKS, &request).unwrap().1.respond(&"a secret").unwrap();
            prop_assert!(!body.windows(6).any(|it| it == b"secret"));
            let open_response = |key, nonce: XNonce, body: &[u8]| Some(open::<String>(DISKS.responses, key, &nonce, body)?.1);
            prop_assert_eq!(open_response(&key, nonce, &body), Some("a secret".to_owned()));
            prop_assert_eq!(open_response(&key, later, &body), None);
            prop_assert_eq!(open_response(&other_key, nonce, &body), None);
            body[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(open_response(&key, nonce, &body), None);
            prop_assert!(read(DISKS, &other).is_none());
            prop_assert!(read(HOLDER, &request).is_none());
        }
    }
}
