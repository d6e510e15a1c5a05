//! Builds the cluster status: the problem list, which instances are protected, and where they run.

use super::facts::Facts;
use super::responses::{
    AttentionItem, ClusterStatus, CoverageSummary, FailoverLine, MemberLine, ProblemLine,
};
use policies::query::problems::{Impact, MemberFault, Problem, ProblemCode, problems};
use policies::{Cover, Coverage, InstanceId, InstanceRecord, NodeId, Pause, ServiceHealth, Verdict, Wall};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// With these limits the status of a healthy cluster of any size is about one screen.
const PLACEMENTS_MAX: usize = 8;
const FINISHED_MAX: usize = 3;

/// Summary of instances and recent failovers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Overview {
    /// Instances that are down, moving, or would not fail over even if the cluster is armed. Complete only at the leader.
    pub unprotected: Vec<AttentionItem>,
    /// The first few instances, unprotected ones first.
    pub placements: Vec<InstancePlacement>,
    /// The last few finished failovers, newest first.
    pub finished: Vec<FailoverLine>,
    /// The time of this member's latest event; present only if `local` is true.
    #[schema(value_type = Option<u64>)]
    pub last_event_at: Option<Wall>,
    /// How many instances are stopped on purpose. They need no spare, and are not in `unprotected`.
    #[serde(default)]
    pub stopped: u64,
}

/// Where an instance runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Placement)]
pub struct InstancePlacement {
    #[schema(value_type = String)]
    pub instance: InstanceId,
    #[schema(value_type = String)]
    pub node: NodeId,
    /// The health of that node.
    #[schema(value_type = Object)]
    pub verdict: Verdict,
    /// The spare that would take over.
    #[schema(value_type = Option<String>)]
    pub spare: Option<NodeId>,
    /// As in the list of instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub service: Option<ServiceHealth>,
    /// As in the list of instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pause: Option<Pause>,
}

impl Facts<'_> {
    /// Builds the status of a cluster with a quorum, leaving the cluster name empty. Only the leader passes `coverage`.
    pub fn status(
        &self,
        members: Vec<MemberLine>,
        faults: Vec<MemberFault>,
        coverage: Option<&Coverage>,
        last_event_at: Option<Wall>,
    ) -> ClusterStatus {
        let listed = MemberLine::with_faults(&members, faults);
        let all = problems(self.state, self.view, coverage.unwrap_or(&Coverage::default()), &listed);
        ClusterStatus {
            cluster: String::new(),
            level: Some(self.state.level.into()),
            now: self.now,
            answered_by: self.view.member,
            local: false,
            not_acting: self.view.not_acting.as_ref().map(ToString::to_string),
            not_judging: all.iter().find(|it| it.code == ProblemCode::NotJudging).map(|it| it.text.clone()),
            armed: self.state.armed.clone(),
            members,
            nodes: self.node_counts(),
            instances: self.state.instances.len() as u64,
            failovers: self.failovers().into_iter().filter(|line| !line.phase.is_over()).collect(),
            coverage: coverage.map(CoverageSummary::of),
            attention: all.iter().filter(|it| it.code.is_fault()).map(AttentionItem::of).collect(),
            problems: Some(all.iter().map(ProblemLine::of).collect()),
            overview: Some(Overview { last_event_at, ..self.overview(coverage, &all) }),
        }
    }

    fn overview(&self, coverage: Option<&Coverage>, problems: &[Problem]) -> Overview {
        let (mut unprotected, mut affected) = (BTreeMap::new(), BTreeSet::new());
        for problem in problems {
            let (Some(name), Some(impact)) = (&problem.instance, problem.impact) else { continue };
            affected.insert(name);
            if impact != Impact::ServiceDown {
                let line =
                    || AttentionItem { about: format!("instance/{name}"), ..AttentionItem::of(problem) };
                unprotected.entry(name).or_insert_with(line);
            }
        }
        let (first, rest): (Vec<_>, Vec<_>) =
            self.state.instances.iter().partition(|(name, _)| affected.contains(name));
        let placement = |(name, record): (&InstanceId, &InstanceRecord)| InstancePlacement {
            instance: name.clone(),
            node: record.node.clone(),
            verdict: self.state.nodes.get(&record.node).map(|it| it.verdict.clone()).unwrap_or_default(),
            spare: match coverage.and_then(|it| it.instances.get(name)) {
                Some(Cover::Spare(spare) | Cover::Lesser { spare, .. }) => Some(spare.clone()),
                Some(Cover::Moving(_) | Cover::Uncovered(_)) | None => None,
            },
            service: self.state.service_health(record),
            pause: self.state.pause_of(record).and_then(|order| order.pause),
        };
        let finished = self.failovers().into_iter().filter(|it| it.phase.is_over());
        let is_stopped =
            |it: &&InstanceRecord| self.state.is_stopped(it) && !unprotected.contains_key(&it.instance.name);
        let stopped = self.state.instances.values().filter(is_stopped).count() as u64;
        Overview {
            unprotected: unprotected.into_values().collect(),
            placements: first.into_iter().chain(rest).take(PLACEMENTS_MAX).map(placement).collect(),
            finished: finished.take(FINISHED_MAX).collect(),
            last_event_at: None,
            stopped,
        }
    }
}

#[cfg(test)]
mod tests;
