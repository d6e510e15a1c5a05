//! Runs a spare's reservation tasks, each in a thread of its own, and keeps their results for as long as the leader lists them.

use crate::hold::exchange::HolderExchange;
use crate::hold::storage::reservation::{self, decision::Acquisition};
use crate::hold::{log_line, spawn, storage};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};
use vocabulary::{LIST_MAX, ReservationReport, ReservationResult, ReservationTask, ReservationTaskKind};

/// The pause after a failed attempt; it doubles each time. Higher: a failover waits longer after a short fault.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How long a drill waits for the instance's node to reserve. That node first needs a new order, which takes up to two polls.
const OWNER_MAX: Duration = Duration::from_secs(15);
/// How long a preemption's session waits for the order to mount. Lower: a slow failover has to log in again.
const SESSION_KEPT_FOR: Duration = Duration::from_secs(60);

type ResultSlot = Mutex<Option<ReservationResult>>;

#[derive(Default)]
pub(super) struct ReservationTasks(Vec<(ReservationTask, Arc<ResultSlot>)>);

impl ReservationTasks {
    /// Starts the tasks that are new. A task that is no longer listed ends after its current attempt.
    pub(super) fn follow(&mut self, exchange: &Arc<HolderExchange>, tasks: &[ReservationTask]) {
        self.0.retain(|(task, _)| tasks.contains(task));
        for task in tasks.iter().take(LIST_MAX) {
            if !self.0.iter().any(|(known, _)| known == task) {
                let slot = Arc::default();
                let (exchange, own, result) = (exchange.clone(), task.clone(), Arc::downgrade(&slot));
                spawn("reservation", move || run(&exchange, &own, &result));
                self.0.push((task.clone(), slot));
            }
        }
    }

    pub(super) fn reports(&self) -> Vec<ReservationReport> {
        let report = |(task, slot): &(ReservationTask, Arc<ResultSlot>)| {
            let result = slot.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
            Some(ReservationReport { token: task.token, volume: task.volume.clone(), result })
        };
        self.0.iter().filter_map(report).collect()
    }

    pub(super) fn is_any_in_first_attempt(&self) -> bool {
        self.reports().len() < self.0.len()
    }
}

fn run(exchange: &HolderExchange, task: &ReservationTask, slot: &Weak<ResultSlot>) {
    let is_ordered = || {
        exchange
            .order()
            .is_some_and(|order| order.content.reservations().contains(task) && exchange.is_confirmed(&order))
    };
    let (began, mut pause, mut acquisition) = (Instant::now(), RETRY_MIN, Acquisition::default());
    while slot.strong_count() > 0 {
        if is_ordered() {
            let result = match task.kind {
                ReservationTaskKind::Preempt => reservation::preempt(task, &mut acquisition, is_ordered),
                ReservationTaskKind::Drill => reservation::drill(task, began.elapsed() < OWNER_MAX),
            };
            let Some(slot) = slot.upgrade() else { break };
            let last = slot.lock().unwrap_or_else(PoisonError::into_inner).replace(result.clone());
            exchange.wake();
            if last.as_ref() != Some(&result) {
                log_line(format_args!("reservation of volume {}: {}", task.volume.volume, result.text()));
            }
            if !matches!(result, ReservationResult::Retrying(_)) {
                break;
            }
        }
        sleep(pause);
        pause = (pause * 2).min(RETRY_MAX);
    }
    if task.kind == ReservationTaskKind::Preempt {
        close_unused_session(exchange, task);
    }
}

/// Logs out, unless the order to mount the volume follows. The reservation stays.
fn close_unused_session(exchange: &HolderExchange, task: &ReservationTask) {
    let is_to_mount = || {
        exchange.order().is_some_and(|order| {
            order.content.assignments().flat_map(|it| &it.service.mounts).any(|it| it.volume() == task.volume)
        })
    };
    let began = Instant::now();
    while began.elapsed() < SESSION_KEPT_FOR {
        if is_to_mount() {
            return;
        }
        sleep(RETRY_MIN);
    }
    if let Err(error) = storage::disconnect_unless(&reservation::target_of(task), &[], is_to_mount) {
        log_line(format_args!("volume {} stays connected: {error}", task.volume.volume));
    }
}
