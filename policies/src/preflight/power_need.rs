//! Forecasts whether an instance fails over when its server dies together with its BMC, and what is missing if not.
//!
//! It goes through the [`FenceRequirements`] that `prove` would tick off, with what the checks and drills have found so far.

use crate::model::{Fence, FenceRequirements, PowerReason, Requirement};
use crate::preflight::readiness::TroubleLookup;
use crate::state::{ClusterState, DiskCopy, InstanceRecord, WatchdogObstacle};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// A reason why a fence needs the power seen off.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "why")]
pub enum PowerNeed {
    /// The policy's `fencing.isolation_alone` is `never`.
    Policy {
        policy: PolicyId,
    },
    NothingToIsolate,
    /// A shared volume without reservations.
    SharedVolume {
        volume: Volume,
    },
    NotDrilled {
        volume: Volume,
    },
    DrillFailed {
        volume: Volume,
        reason: String,
    },
    /// The drill has passed, but the node reports that the reservation is missing or would not last.
    NotReserved {
        volume: Volume,
    },
    /// Only a running spare can preempt a reservation.
    NoWarmSpare,
    Address {
        #[schema(value_type = String)]
        address: IpAddr,
    },
    /// The provider reports that it cannot prove the isolation.
    Unprovable {
        check: Check,
        reason: String,
    },
    /// The instance would start from an older state of its local disk.
    OlderDisk,
    /// The volume is on the node's own disk, where nothing can revoke it.
    DrbdVolume {
        volume: VolumeId,
    },
    /// The node's watchdog is its last fencing level, and completes no fence now.
    Watchdog {
        node: NodeId,
        obstacle: WatchdogObstacle,
    },
}

impl fmt::Display for PowerNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PowerNeed::Policy { policy } => {
                write!(
                    f,
                    "the policy waits for the power-off; run `hactl policy set {policy} fencing.isolation_alone=10s`"
                )
            }
            PowerNeed::NothingToIsolate => write!(f, "it has no volume to revoke and no port to close"),
            PowerNeed::SharedVolume { volume: Volume { provider, volume } } => {
                write!(
                    f,
                    "nothing revokes volume {volume}; if it is on SCSI, set `reservations = true` in provider {provider}"
                )
            }
            PowerNeed::NotDrilled { volume: Volume { provider, volume } } => {
                write!(
                    f,
                    "the reservation of volume {volume} is not drilled; run `hactl provider check {provider}`"
                )
            }
            PowerNeed::DrillFailed { volume, reason } => {
                write!(f, "the reservation of volume {} proves nothing: {reason}", volume.volume)
            }
            PowerNeed::NotReserved { volume } => write!(
                f,
                "volume {} has no persistent reservation now; see the warnings of `hactl instance show`",
                volume.volume
            ),
            PowerNeed::NoWarmSpare => {
                write!(f, "only a running spare can take its reservations; power one on")
            }
            PowerNeed::Address { address } => write!(
                f,
                "address {address} is behind no switch port; give the instance `networks`, or set the policy's `addresses.unproven=accept`"
            ),
            PowerNeed::Unprovable { check, reason } => {
                write!(f, "{check} cannot be proven cut off: {reason}")
            }
            PowerNeed::OlderDisk => write!(f, "the mirror copy of its disk is behind"),
            PowerNeed::DrbdVolume { volume } => {
                write!(
                    f,
                    "only the power-off stops a node from using DRBD volume {volume}; a watchdog or a second fence device would help"
                )
            }
            PowerNeed::Watchdog { node, obstacle } => {
                write!(f, "the watchdog of {node} is no fence: {obstacle}")
            }
        }
    }
}

/// What a fence of the instance's node would require if it began now. `None` in a tenant's part of the state that lacks the records.
pub(crate) fn expected_requirements(
    state: &ClusterState,
    record: &InstanceRecord,
) -> Option<FenceRequirements> {
    let is_behind = |copy: &DiskCopy| copy.stage != CopyStage::Whole && copy.older.is_some();

    Some(FenceRequirements::of(&Fence {
        providers: &state.providers,
        policy: &state.policies.get(&record.policy)?.policy,
        node: &state.nodes.get(&record.node)?.node,
        instances: &[&record.instance],
        is_released: false,
        goes_back: record.copy.as_deref().is_some_and(is_behind),
    }))
}

/// Why a fence of the instance's node would need the power seen off; empty if its watchdog or isolation alone would complete it.
pub(crate) fn power_needs(
    state: &ClusterState,
    record: &InstanceRecord,
    trouble: TroubleLookup,
    has_warm_spare: impl FnOnce() -> bool,
) -> Vec<PowerNeed> {
    let host = state.nodes.get(&record.node);
    if host.is_some_and(|it| state.watchdog_times(it).is_some()) {
        return vec![];
    }

    let needs = isolation_needs(state, record, trouble, has_warm_spare);
    match host.and_then(|it| state.watchdog_obstacle(it)) {
        // The operator has chosen the watchdog, so the other ways would only mislead.
        Some(obstacle) if !needs.is_empty() => {
            vec![PowerNeed::Watchdog { node: record.node.clone(), obstacle }]
        }
        Some(_) | None => needs,
    }
}

fn isolation_needs(
    state: &ClusterState,
    record: &InstanceRecord,
    trouble: TroubleLookup,
    has_warm_spare: impl FnOnce() -> bool,
) -> Vec<PowerNeed> {
    let Some(requirements) = expected_requirements(state, record) else { return vec![] };

    // No isolation removes this need, so the others would only mislead.
    if let Some(volume) = record.replications.keys().next() {
        return vec![PowerNeed::DrbdVolume { volume: volume.clone() }];
    }

    let (mut needs, mut other_needs) = (vec![], vec![]);
    for requirement in requirements.without_power {
        match requirement {
            Requirement::Preemption(volume) => needs.extend(preemption_need(state, record, volume)),
            Requirement::Verification(step) => other_needs.extend(verification_need(step, trouble)),
            Requirement::PowerOff(reason) => other_needs.push(power_off_need(reason, record)),
        }
    }

    // All preemptions share this need, so it is named once.
    if !state.preemptable(record).is_empty() && !has_warm_spare() {
        needs.push(PowerNeed::NoWarmSpare);
    }

    needs.append(&mut other_needs);
    needs
}

/// Why taking the volume's reservation would prove nothing.
fn preemption_need(state: &ClusterState, record: &InstanceRecord, volume: Volume) -> Option<PowerNeed> {
    let is_reserved = record.instance.is_held() && state.reserved_volume(&volume).is_some();
    if !is_reserved {
        return Some(PowerNeed::SharedVolume { volume });
    }

    match state.reservation_drill(record, &volume).and_then(|it| it.result.as_ref()) {
        None => Some(PowerNeed::NotDrilled { volume }),
        Some((ReservationResult::Proven(_), _)) => {
            let holding = state.nodes.get(&record.node)?.holding_of(record)?;
            holding.unreserved.contains(&volume.volume).then_some(PowerNeed::NotReserved { volume })
        }
        Some((failed, _)) => Some(PowerNeed::DrillFailed { volume, reason: failed.text().to_owned() }),
    }
}

/// Why the step could not be read back.
fn verification_need(step: Action, trouble: TroubleLookup) -> Option<PowerNeed> {
    let check = if let Action::Revoke { provider, volume, .. } = step {
        Check::Volume(Volume { provider, volume })
    } else if let Action::ClosePort { provider, port, .. } = step {
        Check::Port(SwitchPort { provider, port })
    } else {
        return None;
    };

    let Finding::Unprovable(reason) = trouble(&check)?.finding else { return None };
    Some(PowerNeed::Unprovable { check, reason })
}

fn power_off_need(reason: PowerReason, record: &InstanceRecord) -> PowerNeed {
    match reason {
        PowerReason::Address(address) => PowerNeed::Address { address },
        PowerReason::NothingToIsolate => PowerNeed::NothingToIsolate,
        PowerReason::OlderState => PowerNeed::OlderDisk,
        PowerReason::Policy => PowerNeed::Policy { policy: record.policy.clone() },
    }
}

#[cfg(test)]
mod tests;
