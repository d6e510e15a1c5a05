//! Validates the document of a `ceph` provider.

use super::protocol::{Account, MESSENGER_V2_PORT};
use crate::ProviderError;
use crate::kind::{self, ProviderConfig};
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};
use vocabulary::ProviderKind;
use zeroize::Zeroizing;

/// Ceph recommends 3 to 7 monitors.
const MONITORS_MAX: usize = 16;
/// Maximum length of a name or key, in bytes. A cephx key has 40.
const TEXT_MAX: usize = 128;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    monitors: Vec<String>,
    pool: String,
    user: String,
    node_user: Option<String>,
}

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) monitors: Vec<SocketAddr>,
    pub(super) pool: String,
    pub(super) account: Account,
    pub(super) node_account: Option<Account>,
}

impl Settings {
    pub(super) fn new(config: &ProviderConfig) -> Result<Settings, ProviderError> {
        let document: Document = kind::settings(config.kind)?;
        let secrets = config.secrets(&["key", "node_key"])?;
        Settings::validate(document, secrets.get("key"), secrets.get("node_key"))
            .map_err(ProviderError::Configuration)
    }

    fn validate(
        Document { monitors, pool, user, node_user }: Document,
        key: Option<&Zeroizing<String>>,
        node_key: Option<&Zeroizing<String>>,
    ) -> Result<Settings, String> {
        if !(1..=MONITORS_MAX).contains(&monitors.len()) {
            return Err(format!(
                "monitors: list 1 to {MONITORS_MAX} addresses, as `ceph mon dump` shows them"
            ));
        }
        let monitors: Vec<_> = monitors.iter().map(|it| parse_monitor(it)).collect::<Result<_, _>>()?;
        // The kernel's client speaks one protocol, and would ignore the other monitors.
        if !monitors.iter().map(|it| it.port() == MESSENGER_V2_PORT).is_sorted_by(|a, b| a == b) {
            return Err(format!("monitors: use port {MESSENGER_V2_PORT} for all of them or for none"));
        }
        check_name("pool", &pool)?;
        let node_account = match (node_user, node_key) {
            (None, None) => None,
            (None, Some(_)) => return Err("secrets.node_key has no account; set `node_user`".to_owned()),
            (Some(node_user), _) if node_user == user => {
                return Err(
                    "node_user: with the members' account a quarantined node could unblock itself; create another"
                        .to_owned(),
                );
            }
            (Some(node_user), _) => Some(account("node_", node_user, node_key)?),
        };
        Ok(Settings { monitors, pool, account: account("", user, key)?, node_account })
    }

    pub(super) fn redact(&self, text: &str) -> String {
        let accounts = self.node_account.iter().chain([&self.account]);
        accounts.fold(text.to_owned(), |text, account| text.replace(&account.key, "(secret)"))
    }
}

pub(super) fn addresses(kind: &ProviderKind) -> Vec<String> {
    let Ok(Document { monitors, pool, .. }) = kind::settings(kind) else { return vec![] };
    // Without the port, because a monitor has two.
    let url = |monitor: SocketAddr| match monitor.ip() {
        IpAddr::V4(ip) => format!("rbd://{ip}/{pool}"),
        IpAddr::V6(ip) => format!("rbd://[{ip}]/{pool}"),
    };
    monitors.iter().filter_map(|it| parse_monitor(it).ok()).map(url).collect()
}

/// Takes no names, because the kernel's client resolves none.
fn parse_monitor(text: &str) -> Result<SocketAddr, String> {
    let with_default_port = |_| text.parse().map(|it: IpAddr| SocketAddr::new(it, MESSENGER_V2_PORT));
    let address = text.parse().or_else(with_default_port).ok();
    address.filter(|it| it.port() != 0 && !it.ip().is_unspecified()).ok_or_else(|| {
        format!("monitors: `{}` is no IP address; write 10.0.2.1 or 10.0.2.1:6789", text.escape_debug())
    })
}

fn is_made_of(text: &str, punctuation: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// The kernel's client takes names in one line, separated by spaces and commas.
fn check_name(field: &str, name: &str) -> Result<(), String> {
    match is_made_of(name, "-_.") {
        true => Ok(()),
        false => Err(format!("{field}: use 1 to {TEXT_MAX} letters, digits, `-`, `_` and `.`")),
    }
}

/// `prefix` is that of the document's keys for this account.
fn account(prefix: &str, user: String, key: Option<&Zeroizing<String>>) -> Result<Account, String> {
    check_name(&format!("{prefix}user"), &user)?;
    if user.starts_with("client.") {
        return Err(format!("{prefix}user: leave out `client.`"));
    }
    match key.map(|it| it.trim()).filter(|it| is_made_of(it, "+/=")) {
        Some(key) => Ok(Account { key: key.to_owned(), user }),
        None => {
            Err(format!("secrets.{prefix}key: set it to the output of `ceph auth get-key client.{user}`"))
        }
    }
}
