//! Units and paths that `[hold]` is to allow, and the command that does so.

use super::HoldConfig;
use vocabulary::{MountPath, UnitName};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    pub units: Vec<UnitName>,
    pub paths: Vec<MountPath>,
}

impl Allowance {
    pub fn is_empty(&self) -> bool {
        self.units.is_empty() && self.paths.is_empty()
    }

    /// Those of the units and paths that `present` does not allow, each once.
    pub(crate) fn missing_from(&self, present: &HoldConfig) -> Allowance {
        let mut missing = Allowance::default();
        for unit in &self.units {
            if !present.units.contains(unit) && !missing.units.contains(unit) {
                missing.units.push(unit.clone());
            }
        }
        for path in &self.paths {
            if !present.allows_path(path) && !missing.paths.contains(path) {
                missing.paths.push(path.clone());
            }
        }
        missing
    }

    /// The units and paths, for a message.
    pub(crate) fn names(&self) -> String {
        let units = self.units.iter().map(UnitName::as_str);
        Vec::from_iter(units.chain(self.paths.iter().map(MountPath::as_str))).join(", ")
    }

    /// The command that allows these, to be pasted into a shell.
    pub(crate) fn command(&self) -> String {
        let units = self.units.iter().map(|unit| match unit.as_str().contains('\\') {
            true => format!(" --unit '{unit}'"),
            false => format!(" --unit {unit}"),
        });
        let paths = self.paths.iter().map(|path| format!(" --path {path}"));
        format!("ha-agent allow{}", String::from_iter(units.chain(paths)))
    }
}
