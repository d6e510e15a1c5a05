//! Arguments of `hactl debug`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum DebugVerb {
    /// Save status, events and metrics to a local archive, without secrets.
    #[command(
        after_help = "Example:\n  hactl debug bundle\n  hactl debug bundle INC-4711.tar.gz --events 5000"
    )]
    Bundle(BundleArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// Archive to write (default: named after the cluster and the time).
    #[arg(value_name = "FILE.tar.gz")]
    pub(crate) file: Option<PathBuf>,
    /// Maximum number of events; the newest are saved.
    #[arg(long, value_name = "COUNT", default_value_t = 1000)]
    pub(crate) events: usize,
    /// Overwrite the archive.
    #[arg(long)]
    pub(crate) force: bool,
}
