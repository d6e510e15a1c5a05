//! A caching name resolver with a few dedicated threads.
//!
//! Why it exists: `getaddrinfo` cannot be cancelled, and blocks for 10 s or more if the name server is silent. On tokio's
//! blocking pool such calls starve the store. A failover also must not depend on the name server, which may have run on the
//! failed node. What it never does: start a thread or read a clock for a literal address.

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a cached result is used without a new query. `getaddrinfo` does not return the TTL.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// The cache lifetime for [`prefetch`]. If lower, names that are not in use cause more queries.
const PREFETCH_TTL: Duration = Duration::from_secs(60);
/// Maximum wait for a refresh if a cached result exists. This wait can delay a fence once per name.
pub const REFRESH_WAIT_MAX: Duration = Duration::from_millis(250);
/// Maximum wait for a name's first result. The resolver tries its second server after 5 s (resolv.conf(5)).
const FIRST_WAIT_MAX: Duration = Duration::from_secs(7);
/// If a "no such name" result takes this long, the cached addresses are kept: the result is treated as a DNS timeout followed by a miss in
/// another nsswitch.conf source. This is the shortest timeout that resolv.conf allows.
const NOT_FOUND_DELAY_MAX: Duration = Duration::from_secs(1);
/// Maximum number of threads per [`Queue`]. They exist only while there is work.
const THREADS_MAX: usize = 4;
/// Maximum number of cached names: five per node of the largest inventory.
const NAMES_MAX: usize = 100_000;
/// When the cache is full, names unused for this long are evicted.
const UNUSED_MAX: Duration = Duration::from_secs(600);
/// Maximum number of cached addresses per name.
const ADDRESSES_MAX: usize = 16;
/// Maximum length of a name (RFC 1035, 2.3.4).
const NAME_BYTES_MAX: usize = 255;
const NO_REPLY: &str = "no reply from the name server";

static SYSTEM: LazyLock<Arc<Resolver>> = LazyLock::new(|| Resolver::new(getaddrinfo));

/// Resolves a host name, or an IP address with or without brackets. The result is never empty.
///
/// # Errors
/// If the name does not exist, or the name server has never replied for it.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    resolve_with(Priority::First, host, port).await
}

/// [`resolve`] with another priority.
///
/// # Errors
/// As [`resolve`].
pub async fn resolve_with(priority: Priority, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_matches(['[', ']']);
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = SYSTEM.resolve(host, priority).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// Like [`resolve`], for `host:port`.
///
/// # Errors
/// As [`resolve`], or if the port is missing.
pub async fn resolve_address(address: &str) -> io::Result<Vec<SocketAddr>> {
    resolve_address_with(Priority::First, address).await
}

/// [`resolve_address`] with another priority.
///
/// # Errors
/// As [`resolve_address`].
pub async fn resolve_address_with(priority: Priority, address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    match address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))) {
        Some((host, port)) => resolve_with(priority, host, port).await,
        None => Err(io::Error::new(io::ErrorKind::InvalidInput, "the address must be host:port")),
    }
}

/// Resolves a host in the background, so that it is cached when needed.
pub fn prefetch(host: &str) {
    let host = host.trim_matches(['[', ']']);
    if host.parse::<IpAddr>().is_err() {
        SYSTEM.prefetch(host);
    }
}

/// Host names, each with its last known addresses.
pub type KnownNames = BTreeMap<String, Vec<SocketAddr>>;

/// The names that are in use and have addresses, for [`restore`] in a later process.
pub fn known() -> KnownNames {
    SYSTEM.state().known()
}

/// Fills the cache with what an earlier process knew. Each name is still looked up when it is first used.
pub fn restore(known: KnownNames) {
    SYSTEM.state().restore(known);
}

enum LookupFailure {
    NoSuchName,
    /// The name server did not reply or failed, so the name may still exist.
    Unanswered(String),
}

type Lookup = dyn Fn(&str) -> Result<Vec<SocketAddr>, LookupFailure> + Send + Sync;

fn getaddrinfo(name: &str) -> Result<Vec<SocketAddr>, LookupFailure> {
    let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    match dns_lookup::getaddrinfo(Some(name), None, Some(hints)) {
        Ok(found) => Ok(found.flatten().map(|it| it.sockaddr).take(ADDRESSES_MAX).collect()),
        Err(error) => Err(match error.kind() {
            LookupErrorKind::NoName | LookupErrorKind::NoData => LookupFailure::NoSuchName,
            LookupErrorKind::Again => LookupFailure::Unanswered(NO_REPLY.to_owned()),
            _ => LookupFailure::Unanswered(io::Error::from(error).to_string()),
        }),
    }
}

struct Resolver {
    lookup: Box<Lookup>,
    state: Mutex<ResolverState>,
}

#[derive(Default)]
struct ResolverState {
    names: HashMap<String, NameEntry>,
    first: Queue,
    probes: Queue,
    background: Queue,
    /// Number of names served from stale cache entries because the name server does not reply.
    outdated: usize,
}

#[derive(Default)]
struct Queue {
    names: VecDeque<String>,
    threads: usize,
}

/// Each priority has its own queue and threads, so hanging refreshes do not delay a lookup that a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    Background,
    /// Probes have their own queue: there are many of them, and a fence must not wait behind them.
    Probe,
    First,
}

struct NameEntry {
    cached: Option<CachedLookup>,
    pending: Option<PendingLookup>,
    used: Instant,
}

struct CachedLookup {
    addresses: Result<Vec<SocketAddr>, String>,
    /// `None` if an earlier process made the lookup.
    at: Option<Instant>,
    /// The lookup took longer than a caller would wait for a refresh.
    was_slow: bool,
    /// The addresses come from an earlier lookup.
    is_outdated: bool,
}

struct PendingLookup {
    since: Instant,
    /// The queue in which the lookup waits; `None` once a thread has taken the lookup.
    queued: Option<Priority>,
    /// Dropped when the look-up ends.
    end: watch::Sender<()>,
}

impl Resolver {
    fn new(
        lookup: impl Fn(&str) -> Result<Vec<SocketAddr>, LookupFailure> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Resolver { lookup: Box::new(lookup), state: Mutex::default() })
    }

    async fn resolve(self: &Arc<Self>, name: &str, priority: Priority) -> io::Result<Vec<SocketAddr>> {
        self.request(name, CACHE_TTL, priority)?;
        let wait = self.state().names.get(name).and_then(NameEntry::wait);
        if let Some((mut end, limit)) = wait {
            // Whether or not this times out, the entry holds the best available result.
            drop(tokio::time::timeout(limit, end.changed()).await);
        }
        let cached = self.state().names.get(name).and_then(|it| Some(it.cached.as_ref()?.addresses.clone()));
        let addresses = cached.unwrap_or_else(|| Err(NO_REPLY.to_owned()));
        addresses.map_err(|reason| io::Error::other(format!("cannot resolve {name}: {reason}")))
    }

    fn prefetch(self: &Arc<Self>, name: &str) {
        if let Err(error) = self.request(name, PREFETCH_TTL, Priority::Background) {
            tracing::debug!(%error, "cannot resolve a name in advance");
        }
    }

    /// Queues a lookup, unless one is pending or the cached result is younger than `ttl`. `priority` applies only to a name's first
    /// lookup.
    fn request(self: &Arc<Self>, name: &str, ttl: Duration, priority: Priority) -> io::Result<()> {
        let mut state = self.state();
        let entry = state.entry(name)?;
        let looked_up = entry.cached.as_ref().and_then(|cached| cached.at);
        if looked_up.is_some_and(|at| at.elapsed() < ttl) {
            return Ok(());
        }
        let priority = if looked_up.is_none() { priority } else { Priority::Background };
        let is_new = match &mut entry.pending {
            Some(PendingLookup { queued: Some(queued), since, .. }) if priority > *queued => {
                (*queued, *since) = (priority, Instant::now());
                true
            }
            Some(_) => false,
            None => {
                let end = watch::Sender::new(());
                entry.pending = Some(PendingLookup { since: Instant::now(), queued: Some(priority), end });
                true
            }
        };
        let queue = state.queue(priority);
        queue.names.extend(is_new.then(|| name.to_owned()));
        let is_unserved = queue.threads == 0 && !queue.names.is_empty();
        if is_unserved || is_new && queue.threads < THREADS_MAX {
            let resolver = Arc::clone(self);
            match std::thread::Builder::new()
                .name("resolver".to_owned())
                .spawn(move || resolver.work(priority))
            {
                Ok(_) => queue.threads += 1,
                // The name stays queued, and the next request tries again.
                Err(error) => tracing::debug!(%error, "cannot start a thread for name look-ups"),
            }
        }
        Ok(())
    }

    fn work(&self, priority: Priority) {
        loop {
            let Some(name) = self.state().take(priority) else { return };
            let began = Instant::now();
            let found = (self.lookup)(&name);
            self.state().record_result(&name, found, began.elapsed());
        }
    }

    fn state(&self) -> MutexGuard<'_, ResolverState> {
        self.state.lock()
    }
}

impl NameEntry {
    /// Returns a receiver that signals the end of the pending lookup, and how long to wait for it.
    fn wait(&self) -> Option<(watch::Receiver<()>, Duration)> {
        let pending = self.pending.as_ref()?;
        let limit = match &self.cached {
            None => FIRST_WAIT_MAX,
            Some(cached) if cached.was_slow => return None,
            Some(_) => REFRESH_WAIT_MAX.checked_sub(pending.since.elapsed())?,
        };
        Some((pending.end.subscribe(), limit))
    }

    fn is_outdated(&self) -> bool {
        self.cached.as_ref().is_some_and(|cached| cached.is_outdated)
    }
}

impl ResolverState {
    fn entry(&mut self, name: &str) -> io::Result<&mut NameEntry> {
        if name.len() > NAME_BYTES_MAX {
            return Err(io::Error::other(format!("a host name has at most {NAME_BYTES_MAX} bytes")));
        }
        let is_full =
            |names: &HashMap<String, NameEntry>| names.len() >= NAMES_MAX && !names.contains_key(name);
        if is_full(&self.names) {
            self.names.retain(|_, entry| entry.pending.is_some() || entry.used.elapsed() < UNUSED_MAX);
            self.outdated = self.names.values().filter(|entry| entry.is_outdated()).count();
        }
        if is_full(&self.names) {
            return Err(io::Error::other(format!(
                "more than {NAMES_MAX} host names are in use; use addresses"
            )));
        }
        let used = Instant::now();
        let entry =
            self.names.entry(name.to_owned()).or_insert(NameEntry { cached: None, pending: None, used });
        entry.used = used;
        Ok(entry)
    }

    fn known(&self) -> KnownNames {
        let in_use = self.names.iter().filter(|(_, entry)| entry.used.elapsed() < UNUSED_MAX);
        let with_addresses = |(name, entry): (&String, &NameEntry)| {
            Some((name.clone(), entry.cached.as_ref()?.addresses.clone().ok()?))
        };
        in_use.filter_map(with_addresses).collect()
    }

    fn restore(&mut self, known: KnownNames) {
        for (name, mut addresses) in known.into_iter().filter(|(_, addresses)| !addresses.is_empty()) {
            addresses.truncate(ADDRESSES_MAX);
            let restored =
                CachedLookup { addresses: Ok(addresses), at: None, was_slow: false, is_outdated: false };
            match self.entry(&name) {
                Ok(entry) => entry.cached = entry.cached.take().or(Some(restored)),
                Err(error) => tracing::debug!(%error, "cannot restore the addresses of a name"),
            }
        }
    }

    fn queue(&mut self, priority: Priority) -> &mut Queue {
        match priority {
            Priority::First => &mut self.first,
            Priority::Probe => &mut self.probes,
            Priority::Background => &mut self.background,
        }
    }

    /// Returns the next name for a worker thread, or `None` if the thread should exit.
    fn take(&mut self, priority: Priority) -> Option<String> {
        while let Some(name) = self.queue(priority).names.pop_front() {
            let pending = self.names.get_mut(&name).and_then(|entry| entry.pending.as_mut());
            // Skip a name that has moved to another queue.
            if pending.and_then(|it| it.queued.take_if(|queued| *queued == priority)).is_some() {
                return Some(name);
            }
        }
        self.queue(priority).threads -= 1;
        None
    }

    fn record_result(&mut self, name: &str, found: Result<Vec<SocketAddr>, LookupFailure>, took: Duration) {
        let Some(entry) = self.names.get_mut(name) else { return };
        let was_outdated = entry.is_outdated();
        let last = entry.cached.take().and_then(|cached| cached.addresses.ok());
        let (addresses, is_outdated) = match (found, last) {
            (Ok(found), _) if !found.is_empty() => (Ok(found), false),
            (Err(LookupFailure::Unanswered(_)), Some(last)) => (Ok(last), true),
            (Err(LookupFailure::NoSuchName), Some(last)) if took >= NOT_FOUND_DELAY_MAX => (Ok(last), true),
            (Err(LookupFailure::Unanswered(reason)), None) => (Err(reason), false),
            (Ok(_) | Err(LookupFailure::NoSuchName), _) => (Err("no such name".to_owned()), false),
        };
        let was_slow = took > REFRESH_WAIT_MAX;
        entry.cached = Some(CachedLookup { addresses, at: Some(Instant::now()), was_slow, is_outdated });
        entry.pending = None;
        let before = self.outdated;
        self.outdated = before + usize::from(is_outdated) - usize::from(was_outdated);
        match (before, self.outdated) {
            (0, 1) => tracing::warn!(name, "the name server does not answer; using the last known addresses"),
            (1, 0) => tracing::info!("the name server answers again"),
            (_, _) => {}
        }
    }
}

#[cfg(test)]
mod tests;
