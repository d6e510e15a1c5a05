//! Reads our Redfish user's account to check whether the user may switch the power. The check never posts a reset.

use super::model::{Collection, Reset, System};
use super::{Redfish, boot};
use crate::check::DeviceAccess;
use crate::power::DriverError;
use serde_json::Value;
use tokio::time::Instant;
use vocabulary::Permission;

/// The URI that DSP2046 gives for ManagerAccountCollection.
const ACCOUNTS: &str = "/redfish/v1/AccountService/Accounts";
/// Maximum accounts read in search of ours, one request each. Lower: the permission stays unverified more often.
const ACCOUNTS_MAX: usize = 16;

impl Redfish {
    pub(super) async fn read_access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        let begun = Instant::now();
        let (_, system) = self.system(deadline).await?;
        let request_time = Some(begun.elapsed());
        let mut access = DeviceAccess { request_time, ..self.permission(&system, deadline).await };
        if let Some(device) = self.0.settings.boot_device {
            boot::check(&self.0.client, &system, device, &mut access, deadline).await;
        }
        Ok(access)
    }

    async fn permission(&self, system: &System, deadline: Instant) -> DeviceAccess {
        if let Err(reason) = system.reset(&[Reset::ForceOff]) {
            return DeviceAccess::denied(&reason);
        }
        match self.account(deadline).await {
            Ok(account) => account.as_ref().map(access).unwrap_or_default(),
            // Ignore the error: a fence does not need the account service.
            Err(error) => {
                tracing::debug!(%error, "cannot read the BMC account; its permission stays unverified");
                DeviceAccess::default()
            }
        }
    }

    /// Finds our account; `None` if it is not listed, as with a directory user.
    async fn account(&self, deadline: Instant) -> Result<Option<Value>, DriverError> {
        let accounts: Collection = self.0.client.read(ACCOUNTS, deadline).await?;
        for path in accounts.paths().iter().take(ACCOUNTS_MAX) {
            match self.0.client.read::<Value>(path, deadline).await {
                Ok(account) if account.get("UserName").is_some_and(|name| *name == self.0.settings.user) => {
                    return Ok(Some(account));
                }
                // We may not be allowed to read other users' accounts.
                Ok(_) | Err(DriverError::Forbidden(_) | DriverError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// Derives the account's permission to switch power. A reset needs the privilege ConfigureComponents (bmcweb's privilege registry,
/// `postComputerSystem`), which each standard role has or lacks by definition. iLO grants the privilege per account instead.
fn access(account: &Value) -> DeviceAccess {
    let ilo = account.pointer("/Oem/Hpe/Privileges/VirtualPowerAndResetPriv").and_then(Value::as_bool);
    match (ilo, account.get("RoleId").and_then(Value::as_str)) {
        (Some(true), _) | (None, Some("Administrator" | "Operator")) => {
            DeviceAccess { permission: Permission::Granted, ..DeviceAccess::default() }
        }
        (Some(false), _) => DeviceAccess::denied("the user lacks the privilege Virtual Power and Reset"),
        (None, Some("ReadOnly")) => DeviceAccess::denied("the user has the role ReadOnly"),
        (None, _) => DeviceAccess::default(),
    }
}
