//! Compares the leader's outlet readings with the node's liveness, and validates every "off" from a fence agent.
//!
//! A node that loses power still appears alive for a moment, so one reading cannot distinguish a dead node from a wrong outlet. The
//! fence of a silent node with confirmed outlets is never delayed.

use crate::model::Step;
use crate::rules::leader_state::{LeaderState, REPORT_AGE_MAX};
use crate::state::{ClusterState, NodeRecord};
use crate::util::periodic::{Backoff, PeriodicChecks};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use vocabulary::*;

/// Interval between outlet readings of one fencing level. Each reading costs a Python process and a login per outlet.
const READ_EVERY: Millis = Millis(30_000);
/// The pause after a failed outlet reading. It doubles, because the password may be wrong and devices lock users out.
const RETRY: Backoff = Backoff { first: Millis(10_000), max: Millis(300_000) };
/// Maximum number of fencing levels read concurrently. Higher: the fence agents starve the member of CPU.
const READINGS_MAX: usize = 4;
/// A wiring confirmation is dropped if the node is alive this long without an outlet reading, because the device may have been replaced.
const UNREAD_MAX: Millis = Millis(600_000);
/// Age at which a confirmation is written to the log again.
const RENEW_AFTER: Millis = Millis(6 * 3_600_000);

#[derive(Clone, Debug, Default)]
pub(crate) struct OutletChecks {
    levels: BTreeMap<(NodeId, usize), OutletCheck>,
    readings: PeriodicChecks<(NodeId, usize), READINGS_MAX>,
    /// Power-offs that an agent reported as done, and when.
    held: BTreeMap<LogIndex, (Outcome, Mono)>,
    tickets: u64,
}

#[derive(Clone, Debug)]
struct OutletCheck {
    device: FenceDevice,
    /// The pause after the last reading, if that failed.
    retry: Option<Millis>,
    /// The ticket of the reading in flight, and whether the node was alive when it began.
    in_flight: Option<(u64, bool)>,
    /// Since when the node has been alive without an outlet reading; `None` while it is silent.
    alive_since: Option<Mono>,
    /// The wiring fault that the last outlet reading suggests. Cleared when the node falls silent or comes back.
    suspected: Option<Wiring>,
    /// A wiring result that is not committed yet.
    uncommitted: Option<Wiring>,
}

/// Time after which a node without power is silent in every valid report.
fn settle_time(state: &ClusterState, node: &NodeId) -> Millis {
    let silence = state.policy_of_node(node).map_or(0, |(_, it)| it.policy.detection.suspect_after.0);
    Millis(silence.saturating_mul(2).saturating_add(REPORT_AGE_MAX.0))
}

/// The node and fencing level of a power-off through a fence agent.
fn agent_power_off(state: &ClusterState, token: LogIndex) -> Option<(&NodeRecord, usize)> {
    let action = &state.operation(token)?.intent.action;
    // A shutdown uses the first fencing level.
    let level = if let Action::PowerOff { level, .. } = action { *level } else { 0 };
    let record = state.nodes.get(action.node())?;
    record.node.fencing.get(level)?.is_agent().then_some((record, level))
}

impl OutletCheck {
    fn new(device: FenceDevice) -> Self {
        OutletCheck {
            device,
            retry: None,
            in_flight: None,
            alive_since: None,
            suspected: None,
            uncommitted: None,
        }
    }

    /// Returns true if the node has fallen silent or come back.
    fn update_liveness(&mut self, is_alive: bool, committed: Wiring, now: Mono) -> bool {
        self.uncommitted.take_if(|found| *found == committed);

        if is_alive != self.alive_since.is_some() {
            (self.alive_since, self.suspected) = (is_alive.then_some(now), None);
            return true;
        }

        let is_unread = self.alive_since.is_some_and(|since| now.since(since) > UNREAD_MAX);
        if is_unread && matches!(committed, Wiring::Confirmed { .. }) {
            self.uncommitted.get_or_insert(Wiring::Unconfirmed);
        }
        false
    }

    /// Evaluates an outlet reading that began while the node was alive. A wiring fault is only suspected until a second reading shows it.
    fn compare(&mut self, outlets: &[Power], committed: Wiring, now: Wall) {
        let suspected = self.suspected.take();
        let Some(outlet) = outlets.iter().position(|power| *power == Power::Off) else {
            let is_fresh = |at| at <= now && now.since(at) < RENEW_AFTER;
            if !matches!(committed, Wiring::Confirmed { at } if is_fresh(at)) {
                self.uncommitted = Some(Wiring::Confirmed { at: now });
            }
            return;
        };

        let seen = if outlets.contains(&Power::On) { Wiring::OutletOff { outlet } } else { Wiring::Wrong };
        if suspected == Some(seen) {
            self.uncommitted = Some(seen);
        } else if seen != committed && self.alive_since.is_some() {
            self.suspected = Some(seen);
        }
    }

    /// True if both checks use the same device. They are then not read concurrently, because many PDUs allow only one session at a time.
    fn shares_a_device(&self, other: &OutletCheck) -> bool {
        let (ours, theirs) = (self.device.agents(), other.device.agents());
        ours.iter().any(|one| theirs.iter().any(|another| one.address() == another.address()))
    }
}

impl OutletChecks {
    /// Updates the checks to match the node's configuration. `record` is `None` if the node was deleted.
    pub(crate) fn sync_node(&mut self, node: &NodeId, record: Option<&NodeRecord>, now: Mono) {
        let devices = record.map_or(&[][..], |record| &record.node.fencing);
        let known = self.levels.range((node.clone(), 0)..=(node.clone(), usize::MAX));
        let changed = known.filter(|((_, level), check)| devices.get(*level) != Some(&check.device));
        for key in changed.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.levels.remove(&key);
            self.readings.remove(&key);
        }

        for (level, device) in devices.iter().enumerate().filter(|(_, it)| it.is_agent()) {
            if let Entry::Vacant(entry) = self.levels.entry((node.clone(), level)) {
                self.readings.schedule(entry.key(), now);
                entry.insert(OutletCheck::new(device.clone()));
            }
        }
    }

    pub(crate) fn levels(&self) -> usize {
        self.levels.len()
    }

    /// Updates each node's liveness. Returns the wiring results to commit.
    pub(crate) fn update(
        &mut self,
        state: &ClusterState,
        leader_state: &LeaderState,
        now: Mono,
    ) -> Vec<Step> {
        let mut steps = vec![];
        for (key, check) in &mut self.levels {
            let (node, level) = key;
            let Some(record) = state.nodes.get(node) else { continue };

            let has_changed =
                check.update_liveness(leader_state.is_seen(node, now), record.wiring(*level), now);
            // Read these outlets before all others: the verdict needs a silent node's power state, and a drill runs a spare only briefly.
            if has_changed && check.retry.is_none() {
                self.readings.schedule(key, Mono(0));
            }

            if let Some(wiring) = check.uncommitted {
                let device = Box::new(check.device.clone());
                steps.push(Step::Wired { node: node.clone(), level: *level, device, wiring });
            }
        }
        steps
    }

    /// The fencing level to read next, with a ticket that identifies the response.
    pub(crate) fn due(&mut self, now: Mono) -> Option<(NodeId, usize, u64)> {
        if self.readings.room() == 0 {
            return None;
        }
        let key = self.readings.due(now).map(|(_, key)| key).find(|key| self.may_read(key))?.clone();
        let check = self.levels.get_mut(&key)?;

        self.tickets += 1;
        check.in_flight = Some((self.tickets, check.alive_since.is_some()));
        self.readings.begin(&key);
        self.readings.schedule(&key, now + READ_EVERY);
        Some((key.0, key.1, self.tickets))
    }

    fn may_read(&self, key: &(NodeId, usize)) -> bool {
        let Some(check) = self.levels.get(key) else { return false };
        let mut busy = self.readings.in_flight().iter().filter_map(|other| self.levels.get(other));

        // The first fencing level is read even while the node is silent, because it also shows whether a spare or a fenced node is off.
        let is_wanted = key.1 == 0 || check.alive_since.is_some();
        is_wanted && !busy.any(|other| check.shares_a_device(other))
    }

    /// Records an outlet reading; a reading that lacks an outlet counts as failed. Returns the node if the reading was of its first fencing
    /// level.
    pub(crate) fn read(
        &mut self,
        state: &ClusterState,
        ticket: u64,
        outlets: Option<&[Power]>,
        now: Now,
    ) -> Option<NodeId> {
        let is_it = |check: &OutletCheck| check.in_flight.is_some_and(|(pending, _)| pending == ticket);
        let (key, check) = self.levels.iter_mut().find(|(_, check)| is_it(check))?;
        let (_, was_alive) = check.in_flight.take()?;
        self.readings.end(key);

        let (node, level) = key;
        let record = state.nodes.get(node)?;
        if let Some(outlets) = outlets.filter(|outlets| outlets.len() == check.device.agents().len()) {
            (check.retry, check.alive_since) = (None, check.alive_since.map(|_| now.mono));
            let known = check.uncommitted.unwrap_or(record.wiring(*level));
            // Wiring that is known to be wrong is checked again only in maintenance: a wrong outlet does not become right because somebody
            // switches it on.
            if was_alive && (known != Wiring::Wrong || record.maintenance.is_some()) {
                check.compare(outlets, known, now.wall);
                if check.suspected.is_some() {
                    self.readings.schedule(key, now.mono + settle_time(state, node));
                }
            }
        } else {
            let pause = RETRY.after(check.retry);
            check.retry = Some(pause);
            self.readings.schedule(key, now.mono + pause);
        }

        (*level == 0).then(|| node.clone())
    }

    /// Holds back a fence agent's "off" until [`OutletChecks::release`] decides whether to trust it. Returns any other outcome unchanged.
    pub(crate) fn hold(
        &mut self,
        state: &ClusterState,
        token: LogIndex,
        outcome: Outcome,
        now: Mono,
    ) -> Option<Outcome> {
        if !matches!(outcome, Outcome::Done(Confirmation::OffTwice { .. }))
            || agent_power_off(state, token).is_none()
        {
            return Some(outcome);
        }
        self.held.insert(token, (outcome, now));
        None
    }

    pub(crate) fn holds_outcomes(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns the held-back power-off outcomes that can now be decided. A power-off counts as done only if the fencing level's wiring is
    /// confirmed and the node is silent.
    pub(crate) fn release(
        &mut self,
        state: &ClusterState,
        leader_state: &LeaderState,
        now: Now,
    ) -> Vec<(LogIndex, Outcome)> {
        let mut released = vec![];
        for (token, (outcome, since)) in std::mem::take(&mut self.held) {
            let waited = now.mono.since(since);
            let reason = match agent_power_off(state, token) {
                None => Some("the node's fencing levels changed meanwhile; try again".to_owned()),
                Some((record, level))
                    if self.is_undecided(state, record, level, leader_state, waited, now.mono) =>
                {
                    self.held.insert(token, (outcome, since));
                    continue;
                }
                Some((record, level)) => record.untrusted_reason(level, now.wall),
            };
            let was_off = matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: true, .. }));
            released.push(match reason {
                None => (token, outcome),
                Some(reason) if was_off => (token, Outcome::Refused(Refusal::NotConfigured(reason))),
                Some(last) => (token, Outcome::Unknown(UnknownReason::Failed { waited, last })),
            });
        }
        released
    }

    /// True while the log does not yet show whether an "off" reported `waited` ago can be trusted.
    fn is_undecided(
        &mut self,
        state: &ClusterState,
        record: &NodeRecord,
        level: usize,
        leader_state: &LeaderState,
        waited: Millis,
        now: Mono,
    ) -> bool {
        let node = &record.node.name;
        if record.wiring(level) == Wiring::Wrong {
            return false;
        }
        let is_alive = leader_state.is_seen(node, now);
        let Some(check) = self.levels.get_mut(&(node.clone(), level)) else { return is_alive };
        if is_alive && waited >= settle_time(state, node) {
            check.uncommitted = Some(Wiring::Wrong);
        }
        is_alive || check.uncommitted.is_some()
    }

    /// Called when this member is not the leader. Returns the held-back power-offs, each with its outcome set to unknown.
    pub(crate) fn abandon(&mut self) -> Vec<(LogIndex, Outcome)> {
        self.levels.clear();
        self.readings = PeriodicChecks::default();
        let held = std::mem::take(&mut self.held).into_keys();
        held.map(|token| (token, Outcome::Unknown(UnknownReason::LeadershipEnded))).collect()
    }
}
