//! Authenticated requests from a node to a member, over plain HTTP.
//!
//! Both bodies are a random nonce and JSON, sealed by XChaCha20-Poly1305 under a key derived from the node's. An answer's seal also
//! covers the request's nonce, so a recorded answer is never accepted. Each protocol must make a recorded request harmless.

use crate::key::Key;
use chacha20poly1305::aead::{Aead, OsRng, Payload};
use chacha20poly1305::{AeadCore, KeyInit, XChaCha20Poly1305, XNonce};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::time::Duration;

/// One protocol. Each direction of each has a key of its own.
#[derive(Clone, Copy, Debug)]
pub struct Channel {
    requests: &'static str,
    answers: &'static str,
    /// Of either body.
    pub bytes_max: usize,
}

/// The guard of a local disk, by `POST /boot/disk/NODE` at the boot service.
pub const DISKS: Channel = Channel {
    requests: "ha-agent questions about disks version 1",
    answers: "ha-agent answers about disks version 1",
    bytes_max: 16 << 10,
};

/// The holder, by `POST /hold/NODE` at the TCP port with the number of the member's heartbeat port.
pub const HOLDER: Channel = Channel {
    requests: "ha-agent holder requests version 1",
    answers: "ha-agent holder answers version 1",
    bytes_max: 1 << 20,
};

/// The way back to the sender of one request.
pub struct Reply {
    context: &'static str,
    nonce: XNonce,
    key: Key,
}

impl Channel {
    /// Sends one request, and waits for its answer for `limit`.
    ///
    /// # Errors
    /// There was no authentic answer.
    pub fn ask<T: DeserializeOwned>(
        &self,
        http: &ureq::Agent,
        url: &str,
        key: &Key,
        request: &impl Serialize,
        limit: Duration,
    ) -> Result<T, Box<dyn std::error::Error>> {
        let (nonce, body) = seal(self.requests, key, &[], request)?;
        let request = http.post(url).config().proxy(None).timeout_recv_response(None);
        let mut answer = request.timeout_global(Some(limit)).build().send(body.as_slice())?;
        let body = answer.body_mut().with_config().limit(self.bytes_max as u64).read_to_vec()?;
        Ok(match answer.status().as_u16() {
            200 => open(self.answers, key, &nonce, &body).ok_or("its answer is not authentic")?.1,
            400 => return Err("it refuses this node's agent key".into()),
            503 => return Err("not the leader".into()),
            other => return Err(format!("HTTP status {other}").into()),
        })
    }

    /// The request, if it was made with this key.
    pub fn read_request<T: DeserializeOwned>(&self, body: &[u8], key: Key) -> Option<(T, Reply)> {
        let (nonce, request) = open(self.requests, &key, &[], body)?;
        Some((request, Reply { context: self.answers, nonce, key }))
    }
}

impl Reply {
    /// # Errors
    /// The answer cannot be written as JSON.
    pub fn with(self, answer: &impl Serialize) -> io::Result<Vec<u8>> {
        seal(self.context, &self.key, &self.nonce, answer).map(|(_, body)| body)
    }
}

fn cipher(context: &str, key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&blake3::derive_key(context, key.bytes()).into())
}

fn seal(context: &str, key: &Key, aad: &[u8], value: &impl Serialize) -> io::Result<(XNonce, Vec<u8>)> {
    let (nonce, json) = (XChaCha20Poly1305::generate_nonce(OsRng), serde_json::to_vec(value)?);
    let sealed = cipher(context, key).encrypt(&nonce, Payload { msg: &json, aad });
    Ok((nonce, [&nonce[..], &sealed.map_err(|_| io::Error::other("too long to encrypt"))?].concat()))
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
            let (key, stranger) = (Key::new([7; 32]), Key::new([8; 32]));
            let ask = || seal(DISKS.requests, &key, &[], &"login").unwrap();
            let read = |channel: Channel, body: &[u8]| channel.read_request::<String>(body, key.clone());
            let ((nonce, request), (later, _)) = (ask(), ask());
            let mut body = read(DISKS, &request).unwrap().1.with(&"a secret").unwrap();
            prop_assert!(!body.windows(6).any(|it| it == b"secret"));
            let heard = |key, nonce: XNonce, body: &[u8]| Some(open::<String>(DISKS.answers, key, &nonce, body)?.1);
            prop_assert_eq!(heard(&key, nonce, &body), Some("a secret".to_owned()));
            prop_assert_eq!(heard(&key, later, &body), None);
            prop_assert_eq!(heard(&stranger, nonce, &body), None);
            body[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(heard(&key, nonce, &body), None);
            prop_assert!(read(DISKS, &other).is_none());
            prop_assert!(read(HOLDER, &request).is_none());
        }
    }
}
