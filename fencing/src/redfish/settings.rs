//! The address, the credentials and the trusted certificate of a BMC.

use super::tls::Trust;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::fmt;
use url::Url;
use vocabulary::BootDevice;
use zeroize::Zeroizing;

/// Address and credentials of one BMC.
#[derive(Clone)]
pub struct Settings {
    pub(super) base: Url,
    pub(super) user: String,
    pub(super) password: Zeroizing<String>,
    pub(super) trust: Trust,
    /// Selects a system by the last segment of its path. If absent, the BMC's only system is used.
    pub(super) system: Option<String>,
    pub(super) boot_device: Option<BootDevice>,
    pub(super) ignores_chassis: bool,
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
        let base = base_url(url)?;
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
        Ok(Settings { base, user, password, trust, system: None, boot_device: None, ignores_chassis: false })
    }

    /// Selects one of several systems, by the last segment of its path.
    pub fn with_system(self, system: Option<String>) -> Settings {
        Settings { system, ..self }
    }

    /// Sets the boot device for each power-on; `None` keeps the firmware's boot order.
    pub fn with_boot_device(self, boot_device: Option<BootDevice>) -> Settings {
        Settings { boot_device, ..self }
    }

    /// Whether the system is the only witness of the power, even if its chassis reports it too.
    pub fn with_chassis_ignored(self, ignores_chassis: bool) -> Settings {
        Settings { ignores_chassis, ..self }
    }

    /// The BMC's address, without a slash at its end.
    pub(super) fn url(&self) -> &str {
        self.base.as_str().trim_end_matches('/')
    }
}

pub(super) fn base_url(url: &str) -> Result<Url, BadSettings> {
    let base = Url::parse(url).map_err(|error| BadSettings::Url(error.to_string()))?;

    let has_host = base.host_str().is_some_and(|host| !host.is_empty());
    if !has_host || base.path() != "/" || base.query().is_some() || !base.username().is_empty() {
        return Err(BadSettings::Url("it must have a host, and no path or user".to_owned()));
    }
    Ok(base)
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
