//! What can go wrong for a server that runs from its own disk, and what must come of it (`docs/local-disks.md`).
//!
//! Why it exists: `make lab-disks`. What it never does: look into the product; it asks clients, disks, the volume and the API.

use super::disks_setup::{self, LocalDisks, disk_file};
use super::fabric::Card;
use super::lab::{COUNTS_AFTER_MIN, Lab};
use super::ledger::{self, Entry};
use super::moving::{Moved, Moving};
use super::phases::seconds;
use super::trial::{go_on, stop};
use super::{at, documents};
use crate::clock::now;
use crate::demo::error::system;
use crate::demo::process::answer;
use crate::demo::tally::Tally;
use crate::demo::wait::Look;
use crate::demo::watched::PATIENCE;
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
    /// node-1 hangs, starts from its disk again, and later takes its instance back. Run it before any other failover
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
    /// The same on the same node
    RestoreInPlace,
    /// It hangs, and an operator reads its old disk
    Offer,
    /// It hangs while the copy is renewed in rounds
    Rounds,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&crate::command::word(self))
    }
}

impl Lab {
    /// As [`Lab::build`], with Debian on node-1's disk, not yet protected.
    ///
    /// # Errors
    /// [`DemoError`] with what did not come, or did not start.
    pub async fn build_with_disks(
        home: &Home,
        disks: LocalDisks,
        tell: &dyn Fn(&str),
    ) -> Result<Lab, DemoError> {
        let lab = Lab::build_outside(home, disks_setup::layout(disks), tell).await?;
        // One emulated processor serves the disk, the volume and the ledger.
        let limits = ["detection.suspect_after=5s", "detection.gray_after=60s", "takeover.kexec_max=4m"];
        lab.members.set_policy(&limits, "a laboratory on one computer").await?;
        if disks.with_peer {
            // The same limits, but for the key that is refused for an instance that starts from the network.
            let (hactl, file) = (&lab.members.cluster, lab.dir.join("peer.toml"));
            std::fs::write(&file, hactl.hactl(["policy", "get", "quick"]).await?)
                .map_err(system("write a policy"))?;
            hactl
                .hactl(["policy", "set", "peer", "-f", &file.to_string_lossy(), "--reason", "for web-2"])
                .await?;
            lab.members.apply(&file, &documents::instance(2, lab.layout, "peer")).await?;
        }
        Ok(lab)
    }

    /// Returns when the copy of web-1's disk is whole.
    ///
    /// # Errors
    /// [`DemoError`] if it does not get there.
    pub async fn protect(&self, tell: &dyn Fn(&str)) -> Result<(), DemoError> {
        tell("disks.loss_max=0s: the copy is made");
        self.members
            .set_policy(&["disks.loss_max=0s", "backups.kept=2"], "the disk is to be protected")
            .await?;
        self.whole().await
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
    pub(super) async fn whole(&self) -> Result<(), DemoError> {
        // An emulated processor takes minutes for it, so only a standstill counts as late.
        for step in (10..100).step_by(10) {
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

    /// The end of a failover. The copy of a local disk may lack nothing but the one count that was being written.
    pub(super) async fn loses_nothing(&self, moving: Moving) -> Result<Moved, DemoError> {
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
            Trial::Restore | Trial::RestoreInPlace => {
                restore(lab, &moving, self == Trial::RestoreInPlace).await
            }
            Trial::Offer => {
                lab.fault(moving.from, Fault::Hang).await?;
                let old = lab.loses_nothing(moving).await?.from;
                offer(lab, old, async || Ok(()))
                    .await
                    .map(|()| format!("read all of node-{old}'s disk; a write was refused"))
            }
            Trial::Rounds => rounds(lab, &moving).await,
        }
    }
}

/// Lets an instance write 100 MiB, and says how long that took.
pub(super) async fn change(instance: u8) -> Result<Millis, DemoError> {
    let (url, began) = (format!("http://{}/cgi-bin/change", at::instance(instance)), now());
    let words = ["--silent", "--show-error", "--fail", "--max-time", "250", &url];
    let said = answer(Path::new("curl"), words, &[]).await?;
    ensure(said.trim() == "changed", || format!("web-{instance} answers {said:?}"))?;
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
    change(1).await?;
    let (began, count) = (now(), lab.served(1, |_| true).await?.count);
    stop(&lab.storage.tgtd)?;
    let apart = async {
        lab.behind().await?;
        let paused = lab.served(1, |served| served.count > count + 3).await?.at.since(began);
        change(1).await?;
        Ok::<_, DemoError>((paused, sent(before.from)?))
    };
    let apart = apart.await;
    go_on(&lab.storage.tgtd)?;
    let (paused, sent_before) = apart?;
    lab.whole().await?;
    let sent = sent(before.from)? - sent_before;
    ensure((100 << 20..SENT_MAX).contains(&sent), || format!("catching up sent {} MiB", sent >> 20))?;
    stayed(lab, before).await?;
    Ok(format!("writes went on after {} s; catching up sent {} MiB", seconds(paused), sent >> 20))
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
    let before = disk()?;
    let from_its_disk = async || {
        lab.fault(1, Fault::PowerOff).await?;
        lab.fault(1, Fault::PowerOn).await
    };
    offer(lab, 1, from_its_disk).await?;
    let seen = lab.console(1)?.len();
    lab.mood(1, MoodChange::Dead).await?;
    lab.fault(1, Fault::PowerOn).await?;
    lab.says(1, seen, "reboot: Power down").await?;
    ensure(disk()? == before, || "node-1 has written to its disk".to_owned())?;
    // Released with that disk, it is the first spare by name.
    lab.mend().await?;
    let back = Moving::begin(lab, 1).await?;
    lab.fault(back.from, Fault::Hang).await?;
    let back = lab.loses_nothing(back).await?;
    ensure(back.to == 1, || back.to_string())?;
    Ok(format!(
        "{moved}; node-1 offered its disk, switched itself off, and as a spare counted on from {}",
        back.first.count
    ))
}

/// QEMU's NBD client reads the old disk of a machine, which the BMC starts from the network unless `meanwhile` interferes.
async fn offer(
    lab: &Lab,
    old: u8,
    meanwhile: impl AsyncFn() -> Result<(), DemoError>,
) -> Result<(), DemoError> {
    let (node, file) = (format!("node-{old}"), disk_file(&lab.dir, old));
    let (before, seen) = (file.with_extension("before"), lab.console(old)?.len());
    std::fs::copy(&file, &before).map_err(system("copy the old disk"))?;
    let (hactl, to) = (&lab.members.cluster, at::STORAGE.to_string());
    hactl.hactl(["node", "offer-disk", &node, "--to", &to, "--reason", "a trial", "--wait"]).await?;
    meanwhile().await?;
    lab.says(old, seen, &format!("read-only to {to}")).await?;
    let (url, before) = (format!("nbd://{}", at::machine(old)), before.to_string_lossy().into_owned());
    let qemu = async |program: &str, words: &[&str]| {
        let output = tokio::process::Command::new(program).args(words).kill_on_drop(true).output();
        let output = tokio::time::timeout(PATIENCE, output).await.unwrap_or_else(|late| Err(late.into()));
        let output = output.map_err(system(format!("run {program}")))?;
        Ok::<_, DemoError>(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let written = qemu("qemu-io", &["-f", "raw", "-c", "write 0 512", &url]).await?;
    ensure(written.contains("Permission denied") || written.contains("read-only"), || written.clone())?;
    let compared = qemu("qemu-img", &["compare", "-f", "raw", "-F", "raw", &before, &url]).await?;
    ensure(compared.trim() == "Images are identical.", || compared.clone())?;
    hactl
        .hactl(["node", "power", "off", &node, "--reason", "a trial", "--yes", &node, "--wait"])
        .await
        .map(drop)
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
    // The storage may finish the write that was under way when it stopped.
    ensure(from >= moving.count && lost + 1 >= COUNTS_AFTER_MIN, || {
        format!("it went on from {from}, and lost {lost}")
    })?;
    Ok(format!("waited for approval; lost the {lost} counts that were written alone"))
}

async fn restore(lab: &Lab, moving: &Moving, in_place: bool) -> Result<String, DemoError> {
    lab.members.cluster.hactl(["instance", "backup", "web-1", "--reason", "a trial", "--wait"]).await?;
    let backup = lab.record("the backup", |record| Some(record.backups.last()?.id)).await?.to_string();
    let after = lab.served(1, |_| true).await?.count;
    let later = lab.counts().await?;
    let order = ["instance", "restore", "web-1", &backup, "--reason", "a trial", "--yes", "web-1"];
    lab.members.cluster.hactl(order.into_iter().chain(in_place.then_some("--in-place"))).await?;
    let from = lab.goes_back(moving).await?;
    let (machine, _) = lab.placed(1).await?;
    ensure((machine == moving.from) == in_place, || {
        format!("it went from node-{} to node-{machine}", moving.from)
    })?;
    ensure((moving.count..=after + 1).contains(&from), || {
        format!("backed up between {} and {after}, it went on from {from}", moving.count)
    })?;
    Ok(format!("had counted to {later}; went on from {from} on node-{machine}, as in {backup}"))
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
