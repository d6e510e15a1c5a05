//! Scenarios in which a node's network works in one direction only.

use crate::field::rig::ScenarioRig;
use demo::harness::error::HarnessError;
use demo::rack::{Fault, Path};

/// Nobody hears a node, and it goes on writing: it must be cut off before the spare writes.
pub(crate) async fn beats_are_lost(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let (victim, volume) = rig.victim()?;
    rig.strike(&victim, Fault::CutNic { path: Path::All }).await?;
    let pause = rig.await_failover().await?;
    let report = rig.stage.report().await?;
    let volume = report.volumes.iter().find(|seen| seen.volume == volume);
    let written = volume.and_then(|volume| volume.runs.first()).map_or(0, |run| run.last);
    Ok(format!("{victim} wrote on up to {written} until it was cut off; nobody wrote for {pause:.1?}"))
}

/// A node is heard, but its writes do not arrive: it is gray and then, after the policy's time, moved.
pub(crate) async fn writes_are_lost(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let (victim, _) = rig.victim()?;
    rig.strike(&victim, Fault::CutNic { path: Path::Storage }).await?;
    let pause = rig.await_failover().await?;
    let lines = rig.failovers().await?;
    let cause = lines.first().map_or_else(String::new, |line| line.cause.to_string());
    Ok(format!("{victim} was moved: {cause}; nobody wrote for {pause:.1?}"))
}
