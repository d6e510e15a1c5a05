//! Tests that need more than this package: programs of other packages, ipmitool, ipmi_sim, machines in QEMU, a network of their own.
//!
//! What it never does: build a program. Cargo builds those of every package whose tests it runs; of others, whoever runs them does.

mod agent;
mod bmc;
mod demo;
mod hot_spare;
mod ipmi_sim;
mod join;
mod live {
    mod ceph;
}
mod member;
mod orders;
mod rack;
mod readiness;

use crate::rack::rack_binary;
use ::demo::rack::Binaries;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a program; what it said.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("run {command:?}: {error}"))?;
    let said = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    match output.status.success() {
        true => Ok(said.concat()),
        false => Err(format!("{command:?} failed ({}):\n{}", output.status, said.concat())),
    }
}

/// A program of another package, where cargo puts all of them.
fn program(name: &str) -> PathBuf {
    let program = rack_binary().with_file_name(name);
    if let Some(why) = outdated(&program) {
        let profile = match program.parent().and_then(Path::file_name) {
            Some(folder) if folder != "debug" => format!(" --profile {}", folder.display()),
            _ => String::new(),
        };
        panic!("{why}; build it: cargo build --bins --features simulator/sim{profile}");
    }
    program
}

fn with_agent() -> Binaries {
    Binaries { rack: rack_binary().to_owned(), agent: Some(program("ha-agent")) }
}

/// Why a program is not what the sources say now. Beside it cargo lists the files that it was built from.
fn outdated(program: &Path) -> Option<String> {
    let changed = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let Some(built) = changed(program) else { return Some(format!("there is no {}", program.display())) };
    let Ok(list) = fs::read_to_string(program.with_extension("d")) else {
        return Some(format!("nothing says what {} was built from", program.display()));
    };
    // `PROGRAM: SOURCE SOURCE ...`, with a backslash before a blank that is part of a name.
    let list = list.replace("\\ ", "\0");
    let mut sources = list.split_whitespace().skip(1).map(|source| PathBuf::from(source.replace('\0', " ")));
    let newer = sources.find(|source| changed(source).is_none_or(|changed| changed > built))?;
    Some(format!("{} is older than {}", program.display(), newer.display()))
}

#[test]
fn a_program_that_is_missing_or_older_than_a_source_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let [program, source] = ["ha-test", "a source.rs"].map(|name| dir.path().join(name));
    let why = || outdated(&program).unwrap_or_default();
    assert!(why().starts_with("there is no "), "{}", why());
    fs::write(&source, "").unwrap();
    fs::write(&program, "").unwrap();
    assert!(why().starts_with("nothing says what "), "{}", why());
    let escaped = source.to_str().unwrap().replace(' ', "\\ ");
    fs::write(dir.path().join("ha-test.d"), format!("{}: {escaped}\n", program.display())).unwrap();
    let built = fs::metadata(&program).unwrap().modified().unwrap();
    let change = |at| fs::File::options().write(true).open(&source).unwrap().set_modified(at).unwrap();
    change(built);
    assert_eq!(outdated(&program), None);
    change(built + std::time::Duration::from_secs(1));
    assert!(why().ends_with("a source.rs"), "{}", why());
    fs::remove_file(&source).unwrap();
    assert!(why().ends_with("a source.rs"), "a source that is gone has changed: {}", why());
}
