//! Actions on devices and their outcomes. This module holds only values; the executor carries them out.

use crate::base::capability::Bytes;
use crate::base::primitives::*;
use crate::base::snapshot::SnapshotName;
use crate::control::node_lease::LeaseTimes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use utoipa::ToSchema;

/// The change that one step makes. Each action fully names its target, so a new leader can execute it without making a choice (R1).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "do")]
pub enum Action {
    /// Request a clean shutdown through the first fencing level (IPMI 2.0 §28.3), and wait until the node is off. Sent once, and not part of
    /// the fence proof: a fence follows whatever the outcome.
    ShutDown {
        /// The node to shut down.
        node: NodeId,
    },
    /// Read what may explain the node's failure from the BMC at its first fencing level. Changes nothing.
    Diagnose { node: NodeId },
    /// Power the node off through fencing level `level` (0 is the first), and prove that it is off. Never resets or power-cycles the node
    /// (R2).
    PowerOff {
        /// The node to power off.
        node: NodeId,
        /// Index into its fencing topology.
        level: usize,
    },
    /// Revoke the node's access to the volume and drop its live sessions (R3).
    Revoke { node: NodeId, provider: ProviderId, volume: VolumeId },
    /// Close the node's switch port, which must happen before the spare's port is opened (R9).
    ClosePort {
        /// The node behind the port.
        node: NodeId,
        provider: ProviderId,
        port: String,
    },
    /// Take a snapshot of the volume under this name, and delete our older snapshots of the same kind. In a failover the volume is idle and
    /// not yet attached to the node; in a backup the node may be writing to it. Requested once, and not part of the fence proof: a failover
    /// continues whatever the outcome.
    Snapshot {
        /// The node that receives the volume next; for a backup, the node that has it.
        node: NodeId,
        provider: ProviderId,
        volume: VolumeId,
        name: SnapshotName,
        /// Maximum number of our snapshots of this kind to retain, including this one.
        keep: u32,
    },
    /// Create a volume for the copy of a local disk of this size, and attach it to the node. The provider reads back the volume's address.
    MakeVolume { node: NodeId, provider: ProviderId, volume: VolumeId, size: Bytes },
    /// Restore a detached volume from one of its snapshots, before it is attached to the node.
    Restore { node: NodeId, provider: ProviderId, volume: VolumeId, name: SnapshotName },
    /// Attach the volume exclusively to the node.
    Attach {
        node: NodeId,
        provider: ProviderId,
        volume: VolumeId,
        /// Its position among the instance's volumes; 0 is the boot volume.
        #[serde(default, skip_serializing_if = "is_first")]
        index: u32,
    },
    /// Open the node's switch port into the instance's network.
    OpenPort {
        /// The node behind the port.
        node: NodeId,
        provider: ProviderId,
        port: String,
        /// VLAN id, untagged.
        vlan: u16,
        /// Additional tagged VLANs (IEEE 802.1Q).
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        tagged: BTreeSet<u16>,
        /// The MAC address that moves with the instance.
        mac: Option<String>,
    },
    /// Attach a port of the cloud's network, with its addresses and security groups, exclusively to the node's NIC.
    AttachVif {
        node: NodeId,
        provider: ProviderId,
        /// The NIC (or LAG) in the cloud.
        port: String,
        /// Neutron's port.
        vif: String,
    },
    /// Make the node's next start boot this instance in this epoch.
    SetBoot {
        /// The node that will boot.
        node: NodeId,
        provider: ProviderId,
        instance: InstanceId,
        /// The boot source.
        image: String,
        /// The placement for which the boot source is valid; a node with an older epoch gets nothing to boot.
        epoch: Epoch,
    },
    /// Switch the node on.
    PowerOn { node: NodeId },
    /// Reserve the spare for this cluster at the cloud that owns it.
    Claim { node: NodeId, provider: ProviderId },
    /// Have the cloud that owns the node undeploy and erase it, and wait until it is free.
    Clean { node: NodeId, provider: ProviderId },
    /// Send a diagnostic interrupt (NMI, IPMI 2.0 §28.3), which makes the node's kernel dump and crash. Sent once, and not part of the fence
    /// proof.
    Interrupt { node: NodeId },
    /// Have the node's holder process stop the units, remove the addresses and unmount the volumes. In the fence proof, the holder's report
    /// replaces the power-off (R3).
    StopService { node: NodeId, instance: InstanceId },
    /// Have the node's holder process mount the volumes, add the addresses and start the units.
    StartService { node: NodeId, instance: InstanceId, epoch: Epoch },
    /// Have the holder process of the failover's spare take the node's persistent reservation of a shared volume, and abort the node's commands (R3).
    Preempt { node: NodeId, provider: ProviderId, volume: VolumeId },
    /// Have the members grant the node no more leases, and wait until it has let go of its service or its watchdog has reset it (R2).
    EndLease { node: NodeId },
    /// Take a released node off the storage's blocklist.
    Unblock { node: NodeId, provider: ProviderId },
    /// Put a fenced node back on the storage's blocklist. Unlike `Revoke` it names no volume: the node's volumes have another user by now,
    /// or are gone.
    Block { node: NodeId, provider: ProviderId },
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's skip_serializing_if wants a reference")]
fn is_first(index: &u32) -> bool {
    *index == 0
}

macro_rules! node_of {
    ($action:expr) => {
        match $action {
            Action::ShutDown { node }
            | Action::Diagnose { node }
            | Action::PowerOff { node, .. }
            | Action::Revoke { node, .. }
            | Action::ClosePort { node, .. }
            | Action::Snapshot { node, .. }
            | Action::MakeVolume { node, .. }
            | Action::Restore { node, .. }
            | Action::Attach { node, .. }
            | Action::OpenPort { node, .. }
            | Action::AttachVif { node, .. }
            | Action::SetBoot { node, .. }
            | Action::PowerOn { node }
            | Action::Claim { node, .. }
            | Action::Clean { node, .. }
            | Action::StopService { node, .. }
            | Action::StartService { node, .. }
            | Action::Preempt { node, .. }
            | Action::EndLease { node }
            | Action::Block { node, .. }
            | Action::Unblock { node, .. }
            | Action::Interrupt { node } => node,
        }
    };
}

impl Action {
    pub fn node(&self) -> &NodeId {
        node_of!(self)
    }

    pub fn node_mut(&mut self) -> &mut NodeId {
        node_of!(self)
    }

    /// True if a holder process carries out the action, so that no member sends anything.
    pub fn is_for_holder(&self) -> bool {
        matches!(
            self,
            Action::StopService { .. }
                | Action::StartService { .. }
                | Action::Preempt { .. }
                | Action::EndLease { .. }
        )
    }
}

impl Action {
    pub fn access_effect(&self) -> AccessEffect {
        match self {
            Action::ShutDown { .. }
            | Action::PowerOff { .. }
            | Action::Revoke { .. }
            | Action::ClosePort { .. }
            | Action::Clean { .. }
            | Action::StopService { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::Block { .. }
            | Action::Interrupt { .. } => AccessEffect::Removes,
            Action::MakeVolume { .. }
            | Action::Restore { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::SetBoot { .. }
            | Action::StartService { .. }
            | Action::Unblock { .. }
            | Action::PowerOn { .. } => AccessEffect::Grants,
            Action::Diagnose { .. } | Action::Snapshot { .. } | Action::Claim { .. } => AccessEffect::Reads,
        }
    }

    /// True if this confirmation completes the action. Only two power readings of "off" complete a power-off (R2).
    pub fn is_confirmed_by(&self, confirmation: &Confirmation) -> bool {
        match self {
            Action::ShutDown { .. } | Action::PowerOff { .. } => {
                matches!(confirmation, Confirmation::OffTwice { .. })
            }
            Action::Diagnose { .. } => matches!(confirmation, Confirmation::Diagnosed(_)),
            Action::PowerOn { .. } => *confirmation == Confirmation::On,
            Action::Interrupt { .. } => *confirmation == Confirmation::Accepted,
            Action::EndLease { .. } => {
                matches!(confirmation, Confirmation::Assumed(_) | Confirmation::Accepted)
            }
            Action::Revoke { .. } | Action::ClosePort { .. } | Action::Preempt { .. } => {
                matches!(confirmation, Confirmation::ReadBack(_) | Confirmation::Asked(_))
            }
            Action::Snapshot { .. }
            | Action::MakeVolume { .. }
            | Action::Restore { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::SetBoot { .. } => matches!(confirmation, Confirmation::ReadBack(_)),
        }
    }

    /// Whether `other`, on the same node, restores what this action removes.
    pub fn is_undone_by(&self, other: &Action) -> bool {
        matches!(
            (self, other),
            (Action::ShutDown { .. } | Action::PowerOff { .. }, Action::PowerOn { .. })
                | (
                    Action::Revoke { .. } | Action::Block { .. },
                    Action::Attach { .. } | Action::Unblock { .. }
                )
                | (Action::ClosePort { .. }, Action::OpenPort { .. } | Action::AttachVif { .. })
        )
    }
}

/// How an action affects its node's access to resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessEffect {
    /// Removes power, access or a service from the node.
    Removes,
    /// Grants power, access or a service to the node.
    Grants,
    /// Changes nothing that the node does or has, so a late duplicate is harmless.
    Reads,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::ShutDown { node } => write!(f, "ask {node} to shut down"),
            Action::Diagnose { node } => write!(f, "read BMC diagnostics of {node}"),
            Action::PowerOff { node, level } => write!(f, "power off {node} (level {})", level + 1),
            Action::Revoke { node, volume, .. } => write!(f, "revoke {volume} from {node}"),
            Action::ClosePort { node, port, .. } => write!(f, "close port {port} of {node}"),
            Action::Snapshot { volume, name, .. } => write!(f, "snapshot {volume} as {name}"),
            Action::MakeVolume { node, volume, .. } => write!(f, "create {volume} for {node}"),
            Action::Restore { volume, name, .. } => write!(f, "restore {volume} from {name}"),
            Action::Attach { node, volume, .. } => write!(f, "attach {volume} to {node}"),
            Action::OpenPort { node, port, vlan, tagged, .. } => {
                write!(f, "open port {port} of {node} on vlan {}", vlans(*vlan, tagged))
            }
            Action::AttachVif { node, port, vif, .. } => write!(f, "attach VIF {vif} to {port} of {node}"),
            Action::SetBoot { node, instance, epoch, .. } => {
                write!(f, "set {node} to boot {instance} (epoch {})", epoch.0)
            }
            Action::PowerOn { node } => write!(f, "power on {node}"),
            Action::Claim { node, provider } => write!(f, "claim {node} at {provider}"),
            Action::Clean { node, provider } => write!(f, "clean {node} via {provider}"),
            Action::Interrupt { node } => write!(f, "interrupt {node} (NMI)"),
            Action::StopService { node, instance } => write!(f, "stop {instance} on {node}"),
            Action::StartService { node, instance, .. } => write!(f, "start {instance} on {node}"),
            Action::Preempt { node, volume, .. } => {
                write!(f, "preempt the reservation of {volume} from {node}")
            }
            Action::EndLease { node } => write!(f, "end the lease of {node}"),
            Action::Unblock { node, provider } => write!(f, "unblock {node} at {provider}"),
            Action::Block { node, provider } => write!(f, "block {node} again at {provider}"),
        }
    }
}

/// Formats a port's VLANs, the untagged one first: `10 +20 +30`.
pub fn vlans(untagged: impl fmt::Display, tagged: &BTreeSet<u16>) -> String {
    let tagged: String = tagged.iter().map(|vlan| format!(" +{vlan}")).collect();
    format!("{untagged}{tagged}")
}

/// A committed intent that is to be executed. Its execution may start twice or late, and repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// The fencing token: the log index of the intent (R8). Greater tokens win where a device can compare them.
    pub token: LogIndex,
    /// The failover that it belongs to. `None` for a manual command, a backup, or the cluster's own operation on a node.
    pub plan: Option<PlanId>,
    pub action: Action,
}

/// How an effect ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A read-back confirmed the desired state.
    Done(Confirmation),
    /// The action did not happen and left nothing behind.
    Refused(Refusal),
    /// The action may or may not have happened.
    Unknown(UnknownReason),
}

/// What was read back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Confirmation {
    /// Power read as off twice, the second time in a fresh exchange (R2).
    OffTwice {
        /// True if the node was off before we did anything.
        already: bool,
        /// From the power-off command to the second reading; 0 if already off.
        took: Millis,
    },
    /// The power reading was "on".
    On,
    /// The device reported success, and no read-back can confirm it. Proves nothing.
    Accepted,
    /// Entries from the BMC's history of the node, one per line, newest first.
    Diagnosed(Arc<[String]>),
    /// The desired state was read back. Contains the provider's description of that state.
    ReadBack(String),
    /// The provider accepted an isolation and reports the desired state, but would report the same if the node still had access. Contains
    /// the provider's reading and why it proves nothing. The step is complete; the fence then needs a confirmed power-off (R3).
    Asked(String),
    /// Nothing was read back. A majority of the members has refused the node its lease for the wait that follows from these times.
    Assumed(LeaseTimes),
}

/// Why the executor, a driver or a provider refused an action. The action certainly did not happen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The leader's lease has ended, or has too little time left to send the command (R5).
    LeaseEnded,
    /// The failover no longer needed the action when it was about to be sent.
    Withdrawn,
    /// The BMC belongs to another machine.
    WrongIdentity {
        /// From the inventory.
        expected: String,
        /// From the BMC.
        found: String,
    },
    /// Login failed: wrong user, password or cipher suite.
    NotAdmitted(String),
    /// No response from the address.
    Unreachable(String),
    DeviceRefused(String),
    /// The device has seen a newer fencing token.
    TokenTooOld {
        ours: LogIndex,
        /// The newest fencing token that the device has seen.
        newest: LogIndex,
    },
    /// Someone else holds the resource exclusively.
    HeldByOther(String),
    /// The inventory has no such device, fencing level or provider, or its secret cannot be unsealed.
    NotConfigured(String),
    /// The action would stop a member that the cluster needs at this moment.
    MemberNeeded(String),
}

impl Refusal {
    /// Whether the command was never sent, so that no duplicate can be in flight. A command that a device refused was sent: the network
    /// may deliver it twice, and the device may accept the duplicate.
    pub fn is_unsent(&self) -> bool {
        match self {
            Refusal::LeaseEnded
            | Refusal::Withdrawn
            | Refusal::WrongIdentity { .. }
            | Refusal::NotAdmitted(_)
            | Refusal::Unreachable(_)
            | Refusal::NotConfigured(_)
            | Refusal::MemberNeeded(_) => true,
            Refusal::DeviceRefused(_) | Refusal::TokenTooOld { .. } | Refusal::HeldByOther(_) => false,
        }
    }
}

// `apply` stores the texts of `WrongIdentity`, `DeviceRefused`, `HeldByOther`, `NotConfigured` and `UnknownReason::Failed` when cleaning
// fails, so rewording them needs a new cluster level.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::LeaseEnded => write!(f, "the leader's lease expired before the command could be sent"),
            Refusal::Withdrawn => write!(f, "the command was withdrawn before it was sent"),
            Refusal::WrongIdentity { expected, found } => {
                write!(f, "the BMC is another machine's: inventory says {expected}, BMC says {found}")
            }
            Refusal::NotAdmitted(reason) => write!(f, "login failed: {reason}"),
            Refusal::Unreachable(what) => write!(f, "unreachable: {what}"),
            Refusal::DeviceRefused(reason) => write!(f, "the device refused: {reason}"),
            Refusal::TokenTooOld { ours, newest } => {
                write!(f, "the device has seen a newer command ({newest}; this one is {ours})")
            }
            Refusal::HeldByOther(who) => write!(f, "held by {who}"),
            Refusal::NotConfigured(what) => write!(f, "not configured: {what}"),
            Refusal::MemberNeeded(reason) => write!(f, "not sent: {reason}, then repeat the command"),
        }
    }
}

/// Why an outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UnknownReason {
    /// The command may have been received, but no response arrived in time.
    NoAnswer {
        /// How long we waited.
        waited: Millis,
    },
    /// The device accepted the command, but the desired state was never read back.
    NotSeen {
        /// How long we polled.
        waited: Millis,
        /// The last reading.
        last: String,
    },
    /// The device accepted the command and later reported a failure. It may have been partly executed.
    Failed {
        /// How long we polled.
        waited: Millis,
        last: String,
    },
    /// The leadership that had to execute the action has ended. No later leader repeats the action.
    LeadershipEnded,
}

impl fmt::Display for UnknownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnknownReason::NoAnswer { waited } => write!(f, "no answer in {}", waited.rounded()),
            UnknownReason::NotSeen { waited, last } => {
                write!(f, "accepted, but not confirmed after {}; last status: {last}", waited.rounded())
            }
            UnknownReason::Failed { waited, last } => {
                write!(f, "accepted, and failed after {}: {last}", waited.rounded())
            }
            UnknownReason::LeadershipEnded => {
                write!(
                    f,
                    "the leader changed before the result was recorded; the command may have taken effect"
                )
            }
        }
    }
}

/// Permission to send one effect. Checked when the effect starts and again right before the socket write, after the last await (R5).
/// The runtime implements it with the lease; drivers and providers only check it.
pub trait Permit: Send + Sync {
    /// `Ok` if the effect may be sent now.
    ///
    /// # Errors
    /// The refusal to report if it may not.
    fn check(&self) -> Result<(), Refusal>;

    /// The fencing token of the permitted effect (R8).
    fn token(&self) -> LogIndex;
}
