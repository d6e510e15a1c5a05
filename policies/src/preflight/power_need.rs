//! Forecasts whether an instance fails over when its server dies together with its BMC, and what is missing if not.
//!
//! These are the conditions of `prove` for isolation alone, judged before the failure.

use crate::model::{is_shared, unisolated_addresses};
use crate::policy::After;
use crate::policy::addresses::UnprovenAddress;
use crate::preflight::readiness::{TroubleLookup, isolated};
use crate::state::{ClusterState, InstanceRecord};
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
        }
    }
}

/// Why a fence of the instance's node would need the power seen off; empty if isolation alone would complete it.
pub(crate) fn power_needs(
    state: &ClusterState,
    record: &InstanceRecord,
    trouble: TroubleLookup,
    has_warm_spare: impl FnOnce() -> bool,
) -> Vec<PowerNeed> {
    let (Some(from), Some(policy)) = (state.nodes.get(&record.node), state.policies.get(&record.policy))
    else {
        return vec![];
    };
    let (instance, policy, mut needs) = (&record.instance, &policy.policy, vec![]);
    for volume in instance.volumes.iter().filter(|it| is_shared(&state.providers, it)).cloned() {
        let is_reserved = instance.is_held() && state.reserved_volume(&volume).is_some();
        needs.extend(match state.reservation_drill(record, &volume).and_then(|it| it.result.clone()) {
            _ if !is_reserved => Some(PowerNeed::SharedVolume { volume }),
            None => Some(PowerNeed::NotDrilled { volume }),
            Some((ReservationResult::Proven(_), _)) => {
                let is_lost =
                    from.holding_of(record).is_some_and(|it| it.unreserved.contains(&volume.volume));
                is_lost.then_some(PowerNeed::NotReserved { volume })
            }
            Some((failed, _)) => Some(PowerNeed::DrillFailed { volume, reason: failed.text().to_owned() }),
        });
    }
    needs.extend(
        (!state.preemptable(record).is_empty() && !has_warm_spare()).then_some(PowerNeed::NoWarmSpare),
    );
    needs.extend(isolated(instance, &from.node).filter_map(|check| {
        let Finding::Unprovable(reason) = trouble(&check)?.finding else { return None };
        Some(PowerNeed::Unprovable { check, reason })
    }));
    if policy.addresses.unproven == UnprovenAddress::Wait {
        needs.extend(unisolated_addresses(instance).map(|address| PowerNeed::Address { address }));
    }
    if isolated(instance, &from.node).next().is_none() && instance.addresses.is_empty() {
        needs.push(PowerNeed::NothingToIsolate);
    }
    if record.copy.as_ref().is_some_and(|copy| copy.stage != CopyStage::Whole && copy.older.is_some()) {
        needs.push(PowerNeed::OlderDisk);
    }
    if policy.fencing.isolation_alone == After::Never {
        needs.push(PowerNeed::Policy { policy: record.policy.clone() });
    }
    needs
}
