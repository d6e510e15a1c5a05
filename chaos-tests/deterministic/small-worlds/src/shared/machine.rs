//! A server with a model of its holder, which takes and releases each instance in one step.

use super::site::volume;
use engine_world::{Bmc, LeaderAnswer, Server, System};
use policies::*;
use std::collections::BTreeMap;

/// In each stage, the machine may write to the instance's volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    Running,
    /// A fault of this node keeps it from starting.
    Blocked,
    /// Only a loss of power ends this.
    StopFailed,
}

#[derive(Clone, Debug)]
pub(super) struct Service {
    pub(super) stage: Stage,
    pub(super) epoch: Epoch,
    signed: Option<SignedAssignment>,
}

#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) server: Server,
    pub(super) services: BTreeMap<InstanceId, Service>,
    /// It hangs, and the member has not missed its heartbeats yet.
    pub(super) is_unnoticed: bool,
    /// R11 does not protect it until it next loses power: it has hung, or an operator has ordered its fence.
    pub(super) may_be_cut: bool,
    pub(super) answer: Option<LeaderAnswer>,
    pub(super) status: HolderStatus,
}

impl Machine {
    pub(super) fn new() -> Machine {
        Machine::empty(Server::new(System::Up, Bmc::new(None)))
    }

    pub(super) fn empty(server: Server) -> Machine {
        Machine {
            server,
            services: BTreeMap::new(),
            is_unnoticed: false,
            may_be_cut: false,
            answer: None,
            status: HolderStatus { version: Some(HolderVersion::CURRENT), ..HolderStatus::default() },
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.server.system == System::Up
    }

    pub(super) fn serves(&self, instance: &InstanceId) -> bool {
        self.is_up() && self.stage(instance) == Some(Stage::Running)
    }

    pub(super) fn stage(&self, instance: &InstanceId) -> Option<Stage> {
        self.services.get(instance).map(|it| it.stage)
    }

    fn duty(&self, instance: &InstanceId) -> Option<Duty<'_>> {
        self.answer.as_ref().filter(|_| self.is_up()).map(|(order, _)| order.duty(instance))
    }

    pub(super) fn must_take(&self, instance: &InstanceId) -> bool {
        !self.services.contains_key(instance) && matches!(self.duty(instance), Some(Duty::Hold(_)))
    }

    pub(super) fn must_stop(&self, instance: &InstanceId) -> bool {
        let Some(service) = self.services.get(instance).filter(|it| it.stage != Stage::StopFailed) else {
            return false;
        };
        match self.duty(instance) {
            Some(Duty::Hold(assignment)) => assignment.epoch != service.epoch,
            Some(Duty::Release(_)) => true,
            Some(Duty::Wait { .. }) | None => false,
        }
    }

    pub(super) fn take(&mut self, instance: &InstanceId, stage: Stage) {
        let Some(Duty::Hold(assignment)) = self.duty(instance) else { unreachable!("it must take it") };
        let service = Service { stage, epoch: assignment.epoch, signed: assignment.signed.clone() };
        self.services.insert(instance.clone(), service);
    }

    pub(super) fn heartbeat_epoch(&self) -> Epoch {
        let running = self.services.values().filter(|it| it.stage == Stage::Running);
        running.map(|it| it.epoch).max().unwrap_or(Epoch(0))
    }

    /// Takes a leader's answer, and does all that changes nothing on the machine. True if its status has changed.
    pub(super) fn hear(&mut self, answer: LeaderAnswer) -> bool {
        let (order, watch) = &answer;
        let mut status = self.status.clone();
        status.inspected =
            Some(watch.as_ref().map(|it| it.revision).or(status.inspected).unwrap_or_default());
        if !order.has_wait() || !order.prepare().is_empty() {
            let prepared = order.prepare().iter().map(|it| (it.instance.clone(), SpareReadiness::default()));
            status.prepared = prepared.collect();
        }

        let released = order.handovers().filter(|it| !self.services.contains_key(&it.service.instance));
        status.set_releases(released.map(|it| it.token));
        status.set_holdings(self.services.iter().map(|(name, it)| it.holding(name, order.duty(name))));
        status.set_signed_assignments(self.services.values().filter_map(|it| it.signed.clone()));

        self.answer = Some(answer);
        std::mem::replace(&mut self.status, status) != self.status
    }
}

impl Service {
    fn holding(&self, instance: &InstanceId, duty: Duty<'_>) -> Holding {
        let trouble = Some("it fails".to_owned());
        let (state, reached) = match self.stage {
            Stage::Running => (ServiceState::Running, Milestone::CheckPassed),
            Stage::Blocked => (ServiceState::Starting { trouble }, Milestone::Mounted),
            Stage::StopFailed => (ServiceState::Stopping { trouble }, Milestone::CheckPassed),
        };
        let failed_stop =
            (self.stage == Stage::StopFailed).then(|| format!("{instance}.service").parse().unwrap());

        Holding {
            volumes: [volume(instance)].into(),
            reached: Some(reached),
            obstacle: (self.stage == Stage::Blocked).then_some(Obstacle::Node),
            failed_stops: failed_stop.into_iter().collect(),
            other_users: matches!(duty, Duty::Hold(it) if it.lists_users).then(Vec::new),
            ..Holding::new(instance.clone(), self.epoch, state)
        }
    }
}
