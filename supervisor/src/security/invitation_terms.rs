//! The terms of an invitation, which the invited member's certificate carries.

use policies::{MemberId, Wall};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::GeneralName;

const URI_PREFIX: &str = "urn:ha-supervisor:invitation:";

/// Who invited a member, and until when it may add itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvitationTerms {
    pub(crate) by: MemberId,
    pub(crate) until: Wall,
}

impl InvitationTerms {
    /// Encodes the terms as a subject alternative name. Earlier releases ignore it, and a renewal drops it.
    pub(crate) fn uri(self) -> String {
        format!("{URI_PREFIX}{}:{}", self.by.0, self.until.0)
    }

    /// Reads the terms from a certificate that the CA has signed.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<InvitationTerms> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        certificate.subject_alternative_name().ok()??.value.general_names.iter().find_map(|name| {
            let GeneralName::URI(uri) = name else { return None };
            let (by, until) = uri.strip_prefix(URI_PREFIX)?.split_once(':')?;
            Some(InvitationTerms { by: MemberId(by.parse().ok()?), until: Wall(until.parse().ok()?) })
        })
    }
}
