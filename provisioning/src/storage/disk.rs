//! Resolves a path to a byte range on a medium, using stat(2) and sysfs.
//!
//! Why it exists: one disk has many names (links, `/dev/mapper`, loop devices, partitions), and two names of one disk must never be given to
//! two nodes. What it never does: open a disk, or assume that a path that it cannot resolve is a different disk.

use nix::sys::stat::{major, minor};
use std::collections::BTreeMap;
use std::fs;
use std::io::{Error, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Deepest stack of devices that is followed. A file on LVM on RAID on partitions has five layers.
const DEPTH_MAX: u32 = 16;
/// The unit of `start` and `size` in sysfs, in bytes, whatever the disk's own sector is.
const SECTOR: u64 = 512;

/// A cache of resolved paths. Keep it only for one request or one pass over the volumes, because links change.
#[derive(Default)]
pub(super) struct DiskResolver(BTreeMap<PathBuf, DiskExtent>);

impl DiskResolver {
    /// Whether a write through one path can change what is read through the other path. Fails if that cannot be determined.
    pub(super) fn overlap(&mut self, one: &Path, other: &Path) -> Result<bool, String> {
        Ok(one == other || self.resolve(one)?.overlaps(&self.resolve(other)?))
    }

    fn resolve(&mut self, path: &Path) -> Result<DiskExtent, String> {
        if let Some(disk) = self.0.get(path) {
            return Ok(disk.clone());
        }
        let disk =
            DiskExtent::at(Path::new("/sys"), path, 0).map_err(|error| format!("{path:?}: {error}"))?;
        Ok(self.0.entry(path.to_owned()).or_insert(disk).clone())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum BackingMedium {
    File {
        device: u64,
        inode: u64,
    },
    /// A block device, identified by its world-wide id, which all paths to a SAN disk share, or else by its device number.
    Block(String),
}

#[derive(Clone, Debug)]
struct DiskExtent {
    medium: BackingMedium,
    bytes: Range<u64>,
    /// The devices below this extent's file system, LVM or RAID. The extent's offsets on those devices are unknown, but sibling extents on
    /// the same devices do not overlap.
    below: Vec<DiskExtent>,
}

impl DiskExtent {
    fn at(sys: &Path, path: &Path, depth: u32) -> Result<DiskExtent, Error> {
        if !path.is_absolute() {
            return Err(Error::other("not an absolute path"));
        }
        let metadata = path.metadata()?;
        let folder = |device| sys.join(format!("dev/block/{}:{}", major(device), minor(device)));
        if metadata.file_type().is_block_device() {
            return DiskExtent::block(sys, &folder(metadata.rdev()), depth);
        }
        if !metadata.is_file() {
            return Err(Error::other("neither a file nor a block device"));
        }
        // Not every file system has a block device of its own.
        let home = Some(folder(metadata.dev())).filter(|home| home.exists());
        let below = home.iter().map(|home| DiskExtent::block(sys, home, depth)).collect::<Result<_, _>>()?;
        let medium = BackingMedium::File { device: metadata.dev(), inode: metadata.ino() };
        Ok(DiskExtent { medium, bytes: 0..u64::MAX, below })
    }

    fn block(sys: &Path, folder: &Path, depth: u32) -> Result<DiskExtent, Error> {
        if depth >= DEPTH_MAX {
            return Err(Error::other(format!("more than {DEPTH_MAX} stacked devices")));
        }
        let text = |name: &str| fs::read_to_string(folder.join(name)).map(|text| text.trim().to_owned());
        let number = |name: &str| text(name)?.parse::<u64>().map_err(Error::other);
        let sectors = |name: &str| number(name).map(|count| count.saturating_mul(SECTOR));
        if folder.join("partition").exists() {
            let whole = DiskExtent::block(sys, &folder.join(".."), depth + 1)?;
            return Ok(whole.part(sectors("start")?, sectors("size")?));
        }
        if folder.join("loop").exists() {
            match DiskExtent::at(sys, Path::new(&text("loop/backing_file")?), depth + 1) {
                // The backing file is not visible here, as with a container's image, so compare the device only.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                file => return Ok(file?.part(number("loop/offset")?, sectors("size")?)),
            }
        }
        let slaves = fs::read_dir(folder.join("slaves"))?;
        let below = slaves
            .map(|slave| DiskExtent::block(sys, &slave?.path(), depth + 1))
            .collect::<Result<_, _>>()?;
        // Trust only `naa.` and `eui.` ids. Other forms are made of model names and need not be unique.
        let is_unique = |id: &String| id.starts_with("naa.") || id.starts_with("eui.");
        let wwid = ["wwid", "device/wwid"].into_iter().filter_map(|name| text(name).ok()).find(is_unique);
        Ok(DiskExtent {
            medium: BackingMedium::Block(wwid.map_or_else(|| text("dev"), Ok)?),
            bytes: 0..u64::MAX,
            below,
        })
    }

    fn part(self, offset: u64, length: u64) -> DiskExtent {
        let start = self.bytes.start.saturating_add(offset);
        DiskExtent { bytes: start..start.saturating_add(length), ..self }
    }

    fn overlaps(&self, other: &DiskExtent) -> bool {
        self.is_stored_on(other) || other.is_stored_on(self)
    }

    fn is_stored_on(&self, other: &DiskExtent) -> bool {
        let meet = self.bytes.start < other.bytes.end && other.bytes.start < self.bytes.end;
        (self.medium == other.medium && meet) || self.below.iter().any(|below| below.is_stored_on(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn stacked_devices_overlap_and_neighbours_do_not() {
        let folder = tempfile::tempdir().unwrap();
        let (sys, image) = (folder.path(), folder.path().join("image"));
        fs::write(&image, "").unwrap();
        let device = |name: &str, files: &[(&str, &str)], slave: Option<&str>| {
            let folder = sys.join(name);
            fs::create_dir_all(folder.join("slaves")).unwrap();
            for (file, text) in files.iter().chain(&[("dev", name), ("size", "8")]) {
                fs::create_dir_all(folder.join(file).parent().unwrap()).unwrap();
                fs::write(folder.join(file), format!("{text}\n")).unwrap();
            }
            slave.inspect(|slave| symlink(sys.join(slave), folder.join("slaves/it")).unwrap());
            DiskExtent::block(sys, &folder, 0)
        };
        let [sda, sdb, sdc, sdd] = [("sda", "naa.1"), ("sdb", "naa.1"), ("sdc", "t10.x"), ("sdd", "t10.x")]
            .map(|(name, id)| device(name, &[("device/wwid", id)], None).unwrap());
        let [sda1, sda2] = [("sda/1", "8"), ("sda/2", "16")]
            .map(|(name, start)| device(name, &[("partition", "1"), ("start", start)], None).unwrap());
        let [lv0, lv1] = ["dm-0", "dm-1"].map(|name| device(name, &[], Some("sda/2")).unwrap());
        let file = ("loop/backing_file", image.to_str().unwrap());
        let [head, middle, tail] = ["0", "2048", "4096"]
            .map(|offset| device(&format!("loop{offset}"), &[file, ("loop/offset", offset)], None).unwrap());
        let image = DiskExtent::at(sys, &image, 0).unwrap();
        for (one, other) in
            [(&sda, &sdb), (&sda, &sda1), (&lv0, &sda2), (&lv0, &sdb), (&image, &tail), (&head, &middle)]
        {
            assert!(one.overlaps(other) && other.overlaps(one), "{one:?} {other:?}");
        }
        for (one, other) in [(&sdc, &sdd), (&sda1, &sda2), (&lv0, &lv1), (&lv0, &sda1), (&head, &tail)] {
            assert!(!one.overlaps(other), "{one:?} {other:?}");
        }
        assert!(device("circle", &[], Some("circle")).unwrap_err().to_string().contains("stacked"));
    }
}
