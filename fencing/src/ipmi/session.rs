//! An open session: numbers outgoing packets and accepts only the response to the request in flight.
//!
//! Why it exists: a late, duplicated or foreign reply must never be taken for the response, because mistaking an old "off" reading for a new
//! one starts an instance twice. This module alone decides which reply is accepted.
//! What it never does: I/O, wait, or trust a packet before its authentication code is verified.

use super::codec::{self, LanMessage, Malformed, PayloadKind};
use super::crypto::{AES_BLOCK, SessionKeys};
use super::sol::SolPacket;
use super::window::ReplayWindow;
use std::time::Duration;
use tokio::time::Instant;

/// An answered request number can be reused this long after its last use. A duplicate that is delayed for longer can be mistaken for a newer
/// response only if the BMC has no sequence window. With 64 numbers, this allows 256 requests a second, far above the fastest polling rate
/// of [`crate::fence`].
const REUSE_AFTER: Duration = Duration::from_millis(250);

/// Why an incoming datagram is not the expected response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardReason {
    /// Damaged or forged.
    Malformed(Malformed),
    /// The datagram does not belong to this session.
    OtherSession,
    /// Its session sequence number was seen before or is too old.
    Replayed,
    /// It answers an earlier request, or none.
    Late,
    /// The request number matches but the command does not.
    OtherCommand,
}

/// Why no request can be sent now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceError {
    /// No number is free before this instant.
    Wait(Instant),
    /// The session's numbers are used up; open a new session.
    Exhausted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpmiResponse {
    pub completion: u8,
    /// The bytes after the completion code.
    pub data: Vec<u8>,
}

pub struct IpmiSession {
    keys: SessionKeys,
    console_session: u32,
    bmc_session: u32,
    /// Last session sequence number sent.
    sequence: u32,
    window: ReplayWindow,
    numbers: RequestNumbers,
    /// The send time of the request that the last accepted response answered.
    sent_at: Option<Instant>,
}

impl IpmiSession {
    /// A session that was just opened, with both ends' ids.
    pub fn new(keys: SessionKeys, console_session: u32, bmc_session: u32) -> IpmiSession {
        IpmiSession {
            keys,
            console_session,
            bmc_session,
            sequence: 0,
            window: ReplayWindow::default(),
            numbers: RequestNumbers::default(),
            sent_at: None,
        }
    }

    /// Starts a new request: only responses to datagrams packed after this call are accepted.
    pub fn begin(&mut self) {
        self.numbers.current = 0;
    }

    /// Encodes the request with a fresh request number and session sequence number. Packing it again makes a retransmission; a response
    /// to any of its datagrams is accepted.
    ///
    /// # Errors
    /// [`SequenceError`] if no number is free.
    pub fn pack(&mut self, request: &mut LanMessage, now: Instant) -> Result<Vec<u8>, SequenceError> {
        let sequence = self.sequence.checked_add(1).ok_or(SequenceError::Exhausted)?;
        request.sequence = self.numbers.take(now)?;
        self.sequence = sequence;
        let iv: [u8; AES_BLOCK] = rand::random();
        Ok(codec::seal(&self.keys, self.bmc_session, sequence, iv, request))
    }

    /// Encodes Close Session (IPMI 2.0 §22.19). The response is ignored, so any request number will do.
    pub fn pack_close(&mut self) -> Option<Vec<u8>> {
        self.sequence = self.sequence.checked_add(1)?;
        let close = LanMessage::request(0x06, 0x3c, 0, self.bmc_session.to_le_bytes().to_vec());
        Some(codec::seal(&self.keys, self.bmc_session, self.sequence, rand::random(), &close))
    }

    /// Accepts the datagram if it is the response to `request`.
    ///
    /// # Errors
    /// [`DiscardReason`], with the reason.
    pub fn accept(&mut self, datagram: &[u8], request: &LanMessage) -> Result<IpmiResponse, DiscardReason> {
        let malformed = DiscardReason::Malformed;
        let (PayloadKind::Lan, message) = self.open(datagram)? else { return Err(DiscardReason::Late) };
        let reply = LanMessage::decode_authenticated(&message).map_err(malformed)?;
        let current = self.numbers.is_current(reply.sequence);
        if current && (reply.net_fn != request.net_fn | 1 || reply.command != request.command) {
            return Err(DiscardReason::OtherCommand);
        }
        self.numbers.answered(reply.sequence);
        if !current {
            return Err(DiscardReason::Late);
        }
        let (completion, data) =
            reply.data.split_first().ok_or(malformed(Malformed::Short { what: "reply" }))?;
        self.sent_at = self.numbers.used_at(reply.sequence);
        Ok(IpmiResponse { completion: *completion, data: data.to_vec() })
    }

    /// Round-trip time of the last accepted response. Each transmission has its own number, so loss is not mistaken for slowness.
    pub(super) fn round_trip(&self, now: Instant) -> Duration {
        self.sent_at.map_or(Duration::ZERO, |sent| now.saturating_duration_since(sent))
    }
}

impl IpmiSession {
    /// Returns the payload if the datagram belongs to this session and is not a replay.
    fn open(&mut self, datagram: &[u8]) -> Result<(PayloadKind, Vec<u8>), DiscardReason> {
        let malformed = DiscardReason::Malformed;
        let packet = match codec::decode(datagram).map_err(malformed)? {
            codec::Datagram::Protected(packet) if packet.session == self.console_session => packet,
            codec::Datagram::Protected(_)
            | codec::Datagram::Ping { .. }
            | codec::Datagram::Pong { .. }
            | codec::Datagram::V15 { .. }
            | codec::Datagram::Setup { .. } => return Err(DiscardReason::OtherSession),
        };
        let carried = packet.open(&self.keys).map_err(malformed)?;
        match self.window.accept(packet.sequence) {
            true => Ok((packet.carried, carried)),
            false => Err(DiscardReason::Replayed),
        }
    }

    /// Decodes the datagram as a console packet. A response to a request counts only as a sign of life.
    ///
    /// # Errors
    /// [`DiscardReason`], with the reason.
    pub fn console(&mut self, datagram: &[u8]) -> Result<SolPacket, DiscardReason> {
        match self.open(datagram)? {
            (PayloadKind::Console, packet) => SolPacket::decode(&packet).map_err(DiscardReason::Malformed),
            (PayloadKind::Lan, message) => {
                let reply = LanMessage::decode_authenticated(&message).map_err(DiscardReason::Malformed)?;
                self.numbers.answered(reply.sequence);
                Err(DiscardReason::Late)
            }
        }
    }

    /// Encodes a console packet as a datagram.
    ///
    /// # Errors
    /// [`SequenceError::Exhausted`].
    pub fn pack_console(&mut self, packet: &SolPacket) -> Result<Vec<u8>, SequenceError> {
        self.sequence = self.sequence.checked_add(1).ok_or(SequenceError::Exhausted)?;
        let (iv, bytes): ([u8; AES_BLOCK], _) = (rand::random(), packet.encode());
        Ok(codec::protect(&self.keys, self.bmc_session, self.sequence, iv, PayloadKind::Console, &bytes))
    }
}

/// Which of the 64 request numbers (6 bits, IPMI 2.0 §13.8) are taken. A number that was never answered is not used
/// again in its session: its answer may still come.
#[derive(Debug, Default)]
struct RequestNumbers {
    /// Bit `n` is set while number `n` waits for its answer, however late.
    unanswered: u64,
    /// The bits of `unanswered` that belong to the request in flight.
    current: u64,
    /// When numbers were used, oldest first. Only those of the request in flight and those within [`REUSE_AFTER`] are kept.
    used: Vec<(u8, Instant)>,
    next: u8,
}

impl RequestNumbers {
    fn bit(number: u8) -> u64 {
        1 << (number & 63)
    }

    fn take(&mut self, now: Instant) -> Result<u8, SequenceError> {
        let numbers = (0..64).map(|ahead| (self.next + ahead) & 63);
        let free = numbers.into_iter().find(|number| self.unanswered & Self::bit(*number) == 0);
        let number = free.ok_or(SequenceError::Exhausted)?;

        self.used.retain(|(used, at)| self.current & Self::bit(*used) != 0 || now < *at + REUSE_AFTER);
        if let Some(at) = self.used_at(number) {
            return Err(SequenceError::Wait(at + REUSE_AFTER));
        }

        self.used.push((number, now));
        self.next = (number + 1) & 63;
        self.unanswered |= Self::bit(number);
        self.current |= Self::bit(number);
        Ok(number)
    }

    fn used_at(&self, number: u8) -> Option<Instant> {
        self.used.iter().find(|(used, _)| *used == number).map(|(_, at)| *at)
    }

    fn is_current(&self, number: u8) -> bool {
        self.current & Self::bit(number) != 0
    }

    fn answered(&mut self, number: u8) {
        self.unanswered &= !Self::bit(number);
        self.current &= !Self::bit(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ipmi::crypto::{Handshake, Key, Suite, UserName};

    const CONSOLE: u32 = 7;
    const BMC: u32 = 9;

    /// Returns our session and the keys that a BMC would respond with.
    fn pair() -> (IpmiSession, SessionKeys) {
        let handshake = Handshake {
            suite: Suite::Seventeen,
            console_session: CONSOLE,
            bmc_session: BMC,
            console_random: [1; 16],
            bmc_random: [2; 16],
            bmc_guid: [3; 16],
            role: 0x13,
            user: UserName::new(b"admin").unwrap(),
        };
        let keys = handshake.session_keys(&Key::from_secret(b"secret").unwrap(), None);
        (IpmiSession::new(keys.clone(), CONSOLE, BMC), keys)
    }

    fn status() -> LanMessage {
        LanMessage::request(0x00, 0x01, 0, vec![])
    }

    /// Sends the request and gives the BMC's reply to it, with this session sequence number.
    fn reply(
        session: &mut IpmiSession,
        keys: &SessionKeys,
        request: &mut LanMessage,
        sequence: u32,
        data: &[u8],
    ) -> Vec<u8> {
        session.pack(request, Instant::now()).unwrap();
        codec::seal(keys, CONSOLE, sequence, [0; 16], &request.response(0, data))
    }

    #[test]
    fn the_answer_is_taken_once() {
        let (mut session, keys) = pair();
        let mut request = status();
        let datagram = reply(&mut session, &keys, &mut request, 1, &[1]);
        assert_eq!(session.accept(&datagram, &request), Ok(IpmiResponse { completion: 0, data: vec![1] }));
        assert_eq!(session.accept(&datagram, &request), Err(DiscardReason::Replayed));
    }

    #[test]
    fn an_answer_to_an_earlier_request_is_never_taken() {
        let (mut session, keys) = pair();
        let (mut old, mut new) = (status(), status());
        let late = reply(&mut session, &keys, &mut old, 1, &[0]);
        session.begin();
        let right = reply(&mut session, &keys, &mut new, 2, &[1]);
        assert_eq!(session.accept(&late, &new), Err(DiscardReason::Late));
        assert_eq!(session.accept(&right, &new).map(|answer| answer.data), Ok(vec![1]));
    }

    #[test]
    fn an_answer_to_any_transmission_of_this_request_is_taken() {
        let (mut session, keys) = pair();
        let mut request = status();
        let first = reply(&mut session, &keys, &mut request, 1, &[1]);
        session.pack(&mut request, Instant::now()).unwrap();
        assert!(session.accept(&first, &request).is_ok());
    }

    #[test]
    fn a_slow_answer_is_timed_from_its_own_transmission() {
        let (mut session, keys) = pair();
        let (mut request, began) = (status(), Instant::now());
        session.pack(&mut request, began).unwrap();
        let first = codec::seal(&keys, CONSOLE, 1, [0; 16], &request.response(0, &[1]));
        session.pack(&mut request, began + REUSE_AFTER * 2).unwrap();

        session.accept(&first, &request).unwrap();
        assert_eq!(session.round_trip(began + REUSE_AFTER * 3), REUSE_AFTER * 3);
    }

    #[test]
    fn a_number_that_was_never_answered_is_not_used_again() {
        let (mut session, keys) = pair();
        let mut lost = status();
        let late = reply(&mut session, &keys, &mut lost, 1000, &[0]);
        let mut now = Instant::now();
        for sequence in 1..=200 {
            session.begin();
            now += REUSE_AFTER;
            let mut request = status();
            session.pack(&mut request, now).unwrap();
            assert_ne!(request.sequence, lost.sequence);
            let answer = codec::seal(&keys, CONSOLE, sequence, [0; 16], &request.response(0, &[1]));
            assert!(session.accept(&answer, &request).is_ok());
        }
        session.begin();
        let mut request = status();
        session.pack(&mut request, now + REUSE_AFTER).unwrap();
        assert_eq!(session.accept(&late, &request), Err(DiscardReason::Late));
    }

    #[test]
    fn a_session_without_free_numbers_is_spent() {
        let (mut session, _) = pair();
        for _ in 0..64 {
            session.begin();
            session.pack(&mut status(), Instant::now()).unwrap();
        }
        assert_eq!(session.pack(&mut status(), Instant::now()), Err(SequenceError::Exhausted));
    }

    #[test]
    fn an_answered_number_rests_before_it_is_used_again() {
        let (mut session, keys) = pair();
        let now = Instant::now();
        for sequence in 1..=64 {
            session.begin();
            let mut request = status();
            session.pack(&mut request, now).unwrap();
            let answer = codec::seal(&keys, CONSOLE, sequence, [0; 16], &request.response(0, &[1]));
            assert!(session.accept(&answer, &request).is_ok());
        }
        assert_eq!(session.pack(&mut status(), now), Err(SequenceError::Wait(now + REUSE_AFTER)));
        assert!(session.pack(&mut status(), now + REUSE_AFTER).is_ok());
    }

    #[test]
    fn other_commands_other_sessions_and_forgeries_are_not_the_answer() {
        let (mut session, keys) = pair();
        let mut request = status();
        session.pack(&mut request, Instant::now()).unwrap();
        let mut other = request.response(0, &[0]);
        other.command = 0x02;
        let datagram = codec::seal(&keys, CONSOLE, 1, [0; 16], &other);
        assert_eq!(session.accept(&datagram, &request), Err(DiscardReason::OtherCommand));
        let own = codec::seal(&keys, CONSOLE, 2, [0; 16], &request);
        assert_eq!(session.accept(&own, &request), Err(DiscardReason::OtherCommand));
        let elsewhere = codec::seal(&keys, CONSOLE + 1, 3, [0; 16], &request.response(0, &[0]));
        assert_eq!(session.accept(&elsewhere, &request), Err(DiscardReason::OtherSession));
        let mut forged = codec::seal(&keys, CONSOLE, 4, [0; 16], &request.response(0, &[0]));
        *forged.last_mut().unwrap() ^= 1;
        assert_eq!(session.accept(&forged, &request), Err(DiscardReason::Malformed(Malformed::Code)));
    }
}
