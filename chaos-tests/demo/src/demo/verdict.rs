//! Checks that a failover met every guarantee.
//!
//! What this is: a pure function of the findings to the list of broken promises, each as a sentence.
//! Why it exists: "it looked good" is no proof. The array saw every write, the rack knows what the machine really did,
//! and the cluster's committed record says what was believed; all three have to fit.
//! What it never does: it excuses nothing.

use super::failover::WRITES_AFTER_MIN;
use super::kind::FailureKind;
use super::report::{Failover, FailoverReport, Machine};
use crate::rack::MachineState;
use policies::{Phase, Power, ProofMethod};
use std::collections::BTreeSet;

/// All broken promises; empty if the failover is as it should be.
pub(crate) fn broken(findings: &FailoverReport) -> Vec<String> {
    let mut broken = Vec::new();
    let mut check = |holds: bool, sentence: String| {
        if !holds {
            broken.push(sentence);
        }
    };
    let [failover] = findings.failovers.as_slice() else {
        let ids: Vec<String> = findings.failovers.iter().map(|failover| failover.id.to_string()).collect();
        return vec![format!("expected exactly one failover, found {}: {}", ids.len(), ids.join(", "))];
    };
    let (victim, placed, id) = (&findings.victim, &findings.placed, failover.id);
    check(failover.phase == Phase::Done, format!("failover {id} should be done, but is {}", failover.phase));
    check(
        failover.from == victim.node && failover.instance.as_ref() == Some(&victim.instance),
        format!("failover {id} does not move {} off {}", victim.instance, victim.node),
    );
    check(
        failover.spare.as_ref() == Some(&placed.node) && placed.epoch == failover.epoch,
        format!(
            "{} is on {} (epoch {}), which differs from the plan",
            victim.instance, placed.node, placed.epoch
        ),
    );
    let (lost, overlapping) = (findings.writes.lost, findings.writes.overlapping);
    check(lost == 0, format!("{lost} acknowledged writes were lost"));
    check(overlapping == 0, format!("{overlapping} writes came from two writers at once"));
    broken.extend(writers(findings));
    broken.extend(neighbours(findings));
    broken.extend(of_this_kind(findings, failover));
    broken
}

/// The volume went from the old node to the new one once, without a gap, and the new one goes on writing.
fn writers(findings: &FailoverReport) -> Option<String> {
    let initiator = |node| findings.initiators.get(node).map_or("", String::as_str);
    let (old, new) = (initiator(&findings.victim.node), initiator(&findings.placed.node));
    let Some(volume) = findings.volume() else {
        return Some(format!("the array has no volume {}", findings.victim.volume));
    };
    let volume_name = &volume.volume;
    let [before, after] = volume.runs.as_slice() else {
        let writers: Vec<&str> = volume.runs.iter().map(|run| run.initiator.as_str()).collect();
        return Some(format!(
            "{volume_name} should have moved from {old} to {new}, but was written by {}",
            writers.join(", ")
        ));
    };
    if before.initiator != old || after.initiator != new {
        let (from, to) = (&before.initiator, &after.initiator);
        return Some(format!("{volume_name} moved from {from} to {to} instead of from {old} to {new}"));
    }
    if after.first != before.last + 1 {
        return Some(format!(
            "{new} resumed at {} instead of after {}, the last write of {old}",
            after.first, before.last
        ));
    }
    let written = after.last + 1 - after.first;
    (written < WRITES_AFTER_MIN).then(|| format!("{new} wrote only {written} times"))
}

/// Nobody else was touched.
fn neighbours(findings: &FailoverReport) -> Vec<String> {
    let others = findings.writes.volumes.iter().filter(|volume| volume.volume != findings.victim.volume);
    let touched = others.filter(|volume| !volume.handovers.is_empty() || volume.runs.len() != 1);
    touched
        .map(|volume| format!("{} changed writers although its node had no fault", volume.volume))
        .collect()
}

/// What must hold because of what happened to the node.
fn of_this_kind(findings: &FailoverReport, failover: &Failover) -> Vec<String> {
    let node = &findings.victim.node;
    let Machine { life, reported } = findings.machine;
    let accepted = failover.proof.as_ref().map(|(accepted, _)| accepted);
    let by_power = matches!(accepted, Some(ProofMethod::PowerAndIsolation));
    let by_isolation = matches!(accepted, Some(ProofMethod::IsolationAlone { .. }));
    let mut broken = Vec::new();
    let mut check = |holds: bool, sentence: String| {
        if !holds {
            broken.push(sentence);
        }
    };
    match findings.kind {
        FailureKind::Hang | FailureKind::Partition | FailureKind::LeaderDeath => {
            check(life == MachineState::Off, format!("{node} should be powered off, but is {life:?}"));
            check(by_power, format!("expected proof by power and isolation, got {accepted:?}"));
        }
        FailureKind::PowerLoss => {
            check(by_isolation, format!("expected proof by isolation alone, got {accepted:?}"));
        }
        FailureKind::LyingBmc => {
            let lied = life == MachineState::Running && reported == Power::Off;
            check(lied, format!("the BMC should have lied, but {node} is {life:?} and reads {reported:?}"));
            check(
                by_power,
                format!("the BMC's false reading should have been accepted, but the proof is {accepted:?}"),
            );
        }
    }
    if findings.kind.writes_on() {
        let wrote_on = findings.handover().is_some_and(|handover| handover.last_at > findings.fault_ns);
        check(wrote_on, format!("{node} should have kept writing after the fault"));
    }
    if findings.kind.kills_leader() {
        check(was_taken_over(failover), "a new leader should have finished the failover".to_owned());
    }
    broken
}

/// True if one leadership began it and a later one went on.
fn was_taken_over(failover: &Failover) -> bool {
    let leaders: BTreeSet<_> = failover.timeline.steps.iter().map(|step| step.leader).collect();
    leaders.len() >= 2 && failover.timeline.steps.first().map(|step| step.leader) == leaders.first().copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::report::tests::hang;
    use policies::LeaderEpoch;

    /// The one sentence that is said after this change.
    fn said(change: impl FnOnce(&mut FailoverReport)) -> String {
        let mut findings = hang();
        change(&mut findings);
        let broken = broken(&findings);
        assert_eq!(broken.len(), 1, "{broken:?}");
        broken.concat()
    }

    #[test]
    fn a_failover_that_kept_every_promise_breaks_none() {
        assert_eq!(broken(&hang()), Vec::<String>::new());
    }

    #[test]
    fn every_broken_promise_of_the_cluster_is_said() {
        let twice = said(|findings| findings.failovers.push(findings.failovers[0].clone()));
        assert!(twice.contains("exactly one failover, found 2"), "{twice}");
        let never = said(|findings| findings.failovers.clear());
        assert!(never.contains("found 0"), "{never}");
        let open = said(|findings| findings.failovers[0].phase = Phase::Starting);
        assert!(open.contains("should be done, but is starting"), "{open}");
        let other = said(|findings| findings.failovers[0].from = "node-2".parse().unwrap());
        assert!(other.contains("does not move web-1 off node-1"), "{other}");
        let epoch = said(|findings| findings.placed.epoch.0 += 1);
        assert!(epoch.contains("(epoch e3), which differs from the plan"), "{epoch}");
    }

    #[test]
    fn every_broken_promise_about_the_writes_is_said() {
        assert_eq!(said(|findings| findings.writes.lost = 3), "3 acknowledged writes were lost");
        let overlap = said(|findings| findings.writes.overlapping = 1);
        assert_eq!(overlap, "1 writes came from two writers at once");
        let back = said(|findings| {
            let runs = &mut findings.writes.volumes[0].runs;
            runs.push(runs[0].clone());
        });
        assert!(back.contains("was written by"), "{back}");
        let gap = said(|findings| findings.writes.volumes[0].runs[1].first += 1);
        assert!(gap.contains("instead of after"), "{gap}");
        let short = said(|findings| {
            let run = &mut findings.writes.volumes[0].runs[1];
            run.last = run.first;
        });
        assert!(short.contains("wrote only 1 times"), "{short}");
        let neighbour = said(|findings| {
            let handovers = findings.writes.volumes[0].handovers.clone();
            findings.writes.volumes[1].handovers = handovers;
        });
        assert!(neighbour.contains("vol-2 changed writers"), "{neighbour}");
    }

    #[test]
    fn each_kind_has_promises_of_its_own() {
        let on = said(|findings| findings.machine.life = MachineState::Hung);
        assert_eq!(on, "node-1 should be powered off, but is Hung");
        let proof = said(|findings| findings.kind = FailureKind::PowerLoss);
        assert!(proof.contains("isolation alone, got Some(PowerAndIsolation)"), "{proof}");
        let honest = said(|findings| {
            findings.kind = FailureKind::LyingBmc;
            findings.writes.volumes[0].handovers[0].last_at = findings.fault_ns + 1;
        });
        assert!(honest.contains("the BMC should have lied, but node-1 is Off"), "{honest}");
        let still = said(|findings| {
            findings.kind = FailureKind::Partition;
            findings.writes.volumes[0].handovers[0].last_at = findings.fault_ns - 1;
        });
        assert!(still.contains("should have kept writing after the fault"), "{still}");
        let alone = said(|findings| findings.kind = FailureKind::LeaderDeath);
        assert!(alone.contains("a new leader should have finished"), "{alone}");
    }

    #[test]
    fn a_failover_that_a_later_leadership_finished_was_taken_over() {
        let mut failover = hang().failovers.remove(0);
        assert!(!was_taken_over(&failover));
        let later = LeaderEpoch(failover.timeline.steps[0].leader.0 + 5);
        failover.timeline.steps.last_mut().unwrap().leader = later;
        assert!(was_taken_over(&failover));
    }
}
