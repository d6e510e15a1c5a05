//! An open session bound to its channel; exchanges one request at a time.
//!
//! Why it exists: the session's own commands and the caller's commands share the rules for when to retransmit and when to give up.
//! What it never does: send without checking the permit, open sessions, or resend a command that is not idempotent.

use super::codec::LanMessage;
use super::port::{BmcChannel, DatagramSendError};
use super::session::{DiscardReason, IpmiResponse, IpmiSession, SequenceError};
use super::sol::SolPacket;
use crate::power::DriverError;
use ipmi_rs_core::app::GetDeviceId;
use ipmi_rs_core::connection::Message;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use vocabulary::{Identity, Permit};

/// A request is repeated after twice the BMC's response time, but no sooner than this. Lower: a BMC that stalls briefly receives the request
/// several times. Higher: a lost datagram costs more.
const WAIT_MIN: Duration = Duration::from_millis(250);
/// The wait before a retransmission doubles up to this limit.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The response time assumed until one is measured.
const RESPONSE_TIME_ASSUMED: Duration = Duration::from_millis(600);
/// Completion code "node busy": ask again later (IPMI 2.0 table 5-2).
const NODE_BUSY: u8 = 0xc0;

#[derive(Debug)]
pub(super) enum SessionError {
    NoResponse,
    /// The BMC has offered a session, and has not answered once it was told the user. Some treat an unknown user that way.
    UserIgnored,
    /// The session is unusable; a new one may help.
    Restart,
    /// A new session would not help.
    Fatal(DriverError),
}

/// An open session. Dropping it sends one best-effort datagram that frees the BMC's slot.
pub(super) struct LiveSession {
    channel: BmcChannel,
    session: IpmiSession,
    identity: Identity,
    last_used: Instant,
    /// Since when requests have gone unanswered.
    silent_since: Option<Instant>,
    response_time: Option<Duration>,
}

impl LiveSession {
    pub(super) fn new(channel: BmcChannel, session: IpmiSession) -> LiveSession {
        LiveSession {
            channel,
            session,
            identity: Identity::default(),
            last_used: Instant::now(),
            silent_since: None,
            response_time: None,
        }
    }

    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = identity;
    }

    /// The identity of the BMC's machine. Read once, because the session keys bind the session to one BMC.
    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// When a packet was last received in this session.
    pub(super) fn last_used(&self) -> Instant {
        self.last_used
    }

    /// For how long requests have gone unanswered, over all callers.
    pub(super) fn silent_for(&self) -> Duration {
        self.silent_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The BMC's recent response time. Rises immediately, and halves with each fast response.
    pub(super) fn response_time(&self) -> Duration {
        self.response_time.unwrap_or(RESPONSE_TIME_ASSUMED)
    }

    /// Sends the request until it is answered, but only once if `repeatable` is false. `sent` counts the datagrams sent for this request,
    /// across all sessions.
    pub(super) async fn exchange(
        &mut self,
        request: &mut LanMessage,
        permit: Option<&dyn Permit>,
        repeatable: bool,
        sent: &mut u32,
        deadline: Instant,
    ) -> Result<IpmiResponse, SessionError> {
        self.session.begin();
        let started = Instant::now();
        self.silent_since = self.silent_since.or(Some(started));
        let mut wait = (self.response_time() * 2).clamp(WAIT_MIN, WAIT_MAX);
        loop {
            if repeatable || *sent == 0 {
                self.send(request, permit, sent, deadline).await?;
            }
            let until = deadline.min(Instant::now() + wait);
            if let Some(response) = self.receive_response(request, until).await {
                self.last_used = Instant::now();
                self.silent_since = None;
                let took = self.session.round_trip(self.last_used);
                self.response_time = Some(took.max(self.response_time.unwrap_or_default() / 2));
                if response.completion != NODE_BUSY || !repeatable {
                    return Ok(response);
                }
                sleep_until(until).await;
            }
            if until >= deadline {
                return Err(SessionError::NoResponse);
            }
            wait = (wait * 2).min(WAIT_MAX);
        }
    }

    /// Sends the request once. After the first transmission, an expired permit only stops retransmission: the first datagram may have
    /// worked, so its response is still awaited.
    async fn send(
        &mut self,
        request: &mut LanMessage,
        permit: Option<&dyn Permit>,
        sent: &mut u32,
        deadline: Instant,
    ) -> Result<(), SessionError> {
        let datagram = loop {
            match self.session.pack(request, Instant::now()) {
                Ok(datagram) => break datagram,
                Err(SequenceError::Wait(until)) if until < deadline => sleep_until(until).await,
                Err(SequenceError::Wait(_)) => return Err(SessionError::NoResponse),
                Err(SequenceError::Exhausted) => return Err(SessionError::Restart),
            }
        };
        match self.channel.send(&datagram, permit).await {
            Ok(()) => {
                *sent += 1;
                Ok(())
            }
            Err(not_sent) if *sent > 0 => {
                tracing::debug!(to = %self.channel.to(), ?not_sent, "request not sent again");
                Ok(())
            }
            Err(not_sent) => Err(SessionError::from_not_sent(self.channel.to(), not_sent)),
        }
    }

    /// Waits for the response until `until`, dropping all other datagrams.
    async fn receive_response(&mut self, request: &LanMessage, until: Instant) -> Option<IpmiResponse> {
        while let Ok(datagram) = timeout_at(until, self.channel.receive()).await {
            match self.session.accept(&datagram, request) {
                Ok(response) => return Some(response),
                Err(reason) if self.is_sign_of_life(&reason) => self.silent_since = Some(Instant::now()),
                Err(_) => {}
            }
        }
        None
    }

    /// True if a rejected datagram still shows that the BMC is alive. Other datagrams are dropped.
    fn is_sign_of_life(&self, reason: &DiscardReason) -> bool {
        match reason {
            DiscardReason::Late => true,
            // Log at debug level, not as a warning: an unauthenticated peer could flood the log.
            DiscardReason::Malformed(_)
            | DiscardReason::OtherSession
            | DiscardReason::Replayed
            | DiscardReason::OtherCommand => {
                tracing::debug!(from = %self.channel.to(), why = ?reason, "datagram dropped");
                false
            }
        }
    }
}

/// Methods for a session that carries the node's console.
impl LiveSession {
    /// The next console packet, if one arrives in time. Any other packet of this session counts as a sign of life.
    pub(super) async fn console(&mut self, until: Instant) -> Option<SolPacket> {
        while let Ok(datagram) = timeout_at(until, self.channel.receive()).await {
            match self.session.console(&datagram) {
                Ok(packet) => {
                    self.last_used = Instant::now();
                    return Some(packet);
                }
                Err(reason) if self.is_sign_of_life(&reason) => self.last_used = Instant::now(),
                Err(_) => {}
            }
        }
        None
    }

    /// Sends a console packet once; the protocol retransmits lost packets.
    pub(super) async fn send_console(&mut self, packet: &SolPacket) -> Result<(), SessionError> {
        let datagram = self.session.pack_console(packet).map_err(|_| SessionError::Restart)?;
        self.send_once(&datagram).await
    }

    /// Sends a keep-alive request without waiting for the response.
    pub(super) async fn send_keep_alive(&mut self) -> Result<(), SessionError> {
        let message: Message = GetDeviceId.into();
        let mut request = LanMessage::request(message.netfn_raw(), message.cmd(), 0, Vec::new());
        self.session.begin();
        let datagram = self.session.pack(&mut request, Instant::now()).map_err(|_| SessionError::Restart)?;
        self.send_once(&datagram).await
    }

    async fn send_once(&mut self, datagram: &[u8]) -> Result<(), SessionError> {
        let sent = self.channel.send(datagram, None).await;
        sent.map_err(|not_sent| SessionError::from_not_sent(self.channel.to(), not_sent))
    }
}

impl Drop for LiveSession {
    fn drop(&mut self) {
        if let Some(datagram) = self.session.pack_close() {
            self.channel.send_best_effort(&datagram);
        }
    }
}

impl SessionError {
    pub(super) fn from_not_sent(to: std::net::SocketAddr, not_sent: DatagramSendError) -> SessionError {
        SessionError::Fatal(match not_sent {
            DatagramSendError::Permit(refusal) => DriverError::NotPermitted(refusal),
            DatagramSendError::Io(source) => DriverError::Unreachable {
                what: format!("cannot send to the BMC at {to}"),
                source: Some(source),
            },
        })
    }
}
