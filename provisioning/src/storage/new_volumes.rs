//! Volumes created on a member's request: one file each, in the directory of `[new_volumes]`.
//!
//! The directory is the only list of these volumes. This module never deletes or resizes a volume.

use super::config::{BackingType, VolumeConfig};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use serde::Deserialize;
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use vocabulary::{Bytes, VolumeId};

const EXTENSION: &str = ".img";

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewVolumes {
    pub directory: PathBuf,
    /// A volume's target is called `PREFIX:NAME`.
    pub target_prefix: String,
    /// Where nodes reach tgt.
    pub portal: SocketAddr,
    #[serde(default)]
    pub backing_type: BackingType,
}

impl NewVolumes {
    pub(super) fn describe(&self, name: &VolumeId) -> VolumeConfig {
        VolumeConfig {
            name: name.clone(),
            target: format!("{}:{name}", self.target_prefix),
            backing: self.directory.join(format!("{name}{EXTENSION}")),
            backing_type: self.backing_type,
            is_synchronous: true,
        }
    }

    pub(super) fn all(&self) -> io::Result<Vec<VolumeConfig>> {
        let mut all = vec![];
        for entry in fs::read_dir(&self.directory)? {
            let file = entry?.file_name();
            let name = file.to_str().and_then(|file| file.strip_suffix(EXTENSION)?.parse().ok());
            all.extend(name.map(|name| self.describe(&name)));
        }
        Ok(all)
    }

    /// Creates the file atomically. Its space is preallocated if the file system supports that, because a failed write takes the volume
    /// out of a mirror.
    pub(super) fn make(&self, volume: &VolumeConfig, size: Bytes) -> io::Result<()> {
        if volume.backing.try_exists()? {
            return Ok(());
        }
        let new = self.directory.join(".new");
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        let length = size.0.try_into().map_err(io::Error::other)?;
        let reserved = match fallocate(&file, FallocateFlags::empty(), 0, length) {
            Err(Errno::EOPNOTSUPP) => file.set_len(size.0),
            reserved => reserved.map_err(io::Error::from),
        };
        if reserved.is_err() {
            return fs::remove_file(&new).and(reserved);
        }
        file.sync_all()?;
        fs::rename(&new, &volume.backing)?;
        File::open(&self.directory)?.sync_all()
    }
}
