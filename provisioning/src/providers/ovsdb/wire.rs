//! OVSDB's transactions and notation (RFC 7047).
//!
//! What it never does: read without limits on size and time, or depend on a particular table.

use crate::ProviderError;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Error, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};
use vocabulary::Refusal;

/// Maximum response size, in bytes. One port with its links takes a few hundred bytes.
const RESPONSE_MAX: usize = 256 * 1024;

/// A set (§5.1): an atom stands for a set of one.
pub(super) fn set(value: &Value) -> Option<Vec<&Value>> {
    match value.as_array().map(Vec::as_slice) {
        Some([kind, items]) if kind == "set" => Some(items.as_array()?.iter().collect()),
        Some([kind, _]) if kind == "uuid" => Some(vec![value]),
        Some(_) => None,
        None => Some(vec![value]),
    }
}

/// A map of strings (§5.1).
pub(super) fn map(value: &Value) -> Option<BTreeMap<String, String>> {
    let [kind, pairs] = value.as_array()?.as_slice() else { return None };
    let pair = |pair: &Value| match pair.as_array()?.as_slice() {
        [key, value] => Some((key.as_str()?.to_owned(), value.as_str()?.to_owned())),
        _ => None,
    };
    (kind == "map").then(|| pairs.as_array()?.iter().map(pair).collect())?
}

pub(super) fn uuid(value: &Value) -> Option<String> {
    match value.as_array()?.as_slice() {
        [kind, uuid] if kind == "uuid" => Some(uuid.as_str()?.to_owned()),
        _ => None,
    }
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Why the database has undone a transaction.
pub(super) struct TransactionError {
    pub(super) kind: TransactionErrorKind,
    /// The members `error` and `details` (§3.1).
    pub(super) text: String,
}

pub(super) enum TransactionErrorKind {
    /// It has reached an `abort` (§5.2.8).
    Aborted,
    /// The condition of a `wait` does not hold (§5.2.6).
    TimedOut,
    Other,
}

impl TransactionError {
    fn read(error: &Value) -> TransactionError {
        let field = |key: &str| error.get(key).and_then(Value::as_str).unwrap_or_default();
        let kind = match field("error") {
            "aborted" => TransactionErrorKind::Aborted,
            "timed out" => TransactionErrorKind::TimedOut,
            _ => TransactionErrorKind::Other,
        };

        let text = format!("{} {}", field("error"), field("details"));
        TransactionError { kind, text: text.trim().chars().take(200).collect() }
    }
}

/// A connection for one read, one change or one batch of checks.
pub(super) struct OvsdbConnection {
    stream: Box<dyn Stream>,
    read: Vec<u8>,
    id: u64,
    deadline: Instant,
}

impl OvsdbConnection {
    pub(super) fn new(stream: Box<dyn Stream>, deadline: Instant) -> OvsdbConnection {
        OvsdbConnection { stream, read: vec![], id: 0, deadline }
    }

    /// One transaction (§4.1.3): the results of its operations, or why it did not happen.
    pub(super) async fn transact(
        &mut self,
        doing: &str,
        operations: &[Value],
    ) -> Result<Vec<Value>, ProviderError> {
        self.try_transact(doing, operations).await?.map_err(|error| ProviderError::Refused {
            doing: doing.to_owned(),
            reason: Refusal::DeviceRefused(error.text),
        })
    }

    /// Like [`OvsdbConnection::transact`], but keeps the database's own error apart from a failed exchange.
    pub(super) async fn try_transact(
        &mut self,
        doing: &str,
        operations: &[Value],
    ) -> Result<Result<Vec<Value>, TransactionError>, ProviderError> {
        self.id += 1;
        let mut params = vec![json!("Open_vSwitch")];
        params.extend_from_slice(operations);
        let request = json!({ "method": "transact", "params": params, "id": self.id }).to_string();
        let (deadline, no_answer) = (self.deadline, |source: Option<Error>| ProviderError::NoAnswer {
            doing: doing.to_owned(),
            source: source.map(Into::into),
        });
        let exchange = async {
            self.stream.write_all(request.as_bytes()).await?;
            self.stream.flush().await?;
            self.read_response().await
        };
        let response = match timeout_at(deadline, exchange).await {
            Ok(Ok(response)) => response,
            Ok(Err(source)) if source.kind() == ErrorKind::InvalidData => {
                return Err(ProviderError::Garbled { doing: doing.to_owned(), reason: source.to_string() });
            }
            Ok(Err(source)) => return Err(no_answer(Some(source))),
            Err(_) => return Err(no_answer(None)),
        };

        if let Some(error) = response.get("error").filter(|error| !error.is_null()) {
            return Ok(Err(TransactionError::read(error)));
        }
        let garbled = || ProviderError::Garbled { doing: doing.to_owned(), reason: "no result".to_owned() };
        let results = response.get("result").and_then(Value::as_array).ok_or_else(garbled)?;
        // A failed operation undoes the whole transaction (§4.1.3); the results of the operations after it are null.
        Ok(match results.iter().find(|result| result.get("error").is_some()) {
            Some(error) => Err(TransactionError::read(error)),
            None => Ok(results.clone()),
        })
    }

    /// Reads the response to the latest request. Server requests (`echo`) are ignored, because connections are short-lived.
    async fn read_response(&mut self) -> Result<Value, Error> {
        loop {
            let mut values = serde_json::Deserializer::from_slice(&self.read).into_iter::<Value>();
            let next = values.next();
            let used = values.byte_offset();
            match next {
                Some(Ok(value)) => {
                    self.read.drain(..used);
                    if value.get("id").and_then(Value::as_u64) == Some(self.id)
                        && value.get("method").is_none()
                    {
                        return Ok(value);
                    }
                    continue;
                }
                Some(Err(error)) if !error.is_eof() => return Err(Error::new(ErrorKind::InvalidData, error)),
                Some(Err(_)) | None => {}
            }
            if self.read.len() > RESPONSE_MAX {
                let reason = format!("the response is longer than {RESPONSE_MAX} bytes");
                return Err(Error::new(ErrorKind::InvalidData, reason));
            }
            if self.stream.read_buf(&mut self.read).await? == 0 {
                return Err(Error::from(ErrorKind::UnexpectedEof));
            }
        }
    }
}

pub(super) fn rows(results: &[Value], index: usize) -> Option<&[Value]> {
    results.get(index)?.get("rows")?.as_array().map(Vec::as_slice)
}
