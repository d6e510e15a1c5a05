//! **The cluster does not stop a member that it needs.** When a command leaves that stops the node of a running member, the sender
//! is another member, and a majority remains without those that the cluster has stopped and those that are long down.
//! (`docs/members-inside.md`.)

use super::{Checker, Deed, Fact, Scene};
use policies::{Command, MemberId, Step, Waiting};
use std::collections::{BTreeMap, BTreeSet};

/// From a member's death to the last command that does not know of it, in µs: 3 s until its report is too old, and as long again
/// for a step that has begun.
const KNOWN_AFTER: u64 = 6_100_000;

#[derive(Debug, Default)]
pub struct Quorum {
    /// Since when each member is down.
    down: BTreeMap<MemberId, u64>,
    /// Running members against whose node a command has left, until their next start.
    struck: BTreeSet<MemberId>,
}

/// A member on a node's own system does not depend on the volumes and ports of an instance.
fn stops_member(scene: &Scene, deed: &Deed) -> bool {
    let record = deed.node().and_then(|node| scene.state.nodes.get(node));
    let is_isolation = matches!(deed, Deed::Revoke { .. } | Deed::Close { .. });
    !(deed.gives() || is_isolation && record.is_some_and(|it| it.node.member.is_some()))
}

impl Checker for Quorum {
    fn name(&self) -> &'static str {
        "quorum"
    }

    fn see(&mut self, scene: &Scene, fact: &Fact) -> Result<(), String> {
        if let Some((_, proposal)) = scene.entry(fact)
            && let Command::Lead { step: Step::Withhold { why: Waiting::QuorumNeeds { .. }, .. }, .. } =
                &proposal.command
        {
            scene.sometimes("a fence waits for the quorum");
        }
        match fact {
            Fact::Died { member, .. } => drop(self.down.insert(*member, scene.now)),
            Fact::Started { member, .. } => {
                self.down.remove(member);
                self.struck.remove(member);
            }
            Fact::Sent { member: sender, deed, .. } if stops_member(scene, deed) => {
                let member = deed.node().and_then(|node| scene.state.member_on(node));
                let Some(member) = member.filter(|member| scene.truth.up.contains(member)) else {
                    return Ok(());
                };
                if member == *sender {
                    return Err(format!("{sender} sent `{deed}`, and runs there itself"));
                }
                let is_gone = |(other, since): &(&MemberId, &u64)| {
                    self.struck.contains(other) || scene.now - **since > KNOWN_AFTER
                };
                let (gone, all) =
                    (self.down.iter().filter(is_gone).count(), scene.state.member_nodes().len());
                if (all - gone - 1) * 2 <= all {
                    return Err(format!("`{deed}` stops {member}, while {gone} of {all} members are down"));
                }
                if self.struck.insert(member) {
                    scene.sometimes("a running member is stopped");
                }
            }
            _ => {}
        }
        Ok(())
    }
}
