//! Builds the cluster status: the problem list, which instances are protected, and where they run.

use super::Facts;
use ha_api::base::variant::variant_name;
use ha_api::types::{
    AttentionItem, ClusterStatus, CoverageSummary, InstancePlacement, MemberLine, Omitted, Overview,
    ProblemCount, ProblemLine,
};
use policies::query::problems::{Problem, ProblemCode};
use policies::{Cover, Coverage, InstanceId, InstanceRecord};
use std::collections::{BTreeMap, BTreeSet};

/// With these limits the status of a healthy cluster of any size is about one screen.
const PLACEMENTS_MAX: usize = 8;
const FINISHED_MAX: usize = 3;

impl Facts<'_> {
    /// Builds the status of a cluster with a quorum, leaving the cluster name empty. Only the leader passes `coverage`.
    ///
    /// `limit` shortens the lists that [`Omitted`] names. It applies to each kind of problem separately, so that a frequent one hides no
    /// other.
    pub fn status(
        &self,
        members: Vec<MemberLine>,
        coverage: Option<&Coverage>,
        problems: &[Problem],
        limit: usize,
    ) -> ClusterStatus {
        let mut omitted = Omitted::default();
        let listed = first_of_each_kind(problems, limit, &mut omitted.problems);
        let faults = first(problems.iter().filter(|it| it.code.is_fault()), limit, &mut omitted.attention);
        let overview = self.overview(coverage, problems, limit, &mut omitted);
        let coverage = coverage.map(CoverageSummary::of).map(|all| CoverageSummary {
            instances_uncovered: first(all.instances_uncovered, limit, &mut omitted.instances_uncovered),
            losses_uncovered: first(all.losses_uncovered, limit, &mut omitted.losses_uncovered),
            losses: all.losses,
        });

        let text_of = |code| problems.iter().find(|it| it.code == code).map(|it| it.text.clone());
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
            coverage,
            attention: faults.into_iter().map(AttentionItem::of).collect(),
            problems: Some(listed),
            overview: Some(overview),
            omitted,
        }
    }

    fn overview(
        &self,
        coverage: Option<&Coverage>,
        problems: &[Problem],
        limit: usize,
        omitted: &mut Omitted,
    ) -> Overview {
        let (mut unprotected, mut affected) = (BTreeMap::new(), BTreeSet::new());
        for problem in problems.iter().filter(|it| it.impact.is_some()) {
            let Some(name) = &problem.instance else { continue };
            affected.insert(name);
            if problem.leaves_unprotected() {
                unprotected.entry(name).or_insert(problem);
            }
        }

        let others = self.state.instances.iter().filter(|(name, _)| !affected.contains(name));
        let affected_first =
            affected.iter().filter_map(|name| self.state.instances.get_key_value(name)).chain(others);
        let placement = |(name, record): (&InstanceId, &InstanceRecord)| InstancePlacement {
            instance: name.clone(),
            node: record.node.clone(),
            verdict: self.state.nodes.get(&record.node).map(policies::NodeRecord::health).unwrap_or_default(),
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

        let active_nodes = self.state.instances.values().filter_map(|it| self.state.nodes.get(&it.node));
        let leases = active_nodes.filter_map(|it| self.state.watchdog_times(it));

        let line = |(name, problem)| AttentionItem {
            about: format!("instance/{name}"),
            ..AttentionItem::of(problem)
        };
        Overview {
            unprotected: first(unprotected, limit, &mut omitted.unprotected).into_iter().map(line).collect(),
            placements: affected_first.take(PLACEMENTS_MAX).map(placement).collect(),
            finished: finished.take(FINISHED_MAX).collect(),
            last_event_at: None,
            stopped,
            shortest_lease: leases.map(|it| it.lease).min(),
        }
    }
}

/// Returns the first `limit` entries, and counts the others.
fn first<T>(all: impl IntoIterator<Item = T>, limit: usize, omitted: &mut usize) -> Vec<T> {
    let mut all = all.into_iter();
    let listed = all.by_ref().take(limit).collect();
    *omitted = all.count();
    listed
}

fn first_of_each_kind(
    problems: &[Problem],
    limit: usize,
    omitted: &mut Vec<ProblemCount>,
) -> Vec<ProblemLine> {
    let (mut listed, mut totals) = (vec![], BTreeMap::new());
    for problem in problems {
        let total = totals.entry((problem.code, problem.severity, problem.impact)).or_insert(0);
        *total += 1;
        if *total <= limit {
            listed.push(ProblemLine::of(problem));
        }
    }

    for ((code, severity, impact), total) in totals.into_iter().filter(|(_, total)| *total > limit) {
        omitted.push(ProblemCount { code: variant_name(&code), severity, impact, count: total - limit });
    }
    listed
}

#[cfg(test)]
mod tests;
