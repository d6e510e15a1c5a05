//! Wait conditions and checks for the trials with local disks.

use super::ensure;
use super::setup::{LocalDisks, disk_file, further_file};
use crate::lab::hardware::fabric::NicRole;
use crate::lab::lab::{COUNTS_AFTER_MIN, Lab};
use crate::lab::ledger::{self, CounterRecord};
use crate::lab::moves::{CompletedMove, PendingMove};
use crate::lab::trial::{go_on, stop};
use demo::harness::error::{HarnessError, system};
use demo::harness::wait::WaitStatus;
use ha_api::types::InstanceDetail;
use policies::{CopyStage, DiskCopy, Epoch, InstanceRecord, Waiting, causes};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Before this byte, each half has its own metadata.
const MIRRORED_FROM: u64 = 1 << 20;
const BLOCK: usize = 64 << 10;

impl Lab {
    pub(super) async fn record<T>(
        &self,
        what: &str,
        found: impl Fn(&InstanceRecord) -> Option<T>,
    ) -> Result<T, HarnessError> {
        let look = async || {
            Ok(
                match self.members.cluster.get::<InstanceDetail>("ask for web-1", "/v1/instances/web-1").await
                {
                    Ok(InstanceDetail { record, .. }) => found(&record)
                        .map_or_else(|| WaitStatus::NotYet(format!("{:?}", record.copy)), WaitStatus::There),
                    Err(error) => WaitStatus::NotYet(causes(&error)),
                },
            )
        };
        self.members.look(what, look).await
    }

    pub(super) async fn copy(&self, what: &str, is: impl Fn(&DiskCopy) -> bool) -> Result<(), HarnessError> {
        self.record(&format!("the copy to be {what}"), |record| {
            record.copy.as_deref().is_some_and(&is).then_some(())
        })
        .await
    }

    /// And the local disk is filled, or after a restart compared.
    pub(in crate::lab) async fn whole(&self) -> Result<(), HarnessError> {
        // An emulated processor takes minutes for it, so only a standstill counts as late.
        for step in (10..100).step_by(10) {
            let is_past =
                |copy: &DiskCopy| copy.percent.map_or(copy.stage == CopyStage::Whole, |it| it >= step);
            self.copy(&format!("at {step} %"), is_past).await?;
        }
        self.copy("whole", |copy| copy.stage == CopyStage::Whole && copy.percent.is_none()).await?;

        for step in (10..=100).step_by(10) {
            let is_past = |copy: &DiskCopy| {
                !copy.is_uncompared || copy.verifying.and_then(|it| it.percent) >= Some(step)
            };
            self.copy(&format!("compared to {step} %"), is_past).await?;
        }
        self.copy("compared", |copy| !copy.is_uncompared).await?;
        self.copy("of all mounts and disks", |copy| copy.unprotected.is_empty()).await
    }

    /// Returns once the leader has refused the machine's failover, for a reason that `is_expected` accepts.
    pub(super) async fn waits_for_approval(
        &self,
        machine: u8,
        is_expected: fn(&Waiting) -> bool,
    ) -> Result<(), HarnessError> {
        let look = async || {
            Ok(match self.node(machine).await?.record.withheld {
                Some(reason) if is_expected(&reason) => WaitStatus::There(()),
                other => WaitStatus::NotYet(format!("{other:?}")),
            })
        };
        self.members.look("the failover to wait for an approval", look).await
    }

    pub(super) async fn behind(&self) -> Result<(), HarnessError> {
        self.copy("behind", |copy| copy.stage == CopyStage::Apart && copy.older.is_some()).await
    }

    /// Waits for this on a console, after its first `seen` bytes.
    pub(super) async fn says(&self, machine: u8, seen: usize, text: &str) -> Result<(), HarnessError> {
        let look = async || {
            let is_said = self.console(machine)?.get(seen..).is_some_and(|said| said.contains(text));
            Ok(if is_said {
                WaitStatus::There(())
            } else {
                WaitStatus::NotYet("its console does not say so".to_owned())
            })
        };
        self.members.look(&format!("node-{machine} to say {text:?}"), look).await
    }

    pub(super) fn local_ledger(&self, machine: u8) -> Result<Vec<CounterRecord>, HarnessError> {
        ledger::entries(&self.read_ledger(&disk_file(&self.dir, machine))?)
            .map_err(|why| HarnessError::Unexpected(format!("the disk of node-{machine}: {why}")))
    }

    /// Waits until the instance has counted on for a while, and returns the count.
    pub(super) async fn counts(&self) -> Result<u64, HarnessError> {
        let enough = self.served(1, |_| true).await?.count + COUNTS_AFTER_MIN;
        Ok(self.served(1, |served| served.count >= enough).await?.count)
    }

    /// Once the copy is whole, it and the local disks have the same bytes, and the same counts without a gap.
    pub(super) async fn both_agree(&self) -> Result<(), HarnessError> {
        self.whole().await?;
        let (count, (machine, _)) = (self.counts().await?, self.placed(1).await?);
        let (mut local, mut copy) = (self.local_ledger(machine)?, self.ledger(1)?);
        // The ledger is a ring, and is written while it is read.
        let is_settled = |entry: &CounterRecord| (count.saturating_sub(4000)..=count).contains(&entry.count);
        local.retain(is_settled);
        copy.retain(is_settled);
        let wrong = ledger::faults(&local);
        ensure(wrong.is_empty(), || wrong.join("; "))?;
        ensure(local == copy && local.last().is_some_and(|last| last.count == count), || {
            format!(
                "node-{machine}'s disk has {} counts up to {count}, and the copy {}",
                local.len(),
                copy.len()
            )
        })?;
        self.halves_match(machine).await
    }

    /// The server writes meanwhile, so a block that differs is read again.
    async fn halves_match(&self, machine: u8) -> Result<(), HarnessError> {
        let LocalDisks { install, mib, .. } = self.local_disks()?;
        let open = |file: PathBuf| File::open(&file).map_err(system(format!("open {}", file.display())));
        let (copy, disk) = (open(self.storage.copy_file()?)?, open(disk_file(&self.dir, machine))?);
        let further = open(further_file(&self.dir, machine))?;
        let (disk_bytes, further_bytes) = (mib << 20, install.protected_further_mib() << 20);
        let differs = |at: u64| {
            let (local, from) = at.checked_sub(disk_bytes).map_or((&disk, at), |from| (&further, from));
            let (mut ours, mut theirs) = (vec![0; BLOCK], vec![0; BLOCK]);
            let read =
                local.read_exact_at(&mut ours, from).and_then(|()| copy.read_exact_at(&mut theirs, at));
            read.map(|()| ours != theirs).map_err(system("compare the disk with its copy"))
        };
        let mut blocks = Vec::from_iter((MIRRORED_FROM..disk_bytes + further_bytes).step_by(BLOCK));
        let look = async || {
            for at in std::mem::take(&mut blocks) {
                blocks.extend(differs(at)?.then_some(at));
            }
            Ok(match blocks.first() {
                None => WaitStatus::There(()),
                Some(at) => {
                    WaitStatus::NotYet(format!("{} blocks differ, the first at byte {at}", blocks.len()))
                }
            })
        };
        self.members.look(&format!("node-{machine}'s disks to equal the copy"), look).await
    }

    pub(super) fn local_disks(&self) -> Result<LocalDisks, HarnessError> {
        self.layout
            .local_disks
            .ok_or_else(|| HarnessError::Unexpected("this lab has no local disks".to_owned()))
    }

    /// The ledger's part of a disk, of its copy, or of the peer's volume.
    pub(in crate::lab) fn read_ledger(&self, file: &Path) -> Result<Vec<u8>, HarnessError> {
        let (at, mut bytes) = (self.local_disks()?.install.ledger_at(), vec![]);
        let read = File::open(file).and_then(|mut disk| {
            disk.seek(SeekFrom::Start(at))?;
            disk.take(ledger::VOLUME_BYTES).read_to_end(&mut bytes)
        });
        read.map(|_| bytes).map_err(system(format!("read {}", file.display())))
    }

    /// As if the write of this count had not reached the volume.
    pub(super) fn drop_from_copy(&self, count: u64) -> Result<(), HarnessError> {
        let at = self.local_disks()?.install.ledger_at() + ledger::offset(count);
        let copy = File::options().write(true).open(self.storage.copy_file()?);
        copy.and_then(|copy| copy.write_all_at(&[0; ledger::SECTOR], at)).map_err(system("change the copy"))
    }

    /// The storage stands still during `work`, and goes on even if that fails.
    pub(super) async fn without_storage<T>(
        &self,
        work: impl Future<Output = Result<T, HarnessError>>,
    ) -> Result<T, HarnessError> {
        stop(&self.storage.tgtd)?;
        let done = work.await;
        go_on(&self.storage.tgtd)?;
        done
    }

    /// Fails if there was a failover since.
    pub(super) async fn stayed(&self, before: &PendingMove) -> Result<(), HarnessError> {
        let (machine, epoch) = self.placed(1).await?;
        ensure(epoch == before.epoch, || format!("web-1 was moved to node-{machine}"))
    }

    /// How many counts of that epoch the old node's disk has and the copy lacks.
    pub(super) fn lacking(&self, old: u8, epoch: Epoch) -> Result<u64, HarnessError> {
        let newest = |entries: Vec<CounterRecord>| {
            entries.iter().rev().find(|entry| entry.epoch <= epoch).map_or(0, |entry| entry.count)
        };
        Ok(newest(self.local_ledger(old)?).saturating_sub(newest(self.ledger(1)?)))
    }

    /// How many counts the copy has and this machine's disk lacks.
    pub(super) fn lacking_locally(&self, machine: u8) -> Result<u64, HarnessError> {
        let newest = |entries: Vec<CounterRecord>| entries.last().map_or(0, |entry| entry.count);
        Ok(newest(self.ledger(1)?).saturating_sub(newest(self.local_ledger(machine)?)))
    }

    /// The end of a failover. The copy of a local disk may lack nothing but the one count that was being written.
    pub(in crate::lab) async fn loses_nothing(
        &self,
        moving: PendingMove,
    ) -> Result<CompletedMove, HarnessError> {
        let (epoch, has_disk) = (moving.epoch, self.layout.local_disks.is_some() && moving.instance == 1);
        let moved = moving.end(self).await?;
        if !has_disk {
            return Ok(moved);
        }
        let lacking = self.lacking(moved.from, epoch)?;
        ensure(lacking <= 1, || format!("the copy lacks {lacking} counts of node-{}'s disk", moved.from))?;
        Ok(moved)
    }

    /// The end of one that goes back: the count that it goes on from.
    pub(super) async fn goes_back(&self, moving: &PendingMove) -> Result<u64, HarnessError> {
        self.served(1, |served| served.epoch > moving.epoch).await?;
        self.members.calm().await?;
        let entries = self.ledger(1)?;
        Ok(entries.iter().rev().find(|entry| entry.epoch <= moving.epoch).map_or(0, |entry| entry.count))
    }
}

/// Bytes that a machine has sent on its storage network.
pub(super) fn sent(machine: u8) -> Result<u64, HarnessError> {
    let counters =
        std::fs::read_to_string("/proc/thread-self/net/dev").map_err(system("read the ports' counters"))?;
    let port = format!("{}:", NicRole::Infra.port(machine));
    let bytes = counters
        .lines()
        .find_map(|line| line.trim().strip_prefix(&port)?.split_whitespace().next()?.parse().ok());
    bytes.ok_or_else(|| HarnessError::Unexpected(format!("there is no port {port}")))
}
