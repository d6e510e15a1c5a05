//! Truncates a status so that it passes [`HolderStatus::check`]. The leader would refuse a longer one as a whole.

use agent_protocol::sealed::HOLDER;
use std::mem;
use vocabulary::{
    AddressRole, DEPENDENCY_TESTS_MAX, DependencyResult, FAULTS_MAX, HolderStatus, Holding, LACKS_MAX,
    LIST_MAX, PREPARED_MAX, ReplicaReading, ReservationResult, SENTENCE_MAX, ServiceState,
};

/// During a configuration change, a node may have both the old and the new parts.
const PARTS_MAX: usize = 2 * LIST_MAX;

/// The most that a status may take of a request. The rest is for the poll around it.
const STATUS_BYTES_MAX: usize = HOLDER.bytes_max - (16 << 10);

pub(super) fn clip(status: &mut HolderStatus) {
    keep_first(&mut status.prepared, PREPARED_MAX);
    status.prepared.values_mut().flat_map(|it| [&mut it.lacks, &mut it.warnings]).for_each(clip_sentences);

    keep_first(&mut status.strays, PREPARED_MAX);
    status.strays.values_mut().for_each(|it| clip_sentences(&mut it.findings));

    for report in &mut status.reservations {
        let (ReservationResult::Proven(text)
        | ReservationResult::Unproven(text)
        | ReservationResult::Retrying(text)) = &mut report.result;
        clip_text(text);
    }

    status.tested.truncate(DEPENDENCY_TESTS_MAX * FAULTS_MAX);
    for report in &mut status.tested {
        match &mut report.result {
            DependencyResult::Fails(text) | DependencyResult::Unknown(text) => clip_text(text),
            DependencyResult::Works => {}
        }
    }

    for report in &mut status.addresses {
        if let AddressRole::Client { why: Some(why), .. } = &mut report.role {
            clip_text(why);
        }
    }

    for report in &mut status.replicas {
        match &mut report.reading {
            ReplicaReading::Up(replica) => replica.fault.iter_mut().for_each(clip_text),
            ReplicaReading::Unavailable(text) => clip_text(text),
        }
    }

    if let Some(watchdog) = &mut status.watchdog {
        let devices = watchdog.device.iter_mut().chain(watchdog.drill.iter_mut().map(|it| &mut it.device));
        devices.flat_map(|it| [&mut it.path, &mut it.driver]).chain(&mut watchdog.fault).for_each(clip_text);
    }

    status.stale.iter_mut().for_each(clip_text);
    status.holdings_mut().for_each(clip_holding);

    if serde_json::to_vec(status).is_ok_and(|it| it.len() > STATUS_BYTES_MAX) {
        drop_details(status);
    }
}

/// Each list is within its limit, but those of many instances add up. The leader needs only to know that something is wrong.
fn drop_details(status: &mut HolderStatus) {
    for readiness in status.prepared.values_mut() {
        readiness.lacks.truncate(1);
        readiness.warnings.clear();
    }
    status.strays.values_mut().for_each(|it| it.findings.truncate(1));

    for holding in status.holdings_mut() {
        holding.warnings.truncate(1);
        holding.other_users.iter_mut().for_each(|it| it.truncate(1));
        holding.parts.iter_mut().for_each(|it| it.why = None);
    }
}

fn clip_holding(holding: &mut Holding) {
    clip_sentences(&mut holding.warnings);
    holding.stale.iter_mut().for_each(clip_text);
    holding.other_users.iter_mut().for_each(clip_sentences);
    keep_first(&mut holding.volumes, PARTS_MAX);
    keep_first(&mut holding.addresses, PARTS_MAX);

    for ids in holding.owners.lists_mut() {
        ids.retain(|name, _| name.len() <= SENTENCE_MAX);
        keep_first(ids, PARTS_MAX);
    }

    holding.faults.truncate(FAULTS_MAX);
    holding.faults.iter_mut().for_each(|it| clip_text(&mut it.why));
    holding.parts.truncate(PARTS_MAX);
    holding.parts.iter_mut().flat_map(|it| &mut it.why).for_each(clip_text);

    match &mut holding.state {
        ServiceState::Starting { trouble } | ServiceState::Stopping { trouble } => {
            trouble.iter_mut().for_each(clip_text);
        }
        ServiceState::Restarting { why } | ServiceState::Failed { why } => clip_text(why),
        ServiceState::Running => {}
    }
}

fn keep_first<C: Default + IntoIterator + FromIterator<C::Item>>(collection: &mut C, count: usize) {
    *collection = mem::take(collection).into_iter().take(count).collect();
}

fn clip_sentences(sentences: &mut Vec<String>) {
    sentences.truncate(LACKS_MAX);
    sentences.iter_mut().for_each(clip_text);
}

/// Cuts out the middle, because the end of a message says what to do.
fn clip_text(text: &mut String) {
    let chars = Vec::from_iter(text.chars().map(|it| if it.is_control() { ' ' } else { it }));
    *text = match chars.len() > SENTENCE_MAX {
        true => {
            let tail = chars.iter().skip(chars.len() - SENTENCE_MAX / 2 + 3);
            chars.iter().take(SENTENCE_MAX / 2).chain(&['.'; 3]).chain(tail).collect()
        }
        false => chars.into_iter().collect(),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};
    use vocabulary::{
        Dependency, DependencyFault, DependencyReport, LogIndex, PartCondition, PartStatus, ServicePart,
        SpareReadiness, Symptom,
    };

    fn long_text() -> String {
        format!("{}\n; do this", "ä".repeat(400))
    }

    #[test]
    fn a_long_status_is_cut_to_the_limits_and_keeps_the_advice() {
        let readiness = SpareReadiness { lacks: vec![long_text(); 20], warnings: vec![] };
        let prepared = (0..300).map(|n| (format!("i{n}").parse().unwrap(), readiness.clone()));
        let mut status = HolderStatus { prepared: prepared.collect(), ..HolderStatus::default() };

        clip(&mut status);
        assert_eq!(status.check(), Ok(()));
        assert!(status.prepared.values().all(|it| it.lacks[0].ends_with("ä ; do this")));
    }

    #[test]
    fn faults_parts_and_test_results_are_cut_too() {
        let dependency = Dependency::Volume { volume: "data".parse().unwrap() };
        let fault = DependencyFault {
            dependency: dependency.clone(),
            symptom: Symptom::Error,
            is_confirmed: true,
            is_intermittent: false,
            why: long_text(),
        };
        let part = ServicePart::Unit { unit: "db.service".parse().unwrap() };
        let part = PartStatus { part, condition: PartCondition::Failed, why: Some(long_text()) };
        let result = DependencyResult::Fails(long_text());
        let report =
            DependencyReport { token: LogIndex(1), instance: "db".parse().unwrap(), dependency, result };

        let plain = json!({ "instance": "db", "epoch": 1, "volumes": [], "addresses": [], "state": { "state": "running" } });
        let holding =
            Holding { faults: vec![fault; 20], parts: vec![part; 300], ..from_value(plain).unwrap() };
        let named = |n| Holding {
            instance: format!("i{n}").parse().unwrap(),
            stale: Some(long_text()),
            ..holding.clone()
        };
        let mut status = HolderStatus { tested: vec![report; 300], ..HolderStatus::default() };
        status.set_holdings((0..vocabulary::HOLDINGS_MAX).map(named));

        clip(&mut status);
        assert_eq!(status.check(), Ok(()));
        assert!(serde_json::to_vec(&status).unwrap().len() <= STATUS_BYTES_MAX);
    }
}
