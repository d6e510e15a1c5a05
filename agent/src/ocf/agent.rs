//! Calls one action of an agent, with the environment of the OCF Resource Agent API 1.1 and the additions of Pacemaker that agents rely on.

use super::{Definition, Directories, OcfError, ResourceName};
use crate::node::child::wait;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::SigSet;
use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use vocabulary::Millis;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Bytes read of the output of `meta-data`.
const META_DATA_BYTES_MAX: u64 = 1 << 20;
/// Agents of the provider `heartbeat` that offer `promote`, but run a single ordinary server unless Pacemaker tells them otherwise.
const OPTIONALLY_PROMOTABLE: [&str; 5] = ["SAPInstance", "db2", "mysql", "pgsql", "redis"];

pub(super) struct Agent {
    name: ResourceName,
    definition: Definition,
    program: PathBuf,
    ocf_root: PathBuf,
    state_directory: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    MetaData,
    /// A `monitor` with the interval 0, which tells the agent that the resource may well be stopped.
    Probe,
    Start,
    Monitor,
    Stop,
}

pub(super) enum Outcome {
    Exited(i32),
    Killed,
    TimedOut(Millis),
    NotRun(io::Error),
}

/// What an [`Outcome`] says about the resource.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Success,
    /// It works, but is more likely to fail soon.
    Degraded,
    NotRunning,
    /// Its parameters are wrong, or its software is missing.
    Unusable,
    Promoted,
    Failed,
}

impl Agent {
    pub(super) fn new(directories: &Directories, name: &ResourceName, definition: Definition) -> Agent {
        let provider = directories.ocf_root.join("resource.d").join(&definition.agent.provider);
        Agent {
            name: name.clone(),
            program: provider.join(&definition.agent.kind),
            definition,
            ocf_root: directories.ocf_root.clone(),
            state_directory: directories.agent_state.clone(),
        }
    }

    pub(super) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(super) fn require_installed(&self) -> Result<(), OcfError> {
        let is_executable =
            fs::metadata(&self.program).is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0);
        if is_executable { Ok(()) } else { Err(OcfError::NotInstalled { program: self.program.clone() }) }
    }

    /// Agents expect `HA_RSCTMP` to exist, but their package may create it only at the next boot.
    pub(super) fn create_state_directory(&self) -> Result<(), OcfError> {
        let created = DirBuilder::new().recursive(true).mode(0o1755).create(&self.state_directory);
        created.map_err(|reason| OcfError::RunDirectory { path: self.state_directory.clone(), reason })
    }

    /// Compares the definition with the agent's `meta-data`, and returns warnings.
    ///
    /// A promotable agent is refused: it would start a replica that serves nobody, and its `monitor` would pass.
    pub(super) fn admit(&self) -> Result<Vec<String>, OcfError> {
        let agent = &self.definition.agent;
        let xml = self.meta_data().map_err(|outcome| Action::MetaData.failure(&outcome))?;

        let works_alone =
            agent.provider == "heartbeat" && OPTIONALLY_PROMOTABLE.contains(&agent.kind.as_str());
        if names_of(&xml, "action").contains(&"promote") && !works_alone {
            return Err(OcfError::Promotable { agent: agent.to_string() });
        }

        // The agents' library reads these two, whatever the agent.
        let known = [names_of(&xml, "parameter"), vec!["OCF_CHECK_LEVEL", "trace_ra"]].concat();
        let unknown = self.definition.parameters.keys().filter(|name| !known.contains(&name.as_str()));
        Ok(unknown.map(|name| format!("{agent} lists no parameter {name}; check its spelling")).collect())
    }

    /// The agent's output goes to the unit's journal.
    pub(super) fn call(&self, action: Action) -> Outcome {
        self.call_with_output(action, Stdio::inherit())
    }

    fn meta_data(&self) -> Result<String, Outcome> {
        // Unlike a pipe, a file needs no reader while the agent runs.
        let descriptor = memfd_create("meta-data", MFdFlags::MFD_CLOEXEC);
        let mut file = File::from(descriptor.map_err(|errno| Outcome::NotRun(errno.into()))?);
        let output = file.try_clone().map_err(Outcome::NotRun)?;
        let outcome = self.call_with_output(Action::MetaData, output.into());

        let mut bytes = vec![];
        file.rewind().map_err(Outcome::NotRun)?;
        file.take(META_DATA_BYTES_MAX).read_to_end(&mut bytes).map_err(Outcome::NotRun)?;
        let xml = String::from_utf8_lossy(&bytes).into_owned();

        // Some agents print all of it, and then exit with an error.
        let is_complete = xml.contains("</resource-agent>");
        if is_complete || outcome.status() == Status::Success { Ok(xml) } else { Err(outcome) }
    }

    fn call_with_output(&self, action: Action, output: Stdio) -> Outcome {
        let limit = match action {
            Action::Start => self.definition.start_max,
            Action::Stop => self.definition.stop_max,
            Action::MetaData | Action::Probe | Action::Monitor => self.definition.monitor_max,
        };

        let mut command = Command::new(&self.program);
        command.arg(action.argument()).current_dir("/").stdin(Stdio::null()).stdout(output).process_group(0);
        self.set_environment(&mut command, action, limit);
        unblock_signals(&mut command);

        match command.spawn().and_then(|child| wait(child, Duration::from_millis(limit.0))) {
            Ok(Some(status)) => status.code().map_or(Outcome::Killed, Outcome::Exited),
            Ok(None) => Outcome::TimedOut(limit),
            Err(error) => Outcome::NotRun(error),
        }
    }

    fn set_environment(&self, command: &mut Command, action: Action, limit: Millis) {
        let definition = &self.definition;
        let interval = if action == Action::Monitor { definition.monitor_every } else { Millis(0) };

        // Nothing is inherited: a daemon that saw NOTIFY_SOCKET would talk to systemd in this unit's name.
        command
            .env_clear()
            .env("PATH", PATH)
            .env("LC_ALL", "C")
            .env("HA_RSCTMP", &self.state_directory)
            .env("OCF_ROOT", &self.ocf_root)
            .env("OCF_RA_VERSION_MAJOR", "1")
            .env("OCF_RA_VERSION_MINOR", "1")
            .env("OCF_RESOURCE_INSTANCE", self.name.to_string())
            .env("OCF_RESOURCE_PROVIDER", &definition.agent.provider)
            .env("OCF_RESOURCE_TYPE", &definition.agent.kind)
            .env("OCF_RESKEY_CRM_meta_timeout", limit.0.to_string())
            .env("OCF_RESKEY_CRM_meta_interval", interval.0.to_string());

        // `meta-data` prints the defaults, which some agents take from the parameters.
        if action != Action::MetaData {
            command.envs(
                definition.parameters.iter().map(|(name, value)| (format!("OCF_RESKEY_{name}"), value)),
            );
        }
    }
}

/// A child inherits the signals that this process has blocked, and the agent's daemons would then never see SIGTERM.
#[expect(unsafe_code, reason = "`Command` has no safe way to set the signal mask of a child")]
fn unblock_signals(command: &mut Command) {
    let unblock = || SigSet::empty().thread_set_mask().map_err(io::Error::from);
    // SAFETY: the closure calls only sigemptyset and pthread_sigmask, which are async-signal-safe, and allocates nothing.
    unsafe {
        command.pre_exec(unblock);
    }
}

/// The attribute `name` of each such element. It is no XML parser, but accepts any order of attributes and both kinds of quotes.
fn names_of<'a>(xml: &'a str, element: &str) -> Vec<&'a str> {
    let name_of = |tag: &'a str| {
        let (attributes, _) =
            tag.strip_prefix(element)?.strip_prefix(char::is_whitespace)?.split_once('>')?;
        // Keys and quoted values alternate.
        let mut parts = attributes.split(['"', '\'']);
        parts.find(|key| key.trim().trim_end_matches('=').trim_end() == "name")?;
        parts.next()
    };
    xml.split('<').filter_map(name_of).collect()
}

impl Action {
    fn argument(self) -> &'static str {
        match self {
            Action::MetaData => "meta-data",
            Action::Start => "start",
            Action::Probe | Action::Monitor => "monitor",
            Action::Stop => "stop",
        }
    }

    pub(super) fn failure(self, outcome: &Outcome) -> OcfError {
        OcfError::Failed { action: self.argument(), outcome: outcome.to_string() }
    }
}

impl Outcome {
    pub(super) fn status(&self) -> Status {
        match self {
            Outcome::Exited(code) => meaning(*code).0,
            Outcome::Killed | Outcome::TimedOut(_) | Outcome::NotRun(_) => Status::Failed,
        }
    }
}

/// The exit statuses of the OCF Resource Agent API 1.1.
fn meaning(code: i32) -> (Status, &'static str) {
    match code {
        0 => (Status::Success, "success"),
        2 => (Status::Unusable, "invalid parameter"),
        3 => (Status::Failed, "not implemented"),
        4 => (Status::Failed, "insufficient privilege"),
        5 => (Status::Unusable, "not installed"),
        6 => (Status::Unusable, "not configured"),
        7 => (Status::NotRunning, "not running"),
        8 | 9 | 191 => (Status::Promoted, "promoted"),
        190 => (Status::Degraded, "degraded"),
        _ => (Status::Failed, "error"),
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Exited(code) => write!(f, "returned {code} ({})", meaning(*code).1),
            Outcome::Killed => f.write_str("was killed by a signal"),
            Outcome::TimedOut(limit) => write!(f, "did not finish in {limit} and was killed"),
            Outcome::NotRun(error) => write!(f, "could not be run ({error})"),
        }
    }
}
