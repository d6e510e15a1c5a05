//! `ha-agent join` on a server: redeems the code, writes the key and the configuration, and starts the services.
//!
//! Local steps that can fail run before the code is redeemed. An existing configuration is never changed, except that `[hold]` is
//! appended on request.

use super::exchange::{Join, JoinExchange};
use super::{staging, warnings};
use crate::config::{Allowance, Config, HoldConfig};
use crate::node::program::systemctl;
use agent_protocol::key::Key;
use atomic_file::StagedFile;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use vocabulary::causes;

/// The configuration directory that the systemd unit uses.
const SERVICE_DIR: &str = "/etc/ha-agent";
const AGENT_UNIT: &str = "ha-agent";
const HOLDER_UNIT: &str = "ha-agent-hold";
const SMBIOS_UUID: &str = "/sys/class/dmi/id/product_uuid";

#[derive(Debug, PartialEq, Eq)]
pub struct Install {
    pub join: Join,
    /// If set, the files are written to this directory and no service is started.
    pub dir: Option<PathBuf>,
    /// Overrides the machine's SMBIOS UUID; `Some(None)` skips the comparison with the node's GUID.
    pub uuid: Option<Option<String>>,
    /// From `--allow-unit` and `--allow-path`.
    pub allowed: HoldConfig,
}

impl Install {
    pub fn run(&self, out: &mut impl Write) -> Result<(), String> {
        let mut print =
            |line: String| writeln!(out, "{line}").map_err(|error| format!("cannot print: {error}"));
        let Join { node, members, .. } = &self.join;
        if self.dir.is_none() {
            let hint = "Install the package, or add `--dir /etc/ha-agent` and start the agent yourself";
            let needed = [Some(AGENT_UNIT), (!self.allowed.allows_nothing()).then_some(HOLDER_UNIT)];
            let installed = needed.into_iter().flatten().try_for_each(|unit| systemctl("cat", unit));
            installed.map_err(|reason| format!("{reason}. {hint}"))?;
        }
        let uuid = self.uuid.clone().map_or_else(smbios_uuid, Ok)?;
        let mut exchange = JoinExchange::open(&self.join, uuid)
            .map_err(|error| format!("cannot prepare the request: {error}"))?;
        let dir = self.dir.as_deref().unwrap_or(Path::new(SERVICE_DIR));
        let verified = self.write_files(dir, &mut exchange)?;
        print(format!("Joined as {node}. The key and agent.toml are in {}.", dir.display()))?;
        print(match verified {
            true => "This machine's UUID matches the node's BMC GUID.".to_owned(),
            false => format!(
                "warning: cannot verify that the BMC belongs to this machine: its UUID or the node's GUID is unknown. \
                 Check the BMC address in `hactl node check {node}` before you arm the cluster."
            ),
        })?;

        let file = dir.join("agent.toml");
        for warning in warnings::about_system_entries(&self.allowed.units, &self.allowed.paths, &file) {
            print(warning)?;
        }

        if self.dir.is_some() {
            if !self.allowed.allows_nothing() {
                print(format!("Start the holder, as root: ha-agent hold --config {}", file.display()))?;
            }
            return print(format!("Start the agent: ha-agent run --config {}", file.display()));
        }
        let hint = "Check `journalctl -u ha-agent`, the addresses in agent.toml and the firewall. You need no new code";
        start(AGENT_UNIT).map_err(|reason| format!("{reason}. {hint}"))?;
        if systemctl("cat", HOLDER_UNIT).is_ok() {
            start(HOLDER_UNIT).map_err(|reason| {
                format!("{reason}. Check `journalctl -u {HOLDER_UNIT}`. You need no new code")
            })?;
        }
        let unconfirmed = exchange.wait_for_heartbeats(self.join.timeout)?;
        let confirmed = members.len() - unconfirmed.len();
        print(format!("{confirmed} of {} members receive heartbeats from {node}.", members.len()))?;
        if !unconfirmed.is_empty() {
            return Err(format!("no heartbeat was confirmed by {unconfirmed:?}. {hint}"));
        }
        if self.allowed.allows_nothing() || exchange.is_holder_known(self.join.timeout)? {
            return Ok(());
        }
        Err(format!(
            "no member has a report from this node's holder. Check `journalctl -u {HOLDER_UNIT}`, and that TCP reaches \
             {members:?}. You need no new code"
        ))
    }

    /// Puts the files in place only if the cluster accepts the code.
    fn write_files(&self, dir: &Path, exchange: &mut JoinExchange<'_>) -> Result<bool, String> {
        let failed = |error: io::Error| {
            format!("cannot write to {}: {error}; check the disk, and run this as root", dir.display())
        };
        let dir = std::path::absolute(dir).map_err(failed)?;
        if !dir.exists() {
            // Set the mode regardless of the umask, because the service's user must be able to enter the directory.
            fs::create_dir_all(&dir)
                .and_then(|()| fs::set_permissions(&dir, Permissions::from_mode(0o755)))
                .map_err(failed)?;
        }
        let (key_file, file, key) = (dir.join("key"), dir.join("agent.toml"), exchange.key());
        let mut staged = vec![staging::new_file(&key_file, &key.to_hex(), 0o600).map_err(failed)?];
        let text = if file.exists() {
            let unreadable = |error| format!("cannot read {}: {error}", file.display());
            let mut text = fs::read_to_string(&file).map_err(unreadable)?;
            if self.lacks_hold(&file, self.check(&file, &text, &key_file, &key)?.hold.as_ref())? {
                text = format!("{text}\n{}", self.allowed.to_toml());
                staged.push(staging::replacement(&file, &text).map_err(failed)?);
            }
            text
        } else {
            let text = self.configuration(&key_file);
            staged.push(staging::new_file(&file, &text, 0o644).map_err(failed)?);
            text
        };
        self.check(&file, &text, &key_file, &key)?;
        let verified = exchange.redeem()?;
        staged.into_iter().try_for_each(StagedFile::put_in_place).map_err(failed)?;
        File::open(&dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
        Ok(verified)
    }

    fn configuration(&self, key_file: &Path) -> String {
        let members: Vec<String> = self.join.members.iter().map(ToString::to_string).collect();
        let (node, key_file) = (&self.join.node, toml::Value::from(key_file.display().to_string()));
        format!(
            "node = \"{node}\"\nkey_file = {key_file}\n\n[[paths]]\nname = \"a\"\nmembers = {members:?}\n\n{}",
            self.allowed.to_toml()
        )
    }

    /// Whether `[hold]` is to be appended to an existing file.
    fn lacks_hold(&self, file: &Path, present: Option<&HoldConfig>) -> Result<bool, String> {
        let Some(present) = present else { return Ok(!self.allowed.allows_nothing()) };
        let asked = Allowance { units: self.allowed.units.clone(), paths: self.allowed.paths.clone() };
        let missing = asked.missing_from(present);
        if missing.is_empty() {
            return Ok(false);
        }

        let (file, names, command) = (file.display(), missing.names(), missing.command());
        Err(format!(
            "{file} already has a section [hold], without {names}. Run `{command} --config {file}`, then this again; the code is still valid"
        ))
    }

    /// Checks that an agent with this configuration would run as this node and use the new key.
    fn check(&self, file: &Path, text: &str, key_file: &Path, key: &Key) -> Result<Config, String> {
        let read = |named: &Path, what| match named == key_file {
            true => Ok(key.to_hex()),
            false => crate::config::read_bounded(named, what),
        };
        let config = Config::parse(file, text, read).map_err(|error| causes(&error))?;
        if config.node == self.join.node && config.key == *key {
            return Ok(config);
        }
        Err(format!(
            "{} names another node or key. If this machine is {}, delete the file, or correct `node` and set key_file = {key_file:?}",
            file.display(),
            self.join.node
        ))
    }
}

fn smbios_uuid() -> Result<Option<String>, String> {
    match fs::read_to_string(SMBIOS_UUID) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {SMBIOS_UUID}: {error}; run this as root")),
    }
}

fn start(unit: &str) -> Result<(), String> {
    systemctl("enable", unit).and_then(|()| systemctl("restart", unit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::tests::{code, node};
    use std::time::Duration;

    fn install(allowed: &str) -> Install {
        let members = vec!["127.0.0.1:7301".parse().unwrap()];
        let join = Join { node: node(), code: code(1), members, timeout: Duration::ZERO };
        Install { join, dir: None, uuid: None, allowed: toml::from_str(allowed).unwrap() }
    }

    #[test]
    fn a_new_file_has_the_section_and_an_old_one_gets_it_only_on_request() {
        let (file, key_file, key) = (Path::new("/a/agent.toml"), Path::new("/a/key"), Key::new([7; 32]));
        let (plain, asking) = (install(""), install("units = ['a\\x2db.service']\npaths = ['/srv']"));
        for it in [&plain, &asking] {
            let config = it.check(file, &it.configuration(key_file), key_file, &key).unwrap();
            assert_eq!(config.hold.as_ref(), Some(&it.allowed));
            assert_eq!(it.lacks_hold(file, Some(&asking.allowed)), Ok(false));
        }
        assert_eq!((plain.lacks_hold(file, None), asking.lacks_hold(file, None)), (Ok(false), Ok(true)));
        assert!(asking.lacks_hold(file, Some(&plain.allowed)).unwrap_err().contains("b.service, /srv"));
    }
}
