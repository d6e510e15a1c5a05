//! Makes a user's key and certificate. Also builds the certificate parameters that are shared with the CA.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use policies::UserId;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};
use zeroize::Zeroizing;

/// Certificates last ten years, as long as the hardware, so that a forgotten renewal does not stop a cluster. A member is removed by `hactl
/// member remove`, not by expiry.
const VALID_YEARS: i64 = 10;

#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("cannot {doing}")]
    Generate { doing: &'static str, source: rcgen::Error },
    /// The clock is outside the range of years that a certificate can represent.
    #[error("this machine's date is out of range for a certificate; set the clock")]
    Clock(#[source] jiff::Error),
    #[error(
        "ca.key is not the key of ca.pem; use the copy from this cluster's last `init`, `restore` or `rotate-ca`"
    )]
    ForeignKey,
    #[error("the certificate is damaged")]
    Damaged,
}

/// A certificate with its key, both as PEM. The key's memory is cleared on drop.
pub struct IssuedCert {
    pub cert: String,
    /// Its key (PKCS #8).
    pub key: Zeroizing<String>,
}

/// Makes a user's client certificate. The cluster identifies it by fingerprint, so it needs no CA signature and no expiry.
pub fn make_user(name: &UserId) -> Result<IssuedCert, PkiError> {
    let mut params = params(&format!("user/{name}"), vec![], Timestamp::now())?;
    params.not_after = rcgen::date_time_ymd(9999, 12, 31);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(failed("generate a key"))?;
    let cert = params.self_signed(&key).map_err(failed("sign a certificate"))?;
    Ok(IssuedCert { cert: cert.pem(), key: Zeroizing::new(key.serialize_pem()) })
}

pub fn params(name: &str, subject_names: Vec<String>, now: Timestamp) -> Result<CertificateParams, PkiError> {
    let mut params =
        CertificateParams::new(subject_names).map_err(failed("add the names to a certificate"))?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // Backdated by a day, for members whose clocks differ.
    let today = now.to_zoned_datetime(TimeZone::UTC).date();
    let from = today.checked_sub(1.day()).map_err(PkiError::Clock)?;
    let until = today.checked_add(VALID_YEARS.years()).map_err(PkiError::Clock)?;
    let midnight = |date: jiff::civil::Date| {
        rcgen::date_time_ymd(date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs())
    };
    params.not_before = midnight(from);
    params.not_after = midnight(until);
    Ok(params)
}

pub fn failed(doing: &'static str) -> impl FnOnce(rcgen::Error) -> PkiError {
    move |source| PkiError::Generate { doing, source }
}
