//! The validity periods of the certificates in a member's directory.

use crate::base::config::Home;
use ha_api::base::time::utc;
use ha_api::security::client_tls::{self, TlsError};
use policies::{Millis, Wall};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How long before expiry warnings begin: enough time to fetch the CA's key from a safe. `HaCertificateExpiring` in docs/alerts.yml uses the
/// same value.
const WARN_BEFORE: Millis = Millis(30 * 86_400_000);

pub(crate) const CONSOLE: &str = "console";
pub(crate) const CONSOLE_ISSUED: &str = "console-issued";
/// The certificates that a member can run without.
pub(crate) const OPTIONAL: [&str; 3] = ["admin", CONSOLE, CONSOLE_ISSUED];

/// The dates of a certificate, in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Validity {
    /// `ca`, `member`, `admin`, `console` or `console-issued`: the file's name without `.pem`.
    pub name: String,
    pub from: Wall,
    pub until: Wall,
}

impl Validity {
    /// Reads the dates of the two certificates that the member itself uses.
    pub fn of_member(home: &Home) -> Result<[Validity; 2], TlsError> {
        Ok([Validity::read(home, "ca")?, Validity::read(home, "member")?])
    }

    /// Reads the dates of all certificates in the directory. Skips unreadable optional ones; `ha-supervisord check` reports those.
    pub fn watched(home: &Home) -> Result<Vec<Validity>, TlsError> {
        let optional = OPTIONAL.iter().filter_map(|name| Validity::read(home, name).ok());
        Ok(Validity::of_member(home)?.into_iter().chain(optional).collect())
    }

    /// For a chain, returns the period in which all its certificates are valid.
    pub fn read(home: &Home, name: &str) -> Result<Validity, TlsError> {
        let path = home.dir().join(format!("{name}.pem"));
        let mut all = Validity { name: name.to_owned(), from: Wall(0), until: Wall(u64::MAX) };
        for der in client_tls::read_chain(&path)? {
            let (_, cert) = x509_parser::parse_x509_certificate(&der)
                .map_err(|error| TlsError::X509 { path: path.clone(), source: error.into() })?;
            let [from, until] = [cert.validity().not_before, cert.validity().not_after]
                .map(|time| Wall(time.timestamp().max(0).unsigned_abs().saturating_mul(1000)));
            (all.from, all.until) = (all.from.max(from), all.until.min(until));
        }
        Ok(all)
    }

    pub fn has_expired(&self, now: Wall) -> bool {
        now > self.until
    }

    /// Returns a warning, with the next step, if the certificate is not valid now or expires soon.
    pub fn warning(&self, now: Wall) -> Option<String> {
        self.fault(now).map(|(what, next)| format!("{what}; {next}"))
    }

    /// The two parts of [`Validity::warning`]: what is wrong, and the next step.
    pub(crate) fn fault(&self, now: Wall) -> Option<(String, String)> {
        let (name, until) = (&self.name, utc(self.until));
        let renew = match name.as_str() {
            CONSOLE => "replace it and console.key, which needs no restart",
            _ => "copy ca.key into this member's directory and run `ha-supervisord renew`",
        };
        if now < self.from {
            Some((
                format!("{name}.pem is not valid before {}", utc(self.from)),
                "check this machine's clock".to_owned(),
            ))
        } else if self.has_expired(now) {
            Some((
                format!("{name}.pem expired on {until}"),
                format!("if this machine's clock is right, {renew}"),
            ))
        } else {
            (self.until.since(now) < WARN_BEFORE)
                .then(|| (format!("{name}.pem expires on {until}"), renew.to_owned()))
        }
    }
}
