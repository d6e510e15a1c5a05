//! What a member remembers about sign-ins: the one-time codes that it has given out, and who failed how often.
//!
//! What it never does: grow without a limit, read a clock, or keep a code.

use crate::api::proof::Proof;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Enough to click a link, too short to find one in a terminal's history.
pub(super) const CODE_LIFE: Duration = Duration::from_secs(60);
/// Unused codes of one caller; a newer one replaces the oldest.
const CODES_EACH_MAX: usize = 8;
/// Failed sign-ins from one address, or as one user, within [`ATTEMPTS_WITHIN`].
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPTS_WITHIN: Duration = Duration::from_secs(300);
/// Codes, and addresses and users, that are remembered; about 1 MB.
const REMEMBERED_MAX: usize = 4096;

#[derive(Default)]
pub(in crate::api) struct Door {
    /// Oldest first.
    codes: Vec<Issued>,
    attempts: BTreeMap<Source, (Instant, u32)>,
}

struct Issued {
    hash: blake3::Hash,
    to: String,
    proof: Proof,
    at: Instant,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Network(u128),
    User(String),
}

impl Source {
    /// A host may use any address of its IPv6 /64.
    pub(super) fn address(address: IpAddr) -> Source {
        Source::Network(match address.to_canonical() {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits() >> 64 << 64,
        })
    }
}

impl Door {
    pub(super) fn issue(&mut self, code: &str, to: &str, proof: Proof, now: Instant) {
        self.codes.retain(|issued| now - issued.at < CODE_LIFE);
        let is_theirs = |issued: &Issued| issued.to == to;
        let has_many = self.codes.iter().filter(|it| is_theirs(it)).count() >= CODES_EACH_MAX;
        let oldest = self.codes.iter().position(is_theirs).filter(|_| has_many);
        if let Some(oldest) = oldest.or((self.codes.len() >= REMEMBERED_MAX).then_some(0)) {
            self.codes.remove(oldest);
        }
        self.codes.push(Issued { hash: blake3::hash(code.as_bytes()), to: to.to_owned(), proof, at: now });
    }

    pub(super) fn redeem(&mut self, code: &str, now: Instant) -> Option<Proof> {
        let hash = blake3::hash(code.as_bytes());
        let issued = self.codes.remove(self.codes.iter().position(|issued| issued.hash == hash)?);
        (now - issued.at < CODE_LIFE).then_some(issued.proof)
    }

    /// Counts an attempt as failed before it is made, so that many at once do not pass the limit. `Err`: how long to wait.
    pub(super) fn attempt(&mut self, sources: &[Source], now: Instant) -> Result<(), Duration> {
        self.attempts.retain(|_, (first, _)| now - *first < ATTEMPTS_WITHIN);
        let counted = sources.iter().filter_map(|source| self.attempts.get(source));
        if let Some((first, _)) = counted.filter(|(_, count)| *count >= ATTEMPTS_MAX).max() {
            return Err(ATTEMPTS_WITHIN - (now - *first));
        }
        for source in sources {
            if self.attempts.len() >= REMEMBERED_MAX && !self.attempts.contains_key(source) {
                let least = self.attempts.iter().min_by_key(|(_, (first, count))| (*count, *first));
                if let Some(least) = least.map(|(source, _)| source.clone()) {
                    self.attempts.remove(&least);
                }
            }
            self.attempts.entry(source.clone()).or_insert((now, 0)).1 += 1;
        }
        Ok(())
    }

    /// Takes back that one attempt only: a good token must not buy guesses at a password.
    pub(super) fn succeeded(&mut self, sources: &[Source]) {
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

    fn from(address: &str) -> Source {
        Source::address(address.parse().unwrap())
    }

    #[test]
    fn a_code_works_once_and_for_a_minute() {
        let (mut door, now) = (Door::default(), Instant::now());
        let proof = || Proof::Certificate("admin".to_owned());
        door.issue("other", "eve", proof(), now);
        (0..=CODES_EACH_MAX).for_each(|number| door.issue(&number.to_string(), "admin", proof(), now));
        let mut works = |code, at| door.redeem(code, at).is_some();
        assert!(!works("0", now) && works("other", now), "a caller displaces only its own codes");
        assert!(works("1", now) && !works("1", now));
        assert!(!works("2", now + CODE_LIFE) && !works("", now));
    }

    #[test]
    fn failures_are_limited_by_address_and_by_user() {
        let (mut door, now) = (Door::default(), Instant::now());
        let ann = || Source::User("ann".to_owned());
        for _ in 0..ATTEMPTS_MAX {
            door.attempt(&[from("2001:db8::1")], now).unwrap();
            door.succeeded(&[from("2001:db8::1")]);
            door.attempt(&[from("2001:db8::1"), ann()], now).unwrap();
        }
        assert_eq!(door.attempt(&[from("2001:db8::2")], now), Err(ATTEMPTS_WITHIN));
        assert!(door.attempt(&[from("192.0.2.1"), ann()], now).is_err());
        assert!(door.attempt(&[from("192.0.2.1")], now).is_ok());
        assert!(door.attempt(&[from("2001:db8::1"), ann()], now + ATTEMPTS_WITHIN).is_ok());
    }

    #[test]
    fn many_names_do_not_displace_one_that_is_blocked() {
        let (mut door, now) = (Door::default(), Instant::now());
        let user = |name: usize| [Source::User(name.to_string())];
        door.attempts.extend((1..REMEMBERED_MAX).map(|name| (Source::User(name.to_string()), (now, 1))));
        (0..ATTEMPTS_MAX).for_each(|_| door.attempt(&user(0), now).unwrap());
        (0..20).for_each(|name| door.attempt(&user(REMEMBERED_MAX + name), now).unwrap());
        assert!(door.attempt(&user(0), now).is_err() && door.attempts.len() <= REMEMBERED_MAX);
    }
}
