//! A [`Problem`] as an HTTP response. Rust allows this `impl` only in the crate that defines the type.

use super::{ErrorCode, Problem};
use axum_core::response::{IntoResponse, Response};
use reqwest::StatusCode;
use reqwest::header::CONTENT_TYPE;

impl ErrorCode {
    fn status(self) -> StatusCode {
        match self {
            ErrorCode::BadRequest => StatusCode::BAD_REQUEST,
            ErrorCode::NotAuthenticated => StatusCode::UNAUTHORIZED,
            ErrorCode::NotAllowed => StatusCode::FORBIDDEN,
            ErrorCode::NotThere => StatusCode::NOT_FOUND,
            ErrorCode::Rejected | ErrorCode::BreaksCoverage | ErrorCode::MemberUnreachable => {
                StatusCode::CONFLICT
            }
            ErrorCode::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            ErrorCode::NoQuorum | ErrorCode::NotYet | ErrorCode::OutcomeUnknown => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            ErrorCode::Broken => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self) {
            Ok(json) => (self.code.status(), [(CONTENT_TYPE, "application/json")], json).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}
