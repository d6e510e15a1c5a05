//! The files that a spare needs to boot the system. They are stored on the volume after the disk image, so a spare needs no file system
//! driver.
//!
//! There are two slots, each with a header, a kernel and a RAM disk. A save never overwrites the newer slot.

use super::device::layout::label::{self, framed, unframed};
use super::device::layout::{Layout, SECTOR};
use crate::node::file::{entries, failed, text};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use vocabulary::BOOT_AREA;

const SLOT: u64 = BOOT_AREA.0 / SECTOR / 2;
const HEADER: u64 = 128;
/// Bytes written at once. The system's own writes queue behind each chunk, and count as stalled after two seconds.
const CHUNK: usize = 512 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BootFiles {
    pub(super) layout: Layout,
    /// The kernel's command line.
    pub(super) args: String,
    /// The names of the network cards, sorted by hardware slot.
    pub(super) nics: Vec<String>,
    /// Length and modification time of the kernel and the RAM disk.
    files: [(u64, i64); 2],
}

#[derive(Serialize, Deserialize)]
struct SlotHeader {
    generation: u64,
    #[serde(flatten)]
    files: BootFiles,
}

/// Name and MAC address of each physical network card, sorted by hardware slot.
pub(super) fn nics() -> Vec<(String, String)> {
    let card = |at: PathBuf| {
        let name = at.file_name()?.to_str()?.to_owned();
        Some((at.join("device").canonicalize().ok()?, (name, text(at.join("address")).ok()?)))
    };
    let mut cards = Vec::from_iter(entries("/sys/class/net").into_iter().filter_map(card));
    cards.sort();
    cards.into_iter().map(|(_, card)| card).collect()
}

/// The newest kernel that has a RAM disk, as a boot loader chooses it.
fn newest_kernel(boot: &Path) -> Option<[PathBuf; 2]> {
    let pair = |kernel: PathBuf| {
        let version = kernel.file_name()?.to_str()?.strip_prefix("vmlinuz-")?.to_owned();
        let names = [format!("initrd.img-{version}"), format!("initramfs-{version}.img")];
        let initrd = names.into_iter().map(|name| boot.join(name)).find(|it| it.exists())?;
        let numbers = version.split(|c: char| !c.is_ascii_digit()).filter_map(|it| it.parse::<u64>().ok());
        (!version.contains("rescue")).then_some((Vec::from_iter(numbers), [kernel, initrd]))
    };
    entries(boot).into_iter().filter_map(pair).max().map(|(_, files)| files)
}

/// Returns the first sector and the header of the newest slot.
fn newest(volume: &Path, area: u64) -> io::Result<Option<(u64, SlotHeader)>> {
    let mut found = vec![];
    for slot in [area, area + SLOT] {
        found.extend(
            unframed::<SlotHeader>(&label::read(volume, slot..slot + HEADER)?).map(|header| (slot, header)),
        );
    }
    Ok(found.into_iter().max_by_key(|(_, header)| header.generation))
}

fn no_kernel() -> io::Error {
    io::Error::other("the volume holds no kernel")
}

/// The first sector of the two boot file slots on a volume of this size. A cloud rounds a volume's size up, so there may be a gap before the
/// slots.
pub(super) fn area(sectors: u64) -> io::Result<u64> {
    sectors.checked_sub(2 * SLOT).ok_or_else(no_kernel)
}

/// Reads the layout of the disks that the volume is a copy of.
pub(super) fn layout(volume: &Path, sectors: u64) -> io::Result<Layout> {
    let (_, header) = newest(volume, area(sectors)?)?.ok_or_else(no_kernel)?;
    Ok(header.files.layout)
}

/// Copies the kernel and RAM disk from `boot`, unless the volume has them. `sectors` is the size of the volume.
///
/// `confirm` is called last and returns whether the mirrored disk data on the volume includes the kernel's modules. If not, the previous
/// kernel stays in use.
pub(super) fn save(
    volume: &Path,
    sectors: u64,
    boot: &Path,
    layout: &Layout,
    args: String,
    confirm: impl FnOnce() -> bool,
) -> io::Result<()> {
    let none = || io::Error::other("/boot has no kernel with a RAM disk");
    let [kernel, initrd] = newest_kernel(boot).ok_or_else(none)?.map(File::open);
    let (kernel, initrd) = (kernel?, initrd?);
    let stamp = |file: &File| file.metadata().map(|it| (it.len(), it.mtime()));
    let (stamps, nics) =
        ([stamp(&kernel)?, stamp(&initrd)?], nics().into_iter().map(|(name, _)| name).collect());
    let files = BootFiles { layout: layout.clone(), args, nics, files: stamps };
    let area = area(sectors)?;
    let last = newest(volume, area)?;
    if last.as_ref().is_some_and(|(_, header)| header.files == files) {
        return Ok(());
    }
    let (length, room) = (stamps.iter().map(|(length, _)| length).sum::<u64>(), (SLOT - HEADER) * SECTOR);
    if length > room {
        return Err(io::Error::other(format!(
            "kernel and RAM disk have {length} bytes; there is room for {room}"
        )));
    }
    let (slot, generation) = match last {
        Some((slot, header)) if slot == area => (slot + SLOT, header.generation + 1),
        Some((_, header)) => (area, header.generation + 1),
        None => (area, 0),
    };
    label::zero(volume, slot..slot + HEADER)?;
    let mut out = File::options().write(true).open(volume)?;
    out.seek(SeekFrom::Start((slot + HEADER) * SECTOR))?;
    for (file, (length, _)) in [kernel, initrd].into_iter().zip(stamps) {
        for at in (0..length).step_by(CHUNK) {
            copy_exactly(&file, (length - at).min(CHUNK as u64), &mut out)?;
            out.sync_data()?;
        }
    }
    if !confirm() {
        return Ok(());
    }
    label::write(volume, slot, &framed(&SlotHeader { generation, files }, HEADER)?)
}

/// Reads the kernel and the RAM disk into these files. `sectors` is the size of the volume.
pub(super) fn load(volume: &Path, sectors: u64, to: [&mut File; 2]) -> io::Result<BootFiles> {
    let (slot, header) = newest(volume, area(sectors)?)?.ok_or_else(no_kernel)?;
    let mut from = File::open(volume)?;
    from.seek(SeekFrom::Start((slot + HEADER) * SECTOR))?;
    for (file, (length, _)) in to.into_iter().zip(header.files.files) {
        copy_exactly(&from, length, file).map_err(failed("read the kernel from the volume"))?;
    }
    Ok(header.files)
}

fn copy_exactly(from: &File, length: u64, to: &mut File) -> io::Result<()> {
    let copied = io::copy(&mut io::BufReader::with_capacity(1 << 20, from.take(length)), to)?;
    if copied == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_newest_confirmed_kernel_is_kept_and_a_torn_header_leaves_the_one_before() {
        let folder = tempfile::tempdir().unwrap();
        let (boot, layout) = (folder.path(), Layout::new(3000, vec![]));
        let (volume, sectors) = (boot.join("volume"), 4096 + 2 * SLOT);
        File::create(&volume).unwrap().set_len(sectors * SECTOR).unwrap();
        let install = |version: &str, is_confirmed: bool| {
            fs::write(boot.join(format!("vmlinuz-{version}")), version).unwrap();
            fs::write(boot.join(format!("initrd.img-{version}")), "ram disk").unwrap();
            save(&volume, sectors, boot, &layout, "quiet".to_owned(), || is_confirmed).unwrap();
        };
        let loaded = || {
            let [mut kernel, mut initrd] = ["k", "i"].map(|name| File::create(boot.join(name)).unwrap());
            load(&volume, sectors, [&mut kernel, &mut initrd]).unwrap();
            ["k", "i"].map(|name| fs::read_to_string(boot.join(name)).unwrap()).join(" ")
        };
        install("6.1.0-9-amd64", true);
        install("6.1.0-10-amd64", false);
        assert_eq!(loaded(), "6.1.0-9-amd64 ram disk");
        install("6.1.0-10-amd64", true);
        assert_eq!(loaded(), "6.1.0-10-amd64 ram disk");
        label::zero(&volume, 4096 + SLOT..4097 + SLOT).unwrap();
        assert_eq!(loaded(), "6.1.0-9-amd64 ram disk");
    }
}
