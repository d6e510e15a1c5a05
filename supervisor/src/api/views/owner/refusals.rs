//! The refusal of an owner's order.
//!
//! `apply` words a refusal from the whole state, and may quote a holder or a device. So the order is tried again on the tenant's part. If
//! that gives the same words, they contain nothing that the owner may not read.

use super::{part_of_state, reason};
use policies::*;

/// Returns the refusal that the owner reads. `state` is the cluster's, which has refused `proposal` with `rejected`.
pub(crate) fn rejection(
    state: &ClusterState,
    tenant: &TenantId,
    proposal: &Proposal,
    rejected: Rejected,
) -> Rejected {
    match rejected {
        Rejected::NotProven { plan, missing } => Rejected::NotProven { plan, missing: reason(missing) },

        // `what` is the name of an object.
        Rejected::InUse { ref what, .. } | Rejected::BadValue { ref what, .. } => {
            if rejection_by_part(state, tenant, proposal).as_ref() == Some(&rejected) {
                return rejected;
            }
            let why = "it cannot take this order now; see `hactl explain`, or ask an operator".to_owned();
            Rejected::InUse { what: what.clone(), why }
        }

        // These consist of names, steps, states and numbers.
        Rejected::NotThere { .. }
        | Rejected::BadPolicy { .. }
        | Rejected::PolicyChanged { .. }
        | Rejected::Ambiguous { .. }
        | Rejected::TooMany { .. }
        | Rejected::OldLeadership { .. }
        | Rejected::PlanExists { .. }
        | Rejected::WrongState { .. }
        | Rejected::WrongPhase { .. }
        | Rejected::NotAStep { .. }
        | Rejected::PointOfNoReturn { .. }
        | Rejected::NotArmed
        | Rejected::NothingLapsed
        | Rejected::AlreadyIntended { .. }
        | Rejected::EndedAlready { .. } => rejected,

        Rejected::Conflict { .. } => Rejected::BadValue {
            what: "the order".to_owned(),
            why: "it conflicts with another object; ask an operator".to_owned(),
        },
    }
}

fn rejection_by_part(state: &ClusterState, tenant: &TenantId, proposal: &Proposal) -> Option<Rejected> {
    let mut own = ClusterState {
        level: state.level,
        verification: state.verification.clone(),
        providers: state.providers.iter().map(|(name, it)| (name.clone(), without_settings(it))).collect(),
        ..part_of_state(state, tenant)
    };
    own.apply(LogIndex(state.applied.0.saturating_add(1)), proposal).err()
}

/// Keeps only what the checks of a backup and of a restore ask for.
fn without_settings(provider: &Provider) -> Provider {
    let asked = [ProviderCapability::Volumes, ProviderCapability::Snapshots, ProviderCapability::Restores];
    let kind = ProviderKind::Generic(GenericProvider {
        kind: provider.kind.name().to_owned(),
        capabilities: asked.into_iter().filter(|it| provider.kind.has(*it)).collect(),
        secrets: Default::default(),
        settings: Default::default(),
    });
    Provider { name: provider.name.clone(), kind }
}
