//! **The cluster does not stop a member that it needs.** When a command leaves that stops the node of a running member, the sender
//! is another member, and a majority remains without those that the cluster has stopped and those that are long down.
//! (`docs/members.md`.)

use super::{CheckContext, Checker, DeviceCommand, Fact};
use policies::{Command, MemberId, Step, Waiting};
use std::collections::{BTreeMap, BTreeSet};

/// From a member's death to the last command that does not know of it, in µs: 3 s until its report is too old, and as long again
/// for a step that has begun.
const KNOWN_AFTER: u64 = 6_100_000;

#[derive(Debug, Default)]
pub struct QuorumChecker {
    /// Since when each member is down.
    down: BTreeMap<MemberId, u64>,
    /// Running members against whose node a command has left, until their next start.
    struck: BTreeSet<MemberId>,
}

/// A member on a node's own system does not depend on the volumes and ports of an instance.
fn stops_member(context: &CheckContext, command: &DeviceCommand) -> bool {
    let record = command.node().and_then(|node| context.state.nodes.get(node));
    let is_isolation = matches!(
        command,
        DeviceCommand::Revoke { .. } | DeviceCommand::Block { .. } | DeviceCommand::Close { .. }
    );
    !(command.gives() || is_isolation && record.is_some_and(|it| it.node.member.is_some()))
}

impl Checker for QuorumChecker {
    fn name(&self) -> &'static str {
        "quorum"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Some((_, proposal)) = context.entry(fact)
            && let Command::Lead { step: Step::Withhold { why: Waiting::QuorumNeeds { .. }, .. }, .. } =
                &proposal.command
        {
            context.sometimes("a fence waits for the quorum");
        }
        match fact {
            Fact::Died { member, .. } => drop(self.down.insert(*member, context.now)),
            Fact::Started { member, .. } => {
                self.down.remove(member);
                self.struck.remove(member);
            }
            Fact::Sent { member: sender, command, .. } if stops_member(context, command) => {
                let member = command.node().and_then(|node| context.state.member_on(node));
                let Some(member) = member.filter(|member| context.truth.up.contains(member)) else {
                    return Ok(());
                };
                if member == *sender {
                    return Err(format!("{sender} sent `{command}`, and runs there itself"));
                }
                let is_gone = |(other, since): &(&MemberId, &u64)| {
                    self.struck.contains(other) || context.now - **since > KNOWN_AFTER
                };
                let (gone, all) =
                    (self.down.iter().filter(is_gone).count(), context.state.member_nodes().len());
                if (all - gone - 1) * 2 <= all {
                    return Err(format!(
                        "`{command}` stops {member}, while {gone} of {all} members are down"
                    ));
                }
                if self.struck.insert(member) {
                    context.sometimes("a running member is stopped");
                }
            }
            _ => {}
        }
        Ok(())
    }
}
