//! The order of an agent's actions: probe, start, monitor, stop.
//!
//! Once an agent may have started something, its `stop` is always called. As under Pacemaker, an action is never interrupted before its
//! time limit: a `stop` could miss a daemon that half a `start` is about to launch.

use super::agent::{Action, Agent, Outcome, Status};
use super::notify::Notifier;
use super::record::{Record, Stage};
use super::{Directories, OcfError, ResourceName, log_line};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Returns when the resource has been stopped, or its stop has failed. `text` is the file that `agent` was defined by.
pub(super) fn run(
    agent: &Agent,
    text: &str,
    record: &Record,
    notifier: &Notifier,
    stop_requests: &Receiver<()>,
) -> Result<(), OcfError> {
    for warning in agent.admit()? {
        log_line(format_args!("warning: {warning}"));
    }
    agent.create_state_directory()?;

    // Such an agent cannot find the service, so its `stop` would fail for the same reason, and a typing error would get the node fenced.
    // Pacemaker takes a probe's 2 and 5 for "stopped" too (`pcmk_xe_mask_probe_failure` in its libcrmcommon).
    let probe = agent.call(Action::Probe);
    if probe.status() == Status::Unusable {
        return Err(OcfError::Unusable { outcome: probe.to_string() });
    }
    record.begin(text)?;

    let served = match probe.status() {
        Status::Success | Status::Degraded => {
            log_line(format_args!("adopting the running service"));
            monitor(agent, notifier, stop_requests)
        }
        Status::NotRunning => start_and_monitor(agent, notifier, stop_requests),
        Status::Promoted => Err(promoted(agent)),
        Status::Failed | Status::Unusable => {
            log_line(format_args!("the agent's probe {probe}; stopping what is left before the start"));
            stop(agent).or_else(|error| record.mark_stop_failed().and(Err(error)))?;
            start_and_monitor(agent, notifier, stop_requests)
        }
    };

    notifier.stopping();
    if let Err(error) = &served {
        log_line(format_args!("stopping: {error}"));
    }
    stop_and_record(agent, record).and(served)
}

/// Fails unless the resource is known to be stopped. If [`run`] was killed, it stops the resource as it was defined at its start.
pub(super) fn finish(directories: &Directories, name: &ResourceName) -> Result<(), OcfError> {
    let record = Record::new(directories, name);
    match record.stage()? {
        Stage::Stopped => Ok(()),
        Stage::StopFailed => Err(OcfError::StopFailed { outcome: "has failed".to_owned() }),
        Stage::Started(definition) => stop_and_record(&Agent::new(directories, name, definition), &record),
    }
}

fn start_and_monitor(
    agent: &Agent,
    notifier: &Notifier,
    stop_requests: &Receiver<()>,
) -> Result<(), OcfError> {
    if stop_requests.try_recv().is_ok() {
        return Ok(());
    }
    require_running(agent, Action::Start, &agent.call(Action::Start))?;
    monitor(agent, notifier, stop_requests)
}

/// The unit becomes active with the first `monitor` that passes. Returns `Ok` when a stop is requested.
fn monitor(agent: &Agent, notifier: &Notifier, stop_requests: &Receiver<()>) -> Result<(), OcfError> {
    let interval = Duration::from_millis(agent.definition().monitor_every.0);
    let mut previous = None;
    loop {
        let outcome = agent.call(Action::Monitor);
        require_running(agent, Action::Monitor, &outcome)?;

        let status = outcome.status();
        if previous != Some(status) {
            let state = if status == Status::Degraded { "running, but degraded" } else { "running" };
            log_line(format_args!("the service is {state}"));
            notifier.ready(state);
        }
        previous = Some(status);

        if stop_requests.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
            return Ok(());
        }
    }
}

fn require_running(agent: &Agent, action: Action, outcome: &Outcome) -> Result<(), OcfError> {
    match outcome.status() {
        Status::Success | Status::Degraded => Ok(()),
        Status::Promoted => Err(promoted(agent)),
        Status::NotRunning | Status::Unusable | Status::Failed => Err(action.failure(outcome)),
    }
}

fn promoted(agent: &Agent) -> OcfError {
    OcfError::Promotable { agent: agent.definition().agent.to_string() }
}

fn stop_and_record(agent: &Agent, record: &Record) -> Result<(), OcfError> {
    match stop(agent) {
        Ok(()) => record.mark_stopped(),
        Err(error) => record.mark_stop_failed().and(Err(error)),
    }
}

fn stop(agent: &Agent) -> Result<(), OcfError> {
    let outcome = agent.call(Action::Stop);
    if ![Status::Success, Status::NotRunning].contains(&outcome.status()) {
        return Err(OcfError::StopFailed { outcome: outcome.to_string() });
    }

    // systemd kills only what is in the unit's control group. An adopted daemon is not, nor one that was started with `su -`.
    let probe = agent.call(Action::Probe);
    match probe.status() {
        Status::Success | Status::Degraded | Status::Promoted => {
            Err(OcfError::StopFailed { outcome: format!("has ended, but then its monitor {probe}") })
        }
        Status::NotRunning | Status::Unusable | Status::Failed => Ok(()),
    }
}
