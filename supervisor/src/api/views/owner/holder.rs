//! A holder's report, as an owner reads it. The holder's sentences quote mount and iSCSI tools, and so name the storage. They are
//! replaced by words that follow from the report's codes.

use super::{DETAILS_HIDDEN, owns};
use policies::*;

pub(super) fn record(state: &ClusterState, tenant: &TenantId, holder: &HolderRecord) -> HolderRecord {
    let is_own = |it: &&Holding| state.instances.get(&it.instance).is_some_and(|it| owns(tenant, it));
    let mut status = HolderStatus {
        version: holder.status.version,
        inspected: holder.status.inspected,
        stale: holder.status.stale.as_ref().map(|_| DETAILS_HIDDEN.to_owned()),
        ..HolderStatus::default()
    };
    status.set_holdings(holder.status.holdings().filter(is_own).map(holding));
    status.set_releases(holder.status.releases());

    let mut more_times = holder.more_times.clone();
    more_times.retain(|instance, _| status.holding_of(instance).is_some());

    HolderRecord {
        status,
        since: holder.since,
        is_silent: holder.is_silent,
        in_maintenance: holder.in_maintenance,
        binding: None,
        is_outdated: holder.is_outdated,
        had_inspection: holder.had_inspection,
        is_interrupted: holder.is_interrupted,
        escalates_at: holder.escalates_at,
        more_times,
    }
}

fn holding(holding: &Holding) -> Holding {
    let warning = || format!("its node reports something that would hinder a failover; {DETAILS_HIDDEN}");
    let part = |it: &PartStatus| PartStatus { part: it.part.clone(), condition: it.condition, why: None };

    Holding {
        instance: holding.instance.clone(),
        epoch: holding.epoch,
        volumes: holding.volumes.clone(),
        addresses: holding.addresses.clone(),
        reached: holding.reached,
        state: service_state(holding),
        warnings: Vec::from_iter(holding.warnings.first().map(|_| warning())),
        is_address_taken: holding.is_address_taken,
        unreserved: holding.unreserved.clone(),
        obstacle: holding.obstacle,
        failed_stops: holding.failed_stops.clone(),
        faults: holding.faults.iter().map(fault).collect(),
        parts: holding.parts.iter().map(part).collect(),
        restarted: holding.restarted,
        is_shutting_down: holding.is_shutting_down,
        escalation: holding.escalation,
        stale: holding.stale.as_ref().map(|_| DETAILS_HIDDEN.to_owned()),

        other_users: None,
        owners: Owners::default(),
        wwids: Default::default(),
    }
}

fn service_state(holding: &Holding) -> ServiceState {
    let words = || trouble(holding);
    match &holding.state {
        ServiceState::Running => ServiceState::Running,
        ServiceState::Starting { trouble } => {
            ServiceState::Starting { trouble: trouble.as_ref().map(|_| words()) }
        }
        ServiceState::Stopping { trouble } => {
            ServiceState::Stopping { trouble: trouble.as_ref().map(|_| words()) }
        }
        ServiceState::Restarting { .. } => ServiceState::Restarting { why: words() },
        ServiceState::Failed { .. } => ServiceState::Failed { why: words() },
    }
}

fn trouble(holding: &Holding) -> String {
    let failed = holding.parts.iter().filter(|it| it.condition == PartCondition::Failed);
    let mut findings = Vec::from_iter(failed.map(|it| failure(&it.part)));
    if holding.is_address_taken {
        findings.push("another machine answers on its address".to_owned());
    }
    findings.extend(holding.obstacle.map(|it| obstacle(it).to_owned()));

    if findings.is_empty() {
        return format!("its node reports a fault; {DETAILS_HIDDEN}");
    }
    findings.join(", ")
}

fn failure(part: &ServicePart) -> String {
    match part {
        ServicePart::Mount { path } => format!("the mount of {path} has failed"),
        ServicePart::Address { address } => format!("address {address} has failed"),
        ServicePart::Unit { unit } => format!("{unit} has failed"),
        ServicePart::Check { unit: Some(unit) } => format!("the check of {unit} fails"),
        ServicePart::Check { unit: None } => "its check fails".to_owned(),
    }
}

fn obstacle(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Node => "the node has a fault",
        Obstacle::Volume => "a volume has a fault",
        Obstacle::FileSystemCheck => "a file system check is running",
        Obstacle::InUse => "something else on the node uses a volume, an address or a unit",
    }
}

pub(super) fn fault(fault: &DependencyFault) -> DependencyFault {
    let why = match fault.symptom {
        Symptom::Error => "the node gets an error",
        Symptom::Silence => "no answer",
        Symptom::WritesHang => "writes hang",
    };

    DependencyFault {
        dependency: fault.dependency.clone(),
        symptom: fault.symptom,
        is_confirmed: fault.is_confirmed,
        is_intermittent: fault.is_intermittent,
        why: why.to_owned(),
    }
}

/// Since when a dependency fails, and whose fault that is. The rest of the record names spares.
pub(super) fn dependencies(state: &ClusterState, record: &InstanceRecord) -> DependencyRecord {
    let episode = record.dependencies.episode.as_deref().map(|it| FaultEpisode {
        token: it.token,
        since: it.since,
        testers: Some(Default::default()),
        has_result: it.has_result,
    });
    let known_blame = state.dependency_outage(record).and_then(|outage| blame(&outage.blame));

    DependencyRecord {
        episode: episode.map(Box::new),
        known_blame: known_blame.map(Box::new),
        ..DependencyRecord::default()
    }
}

fn blame(blame: &Blame) -> Option<Blame> {
    let (spare, why) = ("a-spare".parse().ok()?, DETAILS_HIDDEN.to_owned());
    Some(match blame {
        Blame::Node { .. } => Blame::Node { spare },
        Blame::Shared { .. } => Blame::Shared { spare, why },
        Blame::Unknown { .. } => Blame::Unknown { why },
    })
}
