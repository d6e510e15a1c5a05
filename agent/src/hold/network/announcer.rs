//! Announces the addresses' new location to the neighbours, repeatedly, and at once if another machine claims one.
//!
//! A switch port may forward only seconds after the link is up, and a router that misses the announcement keeps the old MAC
//! address for hours.

use super::claims::ClaimWatch;
use super::{LinkEvent, LinkEvents, PlacedAddress, frames};
use socket2::Socket;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};
use vocabulary::Mac;

/// Number of initial announcements, sent a second apart. Classic spanning tree blocks a port for up to 50 s.
const BURST: u32 = 60;
const IN_BURST: Duration = Duration::from_secs(1);
const AFTER_BURST: Duration = Duration::from_secs(60);
/// Minimum interval between answers to claims, so that two machines that both defend an address do not flood the network.
const DEFEND_EVERY: Duration = Duration::from_millis(500);
/// Maximum delay of a repeated announcement.
const TICK: Duration = Duration::from_millis(200);

/// Announces until it is dropped.
pub struct Announcer(Arc<Mutex<AnnouncerState>>);

/// Frames are sent only under the lock, so an address that has left `entries` is announced no more.
struct AnnouncerState {
    socket: Socket,
    entries: Vec<Announcement>,
}

struct Announcement {
    placed: PlacedAddress,
    /// Announcements sent since the burst began.
    sent: u32,
    due: Instant,
    failure: Option<String>,
    claims: ClaimWatch,
    defended_at: Option<Instant>,
    watch_failure: Option<String>,
}

impl Announcer {
    pub fn start() -> io::Result<Announcer> {
        let events = LinkEvents::open(TICK)?;
        let state = Arc::new(Mutex::new(AnnouncerState { socket: frames::socket(0)?, entries: Vec::new() }));
        let shared = Arc::downgrade(&state);
        thread::Builder::new().name("announcer".to_owned()).spawn(move || repeat(&shared, &events))?;
        Ok(Announcer(state))
    }

    /// Replaces the set of announced addresses. New ones have been announced once when it returns.
    pub fn set(&self, all: Vec<PlacedAddress>) {
        let mut state = lock(&self.0);
        state.entries.retain(|it| all.contains(&it.placed));
        for placed in all {
            if state.entries.iter().all(|it| it.placed != placed) {
                state.entries.push(Announcement::new(placed));
            }
        }
        state.send_due();
    }

    /// Announces the address as if it were new.
    pub fn again(&self, placed: &PlacedAddress) {
        let mut state = lock(&self.0);
        state.restart(|it| it == placed);
        state.send_due();
    }

    /// An error message if the address cannot be announced or watched.
    pub fn failure(&self, ip: IpAddr) -> Option<String> {
        let state = lock(&self.0);
        let entry = state.entries.iter().find(|it| it.placed.address.address.ip == ip)?;
        entry.failure.clone().or(entry.watch_failure.clone())
    }

    /// The other machine that has lately claimed this address.
    pub fn claimed_by(&self, ip: IpAddr) -> Option<Mac> {
        let state = lock(&self.0);
        let entry = state.entries.iter().find(|it| it.placed.address.address.ip == ip)?;
        entry.claims.claimed_by().map(Mac::from)
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        self.set(Vec::new());
    }
}

fn lock(state: &Mutex<AnnouncerState>) -> MutexGuard<'_, AnnouncerState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn repeat(shared: &Weak<Mutex<AnnouncerState>>, events: &LinkEvents) {
    loop {
        let event = events.receive();
        let Some(state) = shared.upgrade() else { return };

        let mut state = lock(&state);
        match event {
            Some(LinkEvent::Changed { index, has_carrier: true }) => {
                state.restart(|it| nix::net::if_::if_nametoindex(it.interface.as_str()) == Ok(index));
            }
            Some(LinkEvent::Lost) => state.restart(|_| true),
            Some(LinkEvent::Changed { has_carrier: false, .. }) | None => {}
        }
        state.entries.iter_mut().for_each(Announcement::defend);
        state.send_due();
    }
}

fn pause_after(sent: u32) -> Duration {
    if sent <= BURST { IN_BURST } else { AFTER_BURST }
}

impl Announcement {
    fn new(placed: PlacedAddress) -> Announcement {
        let (due, claims) = (Instant::now(), ClaimWatch::new());
        Announcement { placed, sent: 0, due, failure: None, claims, defended_at: None, watch_failure: None }
    }

    /// Makes an announcement due if another machine has claimed the address, which has turned the neighbours away from this node.
    fn defend(&mut self) {
        let polled = self.claims.poll(&self.placed);
        if matches!(polled, Ok(true)) {
            let now = Instant::now();
            let allowed_at = self.defended_at.map_or(now, |at| now.max(at + DEFEND_EVERY));
            if allowed_at < self.due {
                (self.due, self.defended_at) = (allowed_at, Some(allowed_at));
            }
        }

        let (ip, name) = (self.placed.address.address.ip, &self.placed.interface);
        self.watch_failure = polled
            .err()
            .map(|reason| format!("cannot watch for other machines with {ip}: {reason}; check {name}"));
    }
}

impl AnnouncerState {
    fn restart(&mut self, is_affected: impl Fn(&PlacedAddress) -> bool) {
        for entry in self.entries.iter_mut().filter(|it| is_affected(&it.placed)) {
            (entry.sent, entry.due) = (0, Instant::now());
        }
    }

    fn send_due(&mut self) {
        let now = Instant::now();
        let mut links = None;
        for entry in self.entries.iter_mut().filter(|it| it.due <= now) {
            let (ip, name) = (entry.placed.address.address.ip, &entry.placed.interface);
            let sent = match links.get_or_insert_with(frames::links).as_ref().map(|it| it.get(name)) {
                Ok(Some(Some(link))) => frames::send(&self.socket, link, |mac| frames::announcement(mac, ip)),
                Ok(Some(None)) => Ok(()),
                Ok(None) => Err(io::Error::other("no such interface")),
                Err(error) => Err(io::Error::other(error.to_string())),
            };
            entry.sent = if sent.is_ok() { entry.sent.saturating_add(1) } else { 0 };
            entry.due = now + pause_after(entry.sent);
            entry.failure = sent.err().map(|reason| format!("cannot announce {ip}: {reason}; check {name}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_come_each_second_for_a_minute_and_then_each_minute() {
        let time_of = |count| (1..count).map(pause_after).sum::<Duration>().as_secs();
        assert_eq!([1, 2, 61, 62, 63].map(time_of), [0, 1, 60, 120, 180]);
    }
}
