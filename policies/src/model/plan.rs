//! A failover plan: its decision, its steps so far, and its fence proof. A plan never changes its choices; it is replaced instead.

mod console_text;
mod downtime;
mod gate;
pub(crate) mod proof;
mod requirements;
mod verdict;

pub use downtime::Downtime;
pub use gate::*;
pub use proof::*;
pub use requirements::*;
pub use verdict::{Cause, Evidence, Verdict};

use crate::model::waiting::{Waiting, writes_after};
use crate::policy::window::second;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// The choice that a plan carries out, and the grounds for that choice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Decision {
    /// The instance to move; `None` if the node is only fenced.
    pub instance: Option<InstanceId>,
    pub from: NodeId,
    /// The target node; `None` if the node is only fenced. For a failover in place it is `from`.
    pub spare: Option<NodeId>,
    pub cause: Cause,
    /// The evidence for the verdict.
    pub evidence: Evidence,
    /// The policy and the log index of its version.
    pub policy: (PolicyId, LogIndex),
    /// What was checked, in order.
    pub gates: Vec<Gate>,
    /// The spares that were not taken, best first, each with the reason.
    pub runners_up: Vec<(NodeId, String)>,
    /// How long the old node's OS has to shut down before the node is fenced. If absent, the node is fenced at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown: Option<Millis>,
    /// How the spare is made to run the instance.
    #[serde(default, skip_serializing_if = "StartMethod::is_power_on")]
    pub start: StartMethod,
    /// Set if the instance restarts from an older state. Revoking the volumes then does not stop the old node, so that node must be powered
    /// off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// The instance is stopped: the spare gets all its resources, but does not start it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_stopped: bool,
    /// The [`crate::Order::id`] of the operator's or owner's order that the plan carries out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<LogIndex>,
    /// Whether the instance's owner gave the order that the plan carries out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_owner: bool,
    /// The instance was already down, although it should have been running, when the order was carried out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_down: bool,
    /// The shared volumes whose reservation the spare preempts during the fence. Each has passed its drill, and the spare is running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preempts: Vec<Volume>,
    /// Set if the instance moves because this dependency fails on `from`, and works on the spare.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<DependencyFault>,
    /// The cluster has ordered the move by itself, to return the instance to its home.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_return: bool,
}

/// The text for [`Cause::Ordered`] if the instance's owner gave the order.
pub const OWNERS_ORDER: &str = "requested by its owner";

impl Decision {
    /// True if the instance goes down because of an order or for a neighbour's sake, not because it has failed.
    pub fn is_planned(&self) -> bool {
        (matches!(self.cause, Cause::Ordered | Cause::ShuttingDown) || self.makes_way()) && !self.was_down
    }

    /// True for the clean move off a node that must lose its power for another instance (R11).
    pub fn makes_way(&self) -> bool {
        self.cause == Cause::NeighbourNeedsFence && self.shutdown.is_some()
    }

    pub fn cause_text(&self) -> String {
        if self.by_owner {
            OWNERS_ORDER.to_owned()
        } else if self.is_return {
            "it returns to its home".to_owned()
        } else if let Some((fault, spare)) = self.fault.as_ref().zip(self.spare.as_ref()) {
            format!("{} fails on {}, and works on {spare}", fault.dependency, self.from)
        } else if self.is_giveback() {
            "it cannot start the instance, and hands it back".to_owned()
        } else {
            self.cause.to_string()
        }
    }

    /// True if `from` is a spare that could not start the instance, and releases it as in a planned move instead of being fenced.
    pub fn is_giveback(&self) -> bool {
        self.cause == Cause::DidNotStart && self.shutdown.is_some()
    }

    /// True if the fenced node gets its instance back, and is not quarantined.
    pub fn is_in_place(&self) -> bool {
        self.spare.as_ref() == Some(&self.from)
    }

    /// True if the node gets its instance back from a backup. It stays off for that, so it has no other plan meanwhile.
    pub(crate) fn is_restore_in_place(&self) -> bool {
        self.is_in_place() && self.rollback.is_some()
    }

    /// True if the plan may run beside those of a shared node's other instances (R7).
    pub(crate) fn runs_side_by_side(&self) -> bool {
        self.instance.is_some() && !self.is_restore_in_place()
    }

    /// True if the node was released with its instance, which goes on with the data that it has there.
    pub fn is_resumption(&self) -> bool {
        self.is_in_place() && self.rollback.is_none()
    }

    /// The spare; `None` if there is no spare or it is the fenced node itself.
    pub(crate) fn other_node(&self) -> Option<&NodeId> {
        self.spare.as_ref().filter(|spare| **spare != self.from)
    }
}

/// The older state that an instance restarts from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Rollback {
    /// A backup of all its volumes, as an operator ordered.
    Backup(BackupId),
    /// An older state of its local disk, whose copy is behind.
    Disk(RecoveryPoint),
    /// The spare's DRBD copy, which may lack the writes after this time. Absent: it is not known which.
    Replica { as_of: Option<Wall> },
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rollback::Backup(backup) => write!(f, "its volumes are restored from backup {backup}"),
            Rollback::Replica { as_of } => write!(f, "its DRBD volumes may lose {}", writes_after(*as_of)),
            Rollback::Disk(older) => {
                write!(f, "its disk loses what was written after {}", second(older.as_of))
            }
        }
    }
}

/// A state of a local disk that a spare could start from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPoint {
    /// The state contains every write that was acknowledged until this time.
    pub as_of: Wall,
    /// The snapshot that holds the state; `None` if the state is on the volume itself.
    pub snapshot: Option<SnapshotName>,
}

/// How a spare is made to run an instance; the quickest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StartMethod {
    /// The spare runs its own system, and its holder process is told to start the service.
    Warm,
    /// The agent of a hot spare starts the instance's kernel. Falls back to `PowerCycle` on a timeout.
    Kexec,
    /// The spare is off, and is powered on.
    #[default]
    PowerOn,
    /// A hot spare is powered off and on, because nothing else would make it boot the instance.
    PowerCycle,
    /// The spare's cloud deploys the instance on the spare, and powers it on.
    Deploy,
}

impl StartMethod {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's skip_serializing_if wants a reference")]
    fn is_power_on(&self) -> bool {
        *self == StartMethod::PowerOn
    }
}

/// A failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Plan {
    /// Its name: the log index of the entry that created it.
    pub id: PlanId,
    /// When the plan was created, by the leader's clock.
    pub at: Wall,
    /// What was decided, and on what grounds.
    pub decision: Decision,
    /// The epoch that the instance gets with the new placement.
    pub epoch: Epoch,
    pub phase: Phase,
    /// What a stuck plan is missing. Stays set until an operator acts or the external cause clears.
    pub stuck: Option<String>,
    /// The intents of all its steps, oldest first.
    pub intents: Vec<Intent>,
    /// The proof that the old node is fenced, which allows the later steps.
    pub proof: Option<FenceProof>,
    pub entered: Vec<(Phase, Wall)>,
    /// The milestones that the spare's holder process has reached, and when each was recorded. `CheckPassed` may be reached after the plan
    /// is done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub milestones: Vec<(Milestone, Wall)>,
    /// The instance's project when the failover began. Only that project may read the console's lines in the failover's diagnosis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// Since when the instance had been down when the failover began. Absent if it still ran, and below cluster level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_since: Option<Wall>,
}

impl Plan {
    /// The words for a reason of this plan's wait. Those for a loss of data advise an approval, which a release cannot get.
    pub fn wait_text(&self, reason: &Waiting) -> String {
        if reason.is_data_loss() && self.decision.is_resumption() {
            let abort = format!("hactl failover abort {}", self.id);
            format!(
                "{reason:#}; only a new failover can be approved, so run `{abort}` and start the instance"
            )
        } else {
            reason.to_string()
        }
    }

    /// The node that the plan fences, and the plan's spare.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        std::iter::once(&self.decision.from).chain(self.decision.other_node())
    }

    /// Whether the plan carries out the move order that was accepted at this log index. A repeated order keeps the original order's id.
    pub fn carries_out(&self, order: LogIndex) -> bool {
        let Decision { cause, instance, order: own, .. } = &self.decision;
        self.id.0 > order.0
            && *cause == Cause::Ordered
            && instance.is_some()
            && own.is_none_or(|own| own <= order)
    }

    /// The step that tells the old node's holder process to give up the instance.
    pub fn service_stop(&self) -> Option<&Intent> {
        self.intents.first().filter(|intent| matches!(intent.action, Action::StopService { .. }))
    }

    /// That step, while the holder process has yet to carry it out.
    pub(crate) fn open_service_stop(&self) -> Option<&Intent> {
        self.service_stop().filter(|stop| stop.end.is_none())
    }

    /// True from the end of a stop that the old node's holder process has not confirmed, until the fence begins.
    pub(crate) fn has_failed_stop(&self) -> bool {
        self.phase == Phase::Stopping && self.service_stop().is_some_and(|stop| stop.trouble().is_some())
    }

    /// The step from which the members grant the old node no lease.
    pub(crate) fn lease_end(&self) -> Option<&Intent> {
        self.intents.iter().find(|intent| matches!(intent.action, Action::EndLease { .. }))
    }

    /// The times that have passed since, once the old node is assumed to have let go or been reset.
    pub(crate) fn outlasted_lease(&self) -> Option<LeaseTimes> {
        if let (Outcome::Done(Confirmation::Assumed(times)), _) = self.lease_end()?.end.as_ref()? {
            Some(*times)
        } else {
            None
        }
    }

    /// The step that tells the spare's holder process to take over the instance.
    pub fn service_start(&self) -> Option<&Intent> {
        self.intents.iter().rfind(|intent| matches!(intent.action, Action::StartService { .. }))
    }

    /// True if the old node needs no power-off (R3): its holder process has reported that it gave up the instance, and no isolation step has
    /// ended unproven.
    pub fn is_released(&self) -> bool {
        self.service_stop().is_some_and(Intent::is_done) && !self.intents.iter().any(Intent::is_unproven)
    }

    /// True if the plan has yet to cut this node's power, or may come to that. After a failover in place, the node runs again.
    pub(crate) fn may_stop(&self, node: &NodeId) -> bool {
        self.decision.from == *node && self.phase.is_before_proof() && !self.is_released()
    }

    /// The action by which the spare takes the old node's reservation of the volume.
    pub(crate) fn preemption(&self, volume: &Volume) -> Action {
        let Volume { provider, volume } = volume.clone();
        Action::Preempt { node: self.decision.from.clone(), provider, volume }
    }

    /// The preemptions that the plan has decided on. A node that has released its volumes needs none.
    pub(crate) fn preemptions(&self) -> impl Iterator<Item = Action> {
        let volumes: &[Volume] = if self.is_released() { &[] } else { &self.decision.preempts };
        volumes.iter().map(|volume| self.preemption(volume))
    }

    pub fn reached(&self) -> Option<Milestone> {
        self.milestones.last().map(|(milestone, _)| *milestone)
    }

    /// Whether the spare is known to run, so that silence indicates a failure.
    pub(crate) fn has_live_spare(&self) -> bool {
        self.phase >= Phase::Moving
            && (self.decision.start == StartMethod::Warm || !self.milestones.is_empty())
    }

    /// True while the plan's spare is being power-cycled and its power-on has not begun yet.
    pub fn is_restarting(&self) -> bool {
        let newest_first = self.intents.iter().rev().map(|intent| &intent.action);
        let mut on = newest_first.take_while(|action| !self.restarts(action));
        self.restart().is_some() && !on.any(|action| matches!(action, Action::PowerOn { .. }))
    }

    /// The newest command that powers the spare off in order to reboot it. That command is not part of any fence proof.
    pub(crate) fn restart(&self) -> Option<&Intent> {
        self.intents.iter().rev().find(|intent| self.restarts(&intent.action))
    }

    /// The first command that powers the spare off. From then on, the spare is started cold.
    pub(crate) fn restarted_first(&self) -> Option<&Intent> {
        self.intents.iter().find(|intent| self.restarts(&intent.action))
    }

    /// True if this action switches the spare off.
    pub(crate) fn restarts(&self, action: &Action) -> bool {
        matches!(action, Action::PowerOff { node, .. } if self.decision.other_node() == Some(node))
    }

    /// The newest step that confirmed the old node to be powered off.
    pub(crate) fn powered_off(&self) -> Option<&Intent> {
        let is_off =
            |action: &Action| matches!(action, Action::PowerOff { node, .. } if *node == self.decision.from);
        self.intents.iter().rev().find(|intent| is_off(&intent.action) && intent.is_done())
    }

    /// The newest attempt of this action whose result was confirmed.
    pub(crate) fn done(&self, action: &Action) -> Option<&Intent> {
        self.intents.iter().rfind(|intent| intent.action == *action && intent.is_done())
    }

    /// Like `done`, but only if the result was also read back.
    pub(crate) fn proven(&self, action: &Action) -> Option<&Intent> {
        self.done(action).filter(|intent| !intent.is_unproven())
    }

    pub(crate) fn did(&self, action: &Action) -> bool {
        self.done(action).is_some()
    }

    /// True if this action was begun.
    pub(crate) fn tried(&self, action: &Action) -> bool {
        self.intents.iter().any(|intent| intent.action == *action)
    }

    /// True if this action was tried and its end is recorded.
    pub(crate) fn ended(&self, action: &Action) -> bool {
        self.intents.iter().any(|intent| intent.action == *action && intent.end.is_some())
    }
}

/// The progress of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The spare is reserved; nothing was done yet. The only phase that can be cancelled (R6).
    Reserved,
    /// The old node was asked to shut down, or its holder process was asked to stop the service.
    Stopping,
    /// The old node is being cut off.
    Fencing,
    /// The fence is proven; volumes, ports and boot source move to the spare.
    Moving,
    /// The spare starts.
    Starting,
    /// The service was seen on the spare (or, without an instance, the node is fenced).
    Done,
    /// Another plan took over.
    Replaced,
    /// Cancelled before any action was taken.
    Cancelled,
    /// The spare has the instance, but its service did not start.
    Failed,
    /// An operator has ended it unfinished.
    Aborted,
}

impl Phase {
    pub fn is_over(self) -> bool {
        match self {
            Phase::Reserved | Phase::Stopping | Phase::Fencing | Phase::Moving | Phase::Starting => false,
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => true,
        }
    }

    /// True while the proof that the old node is fenced is still to come.
    pub(crate) fn is_before_proof(self) -> bool {
        match self {
            Phase::Reserved | Phase::Stopping | Phase::Fencing => true,
            Phase::Moving
            | Phase::Starting
            | Phase::Done
            | Phase::Replaced
            | Phase::Cancelled
            | Phase::Failed
            | Phase::Aborted => false,
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Phase::Reserved => "reserved",
            Phase::Stopping => "stopping",
            Phase::Fencing => "fencing",
            Phase::Moving => "moving",
            Phase::Starting => "starting",
            Phase::Done => "done",
            Phase::Replaced => "replaced",
            Phase::Cancelled => "cancelled",
            Phase::Failed => "failed",
            Phase::Aborted => "aborted",
        })
    }
}

/// The write-ahead record that a step is about to be carried out (R1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Intent {
    /// The intent's log index, which is the effect's fencing token (R8).
    pub token: LogIndex,
    /// The leadership that recorded it.
    pub leader: LeaderEpoch,
    pub at: Wall,
    pub action: Action,
    /// How it ended and when; `None`: not known to have ended.
    pub end: Option<(Outcome, Wall)>,
    /// A leader has waited until no copy of the command could take effect any more (R5).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

impl Intent {
    /// Whether the command may still take effect. False once `is_final` is set, and for actions that only read or are never sent.
    pub(crate) fn may_take_effect(&self) -> bool {
        !self.is_final
            && !self.action.is_for_holder()
            && !matches!(self.action, Action::Diagnose { .. } | Action::Snapshot { .. })
    }

    /// True for a power-off or a shutdown.
    pub(crate) fn turns_off(&self) -> bool {
        matches!(self.action, Action::PowerOff { .. } | Action::ShutDown { .. })
    }

    /// Whether the intended state was confirmed.
    pub fn is_done(&self) -> bool {
        matches!(&self.end, Some((Outcome::Done(seen), _)) if self.action.is_confirmed_by(seen))
    }

    /// True if the step is done but proves nothing, because its result cannot be verified ([`Confirmation::Asked`]).
    pub fn is_unproven(&self) -> bool {
        self.is_done() && matches!(self.end, Some((Outcome::Done(Confirmation::Asked(_)), _)))
    }

    /// The lines of the BMC's diagnosis of the failure.
    pub fn diagnosis(&self) -> &[String] {
        match &self.end {
            Some((Outcome::Done(Confirmation::Diagnosed(lines)), _)) => lines,
            Some((
                Outcome::Done(
                    Confirmation::OffTwice { .. }
                    | Confirmation::On
                    | Confirmation::Accepted
                    | Confirmation::ReadBack(_)
                    | Confirmation::Asked(_)
                    | Confirmation::Assumed(_),
                )
                | Outcome::Refused(_)
                | Outcome::Unknown(_),
                _,
            ))
            | None => &[],
        }
    }

    /// The error message, if the step was refused or its outcome is unknown.
    pub fn trouble(&self) -> Option<String> {
        match &self.end {
            None => None,
            Some((Outcome::Done(seen), _)) => (!self.action.is_confirmed_by(seen))
                .then(|| format!("the result does not confirm the step: {seen:?}")),
            Some((Outcome::Refused(refusal), _)) => Some(Refusal::to_string(refusal)),
            Some((Outcome::Unknown(reason), _)) => Some(UnknownReason::to_string(reason)),
        }
    }
}
