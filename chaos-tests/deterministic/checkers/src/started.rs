//! **Done means started.** The failover of a held instance is done only after its units were started on the spare, in the plan's
//! epoch, unless it is stopped. (`docs/services.md`.)

use super::{CheckContext, Checker, Fact, HeldResource};
use policies::{Command, NodeId, StartMethod, Step};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct StartedChecker {
    ever: BTreeSet<(NodeId, HeldResource)>,
}

impl Checker for StartedChecker {
    fn name(&self) -> &'static str {
        "started"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Has { node, part: part @ HeldResource::Units(..), has: true } = fact {
            self.ever.insert((node.clone(), part.clone()));
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        let Command::Lead { step: Step::Finish { plan, .. }, .. } = &proposal.command else { return Ok(()) };
        let Some(plan) = context.state.plans.get(plan) else { return Ok(()) };
        let (Some(instance), Some(spare)) = (&plan.decision.instance, &plan.decision.spare) else {
            return Ok(());
        };
        if plan.decision.stays_stopped {
            return Ok(());
        }
        if !self.ever.contains(&(spare.clone(), HeldResource::Units(instance.clone(), plan.epoch))) {
            return Err(format!("{} is done, but {spare} has not started the units of {instance}", plan.id));
        }
        context.sometimes(match plan.decision.start == StartMethod::Warm {
            true => "a warm spare takes a service over",
            false => "a cold spare takes a service over",
        });
        Ok(())
    }
}
