//! The TCP address of a storage server.

use super::StorageError;
use super::cache::Cache;
use crate::hold::system::hosts;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The connect timeout. It allows for one lost SYN, which is repeated after a second.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(3);
/// How long the result of a spare's connection test counts for the other volumes of the server. It is shorter than the pause between two
/// inspections.
pub(super) const REACHED_FOR: Duration = Duration::from_secs(2);
/// Maximum number of addresses tried for one host name.
pub(super) const ADDRESSES_MAX: usize = 4;
/// The age at which a name's addresses are looked up again in the background.
const RESOLVED_FOR: Duration = Duration::from_secs(30);
/// How long after the start of a name's first lookup callers wait for it.
const FIRST_LOOKUP_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Portal<'a> {
    pub(super) host: &'a str,
    pub(super) port: u16,
}

struct KnownName {
    /// The last addresses that were found, or else the last error. `None` until the first lookup ends.
    addresses: Option<Result<Vec<IpAddr>, String>>,
    asked_at: Instant,
    is_being_resolved: bool,
}

static NAMES: Mutex<BTreeMap<String, KnownName>> = Mutex::new(BTreeMap::new());
static NAME_RESOLVED: Condvar = Condvar::new();

fn names() -> MutexGuard<'static, BTreeMap<String, KnownName>> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks the system's resolver, which may take many seconds, and keeps the answer.
fn look_up(host: &str) -> Result<Vec<IpAddr>, String> {
    let found = hosts::resolve(host);

    let mut names = names();
    let earlier = names.remove(host).and_then(|it| it.addresses).filter(Result::is_ok);
    let addresses = if found.is_ok() { Some(found.clone()) } else { earlier.or(Some(found.clone())) };
    names
        .insert(host.to_owned(), KnownName { addresses, asked_at: Instant::now(), is_being_resolved: false });
    NAME_RESOLVED.notify_all();
    found
}

impl Portal<'_> {
    /// The host's addresses as last seen. Does not wait for a name server that is down.
    pub(super) fn known_addresses(self) -> Result<Vec<IpAddr>, StorageError> {
        if let Ok(ip) = self.host.parse() {
            return Ok(vec![ip]);
        }

        let mut names = names();
        let name = names.entry(self.host.to_owned()).or_insert_with(|| KnownName {
            addresses: None,
            asked_at: Instant::now(),
            is_being_resolved: false,
        });
        let is_due = name.addresses.is_none() || name.asked_at.elapsed() >= RESOLVED_FOR;
        if is_due && !name.is_being_resolved {
            name.is_being_resolved = true;
            let host = self.host.to_owned();
            // The lookup leaves its result in `NAMES`.
            crate::hold::spawn("resolver", move || drop(look_up(&host)));
        }

        let patience = FIRST_LOOKUP_MAX.saturating_sub(name.asked_at.elapsed());
        let addresses = |names: &BTreeMap<String, KnownName>| names.get(self.host)?.addresses.clone();
        let waited = NAME_RESOLVED.wait_timeout_while(names, patience, |names| addresses(names).is_none());
        let (names, _) = waited.unwrap_or_else(PoisonError::into_inner);

        let found = addresses(&names).unwrap_or_else(|| Err("the name server has not answered".to_owned()));
        found.map_err(|cause| self.unresolved(cause))
    }

    fn unresolved(self, cause: String) -> StorageError {
        StorageError::Unresolved { host: self.host.to_owned(), cause }
    }

    /// Returns the portal's first address that accepts a connection.
    pub(super) fn reach(self) -> Result<SocketAddr, StorageError> {
        let addresses = look_up(self.host).map_err(|cause| self.unresolved(cause))?;

        let mut cause = "it has no address".to_owned();
        for address in addresses.into_iter().take(ADDRESSES_MAX).map(|ip| SocketAddr::new(ip, self.port)) {
            match TcpStream::connect_timeout(&address, CONNECT_MAX) {
                Ok(_) => return Ok(address),
                Err(error) => cause = error.to_string(),
            }
        }
        Err(StorageError::Unreachable { portal: self.to_string(), cause })
    }

    /// Like [`Portal::reach`], but connects only once for all volumes of an inspection.
    pub(super) fn expect_reachable(self) -> Result<(), StorageError> {
        static REACHED: Cache<String, Result<(), StorageError>> = Cache::new();
        REACHED.get(self.to_string(), || (self.reach().map(drop), REACHED_FOR))
    }

    /// Whether `host` and `port`, as the kernel or an iSCSI record has them, refer to this portal.
    pub(super) fn is(self, host: &str, port: &str) -> Result<bool, StorageError> {
        if port.parse() != Ok(self.port) {
            return Ok(false);
        }
        let Ok(ip) = host.parse::<IpAddr>() else { return Ok(self.has_name(host)) };

        let addresses = self.known_addresses().or_else(|_| look_up(self.host));
        Ok(addresses.map_err(|cause| self.unresolved(cause))?.contains(&ip))
    }

    fn has_name(self, name: &str) -> bool {
        if name.eq_ignore_ascii_case(self.host) {
            return true;
        }
        match (self.known_addresses(), Portal { host: name, port: self.port }.known_addresses()) {
            (Ok(own), Ok(others)) => others.iter().any(|it| own.contains(it)),
            (Err(_), _) | (_, Err(_)) => false,
        }
    }

    /// The host, in brackets if it is an IPv6 address.
    pub(super) fn bracketed(self) -> String {
        if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.to_owned() }
    }
}

impl fmt::Display for Portal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.bracketed(), self.port)
    }
}
