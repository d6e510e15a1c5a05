//! The data collected about one finished failover.
//!
//! What this is: what the array, the rack and the cluster say, as one value that is also written to `findings.json`
//! beside the logs.
//! Why it exists: the verdict and the times are functions of it, so that they can be tested without a failover.
//! What it never does: judge.

use super::kind::FailureKind;
use crate::harness::clock::WallTime;
use crate::harness::error::HarnessError;
use crate::harness::timeline::Timeline;
use crate::rack::array::{Handover, VolumeReport};
use crate::rack::{Description, MachineState, Report};
use policies::{
    Epoch, FenceProof, InstanceId, MemberId, NodeId, Phase, Plan, PlanId, Power, ProofMethod, VolumeId, Wall,
};
use serde::Serialize;
use std::collections::BTreeMap;

/// The node that gets the fault, with its instance and volume.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FaultTarget {
    pub(crate) node: NodeId,
    pub(crate) instance: InstanceId,
    pub(crate) volume: VolumeId,
}

impl FaultTarget {
    /// The node of the rack's first instance.
    pub(crate) fn of(description: &Description) -> Result<FaultTarget, HarnessError> {
        let first = description.instances.first();
        let instance =
            first.ok_or_else(|| HarnessError::Unexpected("the rack has no instances".to_owned()))?;
        let (node, volume) = (instance.node.clone(), instance.volume.clone());
        Ok(FaultTarget { node, instance: instance.name.clone(), volume })
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct KilledMember {
    pub(crate) member: MemberId,
    /// When it was certainly dead.
    pub(crate) at: WallTime,
}

/// What the cluster committed about one failover.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Failover {
    pub(crate) id: PlanId,
    pub(crate) instance: Option<InstanceId>,
    pub(crate) from: NodeId,
    pub(crate) spare: Option<NodeId>,
    pub(crate) epoch: Epoch,
    pub(crate) phase: Phase,
    /// What the proof rests on, and when it was committed.
    pub(crate) proof: Option<(ProofMethod, WallTime)>,
    pub(crate) proof_text: String,
    #[serde(flatten)]
    pub(crate) timeline: Timeline,
}

impl From<&Plan> for Failover {
    fn from(plan: &Plan) -> Self {
        let timeline = Timeline::of(plan);
        let accepted = plan.proof.as_ref().map(FenceProof::accepted).cloned();
        Failover {
            id: plan.id,
            instance: plan.decision.instance.clone(),
            from: plan.decision.from.clone(),
            spare: plan.decision.spare.clone(),
            epoch: plan.epoch,
            phase: plan.phase,
            proof: accepted.zip(timeline.proven),
            proof_text: plan.proof.as_ref().map_or_else(|| "none".to_owned(), ToString::to_string),
            timeline,
        }
    }
}

/// Where the cluster has the instance now.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FinalPlacement {
    pub(crate) node: NodeId,
    pub(crate) epoch: Epoch,
}

/// What the struck machine really does, and what its BMC says.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Machine {
    pub(crate) life: MachineState,
    pub(crate) reported: Power,
}

/// What the array saw.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Writes {
    /// Acknowledged writes that were lost, over all volumes.
    pub(crate) lost: u64,
    /// Writes of two writers at once, over all volumes.
    pub(crate) overlapping: u64,
    pub(crate) volumes: Vec<VolumeReport>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct FailoverReport {
    pub(crate) kind: FailureKind,
    pub(crate) victim: FaultTarget,
    /// Wall clock at the rack's start, from which its times count.
    pub(crate) started: Wall,
    /// When the rack let the fault happen, in nanoseconds since its start.
    pub(crate) fault_ns: u64,
    /// The names by which the array knows the nodes.
    pub(crate) initiators: BTreeMap<NodeId, String>,
    /// When each member heard the node no more.
    pub(crate) suspected: BTreeMap<MemberId, WallTime>,
    /// When the cluster last judged the node failed.
    pub(crate) judged: Option<WallTime>,
    pub(crate) killed: Option<KilledMember>,
    /// All failovers of the cluster, oldest first.
    pub(crate) failovers: Vec<Failover>,
    pub(crate) placed: FinalPlacement,
    pub(crate) machine: Machine,
    pub(crate) writes: Writes,
}

impl FailoverReport {
    /// A time of the rack on the wall clock.
    pub(crate) fn point(&self, ns: u64) -> WallTime {
        WallTime::of_rack(self.started, ns)
    }

    pub(crate) fn fault_at(&self) -> WallTime {
        self.point(self.fault_ns)
    }

    /// The log of the instance's volume.
    pub(crate) fn volume(&self) -> Option<&VolumeReport> {
        self.writes.volumes.iter().find(|volume| volume.volume == self.victim.volume)
    }

    /// The first change of writer after the fault.
    pub(crate) fn handover(&self) -> Option<&Handover> {
        first_handover(self.volume()?, self.fault_ns)
    }
}

/// The first change of a volume's writer after a time of the rack.
pub(crate) fn handover<'a>(report: &'a Report, volume: &VolumeId, after: u64) -> Option<&'a Handover> {
    first_handover(report.volumes.iter().find(|log| log.volume == *volume)?, after)
}

fn first_handover(volume: &VolumeReport, after: u64) -> Option<&Handover> {
    volume.handovers.iter().find(|handover| handover.first_at > after)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::harness::timeline::StepTaken;
    use crate::rack::array::WriteRun;
    use policies::{Action, LeaderEpoch};

    const SECOND: u64 = 1_000_000_000;

    fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
        text.parse().unwrap()
    }

    fn step(action: Action, intended: u64, ended: u64) -> StepTaken {
        let at = |ms| WallTime::of(Wall(1_000_000 + ms));
        StepTaken {
            action,
            leader: LeaderEpoch(2),
            intended: at(intended),
            ended: Some(at(ended)),
            done: true,
        }
    }

    fn volume(number: u64) -> VolumeReport {
        let initiator = format!("iqn:node-{number}");
        let run = WriteRun { initiator, grant: 1, first: 1, last: 100, first_at: 0, last_at: 3 * SECOND };
        VolumeReport {
            volume: name(&format!("vol-{number}")),
            writes: 100,
            lost_writes: 0,
            overlapping_writes: 0,
            runs: vec![run],
            handovers: vec![],
            snapshots: BTreeMap::new(),
        }
    }

    /// A hang one second after the rack's start that went as it should: judged after 0.7 s, back after 1 s.
    pub(in crate::demo) fn hang() -> FailoverReport {
        let (node, spare): (NodeId, NodeId) = (name("node-1"), name("node-5"));
        let at = |ms: u64| WallTime::of(Wall(1_000_000 + ms));
        let mut written = volume(1);
        let (from, to) = (written.runs[0].initiator.clone(), "iqn:node-5".to_owned());
        written.runs[0].last_at = SECOND - 5;
        let (last_at, first_at) = (SECOND - 5, 2 * SECOND);
        let last = 200;
        written.runs.push(WriteRun {
            initiator: to.clone(),
            grant: 2,
            first: 101,
            last,
            first_at,
            last_at: 3 * SECOND,
        });
        written.handovers.push(Handover { from, to, last_at, first_at });
        let failover = Failover {
            id: PlanId(20),
            instance: Some(name("web-1")),
            from: node.clone(),
            spare: Some(spare.clone()),
            epoch: Epoch(2),
            phase: Phase::Done,
            proof: Some((ProofMethod::PowerAndIsolation, at(1750))),
            proof_text: "power seen off twice".to_owned(),
            timeline: Timeline {
                decided: at(1701),
                proven: Some(at(1750)),
                starting: None,
                heard: None,
                steps: vec![
                    step(Action::PowerOff { node: node.clone(), level: 0 }, 1705, 1730),
                    step(Action::PowerOn { node: spare.clone() }, 1760, 1780),
                ],
            },
        };
        FailoverReport {
            kind: FailureKind::Hang,
            started: Wall(1_000_000),
            fault_ns: SECOND,
            initiators: [1, 2, 5].map(|n| (name(&format!("node-{n}")), format!("iqn:node-{n}"))).into(),
            suspected: [(MemberId(1), at(1500)), (MemberId(2), at(1490))].into(),
            judged: Some(at(1700)),
            killed: None,
            failovers: vec![failover],
            placed: FinalPlacement { node: spare, epoch: Epoch(2) },
            machine: Machine { life: MachineState::Off, reported: Power::Off },
            writes: Writes { lost: 0, overlapping: 0, volumes: vec![written, volume(2)] },
            victim: FaultTarget { node, instance: name("web-1"), volume: name("vol-1") },
        }
    }
}
