//! The provider's table in the inventory.

use super::ssh::{Credential, Login};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) switches: Vec<SwitchSettings>,
    pub(super) user: String,
    /// If absent, the candidate where the switch has one.
    pub(super) datastore: Option<Datastore>,
    /// Whether a change is copied to the startup configuration.
    #[serde(default = "yes")]
    pub(super) save: bool,
    /// Whether the readiness check tries the edits of a failover.
    #[serde(default = "yes")]
    pub(super) try_edits: bool,
    /// The longest description that the switch accepts, in bytes. A token is stored only where it fits.
    #[serde(default = "description_max")]
    pub(super) description_max: usize,
    /// VLANs that the readiness check looks for.
    #[serde(default)]
    pub(super) vlans: BTreeSet<u16>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SwitchSettings {
    pub(super) address: String,
    host_key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Datastore {
    Running,
    Candidate,
}

impl Datastore {
    pub(super) fn target(self) -> &'static str {
        match self {
            Datastore::Running => "<target><running/></target>",
            Datastore::Candidate => "<target><candidate/></target>",
        }
    }
}

fn yes() -> bool {
    true
}

/// Low on purpose: a switch that refuses the description refuses the whole change.
fn description_max() -> usize {
    80
}

impl Settings {
    /// Returns the login for each switch, or what is wrong.
    pub(super) fn validate(
        &self,
        secrets: BTreeMap<String, Zeroizing<String>>,
    ) -> Result<Vec<Login>, String> {
        match self.switches.as_slice() {
            [_] => {}
            [first, second] if first.address != second.address => {}
            _ => return Err("switches must list one switch, or the two switches of an MLAG pair".to_owned()),
        }
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-@".contains(it);
        if self.user.is_empty() || self.user.starts_with('-') || !self.user.chars().all(is_plain) {
            return Err("user must consist of letters, digits and . _ - @, and not begin with -".to_owned());
        }
        if self.vlans.iter().any(|vlan| !(1..=4094).contains(vlan)) {
            return Err("vlans must be between 1 and 4094".to_owned());
        }
        let credential = credential(secrets)?;
        let login = |(index, switch): (usize, &SwitchSettings)| {
            let host_key = switch.validate().map_err(|reason| format!("switches[{index}].{reason}"))?;
            let (address, user) = (switch.address.clone(), self.user.clone());
            Ok(Login { address, host_key, user, credential: credential.clone() })
        };
        self.switches.iter().enumerate().map(login).collect()
    }
}

impl SwitchSettings {
    /// Returns the host key without its comment.
    fn validate(&self) -> Result<String, &'static str> {
        let is_host = |host: &str| {
            !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || "._-:[]%".contains(it))
        };
        let parts = self.address.rsplit_once(':');
        if !parts.is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|it| it > 0)) {
            return Err("address must be HOST:PORT; the usual port is 830");
        }
        const TYPES: [&str; 5] =
            ["ssh-ed25519", "ssh-rsa", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521"];
        let is_base64 = |key: &str| key.chars().all(|it| it.is_ascii_alphanumeric() || "+/=".contains(it));
        let mut words = self.host_key.split_whitespace();
        match (words.next(), words.next(), self.host_key.trim().lines().count()) {
            (Some(kind), Some(key), 1)
                if TYPES.contains(&kind) && key.starts_with("AAAA") && is_base64(key) =>
            {
                Ok(format!("{kind} {key}"))
            }
            _ => {
                Err("host_key must be one public key, such as `ssh-ed25519 AAAA...`; copy it from the switch")
            }
        }
    }
}

fn credential(mut secrets: BTreeMap<String, Zeroizing<String>>) -> Result<Credential, &'static str> {
    /// What ssh reads from its askpass program.
    const PASSWORD_MAX: usize = 1023;
    match (secrets.remove("key"), secrets.remove("password")) {
        (Some(key), None) if key.trim_start().starts_with("-----BEGIN ") && key.contains("PRIVATE KEY") => {
            Ok(Credential::Key(key))
        }
        (Some(_), None) => Err("secrets.key must be the text of a private key without a passphrase"),
        (None, Some(it)) if (1..=PASSWORD_MAX).contains(&it.len()) && !it.contains(char::is_control) => {
            Ok(Credential::Password(it))
        }
        (None, Some(_)) => Err("secrets.password must be one line of 1 to 1023 bytes"),
        (None, None) | (Some(_), Some(_)) => Err("set either secrets.key or secrets.password"),
    }
}
