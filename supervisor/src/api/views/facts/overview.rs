//! Builds the cluster status: the problem list, which instances are protected, and where they run.

use super::Facts;
use ha_api::types::{
    AttentionItem, ClusterStatus, CoverageSummary, InstancePlacement, MemberLine, Overview, ProblemLine,
};
use policies::query::problems::{MemberFault, Problem, ProblemCode, problems};
use policies::{Cover, Coverage, InstanceId, InstanceRecord, Wall};
use std::collections::{BTreeMap, BTreeSet};

/// With these limits the status of a healthy cluster of any size is about one screen.
const PLACEMENTS_MAX: usize = 8;
const FINISHED_MAX: usize = 3;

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
        let text_of = |code| all.iter().find(|it| it.code == code).map(|it| it.text.clone());
        ClusterStatus {
            cluster: String::new(),
            level: Some(self.state.level.into()),
            now: self.now,
            answered_by: self.view.member,
            local: false,
            not_acting: text_of(ProblemCode::NotActing).or_else(|| text_of(ProblemCode::LeaseTooShort)),
            not_judging: text_of(ProblemCode::NotJudging),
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
        for problem in problems.iter().filter(|it| it.impact.is_some()) {
            let Some(name) = &problem.instance else { continue };
            affected.insert(name);
            if problem.leaves_unprotected() {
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
