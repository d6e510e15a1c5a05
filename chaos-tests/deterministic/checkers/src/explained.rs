//! **Every decision, and every wait, has a reason.** If an instance's node is judged failed and the instance has no running plan, a
//! reason is committed within a bounded time under a leader, unless the instance is stopped or starting. A reason about arming,
//! maintenance, a hold or a limit is true, in the log and in the leader's view.

use super::reasons::ReasonValidator;
use super::{CheckContext, Checker, Fact};
use policies::{Command, InstanceId, NodeState, Step, Verdict};
use std::collections::BTreeMap;

/// How many entries may be committed by a leader before the reason must be there: each pass of a leader proposes all
/// reasons that are missing.
const ENTRIES: u64 = 60;

#[derive(Debug, Default)]
pub(super) struct ExplainedChecker {
    /// Entries of leaders since each instance has neither plan nor reason.
    silent: BTreeMap<InstanceId, u64>,
    reasons: ReasonValidator,
}

impl Checker for ExplainedChecker {
    fn name(&self) -> &'static str {
        "explained"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Viewed { view } = fact
            && view.leads == context.state.leadership.map(|it| it.epoch)
        {
            let of_nodes = view.nodes.values().map(|node| &node.waiting);
            let mut given = view.instances.values().chain(view.plans.values()).chain(of_nodes).flatten();
            return given.try_for_each(|why| self.reasons.check(context, why));
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        self.reasons.record(context);
        let Command::Lead { step, .. } = &proposal.command else { return Ok(()) };
        for step in step.each() {
            if let Step::Withhold { why, .. } = step {
                context.sometimes("a refusal is committed with its reason");
                self.reasons.check(context, why)?;
            }
        }
        for (name, record) in &context.state.instances {
            let Some(node) = context.state.nodes.get(&record.node) else { continue };
            let should_move =
                matches!(node.verdict, Verdict::Failed(_)) && matches!(node.state, NodeState::Active { .. });
            let said =
                context.state.withheld(record).is_some() || context.state.plan_of_instance(name).is_some();
            if !should_move || said || record.pause.is_some() {
                self.silent.remove(name);
                continue;
            }
            let entries = self.silent.entry(name.clone()).or_default();
            *entries += 1;
            if *entries > ENTRIES {
                return Err(format!("{name} should leave {}, and nothing says why it does not", record.node));
            }
        }
        Ok(())
    }
}
