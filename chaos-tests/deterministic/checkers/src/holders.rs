//! **One holder for each address and each mount.** No two nodes with power have one address, or one volume mounted, unless the switch
//! or the storage keeps all but one of them from it. A holder that is paused or dead still has its parts. A mount that was cut off never
//! reaches its volume again once another node has mounted that. (R3, R9; `docs/services.md`.)
//!
//! The one exception is an address behind no port, on a node that was fenced by isolation alone under `addresses.unproven = accept`.

use super::{CheckContext, Checker, Fact, HeldResource};
use policies::{NodeId, Plan, ProofMethod, UnprovenAddress, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct HoldersChecker {
    /// Mounts whose volume another node has mounted since.
    outdated: BTreeSet<(NodeId, VolumeId)>,
    /// The addresses that fenced nodes may keep until they lose power, or get the instance back.
    accepted: BTreeSet<(NodeId, HeldResource)>,
}

impl HoldersChecker {
    fn note_proof(&mut self, context: &CheckContext, plan: &Plan) {
        let state = &context.state;
        let Some(record) = plan.decision.instance.as_ref().and_then(|it| state.instances.get(it)) else {
            return;
        };
        let policy = state.policies.get(&plan.decision.policy.0);
        let is_accepted = policy.is_some_and(|it| it.policy.addresses.unproven == UnprovenAddress::Accept)
            && plan
                .proof
                .as_ref()
                .is_some_and(|it| matches!(it.accepted(), ProofMethod::IsolationAlone { .. }));
        for it in &record.instance.addresses {
            let part = HeldResource::Address { ip: it.address.ip, vlan: None };
            self.accepted.remove(&(record.node.clone(), part.clone()));
            self.accepted.extend(is_accepted.then(|| (plan.decision.from.clone(), part)));
        }
    }
}

impl Checker for HoldersChecker {
    fn name(&self) -> &'static str {
        "holders"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if context.entry(fact).is_some() && context.state.nodes.values().any(|it| it.leftovers.is_some()) {
            context.sometimes("a node may have a part that its instance has lost");
        }
        if let Some(plan) = context.placed(fact) {
            self.note_proof(context, plan);
        }
        let (Fact::Has { .. } | Fact::Power { .. } | Fact::Port { .. } | Fact::Session { .. }) = fact else {
            return Ok(());
        };
        let truth = &context.truth;
        let mut holders = BTreeMap::new();
        self.accepted.retain(|(node, _)| truth.powered.contains(node));
        if let Fact::Has { node, part, has: true } = fact
            && self.accepted.intersection(&truth.parts).any(|(other, same)| other != node && same == part)
        {
            context.sometimes("two nodes have an address, as the policy accepts");
        }
        for (node, part) in
            truth.parts.difference(&self.accepted).filter(|(node, part)| truth.reaches(node, part))
        {
            if let Some(other) = holders.insert(part, node) {
                return Err(format!("{other} and {node} both have {part}"));
            }
        }
        self.outdated.retain(|(node, volume)| truth.has(node, HeldResource::Mount(volume.clone())));
        if let Fact::Has { node, part: part @ HeldResource::Mount(volume), has: true } = fact {
            let others = truth.parts.iter().filter(|(other, same)| other != node && same == part);
            self.outdated.extend(others.map(|(other, _)| (other.clone(), volume.clone())));
        }
        match self
            .outdated
            .iter()
            .find(|(node, volume)| truth.reaches(node, &HeldResource::Mount(volume.clone())))
        {
            Some((node, volume)) => Err(format!("the old mount of {node} reaches {volume} again")),
            None => Ok(()),
        }
    }
}
