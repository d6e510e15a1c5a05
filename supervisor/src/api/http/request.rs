//! Parses and validates the parts of a request: its body, the names in its path, reasons and expiry times.

use crate::api::ApiState;
use crate::base::clock;
use crate::base::json::read_json;
use crate::security::auth::Caller;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, MatchedPath, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ha_api::{ErrorCode, Problem};
use policies::Wall;
use serde::de::DeserializeOwned;
use std::str::FromStr;

/// The routes whose body may be as large as `api.body_bytes_max`.
const DOCUMENT_ROUTES: [&str; 3] = ["/v1/apply", "/v1/apply/dry-run", "/v1/amend"];

/// Maximum body size on all other routes, which also bounds each string in it. Large enough for a BMC with a CA bundle.
const ORDER_BYTES_MAX: usize = 512 << 10;

/// Extracts what most handlers need: the member's state and the authenticated caller.
pub(crate) struct Call(pub(crate) ApiState, pub(crate) Caller);

impl FromRequestParts<ApiState> for Call {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &ApiState) -> Result<Self, Problem> {
        let caller = parts.extensions.get::<Caller>().map(|caller| Call(state.clone(), caller.clone()));
        caller.ok_or_else(|| Problem::internal("internal error: the request has no authenticated caller"))
    }
}

/// Extracts a JSON body; parse errors name the offending key.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<ApiState> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &ApiState) -> Result<Self, Problem> {
        let route = request.extensions().get::<MatchedPath>();
        let has_documents = route.is_some_and(|route| DOCUMENT_ROUTES.contains(&route.as_str()));
        let bytes = Bytes::from_request(request, state).await.map_err(|error| {
            let code = if error.status() == StatusCode::PAYLOAD_TOO_LARGE {
                ErrorCode::TooLarge
            } else {
                ErrorCode::BadRequest
            };
            Problem::new(code, format!("cannot read the request body: {error}"), "nothing was changed")
        })?;
        if bytes.len() > ORDER_BYTES_MAX && !has_documents {
            let error =
                format!("the request body is too large ({} bytes, limit {ORDER_BYTES_MAX})", bytes.len());
            return Err(Problem::new(ErrorCode::TooLarge, error, "nothing was changed"));
        }
        read_json(&bytes).map(JsonBody)
    }
}

/// Maximum length of a reason in bytes. Reasons stay in the log forever.
const REASON_BYTES_MAX: usize = 1000;

pub(crate) fn validate_reason(reason: &str) -> Result<String, Problem> {
    let reason = reason.trim();
    match reason.len() {
        1..=REASON_BYTES_MAX => Ok(policies::util::text::printable(reason)),
        _ => Err(Problem::bad_request(
            format!("key reason: must be 1 to {REASON_BYTES_MAX} bytes long; nothing was changed"),
            "give a short reason for the event log",
        )),
    }
}

/// Rejects an expiry time in the past, which must be a mistake.
pub(crate) fn require_future(until: Wall) -> Result<Wall, Problem> {
    match until > clock::wall() {
        true => Ok(until),
        false => Err(Problem::bad_request(
            "key until: that time is in the past; nothing was changed",
            "give a time in the future, or check this member's clock",
        )),
    }
}

/// Parses a name or id from a URL path. Invalid input yields a 400 with examples of valid names.
pub(crate) fn parse<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, Problem> {
    text.parse().map_err(|error: T::Err| {
        Problem::bad_request(
            error.to_string(),
            "use a name or id that `hactl` lists, e.g. db-1 for a node or f123 for a failover",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_needed() {
        assert_eq!(validate_reason("  dead disk "), Ok("dead disk".to_owned()));
        assert!(validate_reason("   ").is_err());
        assert_eq!(validate_reason("a\nb\x1b[2J"), Ok(r"a\nb\u{1b}[2J".to_owned()));
        assert!(validate_reason(&"x".repeat(REASON_BYTES_MAX + 1)).is_err());
    }
}
