//! Why a call failed, and whether its change may have happened anyway.
//!
//! An effect (one executed action) ends as done, refused or unknown, and this crate's callers depend on the difference. OpenStack's services
//! use four error formats. Only a short, readable message is retained from a response.

use reqwest::StatusCode;
use serde_json::Value;
use vocabulary::{Millis, Refusal};

/// Maximum length in characters of a service's message. Tracebacks of services can be megabytes.
const MESSAGE_CHARS_MAX: usize = 500;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No connection or no token could be obtained: the call was not sent.
    #[error("{doing}: not sent")]
    Unreachable {
        /// What we were doing, with the address.
        doing: String,
        source: BoxError,
    },
    /// The permit to send was denied, so nothing was sent (R5).
    #[error("{doing}: not sent: {reason}")]
    NotPermitted { doing: String, reason: Refusal },
    /// Another operation held the node's lock until the deadline. Ironic has no way to break its lock.
    #[error("{doing}: locked for {waited}: {reason}")]
    Locked {
        doing: String,
        /// How long we tried.
        waited: Millis,
        /// Ironic's message, which names the lock holder.
        reason: String,
    },
    /// The service refused the call: it did not happen.
    #[error("{doing}: {reason}")]
    Refused { doing: String, kind: RefusalKind, reason: String },
    /// The response indicates neither success nor refusal.
    #[error("{doing}: {reason}")]
    Unclear { doing: String, reason: String },
    /// The call may have been received, but no response came.
    #[error("{doing}: no answer")]
    NoResponse {
        doing: String,
        /// The error that ended the wait; absent if the deadline passed.
        source: Option<BoxError>,
    },
    /// This cloud cannot be used as it is configured, or it is too old. Nothing was sent.
    #[error("{doing}: {reason}")]
    Unusable { doing: String, reason: String },
}

/// The kinds of refusal that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The token or its roles do not allow the call (401, 403). If the caller may not see an object, Ironic returns [`RefusalKind::Absent`]
    /// instead.
    NotAdmitted,
    /// There is no such object (404, in the service's own error format).
    Absent,
    /// The object's state does not allow the call (409).
    Conflict,
    /// The object has changed since it was read (412).
    Stale,
    Other(u16),
}

impl CallError {
    /// True if the change may have happened despite the error.
    pub fn may_have_happened(&self) -> bool {
        match self {
            CallError::NoResponse { .. } | CallError::Unclear { .. } => true,
            CallError::Unreachable { .. }
            | CallError::NotPermitted { .. }
            | CallError::Locked { .. }
            | CallError::Refused { .. }
            | CallError::Unusable { .. } => false,
        }
    }

    /// True if the service reported that there is no such object.
    pub fn is_absent(&self) -> bool {
        matches!(self, CallError::Refused { kind: RefusalKind::Absent, .. })
    }
}

impl From<CallError> for Refusal {
    /// Converts the error to a refusal. Use only where the call cannot have had an effect.
    fn from(error: CallError) -> Refusal {
        let text = vocabulary::causes(&error);
        match error {
            CallError::NotPermitted { reason, .. } => reason,
            CallError::Refused { kind: RefusalKind::NotAdmitted, .. } => Refusal::NotAdmitted(text),
            CallError::Refused { .. } | CallError::Locked { .. } => Refusal::DeviceRefused(text),
            CallError::Unreachable { .. } | CallError::NoResponse { .. } | CallError::Unclear { .. } => {
                Refusal::Unreachable(text)
            }
            CallError::Unusable { .. } => Refusal::NotConfigured(text),
        }
    }
}

/// Builds the error for an unsuccessful response. Only 4xx means that nothing was done, except for 408, which proxies send when they
/// give up on the service behind them.
pub(crate) fn of_response(doing: String, status: StatusCode, body: &[u8]) -> CallError {
    let message = error_message(body);
    let is_service_format = message.is_some();
    let reason = match message {
        Some(message) => format!("{status}: {message}"),
        None => status.to_string(),
    };
    let kind = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => RefusalKind::NotAdmitted,
        // Any web server at a wrong address returns 404; only the service's own error format means that the object is gone.
        StatusCode::NOT_FOUND if is_service_format => RefusalKind::Absent,
        StatusCode::CONFLICT => RefusalKind::Conflict,
        StatusCode::PRECONDITION_FAILED => RefusalKind::Stale,
        StatusCode::REQUEST_TIMEOUT => return CallError::Unclear { doing, reason },
        other if other.is_client_error() => RefusalKind::Other(other.as_u16()),
        _ => return CallError::Unclear { doing, reason },
    };
    CallError::Refused { doing, kind, reason }
}

/// Extracts the service's message from any of the formats in use:
/// Ironic `{"error_message": "{\"faultstring\": \"...\"}"}` (JSON in a string; `description` where it is the web framework's),
/// Keystone `{"error": {"message": ...}}`, Neutron `{"NeutronError": {"message": ...}}`,
/// Cinder `{"badRequest": {"message": ...}}` (`itemNotFound`, `conflictingRequest`, ...),
/// and the common guidelines' `{"errors": [{"detail": ...}]}`.
pub(crate) fn error_message(body: &[u8]) -> Option<String> {
    let Ok(json) = serde_json::from_slice::<Value>(body) else {
        return None;
    };
    let inner = match json.get("error_message") {
        Some(Value::String(text)) => match serde_json::from_str::<Value>(text) {
            Ok(inner) => inner,
            Err(_) => Value::String(text.clone()),
        },
        Some(inner) => inner.clone(),
        None => json,
    };
    let text = message_field(&inner).or_else(|| match &inner {
        Value::Object(fields) => fields.values().find_map(|field| match field {
            Value::Array(items) => items.first().and_then(message_field),
            field => message_field(field),
        }),
        _ => None,
    })?;
    Some(line(text))
}

/// Reduces a service's message to one line of bounded length.
pub(crate) fn line(text: &str) -> String {
    let tokens = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    tokens.collect::<Vec<_>>().join(" ").chars().take(MESSAGE_CHARS_MAX).collect()
}

fn message_field(value: &Value) -> Option<&str> {
    if let Value::String(text) = value {
        return Some(text);
    }
    ["faultstring", "message", "description", "detail", "title"]
        .iter()
        .find_map(|key| value.get(key)?.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_an_error_is_read() {
        for (body, expected) in [
            (
                r#"{"error_message": "{\"faultcode\": \"Client\", \"faultstring\": \"Node n is locked\"}"}"#,
                "Node n is locked",
            ),
            (r#"{"error_message": {"faultcode": "Client", "faultstring": "No such node"}}"#, "No such node"),
            (r#"{"error_message": "no JSON"}"#, "no JSON"),
            (
                r#"{"error_message": "{\"code\": 406, \"title\": \"No\", \"description\": \"range\"}"}"#,
                "range",
            ),
            (r#"{"error": {"code": 401, "message": "Log in", "title": "Unauthorized"}}"#, "Log in"),
            (r#"{"NeutronError": {"type": "X", "message": "stale", "detail": ""}}"#, "stale"),
            (r#"{"NeutronError": "plain"}"#, "plain"),
            (r#"{"badRequest": {"code": 400, "message": "in-use"}}"#, "in-use"),
            (r#"{"errors": [{"status": 406, "detail": "no such version"}]}"#, "no such version"),
            (r#"{"message": "at the top", "code": "404"}"#, "at the top"),
            (r#"{"message": "Unavailable.<br/>\n\n\u001b[2J Later.\n"}"#, "Unavailable.<br/> [2J Later."),
        ] {
            assert_eq!(error_message(body.as_bytes()).as_deref(), Some(expected), "{body}");
        }
        for body in ["", "<html>", "[]", "{}", "1", r#"{"a": 1}"#] {
            assert_eq!(error_message(body.as_bytes()), None, "{body}");
        }
        let long = format!(r#"{{"error": {{"message": "{}"}}}}"#, "ä".repeat(9000));
        assert_eq!(error_message(long.as_bytes()).unwrap().chars().count(), MESSAGE_CHARS_MAX);
    }

    #[test]
    fn a_web_server_at_a_wrong_address_says_nothing_of_an_object() {
        let of = |body: &[u8]| of_response("x".to_owned(), StatusCode::NOT_FOUND, body);
        assert!(of(br#"{"NeutronError": {"message": "Port could not be found."}}"#).is_absent());
        assert!(matches!(
            of(b"<html>not found</html>"),
            CallError::Refused { kind: RefusalKind::Other(404), .. }
        ));
    }

    #[test]
    fn only_a_no_says_that_nothing_was_done() {
        for status in [400, 401, 403, 404, 406, 409, 412, 413, 429] {
            let error = of_response("x".to_owned(), StatusCode::from_u16(status).unwrap(), b"");
            assert!(!error.may_have_happened(), "{status}");
        }
        for status in [300, 302, 408, 500, 502, 503, 504] {
            let error = of_response("x".to_owned(), StatusCode::from_u16(status).unwrap(), b"");
            assert!(error.may_have_happened(), "{status}");
        }
    }
}
