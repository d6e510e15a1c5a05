//! The engine: it takes inputs from the runtime and returns outputs for the runtime to execute. Each member has an engine, but only the
//! leader's proposes and acts. The engine owns the member's observations and its copy of the committed state, and does no I/O.

mod agenda;
mod audit;
mod capability;
mod checks;
pub(crate) mod delays;
mod dependencies;
mod input;
mod lead;
mod learn;
mod outlets;
mod output;
mod report;
mod senders;
mod services;
mod spare_probes;
pub mod view;

pub use capability::IncapableReason;
pub use input::Input;
pub use output::{Output, ProbeRequest, WatchedBy};
pub use report::pace::ReportPace;

use crate::apply::committed::CommittedState;
use crate::detect::abstention::{LivenessTable, MassSilence};
use crate::detect::observations::Observations;
use crate::detect::outages::Outages;
use crate::detect::watch::{WatchChange, WatchLimits};
use crate::model::proposals::{Proposals, topics};
use crate::model::{
    Command, Intent, Object, OperationOwner, Phase, Plan, Proposal, Step, Subject, Verdict, Waiting,
};
use crate::planner::{PlanContext, PlanOutput, SHUTDOWN_RECHECK_MIN, plan};
use crate::preflight::fence_readiness::{FenceChecks, FenceReadiness};
use crate::preflight::readiness::{CheckResult, Checks};
use crate::preflight::spare_names::SpareNames;
use crate::rules::judge::{Judgement, without_probe_after};
use crate::rules::leader_state::deadlines::{Deadline, Task};
use crate::rules::leader_state::{LeaderState, PowerReading};
use crate::rules::outlet_checks::OutletChecks;
use crate::rules::quorum::Quorum;
use crate::state::InstanceRecord;
use crate::state::ledger::Operation;
use crate::state::{ClusterState, NodeRecord, NodeState};
use crate::util::pace::{RateLimit, pause_after};
use crate::util::schedule::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// How often each member reports, even if nothing changed: a third of the age at which a report expires.
pub const REPORT_EVERY: Millis = Millis(1000);
/// How often a leader reads a BMC's power; `checks/polls.rs` has the exceptions. Slow enough for BMCs that take a second to answer.
pub const POWER_POLL: Millis = Millis(10_000);

/// The delay before retrying a shutdown that could not be sent.
const SEND_AGAIN: Millis = Millis(1_000);

/// How a node is watched. A new agent key needs a new watch, or the node's heartbeats would be rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
struct WatchSpec {
    limits: WatchLimits,
    by: WatchedBy,
}

/// The decision-making state machine of one member.
#[derive(Clone, Debug)]
pub struct Engine {
    me: MemberId,
    boot: BootId,
    domain: String,
    state: CommittedState,
    leader: Option<MemberId>,
    /// This member's leadership epoch (R10). It is set from the commit of this member's `TookOver` until this member learns of another
    /// member's `TookOver`.
    leads: Option<LeaderEpoch>,
    leader_state: LeaderState,
    observations: Observations,
    sent: report::ReportState,
    liveness: LivenessTable,
    mass_silence: MassSilence,
    outages: Outages,
    heard_holders: report::heard_holders::HeardHolders,
    watched: BTreeMap<NodeId, WatchSpec>,
    proposals: Proposals,
    outlets: OutletChecks,
    polls: Schedule,
    /// Keeps the polls that fell due during a stall from all beginning at once. The largest cluster needs 2,000 a second.
    poll_rate: RateLimit<100, 30>,
    spare_names: SpareNames,
    services: services::ServiceTracker,
    dependencies: dependencies::DependencyTracker,
    capability: capability::Capability,
    second_senders: senders::SecondSenders,
    agenda: agenda::Agenda,
    audit: audit::Audit,
    /// The nodes whose lease may need other terms.
    leases_to_check: BTreeSet<NodeId>,
    waiting: BTreeMap<Subject, Vec<Waiting>>,
}

impl Engine {
    /// Creates an engine with empty state. `domain` is this member's failure domain; `boot` is chosen at random on each start of the
    /// process.
    pub fn new(me: MemberId, boot: BootId, domain: &str) -> Self {
        Engine {
            me,
            boot,
            domain: domain.to_owned(),
            state: CommittedState::default(),
            leader: None,
            leads: None,
            leader_state: LeaderState::default(),
            observations: Observations::default(),
            sent: report::ReportState::default(),
            liveness: LivenessTable::default(),
            mass_silence: MassSilence::default(),
            outages: Outages::default(),
            heard_holders: report::heard_holders::HeardHolders::default(),
            watched: BTreeMap::new(),
            proposals: Proposals::default(),
            outlets: OutletChecks::default(),
            polls: Schedule::default(),
            poll_rate: RateLimit::default(),
            spare_names: SpareNames::default(),
            services: services::ServiceTracker::default(),
            dependencies: dependencies::DependencyTracker::default(),
            capability: capability::Capability::default(),
            second_senders: senders::SecondSenders::default(),
            agenda: agenda::Agenda::default(),
            audit: audit::Audit::default(),
            leases_to_check: BTreeSet::new(),
            waiting: BTreeMap::new(),
        }
    }

    /// The committed state, as this member knows it.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// The leadership epoch under which this member acts, if any.
    pub fn leads(&self) -> Option<LeaderEpoch> {
        self.leads
    }

    /// Records an input and acts on it, even if it could wait for the next tick.
    pub fn handle(&mut self, now: Now, input: Input) -> Vec<Output> {
        let mut outputs = self.observe(now, input);
        self.agenda.note(agenda::Urgency::News);
        outputs.extend(self.decide(now));
        outputs
    }

    /// Acts on the inputs that have been observed.
    pub fn decide(&mut self, now: Now) -> Vec<Output> {
        let mut outputs = vec![];
        self.assess(now.mono, &mut outputs);
        self.report(now.mono, &mut outputs);

        let passes = match self.agenda.take(now.mono) {
            agenda::Work::Pass => true,
            agenda::Work::Steps(plans) => match self.advance_alone(&plans, now, &mut outputs) {
                Ok(()) => false,
                Err(lead::NeedsPass) => true,
            },
            agenda::Work::Nothing => false,
        };
        if passes {
            self.reconcile_outlets(now, &mut outputs);
        }
        self.lead(now, passes, &mut outputs);
        if passes {
            self.audit(now, &mut outputs);
        }
        outputs
    }

    /// Records an input and leaves the decision to the next [`Engine::decide`], so that inputs that arrive together share one pass.
    pub fn observe(&mut self, now: Now, input: Input) -> Vec<Output> {
        let mut outputs = vec![];
        self.agenda.note(self.urgency(&input));
        self.record_input(now, input, &mut outputs);
        outputs
    }

    fn record_input(&mut self, clocks @ Now { mono: now, .. }: Now, input: Input, outputs: &mut Vec<Output>) {
        match input {
            Input::Tick => {
                self.proposals.tick(now);
                for (token, _) in self.leader_state.unsent.extract_if(.., |_, again| now >= *again) {
                    self.leader_state.in_flight.remove(&token);
                }
                self.note_heard_holders(now);
                for node in self.observations.due_probes(now) {
                    self.probe(&node, now, outputs);
                }
            }
            Input::Applied { index, proposal } => self.applied(now, index, &proposal, outputs),
            Input::Installed(state) => self.installed(now, *state, outputs),
            Input::Leader { leader } if leader == self.leader => {}
            Input::Leader { leader } => {
                self.leader = leader;
                if leader != Some(self.me) {
                    self.stop_leading();
                    self.waiting.clear();
                }
                self.proposals.forget();
                self.sync_all_nodes(now, outputs);
            }
            Input::Lease { until } => self.leader_state.lease.record(until, now),
            Input::Voters(voters) => {
                self.leader_state.voters = voters.into_iter().collect();
                let voters = &self.leader_state.voters;
                self.leader_state.reports.retain(|member, _| voters.contains(member) || *member == self.me);
                self.leader_state.missed.retain(|member| voters.contains(member));
                self.leader_state.last_received.retain(|member, _| voters.contains(member));
                self.outages.set_members(voters.iter().copied().filter(|member| *member != self.me), now);
                self.check_all_leases();
            }
            Input::Unfit(members) => self.leader_state.unfit = members.into_iter().collect(),
            Input::Capable(members) => self.capability.capable = members,
            Input::CannotCommit => self.capability.commit_failed = Some(now),
            Input::Contact { target, contact } => self.capability.targets.record(target, contact, now),
            Input::HolderPolled(node) => self.holder_polled(&node, now),
            Input::SecondSender { node, boot, address } => {
                self.second_sender(node, (boot, address), now, outputs);
            }
            Input::Supported(level) => self.leader_state.supported = level,
            Input::Changed { node, change } => {
                let Some(record) = self.state.nodes.get(&node) else { return };
                let has_probe = !record.node.probe.is_empty();
                if let WatchChange::Alive { boot, .. } = change {
                    self.second_senders.record_boot(&node, boot);
                }
                if let WatchChange::Silent { .. } | WatchChange::NeverSeen { .. } = change {
                    self.probe_spares(&node, outputs);
                }
                let needs_probe = self.observations.change(&node, &change, has_probe, now);
                if needs_probe || self.expire_shutdown_notice(&node, now) {
                    self.probe(&node, now, outputs);
                }
                self.update_liveness(&node, now);
                self.await_holder(&node, now);
                if let WatchChange::Silent { .. } | WatchChange::DownReport(_) = change
                    && let Some(member) = self.state.member_on(&node).filter(|member| *member != self.me)
                {
                    self.leader_state.expire_report(member, now);
                }
                if self.observations.alive_epoch(&node).is_none() && self.leads().is_some() {
                    self.read_power(&node, now, outputs);
                }
            }
            Input::ProbeDone { node, answers } => {
                let without_after = answers.err().and_then(|fault| {
                    let (_, policy) = self.state.policy_for(&node)?;
                    without_probe_after(self.state.nodes.get(&node)?, &policy.policy.detection, fault)
                });
                self.observations.record_probe(&node, answers, without_after, now);
                self.update_liveness(&node, now);
            }
            Input::MayPing(may) => self.observations.probe_faults.ping_denied = !may,
            Input::PowerRead { node, power, took } => {
                if power.is_some() {
                    self.capability.targets.record_success(ReachTarget::FenceDevice(node.clone()), now);
                }
                // Ignore a node that has been deleted meanwhile.
                if self.state.nodes.contains_key(&node) {
                    self.leader_state.record_power(node, power, took, now);
                }
            }
            Input::ProviderChecked { check, finding } => {
                if !matches!(finding, Finding::Inconclusive(_)) {
                    self.capability
                        .targets
                        .record_success(ReachTarget::Provider(check.provider().clone()), now);
                }
                self.leader_state.checks.record_finding(&check, finding, now);
            }
            Input::BatchChecked { provider, results } => self.batch_checked(&provider, results, now),
            Input::FenceCheckOrdered { node } => self.leader_state.fences.order(&node),
            Input::HealthChanged { node } => self.leader_state.fences.repeat(&node, now),
            Input::FenceChecked { node, levels } => self.fence_checked(clocks, &node, levels),
            Input::HardwareReported { node, found } => {
                let known = self.state.nodes.get(&node).map(|record| record.found.as_ref());
                if known == Some(Some(&found)) {
                    self.leader_state.found.remove(&node);
                } else if known.is_some() && found.check().is_ok() {
                    // Store only valid reports of known nodes, so that the map is bounded by the number of nodes.
                    self.leader_state.found.insert(node, found);
                }
            }
            Input::Holder { node, report } => {
                self.holder_polled(&node, now);
                self.holder_reported(node, report, now);
            }
            Input::HoldersHeard(holders) => self.holders_heard(holders, now),
            Input::HttpProbed { node, answers } => self.http_probed(node, answers, now),
            Input::Report(report) => {
                if self.leader_state.voters.contains(&report.member) && report.member != self.me {
                    // Send a full report to a member that has just started: without a full report, it can neither judge nodes nor stand for
                    // election.
                    let is_new = self
                        .leader_state
                        .last_received
                        .get(&report.member)
                        .is_none_or(|it| it.boot != report.written.boot);
                    if is_new || report.series.missed.contains(&self.me) {
                        self.sent.request_full();
                    }
                    self.outages.record_report(report.member, now);
                    self.leader_state.record_report(report, self.me, self.boot, now);
                }
            }
            Input::OutletsRead { ticket, outlets, took } => {
                self.outlets_read(clocks, ticket, outlets.as_deref(), took);
            }
            Input::Ended { token, outcome } => self.effect_ended(now, token, outcome),
            Input::ProposalDone { ticket, index } => {
                self.proposals.on_response(ticket, index, self.state.applied, now);
            }
        }
    }

    fn probe(&self, node: &NodeId, now: Mono, outputs: &mut Vec<Output>) {
        let Some(record) = self.state.nodes.get(node) else { return };
        let Some((_, policy)) = self.state.policy_for(node) else { return };

        let has_lived = record.verdict != Verdict::Unknown || self.observations.fell_silent(node);
        let may_have_failed = has_lived && is_expected_alive(&self.state, record);
        let is_awaited = record.drilling().is_some() || self.state.plan_of_node(node).is_some();

        outputs.push(Output::Probe(ProbeRequest {
            watchdog: record.node.probe.bmc_watchdog.then(|| self.state.fence_level(&record.node, 0)),
            silent: self.observations.silent_for(node, now),
            urgent: may_have_failed || is_awaited,
            ..ProbeRequest::urgent(&record.node, &policy.policy.detection)
        }));
    }

    /// Stores the outcome until it is in the log, because a proposal may be lost.
    fn ended(&mut self, now: Mono, token: LogIndex, outcome: Outcome) {
        self.learn_power(token, &outcome, now);
        if self.is_sent_again(token, &outcome, now) {
            self.leader_state.unsent.insert(token, now + SEND_AGAIN);
        } else if self.state.is_open(token) {
            self.leader_state.in_flight.insert(token, Some(outcome));
        } else {
            self.leader_state.in_flight.remove(&token);
        }
    }

    /// True if a shutdown has not taken effect and its deadline has not passed: it was not sent because of a transient error, or the node
    /// has had an excuse meanwhile. Such a shutdown is retried: recording the outcome would end the step, and the node would lose power.
    fn is_sent_again(&self, token: LogIndex, outcome: &Outcome, now: Mono) -> bool {
        let is_shutdown =
            |it: &Operation| matches!(it.intent.action, Action::ShutDown { .. }) && it.intent.end.is_none();
        let Some(operation) = self.state.operation(token).filter(is_shutdown) else { return false };
        match (self.state.plans.owner_of(token), outcome) {
            (Some(plan), Outcome::Refused(Refusal::LeaseEnded | Refusal::Unreachable(_))) => {
                self.time_left_to_shut_down(plan, operation.intent, now) > Millis(0)
            }
            (
                Some(plan),
                Outcome::Unknown(UnknownReason::NoAnswer { .. } | UnknownReason::NotSeen { .. }),
            ) => self.time_left_to_shut_down(plan, operation.intent, now) > SHUTDOWN_RECHECK_MIN,
            // Retry a manual command only after a lost lease. If the BMC is unreachable, the caller is told at once.
            (None, Outcome::Refused(Refusal::LeaseEnded)) if self.leads == Some(operation.intent.leader) => {
                let policy = self.state.policy_of_operation(&operation);
                policy.is_some_and(|it| self.leader_state.age(token, now) < it.takeover.shutdown_deadline)
            }
            (_, Outcome::Refused(_) | Outcome::Done(_) | Outcome::Unknown(_)) => false,
        }
    }

    /// Zero if the plan does not wait for the shutdown any more.
    fn time_left_to_shut_down(&self, plan: &Plan, shutdown: &Intent, now: Mono) -> Millis {
        let from = self.state.nodes.get(&plan.decision.from);
        if plan.phase != Phase::Stopping || from.is_some_and(|it| self.leader_state.is_confirmed_off(it, now))
        {
            return Millis(0);
        }

        let used = self.leader_state.stopwatches.counted(&Deadline::of(Task::ShutDown, shutdown));
        Millis(plan.decision.shutdown.unwrap_or_default().0.saturating_sub(used.unwrap_or_default().0))
    }

    /// Records the power state read by a fence or a start, which is newer than the last poll.
    fn learn_power(&mut self, token: LogIndex, outcome: &Outcome, now: Mono) {
        let power = match outcome {
            Outcome::Done(Confirmation::OffTwice { .. }) => Power::Off,
            Outcome::Done(Confirmation::On) => Power::On,
            Outcome::Done(
                Confirmation::ReadBack(_)
                | Confirmation::Asked(_)
                | Confirmation::Assumed(_)
                | Confirmation::Diagnosed(_)
                | Confirmation::Accepted,
            )
            | Outcome::Refused(_)
            | Outcome::Unknown(_) => {
                return;
            }
        };
        if let Some(Operation { intent, .. }) = self.state.operation(token) {
            self.leader_state.record_power(intent.action.node().clone(), Some(power), Millis(0), now);
        }
    }

    /// Proposes a command unless an identical command, or one on the same subject, is pending.
    fn propose(&mut self, command: Command, outputs: &mut Vec<Output>) {
        if self.may_overtake_failover(&command) {
            return;
        }

        let Some(ticket) = self.proposals.admit(&command) else { return };
        outputs.push(Output::Propose { ticket, command });
    }

    /// True for a failover's power-off while another failover of that node is on its way to the log. Proposals may overtake each other,
    /// and a failover that is newer than the power-off would need a second one (R2).
    fn may_overtake_failover(&self, command: &Command) -> bool {
        let Command::Lead { step, .. } = command else { return false };
        let Step::Operate { owner: OperationOwner::Failover(_), action: Action::PowerOff { node, .. } } =
            step
        else {
            return false;
        };

        let from_node = self.proposals.beginning().filter(|decision| decision.from == *node);
        let mut instances = from_node.filter_map(|decision| decision.instance.as_ref());
        instances.any(|instance| self.state.plan_of_instance(instance).is_none())
    }

    /// What each subject is waiting for, as of the last input.
    pub fn waiting(&self) -> &BTreeMap<Subject, Vec<Waiting>> {
        &self.waiting
    }

    /// Why this member does not act; `None` if it acts.
    pub fn not_acting(&self) -> Option<Waiting> {
        match (self.leader == Some(self.me), self.leads) {
            (false, _) => Some(Waiting::NotLeader { leader: self.leader }),
            (true, None) => Some(Waiting::TakingOver),
            (true, Some(_)) => None,
        }
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = (&Report, Mono)> {
        self.leader_state.reports.values().map(|(report, at)| (report, *at))
    }

    pub(crate) fn power_readings(&self) -> impl Iterator<Item = (&NodeId, &PowerReading)> {
        self.leader_state.powers.iter()
    }

    pub(crate) fn fence_readiness(&self, now: Mono) -> impl Iterator<Item = (&NodeId, FenceReadiness)> {
        self.leader_state.fences.readiness(now)
    }

    pub(crate) fn checks(&self, now: Mono) -> Vec<CheckResult> {
        self.leader_state.checks.all(now)
    }

    /// True if this member runs on the node, and so reaches it without the network.
    fn runs_on(&self, node: &NodeId) -> bool {
        self.state.member_on(node) == Some(self.me)
    }

    /// Ends this member's leadership and drops its check results, which only a leader reports.
    fn stop_leading(&mut self) {
        self.leads = None;
        self.leader_state.checks = Checks::default();
        self.leader_state.fences = FenceChecks::default();
    }

    /// This engine with a state that no log has made, for a dry run.
    pub(crate) fn assuming(self, state: ClusterState) -> Engine {
        Engine { state: CommittedState::new(state), ..self }
    }

    /// Mutable access to the members' reports. Use only on a copy of the engine, for a dry run.
    pub(crate) fn reports_mut(&mut self) -> impl Iterator<Item = &mut Report> {
        self.leader_state.reports.values_mut().map(|(report, _)| report)
    }

    /// The verdicts that this member would propose now if it were the leader.
    pub(crate) fn judge_now(&mut self, now: Now) -> Vec<Command> {
        self.leader_state.unjudged = self.state.nodes.keys().cloned().collect();
        self.judge_pending(self.leads.unwrap_or_default(), now, &mut BTreeMap::new())
    }

    /// The planner's output now if this member were the leader.
    pub(crate) fn plan_now(&self, now: Now) -> PlanOutput {
        let context = self.plan_context(self.leads.unwrap_or_default(), BTreeSet::new(), now);
        plan(&PlanContext { begins_max: usize::MAX, ..context })
    }

    /// The nodes that run a member which the quorum needs, each with the reason.
    pub(crate) fn needed_nodes(&self, now: Mono) -> BTreeMap<NodeId, Waiting> {
        let Some(leader) = self.leads else { return BTreeMap::new() };
        let quorum = Quorum { state: &self.state, leader_state: &self.leader_state, leader, now };
        let needed = |node: &NodeId| Some((node.clone(), quorum.without(node).err()?));
        self.state.member_nodes().into_values().filter_map(needed).collect()
    }

    pub(crate) fn would_abstain(&self, now: Mono) -> Option<Waiting> {
        let (silent, watched) = self.mass_silence.after_one_more(self.liveness.counts(), now)?;
        Some(Waiting::WouldAbstain { silent, watched })
    }

    pub(crate) fn me(&self) -> MemberId {
        self.me
    }
}

/// Whether the regular power poll covers the node. Outlets behind a fence agent have their own, slower schedule (`outlets.rs`), but are
/// polled too if the node must stay off so that it cannot write.
fn is_polled(record: &NodeRecord) -> bool {
    record.node.fencing.first().is_some_and(|device| !device.is_agent() || record.must_stay_off())
}

/// Whether silence from this node indicates a failure: the node carries an instance, and no plan is cutting the node off or starting it.
fn is_expected_alive(state: &ClusterState, record: &NodeRecord) -> bool {
    let carries = match &record.state {
        NodeState::Active { .. } => true,
        NodeState::Spare => record.verdict != Verdict::Unknown,
        NodeState::Reserved { .. }
        | NodeState::Fencing { .. }
        | NodeState::Quarantined { .. }
        | NodeState::Cleaning { .. } => false,
    };
    let is_watched = |plan: &Plan| {
        let starts_in_place = plan.decision.is_in_place() && plan.phase == Phase::Starting;
        if plan.decision.from != record.node.name || starts_in_place {
            return record.has_come_up_for(plan);
        }
        plan.phase == Phase::Reserved || plan.phase == Phase::Stopping && plan.service_stop().is_some()
    };

    let node = &record.node.name;
    let runs_on = |it: &InstanceRecord| it.pause.is_none() && state.plan_in_the_way(it).is_none();
    let mut plans = state.plans_of_node(node).peekable();
    carries && (plans.peek().is_none() || plans.any(is_watched) || state.residents(node).any(runs_on))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Documents;

    /// Configures `n1` with this agent key, and returns the nodes that get a new watch.
    fn described(engine: &mut Engine, index: u64, key: Option<&str>) -> Vec<NodeId> {
        let key = key.map_or(String::new(), |key| format!("agent_key = {key:?}\n"));
        let text = format!("[[node]]\nname = \"n1\"\n{key}probe = {{ tcp = \"127.0.0.1:22\" }}\n");
        let documents: Documents = toml::from_str(&text).unwrap();
        let command = Command::ApplyInventory(Box::new(documents));
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        let outputs = engine.handle(Now::default(), Input::Applied { index: LogIndex(index), proposal });
        let watched = |output| if let Output::Watch { node, .. } = output { Some(node) } else { None };
        outputs.into_iter().filter_map(watched).collect()
    }

    #[test]
    fn a_node_with_another_key_is_watched_anew() {
        let mut engine = Engine::new(MemberId(1), BootId(1), "room");
        let n1: NodeId = "n1".parse().unwrap();
        assert_eq!(described(&mut engine, 1, Some("sealed:a")), vec![n1.clone()]);
        assert_eq!(described(&mut engine, 2, Some("sealed:a")), vec![]);
        assert_eq!(described(&mut engine, 3, Some("sealed:b")), vec![n1.clone()]);
        assert_eq!(described(&mut engine, 4, None), vec![n1]);
    }

    #[test]
    fn a_slow_reading_is_no_evidence_of_death_and_replaces_no_newer_one() {
        let mut engine = Engine::new(MemberId(1), BootId(1), "room");
        let n1: NodeId = "n1".parse().unwrap();
        described(&mut engine, 1, Some("sealed:a"));
        let mut read = |at, took, power| {
            let input = Input::PowerRead { node: n1.clone(), power: Some(power), took: Millis(took) };
            engine.handle(Now { mono: Mono(at), ..Now::default() }, input);
            engine.leader_state.judged_at = Mono(at);
            (engine.leader_state.powers[&n1].power.unwrap(), engine.leader_state.power(&n1))
        };
        assert_eq!(read(10_000, 2001, Power::Off), (Power::Off, None));
        assert_eq!(read(20_000, 5000, Power::On), (Power::On, Some(Power::On)));
        assert_eq!(read(30_000, 100, Power::Off), (Power::Off, Some(Power::Off)));
        assert_eq!(read(31_000, 5000, Power::On), (Power::Off, Some(Power::Off)));
    }

    #[test]
    fn a_node_that_was_deleted_is_forgotten_and_its_name_begins_anew() {
        let mut engine = Engine::new(MemberId(1), BootId(1), "room");
        let n1: NodeId = "n1".parse().unwrap();
        described(&mut engine, 1, Some("sealed:a"));
        let read =
            |power| Input::PowerRead { node: "n1".parse().unwrap(), power: Some(power), took: Millis(0) };
        engine.handle(Now::default(), read(Power::On));
        assert!(engine.leader_state.powers.contains_key(&n1));
        let command = Command::Delete { what: Object::Node(n1.clone()), reason: "scrapped".to_owned() };
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        let outputs = engine.handle(Now::default(), Input::Applied { index: LogIndex(2), proposal });
        assert!(outputs.contains(&Output::Unwatch { node: n1.clone() }), "{outputs:?}");
        // A late reading for a deleted node is ignored.
        engine.handle(Now::default(), read(Power::Off));
        assert!(engine.leader_state.powers.is_empty());
        assert_eq!(described(&mut engine, 3, Some("sealed:a")), vec![n1.clone()]);
        assert!(engine.leader_state.powers.is_empty());
    }
}
