//! Reads our Redfish user's account to check whether the user may switch the power. The check never posts a reset.

use super::chassis::Witness;
use super::model::{self, AccountService, Collection, Reset, Root, System};
use super::{Redfish, boot};
use crate::check::DeviceAccess;
use crate::power::DriverError;
use serde_json::Value;
use tokio::time::Instant;
use vocabulary::{FenceFault, FenceFinding, Permission, Power};

/// The URI that DSP2046 gives for ManagerAccountCollection.
const ACCOUNTS: &str = "/redfish/v1/AccountService/Accounts";
/// Maximum accounts read in search of ours, one request each. Lower: the permission stays unverified more often.
const ACCOUNTS_MAX: usize = 16;

impl Redfish {
    pub(super) async fn read_access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        let (path, _) = self.last_system(deadline).await?;

        // A command needs the password, which may have changed since the session was opened.
        let begun = Instant::now();
        let read = self.0.client.read::<System>(&path, deadline).await;
        let system = read.inspect_err(|error| self.note_failure(error))?;
        let mut access = DeviceAccess { request_time: Some(begun.elapsed()), ..DeviceAccess::default() };

        access.findings.extend(self.check_chassis(&path, &system, deadline).await);
        if let Some(device) = self.0.settings.boot_device {
            boot::check(&self.0.client, &system, device, &mut access, deadline).await;
        }

        // This comes last: the search for the account may take all the time that is left, and a fence does not need it.
        let DeviceAccess { permission, mut findings, .. } = self.permission(&system, deadline).await;
        findings.append(&mut access.findings);
        Ok(DeviceAccess { permission, findings, ..access })
    }

    async fn check_chassis(&self, path: &str, system: &System, deadline: Instant) -> Option<FenceFinding> {
        match self.chassis_power(path, system, deadline).await {
            Ok(Some(Power::On)) if system.power() == Ok(Power::Off) => {
                let detail = "the system reads off, but its chassis on; if the server is off, set `ignore_chassis = true`";
                Some(FenceFinding::warning(FenceFault::Unreadable, detail))
            }
            Err(error) if *self.0.witness.lock() != Witness::Absent => {
                let detail = format!(
                    "a power-off would not be confirmed, unless you set `ignore_chassis = true`: {error}"
                );
                Some(FenceFinding::blocking(FenceFault::Unreadable, &detail))
            }
            Ok(_) | Err(_) => None,
        }
    }

    async fn permission(&self, system: &System, deadline: Instant) -> DeviceAccess {
        if let Err(reason) = self.check_offers_power_off(system, deadline).await {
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

    async fn check_offers_power_off(&self, system: &System, deadline: Instant) -> Result<(), String> {
        system.reset_target()?;

        // A Fujitsu iRMC lists only the resets that are possible now.
        if system.is_running() {
            self.allowed_resets(system, deadline).await.first_of(&[Reset::ForceOff])?;
        }
        Ok(())
    }

    /// Finds our account; `None` if it is not listed, as with a directory user.
    async fn account(&self, deadline: Instant) -> Result<Option<Value>, DriverError> {
        for path in self.accounts(deadline).await?.paths().iter().take(ACCOUNTS_MAX) {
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

    /// Older firmware has them at another path, to which the service root leads.
    async fn accounts(&self, deadline: Instant) -> Result<Collection, DriverError> {
        let client = &self.0.client;
        let refusal = match client.read(ACCOUNTS, deadline).await {
            Err(refusal @ DriverError::Refused(_)) => refusal,
            read => return read,
        };

        let Some(service) = client.read::<Root>(model::ROOT, deadline).await?.account_service else {
            return Err(refusal);
        };
        match client.read::<AccountService>(&service, deadline).await?.accounts() {
            Some(accounts) => client.read(&accounts, deadline).await,
            None => Err(refusal),
        }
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
