//! The arguments of `apply`, `export`, `import` and `node set`.

use super::Force;
use clap::Args;
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct WriteOptions {
    /// Show which keys would be added, changed and removed, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) force: Force,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hactl export > inventory.toml\n  hactl export node/db-1 instance -o yaml"
)]
pub(crate) struct ExportArgs {
    /// Only these kinds (provider, node, instance, policy) or objects.
    #[arg(value_name = "KIND[/NAME]")]
    pub(crate) only: Vec<String>,
    /// Include the secrets, encrypted for this cluster, in place of `sealed:unchanged`.
    #[arg(long)]
    pub(crate) sealed: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hactl import servers.csv --dry-run\n  hactl import servers.csv --column 'Mgmt IP=bmc.address'\n  hactl import hosts.ini --limit databases --default bmc.user=ha --default bmc.password=-\n  hactl import servers.csv --where Status=active --where 'Rack!=r9'\n  pcs stonith config | hactl import - --dry-run"
)]
pub(crate) struct ImportArgs {
    /// CSV, an Ansible or Bifrost inventory, instackenv.json, Metal3 BareMetalHosts, Ironic's node list, the output of
    /// `pcs stonith config`, or documents as for `apply`; `-` is standard input.
    pub(crate) file: PathBuf,
    /// Map a column or Ansible variable to a `node set` key, `name`, `instance`, `policy` or `ignore`.
    #[arg(long, value_name = "HEADER=KEY")]
    pub(crate) column: Vec<String>,
    /// Value to use where a node lacks this key. For a secret write `KEY=-`, as with `node set`.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) default: Vec<String>,
    /// Only these hosts or Ansible groups.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) limit: Vec<String>,
    /// Only rows whose column has one of these comma-separated values, or with `!=` none of them. If repeated, all must hold.
    #[arg(long = "where", value_name = "COLUMN=VALUE")]
    pub(crate) conditions: Vec<String>,
    /// Ask no questions about the file, even on a terminal.
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) writing: WriteOptions,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hactl node set db-1 domains.rack=r2 labels.old-\n  hactl node set db-1 bmc.user=ha bmc.password=-\n  hactl node set db-1 fencing.2.address=10.0.9.12 --dry-run"
)]
pub(crate) struct NodeSet {
    /// Node name.
    pub(crate) name: String,
    /// KEY=VALUE sets a key of the node's document, KEY- removes it. For a secret write KEY=-: it is prompted for, or
    /// read from a line of standard input. Lists count from 1; `bmc` is the node's first BMC.
    #[arg(required = true, value_name = "KEY=VALUE")]
    pub(crate) changes: Vec<String>,
    #[command(flatten)]
    pub(crate) writing: WriteOptions,
}
