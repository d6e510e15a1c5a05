//! Why a check has not passed, and whether that says anything about the service.

use super::tls;
use holder::CheckError;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use vocabulary::ServiceCheck;

/// Longest quotation of a service's text, in characters. It must fit into a report together with the advice.
const QUOTE_CHARS_MAX: usize = 160;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The service says that it is not ready yet.
    NotReady(String),
    /// The service says that it refuses its clients, and a restart would lose data.
    NeedsRepair(String),
    /// No connection can be made to this address.
    NotListening(IpAddr),
    TimedOut,
    /// The service has closed or reset the connection.
    Closed,
    /// The answer, or a check unit's result, shows a fault.
    BadAnswer(String),
    /// A TLS server refuses the checker. That is an answer, so the HTTP check passes.
    TlsRefused,
    /// The holder could not ask. The text names the next step.
    NotAsked(String),
}

impl Failure {
    pub(super) fn other_protocol(expected: &str) -> Failure {
        Failure::BadAnswer(format!("the answer is not {expected}; check which program has the port"))
    }

    pub(super) fn into_check_error(self, check: &ServiceCheck) -> CheckError {
        let method = &check.method;
        let reason = match self {
            Failure::NotReady(reason) => return CheckError::Starting(reason),
            Failure::NeedsRepair(reason) => return CheckError::NeedsRepair(reason),
            Failure::NotAsked(reason) => {
                return CheckError::Unknown(format!("the check ({method}) cannot run: {reason}"));
            }
            Failure::NotListening(host) => {
                format!("no connection to {host}; check that the service listens on that address")
            }
            Failure::TimedOut => format!("no answer in {}; see the service's log", check.timeout()),
            Failure::Closed => "the connection ended without an answer; see the service's log".to_owned(),
            Failure::TlsRefused => "the server refuses the TLS handshake".to_owned(),
            Failure::BadAnswer(reason) => reason,
        };
        CheckError::Failed(format!("the check ({method}) fails: {reason}"))
    }
}

/// Only the errors that a service can cause count against it. All others are the node's, such as `EMFILE`, `ENOMEM`, `ENOBUFS`, or
/// `EADDRNOTAVAIL` when the local ports are used up.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        match error.kind() {
            ErrorKind::TimedOut => Failure::TimedOut,
            ErrorKind::UnexpectedEof
            | ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::BrokenPipe
            | ErrorKind::NotConnected => Failure::Closed,
            // rustls reports its errors with this kind.
            ErrorKind::InvalidData if tls::is_refusal(&error) => Failure::TlsRefused,
            ErrorKind::InvalidData => Failure::BadAnswer(format!(
                "TLS: {}; check that the port speaks TLS 1.2 or 1.3",
                quote(error.to_string().as_bytes())
            )),
            _ => Failure::NotAsked(format!("{error}; check the node's memory, limits and network settings")),
        }
    }
}

/// Makes a service's text fit for a message: one short line without control characters.
pub(super) fn quote(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let words = text.split(|it: char| it.is_whitespace() || it.is_control()).filter(|it| !it.is_empty());
    Vec::from_iter(words).join(" ").chars().take(QUOTE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::errno::Errno;
    use proptest::prelude::*;

    #[test]
    fn the_nodes_own_errors_do_not_count_against_the_service() {
        use Errno::{EADDRNOTAVAIL, EAGAIN, EMFILE, ENETUNREACH, ENFILE, ENOBUFS, ENOMEM, EPERM};

        for errno in [EMFILE, ENFILE, ENOMEM, ENOBUFS, EADDRNOTAVAIL, EAGAIN, ENETUNREACH, EPERM] {
            assert!(matches!(Failure::from(io::Error::from(errno)), Failure::NotAsked(_)), "{errno}");
        }
        for errno in [Errno::ECONNRESET, Errno::EPIPE] {
            assert_eq!(Failure::from(io::Error::from(errno)), Failure::Closed);
        }
    }

    proptest! {
        #[test]
        fn a_quotation_is_one_short_line(text in prop::collection::vec(any::<u8>(), 0..1000)) {
            let quoted = quote(&text);
            prop_assert!(quoted.chars().count() <= QUOTE_CHARS_MAX && !quoted.contains(char::is_control));
        }
    }
}
