//! Decides the state of a service, and which unit to start or stop. Pure: the time and the units' states are arguments.

use super::systemd::Activity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use vocabulary::{Millis, ServiceState, Supervision};

/// A check that has passed must fail this often in a row. Lower: one slow answer restarts the service.
const CHECK_FAILURES_MAX: u32 = 3;
/// From a failure to the restart. Lower: a short fault uses up all restarts.
const RESTART_PAUSE: Millis = Millis(500);
/// After giving up, the service must work for this long to count as running. Lower: a unit that systemd keeps restarting flaps.
const MENDED_AFTER: Millis = Millis::secs(3);
/// A start that takes longer reports why its check fails. Lower: every start adds an entry to the log.
pub(super) const SLOW_START: Millis = Millis::secs(10);

pub(super) struct UnitState {
    pub(super) name: String,
    pub(super) activity: Activity,
    /// Differs for each start of the unit.
    pub(super) invocation: String,
}

pub(super) struct Observation<'a> {
    pub(super) now: Millis,
    /// In the order of their start.
    pub(super) units: &'a [UnitState],
    pub(super) has_check: bool,
    /// `None`: restart nothing.
    pub(super) limits: Option<Supervision>,
    pub(super) may_start: bool,
}

/// Why a check has not passed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CheckError {
    /// The service says itself that it is not ready yet. A restart would only make it begin again.
    Starting(String),
    Failed(String),
}

/// With the unit's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Start(usize),
    Stop(usize),
    /// Before the starts of a restart: the fault may be in a file system.
    ProbeMounts,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lifecycle {
    phase: Phase,
    /// Units that were started, or found running. One of these that is down has failed.
    started: BTreeSet<String>,
    invocations: Vec<String>,
    check: Check,
    restarts: Vec<Millis>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    Starting {
        since: Millis,
        trouble: Option<String>,
    },
    Running,
    /// The units from the position `stop_from` on are stopped first.
    Restarting {
        since: Millis,
        why: String,
        stop_from: usize,
    },
    /// Still starting after `start_max`.
    Overdue {
        why: String,
    },
    /// It has failed, and may not be restarted.
    Unsupervised {
        why: String,
    },
    GivenUp {
        why: String,
        works_since: Option<Millis>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Check {
    /// It has not passed since the last start.
    Pending {
        error: Option<String>,
    },
    Passed,
    Failing {
        count: u32,
        error: String,
    },
}

impl Lifecycle {
    pub(super) fn new(now: Millis) -> Lifecycle {
        Lifecycle {
            phase: Phase::Starting { since: now, trouble: None },
            started: BTreeSet::new(),
            invocations: vec![],
            check: Check::Pending { error: None },
            restarts: vec![],
        }
    }

    pub(super) fn state(&self) -> ServiceState {
        match self.phase.clone() {
            Phase::Starting { trouble, .. } => ServiceState::Starting { trouble },
            Phase::Running => ServiceState::Running,
            Phase::Restarting { why, .. } => ServiceState::Restarting { why },
            Phase::Overdue { why } | Phase::Unsupervised { why } | Phase::GivenUp { why, .. } => {
                ServiceState::Failed { why }
            }
        }
    }

    pub(super) fn has_check_passed(&self) -> bool {
        self.check == Check::Passed
    }

    pub(super) fn is_check_pending(&self) -> bool {
        matches!(self.check, Check::Pending { .. })
    }

    /// True in the first seconds of a start, when every millisecond counts.
    pub(super) fn is_starting_quickly(&self, now: Millis) -> bool {
        matches!(self.phase, Phase::Starting { since, .. } if !has_lasted(since, SLOW_START, now))
    }

    /// The check is another one from now on.
    pub(super) fn forget_check(&mut self) {
        self.check = Check::Pending { error: None };
    }

    /// The holder has stopped the unit on purpose.
    pub(super) fn forget_unit(&mut self, name: &str, now: Millis) {
        self.started.remove(name);
        self.phase = Phase::Starting { since: now, trouble: None };
    }

    pub(super) fn checked(&mut self, result: Result<(), CheckError>) {
        self.check = match (result, &self.check) {
            (Ok(()), _) => Check::Passed,
            (Err(CheckError::Starting(error)), _)
            | (Err(CheckError::Failed(error)), Check::Pending { .. }) => {
                Check::Pending { error: Some(error) }
            }
            (Err(CheckError::Failed(error)), Check::Passed) => Check::Failing { count: 1, error },
            (Err(CheckError::Failed(error)), Check::Failing { count, .. }) => {
                Check::Failing { count: (count + 1).min(CHECK_FAILURES_MAX), error }
            }
        };
    }

    pub(super) fn step(&mut self, seen: &Observation<'_>) -> Option<Action> {
        let Observation { now, units, .. } = *seen;
        let is_down = |unit: &UnitState| matches!(unit.activity, Activity::Down(_));
        if !units.iter().map(|it| &it.invocation).eq(&self.invocations) {
            self.invocations = units.iter().map(|it| it.invocation.clone()).collect();
            self.forget_check();
            self.reset_mending();
        }
        if let Phase::Restarting { since, why, stop_from } = self.phase.clone() {
            let Some(Supervision { start_max, .. }) = seen.limits else {
                self.phase = Phase::Unsupervised { why };
                return None;
            };
            if let Some(at) = units.iter().rposition(|it| !is_down(it)).filter(|at| *at >= stop_from) {
                if has_lasted(since, start_max.max(SLOW_START), now) {
                    let why = format!("its units do not stop, so it cannot be restarted: {why}");
                    self.phase = Phase::GivenUp { why, works_since: None };
                    return None;
                }
                return Some(Action::Stop(at));
            }
            if !has_lasted(since, RESTART_PAUSE, now) {
                return None;
            }
            self.started.clear();
            self.phase = Phase::Starting { since: now, trouble: Some(why) };
            return Some(Action::ProbeMounts);
        }
        self.started.extend(units.iter().filter(|it| !is_down(it)).map(|it| it.name.clone()));
        let Some((at, unit)) = units.iter().enumerate().find(|(_, it)| it.activity != Activity::Active)
        else {
            self.judge_check(seen);
            return None;
        };
        match &unit.activity {
            Activity::Down(why) if self.started.contains(&unit.name) => self.fail(seen, why, at + 1),
            Activity::Down(_) if seen.may_start => {
                self.started.insert(unit.name.clone());
                self.wait(seen, &format!("{} is starting", unit.name));
                return Some(Action::Start(at));
            }
            Activity::Down(_) => {
                self.wait(seen, &format!("{} waits for an order from the leader", unit.name));
            }
            Activity::Deactivating => self.wait(seen, &format!("{} is stopping", unit.name)),
            Activity::Activating | Activity::Active => self.wait(seen, &format!("{} is starting", unit.name)),
        }
        None
    }

    /// All units are active.
    fn judge_check(&mut self, seen: &Observation<'_>) {
        match self.check.clone() {
            Check::Pending { error } if seen.has_check => {
                self.wait(seen, error.as_deref().unwrap_or("the check has not passed yet"));
            }
            Check::Failing { count, error } if count >= CHECK_FAILURES_MAX => self.fail(seen, &error, 0),
            Check::Pending { .. } | Check::Passed | Check::Failing { .. } => {
                if let Phase::GivenUp { works_since, .. } = &mut self.phase
                    && !has_lasted(*works_since.get_or_insert(seen.now), MENDED_AFTER, seen.now)
                {
                    return;
                }
                self.phase = Phase::Running;
            }
        }
    }

    fn reset_mending(&mut self) {
        if let Phase::GivenUp { works_since, .. } = &mut self.phase {
            *works_since = None;
        }
    }

    /// The service has not failed, and does not answer yet.
    fn wait(&mut self, seen: &Observation<'_>, reason: &str) {
        match &mut self.phase {
            Phase::Starting { since, trouble } => match seen.limits {
                Some(Supervision { start_max, .. }) if has_lasted(*since, start_max, seen.now) => {
                    let why = format!("not ready after {start_max}, and left running: {reason}");
                    self.phase = Phase::Overdue { why };
                }
                _ if has_lasted(*since, SLOW_START, seen.now) => *trouble = Some(reason.to_owned()),
                _ => {}
            },
            Phase::Running | Phase::Unsupervised { .. } | Phase::Restarting { .. } => {
                self.phase = Phase::Starting { since: seen.now, trouble: None };
            }
            Phase::Overdue { .. } | Phase::GivenUp { .. } => self.reset_mending(),
        }
    }

    fn fail(&mut self, seen: &Observation<'_>, why: &str, stop_from: usize) {
        // An address or a mount alone has nothing to restart.
        let limits = seen.limits.filter(|_| !seen.units.is_empty());
        match (&self.phase, limits) {
            (Phase::GivenUp { .. }, _) => self.reset_mending(),
            (Phase::Unsupervised { .. }, None) => {}
            (_, None) => self.phase = Phase::Unsupervised { why: why.to_owned() },
            (_, Some(Supervision { restarts_max, restarts_within, .. })) => {
                // Restarts expire only once one has worked. Otherwise a start that fails slowly would be tried for ever.
                if self.phase == Phase::Running {
                    self.restarts.retain(|at| !has_lasted(*at, restarts_within, seen.now));
                }
                self.phase = if self.restarts.len() < restarts_max as usize {
                    self.restarts.push(seen.now);
                    Phase::Restarting { since: seen.now, why: why.to_owned(), stop_from }
                } else {
                    let why = format!("no restart left (at most {restarts_max} in {restarts_within}): {why}");
                    Phase::GivenUp { why, works_since: None }
                };
            }
        }
    }
}

fn has_lasted(since: Millis, length: Millis, now: Millis) -> bool {
    now.0.saturating_sub(since.0) >= length.0
}

#[cfg(test)]
mod tests;
