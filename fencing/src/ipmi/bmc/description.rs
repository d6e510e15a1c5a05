//! Which server and which firmware answer over IPMI.

use super::super::fru::{self, ReadFru};
use super::Bmc;
use crate::power::{Description, DriverError, require_response};
use ipmi_rs_core::app::GetDeviceId;
use tokio::time::Instant;

/// How much of the FRU data is read. The areas with names come first, and take a few hundred bytes.
const FRU_BYTES_MAX: u16 = 1024;
/// Bytes per request. Every BMC supports this size.
const FRU_CHUNK: u8 = 16;

impl Bmc {
    pub(crate) async fn describe(&self, deadline: Instant) -> Result<Description, DriverError> {
        let mut description = fru::describe(&self.fru_data(deadline).await?);

        if let Ok(id) = require_response(self.query(GetDeviceId, deadline).await)? {
            let numbers = || format!("manufacturer {}, product {}", id.manufacturer_id, id.product_id);
            description.model.get_or_insert_with(numbers);
            description.firmware = Some(format!("{}.{:02}", id.major_fw_revision, id.minor_fw_revision));
        }
        Ok(description)
    }

    /// Reads until the BMC refuses, which it does at the end of the data.
    async fn fru_data(&self, deadline: Instant) -> Result<Vec<u8>, DriverError> {
        let mut data = vec![];
        for offset in (0..FRU_BYTES_MAX).step_by(FRU_CHUNK.into()) {
            let read = self.query(ReadFru { offset, count: FRU_CHUNK }, deadline).await;
            let chunk = require_response(read)?.unwrap_or_default();

            data.extend(chunk.iter().take(FRU_CHUNK.into()));
            if chunk.len() < FRU_CHUNK.into() {
                break;
            }
        }
        Ok(data)
    }
}
