//! Entry points for the fuzz harness (`chaos_tests::fuzzing`): otherwise private parsers of untrusted input.
//!
//! The heartbeat table, request bodies and the tokens file are otherwise reachable only through a socket or a file. The product never
//! uses this module, and it adds no logic.

pub use crate::detect::ingest::IngestTable;

use crate::security::auth::{self, AuthError};
use ha_api::Problem;
use serde::de::DeserializeOwned;
use std::path::Path;

/// Reads the body of a request.
///
/// # Errors
/// The error response that the caller would get.
pub fn body<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    crate::base::json::read_json(bytes)
}

/// Parses a tokens file and returns the names of its callers.
///
/// # Errors
/// [`AuthError`] if the text is not a valid tokens file.
pub fn tokens(text: &str) -> Result<Vec<String>, AuthError> {
    let tokens = auth::parse(Path::new("tokens.toml"), text)?;
    Ok(tokens.into_iter().map(|(caller, _)| caller.name).collect())
}
