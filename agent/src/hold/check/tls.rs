//! TLS for the HTTP check, without verifying the server.
//!
//! The check sends no secret, and asks only whether the service answers. No restart or move renews an expired certificate, and the node
//! may not know a private authority. Kubernetes' HTTPS probes skip the verification too ("Configure Liveness, Readiness and Startup
//! Probes"). Nothing else in the agent may use this.

use super::connection::Connection;
use super::failure::Failure;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, InvalidMessage, SignatureScheme, StreamOwned,
};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// All that a server's certificate may need, since none is verified. The codes are those of IANA's "TLS SignatureScheme" registry.
const SCHEMES: [SignatureScheme; 22] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::ED448,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
    // RSA keys that are only for PSS.
    SignatureScheme::Unknown(0x0809),
    SignatureScheme::Unknown(0x080a),
    SignatureScheme::Unknown(0x080b),
    // The Brainpool curves.
    SignatureScheme::Unknown(0x081a),
    SignatureScheme::Unknown(0x081b),
    SignatureScheme::Unknown(0x081c),
    // ML-DSA.
    SignatureScheme::Unknown(0x0904),
    SignatureScheme::Unknown(0x0905),
    SignatureScheme::Unknown(0x0906),
    SignatureScheme::RSA_PKCS1_SHA1,
    SignatureScheme::ECDSA_SHA1_Legacy,
];

pub(super) struct TlsSession {
    pub(super) stream: StreamOwned<ClientConnection, Connection>,
    certificate: Arc<NoCertificate>,
}

impl TlsSession {
    /// The handshake happens with the first write.
    pub(super) fn over(connection: Connection, host: &str) -> Result<TlsSession, Failure> {
        let certificate = Arc::new(NoCertificate::default());
        let client = client(host, certificate.clone())
            .map_err(|error| Failure::NotAsked(format!("cannot set up TLS: {error}; use a check unit")))?;
        Ok(TlsSession { stream: StreamOwned::new(client, connection), certificate })
    }

    /// Whether the server has asked for a client certificate, which the check does not have.
    pub(super) fn lacks_certificate(&self) -> bool {
        self.certificate.was_requested.load(Ordering::Relaxed)
    }

    /// Ends the session properly, because servers log one that just stops.
    pub(super) fn close(mut self) {
        self.stream.conn.send_close_notify();
        self.stream.flush().ok();
    }
}

/// Whether the error shows a server that speaks TLS, but not with this client: it has sent an alert, or something that rustls does not
/// accept and other clients may.
pub(super) fn is_refusal(error: &io::Error) -> bool {
    use rustls::Error::{AlertReceived, PeerIncompatible, PeerMisbehaved};
    let Some(error) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) else { return false };

    let is_too_large = matches!(
        error,
        rustls::Error::InvalidMessage(
            InvalidMessage::HandshakePayloadTooLarge | InvalidMessage::CertificatePayloadTooLarge
        )
    );
    is_too_large || matches!(error, AlertReceived(_) | PeerIncompatible(_) | PeerMisbehaved(_))
}

fn client(host: &str, certificate: Arc<NoCertificate>) -> Result<ClientConnection, rustls::Error> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; see docs/development/decisions.md")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_client_cert_resolver(certificate);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];

    // For an address, rustls sends no name (RFC 6066 §3). That also suits a host that is no valid DNS name.
    let name = ServerName::try_from(host.to_owned()).unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into());
    ClientConnection::new(Arc::new(config), name)
}

#[derive(Debug, Default)]
struct NoCertificate {
    was_requested: AtomicBool,
}

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.was_requested.store(true, Ordering::Relaxed);
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

/// Skips the signatures as well. They prove nothing without a trusted certificate, and rustls cannot verify those of old ones.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.to_vec()
    }
}
