//! Reads the console of one node over a separate IPMI session (IPMI 2.0 §15).
//!
//! Why it exists: Serial over LAN must never delay the session used for fencing, and most BMCs allow only one console session.
//! What it never does: end another client's session, send input that nobody typed, or outlive its BMC's handle.

use super::bmc::BmcInner;
use super::live::{LiveSession, SessionError};
use super::sol::{SolPacket, SolReceiver, SolSender, TYPED_AT_ONCE_MAX};
use crate::console::Console;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout for opening the session. Higher: an unresponsive BMC is noticed later, but nothing waits for this.
const OPEN_MAX: Duration = Duration::from_secs(20);
/// Initial retry delay; doubles. Lower: a BMC whose console is in use is retried constantly, each time with a new session.
const RETRY_FIRST: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Keep-alive interval: a BMC closes an idle session after 60 s (IPMI 2.0 §6.12.15).
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(20);
/// How long the BMC may be silent: three unanswered keep-alives.
const SILENT_MAX: Duration = Duration::from_secs(65);

/// Reads the console until the BMC's handle is dropped.
pub(super) async fn listen(bmc: Weak<BmcInner>, console: Arc<Console>) {
    let mut pause = RETRY_FIRST;
    loop {
        let Some(shared) = bmc.upgrade() else { return };
        let opened = shared.open_console(Instant::now() + OPEN_MAX).await;
        drop(shared);
        let reason = match opened {
            Ok(live) => {
                console.opened(jiff::Timestamp::now());
                pause = RETRY_FIRST;
                follow(live, &console).await
            }
            Err(reason) => reason,
        };
        tracing::debug!(why = reason, "console not connected");
        console.closed(reason);
        sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Relays console output and input until the session ends, and returns the reason.
async fn follow(mut live: LiveSession, console: &Console) -> String {
    let (mut received, mut typed, mut last_keep_alive) =
        (SolReceiver::default(), SolSender::default(), Instant::now());
    loop {
        let keep_alive_at = last_keep_alive + KEEP_ALIVE_EVERY;
        let until = typed.retransmit_at().map_or(keep_alive_at, |again| again.min(keep_alive_at));
        let packet = tokio::select! {
            packet = live.console(until) => packet,
            bytes = console.next_input(TYPED_AT_ONCE_MAX), if typed.is_done() => {
                typed.take(bytes);
                None
            }
        };
        let output = packet.map(|packet| {
            typed.acknowledged_by(&packet, Instant::now());
            received.take(&packet)
        });
        let mut outgoing: Vec<SolPacket> = typed.due(Instant::now()).into_iter().collect();
        if let Some(output) = output {
            if output.overrun {
                console.add(b"\r\n[the BMC lost characters here]\r\n");
            }
            console.add(&output.data);
            if output.ended {
                return "the BMC closed the console; another session may have taken it over".to_owned();
            }
            outgoing.extend(output.ack);
        }
        for packet in outgoing {
            if let Err(failed) = live.send_console(&packet).await {
                return failure_message(failed);
            }
        }
        if Instant::now() >= keep_alive_at {
            if live.last_used().elapsed() > SILENT_MAX {
                return "the BMC stopped responding".to_owned();
            }
            if let Err(failed) = live.send_keep_alive().await {
                return failure_message(failed);
            }
            last_keep_alive = Instant::now();
        }
    }
}

pub(super) fn failure_message(failed: SessionError) -> String {
    match failed {
        SessionError::NoResponse | SessionError::UserIgnored => "no answer from the BMC".to_owned(),
        SessionError::Restart => "the BMC has lost the session".to_owned(),
        SessionError::Fatal(error) => vocabulary::causes(&error),
    }
}
