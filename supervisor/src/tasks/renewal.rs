//! Renews a member's certificates before they expire, and tracks the expiry dates of all members.
//!
//! Keys never change, so old and new certificates work together. The CA's key is never moved: the member that has it signs for the
//! others.

mod console;

use crate::api::ApiState;
use crate::base::config::{Config, Home};
use crate::security::expiry::Validity;
use crate::security::pki;
use crate::security::tls::Credentials;
use ha_api::base::files::{self, Access, FileError};
use ha_api::base::time;
use ha_api::client::context::Context;
use ha_api::client::{Client, ClientError};
use ha_api::security::certificate::{IssuedCert, PkiError};
use ha_api::security::client_tls::{self, TlsError};
use ha_api::types::{MemberList, RenewedCertificates};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use policies::{MemberId, Millis, causes};
use reqwest::Method;
use rustls::pki_types::CertificateDer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Leaves enough time to distribute the new ca.pem to every client.
const RENEW_BEFORE: Millis = Millis(365 * 86_400_000);
/// Seconds between checks of the files and the other members.
const CHECK_EVERY_S: u32 = 60;
/// Time limit for a request to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const ROUTE: &str = "/v1/certificates";

#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    #[error("no member could renew the certificates; copy ca.key into this member's directory ({})", .0.join("; "))]
    NoSigner(Vec<String>),
    #[error("cannot ask this member for the others; start it, or copy ca.key into its directory")]
    Members(#[source] Box<ClientError>),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A running member's certificates, and the last known dates of the other members'.
pub struct Certificates {
    home: Home,
    credentials: Credentials,
    dates: Mutex<BTreeMap<MemberId, Vec<Validity>>>,
}

impl Certificates {
    pub fn new(home: &Home, me: MemberId, credentials: Credentials) -> Result<Self, TlsError> {
        let dates = Mutex::new([(me, Validity::watched(home)?)].into());
        Ok(Certificates { home: home.clone(), credentials, dates })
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

    fn dates(&self) -> MutexGuard<'_, BTreeMap<MemberId, Vec<Validity>>> {
        self.dates.lock()
    }
}

fn sign(home: &Home, ca: &IssuedCert, old: &CertificateDer<'_>) -> Result<RenewedCertificates, RenewalError> {
    let renew = |old: &CertificateDer<'_>| pki::renew(ca, old, Timestamp::now());
    Ok(RenewedCertificates { certificate: renew(old)?, ca: renew(&client_tls::read_cert(&home.ca_cert())?)? })
}

/// Runs until it is dropped.
pub(crate) async fn run(member: ApiState) {
    let mut last_error = None;
    loop {
        let other_members =
            || Vec::from_iter(member.store.members().into_iter().filter(|it| it.id != member.store.me()));
        let others = other_members();
        let apis = Vec::from_iter(others.iter().map(|it| it.api.clone()));
        let error = refresh(&member, &apis).await.err().map(|error| causes(&error));
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(error, "cannot renew this member's certificates yet");
        }
        last_error = error;
        for other in &others {
            let dates = async { client(&member.certificates.home, &other.api)?.get_once(ROUTE).await };
            match dates.await {
                Ok(dates) => drop(member.certificates.dates().insert(other.id, dates)),
                // A member that is down or runs the first release is reported elsewhere.
                Err(error) => {
                    tracing::debug!(member = %other.id, %error, "cannot read a member's certificate dates");
                }
            }
        }
        // Wake early if the members change: one that has just joined can only now get its console's certificate.
        for _ in (0..CHECK_EVERY_S).take_while(|_| other_members().len() == others.len()) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn refresh(member: &ApiState, others: &[String]) -> Result<(), RenewalError> {
    let Certificates { home, credentials, .. } = &*member.certificates;
    let is_due =
        Validity::of_member(home)?.iter().any(|it| it.until.since(time::system_now()) < RENEW_BEFORE);
    let renewed = if is_due { renew(home, others).await } else { Ok(()) };
    // `ha-supervisord renew` may have changed the files too.
    credentials.reload(home)?;
    let can_issue = home.ca_key().exists() || !member.store.members().is_empty();
    let issued = if can_issue { console::renew_if_due(home, &member.config, others).await } else { Ok(()) };
    let console_reloaded = member.config.console.listen.map_or(Ok(()), |_| credentials.reload_console(home));
    let dates = Validity::watched(home)?;
    member.metrics.health.certificates(&dates);
    let old = member.certificates.dates().insert(member.store.me(), dates.clone()).unwrap_or_default();
    if dates.iter().any(|it| it.name == "ca" && !old.contains(it)) {
        tracing::info!("using renewed certificates; copy ca.pem to Prometheus and other clients");
    }
    renewed.and(issued).and(console_reloaded.map_err(RenewalError::from))
}

/// Renews the certificates of a member that may be running, whether they are due or not.
pub async fn renew_now(home: &Home, config: &Config) -> Result<(), RenewalError> {
    if home.ca_key().exists() {
        renew(home, &[]).await?;
        return console::renew_if_due(home, config, &[]).await;
    }
    let members = async { client(home, &config.member.api_addr)?.get_once("/v1/members").await };
    let MemberList { members, .. } = members.await.map_err(|error| RenewalError::Members(error.into()))?;
    let apis = Vec::from_iter(members.into_iter().map(|it| it.api));
    renew(home, &apis).await?;
    console::renew_if_due(home, config, &apis).await
}

async fn renew(home: &Home, others: &[String]) -> Result<(), RenewalError> {
    let renewed = match pki::ca_in(home)? {
        Some(ca) => {
            if home.admin_cert().exists() {
                let admin = sign(home, &ca, &client_tls::read_cert(&home.admin_cert())?)?;
                install(&home.admin_cert(), &admin.certificate)?;
            }
            sign(home, &ca, &client_tls::read_cert(&home.member_cert())?)?
        }
        None => request_from_signer(home, others, ROUTE, &()).await?,
    };
    install(&home.member_cert(), &renewed.certificate)?;
    install(&home.ca_cert(), &renewed.ca)
}

async fn request_from_signer<A: DeserializeOwned>(
    home: &Home,
    others: &[String],
    route: &str,
    body: &impl Serialize,
) -> Result<A, RenewalError> {
    let mut errors = vec![];
    for api in others {
        match async { client(home, api)?.order(Method::POST, route, body).await }.await {
            Ok(renewed) => return Ok(renewed),
            Err(error) => errors.push(format!("{api}: {error}")),
        }
    }
    Err(RenewalError::NoSigner(errors))
}

/// Installs a renewed certificate, unless the signer's clock is so far behind that it would expire before the old one.
fn install(path: &Path, new: &str) -> Result<(), RenewalError> {
    if pki::is_renewal(&client_tls::read_cert(path)?, new)? {
        files::replace(path, new.as_bytes(), Access::Public)?;
    }
    Ok(())
}

/// Returns a client for another member's API, authenticated as this member.
pub(crate) fn client(home: &Home, api: &str) -> Result<Client, ClientError> {
    Client::of(
        &Context::with_certificate("member", vec![format!("https://{api}")]),
        &home.hactl(),
        REQUEST_TIMEOUT,
    )
}
