//! Which server and which firmware answer over Redfish, and which certificate they show.

use super::Redfish;
use super::connection::Connector;
use super::health::text;
use super::settings::{BadSettings, base_url};
use super::tls::Trust;
use crate::power::{Description, DriverError};
use serde_json::Value;
use tokio::time::Instant;
use vocabulary::Refusal;

impl Redfish {
    pub(crate) async fn describe(&self, deadline: Instant) -> Result<Description, DriverError> {
        let (path, _) = self.last_system(deadline).await?;
        let system: Value = self.0.client.read(&path, deadline).await?;
        let manager = self.follow(&system, "/Links/ManagedBy/0", deadline).await?;

        let field = |document, pointer| text(document, pointer).and_then(Description::text);
        let maker = field(&system, "/Manufacturer");
        // What Dell prints on a server is the Service Tag.
        let is_dell = maker.as_ref().is_some_and(|it| it.starts_with("Dell"));

        Ok(Description {
            model: Description::model_of(maker, field(&system, "/Model")),
            firmware: field(&manager, "/FirmwareVersion"),
            serial: field(&system, if is_dell { "/SKU" } else { "/SerialNumber" }),
        })
    }
}

/// The SHA-256 of the certificate that the BMC at this https address shows, as openssl prints it. Sends no request.
///
/// # Errors
/// The address is invalid, or no handshake gets as far as the certificate.
pub async fn fingerprint(url: &str, deadline: Instant) -> Result<String, DriverError> {
    let invalid = |error: BadSettings| DriverError::NotPermitted(Refusal::NotConfigured(error.to_string()));
    let base = base_url(url).map_err(invalid)?;

    // No certificate has this hash, so the handshake ends as soon as the BMC has shown its own.
    let connector = Connector::new(&base, &Trust::Certificate([0; 32]));
    let connector = connector.map_err(|reason| invalid(BadSettings::Tls(reason)))?;
    let failure = connector.connect(&format!("read the certificate of {url}"), deadline).await.err();

    match connector.refused_certificate() {
        Some(hash) => Ok(hash.map(|byte| format!("{byte:02X}")).join(":")),
        None => Err(failure.unwrap_or_else(|| DriverError::Unclear(format!("{url} shows no certificate")))),
    }
}
