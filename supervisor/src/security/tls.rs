//! TLS settings from the files of a member's directory: for traffic between members and for the HTTPS API.
//!
//! The servers trust certificates of the cluster's own CA and of its users, with TLS 1.3 and the ring provider. The system's CA list and
//! older TLS versions are never used. `ha_api::security::client_tls` has the client's side.

mod known;
mod own;
mod roots;

use crate::base::config::Home;
use crate::security::expiry::{self, Validity};
use ha_api::security::client_tls::{TlsError, provider, read_pair, read_roots};
use known::KnownClients;
use own::ReloadableCert;
use raft_store::Store;
use roots::ReloadableRoots;
use rustls::client::{Resumption, WantsClientCert};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;

/// The CA and one certificate with its key.
#[derive(Clone)]
pub struct Credentials {
    roots: Arc<ReloadableRoots>,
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
        Ok(Credentials { roots: Arc::new(ReloadableRoots::new(read_roots(ca)?)?), own, console })
    }

    /// Reloads the CA and the member's certificate for all servers and clients that were made from these credentials.
    pub(crate) fn reload(&self, home: &Home) -> Result<(), TlsError> {
        self.roots.replace(read_roots(&home.ca_cert())?)?;
        read_pair(&home.member_cert(), &home.member_key()).map(|pair| self.own.replace(pair))
    }

    /// Whether a CA that is trusted now has issued this client certificate. A connection can be older than the CA.
    pub(crate) fn accepts_client(&self, cert: &CertificateDer<'_>) -> bool {
        // The handshake has seen the certificate valid. A clock that jumps back since then must not cut the leader off from all orders.
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(cert) else { return false };
        let seconds = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or(0);
        let valid_from = UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));

        self.roots.accepts_client(cert, UnixTime::now().max(valid_from))
    }

    /// Server for other members, which must present a certificate of the CA. raft-store checks their identity.
    pub fn member_server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let mut config = server(self.roots.clone(), self.own.clone(), &[])?;
        // A resumed session checks no certificate, and so would outlast a rotation of the CA.
        Arc::make_mut(&mut config).send_tls13_tickets = 0;
        Ok(config)
    }

    pub fn member_client(&self) -> Result<Arc<ClientConfig>, TlsError> {
        Ok(Arc::new(self.client()?))
    }

    /// Server of the HTTPS API. A client certificate is checked if present; without one, a token is required.
    pub fn api_server(&self, store: Store) -> Result<Arc<ServerConfig>, TlsError> {
        server(Arc::new(KnownClients { ca: self.roots.clone(), store }), self.own.clone(), HTTP)
    }

    /// TLS client settings that present this certificate.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        let mut config = self.client_builder()?.with_client_cert_resolver(self.own.clone());
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// TLS client settings that present no certificate.
    pub(crate) fn anonymous_client(&self) -> Result<ClientConfig, TlsError> {
        let mut config = self.client_builder()?.with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(config)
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

    fn client_builder(&self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|source| TlsError::Rustls { doing: "set up a TLS client", source })?;
        Ok(builder.dangerous().with_custom_certificate_verifier(self.roots.clone()))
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

/// Whether this CA has issued the client certificate, and the certificate is valid now.
pub(crate) fn is_issued_by(cert: &CertificateDer<'_>, ca: CertificateDer<'_>) -> Result<bool, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add(ca).map_err(|source| TlsError::Rustls { doing: "trust the CA's certificate", source })?;
    Ok(ReloadableRoots::new(Arc::new(roots))?.accepts_client(cert, UnixTime::now()))
}
