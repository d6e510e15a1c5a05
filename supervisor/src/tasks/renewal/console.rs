//! The certificate that the cluster's CA issues for a web console without `console.pem`.
//!
//! A member's certificate lasts ten years, so that `ca.key` can stay offline, but Safari refuses that lifetime. The console's certificate
//! uses the same key and stays within Apple's limit. Only browsers depend on it.

use super::{RENEW_BEFORE, request_from_signer};
use crate::base::config::{Config, Home};
use crate::security::certificates::RenewalError;
use crate::security::expiry::{self, Validity};
use crate::security::{pki, tls};
use ha_api::base::files::{self, Access};
use ha_api::base::time;
use ha_api::security::client_tls;
use ha_api::types::{ConsoleCertificate, ConsoleCertificateRequest};
use jiff::Timestamp;

/// Obtains the certificate if it is missing or due, and removes it if it is not needed.
pub(super) async fn renew_if_due(
    home: &Home,
    config: &Config,
    others: &[String],
) -> Result<(), RenewalError> {
    let path = home.issued_console_cert();
    let Some(host) = config.console.host(&config.member).filter(|_| !home.console_cert().exists()) else {
        if path.exists() {
            files::remove(&path)?;
        }
        return Ok(());
    };
    let lasts = |it: Validity| it.until.since(time::system_now()) >= RENEW_BEFORE;
    if Validity::read(home, expiry::CONSOLE_ISSUED).is_ok_and(lasts)
        && tls::is_for(&client_tls::read_cert(&path)?, &host)
    {
        return Ok(());
    }
    let certificate = match pki::ca_in(home)? {
        Some(ca) => {
            pki::make_console(&ca, &client_tls::read_cert(&home.member_cert())?, &host, Timestamp::now())?
        }
        None => {
            let route = "/v1/certificates/console";
            request_from_signer::<ConsoleCertificate>(
                home,
                others,
                route,
                &ConsoleCertificateRequest { host },
            )
            .await?
            .certificate
        }
    };
    Ok(files::replace(&path, certificate.as_bytes(), Access::Public)?)
}
