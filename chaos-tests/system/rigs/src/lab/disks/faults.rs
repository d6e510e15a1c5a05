//! Trials in which the storage or a node fails, or an operator goes back to older data.

use super::checks::sent;
use super::ensure;
use super::setup::disk_file;
use crate::field::inject::control;
use crate::lab::at;
use crate::lab::lab::{COUNTS_AFTER_MIN, Lab};
use crate::lab::moves::PendingMove;
use crate::lab::phases::seconds;
use crate::trials::observed_cluster::PATIENCE;
use demo::harness::clock::now;
use demo::harness::error::{HarnessError, system};
use demo::rack::{BehaviorChange, Fault};
use nix::sys::signal::Signal;
use policies::{CopyStage, Epoch, MemberId, Waiting};

/// What catching up may send after 100 MiB were changed.
const SENT_MAX: u64 = 130 << 20;

pub(super) async fn storage_away(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    let (began, count) = (now(), lab.served(1, |_| true).await?.count);
    let apart = async {
        lab.behind().await?;
        let paused = lab.served(1, |served| served.count > count + 3).await?.at.since(began);
        lab.task(1, "change").await?;
        Ok::<_, HarnessError>((paused, sent(before.from)?))
    };
    let (paused, sent_before) = lab.without_storage(apart).await?;
    lab.whole().await?;
    let sent = sent(before.from)? - sent_before;
    ensure((100 << 20..SENT_MAX).contains(&sent), || format!("catching up sent {} MiB", sent >> 20))?;
    lab.stayed(before).await?;
    Ok(format!("writes went on after {} s; catching up sent {} MiB", seconds(paused), sent >> 20))
}

/// Without members there is no leave, so whatever the local disk gains meanwhile was written against the rule.
pub(super) async fn storage_refuses(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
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
    lab.stayed(before).await.map(|()| "no write went on without leave".to_owned())
}

/// A recent write has reached only the local disk, so the halves agree afterwards only if the mirror copies it.
pub(super) async fn restart(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    lab.members.cluster.hactl(["disarm", "--reason", "a trial"]).await?;
    lab.fault(before.from, Fault::PowerOff).await?;
    let count = lab.local_ledger(before.from)?.last().map_or(0, |entry| entry.count);
    // From another page than the next count, whose write would repair it.
    let dropped = count.saturating_sub(8);
    lab.drop_from_copy(dropped)?;
    lab.fault(before.from, Fault::PowerOn).await?;

    // The repair that follows the comparison would hide a mirror that has not copied it.
    lab.copy("under comparison", |copy| copy.verifying.is_some()).await?;
    let is_copied = lab.ledger(1)?.iter().any(|entry| entry.count == dropped);
    ensure(is_copied, || format!("the mirror is in sync, and the copy lacks count {dropped}"))?;

    lab.served(1, |served| served.count > count + COUNTS_AFTER_MIN).await?;
    lab.await_health().await?;
    lab.members.cluster.hactl(["arm", "--reason", "a trial"]).await?;
    lab.stayed(before).await.map(|()| format!("node-{} counts on from {count}", before.from))
}

pub(super) async fn restart_refused(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    lab.maintenance(before.from, "on").await?;
    lab.fault(before.from, Fault::PowerOff).await?;
    lab.storage.protect_copy(true).await?;
    let alone = async {
        lab.fault(before.from, Fault::PowerOn).await?;
        lab.behind().await?;
        lab.counts().await
    };
    let alone = alone.await;
    lab.storage.protect_copy(false).await?;
    alone?;
    lab.end_maintenance(before.from).await?;
    lab.stayed(before).await.map(|()| "it started alone, with leave".to_owned())
}

/// With its BMC dead, only the guard stands between the old disk and a second start.
pub(super) async fn returns(lab: &Lab, moving: PendingMove) -> Result<String, HarnessError> {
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
    lab.set_bmc_behavior(1, BehaviorChange::Dead).await?;
    lab.fault(1, Fault::PowerOn).await?;
    lab.says(1, seen, "reboot: Power down").await?;
    ensure(disk()? == before, || "node-1 has written to its disk".to_owned())?;
    // Released with that disk, it is the first spare by name.
    lab.mend().await?;
    let back = PendingMove::begin(lab, 1).await?;
    lab.fault(back.from, Fault::Hang).await?;
    let back = lab.loses_nothing(back).await?;
    ensure(back.to == 1, || back.to_string())?;
    Ok(format!(
        "{moved}; node-1 offered its disk, switched itself off, and as a spare counted on from {}",
        back.first.count
    ))
}

/// QEMU's NBD client reads the old disk of a machine, which the BMC starts from the network unless `meanwhile` interferes.
pub(super) async fn offer(
    lab: &Lab,
    old: u8,
    meanwhile: impl AsyncFn() -> Result<(), HarnessError>,
) -> Result<(), HarnessError> {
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
        Ok::<_, HarnessError>(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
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

pub(super) async fn spare_dies(lab: &Lab, first: PendingMove) -> Result<String, HarnessError> {
    lab.fault(first.from, Fault::PowerLoss).await?;
    lab.served(1, |served| served.epoch > first.epoch).await?;
    lab.members.calm().await?;
    let second = PendingMove::begin(lab, 1).await?;
    let percent = lab.record("web-1", |record| Some(record.copy.as_ref()?.percent)).await?;
    let percent =
        percent.ok_or_else(|| HarnessError::Unexpected("the spare's disk is filled already".to_owned()))?;
    lab.fault(second.from, Fault::PowerLoss).await?;
    let lacking = lab.lacking(first.from, first.epoch)?;
    ensure(lacking <= 1, || format!("the copy lacks {lacking} counts"))?;
    Ok(format!("at {percent} % of the filling: {}", second.end(lab).await?))
}

/// The old node cannot reach the volume and gets no leave, so it writes nothing more to its own disk either.
pub(super) async fn thaw(lab: &Lab, moving: PendingMove) -> Result<String, HarnessError> {
    let (old, epoch) = (moving.from, moving.epoch);
    lab.set_bmc_behavior(old, BehaviorChange::Dead).await?;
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

pub(super) async fn behind(lab: &Lab, moving: &PendingMove) -> Result<String, HarnessError> {
    let alone = async {
        lab.behind().await?;
        lab.counts().await?;
        lab.fault(moving.from, Fault::Hang).await
    };
    lab.without_storage(alone).await?;

    let is_expected = |reason: &Waiting| {
        matches!(
            reason,
            Waiting::DiskBehind { .. } | Waiting::UnprotectedMounts { .. } | Waiting::Approval { .. }
        )
    };
    lab.waits_for_approval(moving.from, is_expected).await?;
    lab.stayed(moving).await?;
    lab.members.cluster.hactl(["failover", "approve", "web-1", "--reason", "a trial"]).await?;
    let from = lab.goes_back(moving).await?;
    let lost = lab.lacking(moving.from, moving.epoch)?;
    // The storage may finish the write that was under way when it stopped.
    ensure(from >= moving.count && lost + 1 >= COUNTS_AFTER_MIN, || {
        format!("it went on from {from}, and lost {lost}")
    })?;
    Ok(format!("waited for approval; lost the {lost} counts that were written alone"))
}

pub(super) async fn restore(lab: &Lab, moving: &PendingMove, in_place: bool) -> Result<String, HarnessError> {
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

pub(super) async fn rounds(lab: &Lab, moving: &PendingMove) -> Result<String, HarnessError> {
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
