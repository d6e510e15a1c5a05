//! Runs an OCF resource agent as the systemd unit `ha-ocf@NAME.service`; see docs/ocf.md.
//!
//! The agent and its parameters come from a file on the node, so the inventory names only a unit. To the holder this is a unit like any
//! other. Nothing here imitates Pacemaker's tools, and no message contains the value of a parameter.

mod agent;
mod definition;
mod error;
mod lifecycle;
mod meta_data;
mod notify;
mod record;
#[cfg(test)]
mod tests;

pub use definition::{Definition, DefinitionError, ResourceName};
pub use error::OcfError;

use agent::Agent;
use nix::sys::signal::{SigSet, Signal};
use notify::Notifier;
use record::Record;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::mpsc;
use std::{fmt, thread};

/// Has the file of each resource.
pub(crate) const DEFINITIONS: &str = "/etc/ha-agent/ocf";

/// `Check` is for operators; the others are run by the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OcfVerb {
    Check,
    Run,
    Finish,
}

/// Where things are on a node.
struct Directories {
    definitions: PathBuf,
    ocf_root: PathBuf,
    /// `HA_RSCTMP`. It is the same as under Pacemaker, so that an agent recognizes a resource that it has started there.
    agent_state: PathBuf,
    records: PathBuf,
}

impl Directories {
    fn of_node() -> Directories {
        Directories {
            definitions: DEFINITIONS.into(),
            ocf_root: "/usr/lib/ocf".into(),
            agent_state: "/run/resource-agents".into(),
            records: "/run/ha-ocf".into(),
        }
    }

    fn definition_file(&self, name: &ResourceName) -> PathBuf {
        self.definitions.join(format!("{name}.toml"))
    }
}

/// Starts the resource, monitors it until it fails or SIGTERM arrives, and stops it.
///
/// # Errors
/// If the resource is refused, or an action has failed.
pub fn run(name: &ResourceName) -> Result<(), OcfError> {
    // SIGHUP is blocked and never awaited: `systemctl kill` sends it to all processes of the unit, and means it for the daemon.
    let blocked = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    blocked.thread_block().map_err(|errno| OcfError::Signals(errno.into()))?;

    let directories = Directories::of_node();
    let (agent, text) = load(&directories, name)?;
    let notifier = Notifier::from_environment();

    let (request_stop, stop_requests) = mpsc::channel();
    let await_signal = move || {
        if SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]).wait().is_ok() {
            // Fails only if the process is ending.
            request_stop.send(()).ok();
        }
    };
    thread::Builder::new().name("signals".into()).spawn(await_signal).map_err(OcfError::Signals)?;

    lifecycle::run(&agent, &text, &Record::new(&directories, name), &notifier, &stop_requests)
}

/// Runs after [`run`] has ended in any way.
///
/// # Errors
/// If the resource may still be running. The holder takes that for a failed stop.
pub fn finish(name: &ResourceName) -> Result<(), OcfError> {
    lifecycle::finish(&Directories::of_node(), name)
}

/// Describes the resource for an operator. Of the agent's actions it calls only `meta-data`.
///
/// # Errors
/// If the unit would refuse the resource.
pub fn check(name: &ResourceName) -> Result<String, OcfError> {
    let (agent, _) = load(&Directories::of_node(), name)?;
    let warnings = agent.admit()?;

    let Definition { agent, start_max, stop_max, monitor_every, monitor_max, .. } = agent.definition();
    let summary = format!(
        "ha-ocf@{name}.service runs {agent}: start within {start_max}, stop within {stop_max}, \
         monitor every {monitor_every} within {monitor_max}\n"
    );
    Ok(warnings.iter().fold(summary, |text, warning| format!("{text}warning: {warning}\n")))
}

/// The NAME, if `unit` is `ha-ocf@NAME.service`.
pub(crate) fn resource_of(unit: &str) -> Option<&str> {
    unit.strip_prefix("ha-ocf@")?.strip_suffix(".service")
}

/// If `unit` is an instance of `ha-ocf@.service`, returns what is wrong with its file or its agent. Of the agent's actions it calls only
/// `meta-data`.
pub(crate) fn lack_of_unit(unit: &str) -> Option<String> {
    let lack = match resource_of(unit)?.parse::<ResourceName>() {
        Ok(name) => expect_startable(&Directories::of_node(), &name).err()?.to_string(),
        Err(reason) => reason,
    };
    Some(format!("{unit}: {lack}"))
}

fn expect_startable(directories: &Directories, name: &ResourceName) -> Result<(), OcfError> {
    let (agent, _) = load(directories, name)?;
    agent.expect_startable()
}

/// Returns the resource's agent, and the text of its file.
fn load(directories: &Directories, name: &ResourceName) -> Result<(Agent, String), OcfError> {
    let file = directories.definition_file(name);
    let (definition, text) = Definition::read(&file).map_err(|reason| OcfError::File { file, reason })?;
    let agent = Agent::new(directories, name, definition);
    agent.require_installed()?;
    Ok((agent, text))
}

/// Writes a line to the journal. Errors are ignored, so that logging cannot affect the service.
fn log_line(line: fmt::Arguments<'_>) {
    io::stderr().write_all(format!("ha-agent: {line}\n").as_bytes()).ok();
}
