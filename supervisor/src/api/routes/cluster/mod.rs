//! Routes about members, users and credentials.

pub(crate) mod backup;
pub(crate) mod certificates;
pub(crate) mod flight;
pub(crate) mod invitations;
pub(crate) mod members;
pub(crate) mod users;
pub(crate) mod webhook;
