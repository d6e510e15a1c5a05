//! Explores every small world.

use small_worlds::{
    CopyKind, CopyShortcut, CopyWorld, ExplorationReport, HandshakeShortcut, HandshakeWorld, LeaseTrouble,
    SharedWorld, WaitShortcut, WaitWorld, explore, worlds,
};

#[test]
fn safe_worlds_are_exhausted_and_keep_every_law() {
    let mut wrong = vec![];
    for rules in worlds::safe() {
        let found = explore(&rules, None);
        let result = match (&found.broken[..], found.trapped.len(), found.exhausted, found.served) {
            ([], 0, true, true) => "safe, exhausted; rest always in reach".to_owned(),
            ([], 0, true, false) => "no failover was ever done".to_owned(),
            ([], trapped, true, _) => format!("{trapped} states without a way to rest"),
            ([], _, false, _) => "not exhausted".to_owned(),
            ([(law, way), ..], _, _, _) => format!("BREAKS {law}:\n    {}", way.join("\n    ")),
        };
        show(rules.name, &found, &result);
        if !result.starts_with("safe") {
            wrong.push(format!("{}: {result}", rules.name));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_shortcut_breaks_its_law() {
    let mut wrong = vec![];
    for (rules, law) in worlds::naive() {
        let found = explore(&rules, Some(law));
        let result = match &found.broken[..] {
            [(broken, way), ..] => format!("breaks `{broken}` in {} moves", way.len()),
            [] => format!("KEEPS `{}`", law.name()),
        };
        show(rules.name, &found, &result);
        if found.broken.is_empty() {
            wrong.push(format!("{}: {result}", rules.name));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_copy_that_a_failover_takes_has_every_acknowledged_write() {
    for kind in [CopyKind::Drbd, CopyKind::Mirror] {
        let found = CopyWorld { kind, shortcut: None }.explore();

        assert!(found.broken.is_empty(), "{kind:?}: {:#?}", found.broken);
        assert!(found.exhausted && found.served, "{kind:?}: {found:?}");
        show(&format!("{kind:?}"), &found, "safe, exhausted");
    }
}

#[test]
fn every_shortcut_with_a_copy_loses_writes() {
    use CopyShortcut::{PermitsDuringFailover, ReadingsWithoutVersion, WritesBeforePermission};

    for kind in [CopyKind::Drbd, CopyKind::Mirror] {
        for shortcut in [WritesBeforePermission, PermitsDuringFailover, ReadingsWithoutVersion] {
            let (name, found) =
                (format!("{kind:?}, {shortcut:?}"), CopyWorld { kind, shortcut: Some(shortcut) }.explore());

            let [(_, way)] = &found.broken[..] else { panic!("{name} loses no write: {found:?}") };
            show(&name, &found, &format!("loses a write in {} moves", way.len()));
        }
    }
}

#[test]
fn shared_nodes_keep_every_law() {
    let mut wrong = vec![];
    for world in SharedWorld::safe() {
        let found = world.explore();
        let result = match &found.broken[..] {
            [] if found.exhausted && found.served => "safe, exhausted; always a way back".to_owned(),
            [] => format!("not exhausted, or no fence was ever done: {found:?}"),
            [(law, way), ..] => format!("BREAKS {law}:\n    {}", way.join("\n    ")),
        };

        show(world.name, &found, &result);
        if !result.starts_with("safe") {
            wrong.push(world.name);
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn every_shortcut_with_shared_nodes_breaks_its_law() {
    for (world, law) in SharedWorld::naive() {
        let found = world.explore();

        let [(broken, way)] = &found.broken[..] else { panic!("{} breaks no law: {found:?}", world.name) };
        assert_eq!(*broken, law, "{}: {way:#?}", world.name);
        show(world.name, &found, &format!("breaks `{law}` in {} moves", way.len()));
    }
}

/// One row of the table.
fn show(name: &str, found: &ExplorationReport, result: &str) {
    let (states, steps, seconds) = (found.states, found.transitions, found.took.as_secs_f64());
    println!("| {name:62} | {states:7} | {steps:7} | {seconds:5.1} s | {result} |");
}

#[test]
fn a_node_that_counts_as_fenced_by_its_watchdog_has_been_reset() {
    use LeaseTrouble::{LateGrant, LeaderChange, MemberRestart, OtherVoters, Suspension};

    let waits = [LateGrant, MemberRestart, LeaderChange, OtherVoters, Suspension]
        .map(|trouble| (format!("lease, {trouble:?}"), WaitWorld { trouble, shortcut: None }.explore()));
    let handshake = ("lease, holder and feeder".to_owned(), HandshakeWorld { shortcut: None }.explore());

    for (name, found) in waits.into_iter().chain([handshake]) {
        assert!(found.broken.is_empty(), "{name}: {:#?}", found.broken);
        assert!(found.exhausted && found.served, "{name}: {found:?}");
        show(&name, &found, "safe, exhausted");
    }
}

#[test]
fn every_shortcut_with_a_lease_leaves_a_second_writer() {
    use HandshakeShortcut::{FeederForgets, TakesUnderEarlierLease, TakesWithoutLease};
    use LeaseTrouble::{LateGrant, LeaderChange, MemberRestart, OtherVoters, Suspension};

    let waits = [
        (WaitShortcut::NoWaitForLease, LeaderChange),
        (WaitShortcut::NoWaitForRelease, LeaderChange),
        (WaitShortcut::OneTimeoutLess, LeaderChange),
        (WaitShortcut::NoMarginForClocks, LeaderChange),
        (WaitShortcut::CountsFromCommit, LeaderChange),
        (WaitShortcut::LeaseFromArrival, LateGrant),
        (WaitShortcut::IgnoresRestarts, MemberRestart),
        (WaitShortcut::OnlyNewestTerms, OtherVoters),
        (WaitShortcut::OnlyNewestTerms, Suspension),
        (WaitShortcut::TermsChangeInFence, Suspension),
    ]
    .map(|(it, trouble)| {
        (format!("{it:?}, {trouble:?}"), WaitWorld { trouble, shortcut: Some(it) }.explore())
    });
    let handshakes = [TakesWithoutLease, TakesUnderEarlierLease, FeederForgets]
        .map(|it| (format!("{it:?}"), HandshakeWorld { shortcut: Some(it) }.explore()));

    for (name, found) in waits.into_iter().chain(handshakes) {
        let [(law, way)] = &found.broken[..] else { panic!("{name} breaks no law: {found:?}") };
        show(&name, &found, &format!("breaks `{law}` in {} moves", way.len()));
    }
}
