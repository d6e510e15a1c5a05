//! Reads `/etc/ha-agent/ocf/NAME.toml`.
//!
//! Parameters may be passwords, and serde's messages quote values. So the table is taken apart here, and errors name only keys and lines.

use nix::fcntl::OFlag;
use nix::unistd::geteuid;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::str::FromStr;
use toml::{Table, Value};
use vocabulary::Millis;

/// Half of what Linux allows for one environment variable (`MAX_ARG_STRLEN`), so every parameter fits into one.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// Bytes in the name of a resource, a provider, an agent or a parameter.
const NAME_BYTES_MAX: usize = 100;
const DURATION_MIN: Millis = Millis(100);
const DURATION_MAX: Millis = Millis::secs(86_400);

/// What the agents `mysql` and `pgsql` advise for `start`, `stop` and `monitor`. Most others advise less.
const START_MAX_DEFAULT: Millis = Millis::secs(120);
const STOP_MAX_DEFAULT: Millis = Millis::secs(120);
const MONITOR_MAX_DEFAULT: Millis = Millis::secs(30);
/// The interval that most agents advise.
const MONITOR_EVERY_DEFAULT: Millis = Millis::secs(10);

/// The NAME of `ha-ocf@NAME.service`, which agents see as `OCF_RESOURCE_INSTANCE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceName(String);

/// A resource's agent, limits and parameters. It is not `Debug`, because of the parameters.
pub struct Definition {
    pub(super) agent: AgentName,
    pub(super) start_max: Millis,
    pub(super) stop_max: Millis,
    pub(super) monitor_every: Millis,
    pub(super) monitor_max: Millis,
    pub(super) parameters: BTreeMap<String, String>,
}

/// `ocf:PROVIDER:KIND`. Each part is a single file name.
pub(super) struct AgentName {
    pub(super) provider: String,
    pub(super) kind: String,
}

#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    #[error("no such file; write it, or copy it from another node")]
    Missing,
    #[error("cannot read it: {0}")]
    Unreadable(io::Error),
    #[error("not a regular file; replace it with one")]
    NotRegular,
    #[error("someone other than root can change it; run `chown root` and `chmod 600` on it")]
    Writable,
    #[error("larger than {} KiB; shorten it", FILE_BYTES_MAX >> 10)]
    TooLarge,
    #[error("line {line} is not valid TOML; check its quotes, and that its key occurs only once")]
    Syntax { line: usize },
    #[error(
        "unknown key {0:?}; use agent, start_max, stop_max, monitor_every or monitor_max, or move it below [parameters]"
    )]
    UnknownKey(String),
    #[error("clones and promotable resources are not supported; remove {0:?}")]
    Replicated(String),
    #[error("write the agent as in agent = \"ocf:heartbeat:apache\"")]
    Agent,
    #[error("{0} must be a duration from {DURATION_MIN} to {DURATION_MAX}, such as \"30s\"")]
    Duration(&'static str),
    #[error("write the parameters as a table, below the line [parameters]")]
    Parameters,
    #[error("a parameter has an invalid name; use letters, digits, '_', '-' and '.'")]
    ParameterName,
    #[error("the parameter {0} is one of Pacemaker's meta attributes, which cannot be set; remove it")]
    MetaAttribute(String),
    #[error("the parameter {0} must be a string without NUL, a whole number, true or false")]
    ParameterValue(String),
}

impl Definition {
    /// The value of the key, if it is one of the durations.
    pub(super) fn limit(&self, key: &str) -> Option<Millis> {
        match key {
            "start_max" => Some(self.start_max),
            "stop_max" => Some(self.stop_max),
            "monitor_every" => Some(self.monitor_every),
            "monitor_max" => Some(self.monitor_max),
            _ => None,
        }
    }

    /// Returns the definition, and the text that it was parsed from.
    pub(super) fn read(path: &Path) -> Result<(Definition, String), DefinitionError> {
        // Without O_NONBLOCK, a FIFO would hang the holder.
        let file = match File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(DefinitionError::Missing),
            Err(error) => return Err(DefinitionError::Unreadable(error)),
        };

        let metadata = file.metadata().map_err(DefinitionError::Unreadable)?;
        if !metadata.is_file() {
            return Err(DefinitionError::NotRegular);
        }
        // Whoever can write the file can run commands as the user of this process, which is root in the unit.
        let has_trusted_owner = [0, geteuid().as_raw()].contains(&metadata.uid());
        let is_writable_by_others = metadata.mode() & 0o022 != 0;
        if !has_trusted_owner || is_writable_by_others {
            return Err(DefinitionError::Writable);
        }

        let mut text = String::new();
        let mut bounded = file.take(FILE_BYTES_MAX + 1);
        let read = bounded.read_to_string(&mut text);
        if bounded.limit() == 0 {
            return Err(DefinitionError::TooLarge);
        }
        read.map_err(DefinitionError::Unreadable)?;
        Ok((text.parse()?, text))
    }
}

impl FromStr for Definition {
    type Err = DefinitionError;

    fn from_str(text: &str) -> Result<Definition, DefinitionError> {
        let mut table = toml::from_str::<Table>(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            DefinitionError::Syntax { line: before.filter(|byte| *byte == b'\n').count() + 1 }
        })?;

        let agent = table.remove("agent");
        let agent = agent.as_ref().and_then(Value::as_str).and_then(AgentName::parse);
        let definition = Definition {
            agent: agent.ok_or(DefinitionError::Agent)?,
            start_max: take_duration(&mut table, "start_max", START_MAX_DEFAULT)?,
            stop_max: take_duration(&mut table, "stop_max", STOP_MAX_DEFAULT)?,
            monitor_every: take_duration(&mut table, "monitor_every", MONITOR_EVERY_DEFAULT)?,
            monitor_max: take_duration(&mut table, "monitor_max", MONITOR_MAX_DEFAULT)?,
            parameters: take_parameters(&mut table)?,
        };

        match table.keys().next() {
            None => Ok(definition),
            Some(key) if ["promotable", "master", "clone"].contains(&key.as_str()) => {
                Err(DefinitionError::Replicated(key.clone()))
            }
            Some(key) => Err(DefinitionError::UnknownKey(key.chars().take(NAME_BYTES_MAX).collect())),
        }
    }
}

fn take_duration(table: &mut Table, key: &'static str, default: Millis) -> Result<Millis, DefinitionError> {
    let Some(value) = table.remove(key) else { return Ok(default) };
    let duration = value.as_str().and_then(|text| text.parse::<Millis>().ok());
    duration.filter(|it| (DURATION_MIN..=DURATION_MAX).contains(it)).ok_or(DefinitionError::Duration(key))
}

fn take_parameters(table: &mut Table) -> Result<BTreeMap<String, String>, DefinitionError> {
    let written = match table.remove("parameters") {
        Some(Value::Table(written)) => written,
        Some(_) => return Err(DefinitionError::Parameters),
        None => Table::new(),
    };

    let mut parameters = BTreeMap::new();
    for (name, value) in written {
        if !is_plain_name(&name) {
            return Err(DefinitionError::ParameterName);
        }
        // They would make an agent believe that it is a clone, or that it has more time than it has.
        if name.starts_with("CRM_meta_") {
            return Err(DefinitionError::MetaAttribute(name));
        }

        let text = match value {
            Value::String(text) if !text.contains('\0') => text,
            Value::Integer(number) => number.to_string(),
            Value::Boolean(flag) => flag.to_string(),
            _ => return Err(DefinitionError::ParameterValue(name)),
        };
        parameters.insert(name, text);
    }
    Ok(parameters)
}

/// Such a name is safe as one part of a path, and in the name of an environment variable.
fn is_plain_name(text: &str) -> bool {
    let has_plain_bytes = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    has_plain_bytes && (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.starts_with(['.', '-'])
}

impl AgentName {
    fn parse(text: &str) -> Option<AgentName> {
        let (provider, kind) = text.strip_prefix("ocf:")?.split_once(':')?;
        (is_plain_name(provider) && is_plain_name(kind))
            .then(|| AgentName { provider: provider.to_owned(), kind: kind.to_owned() })
    }
}

impl fmt::Display for AgentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ocf:{}:{}", self.provider, self.kind)
    }
}

impl FromStr for ResourceName {
    type Err = String;

    fn from_str(text: &str) -> Result<ResourceName, String> {
        if is_plain_name(text) {
            Ok(ResourceName(text.to_owned()))
        } else {
            Err(format!("{text:?} is not a resource name; use letters, digits, '_', '-' and '.'"))
        }
    }
}

impl fmt::Display for ResourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
