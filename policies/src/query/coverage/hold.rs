//! Forecasts whether the loss of a failure domain would stop all failovers.

use crate::detect::abstention::is_mass_silence;
use crate::model::Verdict;
use crate::policy::keys;
use crate::state::pairs::FailedNodes;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::PolicyId;

/// Why the loss of a domain would be left to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HoldReason {
    /// One of this policy's fencing limits (`brakes`) would be exceeded.
    Brake {
        policy: PolicyId,
        key: String,
        /// Number of nodes that would have failed.
        failed: u32,
        max: u32,
    },
    /// So many nodes would be silent that the members would abstain.
    #[serde(rename = "doubt")]
    Abstention {
        /// Number of nodes that would be silent.
        silent: u32,
        /// Number of watched nodes.
        watched: u32,
    },
}

impl std::fmt::Display for HoldReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            HoldReason::Brake { policy, key, failed, max } => {
                let key = keys::shown_key(key);
                write!(
                    f,
                    "{failed} nodes would be down at once; automatic fencing stops above {max} ({key} in policy {policy})"
                )
            }
            HoldReason::Abstention { silent, watched } => {
                crate::model::write_would_abstain(f, *silent, *watched)
            }
        }
    }
}

/// Kind and name of a failure domain.
pub(super) type Domain<'a> = (&'a str, &'a str);

/// How many nodes are watched and how many of them have failed: in the cluster, and in each domain.
#[derive(Default)]
pub(super) struct NodeCounts<'a> {
    watched: u32,
    failed: FailedNodes<'a>,
    watched_in: BTreeMap<Domain<'a>, Vec<&'a NodeRecord>>,
    failed_in: BTreeMap<Domain<'a>, u32>,
}

/// Why no failover would start if the domain were lost. In a real loss, nodes fenced in the last ten minutes count too; they are ignored
/// here because they count only temporarily.
pub(super) fn hold_reason(
    state: &ClusterState,
    domain: Domain,
    instances: &[(&InstanceRecord, &NodeRecord)],
    node_counts: &NodeCounts,
) -> Option<HoldReason> {
    let lost = node_counts.watched_in.get(&domain).map_or(&[][..], Vec::as_slice);
    let silent = u32::try_from(lost.len()).unwrap_or(u32::MAX);
    if is_mass_silence(silent, node_counts.watched) {
        return Some(HoldReason::Abstention { silent, watched: node_counts.watched });
    }

    let in_domain = silent + node_counts.failed_in.get(&domain).copied().unwrap_or(0);
    let mut in_cluster = node_counts.failed.clone();
    for record in lost {
        in_cluster.add(record);
    }

    instances.iter().find_map(|(record, _)| {
        let (policy, record) = state.policies.get_key_value(&record.policy)?;
        let brakes = &record.policy.brakes;
        let held = |key: &str, failed, max| {
            let key = format!("brakes.{key}");
            (failed > max).then(|| HoldReason::Brake { policy: policy.clone(), key, failed, max })
        };
        held("hold_above_failed_per_domain", in_domain, brakes.hold_above_failed_per_domain)
            .or_else(|| held("hold_above_failed", in_cluster.count(), brakes.hold_above_failed))
    })
}

impl<'a> NodeCounts<'a> {
    pub(super) fn of(state: &'a ClusterState) -> Self {
        let mut node_counts = NodeCounts::default();
        for record in state.nodes.values().filter(|record| !state.may_be_silent(record)) {
            let is_failed = matches!(record.verdict, Verdict::Failed(_));
            let (watched, failed) = match record.state {
                NodeState::Active { .. } => (!is_failed, is_failed),
                NodeState::Spare => (!is_failed && record.verdict != Verdict::Unknown, is_failed),
                NodeState::Fencing { .. } => (false, true),
                NodeState::Reserved { .. } => (false, is_failed),
                NodeState::Quarantined { .. } | NodeState::Cleaning { .. } => (false, false),
            };
            node_counts.watched += u32::from(watched);
            if failed {
                node_counts.failed.add(record);
            }
            for (kind, name) in &record.node.domains {
                if watched {
                    node_counts.watched_in.entry((kind, name)).or_default().push(record);
                }
                *node_counts.failed_in.entry((kind, name)).or_default() += u32::from(failed);
            }
        }
        node_counts
    }
}
