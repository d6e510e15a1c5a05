//! Asks dpkg or rpm about installed packages. The answers are kept until its database changes.

use crate::node::program::{self, LOCAL_MAX};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

/// The files that change with each installation, and whose they are.
const DATABASES: [(&str, Manager); 4] = [
    ("/var/lib/dpkg/status", Manager::Dpkg),
    ("/var/lib/rpm/rpmdb.sqlite", Manager::Rpm),
    ("/var/lib/rpm/Packages.db", Manager::Rpm),
    ("/var/lib/rpm/Packages", Manager::Rpm),
];
/// The exit code of both programs if they know no such file or package.
const NOT_FOUND: i32 = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Manager {
    Dpkg,
    Rpm,
}

/// On a node that has neither, no file belongs to a package.
#[derive(Default)]
pub(super) struct Packages {
    database: Option<(Manager, SystemTime)>,
    /// By the program's arguments.
    answers: BTreeMap<Vec<String>, String>,
}

impl Packages {
    pub(super) fn forget_if_changed(&mut self) {
        let modified_at =
            |file: &str| Path::new(file).metadata().ok().filter(|it| it.len() > 0)?.modified().ok();
        let database = DATABASES.iter().find_map(|(file, manager)| Some((*manager, modified_at(file)?)));

        if database != self.database {
            *self = Packages { database, answers: BTreeMap::new() };
        }
    }

    /// The packages that have installed any of these files.
    pub(super) fn owners(&mut self, files: &[String]) -> Result<Vec<String>, String> {
        if files.is_empty() {
            return Ok(vec![]);
        }

        let files = Vec::from_iter(files.iter().flat_map(|it| spellings(it)));
        let answer =
            self.ask([&["--search"], &["--query", "--queryformat", "%{NAME}: \n", "--file"]], &files)?;
        Ok(parse_owners(&answer))
    }

    /// The package's files and folders, and the name of the source that it was built from.
    pub(super) fn contents(&mut self, package: &str) -> Result<(Vec<String>, String), String> {
        let package = [package.to_owned()];
        let paths = self.ask([&["--listfiles"], &["--query", "--list"]], &package)?;
        let source = self.ask(
            [&["--show", "--showformat=${source:Package}\n"], &["--query", "--queryformat", "%{NAME}\n"]],
            &package,
        )?;

        let paths = paths.lines().filter(|it| it.starts_with('/')).map(str::to_owned).collect();
        Ok((paths, source.lines().next().unwrap_or_default().to_owned()))
    }

    /// `None` if it is not installed.
    pub(super) fn version(&mut self, package: &str) -> Result<Option<String>, String> {
        let of_dpkg = ["--show", "--showformat=${db:Status-Status} ${Version}\n"];
        let of_rpm = ["--query", "--queryformat", "installed %{EVR}\n"];

        let answer = self.ask([&of_dpkg, &of_rpm], &[package.to_owned()])?;
        Ok(answer.lines().find_map(|it| it.strip_prefix("installed ")).map(str::to_owned))
    }

    fn ask(&mut self, [of_dpkg, of_rpm]: [&[&str]; 2], operands: &[String]) -> Result<String, String> {
        let (program, options) = match self.database {
            Some((Manager::Dpkg, _)) => ("dpkg-query", of_dpkg),
            Some((Manager::Rpm, _)) => ("rpm", of_rpm),
            None => return Ok(String::new()),
        };
        let options = options.iter().chain(&["--"]).map(ToString::to_string);
        let arguments = Vec::from_iter(options.chain(operands.iter().cloned()));
        if let Some(answer) = self.answers.get(&arguments) {
            return Ok(answer.clone());
        }

        // rpm exits with the number of files that it does not know.
        let output = program::output(program, &arguments, LOCAL_MAX)?;
        let has_answered = output.code().is_some_and(|it| it <= NOT_FOUND || program == "rpm");
        let answer = if has_answered { output.stdout } else { return Err(output.error_message()) };

        self.answers.insert(arguments, answer.clone());
        Ok(answer)
    }
}

/// A package may list a file under `/lib` that systemd finds under `/usr/lib`, and the reverse.
fn spellings(file: &str) -> [String; 2] {
    let short = file.strip_prefix("/usr").unwrap_or(file);
    [short.to_owned(), format!("/usr{short}")]
}

/// The lines are like `libc6:amd64, libc6:i386: /path`. Others tell of a diversion, or of a file that no package has.
fn parse_owners(answer: &str) -> Vec<String> {
    let names = answer.lines().filter_map(|it| Some(it.split_once(": ")?.0)).flat_map(|it| it.split(", "));
    let names = names.filter_map(|it| it.split(':').next());
    names.filter(|it| is_package_name(it)).map(str::to_owned).collect()
}

/// It is then neither an option nor a pattern.
pub(super) fn is_package_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "+-._".contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn owners_are_read_from_both_programs() {
        let of_dpkg = "diversion by dash from: /bin/sh\ndash: /bin/sh\nlibc6:amd64, libc6:i386: /lib/x\n";
        assert_eq!(parse_owners(of_dpkg), ["dash", "libc6", "libc6"]);
        assert_eq!(parse_owners("postfix: \nfile /opt/x is not owned by any package\n"), ["postfix"]);
    }

    proptest! {
        #[test]
        fn no_answer_gives_an_option_or_a_pattern_as_an_owner(answer in "(dash|-|\\*|:|: |, |\n|.){0,30}") {
            for owner in parse_owners(&answer) {
                prop_assert!(!owner.is_empty() && !owner.starts_with('-') && !owner.contains(['*', '?', '[']));
            }
        }
    }
}
