//! Trying the transaction of a failover in advance.
//!
//! What it never does: change the database. The last operation is `abort`, which fails and so undoes all others (RFC 7047 §5.2.8).

use super::wire::{OvsdbConnection, TransactionError, TransactionErrorKind};
use super::{PortConfig, PortRow, change};
use crate::ProviderError;
use serde_json::json;
use vocabulary::LogIndex;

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

    let garbled =
        |reason: &str| ProviderError::Garbled { doing: doing.to_owned(), reason: reason.to_owned() };
    let Err(TransactionError { kind, text }) = connection.try_transact(doing, &operations).await? else {
        return Err(garbled("a transaction with `abort` has succeeded"));
    };

    match kind {
        TransactionErrorKind::Aborted => Ok(None),
        TransactionErrorKind::TimedOut => Err(garbled("the port was changed during the check")),
        TransactionErrorKind::Other => Ok(Some(format!(
            "the database would refuse to change it ({text}); check that `url` is the active server, and may be written to"
        ))),
    }
}
