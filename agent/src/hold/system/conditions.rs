//! Finds the files that a unit's `Assert…=` and `Condition…=` lines require (systemd.unit(5)). For example, Debian's `postgresql@.service`
//! requires its configuration file that way, but loads even if the file is missing.
//!
//! A missing file keeps a spare from being used, so a condition is reported only if it is certainly false.

use super::systemd::Condition;
use std::path::Path;

const NEED_A_FILE: [&str; 5] =
    ["PathExists", "PathIsDirectory", "DirectoryNotEmpty", "FileNotEmpty", "FileIsExecutable"];

/// Returns the missing files. Paths in `/run` or below `mounts` are ignored, because they appear at start.
pub(crate) fn missing_files<'a>(conditions: &'a [Condition], mounts: &[&Path]) -> Vec<&'a Path> {
    let comes_later = |path: &Path| {
        let is_dangling = |part: &Path| part.is_symlink() && !part.exists();
        path.starts_with("/run")
            || mounts.iter().any(|it| path.starts_with(it))
            || path.ancestors().any(is_dangling)
    };
    let demanded = conditions.iter().filter_map(|(key, is_alternative, is_negated, value, _)| {
        let needs_a_file = NEED_A_FILE.iter().any(|kind| key.ends_with(kind));
        (needs_a_file && !is_alternative && !is_negated).then_some(Path::new(value))
    });
    demanded.filter(|path| !comes_later(path) && !path.exists()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_certainly_demand_a_file_count() {
        let line = |key: &str, is_alternative, is_negated, name: &str| {
            (key.to_owned(), is_alternative, is_negated, format!("/no/such/{name}"), 0)
        };
        let lines = [
            line("AssertPathExists", false, false, "a"),
            line("ConditionPathExists", true, false, "b"),
            line("ConditionPathExists", false, true, "c"),
            line("ConditionHost", false, false, "d"),
        ];
        assert_eq!(missing_files(&lines, &[]), [Path::new("/no/such/a")]);
    }

    #[test]
    fn a_file_on_a_volume_is_not_missing() {
        let folder = tempfile::tempdir().unwrap();
        let [absent, mount, link] = ["absent", "mount", "link"].map(|name| folder.path().join(name));
        std::os::unix::fs::symlink(&mount, &link).unwrap();
        let line = |path: &Path| ("AssertPathExists".to_owned(), false, false, path.display().to_string(), 0);
        let lines = [folder.path(), &absent, &mount.join("a"), &link.join("a")].map(line);
        assert_eq!(missing_files(&lines, &[&mount]), [absent]);
    }
}
