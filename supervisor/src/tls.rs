//! TLS settings from the files of a member's directory: for traffic between members and for the HTTPS API.
//!
//! Why it exists: there is one place that says what is trusted: certificates of the cluster's own CA, TLS 1.3, the
//! ring provider. What it never does: trust the machine's list of authorities, or fall back to an older version.

use crate::config::Home;
use crate::files::{self, FileError};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem};
use rustls::server::WebPkiClientVerifier;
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
    /// A certificate, a key and the CA do not belong together.
    #[error("cannot {doing}")]
    Rustls { doing: &'static str, source: rustls::Error },
    #[error("cannot use the CA to check client certificates")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
}

/// The CA and one certificate with its key.
pub struct Credentials {
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Credentials {
    pub fn of_member(home: &Home) -> Result<Self, TlsError> {
        Credentials::load(&home.ca_cert(), &home.member_cert(), &home.member_key())
    }

    /// From three PEM files.
    pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<Self, TlsError> {
        let chain = vec![read_cert(cert)?];
        let key = read_key(key)?;
        Ok(Credentials { roots: read_roots(ca)?, chain, key })
    }

    /// Server for other members: they must show a certificate of the CA. Whose it is, raft-store checks.
    pub fn member_server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.server(false, &[])
    }

    pub fn member_client(&self) -> Result<Arc<ClientConfig>, TlsError> {
        Ok(Arc::new(self.client()?))
    }

    /// Server of the HTTPS API: a client certificate is checked if there is one; without it a token must come.
    pub fn api_server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.server(true, &[b"h2", b"http/1.1"])
    }

    /// Client that shows this certificate.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        let doing = "set up a TLS client";
        client_builder(self.roots.clone(), doing)?
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|source| TlsError::Rustls { doing, source })
    }

    fn server(&self, anonymous: bool, protocols: &[&[u8]]) -> Result<Arc<ServerConfig>, TlsError> {
        let doing = "set up a TLS server";
        let clients = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider());
        let clients = if anonymous { clients.allow_unauthenticated() } else { clients };
        let clients = clients.build().map_err(TlsError::Verifier)?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|source| TlsError::Rustls { doing, source })?
            .with_client_cert_verifier(clients)
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|source| TlsError::Rustls { doing, source })?;
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(Arc::new(config))
    }
}

/// Server of the web console: it asks for no certificate, and shows the console's own if there is one.
pub fn console_server(home: &Home) -> Result<Arc<ServerConfig>, TlsError> {
    let (cert, key) = match home.console_cert().exists() {
        true => (home.console_cert(), home.console_key()),
        false => (home.member_cert(), home.member_key()),
    };
    let text = files::read_text(&cert).map_err(TlsError::File)?;
    let chain: Result<_, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|source| TlsError::Pem { path: cert, what: "certificate", source })?;
    let refused = |source| TlsError::Rustls { doing: "use console.pem with console.key", source };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(refused)?
        .with_no_client_auth()
        .with_single_cert(chain, read_key(&key)?)
        .map_err(refused)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Client without a certificate, for those who have a token.
pub fn token_client(ca: &Path) -> Result<ClientConfig, TlsError> {
    Ok(client_builder(read_roots(ca)?, "set up a TLS client")?.with_no_client_auth())
}

/// Common name of a certificate that the CA check has accepted.
pub fn common_name(cert: &CertificateDer<'_>) -> Option<String> {
    let (_, cert) = x509_parser::parse_x509_certificate(cert).ok()?;
    let name = cert.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

fn client_builder(
    roots: Arc<RootCertStore>,
    doing: &'static str,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|source| TlsError::Rustls { doing, source })?;
    Ok(builder.with_root_certificates(roots))
}

pub(crate) fn read_cert(path: &Path) -> Result<CertificateDer<'static>, TlsError> {
    let text = files::read_text(path).map_err(TlsError::File)?;
    let not_pem = |source| TlsError::Pem { path: path.to_owned(), what: "certificate", source };
    CertificateDer::from_pem_slice(text.as_bytes()).map_err(not_pem)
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
