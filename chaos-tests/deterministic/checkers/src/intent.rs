//! **Every effect is preceded by a committed record of exactly that effect.** When a command leaves a member, an intent
//! of that very action is in the committed log, and not final; where the device takes a token, it is that intent's. (R1, R5, R8.)

use super::{CheckContext, Checker, Fact};
use policies::{Command, Proposal, Step};

#[derive(Debug, Default)]
pub(super) struct IntentChecker;

impl Checker for IntentChecker {
    fn name(&self) -> &'static str {
        "intent"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Some((_, Proposal { command: Command::Lead { step: Step::Raise { .. }, .. }, .. })) =
            context.entry(fact)
            && context.state.running().next().is_some()
        {
            context.sometimes("the cluster level rises in mid-failover");
        }
        let Fact::Sent { member, command, token } = fact else { return Ok(()) };
        let planned = context.state.plans.values().flat_map(|plan| &plan.intents);
        let backups = context.state.instances.values().flat_map(|record| &record.backups);
        let operations = context
            .state
            .nodes
            .values()
            .flat_map(|record| &record.operations)
            .map(|operation| &operation.intent);
        let intents = planned.chain(backups.flat_map(|backup| &backup.intents)).chain(operations);
        let mut ours = intents.filter(|intent| !intent.is_final && command.is_of(intent));
        match ours.any(|intent| token.is_none_or(|token| token == intent.token)) {
            true => Ok(()),
            false => Err(format!("{member} sent `{command}` ({token:?}) without a committed intent")),
        }
    }
}
