//! The end of a scenario: heals all faults, waits for the members to settle, and reads their state.
//!
//! Why it exists: a member's state must be read at one log index, and only in a healed cluster do all members catch up.
//! What it never does: judge; a member that does not answer is missing from the facts, and a check says so.

use super::facts::{AppliedState, ScenarioFacts};
use super::logs;
use super::rig::{ScenarioRig, members};
use demo::harness::error::HarnessError;
use demo::harness::wait::{WaitStatus, until};
use demo::rack::description::MachineDescription;
use ha_api::types::{
    ClusterStatus, FailoverDetail, FailoverLine, InstanceDetail, InstanceLine, NodeDetail, NodeLine,
    PolicyDetail,
};
use policies::{LogIndex, MemberId, causes};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

/// A member's memory is read with one request for each node, and again if an entry comes meanwhile. So this covers the last entries of a
/// failover, and two readings of a large inventory.
const MEMORY_PATIENCE: Duration = Duration::from_secs(180);

/// Ends the scenario and returns what is known of it.
pub(super) async fn gather(mut rig: ScenarioRig<'_>) -> Result<ScenarioFacts, HarnessError> {
    rig.net.heal()?;
    rig.groups.clear();
    let acked = rig.notes.end().await;
    rig.note_unexpected_ends();
    let memories = memories(&rig).await?;
    let report = rig.stage.report().await?;
    rig.note_unexpected_ends();
    let journal = rig.stage.rack().journal().await;
    let journal =
        journal.map_err(|source| HarnessError::Rack { doing: "ask the rack for its journal", source })?;
    let machines = &rig.stage.description.machines;
    let behind =
        |machine: &MachineDescription| machine.ports.clone().map(|port| (port, machine.name.clone()));
    let mut facts = ScenarioFacts {
        initiators: machines
            .iter()
            .map(|machine| (machine.name.clone(), machine.initiator.clone()))
            .collect(),
        ports: machines.iter().flat_map(behind).collect(),
        report,
        journal,
        struck: rig.struck.clone(),
        acked,
        ends: rig.ends.clone(),
        memories,
        logs: BTreeMap::new(),
    };
    let dir = rig.stage.dir().to_owned();
    rig.stage.end().await?;
    // The disks are still there: they go with the rest of the scene.
    for member in members() {
        let store = supervisor::base::config::Home::new(dir.join(member.to_string())).store();
        facts.logs.insert(member, logs::read(member, &store).await?);
    }
    Ok(facts)
}

/// What every running member remembers, once it has reached the index that the leader had. The indexes may differ: the leader records
/// that commands are final until a minute after a failover, and each memory is compared with the log up to its own index.
async fn memories(rig: &ScenarioRig<'_>) -> Result<BTreeMap<MemberId, AppliedState>, HarnessError> {
    let running: Vec<MemberId> = members().filter(|id| rig.stage.cluster.pid(*id).is_some()).collect();
    let mut newest = LogIndex(0);
    for &member in &running {
        let answers = async || status_of(applied(rig, member).await);
        newest = newest.max(rig.look_for(&format!("{member} to answer"), answers).await?);
    }

    let mut found = BTreeMap::new();
    for member in running {
        let (what, log) =
            (format!("{member} to remember up to {newest}"), rig.stage.cluster.newest_log(member));
        let remembers = async || Ok(status_of(memory(rig, member, newest).await));
        found.insert(member, until(&what, MEMORY_PATIENCE, &log, remembers).await?);
    }
    Ok(found)
}

fn status_of<T>(result: Result<T, HarnessError>) -> WaitStatus<T> {
    match result {
        Ok(found) => WaitStatus::There(found),
        Err(error) => WaitStatus::NotYet(causes(&error)),
    }
}

/// What one member remembers. Fails if it has not applied `wanted` yet, or applies more while it is read.
async fn memory(
    rig: &ScenarioRig<'_>,
    member: MemberId,
    wanted: LogIndex,
) -> Result<AppliedState, HarnessError> {
    let before = applied(rig, member).await?;
    if before < wanted {
        return Err(HarnessError::Unexpected(format!("it has applied only {before}")));
    }

    let nodes: Vec<NodeLine> = get(rig, member, "/v1/nodes").await?;
    let mut records = policies::util::records::Records::default();
    for name in nodes.into_iter().map(|line| line.name) {
        let detail: NodeDetail = get(rig, member, &format!("/v1/nodes/{name}")).await?;
        records.insert(name, detail.record);
    }
    let lines: Vec<InstanceLine> = get(rig, member, "/v1/instances").await?;
    let mut instances = policies::util::records::Records::default();
    for name in lines.into_iter().map(|line| line.name) {
        let detail: InstanceDetail = get(rig, member, &format!("/v1/instances/{name}")).await?;
        instances.insert(name, detail.record);
    }
    let lines: Vec<FailoverLine> = get(rig, member, "/v1/failovers").await?;
    let mut plans = BTreeMap::new();
    for id in lines.into_iter().map(|line| line.id) {
        let detail: FailoverDetail = get(rig, member, &format!("/v1/failovers/{id}")).await?;
        plans.insert(id, detail.plan);
    }
    let policies: Vec<PolicyDetail> = get(rig, member, "/v1/policies").await?;
    let status: ClusterStatus = get(rig, member, "/v1/status").await?;
    let applied = applied(rig, member).await?;
    if applied != before {
        return Err(HarnessError::Unexpected(format!("it went on from {before} to {applied}")));
    }
    Ok(AppliedState {
        applied,
        nodes: records,
        instances,
        plans: plans.into_values().collect(),
        policies: policies.into_iter().map(|policy| (policy.name, policy.version)).collect(),
        armed: status.armed,
    })
}

/// A member's own memory, whoever leads.
async fn get<A: DeserializeOwned>(
    rig: &ScenarioRig<'_>,
    member: MemberId,
    path: &str,
) -> Result<A, HarnessError> {
    let answer = rig.client(member)?.get(&format!("{path}?local=true")).await;
    answer.map_err(|source| HarnessError::Cluster { doing: "ask a member what it remembers", source })
}

async fn applied(rig: &ScenarioRig<'_>, member: MemberId) -> Result<LogIndex, HarnessError> {
    let text = metrics(rig, member).await?;
    let index = value(&text, "ha_raft_applied_index").and_then(|value| value.parse().ok());
    let missing = || HarnessError::Unexpected("its metrics do not say what it has applied".to_owned());
    index.map(LogIndex).ok_or_else(missing)
}

pub(super) async fn metrics(rig: &ScenarioRig<'_>, member: MemberId) -> Result<String, HarnessError> {
    let failed = |source| HarnessError::Cluster { doing: "ask a member for its metrics", source };
    let response = rig.client(member)?.stream("/metrics").await.map_err(failed)?;
    let text = response.text().await;
    text.map_err(|error| {
        HarnessError::Unexpected(format!("read the metrics of {member}: {}", causes(&error)))
    })
}

/// The value of a metric without labels.
fn value<'a>(text: &'a str, metric: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let text = "# HELP ha_x Y.\nha_x_total 3\nha_x 42\n";
        assert_eq!(value(text, "ha_x"), Some("42"));
        assert_eq!(value(text, "ha_y"), None);
    }
}
