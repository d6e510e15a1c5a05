//! The guard's questions to the leader, by `POST /boot/disk/NODE` at the boot service.
//!
//! Both bodies are a random nonce and JSON, sealed by XChaCha20-Poly1305 under a key derived from the node's. An answer's seal also covers
//! the question's nonce, so no recorded answer gives leave. A recorded question names an old version, and changes nothing.

use crate::key::Key;
use chacha20poly1305::aead::{Aead, OsRng, Payload};
use chacha20poly1305::{AeadCore, KeyInit, XChaCha20Poly1305, XNonce};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use vocabulary::{DiskAnswer, DiskReport, HttpUrl, NodeId, VolumeLogin};

/// Of either body.
pub const BYTES_MAX: usize = 16 << 10;
/// For one member. Lower: a busy leader is never heard. Higher: writes wait longer behind a dead member.
const ANSWER_MAX: Duration = Duration::from_millis(1_500);
/// The same while the leader asks the storage.
const LOGIN_MAX: Duration = Duration::from_secs(10);

const QUESTIONS: &str = "ha-agent questions about disks version 1";
const ANSWERS: &str = "ha-agent answers about disks version 1";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Answered by a [`DiskAnswer`]. Without a report it only asks.
    Orders(Option<DiskReport>),
    /// Answered by a [`VolumeLogin`], or why there is none.
    Login,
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

/// The way back to whoever has asked one question.
pub struct Reply(XNonce, Key);

/// The question, if it was made with this key.
pub fn read_question(body: &[u8], key: Key) -> Option<(Question, Reply)> {
    open(QUESTIONS, &key, &[], body).map(|(nonce, question)| (question, Reply(nonce, key)))
}

impl Reply {
    /// # Errors
    /// The answer cannot be written as JSON.
    pub fn with(self, answer: &impl Serialize) -> io::Result<Vec<u8>> {
        seal(ANSWERS, &self.1, &self.0, answer).map(|(_, body)| body)
    }
}

/// Whoever of the members leads.
pub struct Leader {
    /// The one that answered last comes first.
    services: Vec<HttpUrl>,
    node: NodeId,
    key: Key,
    http: ureq::Agent,
}

impl Leader {
    pub fn new(services: Vec<HttpUrl>, node: NodeId, key: Key) -> Leader {
        Leader { services, node, key, http: crate::standby::http() }
    }

    pub(super) fn node(&self) -> &NodeId {
        &self.node
    }

    /// # Errors
    /// What each member said.
    pub fn ask(&mut self, report: Option<&DiskReport>) -> io::Result<DiskAnswer> {
        self.ask_each(&Question::Orders(report.cloned()), ANSWER_MAX)
    }

    /// # Errors
    /// What each member said, or the storage.
    pub fn login(&mut self) -> io::Result<VolumeLogin> {
        self.ask_each::<Result<_, String>>(&Question::Login, LOGIN_MAX)?.map_err(io::Error::other)
    }

    /// Asks each member once, until one answers.
    fn ask_each<T: DeserializeOwned>(&mut self, question: &Question, limit: Duration) -> io::Result<T> {
        let mut said = vec![];
        for _ in 0..self.services.len() {
            let Some(service) = self.services.first() else { break };
            match self.ask_at(service, question, limit) {
                Ok(answer) => return Ok(answer),
                Err(why) => said.push(format!("{}: {why}", service.authority())),
            }
            self.services.rotate_left(1);
        }
        Err(io::Error::other(format!("no leader answers ({})", said.join("; "))))
    }

    fn ask_at<T: DeserializeOwned>(
        &self,
        service: &HttpUrl,
        question: &Question,
        limit: Duration,
    ) -> Result<T, Box<dyn std::error::Error>> {
        let (nonce, question) = seal(QUESTIONS, &self.key, &[], question)?;
        let url = format!("http://{}/boot/disk/{}", service.authority(), self.node);
        let request = self.http.post(&url).config().proxy(None).timeout_recv_response(None);
        let mut answer = request.timeout_global(Some(limit)).build().send(question.as_slice())?;
        let body = answer.body_mut().with_config().limit(BYTES_MAX as u64).read_to_vec()?;
        Ok(match answer.status().as_u16() {
            200 => open(ANSWERS, &self.key, &nonce, &body).ok_or("its answer is not authentic")?.1,
            400 => return Err("it refuses this node's agent key".into()),
            503 => return Err("not the leader".into()),
            other => return Err(format!("HTTP status {other}").into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_the_whole_answer_to_this_question_is_read(bit in 0_usize..48 * 8, other in any::<Vec<u8>>()) {
            let (key, stranger) = (Key::new([7; 32]), Key::new([8; 32]));
            let ask = || seal(QUESTIONS, &key, &[], &Question::Login).unwrap();
            let ((nonce, question), (later, _)) = (ask(), ask());
            let mut body = read_question(&question, key.clone()).unwrap().1.with(&"a secret").unwrap();
            prop_assert!(!body.windows(6).any(|it| it == b"secret"));
            let heard = |key, nonce: XNonce, body: &[u8]| Some(open::<String>(ANSWERS, key, &nonce, body)?.1);
            prop_assert_eq!(heard(&key, nonce, &body), Some("a secret".to_owned()));
            prop_assert_eq!(heard(&key, later, &body), None);
            prop_assert_eq!(heard(&stranger, nonce, &body), None);
            body[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(heard(&key, nonce, &body), None);
            prop_assert!(read_question(&other, key.clone()).is_none());
        }
    }
}
