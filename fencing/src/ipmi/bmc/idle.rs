//! Idle sessions: the leader keeps them alive, other members close them.
//!
//! Why it exists: a fence should not wait for a log-in, and a BMC may have only one free slot, which the leader needs.
//! What it never does: open a session, or wait in a BMC's queue.

use super::super::codec::LanMessage;
use super::super::live::LiveSession;
use super::BmcInner;
use ipmi_rs_core::app::GetDeviceId;
use ipmi_rs_core::connection::Message;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Number of scans for idle sessions per idle period.
const KEEP_ALIVE_TICKS: u32 = 5;
/// Timeout for a keep-alive request. After it the session is dropped, and reopened when needed.
const KEEP_ALIVE_WAIT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent keep-alive requests.
const KEEP_ALIVES_IN_FLIGHT_MAX: usize = 64;

impl BmcInner {
    /// Locks the session if it is unused and has been idle for `at_least`.
    pub(super) fn idle(&self, at_least: Duration) -> Option<MutexGuard<'_, Option<LiveSession>>> {
        let slot = self.session.try_lock().ok()?;
        let idle = slot.as_ref().is_some_and(|live| live.last_used().elapsed() >= at_least);
        idle.then_some(slot)
    }

    /// Sends a small request and drops the session if there is no response.
    async fn keep_alive(&self, idle_max: Duration) {
        let Some(mut slot) = self.idle(idle_max) else { return };
        let Some(live) = slot.as_mut() else { return };
        let message: Message = GetDeviceId.into();
        let mut request = LanMessage::request(message.netfn_raw(), message.cmd(), 0, Vec::new());
        let deadline = Instant::now() + KEEP_ALIVE_WAIT;
        if let Err(reason) = live.exchange(&mut request, None, true, &mut 0, deadline).await {
            tracing::debug!(bmc = self.settings.address, why = ?reason, "idle session lost");
            *slot = None;
        }
    }

    /// Closes the session if it has been idle for `at_least`.
    pub(in super::super) fn close_idle(&self, at_least: Duration) {
        if let Some(mut slot) = self.idle(at_least) {
            *slot = None;
        }
    }
}

/// Keeps the idle sessions of all BMCs alive until the port is dropped.
pub(in super::super) async fn keep_alive(bmcs: Arc<Mutex<Vec<Weak<BmcInner>>>>, idle_max: Duration) {
    let mut ticks = tokio::time::interval((idle_max / KEEP_ALIVE_TICKS).max(Duration::from_millis(1)));
    loop {
        ticks.tick().await;
        bmcs.lock().retain(|bmc| bmc.strong_count() > 0);
        let known: Vec<_> = bmcs.lock().iter().filter_map(Weak::upgrade).collect();
        let mut requests = JoinSet::new();
        for bmc in known.into_iter().filter(|bmc| bmc.idle(idle_max).is_some()) {
            if requests.len() >= KEEP_ALIVES_IN_FLIGHT_MAX {
                requests.join_next().await;
            }
            requests.spawn(async move { bmc.keep_alive(idle_max).await });
        }
        while requests.join_next().await.is_some() {}
    }
}
