//! Ids, times and other small values.

pub(crate) mod assign;
pub(crate) mod capability;
pub(crate) mod http_url;
pub(crate) mod level;
pub(crate) mod mac;
pub(crate) mod plural;
pub(crate) mod primitives;
pub(crate) mod snapshot;
