//! An instance's changes to the files that its nodes compare (`docs/differences.md`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// Maximum number of paths in each list.
const PATHS_MAX: usize = 16;
/// Longest path, in bytes.
pub const COMPARED_PATH_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComparedPaths {
    /// Further files and folders.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub paths: BTreeSet<String>,
    /// Files and folders that are left out.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub except: BTreeSet<String>,
}

impl ComparedPaths {
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.except.is_empty()
    }

    pub fn check(&self) -> Result<(), String> {
        if self.paths.len() > PATHS_MAX || self.except.len() > PATHS_MAX {
            return Err(format!("a list of `compare` has more than {PATHS_MAX} paths; name their folders"));
        }

        match self.paths.iter().chain(&self.except).find(|it| !is_plain_path(it.trim_end_matches('/'))) {
            Some(path) => Err(format!(
                "`compare` cannot use {path:?}; write the full path of a file or a folder, without `..` or `*`, in at most \
                 {COMPARED_PATH_MAX} bytes"
            )),
            None => Ok(()),
        }
    }

    /// True if `paths` names the path or a folder above it.
    pub fn names(&self, path: &str) -> bool {
        self.paths.iter().any(|it| is_within(path, it))
    }

    /// The longest entry that covers the path decides.
    pub fn leaves_out(&self, path: &str) -> bool {
        let longest = |list: &BTreeSet<String>| {
            list.iter().filter(|it| is_within(path, it)).map(|it| it.trim_end_matches('/').len()).max()
        };
        longest(&self.except).is_some_and(|it| Some(it) >= longest(&self.paths))
    }
}

/// True for an absolute path below the root that names one file in one way.
pub fn is_plain_path(path: &str) -> bool {
    let is_name = |name: &str| !["", ".", ".."].contains(&name);
    let has_plain_names = path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name));

    has_plain_names
        && path.len() <= COMPARED_PATH_MAX
        && !path.contains(|it: char| it.is_control() || it == '*')
}

/// True if `path` is `folder`, or lies below it.
pub fn is_within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(paths: &[&str], except: &[&str]) -> ComparedPaths {
        let set = |list: &[&str]| list.iter().map(ToString::to_string).collect();
        ComparedPaths { paths: set(paths), except: set(except) }
    }

    #[test]
    fn the_longest_entry_decides() {
        let compared = compared(&["/etc/shop"], &["/etc/", "/etc/shop/local"]);

        let paths = ["/etc/nginx", "/etc/shopping", "/etc/shop/a", "/etc/shop/local/a", "/opt/a"];
        assert_eq!(paths.map(|it| compared.leaves_out(it)), [true, true, false, true, false]);
    }

    #[test]
    fn only_full_paths_without_patterns_are_accepted() {
        assert_eq!(compared(&["/etc/shop/", "/opt/my shop"], &["/etc/a.conf"]).check(), Ok(()));
        for wrong in ["", "/", "etc", "/etc/../root", "/etc/*.conf", "/etc//a", "/etc/a\n"] {
            assert!(compared(&[], &[wrong]).check().is_err(), "{wrong:?}");
        }
    }
}
