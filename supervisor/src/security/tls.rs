//! TLS settings from the files of a member's directory: for traffic between members and for the HTTPS API.
//!
//! This is the one place that defines what is trusted: certificates of the cluster's own CA and of its users, TLS 1.3, the ring
//! provider. The system's CA list and older TLS versions are never used.

mod known;
mod own;

use crate::base::config::Home;
use crate::base::files::{self, FileError};
use crate::security::expiry::{self, Validity};
use known::KnownClients;
use own::ReloadableCert;
use raft_store::Store;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot set up TLS")]
    File(#[source] FileError),
    #[error("{}: no {what} in PEM format found; check that it is the right file", path.display())]
    Pem {
        path: PathBuf,
        /// "certificate" or "private key".
        what: &'static str,
        source: pem::Error,
    },
    #[error("{}: the certificate is damaged; restore it from a backup", path.display())]
    X509 { path: PathBuf, source: x509_parser::error::X509Error },
    #[error("cannot use {} with {}", cert.display(), key.display())]
    Pair { cert: PathBuf, key: PathBuf, source: Box<rustls::Error> },
    #[error("cannot {doing}")]
    Rustls { doing: &'static str, source: rustls::Error },
    #[error("cannot use the CA to check client certificates")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
}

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

    /// From three PEM files.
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

    /// Client that presents this certificate.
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
        let is_valid = |it: Validity| !it.has_expired(crate::base::clock::system());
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

/// Client without a certificate, for token authentication.
pub fn token_client(ca: &Path) -> Result<ClientConfig, TlsError> {
    Ok(client_builder(read_roots(ca)?)?.with_no_client_auth())
}

pub fn common_name(cert: &CertificateDer<'_>) -> Option<String> {
    let (_, cert) = x509_parser::parse_x509_certificate(cert).ok()?;
    let name = cert.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

fn client_builder(
    roots: Arc<RootCertStore>,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|source| TlsError::Rustls { doing: "set up a TLS client", source })?;
    Ok(builder.with_root_certificates(roots))
}

pub(crate) fn read_cert(path: &Path) -> Result<CertificateDer<'static>, TlsError> {
    let text = files::read_text(path).map_err(TlsError::File)?;
    let not_pem = |source| TlsError::Pem { path: path.to_owned(), what: "certificate", source };
    CertificateDer::from_pem_slice(text.as_bytes()).map_err(not_pem)
}

/// Whether the certificate is valid for `host`.
pub(crate) fn is_for(cert: &CertificateDer<'_>, host: &str) -> bool {
    let both = ParsedCertificate::try_from(cert).ok().zip(ServerName::try_from(host).ok());
    both.is_some_and(|(cert, name)| rustls::client::verify_server_name(&cert, &name).is_ok())
}

/// Reads a chain of at least one certificate.
pub(crate) fn read_chain(cert: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = files::read_text(cert).map_err(TlsError::File)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    chain
        .and_then(|chain| if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) })
        .map_err(|source| TlsError::Pem { path: cert.to_owned(), what: "certificate", source })
}

/// A certificate chain and its key.
fn read_pair(cert: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    CertifiedKey::from_der(read_chain(cert)?, read_key(key)?, &provider()).map_err(|source| TlsError::Pair {
        cert: cert.to_owned(),
        key: key.to_owned(),
        source: source.into(),
    })
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = Zeroizing::new(files::read_text(path).map_err(TlsError::File)?);
    let not_pem = |source| TlsError::Pem { path: path.to_owned(), what: "private key", source };
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(not_pem)
}

fn read_roots(ca: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    let refused = |source| TlsError::Rustls { doing: "trust the CA's certificate", source };
    roots.add(read_cert(ca)?).map_err(refused)?;
    Ok(Arc::new(roots))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
