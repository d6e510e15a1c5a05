//! Applies the reports of holder processes: to the node's record, to its instance, and to the failover that waits for them.

mod binding;
mod claims;
mod dependencies;
mod differences;
mod leftovers;
mod reachability;
mod replication;
mod reservations;
mod runs;
mod strays;

use crate::apply::events::{Events, about_instance, about_node, about_plan};
use crate::apply::holders::strays::push_stray_events;
use crate::apply::node_key;
use crate::event::EventKind;
use crate::model::{Intent, Phase, Plan, Rejected};
use crate::state::holders::has_failed;
use crate::state::service_health::ServiceCondition;
use crate::state::{ClusterState, HolderBinding, HolderIdentity, HolderRecord, HoldingTimes};
use vocabulary::*;

/// A service that has run for this long may be moved again if it fails. Lower: a service that fails daily keeps moving between nodes.
const MOVE_AGAIN: Millis = Millis(24 * 3_600_000);

impl ClusterState {
    pub(super) fn apply_holder_report(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        seen: LogIndex,
        status: &HolderStatus,
        sender: Option<&HolderIdentity>,
    ) -> Result<(), Rejected> {
        status.check().map_err(|why| Rejected::BadValue { what: node_key(node), why })?;
        let is_interrupted = self.is_interrupted_after(node, status, sender);

        let record = self.node_mut(node)?;
        let old = record.holder.take();
        let times_of = |holding| holding_times(old.as_deref(), holding, record.is_shared(), events.at);
        let HoldingTimes { since, escalates_at } = times_of(status.holdings().next());
        let more_times =
            status.holdings().skip(1).map(|it| (it.instance.clone(), times_of(Some(it)))).collect();

        let in_maintenance = record.maintenance.is_some();
        let old_binding = old.as_ref().and_then(|old| old.binding.as_ref());
        let binding = match sender {
            Some(sender) => Some(HolderBinding::after_report(old_binding, sender, events.index)),
            None => old_binding.cloned(),
        };
        let is_newly_bound = binding.as_ref().is_some_and(|it| it.since == events.index);
        record.holder = Some(Box::new(HolderRecord {
            status: status.clone(),
            since,
            is_silent: false,
            in_maintenance,
            binding,
            is_outdated: false,
            had_inspection: false,
            is_interrupted,
            escalates_at,
            more_times,
        }));
        record.leftovers = record.leftovers_after(seen, status);
        if record.is_unmapped_by(seen, status) {
            record.note_unmapped();
        }

        if let Some(old) = &old {
            for before in old.status.holdings() {
                self.note_end_of_state(events, node, before, old.times_of(&before.instance).since)?;
            }
        }
        self.note_foreign_parts(node, events.index);
        self.note_running(node);

        push_holder_events(self, events, node, old.as_deref(), status, is_newly_bound);
        let old_status = old.map(|old| old.status).unwrap_or_default();
        push_stray_events(self, events, node, &old_status.strays, &status.strays);
        self.push_inspection_events(events, node, &old_status, status);

        self.note_watchdog_report(events, node)?;
        let residents = self.resident_names(node);
        for name in &residents {
            self.conclude_restart(events, name);
            self.note_faults(events, name, &old_status);
        }
        self.note_address_reports(node, &old_status, status);
        for name in &residents {
            self.note_run(name, events.at);
        }
        self.note_differences(node, events.at);
        self.review_faults_at(events, node)?;

        self.grant_claims(events, node);
        self.review_replicas(events, node, &old_status.replicas, &status.replicas);
        self.apply_reservation_reports(events, node, &status.reservations)?;
        self.end_service_stops(events, node, status)?;
        status.holdings().try_for_each(|holding| self.advance_take_over(events, node, holding))
    }

    /// Draws the consequences if a service that the last report had as `before`, since that time, no longer fails or has run for long.
    fn note_end_of_state(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        before: &Holding,
        since: Wall,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        // A node with one place has one service, whatever its name.
        let name = record.is_shared().then_some(&before.instance);
        let now = record.holdings().find(|it| name.is_none_or(|name| it.instance == *name));
        let (still_fails, reported) = (now.is_some_and(has_failed), now.map(|it| it.instance.clone()));

        if matches!(before.state, ServiceState::Failed { .. }) && !still_fails {
            self.set_withheld(node, name, None);
            self.end_bare_approval_on(events, node, "its service is no longer reported as failed");
        }

        let has_run_long = before.state == ServiceState::Running && events.at.since(since) >= MOVE_AGAIN;
        if let Some(name) = reported.filter(|it| has_run_long && !self.is_foreign_to(node, it))
            && let Some(placed) = self.instances.get_mut(&name)
        {
            placed.was_moved = false;
        }
        Ok(())
    }

    /// Ends the stops that the report confirms.
    fn end_service_stops(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        status: &HolderStatus,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        let confirmed = self.plans_leaving(node).filter_map(|plan| {
            let token = plan.open_service_stop()?.token;
            let is_gone = record.holding_for(self.moved_by(plan)?).is_none();
            (is_gone && status.releases().any(|it| it == token)).then_some(token)
        });

        for token in Vec::from_iter(confirmed) {
            let seen =
                Confirmation::ReadBack("units stopped, addresses removed, volumes unmounted".to_owned());
            self.resolve(events, token, &Outcome::Done(seen))?;
        }
        Ok(())
    }

    /// Records the milestones of a take-over, and ends the step that waits for this report.
    fn advance_take_over(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        holding: &Holding,
    ) -> Result<(), Rejected> {
        let started = Action::StartService {
            node: node.clone(),
            instance: holding.instance.clone(),
            epoch: holding.epoch,
        };
        let plan = self.plans.values().find(|plan| plan.epoch == holding.epoch && plan.tried(&started));
        let is_news = |plan: &&Plan| plan.phase != Phase::Replaced && plan.reached() < holding.reached;
        let Some(id) = plan.filter(is_news).map(|plan| plan.id) else { return Ok(()) };
        let plan = self.plan_mut(id)?;
        let known = plan.reached();
        for milestone in
            Milestone::ALL.into_iter().filter(|it| known < Some(*it) && Some(*it) <= holding.reached)
        {
            plan.milestones.push((milestone, events.at));
            let kind = EventKind::MilestoneReached { failover: id, node: node.clone(), milestone };
            events.push(&about_plan(plan), kind, format!("failover {id}: {milestone} on {node}"));
        }
        if holding.reached < Some(Milestone::UnitsStarted) {
            return Ok(());
        }
        let seen = Confirmation::ReadBack("volumes mounted, addresses added, units started".to_owned());
        self.end_service_start(events, id, &Outcome::Done(seen))
    }

    /// Ends the failover's step that starts the service. Does nothing if that step is not in progress.
    pub(super) fn end_service_start(
        &mut self,
        events: &mut Events,
        plan: PlanId,
        outcome: &Outcome,
    ) -> Result<(), Rejected> {
        let start = self.plans.get(&plan).and_then(Plan::service_start).filter(|it| it.end.is_none());
        start.map(|it| it.token).map_or(Ok(()), |token| self.resolve(events, token, outcome))
    }

    /// Ends the failover's steps that still wait for a holder's report.
    pub(super) fn end_holder_steps(&mut self, events: &mut Events, id: PlanId) -> Result<(), Rejected> {
        let for_holders = self
            .plans
            .get(&id)
            .into_iter()
            .flat_map(|plan| &plan.intents)
            .filter(|it| it.action.is_for_holder() && it.end.is_none());
        for Intent { token, at, action, .. } in Vec::from_iter(for_holders.cloned()) {
            // The members do refuse the lease. Only the wait for its end is no longer needed.
            let outcome = if let Action::EndLease { .. } = action {
                Outcome::Done(Confirmation::Accepted)
            } else {
                Outcome::Unknown(UnknownReason::NoAnswer { waited: events.at.since(at) })
            };
            self.resolve(events, token, &outcome)?;
        }
        Ok(())
    }

    pub(super) fn mark_holder_silent(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        if let Some(holder) = self.node_mut(node)?.holder.as_mut().filter(|holder| !holder.is_silent) {
            holder.is_silent = true;
            let text = format!("the holder of {node} is silent");
            events.push(&[about_node(node)], EventKind::HolderSilent { node: node.clone() }, text);
        }
        self.review_faults_at(events, node)
    }

    pub(super) fn apply_http_probe(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        answers: bool,
    ) -> Result<(), Rejected> {
        let record = self.node_mut(node)?;
        if answers == record.http_failing.is_none() {
            return Ok(());
        }
        record.http_failing = (!answers).then_some(events.at);
        let instance = self.any_resident(node).map(|record| &record.instance.name);
        let about = Vec::from_iter(instance.map(about_instance).into_iter().chain([about_node(node)]));
        let text = format!("the HTTP probe of {node} {}", if answers { "passes again" } else { "fails" });
        let kind = EventKind::HttpProbed { node: node.clone(), instance: instance.cloned(), answers };
        events.push(&about, kind, text);
        Ok(())
    }
}

fn push_holder_events(
    cluster: &ClusterState,
    events: &mut Events,
    node: &NodeId,
    old: Option<&HolderRecord>,
    new: &HolderStatus,
    is_newly_bound: bool,
) {
    if is_newly_bound || old.is_none_or(|old| old.is_silent) {
        let text = format!("the holder of {node} reports");
        let kind = EventKind::HolderHeard { node: node.clone() };
        events.push(&[about_node(node)], kind, text);
    }
    let before = || old.into_iter().flat_map(|old| old.status.holdings());
    let same = |a: &Holding, b: &Holding| (&a.instance, a.epoch) == (&b.instance, b.epoch);
    let mut push_event = |holding: &Holding, state: Option<&ServiceState>| {
        let Holding { instance, epoch, .. } = holding;
        if cluster.is_foreign_to(node, instance) {
            return;
        }

        let kind = EventKind::ServiceChanged {
            instance: instance.clone(),
            node: node.clone(),
            epoch: *epoch,
            state: state.map_or(ServiceCondition::Stopped, ServiceCondition::of),
            why: state.and_then(ServiceState::trouble).map(str::to_owned),
        };
        let text =
            format!("{instance} on {node} is {}", state.map_or("stopped".to_owned(), ToString::to_string));
        events.push(&[about_instance(instance), about_node(node)], kind, text);
    };
    for gone in before().filter(|before| !new.holdings().any(|now| same(before, now))) {
        push_event(gone, None);
    }
    for now in new.holdings().filter(|now| !before().any(|it| same(it, now) && it.state == now.state)) {
        push_event(now, Some(&now.state));
    }
    for (instance, SpareReadiness { lacks, .. }) in &new.prepared {
        let known = old.and_then(|old| old.status.prepared.get(instance)).map_or(&[][..], |it| &it.lacks);
        if known != lacks {
            let text = match lacks.is_empty() {
                true => format!("spare {node} is ready for {instance}"),
                false => format!("spare {node} is not ready for {instance}: {}", lacks.join("; ")),
            };
            let kind = EventKind::SpareChecked {
                node: node.clone(),
                instance: instance.clone(),
                lacks: lacks.clone(),
            };
            events.push(&[about_node(node)], kind, text);
        }
    }
}

/// Each time counts from the first report that had the same state or escalation. `holding` is `None` for a report without any.
fn holding_times(
    old: Option<&HolderRecord>,
    holding: Option<&Holding>,
    is_shared: bool,
    now: Wall,
) -> HoldingTimes {
    let stage = |it: &Holding| (it.epoch, ServiceCondition::of(&it.state), it.is_address_taken);
    let is_same_place =
        |before: &&Holding| !is_shared || holding.is_none_or(|it| it.instance == before.instance);

    let before = old.and_then(|old| old.status.holdings().find(is_same_place));
    let known = old.map(|old| match before {
        Some(before) => old.times_of(&before.instance),
        None => HoldingTimes { since: old.since, escalates_at: None },
    });

    let since = known.filter(|_| before.map(stage) == holding.map(stage)).map_or(now, |it| it.since);
    let escalates_at = holding.and_then(|it| it.escalation).and_then(|escalation| match known {
        Some(known) if before.and_then(|it| it.escalation) == Some(escalation) => known.escalates_at,
        Some(_) | None => Some(Wall(now.0.saturating_add(escalation.after.0))),
    });
    HoldingTimes { since, escalates_at }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, describe, site};
    use crate::model::{Command, Step};

    fn report(state: &mut ClusterState, node: &str, status: &HolderStatus) -> HolderOrder {
        let (node, seen): (NodeId, _) = (node.parse().unwrap(), state.applied);
        let step = Step::Holder { node: node.clone(), seen, status: Box::new(status.clone()), sender: None };
        apply(state, Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
        state.holder_order(&node, status)
    }

    fn holds(epoch: u64) -> HolderStatus {
        let holding = Holding {
            volumes: [Volume { provider: "nas".parse().unwrap(), volume: "a".parse().unwrap() }].into(),
            addresses: ["192.0.2.50".parse().unwrap()].into(),
            reached: Some(Milestone::UnitsStarted),
            owners: Owners {
                users: [("postgres".to_owned(), 101), ("x; id".to_owned(), 102)].into(),
                ..Owners::default()
            },
            ..Holding::new("db".parse().unwrap(), Epoch(epoch), ServiceState::Running)
        };
        HolderStatus { holding: Some(holding), ..HolderStatus::default() }
    }

    #[test]
    fn a_spare_is_visible_its_own_link_and_the_owners_of_the_active_node() {
        let mut state = site(SITE).unwrap();
        assert!(matches!(report(&mut state, "n1", &holds(1)), HolderOrder::Hold(_)));
        let HolderOrder::Release { handover: None, prepare, .. } =
            report(&mut state, "n2", &HolderStatus::default())
        else {
            panic!("a spare holds nothing");
        };
        assert_eq!(prepare[0].addresses[0].link.as_ref().unwrap().as_str(), "bond0");
        assert_eq!(Vec::from_iter(prepare[0].owners.users.clone()), [("postgres".to_owned(), 101)]);
    }

    #[test]
    fn a_spare_is_told_whether_an_instance_has_a_tenant() {
        for (line, has_tenant) in [("", false), ("tenant = 'shop'", true)] {
            let mut state = site(&SITE.replace("[[instance]]", &format!("[[instance]]\n{line}"))).unwrap();
            let HolderOrder::Release { prepare, .. } = report(&mut state, "n2", &HolderStatus::default())
            else {
                panic!("a spare holds nothing");
            };
            assert_eq!(prepare[0].has_tenant, has_tenant);
        }
    }

    #[test]
    fn a_placement_that_the_state_has_forgotten_is_neither_stopped_nor_doubled() {
        let mut state = site(SITE).unwrap();
        assert!(state.is_behind(&holds(2)));
        assert!(matches!(report(&mut state, "n2", &holds(2)), HolderOrder::Wait { .. }));
        assert!(matches!(report(&mut state, "n1", &HolderStatus::default()), HolderOrder::Wait { .. }));
        // An operator arms the cluster without correcting the outdated state. The other node must then release the instance first.
        apply(&mut state, Command::MarkUnverified { reason: "old".to_owned() }).unwrap();
        apply(&mut state, Command::Arm { reason: "checked".to_owned() }).unwrap();
        assert!(matches!(report(&mut state, "n2", &holds(2)), HolderOrder::Release { .. }));
        assert!(matches!(report(&mut state, "n1", &HolderStatus::default()), HolderOrder::Wait { .. }));
        report(&mut state, "n2", &HolderStatus::default());
        assert!(matches!(report(&mut state, "n1", &HolderStatus::default()), HolderOrder::Hold(_)));
    }

    #[test]
    fn a_mounted_volume_cannot_be_pointed_elsewhere() {
        let (mut state, moved) = (site(SITE).unwrap(), describe(&SITE.replace("nas/a", "nas/other")));
        apply(&mut state.clone(), moved.clone()).unwrap();
        report(&mut state, "n1", &holds(1));
        assert!(apply(&mut state, moved).unwrap_err().contains("n1 has its volume a mounted"));
    }
}
