//! Events, as an owner reads them. An event is shown as it is, or written anew from its codes; one of any other kind is hidden.

use super::{DETAILS_HIDDEN, holder, steps};
use policies::*;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// The events whose text and values quote no device and no holder.
const SHOWN: &[&str] = &[
    "adopted",
    "approved",
    "backup_finished",
    "backup_requested",
    "changed",
    "created",
    "deleted",
    "dependencies_recovered",
    "disk_copy_changed",
    "disk_mounts_changed",
    "disk_verified",
    "disk_verify_requested",
    "drain_requested",
    "evacuation_requested",
    "failover_aborted",
    "failover_begun",
    "failover_cancelled",
    "failover_done",
    "failover_replaced",
    "failover_unstuck",
    "http_probed",
    "instance_assigned",
    "maintenance_expired",
    "milestone_reached",
    "move_requested",
    "node_abandoned",
    "node_fenced",
    "node_freed",
    "node_judged",
    "node_vacated",
    "nodes_inspected",
    "order_cancelled",
    "protection_changed",
    "protection_paused",
    "restart_requested",
    "restore_requested",
    "started",
    "step_begun",
    "step_confirmed",
    "still_cordoned",
];

/// The cluster's own reasons for ending a restart, and how the one begins that quotes the holder.
const RESTART_ENDS: [&str; 5] = [
    "the service has failed",
    "the unit was removed",
    "the instance was shut down",
    "the instance is started anew",
    "the cluster's records may be out of date",
];

/// Returns `None` if owners do not read this kind of event. Whose event it is, is the caller's question.
pub(crate) fn event(event: &Event) -> Option<Event> {
    let values = Value::from(event.values.clone());
    let (text, values) = match event.code.as_str() {
        code if SHOWN.contains(&code) => (event.text.clone(), values),
        "step_ended" => step_ended(event, &values)?,
        "failover_stuck" => failover_ended(&values, "is stuck", "it needs an operator")?,
        "failover_failed" => {
            failover_ended(&values, "has failed", "the service does not start on the spare")?
        }
        "service_changed" => service_changed(&values)?,
        "dependency_failed" => dependency_failed(&values)?,
        "restart_ended" => restart_ended(&values)?,
        "strays_changed" => strays_changed(&values)?,
        "volume_claimed" => volume_claimed(&values)?,
        "forced" => forced(&values)?,
        _ => return None,
    };

    let (about, code) = (event.about.clone(), event.code.clone());
    Some(Event { index: event.index, at: event.at, about, text, code, values: values.into() })
}

/// An event's text and values.
type Content = (String, Value);

fn get<T: DeserializeOwned>(values: &Value, key: &str) -> Option<T> {
    T::deserialize(values.get(key)?).ok()
}

/// The values under these keys, and `new`.
fn keep<const N: usize>(values: &Value, keys: &[&str], new: [(&str, Value); N]) -> Value {
    let kept = keys.iter().filter_map(|key| Some((*key, values.get(key)?.clone())));
    Value::Object(Map::from_iter(kept.chain(new).map(|(key, value)| (key.to_owned(), value))))
}

fn instance_and_node(values: &Value) -> Option<(InstanceId, NodeId)> {
    get(values, "instance").zip(get(values, "node"))
}

fn step_ended(event: &Event, values: &Value) -> Option<Content> {
    let (action, token): (Action, LogIndex) = (get(values, "action")?, get(values, "token")?);
    let mut outcome = steps::outcome(&get(values, "outcome")?);

    // An event does not say whose the instance was at the time. The failover's record does, and shows the console's lines.
    if let Outcome::Done(Confirmation::Diagnosed(lines)) = &mut outcome {
        *lines = Vec::new().into();
    }
    let values = keep(values, &["action", "token"], [("outcome", json!(outcome))]);

    let (at, leader) = (event.at, LeaderEpoch::default());
    let ended = Intent { token, leader, at, action, end: Some((outcome, at)), is_final: false };
    let how = match ended.trouble() {
        Some(trouble) => format!("failed: {trouble}"),
        None if ended.is_unproven() => "requested, but cannot be verified".to_owned(),
        None => "done".to_owned(),
    };

    let failover = event.about.iter().find_map(|it| it.strip_prefix("failover/"));
    let prefix = failover.map(|id| format!("failover {id}: ")).unwrap_or_default();
    Some((format!("{prefix}{} {how} ({token})", ended.action), values))
}

fn failover_ended(values: &Value, how: &str, why: &str) -> Option<Content> {
    let id: PlanId = get(values, "failover")?;
    Some((
        format!("failover {id} {how}: {why}"),
        keep(values, &["failover", "instance"], [("why", json!(why))]),
    ))
}

fn service_changed(values: &Value) -> Option<Content> {
    let (instance, node) = instance_and_node(values)?;
    let state: ServiceCondition = get(values, "state")?;
    let why = get::<String>(values, "why").map(|_| format!("its node reports a fault; {DETAILS_HIDDEN}"));

    let mut text = format!("{instance} on {node} is {state}");
    text.extend(why.as_ref().map(|why| format!(": {why}")));
    Some((text, keep(values, &["instance", "node", "epoch", "state"], [("why", json!(why))])))
}

fn dependency_failed(values: &Value) -> Option<Content> {
    let (instance, node) = instance_and_node(values)?;
    let faults = Vec::from_iter(get::<Vec<DependencyFault>>(values, "faults")?.iter().map(holder::fault));

    let lost = Vec::from_iter(faults.iter().map(|it| format!("{} ({})", it.dependency, it.why)));
    let text = format!("{instance} on {node} has lost {}", lost.join(", "));
    Some((text, keep(values, &["instance", "node"], [("faults", json!(faults))])))
}

fn restart_ended(values: &Value) -> Option<Content> {
    let instance: InstanceId = get(values, "instance")?;
    let known =
        |why: String| RESTART_ENDS.into_iter().find(|it| why.starts_with(it)).unwrap_or(DETAILS_HIDDEN);
    let why = get(values, "why").map(known);

    let text = match why {
        None => format!("the restart of {instance} is done"),
        Some(why) => format!("the restart of {instance} has ended: {why}"),
    };
    Some((text, keep(values, &["instance", "node", "token"], [("why", json!(why))])))
}

fn strays_changed(values: &Value) -> Option<Content> {
    let (instance, node) = instance_and_node(values)?;
    let parts = get::<String>(values, "parts").map(|_| "volumes, addresses or units");

    let text = match parts {
        Some(parts) => format!("{node} does not hold {instance}, but uses its {parts}"),
        None => format!("{node} has no stray part of {instance} any more"),
    };
    Some((text, keep(values, &["instance", "node"], [("parts", json!(parts))])))
}

fn volume_claimed(values: &Value) -> Option<Content> {
    let (instance, volume): (InstanceId, VolumeId) = (get(values, "instance")?, get(values, "volume")?);
    let text = format!("the disk of volume {volume} is now reserved for {instance}");
    Some((text, keep(values, &["instance", "node", "volume"], [])))
}

/// The gaps say what each spare lacks.
fn forced(values: &Value) -> Option<Content> {
    let by: String = get(values, "by")?;
    Some((format!("{by} forced this change, although it reduces coverage"), keep(values, &["by"], [])))
}
