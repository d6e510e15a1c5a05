//! The guard's questions to the leader, by `POST /boot/disk/NODE` at the boot service.
//!
//! Both bodies are JSON behind a 32-byte BLAKE3 code, keyed by a key derived from the node's. An answer's code also covers the
//! question's nonce, so no recorded answer gives leave. A recorded question names an old version, and changes nothing.

use crate::key::Key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::time::Duration;
use vocabulary::{DiskAnswer, DiskReport, HttpUrl, NodeId};

/// Of either body.
pub const BYTES_MAX: usize = 16 << 10;
/// For one member. Lower: a busy leader is never heard. Higher: writes wait longer behind a dead member.
const ANSWER_MAX: Duration = Duration::from_millis(1_500);

const QUESTIONS: &str = "ha-agent questions about disks version 1";
const ANSWERS: &str = "ha-agent answers about disks version 1";

pub type Nonce = [u8; 16];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub nonce: Nonce,
    /// `None`: it only asks.
    pub report: Option<DiskReport>,
}

fn code(context: &str, key: &Key, nonce: &[u8], json: &[u8]) -> blake3::Hash {
    blake3::Hasher::new_keyed(&blake3::derive_key(context, key.bytes())).update(nonce).update(json).finalize()
}

fn write(context: &str, key: &Key, nonce: &[u8], value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    Ok([code(context, key, nonce, &json).as_bytes(), json.as_slice()].concat())
}

fn read<T: DeserializeOwned>(context: &str, key: &Key, nonce: &[u8], body: &[u8]) -> Option<T> {
    let (found, json) = body.split_first_chunk::<32>()?;
    // blake3 compares in constant time.
    (code(context, key, nonce, json) == *found).then(|| serde_json::from_slice(json).ok())?
}

impl Question {
    /// The question, if it was made with this key.
    pub fn read(body: &[u8], key: &Key) -> Option<Question> {
        read(QUESTIONS, key, &[], body)
    }
}

/// # Errors
/// The answer cannot be written as JSON.
pub fn write_answer(nonce: &Nonce, answer: &DiskAnswer, key: &Key) -> serde_json::Result<Vec<u8>> {
    write(ANSWERS, key, nonce, answer)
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
        let config = ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0).proxy(None);
        Leader { services, node, key, http: config.timeout_global(Some(ANSWER_MAX)).build().into() }
    }

    /// Asks each member once, until one answers.
    ///
    /// # Errors
    /// What each of them said.
    pub fn ask(&mut self, report: Option<&DiskReport>) -> io::Result<DiskAnswer> {
        let mut said = vec![];
        for _ in 0..self.services.len() {
            let Some(service) = self.services.first() else { break };
            match self.ask_at(service, report) {
                Ok(answer) => return Ok(answer),
                Err(why) => said.push(format!("{}: {why}", service.authority())),
            }
            self.services.rotate_left(1);
        }
        Err(io::Error::other(format!("no leader answers ({})", said.join("; "))))
    }

    fn ask_at(
        &self,
        service: &HttpUrl,
        report: Option<&DiskReport>,
    ) -> Result<DiskAnswer, Box<dyn std::error::Error>> {
        let mut nonce = Nonce::default();
        std::fs::File::open("/dev/urandom")?.read_exact(&mut nonce)?;
        let question = write(QUESTIONS, &self.key, &[], &Question { nonce, report: report.cloned() })?;
        let url = format!("http://{}/boot/disk/{}", service.authority(), self.node);
        let mut answer = self.http.post(&url).send(question.as_slice())?;
        let body = answer.body_mut().with_config().limit(BYTES_MAX as u64).read_to_vec()?;
        Ok(match answer.status().as_u16() {
            200 => read(ANSWERS, &self.key, &nonce, &body).ok_or("its answer is not authentic")?,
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
        fn only_the_whole_answer_to_this_question_is_read(bit in 0_usize..40 * 8, other in any::<Vec<u8>>()) {
            let (key, answer) = (Key::new([7; 32]), DiskAnswer::Waits("an election".to_owned()));
            let mut body = write_answer(&[1; 16], &answer, &key).unwrap();
            let heard = |key, nonce: Nonce, body: &[u8]| read::<DiskAnswer>(ANSWERS, key, &nonce, body);
            prop_assert_eq!(heard(&key, [1; 16], &body), Some(answer));
            prop_assert_eq!(heard(&key, [2; 16], &body), None);
            let stranger = Key::new([8; 32]);
            prop_assert_eq!(heard(&stranger, [1; 16], &body), None);
            body[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(heard(&key, [1; 16], &body), None);
            prop_assert_eq!(Question::read(&other, &key), None);
        }
    }
}
