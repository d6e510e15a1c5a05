//! Chooses a spare: filters the candidates by a list of requirements, then ranks them. Depends only on its arguments.
//!
//! Ranking uses ordered rules, not scores, so that each choice can be explained.

mod needs;

use crate::model::Plan;
use crate::state::{InstanceRecord, NodeState};
use needs::deploys;
pub(crate) use needs::{misfit, port_mismatch};

use crate::model::{StartMethod, Verdict};
use crate::policy::Spares;
use crate::policy::relaxation::{Relaxation, format_relaxations};
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::policy::window::second;
use crate::preflight::readiness::{TroubleLookup, taken, unusable_ports};
use crate::preflight::risk::{Risk, safest};
use crate::rules::leader_state::Presence;
use crate::state::{ClusterState, FailedStart, NodeRecord, pairs};
use std::borrow::Cow;
use vocabulary::*;

/// Maximum number of other spares named in a decision. Bounds its log entry.
const RUNNERS_UP_MAX: usize = 10;
/// Maximum number of spares named in a refusal, each with what it lacks. Bounds its log entry.
pub(crate) const MISFITS_MAX: usize = 20;

pub(crate) struct Choice {
    pub(crate) spare: NodeId,
    /// How the spare is made to run the instance.
    pub(crate) start: StartMethod,
    pub(crate) risk: Option<Risk>,
    /// The preferences that were relaxed because no spare fit otherwise.
    pub(crate) gives_up: Vec<Relaxation>,
    /// The other spares, best first, each with the reason why it was not chosen.
    pub(crate) runners_up: Vec<(NodeId, String)>,
}

impl Choice {
    /// Chooses the instance's own node. That node is off after its fence, so it starts like a cold spare, unless a watchdog is all that it has.
    pub(crate) fn in_place(host: &NodeRecord) -> Choice {
        let spare = host.node.name.clone();
        let start = if host.has_only_watchdog() { StartMethod::Warm } else { StartMethod::PowerOn };
        Choice { spare, start, risk: None, gives_up: vec![], runners_up: vec![] }
    }
}

/// A spare, with the data that placement needs.
#[derive(Clone)]
pub(crate) struct SpareCandidate<'a> {
    pub(crate) record: &'a NodeRecord,
    pub(crate) presence: Presence,
    /// An operator has asked for this very spare.
    is_named: bool,
    /// A running failover that keeps the node from taking an instance.
    plan: Option<PlanId>,
    /// The number of its residents and arrivals.
    pub(crate) occupants: usize,
    /// Its hardware. `mismatch` is what it lacks compared with the declared hardware.
    capabilities: Cow<'a, Capabilities>,
    mismatch: Option<String>,
    /// Ports that are known not to work, by index.
    ports_out: Vec<(usize, Finding)>,
    /// The cloud's finding, if the node is not available to this cluster.
    taken: Option<Finding>,
    state: &'a ClusterState,
    /// The time of the choice, for conditions that expire.
    now: Wall,
}

impl SpareCandidate<'_> {
    /// True if the spare runs its own operating system, with a holder process.
    fn is_warm(&self) -> bool {
        self.presence.is_seen && self.record.holder.is_some()
    }

    /// What the spare's holder process found when it checked whether it could run the instance.
    fn prepared(&self, instance: &Instance) -> Option<&SpareReadiness> {
        self.record.holder.as_ref()?.status.prepared.get(&instance.name)
    }

    /// What the spare's holder process finds missing for the instance, if anything.
    pub(crate) fn lacks(&self, instance: &Instance) -> Option<String> {
        let prepared = self.prepared(instance).filter(|it| instance.is_held() && !it.lacks.is_empty())?;
        Some(prepared.lacks.join("; "))
    }

    /// The dependencies of the instance that fail in the spare's tests, each with the reason.
    fn failed_tests(&self, instance: &Instance) -> impl Iterator<Item = (&Dependency, &str)> {
        self.record.test_reports(&instance.name).filter_map(|report| match &report.result {
            DependencyResult::Fails(why) => Some((&report.dependency, why.as_str())),
            DependencyResult::Works | DependencyResult::Unknown(_) => None,
        })
    }

    /// Why the service may not start on the spare, although it lacks nothing for certain.
    fn start_risk(&self, instance: &Instance) -> Option<String> {
        let record = self.state.instances.get(&instance.name)?;
        if let Some(neighbour) = self.unstoppable_resident() {
            return Some(format!("it may lose its power, because {neighbour} does not stop there"));
        }
        if let Some(neighbour) =
            self.state.residents(&self.record.node.name).find(|it| it.has_move_by_fence())
        {
            return Some(format!(
                "it is to lose its power for the evacuation of {}",
                neighbour.instance.name
            ));
        }
        if let Some(FailedStart { at, why, .. }) = record.runs.failed_starts.get(&self.record.node.name) {
            return Some(format!("the service failed to start there at {}: {why}", second(*at)));
        }

        Some(self.prepared(instance).filter(|it| !it.warnings.is_empty())?.warnings.join("; "))
    }

    fn unstoppable_resident(&self) -> Option<&InstanceId> {
        let node = &self.record.node.name;
        let does_not_stop = |record: &&InstanceRecord| {
            let plan = self.state.plan_of_instance(&record.instance.name).filter(|plan| plan.may_stop(node));
            plan.is_some_and(|plan| {
                plan.has_failed_stop() || plan.stuck.is_some() || self.record.failed_stop(record).is_some()
            })
        };
        self.state.residents(node).find(does_not_stop).map(|it| &it.instance.name)
    }

    /// Why the node's own instances keep it from taking this one.
    fn occupancy_misfit(&self, instance: &Instance) -> Option<String> {
        if self.record.state == NodeState::Spare {
            return None;
        }

        // It may have just died. A power-on would then cross its own instances' failovers.
        let is_settled = |it: &InstanceRecord| {
            !self.state.is_stopped(it) && self.state.plan_of_instance(&it.instance.name).is_none()
        };
        let is_silent = !self.is_warm() && self.state.residents(&self.record.node.name).any(is_settled);

        let misfit = self.state.sharing_misfit(self.record, self.state.instances.get(&instance.name)?);
        misfit.or_else(|| is_silent.then(|| "it has instances of its own, and is silent".to_owned()))
    }

    fn differs(&self, instance: &Instance) -> bool {
        let record = self.state.instances.get(&instance.name);
        record.and_then(|it| self.state.differences(it, self.record)).is_some_and(|it| !it.is_empty())
    }

    /// A try is better than a node that cannot serve or is about to stop, and is how an operator shows that the spare is repaired.
    fn disqualifying_risk(&self, request: &PlacementRequest) -> Option<String> {
        let from = request.from;
        let has_failed = request.is_node_down || matches!(from.verdict, Verdict::Failed(_));
        let has_fault = from.holding_named(&request.instance.name).is_some_and(|it| it.has_confirmed_fault());

        let may_try = has_failed || has_fault || from.is_shutting_down() || self.is_named;
        if may_try { None } else { self.start_risk(request.instance) }
    }

    /// Why the spare could not serve the instance's clients, by what it has found as a client itself.
    fn network_fault(&self, instance: &Instance) -> Option<String> {
        self.state.reachability_from(self.record, instance).find_map(|(view, it)| it.fault_of_spare(&view))
    }

    /// A holder takes no address on which another machine answers.
    fn rival(&self, instance: &Instance) -> Option<String> {
        let (address, mac) = self.state.claimed_addresses(self.state.instances.get(&instance.name)?).pop()?;
        Some(format!("it would not take {address} while {mac} claims that"))
    }

    /// True if the spare is cut off from one of the instance's networks. This needs no report of the instance's node.
    fn is_cut_off(&self, instance: &Instance) -> bool {
        let is_of_network =
            |report: &AddressReport| instance.addresses.iter().any(|it| it.address.contains(report.address));
        let mut reports = self.record.holder.iter().flat_map(|it| &it.status.addresses);

        reports.any(|report| self.state.is_cut_off(report) && is_of_network(report))
    }

    /// A spare that gets no answers in the network may still serve some clients, which is better than a node that is down.
    fn disqualifying_test(&self, request: &PlacementRequest) -> Option<String> {
        let is_unanswered =
            |it: &Dependency| matches!(it, Dependency::Gateway { .. } | Dependency::Neighbour { .. });
        let is_tolerated = |it: &Dependency| is_unanswered(it) && request.is_node_down;

        let failed = self.failed_tests(request.instance).find(|(it, _)| !is_tolerated(it));
        match failed {
            Some((dependency, why)) => Some(format!("{dependency} fails there: {why}")),
            None if request.is_node_down => None,
            None => self.network_fault(request.instance).or_else(|| self.rival(request.instance)),
        }
    }

    /// True if the holder has yet to check the instance. One that has checked [`PREPARED_MAX`] others never will.
    fn has_yet_to_check(&self, instance: &Instance) -> bool {
        let checked = self.record.holder.as_ref().map_or(0, |holder| holder.status.prepared.len());
        instance.is_held() && checked < PREPARED_MAX && self.prepared(instance).is_none()
    }
}

/// The instance to place, with its constraints.
#[derive(Clone, Copy)]
pub(crate) struct PlacementRequest<'a> {
    pub(crate) instance: &'a Instance,
    pub(crate) spares: &'a Spares,
    /// The node that the instance leaves.
    pub(crate) from: &'a NodeRecord,
    /// Whether a hot spare can kexec into the instance's kernel.
    pub(crate) kexecs: bool,
    /// The instance cannot stay where it is, so a doubtful spare is better than none.
    pub(crate) is_node_down: bool,
}

impl<'a> PlacementRequest<'a> {
    pub(crate) fn new(
        instance: &'a Instance,
        spares: &'a Spares,
        from: &'a NodeRecord,
        kexecs: bool,
    ) -> Self {
        PlacementRequest { instance, spares, from, kexecs, is_node_down: from.is_down() }
    }
}

/// All nodes that may take an instance, whether they fit or not: the hot and warm ones first, then the emptiest, then by name.
pub(crate) fn candidates<'a>(
    state: &'a ClusterState,
    presence: impl Fn(&NodeId) -> Presence,
    trouble: TroubleLookup,
    now: Wall,
) -> Vec<SpareCandidate<'a>> {
    let candidate = |record: &'a NodeRecord| SpareCandidate {
        record,
        presence: presence(&record.node.name),
        is_named: false,
        plan: state.plans_of_node(&record.node.name).find(|plan| occupies(plan, record)).map(|plan| plan.id),
        occupants: state.occupants(&record.node.name).count(),
        capabilities: record.capabilities(),
        mismatch: record.mismatch(),
        ports_out: unusable_ports(&record.node, trouble),
        taken: taken(&record.node, trouble),
        state,
        now,
    };
    let mut candidates: Vec<SpareCandidate> = state.possible_spares().map(candidate).collect();
    candidates.sort_by_key(|spare| (!spare.presence.waits_hot && !spare.is_warm(), spare.occupants));
    candidates
}

/// True if the plan keeps every other instance from the node. On a shared node, only one does that is about to fence it, or needs it
/// to stay off.
fn occupies(plan: &Plan, node: &NodeRecord) -> bool {
    let fences_at_once = plan.decision.shutdown.is_none() && plan.may_stop(&node.node.name);
    !node.is_shared() || fences_at_once || plan.decision.is_in_place()
}

/// Checks the pair, the node's own instances, the DRBD copies, the holder's findings, the agent key and the failure domains.
pub(crate) fn location_misfit(request: &PlacementRequest, spare: &SpareCandidate) -> Option<String> {
    // These checks are not in `NEEDS`, which is evaluated once for all instances with the same requirements, whatever their name or project.
    pairs::misfit(request.from, spare.record)
        .or_else(|| spare.occupancy_misfit(request.instance))
        .or_else(|| replica_misfit(request, spare))
        .or_else(|| spare.lacks(request.instance))
        .or_else(|| spare.disqualifying_test(request))
        .or_else(|| spare.disqualifying_risk(request))
        .or_else(|| spare.record.needs_new_key(request.instance))
        .or_else(|| strays_misfit(request, spare))
        .or_else(|| domain_misfit(request, spare))
}

/// A replica that has been off cannot tell what it has missed, so its node must run.
fn replica_misfit(request: &PlacementRequest, spare: &SpareCandidate) -> Option<String> {
    let record =
        spare.state.instances.get(&request.instance.name).filter(|it| !it.replications.is_empty())?;
    let is_off =
        || (!spare.is_warm()).then(|| "it does not run, so its DRBD copy is unknown; power it on".to_owned());
    record.replica_misfit(&spare.record.node.name).or_else(is_off)
}

/// A project's node is no longer asked for strays of others, and its owner must not find their volumes mounted.
fn strays_misfit(request: &PlacementRequest, spare: &SpareCandidate) -> Option<String> {
    let has_strays = spare.record.strays().any(|(name, _)| *name != request.instance.name);
    (has_strays && request.instance.tenant.is_some())
        .then(|| "it uses parts of another instance; see `hactl status`".to_owned())
}

/// If the failure domains must differ, a spare whose domain is unknown does not fit.
pub(crate) fn domain_misfit(request: &PlacementRequest, spare: &SpareCandidate) -> Option<String> {
    request.spares.differs_in.iter().find_map(|kind| {
        match (request.from.node.domains.get(kind), spare.record.node.domains.get(kind)) {
            (Some(left), Some(here)) if left == here => {
                Some(format!("in the same {kind} as the failed node ({here})"))
            }
            (Some(_), Some(_)) => None,
            (_, None) => Some(format!(
                "its {kind} is unknown, and the policy requires a different one from the failed node's"
            )),
            (None, Some(_)) => Some(format!("the {kind} of {} is not known", request.from.node.name)),
        }
    })
}

/// Rejects a spare while a failover away from it still runs, unless that failover is being replaced. This happens if the node was released
/// from quarantine and cleaned before the failover ended.
pub(crate) fn in_other_failover(spare: &SpareCandidate, own: Option<PlanId>) -> Option<String> {
    let plan = spare.plan?;
    let replaced = own == Some(plan);
    (!replaced).then(|| format!("failover {plan} from this node is still in progress"))
}

/// Chooses a spare. If none fits, relaxes the policy's preferences step by step.
///
/// # Errors
/// What each spare lacks even after the last relaxation.
pub(crate) fn choose(
    state: &ClusterState,
    candidates: &[SpareCandidate],
    request: &PlacementRequest,
) -> Result<Choice, Vec<(NodeId, String)>> {
    choose_unless(state, candidates, request, &|_| None)
}

/// Why this failover must not take a spare that fits.
pub(crate) type Objection<'a> = &'a dyn Fn(&NodeId) -> Option<String>;

/// Like [`choose`], without the spares to which there is an objection.
pub(crate) fn choose_unless(
    state: &ClusterState,
    candidates: &[SpareCandidate],
    request: &PlacementRequest,
    objection: Objection,
) -> Result<Choice, Vec<(NodeId, String)>> {
    let mut missing = vec![];
    let choices =
        request.spares.relaxation_levels().into_iter().filter_map(|RelaxationLevel { gives_up, spares }| {
            let request = PlacementRequest { spares: &spares, ..*request };
            choose_by(state, candidates, &request, objection, gives_up)
                .map_err(|misfits| missing = misfits)
                .ok()
        });
    safest(choices, |choice| choice.risk).ok_or(missing)
}

/// Takes the spare that an operator has named, if it fits.
///
/// # Errors
/// What the spare lacks.
pub(crate) fn choose_named(
    state: &ClusterState,
    candidates: &[SpareCandidate],
    request: &PlacementRequest,
    name: &NodeId,
) -> Result<Choice, Vec<(NodeId, String)>> {
    let named = candidates.iter().find(|spare| spare.record.node.name == *name);
    let named = named.ok_or_else(|| vec![(name.clone(), "it is not a free spare".to_owned())])?;
    if let Some(misfit) = pairs::misfit(request.from, named.record) {
        return Err(vec![(name.clone(), misfit)]);
    }

    choose(state, &[SpareCandidate { is_named: true, ..named.clone() }], request)
}

/// Chooses a spare at exactly this relaxation level.
fn choose_by(
    state: &ClusterState,
    candidates: &[SpareCandidate],
    request: &PlacementRequest,
    objection: Objection,
    gives_up: Vec<Relaxation>,
) -> Result<Choice, Vec<(NodeId, String)>> {
    let own = state.plan_of_instance(&request.instance.name).map(|plan| plan.id);
    let mut misfits = vec![];
    let mut fitting = vec![];
    let mut far = 0;
    // The spares of other pairs are not listed: they would bury the one reason that matters.
    let is_listed = |spare: &&SpareCandidate| {
        spare.record.node.name != request.from.node.name
            && !pairs::is_of_other_pair(request.from, spare.record)
    };
    for spare in candidates.iter().filter(is_listed) {
        let misfit =
            misfit(request.instance, request.spares, spare).or_else(|| location_misfit(request, spare));
        match misfit.or_else(|| objection(&spare.record.node.name)).or_else(|| in_other_failover(spare, own))
        {
            Some(misfit) => misfits.push((&spare.record.node.name, misfit)),
            None => {
                let preference = preference(request, spare);
                far += usize::from(preference.is_best());
                fitting.push(preference);
            }
        }
        // Stop early: by the sequence of `candidates`, no later one is better than those already found.
        if far > RUNNERS_UP_MAX {
            break;
        }
    }
    fitting.sort_unstable();
    let to_owned = |(node, reason): (&NodeId, String)| (node.clone(), reason);
    let mut fitting = fitting.into_iter();
    let Some(chosen) = fitting.next() else {
        return Err(misfits.into_iter().take(MISFITS_MAX).map(to_owned).collect());
    };
    let also = match gives_up.as_slice() {
        [] => String::new(),
        gives_up => format!(", giving up {}", format_relaxations(gives_up)),
    };
    let runner_up = |other: Preference| (other.node.clone(), why_not_taken(other, chosen, request, &also));
    let runners_up = fitting.map(runner_up).chain(misfits.into_iter().map(to_owned));
    let runners_up = runners_up.take(RUNNERS_UP_MAX).collect();
    Ok(Choice { spare: chosen.node.clone(), start: chosen.start, risk: chosen.risk, gives_up, runners_up })
}

/// Why a spare that fits ranks below the chosen one. `also` names the preferences that both give up.
fn why_not_taken(other: Preference, chosen: Preference, request: &PlacementRequest, also: &str) -> String {
    let from = &request.from.node.name;
    match other {
        Preference { may_not_start: true, .. } => "the service may not start there".to_owned(),
        Preference { risk: Some(risk), .. } => format!("last resort: {risk}"),
        Preference { fails_test: true, .. } => "it gets no answer in the instance's network".to_owned(),
        Preference { is_away: true, .. } if !chosen.is_away => format!("fits, but is not its home{also}"),
        Preference { shared: 0, start, .. } if start > chosen.start => {
            format!("fits, but would start later{also}")
        }
        Preference { shared: 0, occupants, .. } if occupants > chosen.occupants => {
            format!("fits, but has more instances{also}")
        }
        Preference { shared: 0, differs: true, .. } if !chosen.differs => {
            format!("fits, but its files or packages differ from {from}'s{also}")
        }
        Preference { shared: 0, .. } => format!("fits as well{also}"),
        Preference { shared, .. } => {
            format!("fits, but shares {} with {from}{also}", counted(shared, "failure domain"))
        }
    }
}

/// A spare's rank: less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Preference<'a> {
    may_not_start: bool,
    pub(crate) risk: Option<Risk>,
    fails_test: bool,
    /// The instance has a home to go to, and this is another node.
    is_away: bool,
    /// The number of failure domains shared with the failed node. Fewer is better: the fault may reach its neighbours.
    shared: usize,
    /// Quicker start methods rank first. A hot spare is also known to work.
    start: StartMethod,
    occupants: usize,
    /// Its files or packages differ. This comes after `start`, because nothing is known of a cold spare's.
    differs: bool,
    /// A spare that runs a member ranks lower: if it failed too, the cluster would lose a vote.
    has_member: bool,
    pub(crate) node: &'a NodeId,
}

impl Preference<'_> {
    /// The rank once so many more instances have a place on the spare.
    pub(crate) fn with_arrivals(self, arrivals: usize) -> Self {
        Preference { occupants: self.occupants + arrivals, ..self }
    }

    /// Whether no later one of the [`candidates`] can be better.
    pub(crate) fn is_best(&self) -> bool {
        let is_sound = self.risk.is_none() && !self.fails_test && !self.may_not_start;
        let is_apart = self.shared == 0 && !self.has_member;
        let is_preferred = !self.is_away && !self.differs;
        is_sound && is_apart && is_preferred && self.start <= StartMethod::PowerOn
    }
}

/// How the spare boots the system that runs the instance.
fn boot_method(request: &PlacementRequest, spare: &SpareCandidate) -> StartMethod {
    match (spare.presence.waits_hot, request.kexecs) {
        _ if deploys(request.instance, spare) => StartMethod::Deploy,
        (true, true) => StartMethod::Kexec,
        (true, false) => StartMethod::PowerCycle,
        (false, _) => StartMethod::PowerOn,
    }
}

pub(crate) fn preference<'a>(request: &PlacementRequest, spare: &SpareCandidate<'a>) -> Preference<'a> {
    let (from, node) = (&request.from.node, &spare.record.node);
    let shared = from.domains.iter().filter(|(kind, name)| node.domains.get(*kind) == Some(*name));
    let start = match request.instance.kind() {
        InstanceKind::Service if spare.is_warm() => StartMethod::Warm,
        InstanceKind::Service | InstanceKind::System => boot_method(request, spare),
    };
    let unchecked = spare.has_yet_to_check(request.instance).then_some(Risk::Unchecked);
    let risk = Risk::of(spare.record, spare.presence.boot_risk, start).max(unchecked);
    let fails_test =
        spare.failed_tests(request.instance).next().is_some() || spare.is_cut_off(request.instance);
    Preference {
        may_not_start: spare.start_risk(request.instance).is_some(),
        risk,
        fails_test,
        is_away: request.instance.home.as_ref().is_some_and(|home| *home != node.name && *home != from.name),
        shared: shared.count(),
        start,
        occupants: spare.occupants,
        differs: spare.differs(request.instance),
        has_member: node.member.is_some(),
        node: &node.name,
    }
}

#[cfg(test)]
pub(crate) const UNSEEN: Presence = Presence {
    fence_fault: None,
    boot_risk: None,
    power: crate::rules::leader_state::LastPower::NeverRead,
    waits_hot: false,
    is_seen: false,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spare_that_cannot_check_more_services_is_no_last_resort() {
        use crate::apply::inventory::services::tests::{SITE, apply, site};
        use crate::model::{Command, Step};
        let is_unchecked = |others: usize| {
            let mut state = site(SITE).unwrap();
            let other = |n| (format!("a{n}").parse().unwrap(), SpareReadiness::default());
            let status = HolderStatus { prepared: (0..others).map(other).collect(), ..Default::default() };
            let step = Step::Holder {
                node: "n2".parse().unwrap(),
                seen: state.applied,
                status: status.into(),
                sender: None,
            };
            apply(&mut state, Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
            let spares = candidates(&state, |_| UNSEEN, &|_| None, Wall(1));
            spares[0].has_yet_to_check(&state.instances.values().next().unwrap().instance)
        };
        assert!(is_unchecked(PREPARED_MAX - 1));
        assert!(!is_unchecked(PREPARED_MAX));
    }
}
