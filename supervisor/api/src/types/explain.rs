//! The response to `explain`.

use policies::Wall;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Response to `explain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The object that is explained, such as `node/n1`, `instance/web` or `failover/f12`.
    pub about: String,
    /// The current state, in one sentence.
    pub answer: String,
    /// What blocks progress; empty if nothing is pending.
    pub waiting: Vec<String>,
    /// How the cluster reached this state.
    pub sections: Vec<ExplanationSection>,
    /// The responding member's time, in milliseconds since 1970.
    pub now: Wall,
}

/// One section of an explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Section)]
pub struct ExplanationSection {
    /// `seen`, `judged`, `planned`, `attempted`, `proved`, `released`, `reached`, `service`, `done by hand`, `done by the cluster`, `backed up`.
    pub question: String,
    /// What is recorded.
    pub lines: Vec<ExplanationLine>,
}

/// One recorded fact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Line)]
pub struct ExplanationLine {
    /// When it was recorded; absent for a current observation.
    pub at: Option<Wall>,
    /// The fact as text.
    pub text: String,
}

impl ExplanationLine {
    pub fn now(text: impl Into<String>) -> Self {
        ExplanationLine { at: None, text: text.into() }
    }

    pub fn at(at: Wall, text: impl Into<String>) -> Self {
        ExplanationLine { at: Some(at), text: text.into() }
    }
}
