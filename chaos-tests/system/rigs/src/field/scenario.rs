//! The list of scenarios, with the action, environment and requirements of each.
//!
//! Why it exists: the list of them is the list of promises. What it never does: hold how a fault is made.

pub(crate) mod disks;
pub(crate) mod half_broken;
pub(crate) mod kills;
pub(crate) mod nodes;
pub(crate) mod partitions;
pub(crate) mod resource_limits;
pub(crate) mod slow_links;

use super::inject::control::Controller;
use super::inject::{clock, net};
use super::rig::{ScenarioRig, ScenarioSetup};
use demo::harness::error::HarnessError;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Scenario {
    /// kill -9 of the leader in the middle of a failover
    LeaderKilled,
    /// kill -9 of one member after the other
    AllKilledInTurn,
    /// The leader is stopped in mid-fence for longer than its lease, then goes on
    LeaderStopped,
    /// All members stand still at once for longer than nodes may be silent
    AllFrozen,
    /// The followers do not hear the leader, it hears them
    LeaderNotHeard,
    /// The leader does not hear the followers, they hear it
    LeaderDoesNotHear,
    /// The leader is cut off from all nodes
    LeaderWithoutNodes,
    /// A follower is cut off from all nodes
    FollowerWithoutNodes,
    /// The leader takes no connections from other members
    LeaderPortClosed,
    /// The leader cannot connect to other members
    LeaderCannotConnect,
    /// Only small packets of the leader reach other members
    LeaderLosesLargePackets,
    /// The leader reaches no BMC
    LeaderWithoutBmcs,
    /// The leader reaches no provider
    LeaderWithoutProviders,
    /// No fsync of the leader returns
    LeaderDiskHangs,
    /// A node is not heard, and goes on writing
    NodeBeatsLost,
    /// A node is heard, and its writes do not arrive
    NodeWritesLost,
    /// The disk of a follower is full
    DiskFull,
    /// fsync fails for the leader
    FsyncFails,
    /// All members lose power and what they had not synced, in the middle of a failover
    PowerLoss,
    /// The same with torn writes
    TornWrites,
    /// The leader alone loses power, its last writes torn
    TornLeader,
    /// A follower comes back with an empty disk under its old id
    DiskReplaced,
    /// The leader's wall clock jumps 5 days ahead and 10 days back
    ClockJumps,
    /// The leader can open no further file
    NoFiles,
    /// The kernel kills the leader for want of memory
    NoMemory,
    /// All members get 5 % of a core
    NoProcessor,
    /// The leader is killed while all members get 20 % of a core; then a large inventory is applied
    ShortOfProcessor,
    /// Each member sends 2 Mbit/s; a node hangs while a large inventory is applied
    CongestedLink,
    /// The leader's machine dies, one survivor is 100 ms away each way, and a node hangs
    DistantSurvivor,
    /// The members use jumbo frames, and no path passes them
    JumboFramesDropped,
    /// The leadership is transferred back and forth while one member is down
    TransferWithOneDown,
}

impl Scenario {
    /// All, in the order in which they are run.
    pub const ALL: [Scenario; 31] = [
        Scenario::LeaderKilled,
        Scenario::AllKilledInTurn,
        Scenario::LeaderStopped,
        Scenario::AllFrozen,
        Scenario::LeaderNotHeard,
        Scenario::LeaderDoesNotHear,
        Scenario::LeaderWithoutNodes,
        Scenario::FollowerWithoutNodes,
        Scenario::LeaderPortClosed,
        Scenario::LeaderCannotConnect,
        Scenario::LeaderLosesLargePackets,
        Scenario::LeaderWithoutBmcs,
        Scenario::LeaderWithoutProviders,
        Scenario::LeaderDiskHangs,
        Scenario::NodeBeatsLost,
        Scenario::NodeWritesLost,
        Scenario::DiskFull,
        Scenario::FsyncFails,
        Scenario::PowerLoss,
        Scenario::TornWrites,
        Scenario::TornLeader,
        Scenario::DiskReplaced,
        Scenario::ClockJumps,
        Scenario::NoFiles,
        Scenario::NoMemory,
        Scenario::NoProcessor,
        Scenario::ShortOfProcessor,
        Scenario::CongestedLink,
        Scenario::DistantSurvivor,
        Scenario::JumboFramesDropped,
        Scenario::TransferWithOneDown,
    ];

    /// Its name on the command line, and what is done.
    pub fn describe(self) -> (String, String) {
        use clap::ValueEnum;
        let help = self.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string));
        (demo::harness::command::word(&self), help.unwrap_or_default())
    }

    /// What it is built on.
    pub(super) fn setting(self) -> ScenarioSetup {
        match self {
            Scenario::DiskFull
            | Scenario::LeaderDiskHangs
            | Scenario::FsyncFails
            | Scenario::PowerLoss
            | Scenario::TornWrites
            | Scenario::TornLeader
            | Scenario::DiskReplaced => ScenarioSetup { disks: true, ..ScenarioSetup::default() },
            Scenario::ClockJumps => ScenarioSetup { clocks: true, ..ScenarioSetup::default() },
            // With `cautious` a node may be gray for half a minute.
            Scenario::NodeWritesLost => ScenarioSetup { policy: "quick", ..ScenarioSetup::default() },
            Scenario::LeaderKilled
            | Scenario::AllKilledInTurn
            | Scenario::LeaderStopped
            | Scenario::AllFrozen
            | Scenario::LeaderNotHeard
            | Scenario::LeaderDoesNotHear
            | Scenario::LeaderWithoutNodes
            | Scenario::FollowerWithoutNodes
            | Scenario::LeaderPortClosed
            | Scenario::LeaderCannotConnect
            | Scenario::LeaderLosesLargePackets
            | Scenario::LeaderWithoutBmcs
            | Scenario::LeaderWithoutProviders
            | Scenario::NodeBeatsLost
            | Scenario::NoFiles
            | Scenario::NoMemory
            | Scenario::NoProcessor
            | Scenario::ShortOfProcessor
            | Scenario::CongestedLink
            | Scenario::DistantSurvivor
            | Scenario::JumboFramesDropped
            | Scenario::TransferWithOneDown => ScenarioSetup::default(),
        }
    }

    /// What this computer lacks to run it, if anything.
    pub(super) fn missing(self) -> Option<String> {
        let controller = match self {
            Scenario::AllFrozen => Some(Controller::Freezer),
            Scenario::NoMemory => Some(Controller::Memory),
            Scenario::NoProcessor | Scenario::ShortOfProcessor => Some(Controller::Cpu),
            Scenario::LeaderKilled
            | Scenario::AllKilledInTurn
            | Scenario::LeaderStopped
            | Scenario::LeaderNotHeard
            | Scenario::LeaderDoesNotHear
            | Scenario::LeaderWithoutNodes
            | Scenario::FollowerWithoutNodes
            | Scenario::NodeBeatsLost
            | Scenario::LeaderPortClosed
            | Scenario::LeaderCannotConnect
            | Scenario::LeaderLosesLargePackets
            | Scenario::LeaderWithoutBmcs
            | Scenario::LeaderWithoutProviders
            | Scenario::LeaderDiskHangs
            | Scenario::NodeWritesLost
            | Scenario::DiskFull
            | Scenario::FsyncFails
            | Scenario::PowerLoss
            | Scenario::TornWrites
            | Scenario::TornLeader
            | Scenario::DiskReplaced
            | Scenario::ClockJumps
            | Scenario::NoFiles
            | Scenario::CongestedLink
            | Scenario::DistantSurvivor
            | Scenario::JumboFramesDropped
            | Scenario::TransferWithOneDown => None,
        };
        let ScenarioSetup { disks, clocks, .. } = self.setting();
        let no_fuse =
            || (disks && !Path::new("/dev/fuse").exists()).then(|| "there is no /dev/fuse".to_owned());
        let no_faketime = || {
            (clocks && clock::library().is_none())
                .then(|| "there is no libfaketimeMT (Debian: faketime)".to_owned())
        };
        net::missing().or_else(no_fuse).or_else(no_faketime).or_else(|| controller?.missing())
    }

    /// Breaks things and waits; returns what was measured.
    pub(super) async fn act(self, rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
        match self {
            Scenario::LeaderKilled => kills::leader_in_mid_failover(rig).await,
            Scenario::AllKilledInTurn => kills::all_in_turn(rig).await,
            Scenario::LeaderStopped => kills::leader_stopped_past_its_lease(rig).await,
            Scenario::AllFrozen => kills::all_frozen(rig).await,
            Scenario::LeaderNotHeard => partitions::leader_is_not_heard(rig).await,
            Scenario::LeaderDoesNotHear => partitions::leader_does_not_hear(rig).await,
            Scenario::LeaderWithoutNodes => partitions::leader_without_nodes(rig).await,
            Scenario::FollowerWithoutNodes => partitions::follower_without_nodes(rig).await,
            Scenario::LeaderPortClosed => half_broken::port_closed(rig).await,
            Scenario::LeaderCannotConnect => half_broken::cannot_connect(rig).await,
            Scenario::LeaderLosesLargePackets => half_broken::loses_large_packets(rig).await,
            Scenario::LeaderWithoutBmcs => half_broken::without_bmcs(rig).await,
            Scenario::LeaderWithoutProviders => half_broken::without_providers(rig).await,
            Scenario::LeaderDiskHangs => half_broken::disk_hangs(rig).await,
            Scenario::NodeBeatsLost => nodes::beats_are_lost(rig).await,
            Scenario::NodeWritesLost => nodes::writes_are_lost(rig).await,
            Scenario::DiskFull => disks::full(rig).await,
            Scenario::FsyncFails => disks::fsync_fails(rig).await,
            Scenario::PowerLoss => disks::power_loss(rig).await,
            Scenario::TornWrites => disks::torn(rig).await,
            Scenario::TornLeader => disks::torn_leader(rig).await,
            Scenario::DiskReplaced => disks::replaced(rig).await,
            Scenario::ClockJumps => resource_limits::clock_jumps(rig).await,
            Scenario::NoFiles => resource_limits::no_files(rig).await,
            Scenario::NoMemory => resource_limits::no_memory(rig).await,
            Scenario::NoProcessor => resource_limits::no_processor(rig).await,
            Scenario::ShortOfProcessor => slow_links::short_of_processor(rig).await,
            Scenario::CongestedLink => slow_links::congested(rig).await,
            Scenario::DistantSurvivor => slow_links::distant_survivor(rig).await,
            Scenario::JumboFramesDropped => slow_links::jumbo_frames_dropped(rig).await,
            Scenario::TransferWithOneDown => slow_links::transfer_with_one_down(rig).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_scenario_is_in_the_list_once_and_says_what_is_done() {
        use clap::ValueEnum;
        let listed: BTreeSet<Scenario> = Scenario::ALL.into_iter().collect();
        assert_eq!(listed.len(), Scenario::value_variants().len());
        assert!(Scenario::ALL.iter().all(|scenario| !scenario.describe().1.is_empty()));
    }
}
