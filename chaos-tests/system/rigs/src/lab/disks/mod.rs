//! Trials with faults of a server that runs from its own disk, each with its expected result (`docs/local-disks.md`).
//!
//! The trials never look into the product: they ask clients, disks, the volume and the API.
//!
//! The running server enables the protection and restarts, and the lab sets `disks.loss_max=0s`. After each
//! trial, disk and copy must hold the same bytes, and the ledger no gap. All layouts are built from Debian's
//! packages, and all but `debian` start by UEFI with Secure Boot. They need loop devices.

mod bench;
mod checks;
mod faults;
mod server;
pub(super) mod setup;

pub use bench::bench;
pub use setup::{Install, LocalDisks};

use super::documents;
use super::lab::Lab;
use super::moves::PendingMove;
use super::phases::seconds;
use crate::trials::results::TrialResults;
use clap::ValueEnum;
use demo::harness::clock::now;
use demo::harness::error::{HarnessError, system};
use demo::harness::work_dir::WorkDir;
use demo::rack::Fault;
use std::fmt;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trial {
    /// The storage stands still, 100 MiB are changed meanwhile, and it goes on
    StorageAway,
    /// The storage refuses writes while no member answers
    StorageRefuses,
    /// The node loses power and starts again while the cluster is disarmed
    Restart,
    /// It starts again while the storage refuses writes
    RestartRefused,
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
    /// The agent that `--first-agent` names is upgraded
    UpgradeAgent,
    /// The server upgrades its kernel, runs grub-install, and restarts
    UpgradeKernel,
    /// The storage stands still while the server swaps
    PressMemory,
    /// node-1's disk fails, and returns at a restart that finds the storage gone. Run it before any failover
    FailedDisk,
    /// node-1 loses the mirrored disk of its RAID 1, runs from the other without its guard, and is enabled again. Run it before any failover
    FirstDiskRemoved,
    /// The server is repaired without its guard
    Rescue,
    /// Disk and copy are compared by `hactl instance verify-disk`
    Verify,
    /// The protection is ended, and enabled again
    Disable,
    /// The node hangs three times, and so does that of the same system on a network volume
    BesideVolume,
    /// The spare that has taken over restarts from its own disk, by UEFI
    RestartSpare,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&demo::harness::command::word(self))
    }
}

impl Lab {
    /// As [`Lab::build`], with Debian on node-1's disk, enabled but without a copy. `first_agent` is installed instead of this build's.
    ///
    /// # Errors
    /// [`HarnessError`] with what did not come, or did not start.
    pub async fn build_with_disks(
        home: &WorkDir,
        disks: LocalDisks,
        first_agent: Option<&Path>,
        print: &dyn Fn(&str),
    ) -> Result<Lab, HarnessError> {
        let lab = Lab::start_outside(home, setup::layout(disks), first_agent, print).await?;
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
        print("ha-agent disk enable, and a restart");
        lab.task(1, "enable").await?;
        lab.restart_server(1, || Ok(())).await?;
        // Release 1a15dda obeys that limit.
        if first_agent.is_none() {
            lab.task(1, "limit-raid-speed").await?;
        }
        lab.arm().await.map(|()| lab)
    }

    /// Returns when the copy of web-1's disk is whole.
    ///
    /// # Errors
    /// [`HarnessError`] if it does not get there.
    pub async fn protect(&self, print: &dyn Fn(&str)) -> Result<(), HarnessError> {
        print("disks.loss_max=0s: the copy is made");
        let (began, mib) = (now(), self.local_disks()?.mirrored_mib());
        self.members
            .set_policy(&["disks.loss_max=0s", "backups.kept=2"], "the disk is to be protected")
            .await?;
        self.whole().await?;
        print(&format!("{mib} MiB in {} s", seconds(now().since(began))));
        Ok(())
    }
}

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), HarnessError> {
    if holds { Ok(()) } else { Err(HarnessError::Unexpected(otherwise())) }
}

/// Runs these, a line for each; between them the disks of all other machines are wiped, and those become spares.
///
/// # Errors
/// [`HarnessError::DidNotHold`] if one of them did not hold; the lab itself stops the rest.
pub async fn test(lab: &mut Lab, trials: &[Trial], print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    let mut results = TrialResults::new(print);
    for trial in trials {
        let judged = async {
            let seen = trial.run(lab, print).await?;
            lab.both_agree().await.map(|()| seen)
        };
        results.run(trial, judged).await;
        lab.repair().await?;
        lab.check()?;
    }
    results.end(&lab.dir)
}

impl Trial {
    /// What is tried if nothing is named. Most faults need a machine that starts from the network at any time, and so BIOS.
    pub fn usual(install: Install) -> &'static [Trial] {
        use Trial::*;
        match install {
            Install::Debian => &[
                StorageAway,
                StorageRefuses,
                Restart,
                RestartRefused,
                Returns,
                Hang,
                Hot,
                SpareDies,
                Thaw,
                Behind,
                Restore,
                RestoreInPlace,
                Offer,
                Rounds,
            ],
            Install::Hetzner => &[
                UpgradeKernel,
                PressMemory,
                FailedDisk,
                Rescue,
                Verify,
                Disable,
                FirstDiskRemoved,
                BesideVolume,
                RestartSpare,
            ],
            Install::Ubuntu | Install::Encrypted | Install::Rhel => {
                &[UpgradeKernel, PressMemory, FailedDisk, Rescue, Verify, Disable, BesideVolume, RestartSpare]
            }
        }
    }

    async fn run(self, lab: &Lab, print: &dyn Fn(&str)) -> Result<String, HarnessError> {
        if self == Trial::Hot {
            lab.warm().await?;
        }
        let moving = PendingMove::begin(lab, 1).await?;
        match self {
            Trial::StorageAway => faults::storage_away(lab, &moving).await,
            Trial::StorageRefuses => faults::storage_refuses(lab, &moving).await,
            Trial::Restart => faults::restart(lab, &moving).await,
            Trial::RestartRefused => faults::restart_refused(lab, &moving).await,
            Trial::Returns => faults::returns(lab, moving).await,
            Trial::Hang | Trial::Hot => {
                lab.fault(moving.from, Fault::Hang).await?;
                Ok(lab.loses_nothing(moving).await?.to_string())
            }
            Trial::SpareDies => faults::spare_dies(lab, moving).await,
            Trial::Thaw => faults::thaw(lab, moving).await,
            Trial::Behind => faults::behind(lab, &moving).await,
            Trial::Restore | Trial::RestoreInPlace => {
                faults::restore(lab, &moving, self == Trial::RestoreInPlace).await
            }
            Trial::Offer => {
                lab.fault(moving.from, Fault::Hang).await?;
                let old = lab.loses_nothing(moving).await?.from;
                faults::offer(lab, old, async || Ok(()))
                    .await
                    .map(|()| format!("read all of node-{old}'s disk; a write was refused"))
            }
            Trial::Rounds => faults::rounds(lab, &moving).await,
            Trial::UpgradeAgent => server::upgrade_agent(lab, &moving).await,
            Trial::UpgradeKernel => server::upgrade_kernel(lab, &moving).await,
            Trial::PressMemory => server::press_memory(lab, &moving).await,
            Trial::FailedDisk => server::failed_disk(lab, &moving).await,
            Trial::FirstDiskRemoved => server::first_disk_removed(lab, &moving).await,
            Trial::Rescue => server::rescue(lab, &moving).await,
            Trial::Verify => server::verify(lab).await,
            Trial::Disable => server::disable(lab, &moving, print).await,
            Trial::BesideVolume => bench::beside_volume(lab, print).await,
            Trial::RestartSpare => server::restart_spare(lab, moving).await,
        }
    }
}
