//! Silence is evidence only for the time in which its witness could have heard.
//!
//! A switch or a power feed takes several machines away, and brings them back one by one. So when a member hears a machine again, node or
//! member, the nodes that it lost in the same outage get [`RETURN_TIME`] to follow. A member that has just started gives that time to every
//! node that it has not heard yet, so a restart can only make it wait longer. A node that falls silent alone gets no extra time.
//!
//! Each member keeps track of this by itself and reports it, because the log may have no quorum during the outage.

use crate::model::RETURN_TIME;
use crate::util::schedule::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{MemberId, Millis, Mono, NodeId};

/// A member counts as lost after this long without a report. Members report every second. Lower: one late report delays a failover. Higher:
/// a short outage of a member's network goes unnoticed.
const MEMBER_LOST_AFTER: Millis = Millis(3_000);

/// Since when a member has not heard a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Silence {
    pub(crate) since: Mono,
    /// The member began to listen at `since`, and has heard nothing yet.
    pub(crate) is_from_start: bool,
    /// The node has reported a shutdown. It can be part of an outage, but its return does not show one.
    pub(crate) is_announced: bool,
}

impl Silence {
    pub(crate) fn since(since: Mono) -> Silence {
        Silence { since, is_from_start: false, is_announced: false }
    }
}

/// Whether a member hears a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hearing {
    /// The node sends heartbeats, or was lost and answers probes again.
    Heard,
    Silent(Silence),
    /// The node has no reason to be up, has reported a panic, or has answered every probe. Neither its silence nor its return shows an outage.
    NotMissed,
}

/// A machine that was lost is heard again.
#[derive(Clone, Copy, Debug)]
struct Return {
    lost_at: Mono,
    back_at: Mono,
}

impl Return {
    /// The outage includes the nodes that were last heard at this time or later. The limit keeps a machine that comes and goes from
    /// delaying another one's failover for ever.
    fn outage_began(&self) -> Mono {
        Mono(self.lost_at.0.saturating_sub(RETURN_TIME.0))
    }
}

/// The machines that one member has lost, and the nodes that it expects back.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outages {
    silent: BTreeMap<NodeId, Silence>,
    /// The end of the return time that a silent node had when a sign of life shortened its silence. Such a sign may be out of date.
    granted: BTreeMap<NodeId, Mono>,
    /// When each other voter's last report arrived.
    members: BTreeMap<MemberId, Mono>,
    /// Ascending in both of their times. A return is dropped once a later one covers all of its nodes.
    returns: Vec<Return>,
    /// When to look at a node again: at once after a change, or else at the end of its return time.
    reviews: Schedule,
    /// The silent nodes that need no review before the next return, by the beginning of their silence.
    unexpected: BTreeMap<Mono, BTreeSet<NodeId>>,
}

impl Outages {
    pub(crate) fn record_node(&mut self, node: &NodeId, hearing: Hearing, now: Mono) {
        let before = self.silent.get(node).copied();
        let silence = match hearing {
            Hearing::Silent(silence) => Some(silence),
            Hearing::Heard | Hearing::NotMissed => None,
        };
        if silence == before {
            return;
        }

        if let Some(before) = before {
            let until = self.expected_until(node, now);
            self.forget_silence(node, before);

            match hearing {
                Hearing::Heard if before.is_announced => {}
                Hearing::Heard => self.record_return(Return { lost_at: before.since, back_at: now }),
                Hearing::Silent(_) => self.granted.extend(until.map(|until| (node.clone(), until))),
                Hearing::NotMissed => {}
            }
        }
        self.silent.extend(silence.map(|it| (node.clone(), it)));
        self.reviews.set(node, Some(now));
    }

    /// For a node that sends no heartbeats, this may be the only sign of its return.
    pub(crate) fn record_holder_return(&mut self, node: &NodeId, lost_at: Mono, now: Mono) {
        if self.silent.contains_key(node) {
            self.record_return(Return { lost_at, back_at: now });
        }
    }

    /// Sets the other voters. A new one counts as heard now.
    pub(crate) fn set_members(&mut self, members: impl Iterator<Item = MemberId>, now: Mono) {
        let last_heard = |member| self.members.get(&member).copied().unwrap_or(now);
        self.members = members.map(|member| (member, last_heard(member))).collect();
    }

    pub(crate) fn record_report(&mut self, member: MemberId, now: Mono) {
        let Some(heard_at) = self.members.get_mut(&member) else { return };

        let lost_at = std::mem::replace(heard_at, now);
        if now.since(lost_at) > MEMBER_LOST_AFTER {
            self.record_return(Return { lost_at, back_at: now });
        }
    }

    /// Brings the set of the nodes that are expected back up to date. Returns true if it has changed.
    pub(crate) fn update(&mut self, expected_back: &mut BTreeSet<NodeId>, now: Mono) -> bool {
        let mut has_changed = false;

        for node in self.reviews.take_due(now) {
            let until = self.expected_until(&node, now);

            if until.is_some() {
                self.reviews.set(&node, until);
                has_changed |= expected_back.insert(node);
            } else {
                has_changed |= expected_back.remove(&node);
                if let Some(silence) = self.silent.get(&node) {
                    self.unexpected.entry(silence.since).or_default().insert(node);
                }
            }
        }
        has_changed
    }

    /// `None` if the node is not expected back.
    fn expected_until(&self, node: &NodeId, now: Mono) -> Option<Mono> {
        let by_silence = self.return_time_end(*self.silent.get(node)?);
        let granted = self.granted.get(node).copied();
        by_silence.max(granted).filter(|until| now < *until)
    }

    /// `None` if the node has shared no outage that has ended.
    fn return_time_end(&self, silence: Silence) -> Option<Mono> {
        let began_before = self.returns.partition_point(|it| it.outage_began() <= silence.since);
        let last_return = self.returns.get(..began_before).and_then(<[Return]>::last);

        let outage_end = last_return.map(|it| it.back_at).filter(|back_at| silence.since < *back_at);
        let start = silence.is_from_start.then_some(silence.since);
        outage_end.or(start).map(|at| at + RETURN_TIME)
    }

    fn record_return(&mut self, new: Return) {
        let is_over = |it: &Return| new.back_at.since(it.back_at) >= RETURN_TIME;
        let over = self.returns.partition_point(is_over);
        let lost_earlier = self.returns.partition_point(|it| it.lost_at < new.lost_at);
        self.returns.truncate(lost_earlier);
        self.returns.drain(..over.min(lost_earlier));
        self.returns.push(new);

        for node in self.unexpected.split_off(&new.outage_began()).into_values().flatten() {
            self.reviews.set(&node, Some(new.back_at));
        }
    }

    fn forget_silence(&mut self, node: &NodeId, silence: Silence) {
        self.silent.remove(node);
        self.granted.remove(node);

        if let Some(nodes) = self.unexpected.get_mut(&silence.since) {
            nodes.remove(node);
            if nodes.is_empty() {
                self.unexpected.remove(&silence.since);
            }
        }
    }
}

#[cfg(test)]
mod tests;
