//! The proof that a failover's old node is fenced: the outcomes of its steps, ticked off against its requirements (R2, R3).

use super::{Fence, FenceRequirements, Intent, Plan, Requirement};
use crate::model::actor::Actor;
use crate::model::waiting::Waiting;
use crate::policy::After;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// How the old node was proven to be fenced. The policy decides which methods are allowed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProofMethod {
    /// Two power readings showed off, volumes were revoked and ports were closed.
    PowerAndIsolation,
    /// Volumes were revoked and ports were closed; the power-off was attempted for this long but not confirmed.
    IsolationAlone {
        /// How long the power-off was attempted.
        tried: Millis,
    },
    /// Two power readings showed off; the instance has no resources whose revocation could be verified.
    PowerAlone,
    /// An operator confirmed that the node is off; volumes revoked, ports closed.
    OperatorAndIsolation { by: String, reason: String },
    /// The node's holder process reported that it has given up all of the instance; volumes were revoked and ports were closed. The node
    /// stays on.
    Released,
    /// An assumption: the node has had no lease for so long that it has let go of the instance, or its watchdog has reset it. Volumes were
    /// revoked and ports were closed. The node may be on.
    Watchdog { times: LeaseTimes, waited: Millis },
    /// Nothing is proven: an operator has aborted the failover. No instance is moved on this proof.
    Aborted { by: String },
}

/// The record that the old node can touch neither network nor volumes. Only `prove` creates a proof that lets an instance move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceProof {
    accepted: ProofMethod,
    power: Option<LogIndex>,
    isolation: Vec<LogIndex>,
    /// Isolations that were requested but cannot be verified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unproven: Vec<LogIndex>,
    /// Shared volumes, addresses or a whole instance that the node could use again if it were powered on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unrevoked: Vec<String>,
    /// Addresses that the node may still have, which the policy accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    unproven_addresses: Vec<IpAddr>,
    /// An operator has ordered the fence of the whole of a shared node, and so the move of each of its instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_ordered: bool,
}

impl FenceProof {
    pub(crate) fn aborted(by: &Actor) -> FenceProof {
        FenceProof::empty(ProofMethod::Aborted { by: by.to_string() })
    }
    fn empty(accepted: ProofMethod) -> FenceProof {
        FenceProof {
            accepted,
            power: None,
            isolation: vec![],
            unproven: vec![],
            unrevoked: vec![],
            unproven_addresses: vec![],
            is_ordered: false,
        }
    }
    pub fn is_aborted(&self) -> bool {
        matches!(self.accepted, ProofMethod::Aborted { .. })
    }
    pub(crate) fn isolates_nothing(&self) -> bool {
        let has_let_go = self.accepted == ProofMethod::Released || self.rests_on_watchdog();
        self.isolation.is_empty()
            && !self.holds_only_while_off()
            && self.unproven_addresses.is_empty()
            && !has_let_go
    }
    /// True if the node may run without the instance.
    pub fn rests_on_watchdog(&self) -> bool {
        matches!(self.accepted, ProofMethod::Watchdog { .. })
    }
    /// Records that the node would start the instance again from its own disk if it had power.
    pub(crate) fn note_nothing_isolated(&mut self, instance: &InstanceId) {
        self.unrevoked.push(format!("running {instance}"));
    }
    /// Copies the resources that the `earlier` fence left unrevoked or unproven. Fencing a quarantined node again proves nothing about those
    /// resources.
    pub(crate) fn inherit(&mut self, earlier: &FenceProof) {
        let aborted = earlier.is_aborted().then(|| "the work of an aborted failover".to_owned());
        let new = earlier.unrevoked.iter().cloned().chain(aborted).filter(|it| !self.unrevoked.contains(it));
        self.unrevoked.extend(Vec::from_iter(new));
        if self.unproven.is_empty() {
            self.unproven.clone_from(&earlier.unproven);
        }
        self.is_ordered |= earlier.is_ordered;
    }

    /// False if this proof lacks what `earlier` has left open, which only a release in between explains.
    pub(crate) fn may_have_inherited(&self, earlier: &FenceProof) -> bool {
        earlier.unrevoked.iter().all(|it| self.unrevoked.contains(it))
    }

    pub fn accepted(&self) -> &ProofMethod {
        &self.accepted
    }
    /// False if the node, although isolated, may still be running with the instance's mounts and addresses.
    pub(crate) fn leaves_nothing_held(&self) -> bool {
        !matches!(self.accepted, ProofMethod::IsolationAlone { .. } | ProofMethod::Aborted { .. })
    }
    pub(crate) fn rests_on_operator(&self) -> bool {
        matches!(self.accepted, ProofMethod::OperatorAndIsolation { .. })
    }
    /// True if the node might reach a volume or network again as soon as it has power.
    pub fn holds_only_while_off(&self) -> bool {
        !self.unproven.is_empty() || !self.unrevoked.is_empty() || self.is_aborted()
    }
    /// The intents whose outcomes the fence proof rests on.
    pub fn rests_on(&self) -> impl Iterator<Item = LogIndex> {
        self.power.into_iter().chain(self.isolation.iter().copied())
    }
}

impl fmt::Display for FenceProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let isolated = counted(self.isolation.len(), "isolation step");
        match &self.accepted {
            ProofMethod::PowerAndIsolation => write!(f, "power seen off twice, {isolated} verified"),
            ProofMethod::IsolationAlone { tried } => {
                write!(
                    f,
                    "{isolated} verified; power-off unconfirmed after {}, accepted by policy",
                    tried.rounded()
                )
            }
            ProofMethod::PowerAlone if self.holds_only_while_off() => write!(f, "power seen off twice"),
            ProofMethod::PowerAlone => write!(f, "power seen off twice; nothing to isolate"),
            ProofMethod::OperatorAndIsolation { by, reason } => {
                write!(f, "{by} confirmed that it is off ({reason}), {isolated} verified")
            }
            ProofMethod::Watchdog { times, waited } => {
                write!(
                    f,
                    "assumed to have let go or been reset after {} without a lease ({times})",
                    waited.rounded()
                )?;
                if self.isolation.is_empty() { Ok(()) } else { write!(f, ", {isolated} verified") }
            }
            ProofMethod::Aborted { by } => {
                write!(f, "the fence is not proven, because {by} aborted the failover; it must stay off")
            }
            ProofMethod::Released if self.isolation.is_empty() => {
                write!(f, "its holder has freed all volumes and addresses")
            }
            ProofMethod::Released => {
                write!(f, "its holder has freed all volumes and addresses, {isolated} verified")
            }
        }?;
        for address in &self.unproven_addresses {
            write!(f, "; address {address} is not proven gone, accepted by policy")?;
        }
        if !self.unrevoked.is_empty() {
            write!(f, "; it stays off because nothing else keeps it from {}", self.unrevoked.join(", "))?;
        }
        match self.unproven.len() {
            0 => Ok(()),
            unproven => {
                write!(f, "; {} cannot be verified, so it must stay off", counted(unproven, "isolation step"))
            }
        }
    }
}

/// What is known of the node's power.
#[derive(Clone, Copy)]
pub(crate) struct PowerOffAttempt<'a> {
    /// How long the power-off has been tried.
    pub(crate) tried: Millis,
    /// The operator who has confirmed that the node is off, and the reason.
    pub(crate) confirmation: Option<(&'a Actor, &'a str)>,
    /// The attempts that count for the plan, oldest first. Some may be those of another failover of the node.
    pub(crate) power_offs: &'a [&'a Intent],
}

/// How far a [`Requirement`] is met; the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Met,
    Pending,
    /// It will not be met in this fence.
    Unmet,
}

/// Judges whether the plan's outcomes so far prove that the old node is cut off.
///
/// # Errors
/// What is missing.
pub(crate) fn prove(fence: &Fence, plan: &Plan, attempt: PowerOffAttempt) -> Result<FenceProof, Waiting> {
    let requirements = FenceRequirements::of(fence);

    // Every step must be done, whatever the power reads.
    let open_steps = requirements.steps.iter().filter(|step| !plan.did(step));
    let missing = Vec::from_iter(open_steps.map(Action::to_string));
    if !missing.is_empty() {
        return Err(Waiting::IsolationMissing { missing });
    }

    let mut proof = FenceProof::empty(ProofMethod::Released);
    proof.power = attempt.power_offs.iter().rfind(|it| it.is_done()).map(|it| it.token);
    for intent in requirements.steps.iter().filter_map(|step| plan.done(step)) {
        let tokens = if intent.is_unproven() { &mut proof.unproven } else { &mut proof.isolation };
        tokens.push(intent.token);
    }
    if fence.is_released {
        return Ok(proof);
    }

    // Like a release, this leaves the node with nothing, also after a boot. So it need not stay off.
    if let Some(times) = plan.outlasted_lease().filter(|_| proof.power.is_none()) {
        let accepted = ProofMethod::Watchdog { times, waited: times.wait() };
        return Ok(FenceProof { accepted, unproven: vec![], ..proof });
    }

    for volume in &requirements.shared_volumes {
        match plan.proven(&plan.preemption(volume)) {
            Some(intent) => proof.isolation.push(intent.token),
            None => proof.unrevoked.push(format!("volume {}", volume.volume)),
        }
    }

    match known_off(&proof, attempt) {
        Some(_) if !requirements.is_power_enough => {
            Err(Waiting::NothingToIsolate { node: fence.node.name.clone() })
        }
        Some(accepted) => {
            // The node would have its addresses again as soon as it had power.
            proof.unrevoked.extend(requirements.addresses.iter().map(|it| format!("address {it}")));
            Ok(FenceProof { accepted, ..proof })
        }
        None => {
            check_isolation_alone(fence, &requirements, plan, attempt)?;
            let accepted = ProofMethod::IsolationAlone { tried: attempt.tried };
            Ok(FenceProof { accepted, unproven_addresses: requirements.addresses, ..proof })
        }
    }
}

/// How the node is known to be off, if it is. A reading takes precedence over an operator's word.
fn known_off(proof: &FenceProof, attempt: PowerOffAttempt) -> Option<ProofMethod> {
    match (proof.power, attempt.confirmation) {
        (Some(_), _) if proof.isolation.is_empty() => Some(ProofMethod::PowerAlone),
        (Some(_), _) => Some(ProofMethod::PowerAndIsolation),
        (None, Some((by, reason))) => {
            Some(ProofMethod::OperatorAndIsolation { by: by.to_string(), reason: reason.to_owned() })
        }
        (None, None) => None,
    }
}

/// Checks that the fence is complete although the node may still run.
fn check_isolation_alone(
    fence: &Fence,
    requirements: &FenceRequirements,
    plan: &Plan,
    PowerOffAttempt { tried, power_offs, .. }: PowerOffAttempt,
) -> Result<(), Waiting> {
    let worst = requirements.without_power.iter().map(|it| progress(it, plan)).max().unwrap_or(Progress::Met);
    let isolation_alone = fence.policy.fencing.isolation_alone;
    let has_tried_enough = matches!(isolation_alone, After::Time(after) if tried >= after);

    match worst {
        Progress::Unmet => Err(power_proof_missing(fence.node, power_offs, After::Never)),
        Progress::Pending | Progress::Met if !has_tried_enough => {
            Err(power_proof_missing(fence.node, power_offs, isolation_alone))
        }
        Progress::Pending => {
            let open = plan.preemptions().filter(|action| !plan.ended(action));
            Err(Waiting::IsolationMissing { missing: open.map(|action| action.to_string()).collect() })
        }
        Progress::Met => Ok(()),
    }
}

fn progress(requirement: &Requirement, plan: &Plan) -> Progress {
    match requirement {
        Requirement::Verification(step) if plan.proven(step).is_some() => Progress::Met,
        Requirement::Verification(_) | Requirement::PowerOff(_) => Progress::Unmet,
        Requirement::Preemption(volume) => {
            let step = plan.preemption(volume);
            if plan.proven(&step).is_some() {
                return Progress::Met;
            }

            let is_to_come = plan.decision.preempts.contains(volume) && !plan.ended(&step);
            if is_to_come { Progress::Pending } else { Progress::Unmet }
        }
    }
}

fn power_proof_missing(node: &Node, power_offs: &[&Intent], isolation_alone: After) -> Waiting {
    let last_error = power_offs.iter().rev().find_map(|it| it.trouble());
    let no_device = node.fencing.is_empty().then(|| "it has no fence device".to_owned());

    Waiting::PowerProofMissing { node: node.name.clone(), last: last_error.or(no_device), isolation_alone }
}

#[cfg(test)]
pub(crate) mod tests;
