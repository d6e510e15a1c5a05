//! **No healthy machine is fenced because of a fault in the cluster itself.** The program never judges a node failed while most running
//! members have received its heartbeats without a gap. If the verdict is not that the node is silent, this applies only where those
//! heartbeats also showed no trouble. A failover that needs no verdict leaves a healthy node its power, which `power` judges.

use super::{CheckContext, Checker, Fact};
use policies::{Cause, Command, MemberId, NodeId, Step};

/// From hearing a node to a decision that knows of it, in µs: a report a second, over lossy ways. How long the decision
/// then took into the log comes on top: a slow disk is no blindness, and before the first command it can be called off.
const KNOWN_AFTER: u64 = 2_000_000;

#[derive(Debug, Default)]
pub(super) struct HealthyChecker;

impl Checker for HealthyChecker {
    fn name(&self) -> &'static str {
        "healthy"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        let Command::Lead { step: Step::Begin(decision), .. } = &proposal.command else { return Ok(()) };
        let (node, known_after) = (&decision.from, KNOWN_AFTER + context.on_its_way);
        match decision.cause {
            Cause::Silent => {}
            Cause::PowerOff | Cause::ReportedDown | Cause::DegradedTooLong | Cause::Hung
                if is_sound(context, node, known_after) => {}
            Cause::PowerOff | Cause::ReportedDown | Cause::DegradedTooLong | Cause::Hung => return Ok(()),
            // These claim nothing about the node's heartbeats.
            Cause::Ordered
            | Cause::DidNotStart
            | Cause::ServiceFailed
            | Cause::ShuttingDown
            | Cause::NeighbourNeedsFence
            | Cause::NoLease
            | Cause::DiskFailed
            | Cause::HardwareCritical => return Ok(()),
        }
        let hears =
            |member: &&MemberId| context.truth.hears_for(node, **member, context.now) > Some(known_after);
        let (hear, up) = (context.truth.up.iter().filter(hears).count(), context.truth.up.len());
        if hear * 2 > up && up > 2 {
            return Err(format!("{node} is fenced ({}), but {hear} of {up} members hear it", decision.cause));
        }
        if hear > 0 && decision.cause == Cause::Silent {
            context.sometimes("a node is fenced that a minority still hears");
        }
        Ok(())
    }
}

/// Where the holder is silent, only the epoch in the heartbeats shows that the service runs.
fn is_sound(context: &CheckContext, node: &NodeId, length: u64) -> bool {
    let is_silent = context.state.nodes.get(node).is_some_and(|it| it.has_silent_holder());
    let wanted = context.state.any_resident(node).filter(|_| is_silent).map(|it| it.epoch);
    let sound = context.truth.sound_for(node, context.now);
    sound.is_some_and(|(sound, epoch)| sound > length && wanted.is_none_or(|wanted| wanted == epoch))
}
