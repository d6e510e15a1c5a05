//! Ceph's client addresses and its blocklist, as the monitors print them.

use ipnet::IpNet;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// An entry counts as a fence only if it lasts this many seconds more: a year. Ceph's default is an hour.
const FENCE_SECONDS_MIN: i64 = 365 * 24 * 3600;
/// How long our entries last: ten years. A fenced node that still runs writes again when its entry expires.
pub const FENCE_SECONDS: i64 = 10 * FENCE_SECONDS_MIN;

/// One client, written `10.0.2.11:0/1729936953`. A node that maps an image again has the same IP address and another nonce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAddress {
    pub socket: SocketAddr,
    pub nonce: u32,
}

impl ClientAddress {
    /// The address that stands for every client at `ip`.
    pub fn all_at(ip: IpAddr) -> ClientAddress {
        ClientAddress { socket: SocketAddr::new(ip, 0), nonce: 0 }
    }

    pub fn parse(text: &str) -> Option<ClientAddress> {
        let bare = ["v1:", "v2:", "any:"].iter().find_map(|it| text.strip_prefix(it)).unwrap_or(text);
        let (socket, nonce) = bare.split_once('/')?;
        let without_port = || socket.parse().map(|ip| SocketAddr::new(ip, 0));
        Some(ClientAddress {
            socket: socket.parse().or_else(|_| without_port()).ok()?,
            nonce: nonce.parse().ok()?,
        })
    }

    pub fn ip(&self) -> IpAddr {
        self.socket.ip()
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.socket, self.nonce)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// Every client at this address. Adding it again leaves `until` as it is, so `until` identifies the entry.
    Address {
        ip: IpAddr,
        until: String,
        is_fence: bool,
    },
    Client(ClientAddress),
    Range {
        first: IpAddr,
        prefix: u8,
    },
}

impl Entry {
    pub fn blocks(&self, client: &ClientAddress) -> bool {
        match self {
            Entry::Address { ip, .. } => *ip == client.ip(),
            Entry::Client(listed) => listed == client,
            Entry::Range { first, prefix } => {
                IpNet::new(*first, *prefix).is_ok_and(|it| it.contains(&client.ip()))
            }
        }
    }

    /// The command that removes this entry.
    pub fn removal(&self) -> String {
        match self {
            Entry::Address { ip, .. } => format!("`ceph osd blocklist rm {ip}`"),
            Entry::Client(client) => format!("`ceph osd blocklist rm {client}`"),
            Entry::Range { first, prefix } => format!("`ceph osd blocklist range rm {first}/{prefix}`"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocklist(pub Vec<Entry>);

#[derive(Deserialize)]
struct PrintedEntry {
    addr: Option<String>,
    range: Option<String>,
    until: String,
}

impl PrintedEntry {
    /// `None` for an entry without an IP address, which blocks no node.
    fn parse(self, now: Timestamp) -> Option<Entry> {
        if let Some(range) = self.range {
            // A range has its prefix length in the place of the nonce.
            let range = ClientAddress::parse(&range)?;
            return Some(Entry::Range { first: range.ip(), prefix: range.nonce.try_into().ok()? });
        }

        let client = ClientAddress::parse(&self.addr?)?;
        if client != ClientAddress::all_at(client.ip()) {
            return Some(Entry::Client(client));
        }

        let lasts = |until: Timestamp| until.as_second() - now.as_second() >= FENCE_SECONDS_MIN;
        Some(Entry::Address {
            ip: client.ip(),
            is_fence: self.until.parse().is_ok_and(lasts),
            until: self.until,
        })
    }
}

/// The output of `osd blocklist ls` as one object (github.com/ceph/ceph/pull/65681).
#[derive(Deserialize)]
struct PrintedLists {
    blocklist: Vec<PrintedEntry>,
    #[serde(default)]
    range_blocklist: Vec<PrintedEntry>,
}

/// True if two expiries are the same time. Each monitor prints them in its own time zone.
pub(super) fn is_same_expiry(first: &str, second: &str) -> bool {
    match (first.parse::<Timestamp>(), second.parse::<Timestamp>()) {
        (Ok(first), Ok(second)) => first == second,
        (Err(_), _) | (_, Err(_)) => first == second,
    }
}

impl Blocklist {
    /// Parses the JSON of `osd blocklist ls`. Up to Ceph 20 that is an array of addresses, followed by an array of ranges if the release
    /// has ranges. Newer monitors print one object with both.
    ///
    /// # Errors
    /// If it is no such JSON.
    pub fn parse(json: &[u8], now: Timestamp) -> Result<Blocklist, serde_json::Error> {
        let lists: Vec<Vec<PrintedEntry>> = match json.trim_ascii_start().first() {
            None => return Err(serde::de::Error::custom("it is empty")),
            Some(b'{') => {
                let PrintedLists { blocklist, range_blocklist } = serde_json::from_slice(json)?;
                vec![blocklist, range_blocklist]
            }
            Some(_) => serde_json::Deserializer::from_slice(json).into_iter().collect::<Result<_, _>>()?,
        };
        Ok(Blocklist(lists.into_iter().flatten().filter_map(|it| it.parse(now)).collect()))
    }

    pub fn blocking(&self, client: &ClientAddress) -> Option<&Entry> {
        self.0.iter().find(|it| it.blocks(client))
    }

    /// Whether `address` has an entry of its own, however long it lasts.
    pub fn lists(&self, address: IpAddr) -> bool {
        self.0.iter().any(|it| matches!(it, Entry::Address { ip, .. } if *ip == address))
    }

    /// The expiry of the entry of `address`, if that lasts long enough for a fence.
    pub fn fenced_until(&self, address: IpAddr) -> Option<&String> {
        self.0.iter().find_map(|it| match it {
            Entry::Address { ip, until, is_fence } => (*ip == address && *is_fence).then_some(until),
            Entry::Client(_) | Entry::Range { .. } => None,
        })
    }
}
