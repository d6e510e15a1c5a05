//! Parses the agent's command line.

use crate::config::{Allowance, HoldConfig, SYSTEM_FILE};
use crate::join::exchange::Join;
use crate::join::install::Install;
use crate::lease::Choice;
use crate::ocf::{OcfVerb, ResourceName};
use agent_protocol::join::Code;
use std::path::PathBuf;
use std::time::Duration;
use vocabulary::{DownReport, Millis, MountPath, NodeId, UnitName};

pub const HELP: &str = "\
Sends this node's heartbeats to the failover supervisor.

Usage:
  ha-agent join NODE --members IP:PORT,... --code CODE
                                           get a key, write /etc/ha-agent and start the services;
                                           `hactl node add` and `hactl node join-code` print this command
      --allow-unit UNIT                    let the cluster start UNIT here, and nobody else; may be repeated
      --allow-path PATH                    let the cluster mount volumes at or below PATH; may be repeated
      --dir DIR                            write the files to DIR and start nothing
      --uuid UUID|none                     compare this with the BMC's GUID instead of the SMBIOS UUID
      --timeout TIME                       how long to wait for the members (default: 30s)
  ha-agent allow [--config FILE]           add to [hold] on a node that has joined; the holder applies it within seconds
      --unit UNIT                          as --allow-unit; may be repeated
      --path PATH                          as --allow-path; may be repeated
  ha-agent run --config FILE               send heartbeats; on SIGTERM or SIGINT report a shutdown and exit,
                                           on SIGHUP exit without reporting one
  ha-agent hold --config FILE              mount the volumes, add the addresses and start the units of this node's instances;
                                           needs root and [hold] in FILE; exiting leaves the services running
  ha-agent forget [--config FILE]          leave the service of a deleted instance running, for another cluster manager;
                                           stop the holder before you delete the instance (docs/from-pacemaker.md)
  ha-agent watchdog enable                 arm this machine's watchdog, so that it can be the node's last fencing level
      --device PATH                        which one (default: the first hardware watchdog)
      --timeout TIME                       its timeout (default: 5s)
      --softdog                            use the kernel's software watchdog, which does not reset a frozen kernel
  ha-agent watchdog disable                disarm it, once the leader has suspended the node's lease
  ha-agent spare --config FILE             run as a hot spare: wait for an instance, then boot its kernel with kexec;
                                           needs boot_services in FILE
  ha-agent gasp --panic --config FILE      report a kernel panic (for a crash kernel's hook)
  ha-agent gasp --shutdown --config FILE   report that the system is shutting down
  ha-agent check --config FILE             check the configuration, its watchdog devices and [hold], send nothing
  ha-agent disk enable [--config FILE]     mirror the local disks onto a volume from the next restart on; needs [disk] in FILE
  ha-agent disk enable --dry-run           say what that would do, or why it cannot
  ha-agent disk disable                    stop that at the next restart
  ha-agent disk void-copy                  in a rescue system: have the mirror copy made again, because the disk is about to be changed
  ha-agent drbd fence-peer [--config FILE] DRBD's handler: ask the leader whether this node may write without its peer
  ha-agent ocf check NAME                  check /etc/ha-agent/ocf/NAME.toml and its OCF agent for ha-ocf@NAME.service, start nothing
  ha-agent inventory                       print this node's hardware as a [node.capabilities] table
  ha-agent --help | --version
";

#[derive(Debug, PartialEq, Eq)]
pub enum Invocation {
    Help,
    Version,
    Join(Box<Install>),
    Allow(Allowance, PathBuf),
    Run(PathBuf),
    Hold(PathBuf),
    /// For the holder's udev rule. Succeeds if the holder has connected the device.
    HasConnected(PathBuf),
    /// For the unit by which the holder delays a shutdown. Names the holder's `run_dir`.
    AwaitMove(PathBuf),
    /// For the package's upgrade. Succeeds if the agents would start with this configuration.
    ReadConfig(PathBuf),
    Forget(PathBuf),
    Spare(PathBuf),
    ReportDown(DownReport, PathBuf),
    Check(PathBuf),
    Inventory,
    Disk(DiskVerb, PathBuf),
    FencePeer(PathBuf),
    Ocf(OcfVerb, ResourceName),
    Watchdog(WatchdogVerb, PathBuf),
}

#[derive(Debug, PartialEq, Eq)]
pub enum WatchdogVerb {
    Enable(Choice),
    Disable,
    /// For `ha-agent-watchdog.service`.
    Run,
}

/// The `disk` subcommands. `Enable`, `Disable` and `VoidCopy` are for operators; the others are run by the hooks and the unit that `Enable`
/// installs.
#[derive(Debug, PartialEq, Eq)]
pub enum DiskVerb {
    Enable {
        is_dry_run: bool,
    },
    Disable,
    VoidCopy,
    /// Print the configuration for the RAM disk.
    Config,
    /// On a former spare, print `spare` and the kernel's network arguments.
    Identify,
    Start,
    Guard,
    Unguarded,
}

impl Invocation {
    /// # Errors
    /// A message for the user that says what is wrong with the arguments.
    pub fn parse(arguments: &[String]) -> Result<Invocation, String> {
        match arguments {
            [verb, device] if verb == "has-connected" => return Ok(Invocation::HasConnected(device.into())),
            [verb, run_dir] if verb == "await-move" => return Ok(Invocation::AwaitMove(run_dir.into())),
            [verb, file] if verb == "read-config" => return Ok(Invocation::ReadConfig(file.into())),
            _ => {}
        }

        let (mut verb, mut file, mut down_report) = (None, None, None);
        let mut rest = arguments.iter().map(String::as_str);
        while let Some(argument) = rest.next() {
            match argument {
                "--help" | "-h" | "help" => return Ok(Invocation::Help),
                "--version" | "-V" => return Ok(Invocation::Version),
                "join" if verb.is_none() && file.is_none() && down_report.is_none() => return join(rest),
                "allow" if verb.is_none() && down_report.is_none() => return allow(rest, file),
                "disk" if verb.is_none() && file.is_none() && down_report.is_none() => {
                    return disk(&Vec::from_iter(rest));
                }
                "drbd" if verb.is_none() && file.is_none() && down_report.is_none() => {
                    return drbd(&Vec::from_iter(rest));
                }
                "ocf" if verb.is_none() && file.is_none() && down_report.is_none() => {
                    return ocf(&Vec::from_iter(rest));
                }
                "watchdog" if verb.is_none() && down_report.is_none() => return watchdog(rest, file),
                "--config" => file = Some(PathBuf::from(rest.next().ok_or("--config needs a file")?)),
                "--panic" => down_report = Some(DownReport::Panic),
                "--shutdown" => down_report = Some(DownReport::Shutdown),
                "run" | "hold" | "forget" | "spare" | "gasp" | "check" | "inventory" if verb.is_none() => {
                    verb = Some(argument);
                }
                unknown => return Err(format!("unknown argument {unknown:?}")),
            }
        }
        let verb = verb.ok_or(
            "give a command: join, allow, run, hold, forget, spare, gasp, check, watchdog, disk, drbd, ocf or inventory",
        )?;
        if verb == "inventory" {
            let alone = file.is_none() && down_report.is_none();
            return if alone {
                Ok(Invocation::Inventory)
            } else {
                Err("inventory takes no other arguments".into())
            };
        }
        let file = file.or_else(|| (verb == "forget").then(|| SYSTEM_FILE.into()));
        let file = file.ok_or_else(|| format!("{verb} needs --config FILE"))?;
        match (verb, down_report) {
            ("run", None) => Ok(Invocation::Run(file)),
            ("hold", None) => Ok(Invocation::Hold(file)),
            ("forget", None) => Ok(Invocation::Forget(file)),
            ("spare", None) => Ok(Invocation::Spare(file)),
            ("check", None) => Ok(Invocation::Check(file)),
            ("gasp", Some(reason)) => Ok(Invocation::ReportDown(reason, file)),
            ("gasp", None) => Err("gasp needs --panic or --shutdown".into()),
            (verb, _) => Err(format!("{verb} takes no --panic or --shutdown")),
        }
    }
}

fn disk(args: &[&str]) -> Result<Invocation, String> {
    let is_dry_run = args.contains(&"--dry-run");
    let args = Vec::from_iter(args.iter().copied().filter(|word| *word != "--dry-run"));
    let (verb, file) = match args.as_slice() {
        _ if args.contains(&"--help") || args.contains(&"-h") => return Ok(Invocation::Help),
        [verb] => (*verb, SYSTEM_FILE),
        [verb, "--config", file] | ["--config", file, verb] => (*verb, *file),
        _ => ("", ""),
    };
    let verb = match verb {
        "enable" => DiskVerb::Enable { is_dry_run },
        _ if is_dry_run => return Err("only `disk enable` takes --dry-run".into()),
        "disable" => DiskVerb::Disable,
        "void-copy" => DiskVerb::VoidCopy,
        "config" => DiskVerb::Config,
        "identify" => DiskVerb::Identify,
        "start" => DiskVerb::Start,
        "guard" => DiskVerb::Guard,
        "unguarded" => DiskVerb::Unguarded,
        _ => {
            return Err(
                "write `disk enable [--dry-run] [--config FILE]`, `disk disable` or `disk void-copy`".into(),
            );
        }
    };
    Ok(Invocation::Disk(verb, file.into()))
}

fn drbd(args: &[&str]) -> Result<Invocation, String> {
    match args {
        _ if args.contains(&"--help") || args.contains(&"-h") => Ok(Invocation::Help),
        ["fence-peer"] => Ok(Invocation::FencePeer(SYSTEM_FILE.into())),
        ["fence-peer", "--config", file] => Ok(Invocation::FencePeer(file.into())),
        _ => Err("write `drbd fence-peer [--config FILE]`".into()),
    }
}

fn ocf(args: &[&str]) -> Result<Invocation, String> {
    let (verb, name) = match args {
        _ if args.contains(&"--help") || args.contains(&"-h") => return Ok(Invocation::Help),
        ["check", name] => (OcfVerb::Check, name),
        ["run", name] => (OcfVerb::Run, name),
        ["finish", name] => (OcfVerb::Finish, name),
        _ => return Err("write `ocf check NAME`".into()),
    };
    Ok(Invocation::Ocf(verb, name.parse()?))
}

fn watchdog<'a>(
    mut rest: impl Iterator<Item = &'a str>,
    mut file: Option<PathBuf>,
) -> Result<Invocation, String> {
    let (mut verb, mut choice) = (None, Choice::default());
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument {
            "--help" | "-h" => return Ok(Invocation::Help),
            "--config" => file = Some(value()?.into()),
            "--device" => choice.device = Some(value()?.into()),
            "--timeout" => {
                choice.timeout = Some(value()?.parse().map_err(|_| "--timeout needs a time, such as 5s")?);
            }
            "--softdog" => choice.softdog = true,
            "enable" | "disable" | "run" if verb.is_none() => verb = Some(argument),
            unknown => return Err(format!("unknown argument {unknown:?}")),
        }
    }

    let verb = match verb {
        _ if choice.softdog && choice.device.is_some() => {
            return Err("give --device or --softdog, not both".into());
        }
        Some("enable") => WatchdogVerb::Enable(choice),
        Some("disable") if choice == Choice::default() => WatchdogVerb::Disable,
        Some("run") if choice == Choice::default() => WatchdogVerb::Run,
        Some(_) | None => {
            return Err("write `watchdog enable` with its options, or `watchdog disable`".into());
        }
    };
    Ok(Invocation::Watchdog(verb, file.unwrap_or_else(|| SYSTEM_FILE.into())))
}

fn allow<'a>(
    mut rest: impl Iterator<Item = &'a str>,
    mut file: Option<PathBuf>,
) -> Result<Invocation, String> {
    let mut allowance = Allowance::default();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument {
            "--help" | "-h" => return Ok(Invocation::Help),
            "--unit" => allowance.units.push(unit(argument, value()?)?),
            "--path" => allowance.paths.push(path(argument, value()?)?),
            "--config" => file = Some(value()?.into()),
            unknown => {
                return Err(format!("unknown argument {unknown:?}; allow takes --unit, --path and --config"));
            }
        }
    }

    if allowance.is_empty() {
        return Err("allow needs --unit UNIT or --path PATH".into());
    }
    Ok(Invocation::Allow(allowance, file.unwrap_or_else(|| SYSTEM_FILE.into())))
}

fn unit(flag: &str, value: &str) -> Result<UnitName, String> {
    value.parse().map_err(|_| format!("{flag} needs a unit's whole name, such as nginx.service"))
}

fn path(flag: &str, value: &str) -> Result<MountPath, String> {
    value
        .trim_end_matches('/')
        .parse()
        .map_err(|_| format!("{flag} needs an absolute path, such as /srv/data"))
}

/// Parses the arguments of `join`. Errors never quote an argument, because a misplaced argument may be the secret join code.
fn join<'a>(mut rest: impl Iterator<Item = &'a str>) -> Result<Invocation, String> {
    const NEEDS: &str = "join needs NODE, --members and --code; copy the whole command that hactl printed";
    let (mut node, mut members, mut code, mut dir, mut uuid) = (None, None, None, None, None);
    let (mut timeout, mut allowed) = (Millis::secs(30), HoldConfig::default());
    let is_uuid = |text: &str| text.len() <= 38 && text.bytes().filter(u8::is_ascii_hexdigit).count() == 32;
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument {
            "--help" | "-h" => return Ok(Invocation::Help),
            "--members" => members = Some(value()?),
            "--code" => code = Some(value()?),
            "--allow-unit" => allowed.units.push(unit(argument, value()?)?),
            "--allow-path" => allowed.paths.push(path(argument, value()?)?),
            "--dir" => dir = Some(PathBuf::from(value()?)),
            "--timeout" => timeout = value()?.parse().map_err(|_| "--timeout needs a time, such as 30s")?,
            "--uuid" => match value()? {
                "none" => uuid = Some(None),
                text if is_uuid(text) => uuid = Some(Some(text.to_owned())),
                _ => return Err("--uuid needs a UUID or `none`".into()),
            },
            name if node.is_none() => node = Some(name.parse::<NodeId>().map_err(|_| NEEDS)?),
            _ => return Err(format!("unexpected argument: {NEEDS}")),
        }
    }
    let ((node, members), code) = node.zip(members).zip(code).ok_or(NEEDS)?;
    let members = members.split(',').map(str::parse).collect::<Result<_, _>>();
    let members = members.map_err(|_| "--members needs IP:PORT addresses, separated by commas")?;
    let invalid =
        "the code is incomplete, mistyped or for another node; copy the whole command that hactl printed";
    let code = Code::parse(&node, code).ok_or(invalid)?;
    Ok(Invocation::Join(Box::new(Install {
        join: Join { node, code, members, timeout: Duration::from_millis(timeout.0) },
        dir,
        uuid,
        allowed,
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Invocation, String> {
        Invocation::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_read_in_any_order() {
        assert_eq!(parse("run --config /c"), Ok(Invocation::Run("/c".into())));
        assert_eq!(
            parse("--config /c gasp --panic"),
            Ok(Invocation::ReportDown(DownReport::Panic, "/c".into()))
        );
        assert_eq!(
            parse("gasp --shutdown --config /c"),
            Ok(Invocation::ReportDown(DownReport::Shutdown, "/c".into()))
        );
        assert_eq!(parse("check --config /c"), Ok(Invocation::Check("/c".into())));
        assert_eq!(parse("spare --config /c"), Ok(Invocation::Spare("/c".into())));
        assert_eq!(parse("forget"), Ok(Invocation::Forget(SYSTEM_FILE.into())));
        assert_eq!(parse("inventory"), Ok(Invocation::Inventory));
        assert_eq!(parse("run --help"), Ok(Invocation::Help));
        assert_eq!(parse("--version"), Ok(Invocation::Version));
    }

    #[test]
    fn what_is_not_understood_is_named() {
        for (line, expected) in [
            ("", "give a command"),
            ("join n1 --members 127.0.0.1:1", "join needs"),
            ("join n1 --members sup-1:7301 --code ab", "IP:PORT"),
            ("join n1 --members 127.0.0.1:1 --code ab", "incomplete"),
            ("join n1 --uuid nome", "--uuid needs"),
            ("join n1 --allow-unit nginx", "--allow-unit needs"),
            ("join n1 --allow-path /", "--allow-path needs"),
            ("allow", "allow needs --unit UNIT or --path PATH"),
            ("allow --unit", "--unit needs a value"),
            ("allow --unit nginx", "--unit needs a unit's whole name"),
            ("allow --path srv", "--path needs an absolute path"),
            ("allow nginx.service", "allow takes --unit"),
            ("ocf check", "ocf check NAME"),
            ("ocf check ../agent", "not a resource name"),
            ("run", "run needs --config FILE"),
            ("run --config", "--config needs a file"),
            ("run --conf /c", "\"--conf\""),
            ("run check --config /c", "\"check\""),
            ("gasp --config /c", "gasp needs --panic or --shutdown"),
            ("run --panic --config /c", "run takes no --panic"),
            ("inventory --config /c", "inventory takes no other"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
