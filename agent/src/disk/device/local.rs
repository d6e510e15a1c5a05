//! Selects the disks of this machine that form the local half of the mirror.

use super::layout::label::{self, framed, unframed};
use super::layout::{DATA, DISKS_MAX, Disk, LABEL, Layout, SETUP};
use crate::disk::spare::SpareIdentity;
use serde::{Deserialize, Serialize};
use std::io;

/// The setup stored next to the label of the system disk. Agents built from release 1a15dda did not write it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) layout: Layout,
    /// For each additional disk: its WWID, and how many of its sectors the mirror uses.
    further: Vec<(String, u64)>,
    /// Set on a former spare.
    pub(crate) identity: Option<SpareIdentity>,
    /// On a former spare, the WWIDs of the other disks that held data when it took over, and have not been blank since. `None` until
    /// they were listed.
    #[serde(default)]
    pub(crate) foreign: Option<Vec<String>>,
}

pub(crate) struct LocalHalf {
    pub(crate) system: Disk,
    /// The additional disks, each with the number of sectors that the mirror uses. The system disk holds the rest.
    pub(crate) further: Vec<(Disk, u64)>,
}

fn by_wwid(wwid: &str) -> Option<Disk> {
    let mut found = Disk::local().filter(|disk| disk.wwid().as_deref() == Some(wwid));
    found.next().filter(|_| found.next().is_none())
}

impl LocalHalf {
    /// The disks that `setup` names.
    pub(crate) fn find(system: Disk, setup: Option<&Setup>) -> io::Result<LocalHalf> {
        let find = |(wwid, used): &(String, u64)| {
            let missing = || io::Error::other(format!("the mirrored disk with the WWID {wwid:?} is missing"));
            Ok((by_wwid(wwid).ok_or_else(missing)?, *used))
        };
        let further = setup.iter().flat_map(|setup| &setup.further).map(find).collect::<io::Result<_>>()?;
        Ok(LocalHalf { system, further })
    }

    /// Chooses the local disks to fill from the volume. The candidates are blank disks, the previous system disk `before`, and the disks
    /// that were mirrored together with it.
    pub(crate) fn choose(layout: &Layout, before: Option<&Disk>) -> io::Result<Option<LocalHalf>> {
        let setup = before.map(read_setup).transpose()?.flatten();
        let further = setup.iter().flat_map(|setup| &setup.further).filter_map(|(wwid, _)| by_wwid(wwid));
        let used = Vec::from_iter(further.chain(before.cloned()));
        let is_free = |disk: &Disk| used.contains(disk) || disk.is_blank();
        let free = Disk::local().filter(|disk| disk.has_small_sectors() && is_free(disk)).map(|disk| {
            let has_wwid = disk.wwid().is_some_and(|wwid| by_wwid(&wwid).is_some());
            Ok(CandidateDisk { sectors: disk.sectors()?, has_wwid, is_labelled: before == Some(&disk), disk })
        });
        Ok(assign(layout, free.collect::<io::Result<_>>()?))
    }

    pub(crate) fn record(
        &self,
        layout: &Layout,
        identity: Option<SpareIdentity>,
        foreign: Option<Vec<String>>,
    ) -> io::Result<()> {
        let named = |(disk, used): &(Disk, u64)| {
            let none = || io::Error::other(format!("{} has no WWID", disk.node().display()));
            Ok((disk.wwid().ok_or_else(none)?, *used))
        };
        let further = self.further.iter().map(named).collect::<io::Result<_>>()?;
        write_setup(&self.system, &Setup { layout: layout.clone(), further, identity, foreign })
    }

    /// The other disks of a former spare that its system must not see. They may hold anything, such as a member of the same RAID 1 with a
    /// higher event count. Records them, so that a disk can be used once it has been blank at a start.
    pub(crate) fn find_foreign_disks(&self) -> io::Result<Vec<Disk>> {
        let others = Disk::local().filter(|disk| self.disks().all(|it| it != disk));
        let Some(mut setup) = read_setup(&self.system)? else { return Ok(others.collect()) };

        let others = Vec::from_iter(others.map(|disk| OtherDisk {
            wwid: disk.wwid(),
            is_blank: disk.is_blank(),
            disk,
        }));
        let foreign = still_foreign(setup.foreign.as_deref(), &others);
        // Without a WWID, a disk would not be known again once it has data.
        let is_foreign = |it: &OtherDisk| it.wwid.as_ref().is_none_or(|wwid| foreign.contains(wwid));
        let found = others.into_iter().filter(is_foreign).map(|it| it.disk).collect();

        if setup.foreign.as_ref() != Some(&foreign) {
            setup.foreign = Some(foreign);
            write_setup(&self.system, &setup)?;
        }
        Ok(found)
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = &Disk> {
        [&self.system].into_iter().chain(self.further.iter().map(|(disk, _)| disk))
    }
}

struct OtherDisk {
    disk: Disk,
    wwid: Option<String>,
    is_blank: bool,
}

/// A foreign disk that is missing at one start stays foreign.
fn still_foreign(known: Option<&[String]>, others: &[OtherDisk]) -> Vec<String> {
    let wwids = |is_blank: bool| {
        others.iter().filter(move |it| it.is_blank == is_blank).filter_map(|it| it.wwid.clone())
    };
    match known {
        None => wwids(false).collect(),
        Some(known) => {
            known.iter().filter(|wwid| wwids(true).all(|blank| blank != **wwid)).cloned().collect()
        }
    }
}

#[derive(Clone)]
struct CandidateDisk {
    disk: Disk,
    sectors: u64,
    has_wwid: bool,
    is_labelled: bool,
}

/// Assigns one physical disk to each disk of the layout if possible, because only then can the system boot without the disk guard. Otherwise
/// concatenates as many disks as needed.
fn assign(layout: &Layout, mut free: Vec<CandidateDisk>) -> Option<LocalHalf> {
    // Prefer the labelled disk, so that the machine does not get a second label.
    free.sort_by_key(|it| (!it.is_labelled, it.sectors));
    let system = free.remove(free.iter().position(|it| it.sectors >= layout.system())?);
    free.retain(|it| it.has_wwid);
    free.sort_by_key(|it| it.sectors);
    let mut left = free.clone();
    let smallest = |sectors: &u64| {
        let at = left.iter().position(|it| it.sectors >= *sectors)?;
        Some((left.remove(at).disk, *sectors))
    };
    let further = layout.further.iter().map(smallest).collect::<Option<_>>().or_else(|| {
        // Round down to whole MiB, so that the data on the next disk stays aligned.
        let usable = |it: &CandidateDisk| it.sectors / DATA * DATA;
        let (mut missing, mut further) = (layout.sectors.saturating_sub(usable(&system)), vec![]);
        while missing > 0 {
            let next = free.pop().filter(|it| usable(it) > 0 && further.len() + 1 < DISKS_MAX)?;
            let used = usable(&next).min(missing);
            further.push((next.disk, used));
            missing -= used;
        }
        Some(further)
    })?;
    Some(LocalHalf { system: system.disk, further })
}

pub(crate) fn read_setup(disk: &Disk) -> io::Result<Option<Setup>> {
    Ok(unframed(&label::read(&disk.node(), SETUP..LABEL)?))
}

pub(crate) fn write_setup(disk: &Disk, setup: &Setup) -> io::Result<()> {
    label::write(&disk.node(), SETUP, &framed(setup, LABEL - SETUP)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sizes are in MiB, and a disk is named by its size.
    fn assigned(system: u64, further: &[u64], free: &[u64]) -> Option<String> {
        let layout = Layout::new(system * DATA, further.iter().map(|it| it * DATA).collect());
        let candidate = |mib: &u64| CandidateDisk {
            disk: Disk(mib.to_string().into()),
            sectors: mib * DATA,
            has_wwid: true,
            is_labelled: false,
        };
        let half = assign(&layout, free.iter().map(candidate).collect())?;
        let further = half.further.iter().map(|(disk, used)| format!(" {}:{}", disk.name(), used / DATA));
        Some(half.system.name() + &further.collect::<String>())
    }

    #[test]
    fn a_disk_is_foreign_from_the_take_over_until_it_is_blank() {
        let disk = |wwid: &str, is_blank| OtherDisk {
            disk: Disk(wwid.into()),
            wwid: Some(wwid.to_owned()),
            is_blank,
        };

        let at_take_over = still_foreign(None, &[disk("old", false), disk("blank", true)]);
        assert_eq!(at_take_over, ["old"]);
        assert_eq!(
            still_foreign(Some(&at_take_over), &[disk("blank", false), disk("added", false)]),
            ["old"]
        );
        assert_eq!(still_foreign(Some(&at_take_over), &[disk("old", true)]), [""; 0]);
    }

    #[test]
    fn a_spare_takes_a_disk_for_each_or_else_any_that_add_up() {
        assert_eq!(assigned(10, &[], &[30, 9, 20]).unwrap(), "20");
        assert_eq!(assigned(10, &[50, 5], &[99, 60, 6, 10]).unwrap(), "10 60:50 6:5");
        assert_eq!(assigned(10, &[50], &[99]).unwrap(), "99");
        assert_eq!(assigned(10, &[50], &[20, 30, 25]).unwrap(), "20 30:30 25:10");
        assert_eq!(assigned(10, &[50], &[20, 30]), None);
        assert_eq!(assigned(10, &[], &[9, 9]), None);
    }
}
