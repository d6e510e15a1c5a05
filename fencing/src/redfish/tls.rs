//! Decides which BMC certificate is trusted, and builds the matching TLS configuration.
//!
//! Why it exists: old firmware has certificates that rustls rejects: X.509 version 1 (openbmc/bmcweb, issue 140), RSA keys of 1024 bits. An
//! operator who pins such a certificate has vouched for it, so only its key is examined.
//! What it never does: skip the proof that the BMC has the private key, or relax any check for a certificate that is not pinned.

use ring::signature::{RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The shortest RSA modulus that rustls verifies, in bytes.
const RSA_BYTES_MIN: usize = 256;

/// How the BMC's certificate is verified.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Trust {
    /// Trust these certificate authorities.
    Authority(Vec<CertificateDer<'static>>),
    /// Trust only the certificate with this SHA-256 hash. Most BMCs have a self-signed certificate.
    Certificate([u8; 32]),
    /// Use plain HTTP, without any verification.
    PlainHttp,
}

pub(super) struct Tls {
    usual: Arc<ClientConfig>,
    /// A configuration limited to TLS 1.2, because ring verifies short RSA keys only with PKCS #1 signatures, which TLS 1.3 does not have.
    for_short_key: Option<Arc<ClientConfig>>,
    /// Set only when the pinned certificate itself has a short key, so nobody else can force a downgrade to TLS 1.2.
    has_short_key: Arc<AtomicBool>,
    /// The hash of the first certificate that was not the pinned one.
    pub(super) refused: Arc<OnceLock<[u8; 32]>>,
}

impl Tls {
    /// `None` for plain HTTP.
    pub(super) fn new(trust: &Trust) -> Result<Option<Tls>, rustls::Error> {
        let provider = transport::tls::provider();
        let builder = |versions| {
            ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(versions)
        };
        let has_short_key = Arc::new(AtomicBool::new(false));
        let refused = Arc::new(OnceLock::new());
        let only_tls12 = [&rustls::version::TLS12];
        let (usual, for_short_key) = match trust {
            Trust::PlainHttp => return Ok(None),
            Trust::Authority(certificates) => {
                let mut roots = RootCertStore::empty();
                certificates.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
                (builder(rustls::DEFAULT_VERSIONS)?.with_root_certificates(roots).with_no_client_auth(), None)
            }
            Trust::Certificate(hash) => {
                let algorithms = provider.signature_verification_algorithms;
                let pinned = Arc::new(PinnedVerifier {
                    hash: *hash,
                    algorithms,
                    has_short_key: Arc::clone(&has_short_key),
                    refused: Arc::clone(&refused),
                });
                let config = |versions| {
                    builder(versions).map(|it| {
                        it.dangerous().with_custom_certificate_verifier(pinned.clone()).with_no_client_auth()
                    })
                };
                (config(rustls::DEFAULT_VERSIONS)?, Some(Arc::new(config(&only_tls12)?)))
            }
        };
        Ok(Some(Tls { usual: Arc::new(usual), for_short_key, has_short_key, refused }))
    }

    /// The configuration for the next handshake. It changes once, if a handshake shows a short key.
    pub(super) fn config(&self) -> Arc<ClientConfig> {
        let short = self.for_short_key.as_ref().filter(|_| self.has_short_key.load(Ordering::Relaxed));
        Arc::clone(short.unwrap_or(&self.usual))
    }
}

/// Trusts one certificate, whatever its version, names and dates.
#[derive(Debug)]
struct PinnedVerifier {
    hash: [u8; 32],
    algorithms: WebPkiSupportedAlgorithms,
    has_short_key: Arc<AtomicBool>,
    refused: Arc<OnceLock<[u8; 32]>>,
}

fn key_of<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfo<'a>, rustls::Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|error| {
        rustls::Error::General(format!("its certificate is unreadable ({error}); renew it"))
    })?;
    Ok(parsed.tbs_certificate.subject_pki)
}

fn is_short(key: &SubjectPublicKeyInfo<'_>) -> bool {
    let Ok(PublicKey::RSA(rsa)) = key.parsed() else { return false };
    rsa.modulus.iter().skip_while(|byte| **byte == 0).count() < RSA_BYTES_MIN
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let found: [u8; 32] = Sha256::digest(certificate).into();
        if found == self.hash {
            self.has_short_key.store(is_short(&key_of(certificate)?), Ordering::Relaxed);
            return Ok(ServerCertVerified::assertion());
        }

        self.refused.get_or_init(|| found);
        let digits: String = found.iter().map(|byte| format!("{byte:02x}")).collect();
        Err(rustls::Error::General(format!("its certificate has a different fingerprint: {digits}")))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = key_of(certificate)?;
        let (bits, signature) = (&*key.subject_public_key.data, signed.signature());
        let is_valid = if is_short(&key) {
            let key = UnparsedPublicKey::new(&RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, bits);
            signed.scheme == SignatureScheme::RSA_PKCS1_SHA256 && key.verify(message, signature).is_ok()
        } else {
            // In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
            let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
            of_scheme
                .flat_map(|(_, all)| *all)
                .any(|it| it.verify_signature(bits, message, signature).is_ok())
        };
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = key_of(certificate)?.raw.into();
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        match self.has_short_key.load(Ordering::Relaxed) {
            true => vec![SignatureScheme::RSA_PKCS1_SHA256],
            false => self.algorithms.supported_schemes(),
        }
    }
}
