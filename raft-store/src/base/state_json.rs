//! The JSON of a `ClusterState` inside another crate's type: `#[serde(with = "raft_store::state_json")]`.
//!
//! serde's derived code is generic, so every crate that uses it compiles it again. For `ClusterState` that takes a minute. These functions
//! pass the raw JSON to this crate, where the code is already compiled.

use policies::ClusterState;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::value::{RawValue, to_raw_value};

pub fn serialize<S: Serializer>(state: &ClusterState, serializer: S) -> Result<S::Ok, S::Error> {
    encode(state).map_err(ser::Error::custom)?.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ClusterState, D::Error> {
    decode(<&RawValue>::deserialize(deserializer)?).map_err(de::Error::custom)
}

#[inline(never)]
fn encode(state: &ClusterState) -> serde_json::Result<Box<RawValue>> {
    to_raw_value(state)
}

#[inline(never)]
fn decode(json: &RawValue) -> serde_json::Result<ClusterState> {
    serde_json::from_slice(json.get().as_bytes())
}
