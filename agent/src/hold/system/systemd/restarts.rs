//! Reads how often systemd has restarted a service because of its `Restart=`.
//!
//! `NRestarts` rises when the pause before a restart ends. It stays when the start limit is hit, and is reset by `reset-failed` and by the
//! next start that is not automatic (`service_enter_restart` and `service_start` in systemd's src/core/service.c).

use super::description::Description;
use super::state::State;
use super::{SystemdError, lock, properties};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The last count of each service that is not idle.
static COUNTS: Mutex<BTreeMap<String, Count>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
struct Count {
    invocation: String,
    sub_state: String,
    restarts: u32,
}

/// `state` is `None` for an idle unit. systemd is asked only if the unit has changed since the last call.
pub(super) fn count(unit: &Description, state: Option<&State>) -> Result<u32, SystemdError> {
    let is_service = unit.kind() == "service";
    if !is_service {
        return Ok(0);
    }
    let Some(State { active_state, sub_state, invocation, .. }) = state else {
        lock(&COUNTS).remove(&unit.id);
        return Ok(0);
    };

    let last = lock(&COUNTS).get(&unit.id).cloned();
    // While a start is queued, systemd may still show the count of a run that ended long ago.
    if active_state == "inactive" {
        return Ok(last.map_or(0, |it| it.restarts));
    }
    if let Some(last) = last.filter(|it| it.invocation == *invocation && it.sub_state == *sub_state) {
        return Ok(last.restarts);
    }

    let restarts = properties::of_unit(&unit.id, "Service", "NRestarts")?;
    let count = Count { invocation: invocation.clone(), sub_state: sub_state.clone(), restarts };
    lock(&COUNTS).insert(unit.id.clone(), count);
    Ok(restarts)
}
