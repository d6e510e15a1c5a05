//! When each provider gets its checks, and whether one by one or many in a *batch*.
//!
//! A provider is offered a batch whenever many of its ports or volumes are due. It may leave out any of them, or all, and gets those again. So
//! nothing here needs to know which kinds or versions of providers answer batches.

use super::{CHECK_EVERY, blocklists};
use crate::state::ClusterState;
use crate::util::pace::RateLimit;
use crate::util::periodic::PeriodicChecks;
use crate::util::schedule::{phase, spread};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::{Check, Finding, Millis, Mono, ProviderId, ProviderKind};

/// Pause after a negative result. Lower: a provider that has just restarted gets all checks at once. Higher: a repaired or wrongly
/// reported fault excludes a spare longer.
const RECHECK_AFTER: Millis = Millis(10_000);
/// Maximum concurrent checks per provider. Lower: a slow provider is checked too rarely. Higher: a slow provider is even slower when a
/// failover needs it.
pub(super) const CHECKS_IN_FLIGHT_MAX: usize = 4;
/// Fewest checks in a batch. It exceeds [`CHECKS_IN_FLIGHT_MAX`], so nothing else begins while a batch runs. Lower: little is saved, and the
/// outage of a small provider is noticed later, because its checks are no longer spread. Higher: a switch with 24 ports gets no batches.
const BATCH_MIN: usize = 16;
/// Most checks in a batch. Lower: more requests. Higher: long names exceed the 16 KiB that `ha-storage` accepts in a request.
const BATCH_MAX: usize = 100;

/// The checks to send now.
#[derive(Debug, Default)]
pub(crate) struct DueChecks {
    pub(crate) single: Vec<Check>,
    pub(crate) batches: Vec<(ProviderId, Vec<Check>)>,
}

/// A queue for each provider.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckQueues {
    queues: BTreeMap<ProviderId, CheckQueue>,
    /// No check can begin before this time, unless a queue changes. It saves a visit to every queue after each input.
    idle_until: Mono,
    /// Across all providers. Lower: a new leader knows the objects later. Higher: its first checks delay failovers.
    pub(super) rate: RateLimit<100, 100>,
    /// The same for batches.
    batch_rate: RateLimit<20, 100>,
}

impl CheckQueues {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ProviderId, &CheckQueue)> {
        self.queues.iter()
    }

    /// The caller may make a check due, so the next [`CheckQueues::begin`] visits the queues again.
    pub(super) fn get_mut(&mut self, provider: &ProviderId) -> Option<&mut CheckQueue> {
        self.idle_until = Mono(0);
        self.queues.get_mut(provider)
    }

    /// Drops the checks that are not wanted, and gives each new or changed provider an empty queue. Returns the other providers.
    pub(super) fn sync(
        &mut self,
        state: &ClusterState,
        is_wanted: impl Fn(&Arc<Check>) -> bool,
    ) -> BTreeSet<ProviderId> {
        self.idle_until = Mono(0);
        self.queues.retain(|name, queue| state.providers.get(name).is_some_and(|it| it.kind == queue.kind));
        let unchanged = self.queues.keys().cloned().collect();

        for (name, provider) in &state.providers {
            let queue = self.queues.entry(name.clone()).or_insert_with(|| CheckQueue::new(&provider.kind));
            queue.checks.retain(&is_wanted);
        }
        unchanged
    }

    /// Begins the checks that are due. If the rate limit does not allow all, the providers that have waited longest go first.
    pub(super) fn begin(&mut self, now: Mono, has_entries: bool) -> DueChecks {
        let mut due = DueChecks::default();
        let (single_max, batches_max) = (self.rate.available(now), self.batch_rate.available(now));
        if now < self.idle_until || single_max == 0 {
            return due;
        }

        let next_begin = self.queues.values().filter_map(|queue| queue.checks.next_begin()).min();
        self.idle_until = next_begin.unwrap_or(Mono(u64::MAX));
        if now < self.idle_until {
            return due;
        }

        let can_begin = |queue: &CheckQueue| queue.checks.next_begin().is_some_and(|at| at <= now);
        let mut queues = Vec::from_iter(self.queues.iter_mut().filter(|(_, queue)| can_begin(queue)));
        if queues.len() * CHECKS_IN_FLIGHT_MAX > single_max {
            queues.sort_by_key(|(_, queue)| queue.checks.next_begin());
        }

        for (provider, queue) in queues {
            if due.batches.len() < batches_max
                && let Some(batch) = queue.begin_batch(now)
            {
                due.batches.push((provider.clone(), batch));
            } else {
                let begun = queue.begin(now, single_max - due.single.len(), has_entries);
                due.single.extend(begun.into_iter().map(Arc::unwrap_or_clone));
            }
        }

        self.rate.record(due.single.len());
        self.batch_rate.record(due.batches.len());
        due
    }
}

#[derive(Clone, Debug)]
pub(super) struct CheckQueue {
    /// The provider's configuration. If it changes, all checks are repeated.
    kind: ProviderKind,
    pub(super) checks: PeriodicChecks<Arc<Check>, CHECKS_IN_FLIGHT_MAX>,
    batching: Batching,
    /// After a batch that was no faster than single checks, those are sent until this time.
    single_until: Mono,
    /// When the latest batch was due. The checks that it leaves out keep this place in the queue.
    batch_due: Mono,
}

/// What batches have shown of a provider. Unless it is unproven, the provider's ports and volumes fall due together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Batching {
    Unproven,
    /// The latest batch was inconclusive as a whole, and none has worked yet.
    Unreachable,
    /// A batch has worked. A later failure does not undo this, because checks that have been spread never form a batch again.
    Works,
}

impl CheckQueue {
    fn new(kind: &ProviderKind) -> CheckQueue {
        CheckQueue {
            kind: kind.clone(),
            checks: PeriodicChecks::default(),
            batching: Batching::Unproven,
            single_until: Mono(0),
            batch_due: Mono(0),
        }
    }

    /// Begins up to `max` checks. Those of blocklist entries go first: a fence rests on an entry now, while the other checks only prepare
    /// a failover. Without `has_entries`, the queue is not searched for any.
    fn begin(&mut self, now: Mono, max: usize, has_entries: bool) -> Vec<Arc<Check>> {
        let room = self.checks.room().min(max);
        let due = || self.checks.due(now).map(|(_, check)| check);
        let is_entry = |check: &Check| matches!(check, Check::Blocked(_));

        let mut begun = vec![];
        if has_entries {
            begun.extend(due().filter(|it| is_entry(it)).take(room).cloned());
        }
        let others_max = room - begun.len();
        begun.extend(due().filter(|it| !is_entry(it)).take(others_max).cloned());

        for check in &begun {
            self.checks.begin(check);
        }
        begun
    }

    fn begin_batch(&mut self, now: Mono) -> Option<Vec<Check>> {
        if now < self.single_until {
            return None;
        }
        let due = self.checks.due(now).take(BATCH_MAX).map(|(_, check)| check);
        let batch = Vec::from_iter(due.filter(|check| fits_in_batch(check)).cloned());
        if batch.len() < BATCH_MIN {
            return None;
        }

        self.batch_due = self.checks.next_begin()?;
        for check in &batch {
            self.checks.begin(check);
        }
        Some(batch.into_iter().map(Arc::unwrap_or_clone).collect())
    }

    /// Puts back the checks that have no finding. The others end when their findings are recorded.
    pub(super) fn end_batch(&mut self, results: &[(Check, Option<Finding>)], now: Mono) {
        let findings = || results.iter().filter_map(|(_, finding)| finding.as_ref());
        let was_useful = findings().count() > CHECKS_IN_FLIGHT_MAX;
        let is_conclusive = findings().any(|it| !matches!(it, Finding::Inconclusive(_)));

        self.batching = match self.batching {
            Batching::Unproven | Batching::Unreachable if !was_useful => Batching::Unproven,
            Batching::Unproven | Batching::Unreachable if !is_conclusive => Batching::Unreachable,
            Batching::Unproven | Batching::Unreachable | Batching::Works => Batching::Works,
        };
        if !was_useful {
            self.single_until = now + Millis(CHECK_EVERY.0 / 2);
        }

        for (left_out, _) in results.iter().filter(|(_, finding)| finding.is_none()) {
            if let Some(check) = self.checks.end(left_out) {
                self.checks.schedule(&check, self.batch_due);
            }
        }
    }

    /// Schedules the check that follows this finding. `is_new` is false if the finding before it was of the same kind.
    pub(super) fn schedule_next(&mut self, check: &Arc<Check>, finding: &Finding, is_new: bool, now: Mono) {
        let pause = match finding {
            // One refused connection must not leave a whole provider unknown for a minute.
            Finding::Inconclusive(_) if is_new && self.is_batched(check) => RECHECK_AFTER,
            Finding::Fine | Finding::Unprovable(_) | Finding::Inconclusive(_) => self.pause(check, now),
            Finding::Absent(_) | Finding::Faulty(_) | Finding::Unclaimed => RECHECK_AFTER,
        };
        self.checks.schedule(check, now + pause);
    }

    fn is_batched(&self, check: &Check) -> bool {
        self.batching != Batching::Unproven && fits_in_batch(check)
    }

    /// The regular pause. Single checks are spread by object, and batches by provider.
    fn pause(&self, check: &Check, now: Mono) -> Millis {
        if let Check::Blocked(_) = check {
            return blocklists::READ_EVERY;
        }
        if self.is_batched(check) {
            // Whenever a check ends, this leads to the same moment of the minute.
            let elapsed = phase(check.provider().as_str(), CHECK_EVERY, now);
            let longest = CHECK_EVERY.0 * 3 / 2;
            return Millis(longest - elapsed.0);
        }
        spread(&check.to_string(), CHECK_EVERY)
    }
}

fn fits_in_batch(check: &Check) -> bool {
    matches!(check, Check::Port(_) | Check::Volume(_))
}
