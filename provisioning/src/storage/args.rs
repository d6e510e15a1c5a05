//! The arguments and help text of `ha-storage`.

use clap::{Parser, Subcommand};
use std::path::PathBuf;

/// Exports each tgt volume on this host to one initiator at a time, under the cluster's control.
#[derive(Parser)]
#[command(
    name = "ha-storage",
    version,
    after_help = "Example of /etc/ha-storage.toml:\n
  listen = \"10.78.0.1:7400\"
  certificate = \"/etc/ha-storage/cert.pem\"
  key = \"/etc/ha-storage/key.pem\"
  token_file = \"/etc/ha-storage/token\"
  state = \"/var/lib/ha-storage\"
  # snapshot_program = \"/usr/local/sbin/ha-snapshot\"

  [[volume]]
  name = \"web-root\"
  target = \"iqn.2026-01.org.example:web-root\"
  backing = \"/dev/vg0/web-root\"

  [[initiator]]
  name = \"iqn.2026-01.org.example:n1\"
  chap_user = \"n1\"
  chap_secret_file = \"/etc/ha-storage/chap-n1\"

  ha-storage check && ha-storage          see docs/devices/iscsi.md"
)]
pub struct Cli {
    /// The configuration file.
    #[arg(long, default_value = "/etc/ha-storage.toml", global = true)]
    pub config: PathBuf,
    #[command(subcommand)]
    pub verb: Option<StorageVerb>,
}

#[derive(Subcommand)]
pub enum StorageVerb {
    /// Check the configuration, tgtd and snapshot_program without changing anything.
    Check,
}
