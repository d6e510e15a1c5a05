//! A member's sign-in state: the one-time codes that it has issued, and counts of failed attempts.
//!
//! Its size is bounded, it reads no clock, and it stores only hashes of the codes.

use crate::api::http::credential::ClientCredential;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Lifetime of a sign-in code: long enough to click a link, but too short to reuse a link from a terminal's history.
pub(super) const CODE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of unused codes per caller; a further code replaces the oldest.
const CODES_PER_CALLER_MAX: usize = 8;
/// Maximum number of failed sign-ins per address or user within [`ATTEMPTS_WITHIN`].
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPTS_WITHIN: Duration = Duration::from_secs(300);
/// Maximum number of stored codes, and of tracked addresses and users; about 1 MB in total.
const ENTRIES_MAX: usize = 4096;

#[derive(Default)]
pub(in crate::api) struct SignInTracker {
    /// Oldest first.
    codes: Vec<IssuedCode>,
    attempts: BTreeMap<AttemptSource, (Instant, u32)>,
}

struct IssuedCode {
    hash: blake3::Hash,
    to: String,
    credential: ClientCredential,
    at: Instant,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AttemptSource {
    Network(u128),
    User(String),
}

impl AttemptSource {
    /// Groups IPv6 addresses by /64, because a host may use any address in its prefix.
    pub(super) fn address(address: IpAddr) -> AttemptSource {
        AttemptSource::Network(match address.to_canonical() {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits() >> 64 << 64,
        })
    }
}

impl SignInTracker {
    pub(super) fn issue(&mut self, code: &str, to: &str, credential: ClientCredential, now: Instant) {
        self.codes.retain(|issued| now - issued.at < CODE_TTL);
        let is_theirs = |issued: &IssuedCode| issued.to == to;
        let has_many = self.codes.iter().filter(|it| is_theirs(it)).count() >= CODES_PER_CALLER_MAX;
        let oldest = self.codes.iter().position(is_theirs).filter(|_| has_many);
        if let Some(oldest) = oldest.or((self.codes.len() >= ENTRIES_MAX).then_some(0)) {
            self.codes.remove(oldest);
        }
        self.codes.push(IssuedCode {
            hash: blake3::hash(code.as_bytes()),
            to: to.to_owned(),
            credential,
            at: now,
        });
    }

    pub(super) fn redeem(&mut self, code: &str, now: Instant) -> Option<ClientCredential> {
        let hash = blake3::hash(code.as_bytes());
        let issued = self.codes.remove(self.codes.iter().position(|issued| issued.hash == hash)?);
        (now - issued.at < CODE_TTL).then_some(issued.credential)
    }

    /// Counts an attempt as failed in advance, so that concurrent attempts cannot exceed the limit. `Err` holds the time to wait.
    pub(super) fn attempt(&mut self, sources: &[AttemptSource], now: Instant) -> Result<(), Duration> {
        self.attempts.retain(|_, (first, _)| now - *first < ATTEMPTS_WITHIN);
        let counted = sources.iter().filter_map(|source| self.attempts.get(source));
        if let Some((first, _)) = counted.filter(|(_, count)| *count >= ATTEMPTS_MAX).max() {
            return Err(ATTEMPTS_WITHIN - (now - *first));
        }
        for source in sources {
            if self.attempts.len() >= ENTRIES_MAX && !self.attempts.contains_key(source) {
                let least = self.attempts.iter().min_by_key(|(_, (first, count))| (*count, *first));
                if let Some(least) = least.map(|(source, _)| source.clone()) {
                    self.attempts.remove(&least);
                }
            }
            self.attempts.entry(source.clone()).or_insert((now, 0)).1 += 1;
        }
        Ok(())
    }

    /// Removes a successful attempt from the failure counts. Resetting the counts instead would let a valid token unlock more password
    /// guesses.
    pub(super) fn succeeded(&mut self, sources: &[AttemptSource]) {
        for source in sources {
            if let Some((_, count)) = self.attempts.get_mut(source) {
                *count = count.saturating_sub(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> AttemptSource {
        AttemptSource::address(address.parse().unwrap())
    }

    #[test]
    fn a_code_works_once_and_for_a_minute() {
        let (mut tracker, now) = (SignInTracker::default(), Instant::now());
        let credential = || ClientCredential::Certificate("admin".to_owned());
        tracker.issue("other", "eve", credential(), now);
        (0..=CODES_PER_CALLER_MAX)
            .for_each(|number| tracker.issue(&number.to_string(), "admin", credential(), now));
        let mut works = |code, at| tracker.redeem(code, at).is_some();
        assert!(!works("0", now) && works("other", now), "a caller displaces only its own codes");
        assert!(works("1", now) && !works("1", now));
        assert!(!works("2", now + CODE_TTL) && !works("", now));
    }

    #[test]
    fn failures_are_limited_by_address_and_by_user() {
        let (mut tracker, now) = (SignInTracker::default(), Instant::now());
        let ann = || AttemptSource::User("ann".to_owned());
        for _ in 0..ATTEMPTS_MAX {
            tracker.attempt(&[from("2001:db8::1")], now).unwrap();
            tracker.succeeded(&[from("2001:db8::1")]);
            tracker.attempt(&[from("2001:db8::1"), ann()], now).unwrap();
        }
        assert_eq!(tracker.attempt(&[from("2001:db8::2")], now), Err(ATTEMPTS_WITHIN));
        assert!(tracker.attempt(&[from("192.0.2.1"), ann()], now).is_err());
        assert!(tracker.attempt(&[from("192.0.2.1")], now).is_ok());
        assert!(tracker.attempt(&[from("2001:db8::1"), ann()], now + ATTEMPTS_WITHIN).is_ok());
    }

    #[test]
    fn many_names_do_not_displace_one_that_is_blocked() {
        let (mut tracker, now) = (SignInTracker::default(), Instant::now());
        let user = |name: usize| [AttemptSource::User(name.to_string())];
        tracker
            .attempts
            .extend((1..ENTRIES_MAX).map(|name| (AttemptSource::User(name.to_string()), (now, 1))));
        (0..ATTEMPTS_MAX).for_each(|_| tracker.attempt(&user(0), now).unwrap());
        (0..20).for_each(|name| tracker.attempt(&user(ENTRIES_MAX + name), now).unwrap());
        assert!(tracker.attempt(&user(0), now).is_err() && tracker.attempts.len() <= ENTRIES_MAX);
    }
}
