//! Trying the transaction of a failover in advance.
//!
//! What it never does: change the database. The last operation is `abort`, which fails and so undoes all others (RFC 7047 §5.2.8).

use super::wire::OvsdbConnection;
use super::{PortConfig, PortRow, change};
use crate::ProviderError;
use serde_json::json;
use vocabulary::{LogIndex, Refusal};

/// Why the database would refuse to give the port this configuration. Opening a port writes the same columns as closing it.
pub(super) async fn refusal(
    connection: &mut OvsdbConnection,
    doing: &str,
    name: &str,
    port: &PortRow,
    wanted: &PortConfig,
) -> Result<Option<String>, ProviderError> {
    let token = LogIndex(port.token().0.saturating_add(1));
    let mut operations = change(name, port, wanted, token, true, doing);
    operations.push(json!({ "op": "abort" }));

    match connection.transact(doing, &operations).await {
        Err(ProviderError::Refused { reason: Refusal::DeviceRefused(error), .. }) => {
            if error.starts_with("aborted") {
                Ok(None)
            } else if error.starts_with("timed out") {
                let reason = "the port was changed during the check".to_owned();
                Err(ProviderError::Garbled { doing: doing.to_owned(), reason })
            } else {
                Ok(Some(format!(
                    "the database would refuse to change it ({error}); check that `url` is the active server, and may be written to"
                )))
            }
        }
        Err(error) => Err(error),
        Ok(_) => {
            let reason = "a transaction with `abort` has succeeded".to_owned();
            Err(ProviderError::Garbled { doing: doing.to_owned(), reason })
        }
    }
}
