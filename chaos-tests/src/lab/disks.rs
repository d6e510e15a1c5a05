//! What can go wrong for a server that runs from its own disk, and what must come of it (`docs/local-disks.md`).
//!
//! Why it exists: `make lab-disks`. What it never does: look into the product; it asks clients, disks, the volume and the API.

use super::disks_setup::{self, Generator, disk_file};
use super::fabric::Card;
use super::lab::{COUNTS_AFTER_MIN, Lab};
use super::ledger::{self, Entry};
use super::moving::{Moved, Moving};
use super::phases::seconds;
use super::trial::{go_on, stop};
use super::{MACHINES, at};
use crate::clock::now;
use crate::demo::error::system;
use crate::demo::process::answer;
use crate::demo::tally::Tally;
use crate::demo::wait::Look;
use crate::demo::{DemoError, Home};
use crate::field::control;
use crate::rack::{Fault, MoodChange};
use clap::ValueEnum;
use nix::sys::signal::Signal;
use policies::{CopyStage, DiskCopy, Epoch, InstanceRecord, MemberId, Millis, causes};
use std::fmt;
use std::path::Path;
use supervisor::api::answers::InstanceDetail;

/// What catching up may send after 100 MiB were changed.
const SENT_MAX: u64 = 130 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trial {
    /// The storage stands still, 100 MiB are changed meanwhile, and it goes on
    StorageAway,
    /// The storage refuses writes while no member answers
    StorageRefuses,
    /// The node loses power and starts again while the cluster is disarmed
    Restart,
    /// node-1 hangs, and is switched on again when its instance is elsewhere. Run it before any other failover
    Returns,
    /// The node hangs
    Hang,
    /// It hangs, and the spare waits hot
    Hot,
    /// It loses its power supply, and so does the spare while its disk is being filled
    SpareDies,
    /// It hangs with a dead BMC, and goes on when its instance is elsewhere
    Thaw,
    /// It hangs while the copy is behind
    Behind,
    /// An operator goes back to a backup
    Restore,
    /// It hangs while the copy is renewed in rounds
    Rounds,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&crate::command::word(self))
    }
}

impl Lab {
    /// As [`Lab::build`], with Debian on node-1's disk; returns when the copy of that is whole.
    ///
    /// # Errors
    /// [`DemoError`] with what did not come, or did not start.
    pub async fn build_with_disks(
        home: &Home,
        generator: Generator,
        tell: &dyn Fn(&str),
    ) -> Result<Lab, DemoError> {
        let lab = Lab::build_outside(home, disks_setup::layout(generator), tell).await?;
        // One emulated processor serves the disk, the volume and the ledger.
        let limits = ["detection.suspect_after=5s", "detection.gray_after=60s", "takeover.kexec_max=4m"];
        lab.members.set_policy(&limits, "a laboratory on one computer").await?;
        tell("disks.loss_max=0s: the copy is made");
        lab.members
            .set_policy(&["disks.loss_max=0s", "backups.kept=2"], "the disk is to be protected")
            .await?;
        lab.whole().await?;
        Ok(lab)
    }

    async fn record<T>(
        &self,
        what: &str,
        found: impl Fn(&InstanceRecord) -> Option<T>,
    ) -> Result<T, DemoError> {
        let look = async || {
            Ok(
                match self.members.cluster.get::<InstanceDetail>("ask for web-1", "/v1/instances/web-1").await
                {
                    Ok(InstanceDetail { record, .. }) => {
                        found(&record).map_or_else(|| Look::NotYet(format!("{:?}", record.copy)), Look::There)
                    }
                    Err(error) => Look::NotYet(causes(&error)),
                },
            )
        };
        self.members.look(what, look).await
    }

    async fn copy(&self, what: &str, is: impl Fn(&DiskCopy) -> bool) -> Result<(), DemoError> {
        self.record(&format!("the copy to be {what}"), |record| {
            record.copy.as_deref().is_some_and(&is).then_some(())
        })
        .await
    }

    /// And the local disk is filled.
    async fn whole(&self) -> Result<(), DemoError> {
        // An emulated processor takes minutes for it, so only a standstill counts as late.
        for step in [20, 40, 60, 80] {
            let is_past =
                |copy: &DiskCopy| copy.percent.map_or(copy.stage == CopyStage::Whole, |it| it >= step);
            self.copy(&format!("at {step} %"), is_past).await?;
        }
        self.copy("whole", |copy| copy.stage == CopyStage::Whole && copy.percent.is_none()).await
    }

    async fn behind(&self) -> Result<(), DemoError> {
        self.copy("behind", |copy| copy.stage == CopyStage::Apart && copy.older.is_some()).await
    }

    /// Waits for this on a console, after its first `seen` bytes.
    async fn says(&self, machine: u8, seen: usize, text: &str) -> Result<(), DemoError> {
        let look = async || {
            let is_said = self.console(machine)?.get(seen..).is_some_and(|said| said.contains(text));
            Ok(if is_said { Look::There(()) } else { Look::NotYet("its console does not say so".to_owned()) })
        };
        self.members.look(&format!("node-{machine} to say {text:?}"), look).await
    }

    fn local_ledger(&self, machine: u8) -> Result<Vec<Entry>, DemoError> {
        ledger::entries(&disks_setup::read_ledger(&disk_file(&self.dir, machine))?)
            .map_err(|why| DemoError::Unexpected(format!("the disk of node-{machine}: {why}")))
    }

    /// Waits until the instance has counted on for a while, and returns the count.
    async fn counts(&self) -> Result<u64, DemoError> {
        let enough = self.served(1, |_| true).await?.count + COUNTS_AFTER_MIN;
        Ok(self.served(1, |served| served.count >= enough).await?.count)
    }

    /// Once the copy is whole, it and the local disk have the same counts, without a gap.
    async fn both_agree(&self) -> Result<(), DemoError> {
        self.whole().await?;
        let (count, (machine, _)) = (self.counts().await?, self.placed(1).await?);
        let (mut local, mut copy) = (self.local_ledger(machine)?, self.ledger(1)?);
        // The ledger is a ring, and is written while it is read.
        let is_settled = |entry: &Entry| (count.saturating_sub(4000)..=count).contains(&entry.count);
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
        })
    }

    /// How many counts of that epoch the old node's disk has and the copy lacks.
    fn lacking(&self, old: u8, epoch: Epoch) -> Result<u64, DemoError> {
        let newest = |entries: Vec<Entry>| {
            entries.iter().rev().find(|entry| entry.epoch <= epoch).map_or(0, |entry| entry.count)
        };
        Ok(newest(self.local_ledger(old)?).saturating_sub(newest(self.ledger(1)?)))
    }

    /// The end of a failover that may lose nothing but the one count that was being written.
    async fn loses_nothing(&self, moving: Moving) -> Result<Moved, DemoError> {
        let epoch = moving.epoch;
        let moved = moving.end(self).await?;
        let lacking = self.lacking(moved.from, epoch)?;
        ensure(lacking <= 1, || format!("the copy lacks {lacking} counts of node-{}'s disk", moved.from))?;
        Ok(moved)
    }

    /// The end of one that goes back: the count that it goes on from.
    async fn goes_back(&self, moving: &Moving) -> Result<u64, DemoError> {
        self.served(1, |served| served.epoch > moving.epoch).await?;
        self.members.calm().await?;
        let entries = self.ledger(1)?;
        Ok(entries.iter().rev().find(|entry| entry.epoch <= moving.epoch).map_or(0, |entry| entry.count))
    }
}

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), DemoError> {
    if holds { Ok(()) } else { Err(DemoError::Unexpected(otherwise())) }
}

/// Runs these, a line for each; between them the disks of all other machines are wiped, and those become spares.
///
/// # Errors
/// [`DemoError::DidNotHold`] if one of them did not hold; the lab itself stops the rest.
pub async fn test(lab: &mut Lab, trials: &[Trial], tell: &dyn Fn(&str)) -> Result<(), DemoError> {
    let mut tally = Tally::new(tell);
    for trial in trials {
        let judged = async {
            let seen = trial.run(lab).await?;
            lab.both_agree().await.map(|()| seen)
        };
        tally.run(trial, judged).await;
        lab.repair().await?;
        let (home, _) = lab.placed(1).await?;
        (1..=MACHINES).filter(|it| *it != home).try_for_each(|it| disks_setup::wipe(&lab.dir, it))?;
        lab.check()?;
    }
    tally.end(&lab.dir)
}

impl Trial {
    async fn run(self, lab: &Lab) -> Result<String, DemoError> {
        if self == Trial::Hot {
            lab.warm().await?;
        }
        let moving = Moving::begin(lab, 1).await?;
        match self {
            Trial::StorageAway => storage_away(lab, &moving).await,
            Trial::StorageRefuses => storage_refuses(lab, &moving).await,
            Trial::Restart => restart(lab, &moving).await,
            Trial::Returns => returns(lab, moving).await,
            Trial::Hang | Trial::Hot => {
                lab.fault(moving.from, Fault::Hang).await?;
                Ok(lab.loses_nothing(moving).await?.to_string())
            }
            Trial::SpareDies => spare_dies(lab, moving).await,
            Trial::Thaw => thaw(lab, moving).await,
            Trial::Behind => behind(lab, &moving).await,
            Trial::Restore => restore(lab, &moving).await,
            Trial::Rounds => rounds(lab, &moving).await,
        }
    }
}

/// Lets the instance write 100 MiB, and says how long that took.
async fn change() -> Result<Millis, DemoError> {
    let (url, began) = (format!("http://{}/cgi-bin/change", at::instance(1)), now());
    let words = ["--silent", "--show-error", "--fail", "--max-time", "250", &url];
    let said = answer(Path::new("curl"), words, &[]).await?;
    ensure(said.trim() == "changed", || format!("web-1 answers {said:?}"))?;
    Ok(now().since(began))
}

/// Bytes that a machine has sent on its storage network.
fn sent(machine: u8) -> Result<u64, DemoError> {
    let counters =
        std::fs::read_to_string("/proc/thread-self/net/dev").map_err(system("read the ports' counters"))?;
    let port = format!("{}:", Card::Infra.port(machine));
    let bytes = counters
        .lines()
        .find_map(|line| line.trim().strip_prefix(&port)?.split_whitespace().next()?.parse().ok());
    bytes.ok_or_else(|| DemoError::Unexpected(format!("there is no port {port}")))
}

async fn storage_away(lab: &Lab, before: &Moving) -> Result<String, DemoError> {
    let mirrored = change().await?;
    let (began, count) = (now(), lab.served(1, |_| true).await?.count);
    stop(&lab.storage.tgtd)?;
    let apart = async {
        lab.behind().await?;
        let paused = lab.served(1, |served| served.count > count + 3).await?.at.since(began);
        Ok::<_, DemoError>((paused, change().await?, sent(before.from)?))
    };
    let apart = apart.await;
    go_on(&lab.storage.tgtd)?;
    let (paused, alone, sent_before) = apart?;
    lab.whole().await?;
    let sent = sent(before.from)? - sent_before;
    ensure((100 << 20..SENT_MAX).contains(&sent), || format!("catching up sent {} MiB", sent >> 20))?;
    stayed(lab, before).await?;
    Ok(format!(
        "writes went on after {} s; 100 MiB took {} s mirrored and {} s alone; catching up sent {} MiB",
        seconds(paused),
        seconds(mirrored),
        seconds(alone),
        sent >> 20
    ))
}

/// Without members there is no leave, so whatever the local disk gains meanwhile was written against the rule.
async fn storage_refuses(lab: &Lab, before: &Moving) -> Result<String, DemoError> {
    let members = Vec::from_iter((1..=3).filter_map(|id| lab.members.cluster.pid(MemberId(id))));
    let signal = |signal| members.iter().try_for_each(|pid| control::signal(*pid, signal));
    let seen = lab.console(before.from)?.len();
    signal(Signal::SIGSTOP)?;
    let refused = async {
        lab.storage.protect_copy(true).await?;
        lab.says(before.from, seen, "writes wait for the volume").await?;
        lab.lacking(before.from, before.epoch)
    };
    let lacking = refused.await;
    signal(Signal::SIGCONT)?;
    let alone = async {
        lab.behind().await?;
        lab.says(before.from, seen, "cannot write /dev/sd").await?;
        lab.counts().await?;
        // It has not begun to catch up, which would leave a spare nothing to start from.
        lab.behind().await
    };
    let alone = alone.await;
    lab.storage.protect_copy(false).await?;
    let lacking = alone.and(lacking)?;
    ensure(lacking <= 1, || format!("{lacking} counts were written without leave"))?;
    stayed(lab, before).await.map(|()| "no write went on without leave".to_owned())
}

async fn stayed(lab: &Lab, before: &Moving) -> Result<(), DemoError> {
    let (machine, epoch) = lab.placed(1).await?;
    ensure(epoch == before.epoch, || format!("web-1 was moved to node-{machine}"))
}

async fn restart(lab: &Lab, before: &Moving) -> Result<String, DemoError> {
    lab.members.cluster.hactl(["disarm", "--reason", "a trial"]).await?;
    lab.fault(before.from, Fault::PowerOff).await?;
    let count = lab.local_ledger(before.from)?.last().map_or(0, |entry| entry.count);
    lab.fault(before.from, Fault::PowerOn).await?;
    lab.served(1, |served| served.count > count + COUNTS_AFTER_MIN).await?;
    lab.await_health().await?;
    lab.members.cluster.hactl(["arm", "--reason", "a trial"]).await?;
    stayed(lab, before).await.map(|()| format!("node-{} counts on from {count}", before.from))
}

/// With its BMC dead, only the guard stands between the old disk and a second start.
async fn returns(lab: &Lab, moving: Moving) -> Result<String, DemoError> {
    ensure(moving.epoch == Epoch(1), || {
        "only node-1 starts from its own disk; run this trial earlier".to_owned()
    })?;
    lab.fault(1, Fault::Hang).await?;
    let moved = lab.loses_nothing(moving).await?;
    let disk = || std::fs::read(disk_file(&lab.dir, 1)).map_err(system("read node-1's disk"));
    let (before, seen) = (disk()?, lab.console(1)?.len());
    lab.mood(1, MoodChange::Dead).await?;
    lab.fault(1, Fault::PowerOn).await?;
    lab.says(1, seen, "reboot: Power down").await?;
    ensure(disk()? == before, || "node-1 has written to its disk".to_owned())?;
    Ok(format!("{moved}; node-1 switched itself off, its disk untouched"))
}

async fn spare_dies(lab: &Lab, first: Moving) -> Result<String, DemoError> {
    lab.fault(first.from, Fault::PowerLoss).await?;
    lab.served(1, |served| served.epoch > first.epoch).await?;
    lab.members.calm().await?;
    let second = Moving::begin(lab, 1).await?;
    let percent = lab.record("web-1", |record| Some(record.copy.as_ref()?.percent)).await?;
    let percent =
        percent.ok_or_else(|| DemoError::Unexpected("the spare's disk is filled already".to_owned()))?;
    lab.fault(second.from, Fault::PowerLoss).await?;
    let lacking = lab.lacking(first.from, first.epoch)?;
    ensure(lacking <= 1, || format!("the copy lacks {lacking} counts"))?;
    Ok(format!("at {percent} % of the filling: {}", second.end(lab).await?))
}

/// The old node cannot reach the volume and gets no leave, so it writes nothing more to its own disk either.
async fn thaw(lab: &Lab, moving: Moving) -> Result<String, DemoError> {
    let (old, epoch) = (moving.from, moving.epoch);
    lab.mood(old, MoodChange::Dead).await?;
    lab.fault(old, Fault::Freeze).await?;
    let moved = lab.loses_nothing(moving).await?;
    let seen = lab.console(old)?.len();
    lab.fault(old, Fault::Thaw).await?;
    lab.says(old, seen, "no orders for the disk").await?;
    lab.counts().await?;
    let lacking = lab.lacking(old, epoch)?;
    ensure(lacking <= 1, || format!("thawed, node-{old} wrote {lacking} counts to its disk"))?;
    Ok(format!("{moved}; thawed, it acknowledged nothing"))
}

async fn behind(lab: &Lab, moving: &Moving) -> Result<String, DemoError> {
    stop(&lab.storage.tgtd)?;
    let alone = async {
        lab.behind().await?;
        lab.counts().await?;
        lab.fault(moving.from, Fault::Hang).await
    };
    let alone = alone.await;
    go_on(&lab.storage.tgtd)?;
    alone?;
    let look = async || {
        let said = lab.members.cluster.hactl(["explain", "web-1"]).await?;
        Ok(if said.contains("hactl failover approve web-1") { Look::There(()) } else { Look::NotYet(said) })
    };
    lab.members.look("the failover to wait for approval", look).await?;
    stayed(lab, moving).await?;
    lab.members.cluster.hactl(["failover", "approve", "web-1", "--reason", "a trial"]).await?;
    let from = lab.goes_back(moving).await?;
    let lost = lab.lacking(moving.from, moving.epoch)?;
    ensure(from >= moving.count && lost >= COUNTS_AFTER_MIN, || {
        format!("it went on from {from}, and lost {lost}")
    })?;
    Ok(format!("waited for approval; lost the {lost} counts that were written alone"))
}

async fn restore(lab: &Lab, moving: &Moving) -> Result<String, DemoError> {
    lab.members.cluster.hactl(["instance", "backup", "web-1", "--reason", "a trial", "--wait"]).await?;
    let backup = lab.record("the backup", |record| Some(record.backups.last()?.id)).await?.to_string();
    let after = lab.served(1, |_| true).await?.count;
    let later = lab.counts().await?;
    lab.members
        .cluster
        .hactl(["instance", "restore", "web-1", &backup, "--reason", "a trial", "--yes", "web-1"])
        .await?;
    let from = lab.goes_back(moving).await?;
    ensure((moving.count..=after + 1).contains(&from), || {
        format!("backed up between {} and {after}, it went on from {from}", moving.count)
    })?;
    Ok(format!("had counted to {later}; went on from {from}, as in {backup}"))
}

async fn rounds(lab: &Lab, moving: &Moving) -> Result<String, DemoError> {
    lab.members.set_policy(&["disks.loss_max=90s"], "a trial").await?;
    lab.behind().await?;
    let count = lab.counts().await?;
    let since = now();
    lab.copy("renewed", |copy| {
        copy.stage == CopyStage::Apart && copy.older.is_some_and(|it| it.as_of > since)
    })
    .await?;
    lab.counts().await?;
    lab.fault(moving.from, Fault::Hang).await?;
    let from = lab.goes_back(moving).await?;
    lab.members.set_policy(&["disks.loss_max=0s"], "a trial").await?;
    ensure(from >= count, || format!("the round after count {count} left {from} on the volume"))?;
    Ok(format!(
        "went on from the last round, without approval; lost {} counts",
        lab.lacking(moving.from, moving.epoch)?
    ))
}
