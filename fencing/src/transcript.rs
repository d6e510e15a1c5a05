//! The requests and answers of one BMC, for `hactl bmc test --record`.
//!
//! A transcript identifies the machine and its users. It leaves the process only through `survey/anonymous.rs`.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use vocabulary::Millis;

/// Maximum number of exchanges that are kept. A large server's sensor list takes some thousands.
const EXCHANGES_MAX: usize = 20_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    #[serde(flatten)]
    pub messages: Messages,
    pub took: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Messages {
    Redfish {
        method: String,
        path: String,
        #[serde(default, skip_serializing_if = "Value::is_null")]
        request: Value,
        status: u16,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        headers: BTreeMap<String, String>,
        #[serde(default, skip_serializing_if = "Value::is_null")]
        response: Value,
    },
    /// A command of a session, after decryption.
    Ipmi { net_fn: u8, command: u8, request: Vec<u8>, completion: u8, response: Vec<u8> },
}

/// Keeps nothing until it is started.
#[derive(Default)]
pub(crate) struct Transcript(Mutex<Option<Vec<Exchange>>>);

impl Transcript {
    pub(crate) fn start(&self) {
        *self.0.lock() = Some(vec![]);
    }

    pub(crate) fn is_started(&self) -> bool {
        self.0.lock().is_some()
    }

    pub(crate) fn add(&self, took: Millis, messages: impl FnOnce() -> Messages) {
        if let Some(exchanges) = self.0.lock().as_mut().filter(|it| it.len() < EXCHANGES_MAX) {
            exchanges.push(Exchange { messages: messages(), took });
        }
    }

    pub(crate) fn exchanges(&self) -> Vec<Exchange> {
        self.0.lock().clone().unwrap_or_default()
    }
}
