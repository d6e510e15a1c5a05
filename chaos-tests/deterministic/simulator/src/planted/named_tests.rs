//! Runs the tests that a planted bug names, in the copy.
//!
//! Why it exists: the simulator and the operator have no systemd, no storage sessions and no DRBD, and no BMC of their shared nodes lies.
//! What it never does: count a failure that is not the named test's own, such as a machine that does not boot.

use super::{Bug, BugFinding, CRASH, Detector, PlantError, SWITCH, doing, read};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Boots a machine with real storage, and runs tests of the agent in it.
const VOLUMES_RIG: &str = "chaos-tests/system/volumes/run";
/// How a run ends in which the test was skipped, or does not exist.
const NOT_RUN: &str = "not run";

/// The integration tests of a package.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TestProgram {
    Policies,
    Agent,
}

impl TestProgram {
    const ALL: [TestProgram; 2] = [TestProgram::Policies, TestProgram::Agent];

    pub(super) fn name(self) -> &'static str {
        match self {
            TestProgram::Policies => "policies-tests",
            TestProgram::Agent => "agent-tests",
        }
    }

    fn manifest(self) -> &'static str {
        match self {
            TestProgram::Policies => "policies/Cargo.toml",
            TestProgram::Agent => "agent/Cargo.toml",
        }
    }
}

/// The copy's manifests, which give each test program a name of its own. In the product all are called `all`, and to select one by its
/// package would change the features of the dependencies, and build them again.
pub(super) fn manifests(workspace: &Path) -> Result<Vec<(String, String)>, PlantError> {
    let with_name = |tests: TestProgram| {
        let (text, name) = (read(&workspace.join(tests.manifest()))?, tests.name());
        let text = format!("{text}\n[[test]]\nname = \"{name}\"\npath = \"tests/all/main.rs\"\n");
        Ok((tests.manifest().to_owned(), text))
    };
    TestProgram::ALL.into_iter().map(with_name).collect()
}

/// What we need of cargo's message about a program.
#[derive(Deserialize)]
struct Artifact {
    target: Target,
    executable: PathBuf,
}

#[derive(Deserialize)]
struct Target {
    name: String,
}

/// Links the test programs in cargo's `messages` into `folder`, as cargo does for other programs.
pub(super) fn link(messages: &[u8], folder: &Path) -> Result<(), PlantError> {
    let messages = String::from_utf8_lossy(messages);
    let artifacts = messages.lines().filter_map(|line| serde_json::from_str::<Artifact>(line).ok());
    let is_test = |it: &Artifact| TestProgram::ALL.iter().any(|tests| tests.name() == it.target.name);

    for Artifact { target, executable } in artifacts.filter(is_test) {
        let link = folder.join(target.name);
        let linking = || doing(format!("link {}", link.display()));
        if link.is_symlink() {
            std::fs::remove_file(&link).map_err(linking())?;
        }
        std::os::unix::fs::symlink(executable, &link).map_err(linking())?;
    }
    Ok(())
}

/// The first of the bug's tests that does not pass. `switched_on`: the bug's name, or nothing.
pub(super) fn run(program: &Path, bug: &Bug, switched_on: &str, seed: u64) -> Option<BugFinding> {
    bug.finds.iter().find_map(|test| {
        let mut command;
        if matches!(bug.mode, Detector::Volumes) {
            command = Command::new(crate::workspace().join(VOLUMES_RIG));
            command.arg(program);
        } else {
            command = Command::new(program);
            command.arg("--nocapture");
        }
        command.args([test, "--exact"]).env(SWITCH, switched_on);

        let what = match command.output() {
            Ok(output) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
            Err(error) => error.to_string(),
        };
        Some(BugFinding { seed, checker: failure(test, &what)?.to_owned(), what })
    })
}

/// How the run of one test has failed, by what it has printed.
fn failure<'a>(test: &'a str, output: &str) -> Option<&'a str> {
    if output.contains("SKIPPED") || output.contains("test result: ok. 0 passed") {
        Some(NOT_RUN)
    } else if output.contains("test result: ok. 1 passed") {
        None
    } else if output.contains("test result: FAILED. 0 passed; 1 failed") {
        Some(test)
    } else {
        Some(CRASH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_that_has_run_and_failed_finds_a_bug() {
        for (output, expected) in [
            ("test result: FAILED. 0 passed; 1 failed; 0 ignored", Some("it")),
            ("test result: ok. 1 passed; 0 failed; 0 ignored", None),
            ("SKIPPED: it needs root\ntest result: ok. 1 passed; 0 failed", Some(NOT_RUN)),
            ("test result: ok. 0 passed; 0 failed; 0 ignored", Some(NOT_RUN)),
            ("Kernel panic", Some(CRASH)),
        ] {
            assert_eq!(failure("it", output), expected, "{output}");
        }
    }
}
