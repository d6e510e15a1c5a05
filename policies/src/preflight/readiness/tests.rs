//! The schedule of the checks, and what follows from their findings.

use super::queues::CHECKS_IN_FLIGHT_MAX;
use super::*;
use crate::model::{Command, Documents, Proposal};
use crate::query::coverage::tests::{PROVIDER, instance, node};

fn apply_inventory(state: &mut ClusterState, text: &str) {
    let documents: Documents = toml::from_str(text).unwrap();
    let command = Command::ApplyInventory(Box::new(documents));
    let proposal = Proposal { at: Wall(0), by: "test".into(), command };
    state.apply(LogIndex(state.applied.0 + 1), &proposal).unwrap();
}

fn cluster(text: &str) -> ClusterState {
    let mut state = ClusterState::default();
    apply_inventory(&mut state, &[PROVIDER, text].concat());
    state
}

fn names(checks: &[Check]) -> Vec<String> {
    checks.iter().map(ToString::to_string).collect()
}

/// Responds to checks at once, until none is due, as a provider that answers no batches.
fn respond(checks: &mut Checks, now: Mono, finding: impl Fn(&Check) -> Finding) -> usize {
    let mut entry = 0;
    loop {
        let DueChecks { single: due, batches } = checks.due(now);
        for (provider, batch) in &batches {
            checks.record_batch(provider, batch.iter().map(|it| (it.clone(), None)).collect(), now);
        }
        if due.is_empty() && batches.is_empty() {
            return entry;
        }
        assert!(due.len() <= CHECKS_IN_FLIGHT_MAX);
        entry += due.len();
        due.iter().for_each(|check| checks.record_finding(check, finding(check), now));
    }
}

#[test]
fn what_is_new_is_asked_at_once_and_then_about_once_a_minute_each_at_its_own_time() {
    let nodes: String = (10..40).map(|i| node(&format!("n{i}"), "r1")).collect();
    let (mut checks, mut state) = (Checks::default(), cluster(&nodes));
    checks.sync_inventory(&state, Mono(0));
    assert_eq!(respond(&mut checks, Mono(0), |_| Finding::Fine), 30);
    let mut at_once = vec![];
    for second in 1..=600 {
        at_once.push(respond(&mut checks, Mono(second * 1000), |_| Finding::Fine));
    }
    let all: usize = at_once.iter().sum();
    assert!((240..400).contains(&all), "{all} questions in ten minutes for 30 objects");
    assert!(at_once.iter().all(|entry| *entry < 8), "they are spread: {at_once:?}");
    apply_inventory(&mut state, &node("s1", "r1"));
    checks.sync_inventory(&state, Mono(600_000));
    assert_eq!(names(&checks.due(Mono(600_000)).single), ["port s1 at sw"], "the others have been asked");
}

#[test]
fn a_new_leader_begins_a_thousand_checks_a_second_and_reaches_every_object() {
    let nodes: String = (0..250).map(|i| node(&format!("n{i}"), "r1")).collect();
    let mut checks = Checks::default();
    checks.sync_inventory(&cluster(&nodes), Mono(0));
    let begun = [0, 99, 100, 200].map(|at| respond(&mut checks, Mono(at), |_| Finding::Fine));
    assert_eq!(begun, [100, 0, 100, 50]);
}

#[test]
fn an_operators_check_goes_ahead_of_the_backlog() {
    let volumes = "volumes = [{ provider = \"z\", volume = \"v1\" }]";
    let documents = [PROVIDER.replace("sw", "z"), node("n1", "r1"), instance("web", "n1", volumes)];
    let mut checks = Checks::default();
    checks.sync_inventory(&cluster(&documents.concat()), Mono(1));
    checks.queues.rate.record(99);
    checks.recheck_provider(&"z".parse().unwrap());
    assert_eq!(names(&checks.due(Mono(1)).single), ["volume v1 at z"]);
}

#[test]
fn a_provider_that_hangs_is_asked_four_things_at_a_time() {
    let other = PROVIDER.replace("sw", "array");
    let volumes = "volumes = [{ provider = \"array\", volume = \"v1\" }]";
    let nodes: String = (0..9).map(|i| node(&format!("n{i}"), "r1")).collect();
    let state = cluster(&[other, nodes, instance("web", "n1", volumes)].concat());
    let mut checks = Checks::default();
    checks.sync_inventory(&state, Mono(0));
    assert_eq!(checks.due(Mono(0)).single.len(), CHECKS_IN_FLIGHT_MAX + 1, "each provider by itself");
    assert_eq!(names(&checks.due(Mono(60_000)).single), Vec::<String>::new());
    let volume = Check::Volume(state.instances.values().next().unwrap().instance.volumes[0].clone());
    checks.record_finding(&volume, Finding::Fine, Mono(60_000));
    assert_eq!(names(&checks.due(Mono(160_000)).single), ["volume v1 at array"]);
}

#[test]
fn for_snapshots_is_asked_where_the_policy_wants_them_and_nothing_lacks_them() {
    let volumes = "volumes = [{ provider = \"sw\", volume = \"v1\" }]";
    let mut state = cluster(&[node("n1", "r1"), instance("web", "n1", volumes)].concat());
    let mut checks = Checks::default();
    checks.sync_inventory(&state, Mono(0));
    assert_eq!(respond(&mut checks, Mono(0), |_| Finding::Fine), 2, "the port and the volume");
    let policies = state.policies.values_mut();
    policies.for_each(|record| record.policy.takeover.snapshot_max = Millis(1000));
    checks.sync_inventory(&state, Mono(1));
    let policies = state.policies.values_mut();
    policies.for_each(|record| record.policy.backups.kept = 1);
    checks.sync_inventory(&state, Mono(1));
    let due = checks.due(Mono(1)).single;
    assert_eq!(names(&due), ["snapshots of volume v1 at sw", "backups of volume v1 at sw"]);
    for due in &due {
        checks.record_finding(due, Finding::Absent("it cannot".to_owned()), Mono(1));
        assert!(checks.trouble(due, Mono(1)).is_some(), "it is told");
    }
    assert!(checks.reasons_now(&state, Mono(1)).is_empty(), "and keeps nothing from coming back");
}

#[test]
fn only_what_was_asked_and_is_still_described_so_is_learned() {
    let mut state = cluster(&node("s1", "r1"));
    let mut checks = Checks::default();
    checks.sync_inventory(&state, Mono(0));
    let port = Check::Port(state.nodes.values().next().unwrap().node.ports[0].clone());
    let absent = || Finding::Absent("x".repeat(1000));
    checks.record_finding(&port, absent(), Mono(0));
    assert!(checks.trouble(&port, Mono(0)).is_none(), "nobody had asked");
    respond(&mut checks, Mono(0), |_| absent());
    let trouble = checks.trouble(&port, Mono(5)).unwrap();
    assert!(trouble.finding.to_string().len() < MESSAGE_CHARS_MAX + 10);
    assert_eq!(checks.reasons_now(&state, Mono(5)).len(), 1);
    // The provider is reconfigured, so its results are dropped and it is checked again.
    let anew = PROVIDER.replace("http://h", "http://other");
    apply_inventory(&mut state, &anew);
    checks.sync_inventory(&state, Mono(10));
    assert!(checks.trouble(&port, Mono(10)).is_none() && checks.reasons_now(&state, Mono(10)).is_empty());
    assert_eq!(names(&checks.due(Mono(10)).single), ["port s1 at sw"]);
    apply_inventory(&mut state, &node("s1", "r1").replace("port = \"s1\"", "port = \"s1-2\""));
    checks.sync_inventory(&state, Mono(20));
    checks.record_finding(&port, absent(), Mono(20));
    assert!(checks.trouble(&port, Mono(20)).is_none(), "that port is nobody's any more");
}

#[test]
fn how_long_nobody_could_tell_counts_from_the_first_time() {
    let state = cluster(&(node("n1", "r1") + &instance("web", "n1", "")));
    let mut checks = Checks::default();
    checks.sync_inventory(&state, Mono(0));
    let unknown = |_: &Check| Finding::Inconclusive("no answer".to_owned());
    let mut now = 0;
    while now <= INCONCLUSIVE_MAX.0 {
        respond(&mut checks, Mono(now), unknown);
        let reasons = checks.reasons_now(&state, Mono(now));
        assert!(reasons.is_empty(), "not yet: {now} {reasons:?}");
        now += 10_000;
    }
    respond(&mut checks, Mono(now + CHECK_EVERY.0 * 2), unknown);
    let reasons = checks.reasons_now(&state, Mono(now + CHECK_EVERY.0 * 2));
    let reason = "not ready for a failover; port n1 at sw: status unknown for more than 5m: no answer";
    assert_eq!(reasons.iter().map(|(_, reason)| reason.to_string()).collect::<Vec<_>>(), [reason]);
    checks.recheck(&state.nodes.values().next().unwrap().node, Mono(now + CHECK_EVERY.0 * 2 + 1));
    assert_eq!(names(&checks.due(Mono(now + CHECK_EVERY.0 * 2 + 1)).single), ["port n1 at sw"]);
    let port = Check::Port(state.nodes.values().next().unwrap().node.ports[0].clone());
    checks.record_finding(
        &port,
        Finding::Inconclusive("no answer".to_owned()),
        Mono(now + CHECK_EVERY.0 * 3),
    );
    respond(&mut checks, Mono(now + CHECK_EVERY.0 * 5), |_| Finding::Fine);
    assert!(checks.reasons_now(&state, Mono(now + CHECK_EVERY.0 * 5)).is_empty());
}

fn switch_with_ports(count: usize) -> Checks {
    let nodes: String = (0..count).map(|i| node(&format!("n{i}"), "r1")).collect();
    let mut checks = Checks::default();
    checks.sync_inventory(&cluster(&nodes), Mono(0));
    checks
}

#[test]
fn a_provider_that_answers_batches_gets_its_checks_together_once_a_minute() {
    let mut checks = switch_with_ports(130);
    let mut sent = vec![];
    for second in 0..240 {
        let DueChecks { single, batches } = checks.due(Mono(second * 1000));
        assert_eq!(single, []);
        for (provider, batch) in batches {
            sent.push((second, batch.len()));
            let results = batch.into_iter().map(|it| (it, Some(Finding::Fine)));
            checks.record_batch(&provider, results.collect(), Mono(second * 1000));
        }
    }

    let (next, _) = sent[2];
    assert!((30..=90).contains(&next), "{sent:?}");
    assert_eq!(
        sent[..6],
        [(0, 100), (1, 30), (next, 100), (next + 1, 30), (next + 60, 100), (next + 61, 30)]
    );
}

#[test]
fn a_check_that_a_batch_leaves_out_is_sent_alone_and_then_joins_the_others() {
    let mut checks = switch_with_ports(20);
    let (provider, batch) = checks.due(Mono(0)).batches.remove(0);
    let left_out = &batch[3];
    let results = batch.iter().map(|it| (it.clone(), (it != left_out).then_some(Finding::Fine)));
    checks.record_batch(&provider, results.collect(), Mono(0));

    assert!(!checks.has_passed(left_out));
    assert_eq!(checks.due(Mono(0)).single, batch[3..4]);

    checks.record_finding(left_out, Finding::Fine, Mono(0));
    let next = (1..=90).find_map(|second| checks.due(Mono(second * 1000)).batches.pop());
    assert_eq!(next, Some((provider, batch)));
}

#[test]
fn an_unreachable_provider_is_soon_asked_again_and_one_that_answers_little_gets_single_checks() {
    let mut checks = switch_with_ports(20);
    let (provider, batch) = checks.due(Mono(0)).batches.remove(0);
    let refused = batch.into_iter().map(|it| (it, Some(Finding::Inconclusive("refused".to_owned()))));
    checks.record_batch(&provider, refused.collect(), Mono(0));

    let again = Mono(10_000);
    let (_, batch) = checks.due(again).batches.remove(0);
    let only_first = batch.into_iter().enumerate().map(|(at, it)| (it, (at == 0).then_some(Finding::Fine)));
    checks.record_batch(&provider, only_first.collect(), again);
    assert_eq!(checks.due(again).single.len(), CHECKS_IN_FLIGHT_MAX);
}
