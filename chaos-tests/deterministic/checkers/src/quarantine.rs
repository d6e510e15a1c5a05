//! **A quarantined node gets nothing.** A node that is proven to be cut off is quarantined; no command that gives a node
//! something is sent while it is; it comes back only by an operator's release. (R4, R6.) There are two exceptions, each on
//! an operator's order: a node whose instance is restored in place is not quarantined, and one whose old disk is offered gets power.
//! A node that is released with its instance leaves quarantine only through a new proof.
//! A node that has released its instance was not fenced, and is a spare at once. An abort does not stop a step that is under way.

use super::{CheckContext, Checker, DeviceCommand, Fact, rename_member};
use policies::{Command, InstanceId, NodeId, NodeState, ProofMethod, Step};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct QuarantineChecker {
    out: BTreeSet<NodeId>,
    offered: BTreeSet<NodeId>,
    in_place: BTreeSet<InstanceId>,
}

impl Checker for QuarantineChecker {
    fn name(&self) -> &'static str {
        "quarantine"
    }

    fn forget_history(&mut self) {
        self.out.clear();
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Sent { command, .. } = fact {
            let record = command.node().and_then(|node| context.state.nodes.get(node));
            return match record.map(|record| &record.state) {
                Some(NodeState::Quarantined { .. }) if matches!(command, DeviceCommand::PowerOn { node } if self.offered.contains(node)) =>
                {
                    context.sometimes("an old disk is offered");
                    Ok(())
                }
                Some(state @ (NodeState::Quarantined { .. } | NodeState::Cleaning { .. }))
                    if command.gives() && !context.is_of_aborted(command) =>
                {
                    Err(format!("`{command}` was sent although it is {state}"))
                }
                _ => Ok(()),
            };
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Some((old, new)) = context.renamed(fact) {
            rename_member(&mut self.out, old, new);
            rename_member(&mut self.offered, old, new);
        }
        match proposal.command.unforced() {
            // An operator has found it running.
            Command::Adopt { node, .. } => drop(self.out.remove(node)),
            Command::OfferDisk { node, .. } => drop(self.offered.insert(node.clone())),
            Command::Release { node, .. } => {
                self.offered.remove(node);
                self.in_place.extend(context.state.residents(node).map(|it| it.instance.name.clone()));
            }
            Command::Restore { instance, in_place: true, .. } => drop(self.in_place.insert(instance.clone())),
            _ => {}
        }
        if let Command::Lead { step: Step::Place { plan, .. }, .. } = &proposal.command
            && let Some(plan) = context.state.plans.get(plan)
        {
            let from = &plan.decision.from;
            let state = context.state.nodes.get(from).map(|record| &record.state);
            let is_ordered = plan.decision.instance.as_ref().is_some_and(|it| self.in_place.remove(it));
            let is_released = plan.proof.as_ref().is_some_and(|it| *it.accepted() == ProofMethod::Released);
            if is_ordered && plan.decision.is_resumption() {
                self.out.remove(from);
            } else if is_ordered && plan.decision.is_in_place() {
                context.sometimes("an instance is restored in place");
            } else if is_released {
                if state != Some(&NodeState::Spare) {
                    return Err(format!("{from} was vacated by {}, and is {state:?}", plan.id));
                }
            } else if !matches!(state, Some(NodeState::Quarantined { .. })) {
                return Err(format!("{from} was fenced by {}, and is {state:?}", plan.id));
            }
        }
        for (node, record) in &context.state.nodes {
            match &record.state {
                NodeState::Quarantined { .. } => drop(self.out.insert(node.clone())),
                NodeState::Cleaning { .. } => drop(self.out.remove(node)),
                NodeState::Spare | NodeState::Reserved { .. } | NodeState::Active { .. }
                    if self.out.contains(node) =>
                {
                    return Err(format!("{node} left quarantine without a release"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
