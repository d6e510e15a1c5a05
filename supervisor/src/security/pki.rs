//! Issues the cluster's own certificates: for the CA, the members and the operators.
//!
//! A cluster must be secure from its first packet, without an external certificate authority. No other authority is trusted, and the
//! CA's key is never cached in memory or sent anywhere.

use crate::base::config::Home;
use crate::security::invitation_terms::InvitationTerms;
use ha_api::base::address::host_port;
use ha_api::base::files::{self, FileError};
use ha_api::security::certificate::{IssuedCert, PkiError, failed, params};
use jiff::Timestamp;
use policies::MemberId;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::net::IpAddr;
use std::time::Duration;
use x509_parser::prelude::{GeneralName, X509Certificate};
use zeroize::Zeroizing;

/// Apple's systems refuse a server certificate that is valid for more days than this, even from a private CA
/// (<https://support.apple.com/en-za/103769>).
const APPLE_DAYS_MAX: u64 = 825;
/// Lifetime of the certificate that the CA issues for a web console.
const CONSOLE_LIFE: Duration = Duration::from_secs((APPLE_DAYS_MAX - 5) * 86_400);

/// The cluster's CA, if its key is in this directory.
pub(crate) fn ca_in(home: &Home) -> Result<Option<IssuedCert>, FileError> {
    if !files::exists(&home.ca_key())? {
        return Ok(None);
    }
    let key = Zeroizing::new(files::read_text(&home.ca_key())?);
    Ok(Some(IssuedCert { cert: files::read_text(&home.ca_cert())?, key }))
}

/// Name in a member's certificate: its common name and one of its DNS names.
pub fn member_name(id: MemberId) -> String {
    format!("member-{}", id.0)
}

pub fn make_ca(cluster: &str, now: Timestamp) -> Result<IssuedCert, PkiError> {
    let key = KeyPair::generate().map_err(failed("generate the CA's key"))?;
    let cert = sign_ca(params(&format!("{cluster} ha-supervisor CA"), vec![], now)?, &key)?;
    Ok(IssuedCert { cert, key: Zeroizing::new(key.serialize_pem()) })
}

fn sign_ca(mut params: CertificateParams, key: &KeyPair) -> Result<String, PkiError> {
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(key).map_err(failed("create the CA's certificate"))?.pem())
}

/// Reissues a certificate, possibly the CA's own, for the same key with a later expiry.
///
/// The start date is unchanged, so a clock that is ahead cannot produce a certificate that is not valid yet.
pub fn renew(ca: &IssuedCert, old: &CertificateDer<'_>, now: Timestamp) -> Result<String, PkiError> {
    let old = parse(old)?;
    if old.is_ca() {
        return sign_ca(params_like(&old, now)?, &key_of(ca)?);
    }
    let key = SubjectPublicKeyInfo::from_der(old.public_key().raw).map_err(failed("read a public key"))?;
    sign(ca, params_like(&old, now)?, &key)
}

/// Like [`renew`], for a member's certificate and another key, given in PEM.
pub(crate) fn reissue(
    ca: &IssuedCert,
    old: &CertificateDer<'_>,
    public_key: &str,
    now: Timestamp,
) -> Result<String, PkiError> {
    let key = SubjectPublicKeyInfo::from_pem(public_key).map_err(failed("read a public key"))?;
    sign(ca, params_like(&parse(old)?, now)?, &key)
}

/// The names, uses and start date of `old`, with a new expiry.
fn params_like(old: &X509Certificate<'_>, now: Timestamp) -> Result<CertificateParams, PkiError> {
    let name = old.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let mut params = params(name.ok_or(PkiError::Damaged)?, vec![], now)?;
    params.not_before = old.validity().not_before.to_datetime();
    params.not_after += Duration::from_secs(now.as_second().rem_euclid(86_400).unsigned_abs());
    params.serial_number = Some(rand::random::<u64>().into());
    if old.is_ca() {
        return Ok(params);
    }
    let names = old.subject_alternative_name().map_err(|_| PkiError::Damaged)?;
    params.subject_alt_names =
        names.iter().flat_map(|it| &it.value.general_names).filter_map(same_name).collect();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if old.extended_key_usage().map_err(|_| PkiError::Damaged)?.is_some_and(|it| it.value.server_auth) {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    Ok(params)
}

/// Generates a key, and returns it and its public key, both in PEM.
pub(crate) fn make_key() -> Result<(Zeroizing<String>, String), PkiError> {
    let key = KeyPair::generate().map_err(failed("generate a key"))?;
    Ok((Zeroizing::new(key.serialize_pem()), key.public_key_pem()))
}

pub(crate) fn is_for_key(cert: &CertificateDer<'_>, key: &str) -> Result<bool, PkiError> {
    let key = KeyPair::from_pem(key).map_err(failed("read a key"))?;
    Ok(parse(cert)?.public_key().raw == key.subject_public_key_info())
}

/// Checks that the text holds a CA's certificate, and no other.
pub(crate) fn require_one_ca(text: &str) -> Result<(), PkiError> {
    let is_alone = CertificateDer::pem_slice_iter(text.as_bytes()).count() == 1;
    let is_ca = parse(&from_pem(text)?)?.is_ca();
    if is_alone && is_ca { Ok(()) } else { Err(PkiError::Damaged) }
}

/// Whether `new` is for the same key and name as `old`, and expires later.
pub fn is_renewal(old: &CertificateDer<'_>, new: &str) -> Result<bool, PkiError> {
    let new = from_pem(new)?;
    let (old, new) = (parse(old)?, parse(&new)?);
    Ok(old.public_key().raw == new.public_key().raw
        && old.subject().to_string() == new.subject().to_string()
        && old.validity().not_after < new.validity().not_after)
}

fn same_name(name: &GeneralName<'_>) -> Option<SanType> {
    match name {
        GeneralName::DNSName(name) => (*name).try_into().ok().map(SanType::DnsName),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(SanType::IpAddress)
        }
        _ => None,
    }
}

/// The first certificate in a text.
pub(crate) fn from_pem(text: &str) -> Result<CertificateDer<'static>, PkiError> {
    let der = CertificateDer::from_pem_slice(text.as_bytes()).map_err(|_| PkiError::Damaged)?;
    parse(&der)?;
    Ok(der)
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, PkiError> {
    x509_parser::parse_x509_certificate(der).map(|(_, cert)| cert).map_err(|_| PkiError::Damaged)
}

/// Makes a member's server and client certificate, valid for its id, its addresses' hosts and `localhost`.
///
/// # Errors
/// [`PkiError`], also if the CA's files do not hold a CA.
pub fn make_member(
    ca: &IssuedCert,
    id: MemberId,
    addrs: &[&str],
    now: Timestamp,
) -> Result<IssuedCert, PkiError> {
    make_invited(ca, id, addrs, None, now)
}

/// Like [`make_member`], and includes the terms of the member's invitation.
pub(crate) fn make_invited(
    ca: &IssuedCert,
    id: MemberId,
    addrs: &[&str],
    terms: Option<InvitationTerms>,
    now: Timestamp,
) -> Result<IssuedCert, PkiError> {
    let mut names = vec![member_name(id), "localhost".to_owned()];
    names.extend(addrs.iter().filter_map(|addr| host_port(addr)).map(|(host, _)| host.to_owned()));
    names.sort();
    names.dedup();
    let mut params = params(&member_name(id), names, now)?;
    if let Some(terms) = terms {
        let uri = terms.uri().try_into().map_err(failed("add the invitation to a certificate"))?;
        params.subject_alt_names.push(SanType::URI(uri));
    }
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    issue(ca, params)
}

/// Makes a server certificate that Safari accepts, with the key and names of a member's certificate, plus `host`.
pub(crate) fn make_console(
    ca: &IssuedCert,
    member: &CertificateDer<'_>,
    host: &str,
    now: Timestamp,
) -> Result<String, PkiError> {
    let member = parse(member)?;
    let name = member.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let mut params =
        params(&format!("console of {}", name.ok_or(PkiError::Damaged)?), vec![host.to_owned()], now)?;
    let names = member.subject_alternative_name().map_err(|_| PkiError::Damaged)?;
    for name in names.iter().flat_map(|it| &it.value.general_names).filter_map(same_name) {
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    params.not_after = params.not_before + CONSOLE_LIFE;
    // Use a random serial: the default is derived from the key, and would equal the serial of the member's certificate.
    params.serial_number = Some(rand::random::<u64>().into());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = SubjectPublicKeyInfo::from_der(member.public_key().raw).map_err(failed("read a public key"))?;
    sign(ca, params, &key)
}

/// Returns which of Apple's rules for server certificates this one breaks, if any.
pub(crate) fn refused_by_safari(certificate: &CertificateDer<'_>) -> Result<Option<String>, PkiError> {
    let certificate = parse(certificate)?;
    let seconds =
        certificate.validity().not_after.timestamp() - certificate.validity().not_before.timestamp();
    Ok(if seconds.unsigned_abs() > APPLE_DAYS_MAX * 86_400 {
        Some(format!("it lasts more than {APPLE_DAYS_MAX} days"))
    } else if !certificate.extended_key_usage().is_ok_and(|it| it.is_some_and(|it| it.value.server_auth)) {
        Some("it lacks the extended key usage serverAuth".to_owned())
    } else if !certificate.subject_alternative_name().is_ok_and(|it| it.is_some()) {
        Some("it has no subject alternative name".to_owned())
    } else {
        None
    })
}

/// Makes an operator's client certificate. `name` is `admin` or begins with `operator-`.
///
/// # Errors
/// [`PkiError`], also if the CA's files do not hold a CA.
pub fn make_operator(ca: &IssuedCert, name: &str, now: Timestamp) -> Result<IssuedCert, PkiError> {
    let mut params = params(name, vec![], now)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    issue(ca, params)
}

fn issue(ca: &IssuedCert, params: CertificateParams) -> Result<IssuedCert, PkiError> {
    let key = KeyPair::generate().map_err(failed("generate a key"))?;
    Ok(IssuedCert { cert: sign(ca, params, &key)?, key: Zeroizing::new(key.serialize_pem()) })
}

fn sign(
    ca: &IssuedCert,
    mut params: CertificateParams,
    key: &impl PublicKeyData,
) -> Result<String, PkiError> {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let issuer =
        Issuer::from_ca_cert_pem(&ca.cert, key_of(ca)?).map_err(failed("read the CA's certificate"))?;
    Ok(params.signed_by(key, &issuer).map_err(failed("sign a certificate"))?.pem())
}

/// Checks that the key matches the certificate: a restored cluster has a new CA, and an offline copy of the old key may still exist.
fn key_of(ca: &IssuedCert) -> Result<KeyPair, PkiError> {
    let key = KeyPair::from_pem(&ca.key).map_err(failed("read the CA's key"))?;
    let is_match = parse(&from_pem(&ca.cert)?)?.public_key().raw == key.subject_public_key_info();
    is_match.then_some(key).ok_or(PkiError::ForeignKey)
}
