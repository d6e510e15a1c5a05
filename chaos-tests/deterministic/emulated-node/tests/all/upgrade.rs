//! A holder that replaces one of release 0.3 goes on from its record.

use crate::rig::*;
use emulated_node::UnitState;
use serde_json::{Value, json};
use vocabulary::*;

/// Written by release 0.3 for a running service.
const RECORD: &str = include_str!("../../../../system/released/234af4f/holder-running.json");

/// A node that is set up as the record says, with this life cycle in it. Returns the service too.
fn upgraded(lifecycle: Option<Value>) -> (Rig, Service) {
    let mut record: Value = serde_json::from_str(RECORD).unwrap();
    let service: Service = serde_json::from_value(record["service"].clone()).unwrap();
    let mut rig = Rig::running(assignment(&service));

    // Only the executor reads these two, so they are the emulated node's.
    let saved = serde_json::to_value(rig.node.saved_record()).unwrap();
    for key in ["target", "connection"] {
        record["volumes"][0][key] = saved["volumes"][0][key].clone();
    }
    if let Some(lifecycle) = lifecycle {
        record["lifecycle"] = lifecycle;
    }

    rig.node.restart_holder_with_record(serde_json::from_value(record).unwrap(), rig.now);
    (rig, service)
}

fn lifecycle(phase: &Value, check: &Value) -> Value {
    json!({ "phase": phase, "started": ["shop.service"], "invocations": ["c565"], "check": check, "restarts": ["1s"] })
}

#[test]
fn a_running_service_stays_running_and_untouched() {
    let (mut rig, service) = upgraded(None);

    // Neither is a restart made up for that the old holder has ignored, nor are systemd's earlier ones counted.
    let restart = Some(Restart { token: LogIndex(9), unit: None });
    rig.order = Some(hold(ServiceAssignment { restart, ..without_restarts(&service) }));
    rig.machine().restart_by_systemd(&unit(&service));

    rig.run_checking(RETRIED, |rig| rig.expect_running(&service));
    assert!(rig.changes().is_empty());
}

#[test]
fn every_other_phase_keeps_its_state_and_goes_on() {
    let phases = [
        (json!({ "starting": { "since": "1s", "trouble": null } }), "starting"),
        (json!({ "restarting": { "since": "1s", "why": "it is down", "stop_from": 0 } }), "restarting"),
        (json!({ "overdue": { "why": "it is slow" } }), "failed"),
        (json!({ "unsupervised": { "why": "it is down" } }), "failed"),
        (json!({ "given_up": { "why": "it is down", "works_since": null } }), "failed"),
    ];
    let checks =
        [json!({ "pending": { "error": null } }), json!({ "failing": { "count": 3, "error": "refused" } })];

    for (phase, state) in &phases {
        for (check, is_down) in checks.iter().flat_map(|it| [(it, false), (it, true)]) {
            let (mut rig, service) = upgraded(Some(lifecycle(phase, check)));
            if is_down {
                rig.machine().units.insert(unit(&service), UnitState::Crashed);
            }
            rig.run_for(Millis(0));
            assert_eq!(rig.holding().state.name(), *state);

            rig.run_for(Millis::secs(15));
            rig.expect_running(&service);
            assert_eq!(rig.changes(), Vec::from_iter(is_down.then_some("start shop.service")), "{phase}");
        }
    }
}
