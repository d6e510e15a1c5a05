//! How the holder, the disk guard and the hot spare reach the members by HTTP.

pub(crate) mod http;
pub(crate) mod leader;
pub(crate) mod sealed;
