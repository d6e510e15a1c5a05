//! `ha-agent hold`: runs the instances that the leader assigns to this node, and no others.
//!
//! This process, the holder, connects and mounts the volumes, adds the addresses and starts the units, and undoes these steps in reverse. It
//! never formats, and starts and mounts only what `[hold]` allows. It may be killed at any moment: the services keep running, and the next
//! holder process adopts them.
//!
//! It asks all members for its order, by TCP at their heartbeat addresses. Without a leader it keeps and repairs what it has, and takes
//! nothing new. After a reboot it has nothing. `cargo test -p ha-agent real::hold` runs it under systemd in namespaces, as root.

mod actions;
mod admission;
pub mod check;
mod client;
mod context;
mod exchange;
mod inspector;
pub mod network;
pub mod probes;
mod reconciler;
mod run_dir;
mod settings;
mod spare;
pub mod storage;
pub mod system;
mod task;

pub use client::fence_peer::fence_peer;
pub use reconciler::forget::{ForgetError, forget};
pub use reconciler::shutdown::await_move;

use crate::config::{Config, HoldConfig};
use crate::node::clock::now;
use reconciler::HoldReconciler;
use run_dir::RunDir;
use std::convert::Infallible;
use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;
use vocabulary::UnitName;

/// Runs until the process is ended.
///
/// # Errors
/// The holder process cannot start.
pub fn run(file: &Path, config: Config) -> Result<Infallible, String> {
    // Abort on any panic: a dead thread would leave the holder reporting a stale status.
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report_panic(panic);
        std::process::abort();
    }));
    let config = wait_for_section(file, config)?;
    let run_dir = RunDir::lock(config.hold.clone().unwrap_or_default().run_dir())?;
    log_line(format_args!("node {} {}: asking the members what to hold", config.node, config.boot));
    HoldReconciler::new(file.to_owned(), config, run_dir)?.run()
}

/// Waits until the configuration has `[hold]`, without which the members do not know that this node can run instances. Returns at once if a
/// record remains from before the section was removed, so that the node can give up its instances.
fn wait_for_section(file: &Path, config: Config) -> Result<Config, String> {
    let default = HoldConfig::default();
    if config.hold.is_some() || run_dir::has_record(default.run_dir()) {
        return Ok(config);
    }
    if system::unit_files::has_guards()? {
        let run_dir = RunDir::lock(default.run_dir())?;
        system::unit_files::set_runtime(run_dir.path(), &system::unit_files::Files::new(), &[])?;
        system::unit_files::set_guards(run_dir.path(), &[])?;
    }
    log_line(format_args!(
        "{} has no section [hold]; waiting for one, as `ha-agent allow` adds it",
        file.display()
    ));
    let mut last_error = String::new();
    loop {
        std::thread::sleep(Duration::from_millis(holder::TICK.0));
        match Config::read(file).map_err(|error| vocabulary::causes(&error)) {
            Ok(config) if config.hold.is_some() => return Ok(config),
            Err(error) if error != last_error => {
                log_line(format_args!("{error}"));
                last_error = error;
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// What `ha-agent check` prints about `[hold]`.
///
/// # Errors
/// An allowed unit or path cannot be used.
pub fn check_config(allowed: &HoldConfig) -> Result<String, String> {
    let list = |names: Vec<&str>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let names = Vec::from_iter(allowed.units.iter().map(UnitName::as_str));
    let paths = list(allowed.paths.iter().map(|it| it.as_str()).collect());
    let mut text = format!("[hold] allows units: {}; paths: {paths}\n", list(names));
    let options = Vec::from_iter(allowed.mount_options.iter().map(|it| it.as_str()));
    let servers = Vec::from_iter(allowed.check_servers.iter().flatten().map(|it| it.as_str()));
    for (what, listed) in [("mount options", options), ("checks of", servers)] {
        if !listed.is_empty() {
            text.push_str(&format!("[hold] also allows {what} {}\n", listed.join(", ")));
        }
    }

    let (restrictions, not_loaded) = check_units(&allowed.units)
        .unwrap_or_else(|error| (vec![format!("warning: the units are not checked: {error}")], vec![]));
    text.extend(restrictions.iter().map(|it| format!("{it}\n")));
    text.extend(
        allowed.paths.iter().filter_map(system::mounts::mounted_at_boot).map(|it| format!("warning: {it}\n")),
    );
    let symlinks = allowed.paths.iter().filter_map(admission::symlink_on_the_way);
    match Vec::from_iter(not_loaded.into_iter().chain(symlinks)).as_slice() {
        [] => Ok(text),
        errors => Err(format!("[hold]: {}", errors.join(". "))),
    }
}

/// Returns the restrictions on the use of these units, and why some cannot be loaded.
fn check_units(units: &[UnitName]) -> Result<(Vec<String>, Vec<String>), String> {
    let (mut restrictions, mut not_loaded) = (vec![], vec![]);
    for name in units {
        let group = system::systemd::group(name)?;
        match admission::not_loaded(name.as_str(), &group.unit) {
            Some(reason) => not_loaded.push(reason),
            None => restrictions.extend(admission::restriction(name, &group)?),
        }
    }
    Ok((restrictions, not_loaded))
}

/// Exits the process if no thread can be started; systemd restarts it.
fn spawn(name: &str, work: impl FnOnce() + Send + 'static) {
    if let Err(error) = std::thread::Builder::new().name(name.to_owned()).spawn(work) {
        log_line(format_args!(
            "cannot start a thread: {error}; check the system's memory and its limit on tasks"
        ));
        std::process::exit(1);
    }
}

/// Writes a line to the journal. Errors are ignored, so that logging cannot affect the service.
fn log_line(line: fmt::Arguments<'_>) {
    io::stderr().write_all(format!("ha-agent: {line}\n").as_bytes()).ok();
}
