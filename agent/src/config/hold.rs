//! The section `[hold]`: what the cluster may start and mount on this node.
//!
//! Without these limits, an operator of the cluster would be root on every node.

use serde::Deserialize;
use std::fmt;
use std::path::{Path, PathBuf};
use vocabulary::{MountPath, UnitName};

const RUN_DIR: &str = "/run/ha";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HoldConfig {
    pub units: Vec<UnitName>,
    /// Volumes may be mounted at or below these paths.
    pub paths: Vec<MountPath>,
    run_dir: Option<MountPath>,
}

impl HoldConfig {
    /// The directory for the holder's state, which a reboot must erase.
    pub fn run_dir(&self) -> &Path {
        Path::new(self.run_dir.as_ref().map_or(RUN_DIR, MountPath::as_str))
    }

    pub fn epoch_file(&self) -> PathBuf {
        self.run_dir().join("epoch")
    }

    pub fn allows_path(&self, path: &MountPath) -> bool {
        self.paths.iter().any(|allowed| path.is_within(allowed))
    }

    pub fn allows_nothing(&self) -> bool {
        self.units.is_empty() && self.paths.is_empty()
    }

    /// The section as `ha-agent join` writes it.
    pub fn to_toml(&self) -> String {
        format!("[hold]\n{}\n{}\n", toml_list("units", &self.units), toml_list("paths", &self.paths))
    }
}

/// The line `key = [...]`.
pub(crate) fn toml_list(key: &str, items: impl IntoIterator<Item: fmt::Display>) -> String {
    format!("{key} = {}", toml::Value::from(Vec::from_iter(items.into_iter().map(|it| it.to_string()))))
}
