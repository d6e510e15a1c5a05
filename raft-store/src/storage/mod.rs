//! What a member keeps on disk: the log, the state machine, the event history and the flight record.

pub(crate) mod daily_db;
pub(crate) mod disk;
pub(crate) mod flight;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod survivor;
pub(crate) mod tail;

/// An error for openraft, which keeps only the message. So the message includes the causes.
fn io_error(error: impl std::error::Error) -> std::io::Error {
    std::io::Error::other(policies::causes(&error))
}
