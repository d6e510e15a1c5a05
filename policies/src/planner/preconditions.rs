//! Prevents a move while the state may be out of date, while the node is still starting, or if the move could not finish.

use super::{PlanContext, PlanOutput};
use crate::model::{Command, Subject, Verdict, Waiting};
use crate::preflight::failing_step::failing_step;
use crate::state::{InstanceRecord, NodeRecord, NodeState, Order};
use std::borrow::Cow;
use vocabulary::*;

/// How long a new leader trusts its predecessor's finding that a move cannot finish, while its own checks complete.
const CHECKS_MAX: Millis = Millis(60_000);
/// The same for each node, if that is longer. The rate limits allow two fence checks and ten provider checks in this time.
const CHECKS_PER_NODE_MAX: Millis = Millis(10);

impl PlanContext<'_> {
    /// Keeps an instance on a working node while a step of the move is known to fail.
    pub(super) fn can_finish(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
        is_clean: bool,
    ) -> Result<(), Waiting> {
        let node = &from.node.name;
        // After an election or a rename, the node's next heartbeat may still be on its way, so a healthy node counts as up for a while.
        let watched = self
            .leader_state
            .alive_since
            .get(node)
            .copied()
            .unwrap_or_default()
            .max(self.leader_state.took_over);
        let is_up = self.leader_state.shows_life(from, self.now)
            || (from.verdict == Verdict::Healthy && self.now.since(watched) < CHECKS_MAX);
        if !matches!(from.state, NodeState::Active { .. }) || !is_up {
            return Ok(());
        }

        // This is no `CannotFinish`: it follows from the state, so a new leader need not trust its predecessor.
        if let Some(reason) = from.missing_part(record) {
            return Err(reason);
        }

        let trouble = |check: &Check| self.leader_state.checks.trouble(check, self.now);
        let needs_fence = !is_clean || !self.state.can_release(record);
        let checks_max = CHECKS_MAX.max(Millis(self.state.nodes.len() as u64 * CHECKS_PER_NODE_MAX.0));
        let levels = needs_fence.then(|| self.fence_levels(from));
        match (
            failing_step(self.state, record, from, levels.as_deref(), &trouble),
            self.state.withheld(record),
        ) {
            (Some(reason), _) => Err(Waiting::CannotFinish { why: Box::new(reason) }),
            (None, Some(reason @ Waiting::CannotFinish { .. }))
                if self.now.since(self.leader_state.took_over) < checks_max =>
            {
                Err(reason.clone())
            }
            (None, _) => Ok(()),
        }
    }

    /// What is known of the node's fence devices. The power poll finds a dead one some seconds before the check that it triggers.
    fn fence_levels(&self, record: &NodeRecord) -> Cow<'_, [DeviceCheck]> {
        let node = &record.node.name;
        let checked = self.leader_state.fences.levels(node);

        let is_silent = self.leader_state.powers.get(node).is_some_and(|it| it.power.is_none());
        let is_explained = checked.iter().any(|level| level.blocker().is_some());
        let has_other_level = record.node.fencing.len() > 1;
        if !is_silent || is_explained || has_other_level {
            return Cow::Borrowed(checked);
        }

        let finding = FenceFinding::blocking(FenceFault::Unreachable, "it does not answer");
        Cow::Owned(vec![DeviceCheck { findings: vec![finding], ..DeviceCheck::default() }])
    }

    /// Checks that a move that is meant to leave a healthy node on would not cut its power: its holder process can confirm the release.
    pub(super) fn check_keeps_power(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
    ) -> Result<(), Waiting> {
        let works =
            from.verdict == Verdict::Healthy || self.leader_state.is_only_holder_heard(from, self.now);
        if !works || !self.state.can_release(record) {
            return Ok(());
        }
        let other_user = || from.other_user(record).map(str::to_owned);
        let why = from
            .holder_fault_for(record)
            .or_else(|| self.state.outgrown_holder(from))
            .or_else(|| from.failed_stop_with_remedy(record))
            .or_else(other_user);
        match why {
            Some(why) => Err(Waiting::WouldPowerOff { node: from.node.name.clone(), why }),
            None => Ok(()),
        }
    }

    /// Plans while the state is unverified: only operators' own device commands run.
    pub(super) fn plan_unverified(
        &self,
        order: &Order,
        nodes: &[&NodeRecord],
        instances: &[&InstanceRecord],
    ) -> PlanOutput {
        let mut output = PlanOutput::default();
        let reason = || Waiting::Disarmed { reason: order.reason.clone() };
        for plan in self.state.running() {
            output.wait(Subject::Plan(plan.id), reason());
        }
        for record in nodes {
            self.node_operations(record, &mut output);
            if record.fence_order.is_some() || matches!(record.state, NodeState::Cleaning { .. }) {
                output.wait(Subject::Node(record.node.name.clone()), reason());
            }
        }
        for record in instances {
            self.back_up(record, &mut output);
            if record.evacuate.is_some() {
                output.wait(Subject::Instance(record.instance.name.clone()), reason());
            }
        }
        output
    }

    /// The first sign of a failover that was forgotten because all members' data was rolled back: they have not seen the instance's node
    /// since they started.
    pub(super) fn may_have_forgotten_failover(&self, record: &InstanceRecord) -> bool {
        let is_never_seen =
            |observation: &Observation| matches!(observation, Observation::Silent { never: true, .. });
        let was_verified = self.state.verified_at().is_some_and(|at| at.0 > self.leader.0);

        self.state.level.has(LevelRule::Verification)
            && !was_verified
            && self.leader_state.fresh_observations(&record.node, self.now).all(is_never_seen)
    }

    /// The heartbeats of a spare with instances of its own show nothing. Its holder's report does, and marks the state as unverified.
    pub(super) fn awaited_shared_spare(&self, record: &InstanceRecord) -> Option<Waiting> {
        let is_unheard = |spare: &&NodeRecord| {
            let name = &spare.node.name;
            let can_report = spare.has_heard_holder() && self.leader_state.is_seen(name, self.now);
            spare.state != NodeState::Spare
                && can_report
                && !self.leader_state.holders.is_fresh(name, self.now)
        };
        let spare = self.state.spares_for(record).find(is_unheard)?;
        Some(Waiting::HolderReport { node: spare.node.name.clone() })
    }

    /// The second sign: an empty spare is running. This scans every spare, so call it only just before a failover.
    pub(super) fn forgotten_failover(&self, record: &InstanceRecord) -> Option<Command> {
        self.add_spare_search_work();
        let may_run_it = |spare: &&NodeRecord| {
            let name = &spare.node.name;
            // A heartbeat without an epoch only shows that the spare runs. That is suspicious only if the state records the spare as off.
            let woke = spare.verdict != Verdict::Healthy
                || self
                    .leader_state
                    .alive_since
                    .get(name)
                    .is_some_and(|since| *since > self.leader_state.took_over);
            self.leader_state.fresh_observations(name, self.now).any(|observation| match observation {
                Observation::Alive { epoch: Epoch::STANDBY, .. }
                | Observation::Silent { .. }
                | Observation::ReportedDown(_) => false,
                Observation::Alive { epoch: Epoch(0), .. } => match record.instance.kind() {
                    // A holder process always reports the epoch.
                    InstanceKind::Service => false,
                    InstanceKind::System => woke,
                },
                Observation::Alive { epoch, .. } => *epoch > record.epoch,
            })
        };
        let spares = self.state.nodes.spares().filter(|it| it.drilling().is_none());
        let mut spares = spares.filter(|it| it.is_trusted_with(record));
        let (spare, instance) = (&spares.find(may_run_it)?.node.name, &record.instance.name);
        let reason =
            format!("spare {spare} may be running {instance}; the members may have been rolled back");
        Some(Command::MarkUnverified { reason })
    }
}
