//! TLS settings from the files of a member's directory: for traffic between members and for the HTTPS API.
//!
//! The servers trust certificates of the cluster's own CA and of its users, with TLS 1.3 and the ring provider. The system's CA list and
//! older TLS versions are never used. `ha_api::security::client_tls` has the client's side.

mod known;
mod own;

use crate::base::config::Home;
use crate::security::expiry::{self, Validity};
use ha_api::security::client_tls::{TlsError, client_builder, provider, read_pair, read_roots};
use known::KnownClients;
use own::ReloadableCert;
use raft_store::Store;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;

/// The CA and one certificate with its key.
#[derive(Clone)]
pub struct Credentials {
    roots: Arc<RootCertStore>,
    own: Arc<ReloadableCert>,
    /// The certificate that the web console presents.
    console: Arc<ReloadableCert>,
}

impl Credentials {
    pub fn of_member(home: &Home) -> Result<Self, TlsError> {
        Credentials::load(&home.ca_cert(), &home.member_cert(), &home.member_key())
    }

    pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<Self, TlsError> {
        let pair = read_pair(cert, key)?;
        let [own, console] = [pair.clone(), pair].map(|pair| Arc::new(ReloadableCert::new(pair)));
        Ok(Credentials { roots: read_roots(ca)?, own, console })
    }

    /// Reloads the member's certificate for all servers and clients that were made from these credentials.
    pub(crate) fn reload(&self, home: &Home) -> Result<(), TlsError> {
        read_pair(&home.member_cert(), &home.member_key()).map(|pair| self.own.replace(pair))
    }

    /// Server for other members, which must present a certificate of the CA. raft-store checks their identity.
    pub fn member_server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        server(self.ca_verifier()?, self.own.clone(), &[])
    }

    pub fn member_client(&self) -> Result<Arc<ClientConfig>, TlsError> {
        Ok(Arc::new(self.client()?))
    }

    /// Server of the HTTPS API. A client certificate is checked if present; without one, a token is required.
    pub fn api_server(&self, store: Store) -> Result<Arc<ServerConfig>, TlsError> {
        server(Arc::new(KnownClients { ca: self.ca_verifier()?, store }), self.own.clone(), HTTP)
    }

    /// TLS client settings that present this certificate.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        Ok(client_builder(self.roots.clone())?.with_client_cert_resolver(self.own.clone()))
    }

    /// Server of the web console. It requests no client certificate.
    pub fn console_server(&self, home: &Home) -> Result<Arc<ServerConfig>, TlsError> {
        self.reload_console(home)?;
        server(WebPkiClientVerifier::no_client_auth(), self.console.clone(), HTTP)
    }

    /// Selects the console's certificate: the site's own, else the CA-issued one while it is valid, else the member's.
    pub(crate) fn reload_console(&self, home: &Home) -> Result<(), TlsError> {
        let is_valid = |it: Validity| !it.has_expired(ha_api::base::time::system_now());
        let (cert, key) = if home.console_cert().exists() {
            (home.console_cert(), home.console_key())
        } else if Validity::read(home, expiry::CONSOLE_ISSUED).is_ok_and(is_valid) {
            (home.issued_console_cert(), home.member_key())
        } else {
            (home.member_cert(), home.member_key())
        };
        read_pair(&cert, &key).map(|pair| self.console.replace(pair))
    }

    fn ca_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider())
            .build()
            .map_err(TlsError::Verifier)
    }
}

const HTTP: &[&[u8]] = &[b"h2", b"http/1.1"];

fn server(
    clients: Arc<dyn ClientCertVerifier>,
    own: Arc<dyn ResolvesServerCert>,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, TlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|source| TlsError::Rustls { doing: "set up a TLS server", source })?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(own);
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(Arc::new(config))
}

pub fn common_name(cert: &CertificateDer<'_>) -> Option<String> {
    let (_, cert) = x509_parser::parse_x509_certificate(cert).ok()?;
    let name = cert.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

/// Whether the certificate is valid for `host`.
pub(crate) fn is_for(cert: &CertificateDer<'_>, host: &str) -> bool {
    let both = ParsedCertificate::try_from(cert).ok().zip(ServerName::try_from(host).ok());
    both.is_some_and(|(cert, name)| rustls::client::verify_server_name(&cert, &name).is_ok())
}
