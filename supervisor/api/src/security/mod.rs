//! Keys, certificates and the client's side of TLS.

pub mod certificate;
pub mod client_tls;
pub mod secrets;
