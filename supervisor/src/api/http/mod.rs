//! What all routes share: serving, authentication, tenant isolation and errors.

pub(crate) mod credential;
pub(crate) mod force;
pub(crate) mod gzip;
pub(crate) mod origin;
pub(crate) mod problem;
pub(crate) mod serve;
pub(crate) mod streams;
pub(crate) mod tenant;
