//! How an exchange with one switch fails.

use crate::ProviderError;
use std::fmt::Display;
use vocabulary::Refusal;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// No change was sent.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    NoAnswer(String),
    #[error("unexpected response: {0}")]
    Garbled(String),
    #[error("{0}")]
    Refused(Refusal),
}

impl Failure {
    pub(super) fn timed_out() -> Failure {
        Failure::NoAnswer("timed out; check the switch and the path to it".to_owned())
    }

    /// Whether the switch may be dead.
    pub(super) fn is_silence(&self) -> bool {
        matches!(self, Failure::Unreachable(_) | Failure::NoAnswer(_))
    }

    pub(super) fn changed_nothing(&self) -> bool {
        matches!(self, Failure::Unreachable(_) | Failure::Refused(_))
    }

    /// Converts the failure of a step that comes before the change.
    pub(super) fn unsent(self) -> Failure {
        if self.changed_nothing() { self } else { Failure::Unreachable(self.to_string()) }
    }

    pub(super) fn into_error(self, doing: impl Display, address: &str) -> ProviderError {
        let doing = format!("{doing} at {address}");
        match self {
            Failure::Unreachable(reason) => ProviderError::Unreachable { doing, source: reason.into() },
            Failure::NoAnswer(reason) => ProviderError::NoAnswer { doing, source: Some(reason.into()) },
            Failure::Garbled(reason) => ProviderError::Garbled { doing, reason },
            Failure::Refused(reason) => ProviderError::Refused { doing, reason },
        }
    }
}

/// Foreign text as one short line.
pub(super) fn excerpt(text: &str) -> String {
    const CHARS_MAX: usize = 300;
    text.trim().chars().take(CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}
