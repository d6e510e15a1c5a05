//! Certificates, sealed secrets, and the authentication of callers.

pub mod auth;
pub(crate) mod ca_rotation;
pub mod certificates;
pub mod clouds;
pub mod expiry;
pub(crate) mod invitation_terms;
pub mod pki;
pub mod seal;
pub mod tenants;
pub mod tls;
