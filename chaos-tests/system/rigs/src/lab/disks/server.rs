//! Trials that act inside the server: its own tools, its memory and its disk. `chaos-tests/system/lab/debian/tasks` has the commands.

use super::checks::sent;
use super::ensure;
use super::setup::{self, Firmware, Install};
use crate::lab::at;
use crate::lab::lab::Lab;
use crate::lab::moves::PendingMove;
use crate::lab::phases::seconds;
use demo::harness::clock::now;
use demo::harness::error::HarnessError;
use demo::harness::process::answer;
use demo::harness::wait::{WaitStatus, until_every};
use demo::rack::Fault;
use policies::{CopyStage, Epoch, InstanceRecord, Millis, Waiting};
use std::path::Path;
use std::time::Duration;

/// An emulated processor takes minutes to make a RAM disk.
const TASK_MAX: Duration = Duration::from_mins(20);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const TASKS: &str = concat!("@", env!("CARGO_MANIFEST_DIR"), "/../lab/debian/tasks");
const POWERED_OFF: &str = "reboot: Power down";
/// A restart sends the regions that were written last, and a new RAM disk. A new copy would send the whole disk.
const RESTART_SENT_MAX: u64 = 150 << 20;

impl Lab {
    /// Starts a task on an instance. Returns its machine, and how long that console was before.
    async fn start_task(&self, instance: u8, task: &str) -> Result<(u8, usize), HarnessError> {
        let (machine, _) = self.placed(instance).await?;
        let (seen, url) =
            (self.console(machine)?.len(), format!("http://{}/cgi-bin/run?{task}", at::instance(instance)));
        answer(Path::new("curl"), ["--silent", "--show-error", "--fail", "--data-binary", TASKS, &url], &[])
            .await?;
        Ok((machine, seen))
    }

    /// Runs a task that must succeed, and says how long it took.
    pub(super) async fn task(&self, instance: u8, task: &str) -> Result<Millis, HarnessError> {
        let (began, ended) = (now(), format!("[task] {task} ended with "));
        let (machine, seen) = self.start_task(instance, task).await?;
        let look = async || {
            let console = self.console(machine)?;
            let end = console.get(seen..).and_then(|said| said.split_once(&ended));
            match end.and_then(|(output, rest)| Some((output, rest.split_once('.')?.0))) {
                None => Ok(WaitStatus::NotYet("its console does not say so".to_owned())),
                Some((_, "0")) => Ok(WaitStatus::There(now().since(began))),
                Some((output, status)) => Err(HarnessError::Program {
                    command: task.to_owned(),
                    status: status.to_owned(),
                    output: output.to_owned(),
                }),
            }
        };
        until_every(LOOK_EVERY, &format!("node-{machine} to end {task}"), TASK_MAX, &self.members.log(), look)
            .await
    }

    pub(super) async fn maintenance(&self, machine: u8, switch: &str) -> Result<(), HarnessError> {
        let node = format!("node-{machine}");
        self.members
            .cluster
            .hactl(["node", "maintenance", switch, &node, "--reason", "a trial"])
            .await
            .map(drop)
    }

    /// With the system's own `poweroff`.
    async fn shut_down(&self) -> Result<(), HarnessError> {
        let (machine, seen) = self.start_task(1, "power-off").await?;
        self.says(machine, seen, POWERED_OFF).await?;
        self.fault(machine, Fault::PowerOff).await
    }

    /// Returns once it serves, and none of its units has failed.
    async fn start_server(&self, machine: u8) -> Result<(), HarnessError> {
        self.fault(machine, Fault::PowerOn).await?;
        self.served(1, |_| true).await?;
        self.task(1, "is-running").await.map(drop)
    }

    /// Restarts web-1's machine, in maintenance.
    pub(super) async fn restart_server(
        &self,
        machine: u8,
        while_off: impl FnOnce() -> Result<(), HarnessError>,
    ) -> Result<(), HarnessError> {
        self.maintenance(machine, "on").await?;
        self.shut_down().await?;
        while_off()?;
        self.start_server(machine).await?;
        self.end_maintenance(machine).await
    }

    pub(super) async fn end_maintenance(&self, machine: u8) -> Result<(), HarnessError> {
        self.await_health().await?;
        self.maintenance(machine, "off").await
    }
}

pub(super) async fn upgrade_agent(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    lab.task(1, "has-released-guard").await?;
    lab.task(1, "upgrade-agent").await?;
    let sent_before = sent(before.from)?;
    lab.restart_server(before.from, || Ok(())).await?;
    lab.task(1, "has-new-guard").await?;
    lab.whole().await?;
    let sent = sent(before.from)? - sent_before;
    ensure(sent < RESTART_SENT_MAX, || format!("the new guard sent {} MiB", sent >> 20))?;
    lab.stayed(before).await.map(|()| format!("the copy is whole after {} MiB", sent >> 20))
}

pub(super) async fn upgrade_kernel(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    lab.task(1, "upgrade-kernel").await?;
    lab.restart_server(before.from, || Ok(())).await?;
    lab.task(1, "has-new-kernel").await?;
    lab.stayed(before).await.map(|()| "it runs the new kernel".to_owned())
}

pub(super) async fn press_memory(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    lab.task(1, "start-swapping").await?;
    let began = now();
    let alone = async {
        lab.behind().await?;
        let waited = now().since(began);
        lab.counts().await.map(|_| waited)
    };
    let waited = lab.without_storage(alone).await?;
    lab.task(1, "stop-swapping").await?;
    lab.stayed(before).await.map(|()| format!("it had leave after {} s, and counted on", seconds(waited)))
}

pub(super) async fn failed_disk(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    ensure(before.epoch == Epoch(1), || "only node-1's disk can fail; run this trial earlier".to_owned())?;
    lab.task(1, "fail-disk").await?;
    let count = lab.counts().await?;
    let stale = lab.lacking_locally(1)?;
    ensure(stale > 1, || "the disk has not failed".to_owned())?;
    lab.maintenance(1, "on").await?;
    lab.fault(1, Fault::PowerOff).await?;
    let seen = lab.console(1)?.len();
    let waits = async {
        lab.fault(1, Fault::PowerOn).await?;
        lab.says(1, seen, "may have writes that this disk lacks").await
    };
    lab.without_storage(waits).await?;
    let first = lab.served(1, |_| true).await?.count;
    ensure(first >= count, || format!("it had counted to {count}, and serves {first}"))?;
    lab.task(1, "has-orders").await?;
    lab.end_maintenance(1).await?;
    lab.stayed(before)
        .await
        .map(|()| format!("it waited for the volume, which had {stale} counts more than the disk"))
}

/// The disk that is left has no label, so nothing on the server tells the leader. Only its heartbeats show that the guard is missing.
pub(super) async fn first_disk_removed(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    let has_raid = lab.local_disks()?.install == Install::Hetzner && before.epoch == Epoch(1);
    ensure(has_raid, || {
        "only node-1 of the install hetzner has a RAID 1; run this trial earlier".to_owned()
    })?;

    lab.task(1, "turn-guard-off").await?;
    lab.maintenance(1, "on").await?;
    lab.shut_down().await?;
    setup::remove_first_disk(&lab.dir, lab.local_disks()?)?;
    lab.start_server(1).await?;

    // No disk has a label and no agent runs, so nothing on the server tells the members.
    lab.task(1, "work-without-guard").await?;
    lab.copy("in need of a comparison", |copy| copy.is_uncompared).await?;
    lab.maintenance(1, "off").await?;
    lab.waits_for_approval(1, |it| matches!(it, Waiting::CopyUncompared { .. })).await?;
    lab.maintenance(1, "on").await?;

    lab.task(1, "start-agent").await?;
    lab.copy("void", |copy| copy.stage == CopyStage::Apart && !copy.was_whole).await?;
    lab.counts().await?;
    let lacking = lab.lacking(1, before.epoch)?;
    ensure(lacking > 1, || "the copy still gets the writes".to_owned())?;

    lab.task(1, "turn-guard-on").await?;
    lab.shut_down().await?;
    lab.start_server(1).await?;
    lab.task(1, "has-new-guard").await?;
    lab.task(1, "is-repaired").await?;
    lab.end_maintenance(1).await?;
    lab.stayed(before)
        .await
        .map(|()| format!("the copy was void while it lacked {lacking} counts, and is made anew"))
}

pub(super) async fn rescue(lab: &Lab, before: &PendingMove) -> Result<String, HarnessError> {
    let machine = before.from;
    lab.task(1, "prepare-rescue").await?;
    lab.maintenance(machine, "on").await?;
    lab.shut_down().await?;
    let seen = lab.console(machine)?.len();
    lab.fault(machine, Fault::PowerOn).await?;
    lab.says(machine, seen, POWERED_OFF).await?;
    lab.fault(machine, Fault::PowerOff).await?;
    lab.start_server(machine).await?;
    lab.task(1, "is-repaired").await?;
    lab.end_maintenance(machine).await?;
    lab.stayed(before).await.map(|()| "the copy has what was written under ha.disk=off".to_owned())
}

pub(super) async fn verify(lab: &Lab) -> Result<String, HarnessError> {
    lab.members.cluster.hactl(["instance", "verify-disk", "web-1", "--reason", "a trial"]).await?;
    // The result of an earlier comparison stays until this one has ended.
    let result = |record: &InstanceRecord| record.copy.as_ref().filter(|it| it.verifying.is_none())?.verified;
    let verified = lab.record("the comparison", result).await?;
    ensure(verified.is_identical(), || verified.to_string()).map(|()| verified.to_string())
}

pub(super) async fn disable(
    lab: &Lab,
    before: &PendingMove,
    print: &dyn Fn(&str),
) -> Result<String, HarnessError> {
    let machine = before.from;
    lab.maintenance(machine, "on").await?;
    lab.members.set_policy(&["disks.loss_max="], "a trial").await?;
    for (task, check) in [("disable", "is-unguarded"), ("enable", "has-new-guard")] {
        lab.task(1, task).await?;
        lab.shut_down().await?;
        lab.start_server(machine).await?;
        lab.task(1, check).await?;
        lab.counts().await?;
    }
    lab.end_maintenance(machine).await?;
    lab.protect(print).await?;
    lab.stayed(before).await.map(|()| "it ran without its guard, and is protected again".to_owned())
}

/// The members take heartbeats only under the name and key of the node, so a healthy one has its own.
pub(super) async fn restart_spare(lab: &Lab, mut before: PendingMove) -> Result<String, HarnessError> {
    // The system's own configuration names node-1.
    if before.from == 1 {
        lab.fault(1, Fault::Hang).await?;
        lab.loses_nothing(before).await?;
        lab.whole().await?;
        before = PendingMove::begin(lab, 1).await?;
    }
    let (machine, seen) = (before.from, lab.console(before.from)?.len());
    lab.restart_server(machine, || setup::set_firmware(&lab.dir, machine, Firmware::Uefi)).await?;
    lab.says(machine, seen, "from its local disk").await?;
    lab.task(1, "is-former-spare").await?;
    lab.stayed(&before).await.map(|()| format!("node-{machine} started from its own disk, and is healthy"))
}
