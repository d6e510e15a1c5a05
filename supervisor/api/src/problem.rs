//! API errors: one JSON format, and one HTTP status per error code.
//!
//! Each error states what was wrong, whether anything was changed, and what to do next. Errors never reveal secrets or who else has
//! access.

#[cfg(feature = "server")]
mod response;

use policies::Rejected;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum length of an error text or hint, which may quote the request.
const TEXT_BYTES_MAX: usize = 8192;

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// The error code.
    pub code: ErrorCode,
    /// What is wrong, and whether anything was changed.
    pub error: String,
    /// What to do.
    pub hint: String,
}

/// A machine-readable error code. Each maps to one HTTP status and one `hactl` exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Code)]
pub enum ErrorCode {
    /// The request is invalid: 400.
    BadRequest,
    /// Credentials are missing or invalid: 401.
    NotAuthenticated,
    /// Permission denied: 403.
    NotAllowed,
    /// Not found: 404.
    NotThere,
    /// The cluster refused; nothing was changed: 409.
    Rejected,
    /// An instance or a failure domain would lose its protection; nothing was changed. `?force=true` overrides: 409.
    BreaksCoverage,
    /// The member to be added does not answer; nothing was changed. Only with `?verify=true`: 409.
    MemberUnreachable,
    /// The request is too large: 413.
    TooLarge,
    /// No quorum; nothing was changed, and it is safe to retry: 503.
    NoQuorum,
    /// Temporarily unavailable; nothing was changed, retry shortly: 503.
    NotYet,
    /// The request may or may not have taken effect: 503.
    OutcomeUnknown,
    /// Internal error on this member: 500.
    Broken,
}

impl Problem {
    /// The request is invalid, regardless of the state: 400.
    pub fn bad_request(error: impl Into<String>, hint: impl Into<String>) -> Self {
        Problem::new(ErrorCode::BadRequest, error, hint)
    }

    /// The object does not exist: 404.
    pub fn not_found(what: &str, list: &str) -> Self {
        Problem::new(ErrorCode::NotThere, format!("there is no {what}"), format!("see `hactl {list}`"))
    }

    /// The state machine refused: 409. Nothing was changed.
    pub fn rejected(rejection: &Rejected) -> Self {
        let is_node = |object: &str| policies::EventSubject::from(object).node().is_some();
        let hint = match rejection {
            Rejected::PolicyChanged { .. } => "read the policy again and repeat your change",
            Rejected::PointOfNoReturn { .. } => {
                "the failover will continue; if it is stuck, `hactl failover show` lists the next steps"
            }
            Rejected::Conflict { first, second, .. } if is_node(first) && is_node(second) => {
                "nothing was changed. To give a node another name, run `hactl node rename`"
            }
            Rejected::NotArmed => "run `hactl arm --reason TEXT` first",
            Rejected::NotThere { .. } => {
                "check the name with `hactl node list`, `hactl instance list` or `hactl policy list`"
            }
            Rejected::BadPolicy { .. }
            | Rejected::Ambiguous { .. }
            | Rejected::Conflict { .. }
            | Rejected::InUse { .. }
            | Rejected::TooMany { .. }
            | Rejected::OldLeadership { .. }
            | Rejected::PlanExists { .. }
            | Rejected::WrongState { .. }
            | Rejected::WrongPhase { .. }
            | Rejected::NotAStep { .. }
            | Rejected::NotProven { .. }
            | Rejected::AlreadyIntended { .. }
            | Rejected::BadValue { .. }
            | Rejected::NothingLapsed
            | Rejected::EndedAlready { .. } => "nothing was changed",
        };
        Problem::new(ErrorCode::Rejected, rejection.to_string(), hint)
    }

    /// The request would reduce coverage: 409. `safe_way` is how to avoid that.
    pub fn breaks_coverage(count: usize, losses: &[String], safe_way: &str) -> Self {
        let what = if count == 1 {
            "1 instance or failure domain".to_owned()
        } else {
            format!("{count} instances or failure domains")
        };
        Problem::new(
            ErrorCode::BreaksCoverage,
            format!("refused: {what} would lose protection: {}", losses.join("; ")),
            format!(
                "nothing was changed; {safe_way}. To accept the loss, add `--force` (API: `?force=true`)"
            ),
        )
    }

    /// No quorum, and the request was not carried out: 503.
    pub fn no_quorum() -> Self {
        Problem::new(
            ErrorCode::NoQuorum,
            "this member sees no leader: the cluster has no quorum, and nothing was changed",
            "check `hactl member list`; a majority of the voters must be running and able to reach each other",
        )
    }

    /// The request was submitted, but no reply arrived: 503.
    pub fn outcome_unknown() -> Self {
        Problem::new(
            ErrorCode::OutcomeUnknown,
            "the request timed out and its outcome is unknown; it may yet be carried out",
            "check `hactl events` before you retry",
        )
    }

    /// Internal error on this member: 500.
    pub fn internal(error: impl Into<String>) -> Self {
        let hint = "check this member's log, and use another member in the meantime";
        Problem::new(ErrorCode::Broken, error, hint)
    }

    pub fn new(code: ErrorCode, error: impl Into<String>, hint: impl Into<String>) -> Self {
        let short = |text: String| policies::util::text::shortened(&text, TEXT_BYTES_MAX).into_owned();
        Problem { code, error: short(error.into()), hint: short(hint.into()) }
    }
}
