//! What needs which cluster level.
//!
//! Why it exists: members of two releases apply one log, and must reach the same state. So nothing enters the log that one of
//! them could not read, and a rule of `apply` changes only behind `state.level` (`docs/upgrading.md`).
//! What it never does: lower the level.

use crate::apply::Story;
use crate::command::{Command, Documents, Hand, Owner, Rejected, Request, Step};
use crate::plan::Plan;
use crate::policy::Policy;
use crate::revise::POLICIES_MAX;
use crate::state::{ClusterState, NodeRecord, NodeState, Order, PolicyRecord};
use crate::steps::errand::{CLAIM, CLEAN, POWER_OFF, Row};
use crate::waiting::Waiting;
use crate::watch::GAP_MIN;
use crate::withdraw::ORDER_WAIT_MAX;
use vocabulary::{
    Action, Doubt, FenceDevice, InstanceId, Level, LogIndex, Millis, NodeId, Outcome, Provider, ProviderKind,
    Seen, Wall,
};

impl Command {
    /// The lowest level at which this may be proposed.
    pub fn needs(&self) -> Level {
        match self {
            Command::Describe(documents) => documents.needs(),
            Command::Forced { order, .. } => order.needs(),
            Command::Lead { step, .. } => step.needs(),
            Command::Access(change) => change.needs(),
            Command::SetPolicy { policy, .. } => policy.needs(),
            Command::Disk { report, .. } if report.checks.is_some() => Level::SERVICES,
            Command::Stop { .. }
            | Command::VerifyDisk { .. }
            | Command::Start { .. }
            | Command::Rename { .. }
            | Command::Webhook(_)
            | Command::ConfirmStep { .. }
            | Command::Abort { .. }
            | Command::Move { .. }
            | Command::Withdraw { request: Request::Move(_), .. } => Level::SERVICES,
            Command::Piece { documents, .. } => documents.needs().max(Level::PROOFS),
            Command::ByHand { hand: Hand::ShutDown, .. }
            | Command::Drill { .. }
            | Command::Pause { .. }
            | Command::Withdraw { .. }
            | Command::Distrust { .. }
            | Command::Adopt { .. }
            | Command::Restore { .. }
            | Command::OfferDisk { .. }
            | Command::Disk { .. }
            | Command::Retire { .. } => Level::PROOFS,
            Command::Note { .. }
            | Command::DeletePolicy { .. }
            | Command::Delete { .. }
            | Command::Arm { .. }
            | Command::Disarm { .. }
            | Command::Cordon { .. }
            | Command::Maintain { .. }
            | Command::Evacuate { .. }
            | Command::Drain { .. }
            | Command::Fence { .. }
            | Command::ConfirmOff { .. }
            | Command::Cancel { .. }
            | Command::Approve { .. }
            | Command::Release { .. }
            | Command::ByHand { .. }
            | Command::Backup { .. }
            | Command::TookOver { .. } => Level::FIRST,
        }
    }
}

impl Policy {
    fn needs(&self) -> Level {
        let drills = !self.spares.drill_windows.is_empty() || self.spares.drill_every.is_some();
        let is_scheduled = drills || self.backups.every.is_some();
        if !self.services.is_default() || !self.disks.verify_windows.is_empty() {
            Level::SERVICES
        } else if is_scheduled || !self.disks.is_unset() || self.detection.suspect_after < GAP_MIN {
            Level::PROOFS
        } else {
            Level::FIRST
        }
    }
}

impl Step {
    pub(crate) fn needs(&self) -> Level {
        match self {
            Step::Withhold {
                why:
                    Waiting::CannotFinish { .. }
                    | Waiting::NotSeenRunning { .. }
                    | Waiting::UnprotectedMounts { .. },
                ..
            }
            | Step::Expire { .. }
            | Step::Finalize { .. }
            | Step::Fail { .. }
            | Step::Holder { .. }
            | Step::HolderSilent { .. }
            | Step::HttpProbed { .. } => Level::SERVICES,
            Step::Batch(steps) => steps.iter().map(Step::needs).fold(Level::PROOFS, Level::max),
            Step::Resolve { outcome: Outcome::Done(Seen::Asked(_)), .. }
            | Step::Operate { .. }
            | Step::Started { .. }
            | Step::Wired { .. }
            | Step::Drill { .. } => Level::PROOFS,
            Step::Raise { .. }
            | Step::Judge { .. }
            | Step::Withhold { .. }
            | Step::Begin(_)
            | Step::Replace { .. }
            | Step::Intend { .. }
            | Step::Keep { .. }
            | Step::Resolve { .. }
            | Step::Place { .. }
            | Step::Finish { .. }
            | Step::Stick { .. }
            | Step::Lapse { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. }
            | Step::Cleaned { .. }
            | Step::Discover { .. } => Level::FIRST,
        }
    }
}

impl Documents {
    /// The lowest level that has every key and value of these documents.
    fn needs(&self) -> Level {
        let has_agents = self
            .nodes
            .iter()
            .flat_map(|node| &node.fencing)
            .any(|device| device.is_agent() || device.bmc().is_some_and(FenceDevice::is_agent))
            || self.providers.iter().any(|provider| provider.kind.agent().is_some());
        let trusts =
            |it: &Provider| matches!(&it.kind, ProviderKind::Openstack { trust, .. } if !trust.is_empty());
        let has_new_keys = self.instances.iter().any(|it| it.member.is_some() || it.disk.is_some());
        let has_services = self.instances.iter().any(|it| it.is_held() || it.check.is_some())
            || self.nodes.iter().any(|it| it.member.is_some() || !it.links.is_empty())
            || self.providers.iter().any(|it| it.kind.shared_volumes().is_some());
        let mut agents = self.nodes.iter().flat_map(|node| &node.fencing).flat_map(FenceDevice::agents);
        let level = if has_services || agents.any(vocabulary::AgentDevice::needs_level_3) {
            Level::SERVICES
        } else if has_agents || has_new_keys || self.providers.iter().any(trusts) {
            Level::PROOFS
        } else {
            Level::FIRST
        };
        self.policies.iter().map(|it| it.policy.needs()).fold(level, Level::max)
    }
}

impl ClusterState {
    /// Adds the preset of level 2, unless operators have used its name.
    pub(crate) fn raise(&mut self, story: &mut Story, level: Level) {
        let has_room = self.level.is_first() && self.policies.len() < POLICIES_MAX;
        let preset =
            Policy::quiet().filter(|(name, _)| has_room && self.policy_even_if_deleted(name).is_none());
        if let Some((name, policy)) = preset {
            let order = Order::new("preset", "cluster level 2", story.at);
            self.policies.insert(name, PolicyRecord { policy, version: LogIndex(0), order });
        }
        let is_new = self.level < Level::SERVICES && level >= Level::SERVICES;
        self.level = level;
        if is_new {
            self.adopt_level_3(story);
        }
    }

    /// Gives what earlier releases have stored the meaning that it had there.
    fn adopt_level_3(&mut self, story: &mut Story) {
        let until = Some(Wall(story.at.0.saturating_add(ORDER_WAIT_MAX.0)));
        self.keep_proofs_of_nodes_fenced_again();
        self.allow_unrecorded_join_codes(story.at);
        self.note_keys_known_so_far();
        let is_changed =
            |it: &&NodeRecord| it.maintenance.is_some() || it.fence_order.is_some() || it.proof().is_some();
        for node in Vec::from_iter(self.nodes.values().filter(is_changed).map(|it| it.node.name.clone())) {
            let unisolated = self.fenced_by_power_alone(&node);
            // A later fence has replaced the proof of an earlier one.
            let earlier = Vec::from_iter(self.fences_since_used(&node).filter_map(|it| it.proof.clone()));
            let Some(record) = self.nodes.get_mut(&node) else { continue };
            record.fence_order.iter_mut().for_each(|order| order.until = until);
            if let NodeState::Quarantined { proof, .. } | NodeState::Fencing { earlier: Some(proof), .. } =
                &mut record.state
            {
                unisolated.iter().for_each(|instance| proof.note_nothing_isolated(instance));
                earlier.iter().for_each(|earlier| proof.inherit(earlier));
            }
            // Any other proof may be from before a release.
            if let NodeState::Fencing { earlier, .. } = &mut record.state {
                earlier.take_if(|proof| !proof.holds_only_while_off());
            }
            // One that a move has left on a fenced node ends.
            let pause = record.maintenance.take_if(|order| order.pause.is_some());
            if let NodeState::Active { instance } = &record.state {
                self.instances.get_mut(instance).into_iter().for_each(|it| it.pause.clone_from(&pause));
            }
        }
        let ordered = self.instances.restless().filter(|it| it.evacuate.is_some());
        for name in Vec::from_iter(ordered.map(|it| it.instance.name.clone())) {
            let waiting = self.instances.get_mut(&name).and_then(|it| it.evacuate.as_mut());
            waiting.into_iter().for_each(|it| it.order.until = until);
        }
        if self.unverified().is_some() {
            self.end_drills(story, "the cluster's records may be out of date");
        }
    }

    /// Earlier releases drop a node's proof while they fence it again.
    fn keep_proofs_of_nodes_fenced_again(&mut self) {
        let nodes = self.running().map(|plan| plan.decision.from.clone());
        for node in Vec::from_iter(nodes.filter(|node| self.instance_on(node).is_none())) {
            let last = self.fences_since_used(&node).find_map(|plan| plan.proof.clone());
            if let Some(NodeState::Fencing { earlier, .. }) =
                self.nodes.get_mut(&node).map(|it| &mut it.state)
            {
                *earlier = last;
            }
        }
    }

    /// The failovers that have fenced the node since it was last given an instance, newest first.
    fn fences_since_used<'a>(&'a self, node: &'a NodeId) -> impl Iterator<Item = &'a Plan> {
        let fenced = self.plans.values().rev().filter(|it| it.proof.is_some());
        fenced
            .take_while(move |it| it.decision.spare.as_ref() != Some(node))
            .filter(move |it| it.decision.from == *node)
    }

    /// The instance that a quarantined node had, if nothing was isolated.
    fn fenced_by_power_alone(&self, node: &NodeId) -> Option<InstanceId> {
        let proof = self.nodes.get(node)?.proof()?;
        let moved = self.fences_since_used(node).find_map(|plan| plan.decision.instance.clone());
        moved
            .or_else(|| Some(self.instance_on(node)?.instance.name.clone()))
            .filter(|_| proof.isolates_nothing())
    }

    /// The entry that begins an operation, in a form that every member reads. Level 1 has one for each kind.
    pub(crate) fn spelled(&self, owner: Owner, action: Action) -> Step {
        match (self.level.is_first(), owner, action) {
            (true, Owner::Failover(plan), action) => Step::Intend { plan, action },
            (true, Owner::Backup(instance), action) => Step::Keep { instance, action },
            (true, Owner::Node(node), Action::PowerOff { .. }) => Step::CutAgain { node },
            (true, Owner::Node(node), Action::Claim { .. }) => Step::Claim { node },
            (true, Owner::Node(node), Action::Clean { .. }) => Step::Clean { node },
            (_, owner, action) => Step::Operate { owner, action },
        }
    }

    /// The reverse: such an entry of level 1 as a [`Step::Operate`].
    pub(crate) fn respelled(&self, step: &Step, at: Wall) -> Result<Step, Rejected> {
        let due = |row: &Row, node: &NodeId| {
            (row.due)(self, self.node(node)?, at).map(|due| (Owner::Node(node.clone()), due.action))
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "level 1 gets no new entries")]
        let (owner, action) = match step {
            Step::Intend { plan, action } => (Owner::Failover(*plan), action.clone()),
            Step::Keep { instance, action } => (Owner::Backup(instance.clone()), action.clone()),
            Step::CutAgain { node } => due(&POWER_OFF, node)?,
            Step::Claim { node } => due(&CLAIM, node)?,
            Step::Clean { node } => due(&CLEAN, node)?,
            other => return Ok(other.clone()),
        };
        Ok(Step::Operate { owner, action })
    }

    /// The outcome in a form that every member reads. Level 1 has no word for an isolation that proves nothing, and would
    /// accept it without power. So there it counts as done only once power is off; until then it is tried again.
    pub(crate) fn recordable(&self, token: LogIndex, outcome: Outcome) -> Outcome {
        let (Outcome::Done(Seen::Asked(words)), Level::FIRST) = (&outcome, self.level) else {
            return outcome;
        };
        let is_off = self.plans.owner_of(token).is_some_and(|plan| {
            let from = self.nodes.get(&plan.decision.from);
            plan.powered_off().is_some() || from.is_some_and(|from| from.confirmed_off.is_some())
        });
        let words = format!("{words} (cannot be verified: power must be off)");
        match is_off {
            true => Outcome::Done(Seen::ReadBack(words)),
            false => Outcome::Unknown(Doubt::NotSeen { waited: Millis(0), last: words }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_fence_agent_waits_until_all_members_know_it() {
        for (agent, level) in [("fence_eps", Level::PROOFS), ("fence_epsr2", Level::SERVICES)] {
            let device = format!("{{ agent = '{agent}', parameters = {{ ip = 'pdu', plug = '1' }} }}");
            let node =
                format!("[[node]]\nname = 'n1'\nfencing = [{{ driver = 'agent', devices = [{device}] }}]");
            assert_eq!(toml::from_str::<Documents>(&node).unwrap().needs(), level, "{agent}");
        }
    }
}
