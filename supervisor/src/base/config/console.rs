//! The table `[console]` of `config.toml`.

use super::Member;
use ha_api::base::address::host_port;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The web console.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Console {
    /// Listen address of the web console; without it, this member serves none.
    pub listen: Option<SocketAddr>,
    /// Where browsers reach this member's console, if not at the host of `member.api_addr`.
    pub url: Option<String>,
    /// The other members' consoles, which the page offers when this member stops answering.
    pub others: Vec<String>,
}

impl Console {
    /// `https://HOST:PORT`, if there is a console.
    pub fn address(&self, member: &Member) -> Option<String> {
        let (port, (host, _)) = (self.listen?.port(), member.api_addr.rsplit_once(':')?);
        Some(self.url.clone().unwrap_or_else(|| format!("https://{host}:{port}")))
    }

    /// The host in [`Console::address`].
    pub fn host(&self, member: &Member) -> Option<String> {
        let address = self.address(member)?;
        let place = address.strip_prefix("https://")?;
        Some(host_port(place).map_or(place.trim_matches(['[', ']']), |(host, _)| host).to_owned())
    }

    pub(super) fn validate(&self) -> Result<(), (&'static str, String)> {
        let is_host = |host: &str| host_port(host).is_some() || host_port(&format!("{host}:443")).is_some();
        let own = self.url.iter().map(|url| ("console.url", url));
        let mut urls = own.chain(self.others.iter().map(|url| ("console.others", url)));
        match urls.find(|(_, url)| !url.strip_prefix("https://").is_some_and(is_host)) {
            Some((key, url)) => {
                Err((key, format!("{url:?} must be https://HOST or https://HOST:PORT, without a path")))
            }
            None => Ok(()),
        }
    }
}
