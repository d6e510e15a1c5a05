//! Tracks the dates of members' certificates, and signs other members' certificates with the CA's key.

use crate::base::config::Home;
use crate::security::expiry::Validity;
use crate::security::pki;
use crate::security::tls::Credentials;
use ha_api::base::files::FileError;
use ha_api::client::ClientError;
use ha_api::security::certificate::{IssuedCert, PkiError};
use ha_api::security::client_tls::{self, TlsError};
use ha_api::types::RenewedCertificates;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use policies::MemberId;
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;

#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    #[error("no member could renew the certificates; copy ca.key into this member's directory ({})", .0.join("; "))]
    NoSigner(Vec<String>),
    #[error("cannot ask this member for the others; start it, or copy ca.key into its directory")]
    Members(#[source] Box<ClientError>),
    #[error("a rotation of the CA has not finished; run `ha-supervisord rotate-ca` again")]
    Rotating,
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// This member's certificates, and the last known certificate dates of the other members.
pub struct Certificates {
    pub(crate) home: Home,
    pub(crate) credentials: Credentials,
    /// Held while the CA or the member's certificate is changed or reloaded.
    pub(crate) rotation_lock: Mutex<()>,
    dates: Mutex<BTreeMap<MemberId, Vec<Validity>>>,
}

impl Certificates {
    pub fn new(home: &Home, me: MemberId, credentials: Credentials) -> Result<Self, TlsError> {
        let dates = Mutex::new([(me, Validity::watched(home)?)].into());
        Ok(Certificates { home: home.clone(), credentials, rotation_lock: Mutex::new(()), dates })
    }

    /// Puts the files into use. The lock keeps a reload that has read the old CA from ending after a rotation.
    pub(crate) fn reload(&self) -> Result<(), TlsError> {
        let _held = self.rotation_lock.lock();
        self.credentials.reload(&self.home)
    }

    pub(crate) fn of(&self, member: MemberId) -> Vec<Validity> {
        self.dates().get(&member).cloned().unwrap_or_default()
    }

    /// Renews another member's certificate; `None` without the CA's key.
    pub(crate) fn sign(&self, old: &CertificateDer<'_>) -> Result<Option<RenewedCertificates>, RenewalError> {
        pki::ca_in(&self.home)?.map(|ca| sign(&self.home, &ca, old)).transpose()
    }

    /// Issues a certificate for another member's web console; `None` without the CA's key.
    pub(crate) fn sign_console(
        &self,
        member: &CertificateDer<'_>,
        host: &str,
    ) -> Result<Option<String>, RenewalError> {
        let issue = |ca| pki::make_console(&ca, member, host, Timestamp::now());
        Ok(pki::ca_in(&self.home)?.map(issue).transpose()?)
    }

    pub(crate) fn dates(&self) -> MutexGuard<'_, BTreeMap<MemberId, Vec<Validity>>> {
        self.dates.lock()
    }
}

pub(crate) fn sign(
    home: &Home,
    ca: &IssuedCert,
    old: &CertificateDer<'_>,
) -> Result<RenewedCertificates, RenewalError> {
    let renew = |old: &CertificateDer<'_>| pki::renew(ca, old, Timestamp::now());
    Ok(RenewedCertificates { certificate: renew(old)?, ca: renew(&client_tls::read_cert(&home.ca_cert())?)? })
}
