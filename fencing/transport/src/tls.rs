//! The cryptography behind every TLS connection of a member and of `hactl`.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

#[expect(deprecated, reason = "ring has no post-quantum key exchange; see docs/development/decisions.md")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
