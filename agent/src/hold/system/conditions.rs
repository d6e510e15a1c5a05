//! Finds the files that a unit's `Assert…=` and `Condition…=` lines require (systemd.unit(5)). For example, Debian's `postgresql@.service`
//! requires its configuration file that way, but loads even if the file is missing.
//!
//! A missing file keeps a spare from being used, so a condition is reported only if it is certainly false.

use std::path::{Path, PathBuf};

const NEED_A_FILE: [&str; 5] =
    ["PathExists", "PathIsDirectory", "DirectoryNotEmpty", "FileNotEmpty", "FileIsExecutable"];

/// Returns the missing files, given the text of the unit and its drop-ins. Paths in `/run` or below `mounts` are ignored, because they
/// appear at start.
pub(crate) fn missing_files(unit: &str, text: &str, mounts: &[&Path]) -> Vec<PathBuf> {
    let comes_later = |path: &Path| {
        let is_dangling = |part: &Path| part.is_symlink() && !part.exists();
        path.starts_with("/run")
            || mounts.iter().any(|it| path.starts_with(it))
            || path.ancestors().any(is_dangling)
    };
    demanded(unit, text).into_iter().filter(|path| !comes_later(path) && !path.exists()).collect()
}

fn demanded(unit: &str, text: &str) -> Vec<PathBuf> {
    let mut paths: Vec<(&str, String)> = vec![];
    for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
        let kind = |group| Some((group, key.trim().strip_prefix(group)?));
        match (kind("Assert").or_else(|| kind("Condition")), value.trim()) {
            // An empty value resets its whole group.
            (Some((group, _)), "") => paths.retain(|(other, _)| *other != group),
            // Skip negated conditions and alternatives.
            (Some((group, kind)), value) if NEED_A_FILE.contains(&kind) && value.starts_with('/') => {
                paths.extend(expand(unit, value).map(|path| (group, path)));
            }
            (_, _) => {}
        }
    }
    paths.into_iter().map(|(_, path)| path.into()).collect()
}

/// Expands the instance name specifiers. `None` if the value has any other specifier.
fn expand(unit: &str, value: &str) -> Option<String> {
    let instance =
        unit.split_once('@').and_then(|(_, rest)| rest.rsplit_once('.')).map_or("", |(name, _)| name);
    let unescaped = instance.replace('-', "/").replace("\\x2d", "-");
    let path = value.replace("%i", instance).replace("%I", &unescaped);
    (!path.contains(['%', '\\'])).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_certainly_demand_a_file_count() {
        let text = "ConditionPathExists=/reset\nAssertPathExists=/etc/postgresql/%I/postgresql.conf\nConditionPathExists=\n\
                    ConditionPathExists=!/a\nConditionPathExists=|/b\n#AssertPathExists=/c\nAssertPathExists=/%H\nConditionHost=/d\n";
        assert_eq!(
            demanded("postgresql@15-main.service", text),
            [Path::new("/etc/postgresql/15/main/postgresql.conf")]
        );
    }

    #[test]
    fn a_file_on_a_volume_is_not_missing() {
        let folder = tempfile::tempdir().unwrap();
        let [absent, mount, link] = ["absent", "mount", "link"].map(|name| folder.path().join(name));
        std::os::unix::fs::symlink(&mount, &link).unwrap();
        let line = |path: &Path| format!("AssertPathExists={}\n", path.display());
        let text = [folder.path(), &absent, &mount.join("a"), &link.join("a")].map(line).concat();
        assert_eq!(missing_files("a.service", &text, &[&mount]), [absent]);
    }
}
