//! **A local disk loses no write without permission.** No write is acknowledged by the local disk alone while the log counts its copy
//! as whole, or once the instance has moved. No permission is granted while a failover is decided. An instance starts from all that it
//! has acknowledged, or from the older state that its failover names. (`docs/local-disks.md`.)

use super::{CheckContext, Checker, Fact};
use policies::{Command, CopyStage, Epoch, InstanceId, Rollback, Step};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct MirrorChecker(BTreeMap<InstanceId, TrackedMirror>);

#[derive(Debug, Default)]
struct TrackedMirror {
    stage: Option<CopyStage>,
    /// The number of the last acknowledged write.
    written: u64,
    /// The same when the copy was last whole.
    copied: u64,
    /// The least that a failover which loses writes has promised, until an epoch after this one has started.
    promised: Option<(Epoch, u64)>,
}

impl Checker for MirrorChecker {
    fn name(&self) -> &'static str {
        "mirror"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Wrote { node, instance, number, is_alone } => {
                self.0.entry(instance.clone()).or_default().written = *number;
                let Some(record) = context.state.instances.get(instance).filter(|_| *is_alone) else {
                    return Ok(());
                };
                if record.node != *node {
                    return Err(format!(
                        "{node} acknowledged a write of {instance}, which is on {}",
                        record.node
                    ));
                }
                if record.copy.as_ref().is_some_and(|copy| copy.stage == CopyStage::Whole) {
                    return Err(format!(
                        "{node} acknowledged a write that the whole copy of {instance} lacks"
                    ));
                }
                Ok(())
            }
            Fact::Mounted { node, instance, epoch, number } => {
                let known = self.0.entry(instance.clone()).or_default();
                let promised = known.promised.take_if(|(before, _)| *before < *epoch).map(|(_, least)| least);
                let least = promised.unwrap_or(known.written);
                let Some(number) = number.filter(|number| *number >= least) else {
                    return Err(format!(
                        "{node} starts {instance} from write {number:?}, and {least} was acknowledged"
                    ));
                };
                if epoch.0 > 1 {
                    context.sometimes(match promised {
                        Some(_) => "a spare starts from an older state",
                        None => "a spare starts from a whole copy",
                    });
                }
                known.written = number;
                Ok(())
            }
            _ => context.entry(fact).map_or(Ok(()), |(_, proposal)| self.applied(context, &proposal.command)),
        }
    }
}

impl MirrorChecker {
    fn applied(&mut self, context: &CheckContext, command: &Command) -> Result<(), String> {
        for (name, record) in &context.state.instances {
            let known = self.0.entry(name.clone()).or_default();
            let stage = record.copy.as_ref().map(|copy| copy.stage);
            if std::mem::replace(&mut known.stage, stage) == Some(CopyStage::Whole)
                && stage != Some(CopyStage::Whole)
            {
                if let Some(plan) = context.state.plan_of_node(&record.node) {
                    return Err(format!("{} got leave to go on alone during {}", record.node, plan.id));
                }
                context.sometimes("a node gets leave to go on alone");
                known.copied = known.written;
            }
            if let Command::Lead { step: Step::Place { plan, .. }, .. } = command
                && let Some(plan) =
                    context.state.plans.get(plan).filter(|it| it.decision.instance.as_ref() == Some(name))
                && let Some(rollback) = &plan.decision.rollback
            {
                let (least, what) = match rollback {
                    Rollback::Backup(_) => (0, "an instance is restored from a backup"),
                    Rollback::Replica { .. } => continue,
                    Rollback::Disk(older) if older.snapshot.is_some() => {
                        (known.copied, "a node fails in mid-round")
                    }
                    Rollback::Disk(_) => (known.copied, "a node fails while its copy is behind"),
                };
                context.sometimes(what);
                let least = known.promised.map_or(least, |(_, before)| before.min(least));
                known.promised = Some((Epoch(plan.epoch.0 - 1), least));
            }
        }
        Ok(())
    }
}
