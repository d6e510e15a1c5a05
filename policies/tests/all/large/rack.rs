//! Many failovers at once: rounds, shared entries, and steps between paced passes.

use super::*;

const RACK: usize = 40;

impl Cluster {
    /// Allows this many fences, at once and in ten minutes.
    fn allowing(fences: usize, level: Level) -> Self {
        let mut cluster = Cluster::running(level);
        let (name, fences): (PolicyId, _) = ("quick".parse().unwrap(), fences.to_string());
        let changes = [
            ("brakes.fences_per_10min_max", fences.as_str()),
            ("brakes.fences_in_flight_max", fences.as_str()),
            ("brakes.suspend_above_failed", "100"),
            ("fencing.power_alone", "true"),
        ];
        let policy = Box::new(cluster.state().policies[&name].policy.with(changes).unwrap());
        cluster.commit(Command::SetPolicy { name, policy, check: None, reason: "test".to_owned() });
        cluster.run(100);
        cluster.steps.clear();
        cluster
    }

    fn state(&self) -> &ClusterState {
        self.engines[0].state()
    }

    fn entries_with(&self, is_wanted: impl Fn(&Step) -> bool) -> usize {
        self.steps.iter().filter(|step| step.each().iter().any(&is_wanted)).count()
    }
}

#[test]
fn a_rack_is_fenced_together_and_shares_entries_if_all_members_can_read_them() {
    for level in [Level::FIRST, Level::SERVICES, Level::NEWEST] {
        let mut cluster = Cluster { devices_obey: true, ..Cluster::allowing(RACK, level) };
        cluster.silence(0..RACK);
        cluster.run(500);

        let fenced = cluster.state().running().filter(|plan| plan.proof.is_some());
        assert_eq!(fenced.count(), RACK, "at level {level}");
        assert_eq!(cluster.entries_with(|it| matches!(it, Step::Begin(_))), RACK);

        let outcome_entries = cluster.entries_with(|it| matches!(it, Step::Resolve { .. }));
        assert_eq!(outcome_entries < RACK, level == Level::NEWEST);
    }
}

#[test]
fn a_proposal_in_flight_keeps_its_share_of_the_limit_until_it_is_lost() {
    let mut cluster =
        Cluster { stalls: Some(node(5)), devices_obey: true, ..Cluster::allowing(4, Level::NEWEST) };
    cluster.silence(4..8);
    cluster.run(200);
    cluster.silence(0..4);
    cluster.run(1_000);
    assert!(cluster.state().plans.len() < 4);

    cluster.queue.push_back((0, Input::ProposalDone { ticket: cluster.stalled.unwrap(), index: None }));
    cluster.run(1_000);
    assert_eq!(cluster.state().plans.len(), 4);
}

#[test]
fn outcomes_that_share_an_entry_are_recorded_all_or_none() {
    let mut cluster = Cluster::allowing(3, Level::NEWEST);
    cluster.silence(0..3);
    cluster.run(500);

    let (mut state, leader) = (cluster.state().clone(), cluster.engines[0].leads().unwrap());
    let tokens = Vec::from_iter(state.running().map(|plan| plan.intents[0].token));
    let batch = |tokens: &[LogIndex]| {
        let steps = tokens.iter().map(|&token| Step::Resolve { token, outcome: seen_off() });
        Command::Lead { leader, step: Step::Batch(steps.collect()) }
    };
    apply(&mut ClusterState { level: Level::SERVICES, ..state.clone() }, batch(&tokens)).unwrap_err();
    assert_eq!(apply(&mut state, batch(&tokens[..2])).unwrap().events.len(), 2);

    let (plans, ended, open, unknown) = (state.plans.clone(), tokens[0], tokens[2], LogIndex(1));
    for second in [ended, open, unknown] {
        apply(&mut state, batch(&[open, second])).unwrap_err();
        assert_eq!(state.plans, plans);
    }
}
