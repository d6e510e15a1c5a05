//! The time that counts against a holder's deadline. A deadline can end in a power-off, so time that the members may have wasted is left out.
//!
//! | the holder of a healthy node | its stop in an ordered move times out |
//! | --- | --- |
//! | polls | with the first report after the deadline |
//! | sends only hellos (from level 4) | never: it runs, and the leader may be what loses its polls |
//! | sends nothing | once it is clear that the holders are not all cut off |

use crate::model::{Intent, Plan, Verdict, Waiting};
use crate::planner::PlanContext;
use crate::rules::holder_contacts::{ARRIVING_FOR, RestState};
use crate::state::NodeRecord;
use vocabulary::{HOLDER_POLL, Millis, ServiceState};

/// A resting holder whose datagrams are all lost polls by itself within this time, because its hellos are no longer acknowledged. It must
/// cover the holder's `ACKNOWLEDGED_FOR` and `Rest::retry_min`. Higher: a move away from a dead holder takes longer.
const WAKE_UP_MAX: Millis = Millis::secs(60);
/// After a holder's last poll, this is the time for its hellos to begin, or for other holders to end their rests and count as silent.
const CUT_OFF_SHOWS_WITHIN: Millis = Millis(2 * ARRIVING_FOR.0);

/// The time that counts against the deadline of a stop.
pub(super) struct StopTime {
    pub(super) waited: Millis,
    /// What is added to the deadline, because the holder may not have woken up.
    pub(super) grace: Millis,
}

impl PlanContext<'_> {
    /// The part of a wait in which the node's holder process could get orders from this leader.
    pub(in crate::planner) fn since_orders(&self, record: &NodeRecord, waited: Millis) -> Millis {
        let node = &record.node.name;
        let hosts_leader =
            self.state.leadership.is_some_and(|it| self.state.member_on(node) == Some(it.member));
        let needs_network = self.leader_state.is_seen(node, self.now) && !hosts_leader;
        let cut_off_at = if needs_network { self.leader_state.holders.cut_off_at } else { None };

        let ordering_for = self.now.since(self.leader_state.orders_since.max(cut_off_at.unwrap_or_default()));
        waited.min(self.leader_state.time_for_deadline(ordering_for, self.now))
    }

    /// How long the holder has had for its stop. The clock starts at the latest of these: this leader has offered the order, the holder has
    /// woken up, the holder has begun to stop.
    pub(super) fn time_for_stop(
        &self,
        plan: &Plan,
        stop: &Intent,
        from: &NodeRecord,
    ) -> Result<StopTime, Waiting> {
        let waited = self.since_orders(from, self.since_stop_began(stop, from));
        let awake = |waited| Ok(StopTime { waited, grace: Millis(0) });

        if has_failed(from) {
            return awake(waited);
        }

        if self.is_cut_off(from) {
            return Err(no_polls_arrive(stop));
        }

        // A node that cannot run the service is left by a fence if need be.
        if plan.decision.fault.is_some() || plan.decision.is_giveback() {
            return awake(waited);
        }

        let lease_time = self.leader_state.lease.read(self.now);
        let never_rests = from.binding().is_none() || from.may_have_old_holder();
        match self.leader_state.holders.rest_state(&from.node.name) {
            RestState::Polling { since } => awake(waited.min(lease_time.since(since))),
            RestState::Unknown if never_rests || is_stopping(from) => awake(waited),
            RestState::Unknown | RestState::Resting { .. } => self.time_without_poll(stop, from, waited),
        }
    }

    /// True if the holder is not heard, and the members may be the reason.
    pub(in crate::planner) fn is_cut_off(&self, record: &NodeRecord) -> bool {
        let is_unheard =
            record.has_silent_holder() || !self.leader_state.is_seen(&record.node.name, self.now);
        is_unheard && self.leader_state.are_holders_cut_off(self.state, self.now)
    }

    /// True if the holder has fallen silent so recently that all holders may yet turn out to be cut off.
    pub(in crate::planner) fn has_just_fallen_silent(&self, record: &NodeRecord) -> bool {
        record.has_silent_holder() && self.unreported_time(record) > Millis(0)
    }

    /// The time since the holder's last report, for as long as the next one is worth waiting for.
    pub(super) fn unreported_time(&self, from: &NodeRecord) -> Millis {
        let lease = &self.leader_state.lease;
        let reported_at = self.leader_state.holders.reported_at(&from.node.name);
        let since = reported_at.unwrap_or_else(|| lease.read(self.leader_state.took_over));

        let gap = lease.read(self.now).since(since);
        if has_failed(from) || gap >= CUT_OFF_SHOWS_WITHIN { Millis(0) } else { gap }
    }

    /// The time under the lease since the intent, or since the holder began to stop if that was much later, as after a file system check.
    fn since_stop_began(&self, stop: &Intent, from: &NodeRecord) -> Millis {
        let began = from.holder.as_ref().map_or(stop.at, |it| it.since);
        let began_after = began.since(stop.at);
        let delay = if is_stopping(from) && began_after > HOLDER_POLL { began_after } else { Millis(0) };

        // A member that has restarted counts the intent's age from its own start.
        let age = self.leader_state.age(stop.token, self.now);
        let waited = age.0.checked_sub(delay.0).map_or_else(|| age.min(self.wall.since(began)), Millis);
        self.leader_state.lease.counted(waited, self.now)
    }

    /// A holder that does not poll is blamed only once it is silent, and only for the time in which it has sent no hello while other
    /// holders' polls have arrived.
    fn time_without_poll(
        &self,
        stop: &Intent,
        from: &NodeRecord,
        waited: Millis,
    ) -> Result<StopTime, Waiting> {
        let (node, holders) = (&from.node.name, &self.leader_state.holders);
        if !from.has_silent_holder() {
            return Err(Waiting::HolderReport { node: node.clone() });
        }

        let lease_time = self.leader_state.lease.read(self.now);
        if holders.sends_hellos(node, lease_time) {
            return Err(only_hellos_arrive(stop));
        }

        let has_just_taken_over = self.now.since(self.leader_state.took_over) < ARRIVING_FOR;
        let polled_for = match holders.polled_since(lease_time) {
            Some(since) => lease_time.since(since),
            None if has_just_taken_over => Millis(0),
            None => return Err(no_polls_arrive(stop)),
        };

        let since_hello = holders.rest_state(node).last_hello().map_or(waited, |at| lease_time.since(at));
        let waited = waited.min(polled_for).min(since_hello);
        Ok(StopTime { waited, grace: WAKE_UP_MAX })
    }
}

fn has_failed(from: &NodeRecord) -> bool {
    matches!(from.verdict, Verdict::Failed(_)) || from.is_down()
}

fn is_stopping(from: &NodeRecord) -> bool {
    from.holding().is_some_and(|it| matches!(it.state, ServiceState::Stopping { .. }))
}

fn no_polls_arrive(stop: &Intent) -> Waiting {
    let node = stop.action.node();
    let last = format!(
        "the holder of {node} is silent, and no holder reaches the leader over the network; check `ha-agent-hold` on {node} and its TCP connection to the members"
    );
    Waiting::Retrying { step: stop.action.to_string(), last }
}

fn only_hellos_arrive(stop: &Intent) -> Waiting {
    let node = stop.action.node();
    let last = format!(
        "the holder of {node} runs, but its polls do not reach the leader; check its TCP connection to the members"
    );
    Waiting::Retrying { step: stop.action.to_string(), last }
}
