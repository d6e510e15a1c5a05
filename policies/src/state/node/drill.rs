//! A spare's drill: it is powered on, seen alive, and powered off.

use crate::model::{DrillResult, Intent, Rejected};
use crate::state::*;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// A trial start of a spare (`drill.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Drill {
    /// The log index of the order that started the drill.
    pub id: LogIndex,
    pub order: Order,
    /// How long the spare has to respond after power-on.
    pub start_max: Millis,
    pub stage: DrillStage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillStage {
    Ordered,
    Starting,
    /// The spare is being powered off. Contains the result that applies if the power-off succeeds.
    Stopping(DrillResult),
    Ended {
        result: DrillResult,
        at: Wall,
    },
}

impl Drill {
    pub fn ended(&self) -> Option<(&DrillResult, Wall)> {
        let DrillStage::Ended { result, at } = &self.stage else { return None };
        Some((result, *at))
    }
}

impl fmt::Display for DrillStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DrillStage::Ordered => write!(f, "checking that the spare is off"),
            DrillStage::Starting => write!(f, "waiting for the spare to start"),
            DrillStage::Stopping(_) => write!(f, "powering off the spare"),
            DrillStage::Ended { result: DrillResult::Passed(how), .. } => write!(f, "passed: {how}"),
            DrillStage::Ended { result: DrillResult::Failed(why), .. } => write!(f, "failed: {why}"),
            DrillStage::Ended { result: DrillResult::Aborted(why), .. } => write!(f, "aborted: {why}"),
        }
    }
}

impl NodeRecord {
    /// The running drill.
    pub(crate) fn drilling(&self) -> Option<&Drill> {
        self.drill.as_deref().filter(|drill| drill.ended().is_none())
    }

    pub(crate) fn check_no_drill(&self) -> Result<(), Rejected> {
        let Some(_) = self.drilling() else { return Ok(()) };
        let why = "a drill is running; wait for it, or stop it with `hactl node cordon`".to_owned();
        Err(Rejected::InUse { what: node_key(&self.node.name), why })
    }

    /// Why the last drill failed; `None` if the node is no longer an available spare.
    pub fn failed_drill(&self) -> Option<&str> {
        let (DrillResult::Failed(why), _) = self.drill.as_ref()?.ended()? else { return None };
        (self.state == NodeState::Spare && !self.cordoned && self.maintenance.is_none()).then_some(why)
    }

    /// The power commands of the running drill, oldest first.
    pub(crate) fn drill_intents(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        self.operation_intents().filter(|intent| self.drilling().is_some_and(|drill| intent.token > drill.id))
    }

    /// Why no drill can begin.
    pub(crate) fn undrillable(&self) -> Option<&'static str> {
        let is_unobservable = self.node.agent_key.is_none() && self.node.probe.is_empty();
        let reasons = [
            (
                self.state != NodeState::Spare || self.fence_order.is_some(),
                "it is not a free spare; see `hactl spare list`",
            ),
            // A cordoned node may still have the volumes of a deleted instance.
            (self.cordoned, "it is cordoned; uncordon it first"),
            (
                self.node.member.is_some(),
                "a member runs on it, so it stays on; `hactl coverage` shows what it lacks",
            ),
            (self.maintenance.is_some(), "it is in maintenance; end that first"),
            (self.has_open_operation(), "a power command is in progress; try again when it has finished"),
            (self.node.fencing.is_empty(), "it has no fence device to power it on; add one"),
            (
                self.cloud().is_some(),
                "a power-off would leave it in Ironic's maintenance; use `hactl node check`",
            ),
            (is_unobservable, "nothing would show that it started; give it an `agent_key` or a `probe`"),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }
}

impl ClusterState {
    /// False once an operator has fenced the spare or put it into maintenance: the drill then sends no more power commands.
    pub(crate) fn is_free_for_drill(&self, record: &NodeRecord) -> bool {
        record.state == NodeState::Spare
            && record.maintenance.is_none()
            && self.plan_of_node(&record.node.name).is_none()
    }
}
