//! Chooses a spare: filters the candidates by a list of requirements, then ranks them. Depends only on its arguments.
//!
//! Ranking uses ordered rules, not scores, so that each choice can be explained.

use crate::model::{StartMethod, Verdict, is_shared};
use crate::policy::Spares;
use crate::policy::relaxation::{Relaxation, format_relaxations};
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::preflight::readiness::{TroubleLookup, taken, unusable_ports};
use crate::preflight::risk::{Risk, safest};
use crate::rules::leader_state::{LastPower, Presence};
use crate::state::holders::report::OLD_HOLDER;
use crate::state::{ClusterState, NodeRecord, pairs};
use std::borrow::Cow;
use std::collections::BTreeMap;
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
    /// Chooses the instance's own node. That node is off after its fence, so it starts like a cold spare.
    pub(crate) fn in_place(home: &NodeRecord) -> Choice {
        let spare = home.node.name.clone();
        Choice { spare, start: StartMethod::PowerOn, risk: None, gives_up: vec![], runners_up: vec![] }
    }
}

/// A spare, with the data that placement needs.
pub(crate) struct SpareCandidate<'a> {
    pub(crate) record: &'a NodeRecord,
    pub(crate) presence: Presence,
    /// A running failover that involves the node although it is a spare.
    plan: Option<PlanId>,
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

    /// A spare without the gateway still serves its own network, which is better than a node that is down.
    fn disqualifying_test(&self, request: &PlacementRequest) -> Option<String> {
        let is_tolerated =
            |it: &Dependency| matches!(it, Dependency::Gateway { .. }) && request.from.is_down();
        let (dependency, why) = self.failed_tests(request.instance).find(|(it, _)| !is_tolerated(it))?;
        Some(format!("{dependency} fails there: {why}"))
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
}

/// All spares, whether they fit or not: the hot and warm ones first, then by name.
pub(crate) fn candidates<'a>(
    state: &'a ClusterState,
    presence: impl Fn(&NodeId) -> Presence,
    trouble: TroubleLookup,
    now: Wall,
) -> Vec<SpareCandidate<'a>> {
    let plans: BTreeMap<&NodeId, PlanId> =
        state.running().flat_map(|plan| plan.nodes().map(|node| (node, plan.id))).collect();
    let candidate = |record| SpareCandidate {
        record,
        presence: presence(&record.node.name),
        plan: plans.get(&record.node.name).copied(),
        capabilities: record.capabilities(),
        mismatch: record.mismatch(),
        ports_out: unusable_ports(&record.node, trouble),
        taken: taken(&record.node, trouble),
        state,
        now,
    };
    let mut candidates: Vec<SpareCandidate> = state.nodes.spares().map(candidate).collect();
    candidates.sort_by_key(|spare| !spare.presence.waits_hot && !spare.is_warm());
    candidates
}

/// A requirement that does not depend on the instance's current node. Returns what the spare lacks.
type Need = fn(&Instance, &Spares, &SpareCandidate) -> Option<String>;

/// Every requirement on a spare, in the sequence in which unmet requirements are reported.
const NEEDS: [Need; 21] = [
    cordoned,
    maintenance,
    not_ordered,
    not_drilling,
    healthy,
    strikes,
    fenceable,
    is_off,
    holder,
    keeps_member,
    ports,
    keeps_mac,
    ports_work,
    is_free,
    initiator,
    boot_mac,
    takes_disk,
    labels,
    pool,
    as_declared,
    capabilities,
];

fn cordoned(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.cordoned.then(|| "cordoned".to_owned())
}

fn maintenance(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.maintenance.as_ref().map(|order| format!("in maintenance ({})", order.reason))
}

fn not_ordered(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.fence_order.as_ref().map(|order| format!("fence pending ({})", order.reason))
}

fn not_drilling(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.record.drilling().map(|_| "in a drill, which stops if a failover needs it".to_owned())
}

fn healthy(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    match &spare.record.verdict {
        Verdict::Failed(cause) => Some(format!("failed ({cause})")),
        Verdict::Unknown | Verdict::Healthy | Verdict::Degraded => {
            let device = spare.record.node.power_device();
            (spare.presence.power == LastPower::NoReply)
                .then(|| format!("no power reading from its {device}"))
        }
    }
}

/// Rejects a spare that was fenced too often recently. A node that has failed repeatedly is likely to fail again, however healthy it looks
/// now.
fn strikes(_: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    let (max, within) = (spares.strikes_max?, spares.strikes_within);
    let count = spare.record.strikes.iter().filter(|at| spare.now.since(**at) < within).count();
    (count > max as usize).then(|| format!("fenced {} within {within} (limit {max})", counted(count, "time")))
}

fn fenceable(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if let Some(fault) = spare.presence.fence_fault {
        return Some(format!("failed its fence check: {fault}"));
    }
    let fencing = &spare.record.node.fencing;
    fencing.is_empty().then(|| "no fence device, so it cannot be powered on or fenced".to_owned())
}

/// Rejects a spare that is already powered on. A power-on would have no effect: the node would keep its current system, with the instance's
/// volumes attached. Exceptions: a hot spare is ordered to start the instance, and a cloud can deploy to a node that is on.
fn is_off(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let Presence { power, waits_hot, is_seen, .. } = spare.presence;
    let (is_ready, reason) = match instance.kind() {
        InstanceKind::Service => {
            // A degraded spare is not silent, and `holder` rejects it.
            (
                is_seen || spare.record.is_degraded(),
                "powered on, but silent; wait for it to boot, or look at its console",
            )
        }
        InstanceKind::System => {
            (waits_hot || deploys(instance, spare), "already powered on, so it would not boot the instance")
        }
    };
    (power == LastPower::Read(Power::On) && !is_ready).then(|| reason.to_owned())
}

fn holder(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if !instance.is_held() {
        return None;
    }

    let record = spare.record;
    let obstacles = [
        (record.node.standby.is_some(), "it boots a `standby` image, not a system of its own"),
        (
            record.holder.is_none(),
            "no holder has reported from it; power it on, and set it up with `ha-agent join`",
        ),
        (
            record.has_silent_holder(),
            "its holder is silent; check the node's network, and `systemctl status ha-agent-hold` there",
        ),
        (
            record.stale_reason().is_some(),
            "its holder cannot inspect the node; see `journalctl -u ha-agent-hold` there",
        ),
        // The one that gets the orders may be the copy, which the node's fence devices do not switch.
        (record.has_second_holder(), "the holders of two machines report as it; see `hactl status`"),
        (instance.needs_newer_holder() && record.may_have_old_holder(), OLD_HOLDER),
        (record.verdict == Verdict::Degraded, "degraded; see `hactl status`"),
        (
            record.leftovers.is_some() || record.holding().is_some(),
            "it has not freed the volumes or addresses of its last instance",
        ),
    ];
    obstacles.into_iter().find_map(|(holds, reason)| holds.then(|| reason.to_owned()))
}

fn keeps_member(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    if !instance.replaces_system() {
        return None;
    }

    let member = spare.record.node.member?;
    Some(format!("member {} runs on its own system, which the instance would replace", member.0))
}

fn ports(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let ports = &spare.record.node.ports;
    let (has, needs) = (ports.len(), instance.networks.len());
    if has < needs {
        return Some(format!("{}, {needs} needed", counted(has, "port")));
    }
    port_mismatch(&instance.networks, ports, &spare.state.providers)
}

/// Why one of the ports cannot carry its network. Ports and networks are paired by index.
pub(crate) fn port_mismatch(
    networks: &[Network],
    ports: &[SwitchPort],
    providers: &BTreeMap<ProviderId, Provider>,
) -> Option<String> {
    networks.iter().zip(ports).find_map(|(network, port)| {
        let kind = &providers.get(&port.provider)?.kind;
        if let (Some(switch), Network::Vlans(vlans)) = (kind.agent_switch(), network) {
            let reason = switch.cannot_carry(vlans.vlan, &vlans.tagged)?;
            return Some(format!("port {} at {} {reason}", port.port, port.provider));
        }
        let is_clouds = kind.has(ProviderCapability::Vifs);
        let reason = match (network, is_clouds) {
            (Network::Vlans(_), false) | (Network::Vif(_), true) => return None,
            (Network::Vlans(_), true) => "is a cloud port, which needs a `vif` network, not a VLAN",
            (Network::Vif(_), false) => "is not a cloud port, but the instance's network is a `vif`",
        };
        Some(format!("port {} at {} {reason}", port.port, port.provider))
    })
}

/// Rejects the spare if the instance must keep its MAC address but has a Neutron port: Ironic sets the port's MAC address to that of the
/// spare's NIC.
fn keeps_mac(instance: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    let mut networks = instance.networks.iter().zip(&spare.record.node.ports);
    let (_, port) = networks.find(|(network, _)| spares.mac == MacRule::Keep && network.vif().is_some())?;
    Some(format!("port {} would change the instance's MAC address, and spares.mac is `keep`", port.port))
}

/// True if a cloud deploys the instance. A deployment works whether the spare is on or off.
fn deploys(instance: &Instance, spare: &SpareCandidate) -> bool {
    let provider =
        instance.boot_on(&spare.record.node).and_then(|boot| spare.state.providers.get(&boot.provider));
    provider.is_some_and(|provider| provider.kind.has(ProviderCapability::Deploys))
}

/// Rejects a spare with a missing or faulty switch port. A missing port counts even if no network needs it, because it could not be closed
/// if the spare failed.
fn ports_work(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let counts = |(at, finding): &&(usize, Finding)| match finding {
        Finding::Absent(_) => true,
        Finding::Faulty(_) => *at < instance.networks.len(),
        Finding::Fine | Finding::Unclaimed | Finding::Unprovable(_) | Finding::Inconclusive(_) => false,
    };
    let (at, finding) = spare.ports_out.iter().find(counts)?;
    spare.record.node.ports.get(*at).map(|port| format!("port {}: {finding}", port.port))
}

fn is_free(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.taken.as_ref().map(|finding| format!("not available in its cloud: {finding}"))
}

fn initiator(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    // Attaching a volume would take it off the blocklist.
    if spare.record.may_write_if_unblocked() {
        return Some("it is on a blocklist, and may still have volumes mapped; power it off".to_owned());
    }
    let node = &spare.record.node;
    let cloud =
        if deploys(instance, spare) { instance.boot_on(node).map(|boot| &boot.provider) } else { None };
    let volumes = instance.all_volumes().filter(|volume| !is_shared(&spare.state.providers, volume));
    let providers = volumes.map(|volume| &volume.provider).chain(cloud);
    let unaware = providers.map(|name| spare.state.providers.get(name));
    let mut unaware = unaware.filter(|provider| match provider {
        Some(provider) => node.name_at(provider).is_none(),
        None => node.initiator.is_none(),
    });
    Some(match unaware.next()? {
        Some(Provider { name, kind }) if kind.has(ProviderCapability::Nodes) => {
            format!("it has no `ironic` fence device, so {name} cannot identify it")
        }
        Some(Provider { name, kind }) if kind.has(ProviderCapability::Blocklist) => {
            format!("it has no storage_addresses, so {name} could not fence it")
        }
        Some(_) | None => "it has no initiator, so the storage cannot identify it".to_owned(),
    })
}

fn boot_mac(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let provider = spare.state.providers.get(&instance.boot.as_ref()?.provider)?;
    let missing = provider.kind.boot_service().is_some() && spare.record.node.boot_macs.is_empty();
    missing.then(|| format!("it has no boot_macs, so {} cannot identify it", provider.name))
}

/// Checks that the spare can take over the instance's local disk. A spare with unknown disks is accepted: if no disk fits, it serves from
/// the copy's volume alone.
fn takes_disk(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    let needed = instance.disk.as_ref()?.size;
    if spare.record.node.standby.is_none() {
        return Some(
            "it has no `standby` image, which it needs to start from the mirror copy of a disk".to_owned(),
        );
    }
    let largest = spare.capabilities.disks.iter().map(|disks| disks.size).max()?;
    // Allow 2 % less, because declared sizes are rounded.
    (largest.0 < needed.0 / 100 * 98).then(|| format!("its largest disk has {largest}, {needed} needed"))
}

fn labels(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    missing_label(instance.needs.iter(), spare)
}

fn pool(_: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    missing_label(spares.labels.iter(), spare).map(|missing| format!("{missing} (required by the policy)"))
}

fn missing_label<'a>(
    mut required: impl Iterator<Item = (&'a String, &'a String)>,
    spare: &SpareCandidate,
) -> Option<String> {
    let missing = required.find(|(key, value)| spare.record.node.labels.get(*key) != Some(*value));
    missing.map(|(key, value)| format!("label {key}={value} is missing"))
}

/// Rejects a spare with missing hardware even if the instance does not require it: the next part may fail soon.
fn as_declared(_: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    spare.mismatch.as_ref().map(|mismatch| format!("its hardware is not as declared: {mismatch}"))
}

/// Reports everything that is missing at once, so that an operator does not buy the wrong parts.
fn capabilities(instance: &Instance, _: &Spares, spare: &SpareCandidate) -> Option<String> {
    instance.requires.missing(&spare.capabilities)
}

/// Checks the pair, the DRBD copies, the holder's findings, the agent key and the failure domains.
pub(crate) fn location_misfit(request: &PlacementRequest, spare: &SpareCandidate) -> Option<String> {
    // These checks are not in `NEEDS`, which is evaluated once for all instances with the same requirements, whatever their name or project.
    pairs::misfit(request.from, spare.record)
        .or_else(|| replica_misfit(request, spare))
        .or_else(|| spare.lacks(request.instance))
        .or_else(|| spare.disqualifying_test(request))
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

/// What the spare lacks, regardless of the instance's current node.
pub(crate) fn misfit(instance: &Instance, spares: &Spares, spare: &SpareCandidate) -> Option<String> {
    NEEDS.iter().find_map(|need| need(instance, spares, spare))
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

    choose(state, std::slice::from_ref(named), request)
}

/// Chooses a spare at exactly this relaxation level.
fn choose_by(
    state: &ClusterState,
    candidates: &[SpareCandidate],
    request: &PlacementRequest,
    objection: Objection,
    gives_up: Vec<Relaxation>,
) -> Result<Choice, Vec<(NodeId, String)>> {
    let own = state.plan_of_node(&request.from.node.name).map(|plan| plan.id);
    let mut misfits = vec![];
    let mut fitting = vec![];
    let mut far = 0;
    // The spares of other pairs are not listed: they would bury the one reason that matters.
    for spare in candidates.iter().filter(|spare| !pairs::is_of_other_pair(request.from, spare.record)) {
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
        // Stop early: candidates are sorted hot first, then by name, so no later candidate is better than those already found.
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
        Preference { risk: Some(risk), .. } => format!("last resort: {risk}"),
        Preference { fails_test: true, .. } => "it does not reach the gateway".to_owned(),
        Preference { shared: 0, start, .. } if start > chosen.start => {
            format!("fits, but would start later{also}")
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
    pub(crate) risk: Option<Risk>,
    fails_test: bool,
    /// The number of failure domains shared with the failed node. Fewer is better: the fault may reach its neighbours.
    shared: usize,
    /// Quicker start methods rank first. A hot spare is also known to work.
    start: StartMethod,
    /// A spare that runs a member ranks lower: if it failed too, the cluster would lose a vote.
    has_member: bool,
    pub(crate) node: &'a NodeId,
}

impl Preference<'_> {
    /// Whether no later candidate can be better, given that hot spares come first.
    pub(crate) fn is_best(&self) -> bool {
        let is_sound = self.risk.is_none() && !self.fails_test;
        is_sound && self.shared == 0 && !self.has_member && self.start <= StartMethod::PowerOn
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
    let fails_test = spare.failed_tests(request.instance).next().is_some();
    Preference {
        risk,
        fails_test,
        shared: shared.count(),
        start,
        has_member: node.member.is_some(),
        node: &node.name,
    }
}

#[cfg(test)]
pub(crate) const UNSEEN: Presence = Presence {
    fence_fault: None,
    boot_risk: None,
    power: LastPower::NeverRead,
    waits_hot: false,
    is_seen: false,
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::documents::tests::described;
    use crate::policy::Policy;
    use crate::state::boot_role::tests::DOCUMENTS;
    use vocabulary::Volume;

    #[test]
    fn a_spare_that_storage_or_the_boot_service_would_not_know_is_passed_over() {
        let state = described(&DOCUMENTS.replace("\"52:54:00:00:00:02\"", "")).unwrap();
        let mut instance = state.instances.values().next().unwrap().instance.as_ref().clone();
        let spares = Policy::presets().remove(0).1.spares;
        let [spare] = candidates(&state, |_| UNSEEN, &|_| None, Wall(1)).try_into().ok().unwrap();
        assert_eq!(
            boot_mac(&instance, &spares, &spare).as_deref(),
            Some("it has no boot_macs, so pxe cannot identify it")
        );
        assert_eq!(initiator(&instance, &spares, &spare), None, "there are no volumes");
        instance.boot = None;
        assert_eq!(boot_mac(&instance, &spares, &spare), None);
        let provider = "array".parse().unwrap();
        instance.volumes = vec![Volume { provider, volume: "root".parse().unwrap() }];
        assert!(initiator(&instance, &spares, &spare).is_some());
    }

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
