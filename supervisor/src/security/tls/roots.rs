//! The CAs that this side trusts. They can be replaced while servers and clients use them.

use ha_api::security::client_tls::{TlsError, provider};
use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct ReloadableRoots {
    verifiers: RwLock<Verifiers>,
    /// Sent to clients as a hint. A new CA has the name of the old one.
    names: Vec<DistinguishedName>,
}

#[derive(Debug)]
struct Verifiers {
    of_clients: Arc<dyn ClientCertVerifier>,
    of_servers: Arc<WebPkiServerVerifier>,
}

impl Verifiers {
    fn new(roots: Arc<RootCertStore>) -> Result<Verifiers, TlsError> {
        let of_clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build();
        let of_servers = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
        Ok(Verifiers {
            of_clients: of_clients.map_err(TlsError::Verifier)?,
            of_servers: of_servers.map_err(TlsError::Verifier)?,
        })
    }
}

impl ReloadableRoots {
    pub(super) fn new(roots: Arc<RootCertStore>) -> Result<ReloadableRoots, TlsError> {
        Ok(ReloadableRoots { names: roots.subjects(), verifiers: RwLock::new(Verifiers::new(roots)?) })
    }

    pub(super) fn replace(&self, roots: Arc<RootCertStore>) -> Result<(), TlsError> {
        *self.verifiers.write() = Verifiers::new(roots)?;
        Ok(())
    }

    pub(super) fn accepts_client(&self, cert: &CertificateDer<'_>, at: UnixTime) -> bool {
        self.verify_client_cert(cert, &[], at).is_ok()
    }

    fn of_clients(&self) -> Arc<dyn ClientCertVerifier> {
        self.verifiers.read().of_clients.clone()
    }

    fn of_servers(&self) -> Arc<WebPkiServerVerifier> {
        self.verifiers.read().of_servers.clone()
    }
}

impl ClientCertVerifier for ReloadableRoots {
    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.of_clients().verify_client_cert(cert, intermediates, now)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.of_clients().verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.of_clients().verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.of_clients().supported_verify_schemes()
    }
}

impl ServerCertVerifier for ReloadableRoots {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.of_servers().verify_server_cert(cert, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.of_servers().verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.of_servers().verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.of_servers().supported_verify_schemes()
    }
}
