//! The proof that a failover's old node is fenced: which steps it needs, and when their outcomes suffice (R2, R3).

use super::{Intent, Plan};
use crate::model::waiting::Waiting;
use crate::policy::addresses::UnprovenAddress;
use crate::policy::{After, Policy};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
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
    /// Nothing is proven: an operator has aborted the failover. No instance is moved on this proof.
    Aborted { by: String },
}

/// The record that the old node can touch neither network nor volumes. Only [`prove`] creates a proof that lets an instance move.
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
}

impl FenceProof {
    pub(crate) fn aborted(by: &str) -> FenceProof {
        FenceProof::empty(ProofMethod::Aborted { by: by.to_owned() })
    }
    fn empty(accepted: ProofMethod) -> FenceProof {
        FenceProof {
            accepted,
            power: None,
            isolation: vec![],
            unproven: vec![],
            unrevoked: vec![],
            unproven_addresses: vec![],
        }
    }
    pub fn is_aborted(&self) -> bool {
        matches!(self.accepted, ProofMethod::Aborted { .. })
    }
    pub(crate) fn isolates_nothing(&self) -> bool {
        self.isolation.is_empty()
            && !self.holds_only_while_off()
            && self.unproven_addresses.is_empty()
            && self.accepted != ProofMethod::Released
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
    }
    pub fn accepted(&self) -> &ProofMethod {
        &self.accepted
    }
    /// False if the node, although isolated, may still be running with the instance's mounts and addresses.
    pub(crate) fn leaves_nothing_held(&self) -> bool {
        !matches!(self.accepted, ProofMethod::IsolationAlone { .. } | ProofMethod::Aborted { .. })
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

pub type Providers = BTreeMap<ProviderId, Provider>;

/// True if every node can reach the volume, so that it is neither revoked nor attached.
pub(crate) fn is_shared(providers: &Providers, volume: &Volume) -> bool {
    providers.get(&volume.provider).is_some_and(|provider| provider.kind.shared_volumes().is_some())
}

/// The instance's addresses that no port of its networks carries, so that closing ports does not take them away.
pub(crate) fn unisolated_addresses(instance: &Instance) -> impl Iterator<Item = IpAddr> {
    let is_behind_port = |vlan: Option<u16>| match vlan {
        Some(vlan) => instance.networks.iter().filter_map(Network::vlans).any(|it| it.tagged.contains(&vlan)),
        None => !instance.networks.is_empty(),
    };
    instance.addresses.iter().filter(move |it| !is_behind_port(it.vlan)).map(|it| it.address.ip)
}

/// True if revoking a volume at this provider blocks the node from the whole storage.
pub(crate) fn has_blocklist(providers: &Providers, name: &ProviderId) -> bool {
    providers.get(name).is_some_and(|it| it.kind.has(ProviderCapability::Blocklist))
}

/// The actions by which the members cut the plan's old node off from everything that `instance` owns, other than a power-off. A node that has
/// released the instance is a spare at once, so it is put on no blocklist.
pub fn isolation(
    providers: &Providers,
    plan: &Plan,
    node: &Node,
    instance: Option<&Instance>,
) -> Vec<Action> {
    let volumes = instance.into_iter().flat_map(Instance::all_volumes);
    let volumes =
        volumes.filter(|volume| !(plan.is_released() && has_blocklist(providers, &volume.provider)));
    let volumes = volumes.filter(|volume| !is_shared(providers, volume)).map(|volume| Action::Revoke {
        node: node.name.clone(),
        provider: volume.provider.clone(),
        volume: volume.volume.clone(),
    });
    let ports = node.ports.iter().map(|port| Action::ClosePort {
        node: node.name.clone(),
        provider: port.provider.clone(),
        port: port.port.clone(),
    });
    volumes.chain(ports).collect()
}

/// Judges whether the outcomes so far prove that the old node is cut off (R2, R3).
///
/// `tried` is how long the power-off has been attempted. `vouched` is the operator who confirmed that the node is off, and the reason.
///
/// # Errors
/// What is missing.
pub fn prove(
    providers: &Providers,
    plan: &Plan,
    node: &Node,
    instance: Option<&Instance>,
    policy: &Policy,
    tried: Millis,
    vouched: Option<(&str, &str)>,
) -> Result<FenceProof, Waiting> {
    let done = |action: &Action| plan.intents.iter().rev().find(|i| i.action == *action && i.is_done());
    let power = plan.powered_off().map(|intent| intent.token);
    let required = isolation(providers, plan, node, instance);
    let missing: Vec<String> = required.iter().filter(|a| done(a).is_none()).map(Action::to_string).collect();
    if !missing.is_empty() {
        return Err(Waiting::IsolationMissing { missing });
    }
    let ends = || required.iter().filter_map(done);
    let mut isolation: Vec<LogIndex> = ends().filter(|i| !i.is_unproven()).map(|i| i.token).collect();
    let unproven: Vec<LogIndex> = ends().filter(|i| i.is_unproven()).map(|i| i.token).collect();
    if plan.is_released() {
        return Ok(FenceProof { power, isolation, unproven, ..FenceProof::empty(ProofMethod::Released) });
    }
    let (mut unrevoked, mut preempting) = (vec![], 0);
    for shared in instance.into_iter().flat_map(|it| &it.volumes).filter(|it| is_shared(providers, it)) {
        let Volume { provider, volume } = shared.clone();
        let preempt = Action::Preempt { node: node.name.clone(), provider, volume };
        match done(&preempt).filter(|intent| !intent.is_unproven()) {
            Some(intent) => isolation.push(intent.token),
            None => unrevoked.push(format!("volume {}", shared.volume)),
        }
        preempting += usize::from(plan.decision.preempts.contains(shared) && !plan.ended(&preempt));
    }
    let mut addresses = Vec::from_iter(instance.into_iter().flat_map(unisolated_addresses));
    // A power-off alone is also accepted for an instance with shared volumes or a holder process: configuring either implies consent.
    let isolated = !required.is_empty()
        || !unrevoked.is_empty()
        || policy.fencing.power_alone
        || instance.is_none_or(Instance::is_held);
    // Isolation alone is never a proof if nothing is isolated, or if any part of the isolation cannot be verified.
    let is_whole = (!isolation.is_empty() || !addresses.is_empty() || preempting > 0)
        && unproven.is_empty()
        && unrevoked.len() == preempting
        && (addresses.is_empty() || policy.addresses.unproven == UnprovenAddress::Accept)
        && plan.decision.rollback.is_none();
    let isolation_alone = if is_whole { policy.fencing.isolation_alone } else { After::Never };
    let accepted = match (power, vouched, isolation_alone) {
        (Some(_), _, _) | (None, Some(_), _) if !isolated => {
            return Err(Waiting::NothingToIsolate { node: node.name.clone() });
        }
        (Some(_), _, _) if !isolation.is_empty() => ProofMethod::PowerAndIsolation,
        (Some(_), _, _) => ProofMethod::PowerAlone,
        (None, Some((by, reason)), _) => {
            ProofMethod::OperatorAndIsolation { by: by.to_owned(), reason: reason.to_owned() }
        }
        (None, None, After::Time(after)) if tried >= after && unrevoked.is_empty() => {
            ProofMethod::IsolationAlone { tried }
        }
        (None, None, After::Time(after)) if tried >= after => {
            let open = plan.preemptions().filter(|action| !plan.ended(action));
            return Err(Waiting::IsolationMissing {
                missing: open.map(|action| action.to_string()).collect(),
            });
        }
        (None, None, After::Time(_) | After::Never) => {
            return Err(Waiting::PowerProofMissing {
                node: node.name.clone(),
                last: plan
                    .intents
                    .iter()
                    .rev()
                    .filter(|i| matches!(i.action, Action::PowerOff { .. }))
                    .find_map(Intent::trouble)
                    .or_else(|| node.fencing.is_empty().then(|| "it has no fence device".to_owned())),
                isolation_alone,
            });
        }
    };
    if !matches!(accepted, ProofMethod::IsolationAlone { .. }) {
        unrevoked.extend(addresses.drain(..).map(|address| format!("address {address}")));
    }
    Ok(FenceProof { accepted, power, isolation, unproven, unrevoked, unproven_addresses: addresses })
}
