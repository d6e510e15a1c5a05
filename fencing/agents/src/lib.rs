//! Runs ClusterLabs' fence agents (`doc/FenceAgentAPI.md` there).
//!
//! This is a separate crate because the power driver and the port provider both run agents, and must not depend on each other. It never
//! interprets a status: many agents report "off" for anything that is not "on", even a nonexistent outlet.
//!
//! Only listed fence agents run. Of the others, crosslink, dummy, `heuristics_ping`, kdump, ovh, `rcd_serial` and
//! sbd read no power state. mpath and scsi change reservations on disks that the member itself would have to
//! see. compute, evacuate, ironic, kubevirt, openstack and those of public clouds report a control plane's
//! record, and some use the member's own credentials. vmware runs a helper program.

#![deny(clippy::wildcard_enum_match_arm)]

mod command;
mod metadata;

use metadata::Metadata;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::program::{self, ProgramOutput};
use vocabulary::{AgentDevice, Permit, Power, ProgramName, Refusal, Sealed, SwitchTarget};
use zeroize::Zeroizing;

/// Interval between status reads while waiting for a change. Each read costs a Python process and a login.
pub const PAUSE: Duration = Duration::from_millis(250);
/// Maximum number of characters of an agent's stderr in an error message.
const STDERR_EXCERPT_MAX: usize = 300;
/// Maximum output size in bytes. Metadata is about 10 kB.
const OUTPUT_MAX: usize = 256 * 1024;

/// Each message names the agent, the device, the cause and the next step.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The agent sent no command.
    #[error("{0}")]
    Unsent(Refusal),
    /// The agent received the request and may have sent any part of it.
    #[error("{0}")]
    Failed(String),
}

/// The fence agents installed on this machine. Clones share the metadata cache.
#[derive(Clone)]
pub struct InstalledAgents {
    directory: PathBuf,
    metadata: Arc<Mutex<BTreeMap<ProgramName, Arc<Metadata>>>>,
}

impl Default for InstalledAgents {
    /// Uses the directory of the `fence-agents` package.
    fn default() -> Self {
        InstalledAgents::at("/usr/sbin".into())
    }
}

impl InstalledAgents {
    pub fn at(directory: PathBuf) -> Self {
        InstalledAgents { directory, metadata: Arc::default() }
    }

    /// Returns the agent for a device, without running it. `open` unseals one secret.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the configuration or a secret is invalid.
    pub fn agent(
        &self,
        device: &AgentDevice,
        switches: SwitchTarget,
        open: impl Fn(&Sealed) -> Result<Zeroizing<Vec<u8>>, Refusal>,
    ) -> Result<Agent, Refusal> {
        device.check(switches).map_err(Refusal::NotConfigured)?;
        let mut agent = Agent { installed: self.clone(), device: device.clone(), secrets: vec![] };
        for (key, sealed) in &device.secrets {
            let opened = open(sealed)?;
            let text = std::str::from_utf8(&opened).unwrap_or_default();
            if text.is_empty() || text.contains(char::is_control) {
                return Err(agent
                    .misconfigured(format!("`{key}` must be one line of text without control characters")));
            }
            // Validate the key, because fence_ipmilan puts it on ipmitool's command line unquoted.
            if key == "hexadecimal_kg"
                && !text.trim_start_matches("0x").bytes().all(|it| it.is_ascii_hexdigit())
            {
                return Err(agent.misconfigured(format!("`{key}` must be hexadecimal digits")));
            }
            agent.secrets.push((key.clone(), Zeroizing::new(text.to_owned())));
        }
        Ok(agent)
    }
}

/// An agent with its parameters and unsealed secrets.
#[derive(Clone)]
pub struct Agent {
    installed: InstalledAgents,
    device: AgentDevice,
    secrets: Vec<(String, Zeroizing<String>)>,
}

impl Agent {
    /// Returns a copy of this agent that targets one port of its switch.
    ///
    /// # Errors
    /// [`Error::Unsent`] if the port name is not a valid parameter value.
    pub fn with_plug(&self, plug: &str) -> Result<Agent, Error> {
        vocabulary::check_agent_parameter("plug", plug)
            .map_err(|reason| Error::Unsent(self.misconfigured(reason)))?;
        let mut agent = self.clone();
        agent.device.parameters.insert("plug".to_owned(), plug.to_owned());
        Ok(agent)
    }

    /// Checks the parameters against the agent's metadata. Contacts no device.
    ///
    /// # Errors
    /// [`Error::Unsent`] if they do not match, or the agent is not installed.
    pub async fn validate(&self, switches: SwitchTarget, deadline: Instant) -> Result<(), Error> {
        let action = match switches {
            SwitchTarget::Power => "status",
            SwitchTarget::Port => "list",
        };
        self.build_request(action, deadline).await.map(drop)
    }

    /// # Errors
    /// [`Error`] if the exit code and the output disagree. Exit code 2 alone does not mean "off": Python also uses it if it cannot open the
    /// script.
    pub async fn status(&self, deadline: Instant) -> Result<Power, Error> {
        let output = self.run_action("status", None, deadline).await?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        match (output.status.code(), stdout.lines().rev().find(|line| line.starts_with("Status: "))) {
            (Some(0), Some("Status: ON")) => Ok(Power::On),
            (Some(2), Some("Status: OFF")) => Ok(Power::Off),
            (_, _) => Err(self.failed("status", &self.stderr_excerpt(&output))),
        }
    }

    /// Switches the power. `Ok` only means that the agent reported success; it does not prove the power state.
    ///
    /// # Errors
    /// [`Error`]; the agent has been killed by then.
    pub async fn switch(&self, to: Power, permit: &dyn Permit, deadline: Instant) -> Result<(), Error> {
        let action = match to {
            Power::On => "on",
            Power::Off => "off",
        };
        let message = self.succeeded(action, &self.run_action(action, Some(permit), deadline).await?)?;
        // The agent reads the status first and sends nothing if it is "off" (`fence_action` in `lib/fencing.py.py`).
        match self.unreliable_off().filter(|_| message.contains("Success: Already OFF")) {
            Some(refusal) => Err(Error::Unsent(refusal)),
            None => Ok(()),
        }
    }

    /// Returns a refusal if this agent's "off" status is reliable only right after it powered the machine off itself.
    pub fn unreliable_off(&self) -> Option<Refusal> {
        self.device.reads_suspended_as_off().then(|| {
            Refusal::DeviceRefused(format!(
                "{self} reports off, but does so for a suspended machine too, and cannot power that off; \
                 check at the device that it is really off"
            ))
        })
    }

    /// Lists the names of the device's ports.
    ///
    /// # Errors
    /// [`Error`] if they were not read by the deadline.
    pub async fn list(&self, deadline: Instant) -> Result<Vec<String>, Error> {
        let lines = self.succeeded("list", &self.run_action("list", None, deadline).await?)?;
        Ok(lines.lines().filter_map(|line| Some(line.split_once(',')?.0.to_owned())).collect())
    }

    async fn run_action(
        &self,
        action: &str,
        permit: Option<&dyn Permit>,
        deadline: Instant,
    ) -> Result<ProgramOutput, Error> {
        let request = self.build_request(action, deadline).await?;
        self.run(action, &request, permit, deadline).await
    }

    async fn run(
        &self,
        action: &str,
        request: &str,
        permit: Option<&dyn Permit>,
        deadline: Instant,
    ) -> Result<ProgramOutput, Error> {
        let command = command::without_syslog(&self.program());
        let output = program::run(command, request.as_bytes(), OUTPUT_MAX, permit, deadline).await;
        output.map_err(|reason| self.run_error(action, reason))
    }

    async fn build_request(&self, action: &str, deadline: Instant) -> Result<Zeroizing<String>, Error> {
        let metadata = self.metadata(deadline).await.map_err(|error| match error {
            Error::Unsent(_) => error,
            Error::Failed(reason) => Error::Unsent(Refusal::Unreachable(reason)),
        })?;
        let plain = self.device.parameters.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let secret = self.secrets.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let given: Vec<_> = plain.chain(secret).collect();
        metadata.request(action, &given).map_err(|reason| Error::Unsent(self.misconfigured(reason)))
    }

    async fn metadata(&self, deadline: Instant) -> Result<Arc<Metadata>, Error> {
        let cache = || self.installed.metadata.lock();
        if let Some(metadata) = cache().get(&self.device.agent) {
            return Ok(Arc::clone(metadata));
        }
        let output = self.run("metadata", "action=metadata\n", None, deadline).await?;
        let xml = self.succeeded("metadata", &output)?;
        let metadata = Arc::new(Metadata::parse(&xml).map_err(|reason| self.failed("metadata", &reason))?);
        cache().insert(self.device.agent.clone(), Arc::clone(&metadata));
        Ok(metadata)
    }

    fn program(&self) -> PathBuf {
        self.installed.directory.join(self.device.agent.as_str())
    }

    fn succeeded(&self, action: &str, output: &ProgramOutput) -> Result<String, Error> {
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(self.failed(action, &self.stderr_excerpt(output)))
        }
    }

    fn misconfigured(&self, reason: impl fmt::Display) -> Refusal {
        Refusal::NotConfigured(format!("{self}: {reason}"))
    }

    fn run_error(&self, action: &str, reason: program::Error) -> Error {
        match reason {
            program::Error::NotStarted(error) => Error::Unsent(self.misconfigured(format!(
                "cannot run {}: {error}; install the package fence-agents on every member",
                self.program().display()
            ))),
            program::Error::NotPermitted(refusal) => Error::Unsent(refusal),
            program::Error::PermitEnded(_)
            | program::Error::Stalled
            | program::Error::TimedOut(_)
            | program::Error::Io(_) => self.failed(action, &reason.to_string()),
        }
    }

    fn failed(&self, action: &str, reason: &str) -> Error {
        let lacks_tool = [
            "Cannot run command",
            "Unable to run",
            "not found or not",
            "was not executable",
            "No module named",
        ];
        // Agents use one exit code for every failure, and the same message for "no route" and "wrong password".
        let next = match action {
            _ if lacks_tool.iter().any(|pattern| reason.contains(pattern)) => {
                "install the tool that the agent needs (snmp, ipmitool, ssh, telnet) on every member"
            }
            "metadata" => "run the agent with `-o metadata` on this member",
            "on" | "off" => {
                "check that the account may switch the plug, and that the policy's deadlines are long \
                 enough for the device"
            }
            _ => "check the address, the plug and the credentials",
        };
        Error::Failed(format!("{self}: {action}: {reason}; {next}"))
    }

    /// Returns the end of the agent's stderr as one line, without secrets and timestamps.
    fn stderr_excerpt(&self, output: &ProgramOutput) -> String {
        let mut secrets: Vec<&str> = self.secrets.iter().map(|(_, secret)| secret.as_str()).collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        // Agents print command lines, in which secrets are shell-quoted.
        let forms =
            secrets.into_iter().flat_map(|it| ["'\\''", "'\"'\"'", "'"].map(|quote| it.replace('\'', quote)));
        let text =
            forms.map(Zeroizing::new).fold(output.stderr.clone(), |text, form| text.replace(&*form, "***"));
        let lines = text.lines().map(|line| line.split_once(" ERROR: ").map_or(line, |(_, message)| message));
        let tokens =
            lines.filter(|line| !line.starts_with("Please use '-h'")).flat_map(str::split_whitespace);
        let message = tokens.collect::<Vec<_>>().join(" ").replace(char::is_control, "?");
        match message.chars().count() {
            0 => format!("no result ({})", output.status),
            length => message.chars().skip(length.saturating_sub(STDERR_EXCERPT_MAX)).collect(),
        }
    }
}

impl fmt::Display for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.device.agent, self.device.place())
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
