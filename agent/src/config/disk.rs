//! The section `[disk]` of the agent's configuration, and the self-contained configuration for an initial RAM disk.

use super::is_word;
use crate::config::{Config, read_bounded};
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};

/// How this node logs in to the storage, and what it mirrors.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskConfig {
    /// The node's iSCSI initiator name.
    pub initiator: String,
    pub chap_user: Option<String>,
    chap_secret: Option<String>,
    chap_secret_file: Option<PathBuf>,
    /// Disks, or mount points on them, that are mirrored in addition to the system disk.
    #[serde(default)]
    pub protect: Vec<PathBuf>,
    /// Disks and mount points that a spare may start without.
    #[serde(default)]
    pub expendable: Vec<PathBuf>,
}

impl std::fmt::Debug for DiskConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskConfig").field("initiator", &self.initiator).finish_non_exhaustive()
    }
}

impl DiskConfig {
    pub(crate) fn check(&self) -> Result<(), String> {
        let secrets = usize::from(self.chap_secret.is_some()) + usize::from(self.chap_secret_file.is_some());
        if !self.chap_user.iter().chain([&self.initiator]).all(|text| is_word(text)) {
            Err("disk: initiator and chap_user must be 1 to 223 characters, without spaces".to_owned())
        } else if secrets != usize::from(self.chap_user.is_some()) {
            Err("disk: set chap_user with either chap_secret_file or chap_secret, or none of them".to_owned())
        } else if !self
            .protect
            .iter()
            .chain(&self.expendable)
            .all(|it| it.is_absolute() && it.parent().is_some())
        {
            Err("disk: protect and expendable take mount points below /, such as \"/srv\", or disks in /dev"
                .to_owned())
        } else {
            Ok(())
        }
    }

    /// Reads the secret's file only on demand, so the agent's service user needs no access to it.
    pub(crate) fn chap_secret(&self) -> io::Result<Option<String>> {
        let read = |file: &PathBuf| read_bounded(file, "the CHAP secret").map(|text| text.trim().to_owned());
        let from_file = self.chap_secret_file.as_ref().map(read).transpose().map_err(with_causes)?;
        match from_file.or_else(|| self.chap_secret.clone()) {
            Some(secret) if !is_word(&secret) => {
                Err(io::Error::other("the CHAP secret must be 1 to 223 characters, without spaces"))
            }
            secret => Ok(secret),
        }
    }
}

fn with_causes(error: impl std::error::Error) -> io::Error {
    io::Error::other(vocabulary::causes(&error))
}

/// Reads a configuration, and checks that it has everything that the disk guard needs.
///
/// # Errors
/// The configuration is invalid or incomplete.
pub fn read(file: &Path) -> io::Result<(Config, DiskConfig)> {
    let config = Config::read(file).map_err(with_causes)?;
    let lacks =
        |what| Err(io::Error::other(format!("{}: add {what}; see docs/local-disks.md", file.display())));
    match config.disk.clone() {
        None => lacks("a section [disk] with this node's initiator"),
        Some(_) if config.boot_services.is_empty() => lacks("boot_services = [...]"),
        Some(disk) => Ok((config, disk)),
    }
}

/// Returns the configuration with its secrets inlined, so that it needs no other file.
///
/// # Errors
/// As [`read`].
pub fn self_contained(file: &Path) -> io::Result<String> {
    let (config, disk) = read(file)?;
    let text = read_bounded(file, "configuration").map_err(with_causes)?;
    let mut table: toml::Table = toml::from_str(&text).map_err(|error| io::Error::other(error.message()))?;
    table.remove("key_file");
    table.insert("key".to_owned(), config.key.to_hex().as_str().into());
    if let Some((section, secret)) =
        table.get_mut("disk").and_then(toml::Value::as_table_mut).zip(disk.chap_secret()?)
    {
        section.remove("chap_secret_file");
        section.insert("chap_secret".to_owned(), secret.into());
    }
    toml::to_string(&table).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_for_a_ram_disk_needs_no_other_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(folder.path().join(name), text).unwrap();
            folder.path().join(name)
        };
        let (key, secret) = (file("key", &"ab".repeat(32)), file("chap", "twelve-or-more\r\n"));
        let text = format!(
            "node = 'n1'\nkey_file = {key:?}\nboot_services = ['http://127.0.0.1:1']\n\
             paths = [{{ name = 'a', members = ['127.0.0.1:1'] }}]\n\
             [disk]\ninitiator = 'iqn.n1'\nchap_user = 'n1'\nchap_secret_file = {secret:?}\n"
        );
        let packed = file("packed.toml", &self_contained(&file("agent.toml", &text)).unwrap());
        [key, secret].into_iter().try_for_each(std::fs::remove_file).unwrap();
        let (config, disk) = read(&packed).unwrap();
        assert_eq!(
            (config.key.clone(), disk.chap_secret().unwrap().unwrap().as_str()),
            (agent_protocol::key::Key::new([0xab; 32]), "twelve-or-more")
        );
        assert!(!format!("{config:?}").contains("twelve"));
    }
}
