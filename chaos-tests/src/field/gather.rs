//! The end of a scenario: heals all faults, waits for the members to settle, and reads their state.
//!
//! Why it exists: members can only be compared at an equal log index, and only a healed cluster comes to one.
//! What it never does: judge; a member that does not answer is missing from the facts, and a check says so.

use super::facts::{AppliedState, ScenarioFacts};
use super::logs;
use super::rig::{ScenarioRig, members};
use crate::harness::error::HarnessError;
use crate::harness::wait::WaitStatus;
use crate::rack::description::MachineDescription;
use ha_api::types::{
    ClusterStatus, FailoverDetail, FailoverLine, InstanceDetail, InstanceLine, NodeDetail, NodeLine,
    PolicyDetail,
};
use policies::{LogIndex, MemberId, causes};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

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

/// What every running member remembers, all at the same index.
async fn memories(rig: &ScenarioRig<'_>) -> Result<BTreeMap<MemberId, AppliedState>, HarnessError> {
    let running: Vec<MemberId> = members().filter(|id| rig.stage.cluster.pid(*id).is_some()).collect();
    rig.look_for("all running members to remember up to the same index", async || {
        let mut found = BTreeMap::new();
        for member in &running {
            match memory(rig, *member).await {
                Ok(memory) => found.insert(*member, memory),
                Err(error) => return WaitStatus::NotYet(format!("{member}: {}", causes(&error))),
            };
        }
        let indices: Vec<LogIndex> = found.values().map(|memory| memory.applied).collect();
        match indices.windows(2).all(|pair| pair.first() == pair.last()) {
            true => WaitStatus::There(found),
            false => WaitStatus::NotYet(format!("{indices:?}")),
        }
    })
    .await
}

/// What one member remembers; read again if it learned something meanwhile.
async fn memory(rig: &ScenarioRig<'_>, member: MemberId) -> Result<AppliedState, HarnessError> {
    let before = applied(rig, member).await?;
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
