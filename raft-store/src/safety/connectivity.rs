//! Finds members that are reachable in one direction only. No I/O.
//!
//! A member notices when its connections to a peer fail while that peer's connections keep arriving, and reports this in its status.
//! All statuses together show which member is at fault.

use crate::safety::rollback::MemberIssue;
use policies::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a peer must be reachable in one direction only before that is reported. With a lower value, a member that is only restarting or
/// overloaded is reported. With a higher one, operators learn the cause later.
const ONE_WAY_AFTER: Duration = Duration::from_secs(5);
/// A peer counts as still connecting to us if it did so within this time. Every member sends a handshake every 10 s.
const CALLED_WITHIN: Duration = Duration::from_secs(15);
/// Connection errors are truncated to this length, because a member's status must fit in a hello frame.
const REASON_CHARS_MAX: usize = 80;

/// Tracks failing connection attempts to one peer.
#[derive(Debug, Default)]
pub(crate) struct DialState(Option<DialFailure>);

#[derive(Debug)]
struct DialFailure {
    reason: String,
    last_try: Instant,
    /// The first and last time that the peer connected to us while our connections to it were failing.
    called: Option<(Instant, Instant)>,
}

impl DialState {
    pub(crate) fn record_attempt(&mut self, error: Option<String>, now: Instant) {
        let called = self.0.take().and_then(|it| it.called).filter(|(_, last)| now - *last < CALLED_WITHIN);
        self.0 = error.map(|reason| DialFailure {
            reason: reason.chars().take(REASON_CHARS_MAX).collect(),
            last_try: now,
            called,
        });
    }

    /// Records that the peer connected or sent something.
    pub(crate) fn record_inbound(&mut self, now: Instant) {
        if let Some(DialFailure { called, .. }) = &mut self.0 {
            *called = Some((called.map_or(now, |(first, _)| first), now));
        }
    }

    pub(crate) fn fails(&self) -> bool {
        self.0.is_some()
    }

    /// Returns our connection error if the peer has kept connecting to us for `ONE_WAY_AFTER` while our connections to it failed.
    pub(crate) fn one_way(&self, now: Instant) -> Option<&str> {
        let DialFailure { reason, last_try, called } = self.0.as_ref()?;
        let (first, last) = (*called)?;
        (last.min(*last_try) >= first + ONE_WAY_AFTER && now - last < CALLED_WITHIN).then_some(reason)
    }
}

/// Determines which members are at fault. `one_way` maps each member to the peers that it cannot connect to, with the error. A member is at
/// fault if it has several peers and can connect to none. Otherwise the unreachable peers are at fault.
pub(crate) fn issues(
    one_way: &BTreeMap<u64, BTreeMap<u64, String>>,
    members: usize,
) -> Vec<(u64, MemberIssue)> {
    let (mut found, mut callers) = (vec![], BTreeMap::<u64, (Vec<MemberId>, &String)>::new());
    for (from, peers) in one_way {
        match peers.values().next() {
            Some(reason) if peers.len() > 1 && peers.len() + 1 >= members => {
                found.push((*from, MemberIssue::NoOutgoing { reason: reason.clone() }));
            }
            Some(_) | None => {
                for (to, reason) in peers {
                    callers.entry(*to).or_insert((vec![], reason)).0.push(MemberId(*from));
                }
            }
        }
    }
    found.extend(
        callers
            .into_iter()
            .map(|(to, (from, reason))| (to, MemberIssue::NoIncoming { from, reason: reason.clone() })),
    );
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_was_down_and_calls_again_is_not_one_way() {
        let (start, mut dialing) = (Instant::now(), DialState::default());
        let mut second = |second: u64, calls: bool, fails: bool| {
            let now = start + Duration::from_secs(second);
            if calls {
                dialing.record_inbound(now);
            }
            dialing.record_attempt(fails.then(|| "refused".to_owned()), now);
            dialing.one_way(now).is_some()
        };
        assert!(!(0..30).any(|at| second(at, false, true)), "it is down");
        assert!(!second(30, true, true) && !second(31, true, false), "it has started");
        assert_eq!((40..60).position(|at| second(at, true, true)), Some(6), "its port is closed");
        assert!(!second(80, false, true), "it is down again");
    }

    #[test]
    fn the_member_that_all_failures_have_in_common_is_named() {
        let of = |pairs: &[(u64, u64)]| {
            let mut one_way = BTreeMap::<u64, BTreeMap<u64, String>>::new();
            for (from, to) in pairs {
                one_way.entry(*from).or_default().insert(*to, String::new());
            }
            issues(&one_way, 3)
        };
        let (from, reason) = (vec![MemberId(1), MemberId(2)], String::new());
        assert_eq!(of(&[(1, 3), (2, 3)]), [(3, MemberIssue::NoIncoming { from, reason: reason.clone() })]);
        assert_eq!(of(&[(3, 1), (3, 2)]), [(3, MemberIssue::NoOutgoing { reason })]);
    }
}
