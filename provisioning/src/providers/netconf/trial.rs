//! Trying the edits of a failover in advance, and discarding them.
//!
//! What it never does: commit, edit or discard without the lock, or wait for or end another session's lock. A switch refuses the lock of
//! a candidate with someone's uncommitted changes (RFC 6241, 7.5), so those stay as they are.

use super::failure::Failure;
use super::openconfig::{Port, PortSetting, Vlans};
use super::session::{RpcError, Session};
use super::settings::{Datastore, Settings};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::LogIndex;

/// Once trials have taken [`BUDGET`] within this period, earlier results are reused. Otherwise a slow switch with many ports would be
/// locked most of the time.
const BUDGET_PERIOD: Duration = Duration::from_secs(30);
const BUDGET: Duration = Duration::from_secs(3);
/// How long a result may be reused. Lower: a slow switch is locked more often. Higher: a change of rights is noticed later there.
const RESULT_AGE_MAX: Duration = Duration::from_secs(600);
/// Networks that one trial opens the port in. Higher: the switch is locked for longer. Lower: more refusals are found only in a failover.
const NETWORKS_TRIED_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TrialResult {
    Accepted,
    CannotClose(String),
    CannotOpen(String),
    Untested(String),
}

/// The recent trials of one switch.
#[derive(Default)]
pub(super) struct Trials(Mutex<History>);

#[derive(Default)]
struct History {
    /// By port.
    results: BTreeMap<String, (Instant, TrialResult)>,
    period_began: Option<Instant>,
    spent: Duration,
    latest_took: Duration,
}

impl Trials {
    /// Finds out whether the switch would close and open the port. `datastore` is the one that a failover writes to.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        settings: &Settings,
        datastore: Datastore,
        name: &str,
        wanted: &[Vlans],
    ) -> Result<TrialResult, Failure> {
        let began = Instant::now();
        if let Some(result) = self.0.lock().instead_of_trial(name, began, session.deadline) {
            return Ok(result);
        }

        let result = try_edits(session, settings, datastore, name, wanted).await;
        self.0.lock().record(name, began, Instant::now(), result.as_ref().ok());
        result
    }

    /// The result to report while a failover uses the switch, which a trial would keep waiting.
    pub(super) fn last_result(&self, name: &str) -> TrialResult {
        let history = self.0.lock();
        let recent = history.results.get(name).filter(|(at, _)| at.elapsed() < RESULT_AGE_MAX);
        recent.map_or_else(|| untested("a failover was using the switch"), |(_, result)| result.clone())
    }
}

impl History {
    /// The result to report if no trial should begin now. One that the deadline cuts short would end the session.
    fn instead_of_trial(&mut self, name: &str, now: Instant, deadline: Instant) -> Option<TrialResult> {
        self.results.retain(|_, (at, _)| now - *at < RESULT_AGE_MAX);
        if self.period_began.is_none_or(|at| now - at >= BUDGET_PERIOD) {
            (self.period_began, self.spent) = (Some(now), Duration::ZERO);
        }

        let lacks_time = now + self.latest_took.min(BUDGET) > deadline;
        match self.results.get(name) {
            Some((_, result)) if lacks_time || self.spent >= BUDGET => Some(result.clone()),
            None if lacks_time => Some(untested("the switch is slow, and other ports were tried first")),
            Some(_) | None => None,
        }
    }

    fn record(&mut self, name: &str, began: Instant, now: Instant, result: Option<&TrialResult>) {
        self.latest_took = now - began;
        self.spent += self.latest_took;
        match result {
            None | Some(TrialResult::Untested(_)) => self.results.remove(name),
            Some(result) => self.results.insert(name.to_owned(), (now, result.clone())),
        };
    }
}

fn untested(reason: impl std::fmt::Display) -> TrialResult {
    TrialResult::Untested(format!("the account's rights and a failover's edits are untested: {reason}"))
}

async fn try_edits(
    session: &mut Session,
    settings: &Settings,
    datastore: Datastore,
    name: &str,
    wanted: &[Vlans],
) -> Result<TrialResult, Failure> {
    let tried_in = if datastore == Datastore::Running && session.has_test_only() {
        Datastore::Running
    } else if session.has("candidate") {
        Datastore::Candidate
    } else {
        return Ok(untested(
            "the switch has neither :candidate nor :validate:1.1; rehearse a failover, then set `try_edits = false`",
        ));
    };

    if let Err(error) = session.try_lock(tried_in).await? {
        let is_lasting = ["access-denied", "operation-not-supported"].contains(&error.tag.as_str());
        return Ok(if is_lasting && tried_in == datastore {
            TrialResult::CannotClose(format!(
                "the account may not change it, because it gets no lock: {}",
                error.refusal()
            ))
        } else {
            untested(format_args!("no lock: {}", error.refusal()))
        });
    }

    let result = async {
        // Another member may have changed the port before we had the lock.
        let port = Port::get(session, name).await?;
        match tried_in {
            Datastore::Candidate => in_candidate(session, settings, &port, datastore, wanted).await,
            Datastore::Running => in_running(session, settings, &port).await,
        }
    };
    let result = result.await;
    session.unlock(tried_in).await;
    result
}

/// Closes and opens the port in the candidate, where that affects no traffic.
async fn in_candidate(
    session: &mut Session,
    settings: &Settings,
    port: &Port,
    datastore: Datastore,
    wanted: &[Vlans],
) -> Result<TrialResult, Failure> {
    let token =
        port.has_room_for_token(settings.description_max).then_some(LogIndex(port.token.0.saturating_add(1)));
    let close = session.edit_config(Datastore::Candidate, "", &port.edit(&PortSetting::Closed, token));
    let open =
        |vlans| session.edit_config(Datastore::Candidate, "", &port.edit(&PortSetting::Open(vlans), token));
    let opens = Vec::from_iter(vlans_to_try(settings, port, wanted).into_iter().map(open));
    let validate = session.has("validate").then_some("<validate><source><candidate/></source></validate>");

    let (cannot_close, cannot_open): (fn(_) -> _, fn(_) -> _) =
        (TrialResult::CannotClose, TrialResult::CannotOpen);
    let mut steps = vec![(Some(close.as_str()), "close", cannot_close), (validate, "close", cannot_close)];
    for open in &opens {
        steps.extend([(Some(open.as_str()), "open", cannot_open), (validate, "open", cannot_open)]);
    }

    for (operation, verb, fault) in steps {
        let Some(operation) = operation else { continue };
        let Err(error) = session.command(operation, None).await? else { continue };
        // An operator who has chosen the running datastore may have done so because the candidate does not work.
        let says_nothing = datastore == Datastore::Running && error.tag != "access-denied";
        return Ok(if says_nothing {
            untested(format_args!(
                "the candidate fails with {error}; rehearse a failover, then set `try_edits = false`"
            ))
        } else {
            refused(&error, verb, fault)
        });
    }
    Ok(TrialResult::Accepted)
}

/// Sends all leaves of an open with `test-only` (RFC 6241, 8.6). They have their present values, so that a switch which applied them
/// anyway would affect no traffic.
async fn in_running(session: &mut Session, settings: &Settings, port: &Port) -> Result<TrialResult, Failure> {
    let has_token = port.has_room_for_token(settings.description_max);
    let config = port.restating_edit(has_token);
    let edit = session.edit_config(Datastore::Running, "<test-option>test-only</test-option>", &config);
    Ok(match session.command(&edit, None).await? {
        Err(error) => refused(&error, "close or open", TrialResult::CannotClose),
        Ok(()) if port.configured_vlans.is_none() => {
            untested("the port has no VLAN mode; give it one, or let the provider use the candidate")
        }
        // Switches check rights only for what differs.
        Ok(()) if !has_token => {
            untested("the port's description has no room for a token; shorten it, or raise `description_max`")
        }
        Ok(()) => TrialResult::Accepted,
    })
}

/// Of many networks, takes those with the fewest and with the most VLANs, so that both modes of a port are tried.
fn vlans_to_try(settings: &Settings, port: &Port, wanted: &[Vlans]) -> Vec<Vlans> {
    if wanted.is_empty() {
        return vec![any_vlans(settings, port)];
    }

    let mut tried = wanted.to_vec();
    tried.sort_by_cached_key(|it| it.ids().len());
    if tried.len() > NETWORKS_TRIED_MAX {
        tried.drain(NETWORKS_TRIED_MAX / 2..tried.len() - NETWORKS_TRIED_MAX / 2);
    }
    tried
}

/// Prefers a VLAN that differs from the port's, because switches check rights only for what differs.
fn any_vlans(settings: &Settings, port: &Port) -> Vlans {
    const DEFAULT_VLAN: u16 = 1;
    let other_than = |present: Option<u16>| settings.vlans.iter().copied().find(|it| Some(*it) != present);
    match &port.configured_vlans {
        Some(Vlans::Access(vlan)) => Vlans::Access(other_than(Some(*vlan)).unwrap_or(*vlan)),
        Some(Vlans::Trunk { native, allowed }) => {
            Vlans::new(other_than(Some(*native)).unwrap_or(*native), allowed)
        }
        Some(Vlans::Other) | None => Vlans::Access(other_than(None).unwrap_or(DEFAULT_VLAN)),
    }
}

fn refused(error: &RpcError, verb: &str, fault: fn(String) -> TrialResult) -> TrialResult {
    if error.is_busy() {
        untested(error.refusal())
    } else if error.tag == "access-denied" {
        fault(format!("the account may not change it ({error}); let it configure interfaces"))
    } else {
        fault(format!(
            "the switch would not {verb} it: {error}; see docs/devices/netconf.md for the systems that work"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_switch_is_tried_less_often_and_never_passes_untried() {
        let (mut history, start) = (History::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(history.instead_of_trial("e1", at(0), at(5)), None);
        history.record("e1", at(0), at(4), Some(&TrialResult::Accepted));

        assert_eq!(history.instead_of_trial("e1", at(10), at(15)), Some(TrialResult::Accepted));
        assert_eq!(history.instead_of_trial("e2", at(10), at(15)), None);
        assert!(matches!(history.instead_of_trial("e2", at(10), at(11)), Some(TrialResult::Untested(_))));
        assert_eq!(history.instead_of_trial("e1", at(30), at(35)), None, "a new period");
        assert!(matches!(history.instead_of_trial("e1", at(604), at(605)), Some(TrialResult::Untested(_))));
    }
}
