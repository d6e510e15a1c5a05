//! Finds out how the cluster reaches a new node's BMC: the protocol, and the cipher suite or the certificate.
//!
//! The result is stored with the node. No member negotiates again, so nobody on the network can lower it later.

use crate::output::eprint_line;
use crate::session::bmc::access::{BmcAccess, BmcAddress, ask_to_trust};
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliError, Session};
use fencing::survey::{STRONG_SUITE, negotiate_suite};
use ha_api::types::{BmcCheckRequest, SLOW_REQUEST_MAX};
use policies::{DeviceCheck, FenceDevice, FenceFault};
use reqwest::Method;

/// What the options say of the BMC.
pub(super) struct NewBmc<'a> {
    pub(super) address: &'a str,
    pub(super) access: &'a BmcAccess,
    pub(super) guid: Option<&'a str>,
}

/// The BMC as the options describe it, without asking it. IPMI comes first, unless an option is only for Redfish.
pub(super) fn described(bmc: &NewBmc<'_>, password: &str) -> Result<FenceDevice, CliError> {
    let access = bmc.access;
    let is_for_redfish = access.fingerprint.is_some() || access.system.is_some();

    match BmcAddress::parse(bmc.address) {
        BmcAddress { ipmi: Some(address), .. } if !is_for_redfish => {
            Ok(access.ipmi(&address, password, access.cipher_suite.unwrap_or(STRONG_SUITE)))
        }
        BmcAddress { redfish: Some(url), .. } if access.cipher_suite.is_none() => {
            Ok(access.redfish(&url, password, access.fingerprint.clone()))
        }
        BmcAddress { .. } => Err(CliError::Usage(
            "--cipher-suite is for IPMI (--bmc HOST[:PORT]); --fingerprint and --system are for Redfish (--bmc https://HOST)"
                .to_owned(),
        )),
    }
}

/// True for a Redfish BMC whose certificate is not named yet.
pub(super) fn needs_fingerprint(device: &FenceDevice) -> bool {
    matches!(device, FenceDevice::Redfish { url, fingerprint: None, .. } if url.starts_with("https://"))
}

impl Session {
    /// Returns the device with all that was found out, and its last check.
    pub(super) async fn find_bmc(
        &self,
        bmc: &NewBmc<'_>,
        password: &str,
    ) -> Result<(FenceDevice, DeviceCheck), CliError> {
        let device = described(bmc, password)?;

        match &device {
            FenceDevice::Ipmi { address, .. } if bmc.access.cipher_suite.is_none() => {
                self.negotiate_ipmi(bmc, address, password).await
            }
            FenceDevice::Redfish { url, .. } if needs_fingerprint(&device) => {
                let check = self.check_device(bmc, &device).await?;
                match &check.fingerprint {
                    Some(shown) => self.trust_and_check(bmc, url, password, shown).await,
                    None => Ok((device, check)),
                }
            }
            FenceDevice::Ipmi { .. }
            | FenceDevice::Redfish { .. }
            | FenceDevice::Ironic { .. }
            | FenceDevice::Agent { .. } => {
                let check = self.check_device(bmc, &device).await?;
                Ok((device, check))
            }
        }
    }

    /// New servers come with IPMI over LAN disabled, so a BMC that does not answer it is asked for Redfish.
    async fn negotiate_ipmi(
        &self,
        bmc: &NewBmc<'_>,
        address: &str,
        password: &str,
    ) -> Result<(FenceDevice, DeviceCheck), CliError> {
        let with_suite = |suite| bmc.access.ipmi(address, password, suite);
        let (suite, check) =
            negotiate_suite(async |suite| self.check_device(bmc, &with_suite(suite)).await).await?;

        if check.blocker() == Some(FenceFault::Unreachable)
            && let Some(url) = BmcAddress::parse(bmc.address).redfish
            && let Some(shown) =
                self.check_device(bmc, &bmc.access.redfish(&url, password, None)).await?.fingerprint
        {
            return self.trust_and_check(bmc, &url, password, &shown).await;
        }

        if suite != STRONG_SUITE && check.blocker().is_none() {
            eprint_line(&format!(
                "note: {address} refuses cipher suite {STRONG_SUITE}, so it gets the weaker suite {suite}"
            ))?;
        }
        Ok((with_suite(suite), check))
    }

    async fn trust_and_check(
        &self,
        bmc: &NewBmc<'_>,
        url: &str,
        password: &str,
        fingerprint: &str,
    ) -> Result<(FenceDevice, DeviceCheck), CliError> {
        if !ask_to_trust(url, fingerprint)? {
            return Err(CliError::EndedWithHint {
                reason: format!("the certificate of {url} is not trusted; nothing was changed"),
                hint: format!(
                    "if the BMC's web interface shows the same fingerprint, give --fingerprint {fingerprint}"
                ),
            });
        }

        let device = bmc.access.redfish(url, password, Some(fingerprint.to_owned()));
        let check = self.check_device(bmc, &device).await?;
        Ok((device, check))
    }

    async fn check_device(&self, bmc: &NewBmc<'_>, device: &FenceDevice) -> Result<DeviceCheck, CliError> {
        let request = BmcCheckRequest { device: device.clone(), guid: bmc.guid.map(str::to_owned) };
        let client = self.client.with_extra_timeout(SLOW_REQUEST_MAX);
        client.order(Method::POST, "/v1/bmc-check", &request).await.map_err(with_upgrade_hint)
    }
}
