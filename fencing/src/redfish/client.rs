//! The Redfish client: its settings, and the mapping of responses and timeouts to errors.
//!
//! Why it exists: a command whose response is lost may have been executed, while a refused one certainly was not; the fencing algorithm
//! depends on this distinction. What it never does: decide, repeat a command, or log a password.

use super::connection::{Connector, unreachable};
use super::model;
use super::tls::Trust;
use crate::fence::millis;
use crate::power::DriverError;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::{Method, Request, StatusCode, header};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::de::DeserializeOwned;
use std::fmt;
use tokio::time::Instant;
use url::{Position, Url};
use vocabulary::{BootDevice, FenceFault, Permit};
use zeroize::Zeroizing;

/// Address and credentials of one BMC.
#[derive(Clone)]
pub struct Settings {
    base: Url,
    pub(super) user: String,
    password: Zeroizing<String>,
    trust: Trust,
    /// Selects a system by the last segment of its path. If absent, the BMC's only system is used.
    pub(super) system: Option<String>,
    pub(super) boot_device: Option<BootDevice>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Settings({} as {})", self.base, self.user)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSettings {
    #[error("url: {0}; use https://host")]
    Url(String),
    #[error("password: it must be valid UTF-8")]
    Password,
    #[error("an https url needs either `ca` or `fingerprint`; an http url takes neither")]
    Trust,
    #[error("ca: {0}")]
    Authority(String),
    #[error("fingerprint: use the certificate's SHA-256, 64 hexadecimal digits with or without colons")]
    Fingerprint,
    #[error("cannot set up TLS: {0}")]
    Tls(String),
}

impl Settings {
    /// Creates the settings for the BMC at `url`, with this user's credentials.
    ///
    /// # Errors
    /// [`BadSettings`] naming the field.
    pub fn new(
        url: &str,
        user: &str,
        password: &[u8],
        ca: Option<&str>,
        fingerprint: Option<&str>,
    ) -> Result<Settings, BadSettings> {
        let base = Url::parse(url).map_err(|error| BadSettings::Url(error.to_string()))?;
        let has_host = base.host_str().is_some_and(|host| !host.is_empty());
        if !has_host || base.path() != "/" || base.query().is_some() || !base.username().is_empty() {
            return Err(BadSettings::Url("it must have a host, and no path or user".to_owned()));
        }
        let trust = match (base.scheme(), ca, fingerprint) {
            ("https", Some(ca), None) => Trust::Authority(certificates(ca)?),
            ("https", None, Some(text)) => {
                Trust::Certificate(sha256_of(text).ok_or(BadSettings::Fingerprint)?)
            }
            ("http", None, None) => Trust::PlainHttp,
            ("http" | "https", _, _) => return Err(BadSettings::Trust),
            (other, _, _) => return Err(BadSettings::Url(format!("{other} is not supported"))),
        };
        let password = std::str::from_utf8(password).map_err(|_| BadSettings::Password)?.to_owned();
        let (user, password) = (user.to_owned(), Zeroizing::new(password));
        Ok(Settings { base, user, password, trust, system: None, boot_device: None })
    }

    /// Selects one of several systems, by the last segment of its path.
    pub fn with_system(self, system: Option<String>) -> Settings {
        Settings { system, ..self }
    }

    /// Sets the boot device for each power-on; `None` keeps the firmware's boot order.
    pub fn with_boot_device(self, boot_device: Option<BootDevice>) -> Settings {
        Settings { boot_device, ..self }
    }

    /// The BMC's address, without a slash at its end.
    pub(super) fn url(&self) -> &str {
        self.base.as_str().trim_end_matches('/')
    }
}

fn certificates(ca: &str) -> Result<Vec<CertificateDer<'static>>, BadSettings> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(ca.as_bytes()).collect();
    match read {
        Ok(read) if !read.is_empty() => Ok(read),
        Ok(_) => Err(BadSettings::Authority("no certificate in PEM format".to_owned())),
        Err(error) => Err(BadSettings::Authority(error.to_string())),
    }
}

/// Parses a SHA-256 hash, written as openssl prints it or without the colons.
fn sha256_of(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b':').collect();
    let mut hash = [0; 32];
    if digits.len() != 64 {
        return None;
    }
    for (byte, pair) in hash.iter_mut().zip(digits.chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(hash)
}

#[derive(Clone, Copy, Debug)]
pub(super) enum WriteMethod {
    Post,
    /// Updates a property.
    Patch,
}

pub(super) struct Client {
    connector: Connector,
    base: Url,
    user: String,
    password: Zeroizing<String>,
}

impl Client {
    pub(super) fn new(settings: &Settings) -> Result<Client, BadSettings> {
        let connector = Connector::new(&settings.base, &settings.trust).map_err(BadSettings::Tls)?;
        let (base, user, password) =
            (settings.base.clone(), settings.user.clone(), settings.password.clone());
        Ok(Client { connector, base, user, password })
    }

    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        path: &str,
        deadline: Instant,
    ) -> Result<T, DriverError> {
        let what = format!("read {}", self.place(path));
        let begun = Instant::now();
        let request = self.request(&Method::GET, path, String::new())?;
        let connection = self.connector.connect(&what, deadline).await?;
        // A read changes nothing, so a missing response just means unreachable.
        let unanswered =
            |reason| unreachable(&what, &format!("{reason}, waited {}", millis(begun.elapsed())));
        let (status, body) = connection.exchange(request, deadline).await.map_err(unanswered)?;
        match status {
            StatusCode::OK => serde_json::from_slice(&body)
                .map_err(|error| DriverError::Unclear(format!("{what}: invalid Redfish response: {error}"))),
            status => Err(refused(&what, status, &body)),
        }
    }

    /// Sends a change request if the permit allows it now. `Ok` means that the BMC accepted it.
    pub(super) async fn change(
        &self,
        verb: WriteMethod,
        doing: &str,
        path: &str,
        body: &serde_json::Value,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let what = format!("{doing} at {}", self.place(path));
        let method = match verb {
            WriteMethod::Post => Method::POST,
            WriteMethod::Patch => Method::PATCH,
        };
        let request = self.request(&method, path, body.to_string())?;
        let begun = Instant::now();
        let connection = self.connector.connect(&what, deadline).await?;
        // Check the permit after the handshake, which may take seconds. There is no await between here and the write, so the lease still
        // holds when the request is sent (R5).
        permit.check().map_err(DriverError::NotPermitted)?;
        match connection.exchange(request, deadline).await {
            Ok((status, _)) if status.is_success() => Ok(()),
            Ok((status, body)) if status.is_server_error() => {
                Err(DriverError::Unclear(error_message(&what, status, &body)))
            }
            Ok((status, body)) => Err(refused(&what, status, &body)),
            Err(reason) => Err(DriverError::NoAnswer {
                what: format!("{what} ({reason})"),
                waited: millis(begun.elapsed()),
            }),
        }
    }

    fn request(&self, method: &Method, path: &str, body: String) -> Result<Request<String>, DriverError> {
        let login = Zeroizing::new(format!("{}:{}", self.user, self.password.as_str()));
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, &self.base[Position::BeforeHost..Position::AfterPort])
            .header(header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login.as_bytes())))
            .header(header::ACCEPT, "application/json")
            .header(header::CONNECTION, "close")
            .header("OData-Version", "4.0");
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if method == Method::PATCH {
            // Match any version: nobody else changes the resource between our two requests, and some BMCs require the header.
            request = request.header(header::IF_MATCH, "*");
        }
        request.body(body).map_err(|error| DriverError::Refused(format!("{path}: {error}")))
    }

    fn place(&self, path: &str) -> String {
        format!("{}{path}", self.base.as_str().trim_end_matches('/'))
    }
}

/// The error for a response that certainly changed nothing.
fn refused(what: &str, status: StatusCode, body: &[u8]) -> DriverError {
    match status {
        StatusCode::UNAUTHORIZED => {
            DriverError::NotAdmitted(FenceFault::Password, error_message(what, status, body))
        }
        StatusCode::FORBIDDEN => DriverError::Forbidden(error_message(what, status, body)),
        _ => DriverError::Refused(error_message(what, status, body)),
    }
}

fn error_message(what: &str, status: StatusCode, body: &[u8]) -> String {
    match model::message(body) {
        Some(message) => format!("{what}: {status}: {message}"),
        None => format!("{what}: {status}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(url: &str, ca: Option<&str>, fingerprint: Option<&str>) -> String {
        Settings::new(url, "ha", b"secret", ca, fingerprint).unwrap_err().to_string()
    }

    #[test]
    fn settings_that_cannot_work_name_their_field() {
        let hash = "ab".repeat(32);
        assert!(refused("10.0.0.1", None, None).starts_with("url: "));
        assert!(refused("ftp://10.0.0.1", None, None).starts_with("url: "));
        assert!(refused("https://10.0.0.1/redfish/v1", None, Some(&hash)).starts_with("url: "));
        assert!(refused("https://user@10.0.0.1", None, Some(&hash)).starts_with("url: "));
        assert!(refused("https://10.0.0.1", None, None).contains("either `ca` or `fingerprint`"));
        assert!(refused("http://10.0.0.1", None, Some(&hash)).contains("takes neither"));
        assert!(refused("https://10.0.0.1", Some("none"), None).starts_with("ca: "));
        assert!(refused("https://10.0.0.1", None, Some("ab:cd")).starts_with("fingerprint: "));
        let colons = vec!["AB"; 32].join(":");
        let settings = Settings::new("https://10.0.0.1", "ha", b"secret", None, Some(&colons)).unwrap();
        assert!(settings.trust == Trust::Certificate([0xab; 32]));
        assert!(!format!("{settings:?}").contains("secret"));
    }
}
