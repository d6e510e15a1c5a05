//! Enables and disables the disk guard on a running system, and handles a boot without the guard.

pub(crate) mod discovery;
pub(crate) mod hooks;

use super::client::LeaderClient;
use super::device::layout::{DATA, Disk, Layout, METADATA, SECTOR, label};
use super::device::local::LocalHalf;
use super::rules::{DiskContent, DiskLabel};
use super::run;
use super::start::{PID_FILE, PROGRAMS, program};
use crate::config::disk;
use crate::disk::device::local::{read_setup, write_setup};
use crate::node::file::entries;
use discovery::{DiskSelection, SystemInspector};
use hooks::{InitrdGenerator, UNIT};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use vocabulary::{Bytes, CopyStage, DiskReport, DiskResponse, Mirror, NodeId};

fn refusal(reason: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("cannot protect this system: {reason}. Nothing was changed"))
}

/// Installs the hooks and labels the system's disk. Repeat it after a change of the configuration.
///
/// # Errors
/// This system cannot be protected; the error gives the reason.
pub fn enable(file: &Path, is_dry_run: bool, out: &mut impl Write) -> io::Result<()> {
    let (config, disk_config) = disk::read(file)?;
    let config_text = disk::self_contained(file)?;
    let generator = InitrdGenerator::find().map_err(refusal)?;
    // The udev rules of dmsetup give the mirror's partitions their names.
    if let Some(missing) = PROGRAMS.into_iter().chain(["dmsetup"]).find(|name| program(name).is_none()) {
        return Err(refusal(format!("{missing} is missing; install dmsetup, open-iscsi and util-linux")));
    }
    let (agent, file) = (plain(std::env::current_exe()?)?, plain(file.canonicalize()?)?);
    let system =
        SystemInspector { root: Path::new("/"), run: &run_program, is_guarded: fs::exists(PID_FILE)? };
    let DiskSelection { disks, mut warnings } = system.select_disks(&disk_config).map_err(refusal)?;
    match system.check_network(&config.boot_services) {
        // An image is built on another machine than it will run on.
        Err(reason) if disks.first().is_some_and(Disk::is_loop) => warnings.push(reason),
        checked => checked.map_err(refusal)?,
    }
    if generator.leaves_out_crypttab {
        system.check_root_needs_no_key_file().map_err(refusal)?;
    }
    let files = generator.files(&agent, &file).map_err(refusal)?;
    let is_new = disks.first().map(Disk::label).transpose()?.is_some_and(|label| label.is_none());
    let system_disk = disks.first().cloned().or_else(guarded_disk);
    let spare =
        system_disk.as_ref().map(former_spare).transpose()?.flatten().filter(|node| *node != config.node);
    warnings.extend(spare.iter().map(|node| {
        format!(
            "{file} names {}, but this is {node}, which keeps the settings that it had as a spare; to change them, \
             put its name, key and initiator into that file",
            config.node
        )
    }));
    if let Some(disk) = disks.first().filter(|_| is_new)
        && !label::is_zero(&disk.node(), METADATA..DATA)?
    {
        let (disk, last) = (disk.node(), DATA - 1);
        return Err(refusal(format!(
            "sectors {METADATA} to {last} of {} are in use, perhaps by the boot loader",
            disk.display()
        )));
    }
    for disk in &disks {
        writeln!(out, "To be mirrored: {} ({})", disk.node().display(), Bytes(disk.sectors()? * SECTOR))?;
    }
    warnings.iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))?;
    if is_dry_run {
        files.iter().try_for_each(|(path, _)| writeln!(out, "Would write {}", path.display()))?;
        return writeln!(
            out,
            "Would enable {UNIT}, and run {}. Nothing was changed.",
            generator.command.join(" ")
        );
    }
    if let [system, further @ ..] = disks.as_slice() {
        if is_new {
            system.set_label(&DiskLabel {
                node: config.node,
                placed: None,
                content: DiskContent::Own,
                is_detached: true,
            })?;
        }
        record(system, further)?;
    }
    if let Some(disk) = system_disk.filter(|_| spare.is_none()) {
        replace_spare_config(&disk, &config_text)?;
    }
    files.iter().try_for_each(|(path, content)| hooks::install(path, content))?;
    run(Command::new("systemctl").args(["enable", UNIT]))?;
    generator.regenerate(out)?;
    writeln!(
        out,
        "Restart this server, in maintenance. From then on it starts only when the members allow it."
    )
}

/// True if this system is meant to start with its guard.
pub fn is_enabled() -> bool {
    hooks::are_installed("/")
}

/// This node's name, if it took the system over from another node.
fn former_spare(system: &Disk) -> io::Result<Option<NodeId>> {
    let has_identity = read_setup(system)?.is_some_and(|setup| setup.identity.is_some());
    Ok(system.label()?.filter(|_| has_identity).map(|label| label.node))
}

/// The system disk below a running mirror.
fn guarded_disk() -> Option<Disk> {
    Disk::labelled().map(|(disk, _)| disk).find(|disk| !entries(disk.0.join("holders")).is_empty())
}

/// On a former spare, replaces the configuration that came from the standby image with `config`.
fn replace_spare_config(system: &Disk, config: &str) -> io::Result<()> {
    let Some(mut setup) = read_setup(system)? else { return Ok(()) };
    let Some(identity) = &mut setup.identity else { return Ok(()) };
    identity.set_config(config);
    write_setup(system, &setup)
}

/// Records the disk layout. A former spare's physical disks may be larger than the system sees them, so it keeps its layout unless a disk is
/// added or removed.
fn record(system: &Disk, further: &[Disk]) -> io::Result<()> {
    let setup = read_setup(system)?;
    if setup.as_ref().is_some_and(|it| it.identity.is_some() && it.layout.further.len() == further.len()) {
        return Ok(());
    }
    let (identity, foreign) = setup.map_or((None, None), |setup| (setup.identity, setup.foreign));
    let further =
        further.iter().map(|disk| Ok((disk.clone(), disk.sectors()?))).collect::<io::Result<Vec<_>>>()?;
    let layout = Layout::new(system.sectors()?, further.iter().map(|(_, sectors)| *sectors).collect());
    LocalHalf { system: system.clone(), further }.record(&layout, identity, foreign)
}

/// Rejects a path with special characters, because it is embedded in shell scripts and units.
fn plain(path: PathBuf) -> io::Result<String> {
    let is_plain =
        |text: &String| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte));
    let special = refusal(format!("{path:?} has special characters"));
    path.into_os_string().into_string().ok().filter(is_plain).ok_or(special)
}

fn run_program(command: &[&str]) -> Option<Result<String, String>> {
    let [name, arguments @ ..] = command else { return None };
    Some(run(Command::new(program(name)?).args(arguments)).map_err(|error| error.to_string()))
}

/// Removes the hooks. The guard keeps running until the next restart.
///
/// # Errors
/// The RAM disk cannot be regenerated.
pub fn disable(out: &mut impl Write) -> io::Result<()> {
    let generator = InitrdGenerator::find().map_err(io::Error::other)?;
    let files = generator.removable_files().into_iter().map(|(path, _)| path);
    files.filter(|path| path.exists()).try_for_each(fs::remove_file)?;
    generator.regenerate(out)?;
    for (disk, _) in Disk::labelled() {
        if let Some(node) = former_spare(&disk)? {
            writeln!(
                out,
                "warning: this system came from another node; see that the agent's configuration has the name and key of {node}"
            )?;
        }
    }
    writeln!(out, "Unset disks.loss_max in the instance's policy, and restart this server, in maintenance.")
}

/// Invalidates the disk's copy on the volume. A rescue system must call this before it writes to a protected disk.
///
/// # Errors
/// The disk guard is running, or there is no protected disk.
pub fn void_copy(out: &mut impl Write) -> io::Result<()> {
    if fs::exists(PID_FILE)? {
        return Err(io::Error::other(
            "the guard runs and copies every write; this command is for rescue systems",
        ));
    }
    for (disk, DiskLabel { node, content, .. }) in Disk::void_copies()? {
        let result = match content {
            DiskContent::Own | DiskContent::Mirrored => {
                "its mirror copy is made again after the next normal start"
            }
            DiskContent::Filling => "it is incomplete, and will be overwritten from its mirror copy",
        };
        writeln!(out, "{} of {node}: {result}.", disk.node().display())?;
    }
    Ok(())
}

/// After a boot without the disk guard, makes sure that neither the next guard nor the cluster treats the disk's copy as complete.
///
/// # Errors
/// The leader has not yet recorded that the copy is invalid; the systemd service retries.
pub fn unguarded(file: &Path) -> io::Result<()> {
    let Some((disk, label)) = Disk::labelled().next().filter(|_| !Path::new(PID_FILE).exists()) else {
        return Ok(());
    };
    Disk::void_copies()?;
    // On a former spare, use the spare's own configuration: `file` names the node that the system came from.
    let own = read_setup(&disk)?.and_then(|setup| setup.identity).map(|it| it.write_config()).transpose()?;
    let (config, _) = disk::read(own.unwrap_or(file))?;
    let mut leader = LeaderClient::new(config.boot_services, config.node, config.key);
    let mut report = None;
    for _ in 0..2 {
        let orders = match leader.request_orders(report.as_ref())? {
            DiskResponse::Runs(orders) if label.placed == Some((orders.instance.clone(), orders.epoch)) => {
                orders
            }
            DiskResponse::Runs(_) | DiskResponse::Halts(_) | DiskResponse::Offers(_) => return Ok(()),
            DiskResponse::Waits(reason) => return Err(io::Error::other(reason)),
        };
        if report.is_some() && !orders.was_whole && orders.stage == CopyStage::Apart {
            return Ok(());
        }
        let (epoch, version, size) = (orders.epoch, orders.version, Bytes(disk.sectors()? * SECTOR));
        let trouble = Some(
            "the system was started without its guard, so the mirror copy is invalid; restart it".to_owned(),
        );
        report = Some(DiskReport { epoch, version, size, mirror: Mirror::Unguarded, trouble, checks: None });
    }
    Err(io::Error::other("the leader has not yet recorded that the mirror copy is invalid"))
}
