//! Reads certificates and keys from PEM files, and sets up TLS clients.
//!
//! A client trusts only the cluster's own CA, with TLS 1.3 and the ring provider. The system's CA list is never used.

use crate::base::files::{self, FileError};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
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

/// Client without a certificate, for token authentication.
pub fn token_client(ca: &Path) -> Result<ClientConfig, TlsError> {
    Ok(client_builder(read_roots(ca)?)?.with_no_client_auth())
}

/// Client that presents the certificate in `cert`.
pub fn certificate_client(ca: &Path, cert: &Path, key: &Path) -> Result<ClientConfig, TlsError> {
    let own = Arc::new(SingleCertAndKey::from(read_pair(cert, key)?));
    Ok(client_builder(read_roots(ca)?)?.with_client_cert_resolver(own))
}

fn client_builder(
    roots: Arc<RootCertStore>,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|source| TlsError::Rustls { doing: "set up a TLS client", source })?;
    Ok(builder.with_root_certificates(roots))
}

pub fn read_cert(path: &Path) -> Result<CertificateDer<'static>, TlsError> {
    let text = files::read_text(path).map_err(TlsError::File)?;
    let not_pem = |source| TlsError::Pem { path: path.to_owned(), what: "certificate", source };
    CertificateDer::from_pem_slice(text.as_bytes()).map_err(not_pem)
}

/// Reads a chain of at least one certificate.
pub fn read_chain(cert: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = files::read_text(cert).map_err(TlsError::File)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    chain
        .and_then(|chain| if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) })
        .map_err(|source| TlsError::Pem { path: cert.to_owned(), what: "certificate", source })
}

pub fn read_pair(cert: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    CertifiedKey::from_der(read_chain(cert)?, read_key(key)?, &provider()).map_err(|source| TlsError::Pair {
        cert: cert.to_owned(),
        key: key.to_owned(),
        source: source.into(),
    })
}

/// Reads the CA's certificate. While the CA is rotated, the file holds the old and the new one.
pub fn read_roots(ca: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    let refused = |source| TlsError::Rustls { doing: "trust the CA's certificate", source };
    for cert in read_chain(ca)? {
        roots.add(cert).map_err(refused)?;
    }
    Ok(Arc::new(roots))
}

pub use transport::tls::provider;

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = Zeroizing::new(files::read_text(path).map_err(TlsError::File)?);
    let not_pem = |source| TlsError::Pem { path: path.to_owned(), what: "private key", source };
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(not_pem)
}
