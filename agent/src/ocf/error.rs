//! Why a resource is refused or has failed. Each message is complete, because the holder reports it without its source.

use super::DefinitionError;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum OcfError {
    #[error("{}: {reason}", file.display())]
    File { file: PathBuf, reason: DefinitionError },
    #[error("{} is not installed or not executable; install the agent, usually with the package resource-agents", program.display())]
    NotInstalled { program: PathBuf },
    #[error(
        "{agent} manages replicas that are promoted, which is not supported; run one copy of the service on a volume instead"
    )]
    Promotable { agent: String },
    #[error("{agent} requires {names}; set that below [parameters], to \"\" if the agent works without it")]
    MissingParameters { agent: String, names: String },
    #[error(
        "the agent's probe {outcome}, so nothing was started or stopped; check its parameters and its messages above, and that \
         no other copy of the service runs here"
    )]
    Unusable { outcome: String },
    #[error("the agent's {action} {outcome}; see its messages above")]
    Failed { action: &'static str, outcome: String },
    #[error(
        "the agent's stop {outcome}, so the service may still run; clean up, then run `systemctl reset-failed` on this unit"
    )]
    StopFailed { outcome: String },
    #[error("cannot use {}: {reason}; check that /run has space", path.display())]
    RunDirectory { path: PathBuf, reason: io::Error },
    #[error("cannot wait for signals: {0}; check the system's memory and its limit on tasks")]
    Signals(io::Error),
}
