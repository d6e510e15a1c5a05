//! What follows from a failed attempt at a take-over, a repair or a release: the pause before the next, the state, and the obstacle.

use super::{Attempt, HeldInstance, Purpose};
use crate::action::{Action, ActionError};
use crate::error::HoldError;
use crate::record::HoldStage;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::{after, has_lasted};
use vocabulary::{Millis, Obstacle, ServiceState, Supervision};

/// The pause after an attempt has failed; it doubles each time. Higher: a take-over waits longer after a short fault.
const RETRY_MIN: Millis = Millis(200);
const RETRY_MAX: Millis = Millis::secs(5);
/// The same limit after a volume's fault. Lower: the holder's own checks keep the device from the person who wants to repair it.
const VOLUME_RETRY_MAX: Millis = Millis::secs(10);
/// The same while another machine has an address. A fenced node gives it up within seconds, and the service is down until the next probe.
const PROBE_RETRY_MAX: Millis = Millis(500);
/// A fault is reported as an obstacle, or fails a repair, once it has lasted this long. Lower: a spare is given up for a path that was about
/// to come up, and a service fails before a probe has seen its link or volume fail.
const OBSTACLE_AFTER: Millis = Millis::secs(3);
/// A file system check is reported once it has run for this long. Lower: every take-over adds two log entries.
const SLOW_CHECK: Millis = Millis::secs(1);

/// A series of failed attempts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    /// 0 if the cause may have gone since the last attempt.
    count: u32,
    obstacle: Option<Obstacle>,
    /// When `obstacle` first occurred.
    since: Millis,
    /// The attempts in a row that neither a failing dependency nor another machine explains, and when the first of them failed.
    unexplained: Option<(u32, Millis)>,
}

impl Failure {
    pub(super) fn of_node(now: Millis) -> Failure {
        Failure { count: 1, obstacle: Some(Obstacle::Node), since: now, unexplained: None }
    }
}

/// A series of failed attempts at something that the running service can do without. It is only a warning.
#[derive(Clone, Debug)]
pub(super) struct MinorFailure {
    count: u32,
    pub(super) why: String,
    pub(super) retry_at: Millis,
}

impl MinorFailure {
    pub(super) fn next(earlier: Option<&MinorFailure>, why: String, now: Millis) -> MinorFailure {
        let earlier_count = earlier.map_or(0, |it| it.count);
        let retry_at = after(now, retry_pause(earlier_count, VOLUME_RETRY_MAX));
        MinorFailure { count: earlier_count.saturating_add(1), why, retry_at }
    }
}

fn retry_pause(earlier_count: u32, pause_max: Millis) -> Millis {
    Millis(RETRY_MIN.0 << earlier_count.min(16)).min(pause_max)
}

impl<Target: Clone> HeldInstance<Target> {
    pub(super) fn obstacle(&self, round: &InstanceRound<'_>, tasks: &Tasks<Target>) -> Option<Obstacle> {
        let now = round.now;
        let is_taking =
            matches!(self.record.stage, HoldStage::Refused | HoldStage::Taking) && !self.record.has_run();
        let lasting = self.failure.filter(|it| is_taking && has_lasted(it.since, OBSTACLE_AFTER, now));

        // After an outage, only the next attempt can show that the fault is this node's.
        let is_untried = |it: &Failure| it.count == 0 && self.record.stage == HoldStage::Taking;
        let lasting = lasting.filter(|it| !is_untried(it));

        let in_use = self.record.is_part_in_use.then_some(Obstacle::InUse);
        let fault = in_use.or(lasting.and_then(|it| it.obstacle));

        // The leader waits for a check without a deadline, so one whose volume hangs must not pass for one that is at work.
        if self.dependencies.has_confirmed_volume_fault(self.record.fault_limits, now) {
            return fault;
        }

        // A check that repeats a failed one is no news, unless a release has to wait for it.
        let is_news = fault != Some(Obstacle::Volume) || round.handover().is_some();
        let check = tasks.find(|it| matches!(it, Action::CheckFileSystem { .. }));
        let is_checking = check.is_some_and(|it| has_lasted(it.started_at, SLOW_CHECK, now));
        if is_checking && is_news { Some(Obstacle::FileSystemCheck) } else { fault }
    }

    pub(super) fn forget_failure(&mut self) {
        self.failure = None;
        self.record.trouble = None;
        self.record.is_part_in_use = false;
    }

    /// Ends the pause after a failed attempt, because its cause may have gone.
    pub(super) fn retry_at_once(&mut self) {
        self.retry_at = Millis(0);
        if let Some(failure) = &mut self.failure {
            failure.count = 0;
        }
    }

    /// Gives a repair that has failed its attempts anew.
    pub(super) fn reset_failed_repair(&mut self) {
        self.retry_at_once();
        self.addition_failure = None;
        if let Some(failure) = &mut self.failure {
            failure.unexplained = None;
        }
        if let Some(ServiceState::Failed { why }) = &self.record.trouble {
            self.record.trouble = Some(ServiceState::Restarting { why: why.clone() });
        }
    }

    /// Ends the attempt, and sets the time of the next.
    pub(super) fn fail(
        &mut self,
        error: &HoldError,
        now: Millis,
        limits: Option<Supervision>,
        tasks: &mut Tasks<Target>,
    ) {
        if self.purpose == Purpose::Addition {
            self.fail_addition(error, now);
        } else {
            let failure = self.next_failure(error, now);
            self.note_failure(failure, error, now, limits);
        }

        self.attempt = Attempt::default();
        self.forget_probe(tasks);
    }

    fn next_failure(&self, error: &HoldError, now: Millis) -> Failure {
        let has_outage = self.dependencies.has_failing_volume();
        let is_of_address = self.attempt.address_error.as_ref() == Some(error);
        let lacks_network = is_of_address && self.dependencies.has_failing_network();
        let is_explained = has_outage || lacks_network || error.is_use_elsewhere();
        let (count, first_at) = self.failure.and_then(|it| it.unexplained).unwrap_or((0, now));

        // A volume that cannot be read here is not known to be damaged.
        let obstacle = match error.obstacle() {
            Some(Obstacle::Volume) if has_outage => Some(Obstacle::Node),
            obstacle => obstacle,
        };
        Failure {
            count: self.failure.map_or(0, |it| it.count).saturating_add(1),
            obstacle,
            since: self.failure.filter(|it| it.obstacle == obstacle).map_or(now, |it| it.since),
            unexplained: (!is_explained).then_some((count.saturating_add(1), first_at)),
        }
    }

    fn note_failure(
        &mut self,
        failure: Failure,
        error: &HoldError,
        now: Millis,
        limits: Option<Supervision>,
    ) {
        self.failure = Some(failure);
        let is_address_taken = matches!(error, HoldError::Action(ActionError::AddressTaken(_)));
        self.record.is_address_taken = is_address_taken && !self.record.has_run();
        self.record.is_part_in_use = failure.obstacle == Some(Obstacle::InUse);

        let pause_max = match failure.obstacle {
            Some(Obstacle::Volume) => VOLUME_RETRY_MAX,
            None if self.record.is_address_taken || *error == HoldError::AwaitsOrder => PROBE_RETRY_MAX,
            Some(Obstacle::Node | Obstacle::FileSystemCheck | Obstacle::InUse) | None => RETRY_MAX,
        };
        self.retry_at = after(now, retry_pause(failure.count - 1, pause_max));

        let was_failed = matches!(self.record.trouble, Some(ServiceState::Failed { .. }));
        let has_failed = match (limits, failure.unexplained) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(limits), Some((count, first_at))) => {
                was_failed || (count > limits.restarts_max && has_lasted(first_at, OBSTACLE_AFTER, now))
            }
        };

        let why = error.to_string();
        self.record.trouble = Some(match self.record.stage {
            HoldStage::Holding if has_failed => ServiceState::Failed { why },
            HoldStage::Holding => ServiceState::Restarting { why },
            HoldStage::Refused | HoldStage::Taking => ServiceState::Starting { trouble: Some(why) },
            HoldStage::Releasing | HoldStage::Fenced { .. } => ServiceState::Stopping { trouble: Some(why) },
        });
    }
}
