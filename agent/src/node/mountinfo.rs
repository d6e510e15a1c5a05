//! Parses the kernel's mount table (proc_pid_mountinfo(5)).

use nix::sys::stat::makedev;
use std::path::PathBuf;

#[derive(Debug)]
pub(crate) struct MountLine<'a> {
    pub(crate) id: u32,
    /// `MAJOR:MINOR`, which is the device's name in /sys/dev/block.
    pub(crate) device: &'a str,
    /// With the kernel's escapes, like `source`.
    pub(crate) point: &'a str,
    pub(crate) file_system: &'a str,
    pub(crate) source: &'a str,
    /// It is a peer or a slave of another mount, and so goes when that is unmounted (mount_namespaces(7)).
    pub(crate) is_propagated: bool,
}

impl MountLine<'_> {
    pub(crate) fn device_number(&self) -> Option<u64> {
        let (major, minor) = self.device.split_once(':')?;
        Some(makedev(major.parse().ok()?, minor.parse().ok()?))
    }
}

/// The mounts in the kernel's order: a later one hides an earlier one at the same point.
pub(crate) fn parse(text: &str) -> impl Iterator<Item = MountLine<'_>> {
    text.lines().filter_map(parse_line)
}

fn parse_line(line: &str) -> Option<MountLine<'_>> {
    // The number of fields before the separator varies.
    let (before, after) = line.split_once(" - ")?;
    let [id, _parent, device, _root, point, ..] = *Vec::from_iter(before.split(' ')) else { return None };
    let [file_system, source, ..] = *Vec::from_iter(after.split(' ')) else { return None };
    let is_propagated = before.split(' ').any(|it| it.starts_with("shared:") || it.starts_with("master:"));

    Some(MountLine { id: id.parse().ok()?, device, point, file_system, source, is_propagated })
}

/// Unescapes a path from fstab(5) or mountinfo.
pub(crate) fn unescaped(path: &str) -> PathBuf {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.into_iter().fold(path.to_owned(), |path, (escape, plain)| path.replace(escape, plain)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_with_or_without_optional_fields_and_source() {
        let text = "36 35 8:2 / /my\\040data rw shared:1 master:2 - ext4 /dev/sda2 rw\n\
                    cut off\n\
                    37 35 0:50 / /tmp rw - tmpfs  rw\n";
        let [disk, memory] = Vec::from_iter(parse(text)).try_into().unwrap();

        assert_eq!((disk.id, disk.file_system, disk.source), (36, "ext4", "/dev/sda2"));
        assert_eq!(disk.device_number(), Some(makedev(8, 2)));
        assert_eq!(unescaped(disk.point), PathBuf::from("/my data"));
        assert_eq!((memory.point, memory.file_system, memory.source), ("/tmp", "tmpfs", ""));
        assert!(disk.is_propagated && !memory.is_propagated);
    }
}
