//! Keeps a job of one instance from waiting for a job of another.
//!
//! `After=` orders the jobs of two units whoever has asked for them. Instances have no order, and each has deadlines of its own, so such
//! a line must mean as little on one node as it does on two. Every other order stays in force.

use crate::hold::system::systemd::description::Description;
use crate::hold::system::systemd::group::{Group, group};
use crate::hold::system::systemd::state::{self, PendingJob};
use crate::hold::system::systemd::{REQUEST_MAX, SystemdError, bus, lock};
use std::sync::{Arc, Mutex};
use vocabulary::{Service, UnitName};

/// The units of each instance on this node.
static INSTANCES: Mutex<Vec<Vec<UnitName>>> = Mutex::new(Vec::new());
/// Held from the look at a job until its release. A second release of a job that has ended meanwhile would be a new job.
static RELEASING: Mutex<()> = Mutex::new(());

/// `footprints` are those of all instances that the node has.
pub(crate) fn set_instances(footprints: &[Service]) {
    *lock(&INSTANCES) = footprints.iter().map(|it| it.units.clone()).collect();
}

/// Whether a unit of an instance is `After=` or `Before=` one of a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NeighbourOrder {
    Absent,
    Present,
}

pub(super) fn has_neighbours() -> bool {
    lock(&INSTANCES).len() > 1
}

/// For the instance that has this unit: lets each job run that waits only for jobs of its neighbours.
pub(super) fn release_jobs_of(unit: &str) -> Result<NeighbourOrder, SystemdError> {
    if !has_neighbours() {
        return Ok(NeighbourOrder::Absent);
    }

    let instances = lock(&INSTANCES).clone();
    let (mut own, mut neighbours) = (vec![], vec![]);
    for units in instances {
        let groups = units.iter().map(group).collect::<Result<Vec<_>, _>>()?;
        if units.iter().any(|it| it.as_str() == unit) || has(&groups, unit) {
            own.extend(groups);
        } else {
            neighbours.extend(groups);
        }
    }

    // A description lacks the lines of a unit that was not loaded when it was read, so both sides are asked.
    if !names_any(&own, &neighbours) && !names_any(&neighbours, &own) {
        return Ok(NeighbourOrder::Absent);
    }

    let _releasing = lock(&RELEASING);
    for job in state::pending_jobs()?.iter().filter(|it| it.is_waiting && has(&own, &it.unit)) {
        let awaited = state::jobs_before(job)?;
        if !awaited.is_empty() && awaited.iter().all(|it| has(&neighbours, &it.unit)) {
            release(job)?;
        }
    }
    Ok(NeighbourOrder::Present)
}

fn has(groups: &[Arc<Group>], unit: &str) -> bool {
    groups.iter().any(|it| it.contains(unit))
}

/// Whether a unit of `groups` is `After=` or `Before=` one of `others`.
fn names_any(groups: &[Arc<Group>], others: &[Arc<Group>]) -> bool {
    let names_other = |unit: &Description| unit.after.iter().chain(&unit.before).any(|it| has(others, it));
    groups.iter().flat_map(|it| it.units()).any(|it| names_other(it))
}

/// systemd merges the request into the waiting job, which keeps its id and its requirements, and from then on ignores the order.
fn release(job: &PendingJob) -> Result<(), SystemdError> {
    let method = match job.kind.as_str() {
        "start" => "StartUnit",
        "stop" => "StopUnit",
        "restart" => "RestartUnit",
        _ => return Ok(()),
    };
    bus::call_manager(method, &(&job.unit, "ignore-dependencies"), REQUEST_MAX).map(drop)
}
