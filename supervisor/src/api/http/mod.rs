//! What all routes share: their table, serving, authentication, tenant isolation and errors.

pub(crate) mod commit;
pub(crate) mod credential;
pub(crate) mod force;
pub(crate) mod gzip;
pub(crate) mod origin;
pub(crate) mod problem;
pub(crate) mod request;
pub(crate) mod serve;
pub(crate) mod streams;
pub(crate) mod table;
pub(crate) mod tenant;
