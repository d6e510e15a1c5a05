//! Serial over LAN (IPMI 2.0 §15): console packets, acknowledgements and deduplication.
//!
//! Why it exists: each side retransmits its characters until they are acknowledged and only then sends more, so duplicates must be
//! dropped. What it never does: I/O, or panic.

use super::codec::{Fields, Malformed};
use super::commands::WriteCommand;
use ipmi_rs_core::connection::{IpmiCommand, Message, NetFn, NotEnoughData};
use std::time::Duration;
use tokio::time::Instant;

/// The payload type of Serial over LAN (IPMI 2.0 table 13-16).
pub const PAYLOAD: u8 = 0x01;
/// The payload instance that we use; BMCs have only one (IPMI 2.0 §24.1).
const INSTANCE: u8 = 1;

/// Bits of a packet's fourth byte, as a BMC sets them (IPMI 2.0 table 15-2).
const DEACTIVATED: u8 = 0x10;
const OVERRUN: u8 = 0x08;
const BREAK: u8 = 0x04;
/// Highest packet sequence number; it wraps to 1.
const SEQUENCE_MAX: u8 = 15;
/// Maximum characters in one packet to the node. Every BMC accepts this many; people type fewer.
pub const TYPED_AT_ONCE_MAX: usize = 32;
/// Retransmission interval for unacknowledged input, as in ipmitool.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(1000);

/// A packet of Serial over LAN (IPMI 2.0 table 15-2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SolPacket {
    /// 1 to 15 if the packet needs an acknowledgement, otherwise 0.
    pub sequence: u8,
    /// Which packet this one acknowledges; 0: none.
    pub acked: u8,
    pub accepted: u8,
    pub status: u8,
    pub data: Vec<u8>,
}

impl SolPacket {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.sequence & 0x0f, self.acked & 0x0f, self.accepted, self.status];
        bytes.extend_from_slice(&self.data);
        bytes
    }

    /// Decodes a packet from a complete payload.
    ///
    /// # Errors
    /// [`Malformed::Short`].
    pub fn decode(bytes: &[u8]) -> Result<SolPacket, Malformed> {
        let mut fields = Fields::new("Serial over LAN packet", bytes);
        let [sequence, acked, accepted, status] = fields.array()?;
        let (sequence, acked) = (sequence & 0x0f, acked & 0x0f);
        Ok(SolPacket { sequence, acked, accepted, status, data: fields.rest().to_vec() })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SolReceiver {
    /// The newest packet that was acknowledged, and how many characters of it were taken.
    newest: Option<(u8, usize)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SolOutput {
    /// The new characters.
    pub data: Vec<u8>,
    /// The acknowledgement to send, if any.
    pub ack: Option<SolPacket>,
    /// The BMC dropped characters before these.
    pub overrun: bool,
    /// The node's end sent a break.
    pub broke: bool,
    /// The BMC will send no more.
    pub ended: bool,
}

impl SolReceiver {
    /// Processes a packet. A retransmitted packet may have grown; it is acknowledged again, and only the added characters are new.
    pub fn take(&mut self, packet: &SolPacket) -> SolOutput {
        let is_set = |bit| packet.status & bit != 0;
        let mut output = SolOutput {
            overrun: is_set(OVERRUN),
            broke: is_set(BREAK),
            ended: is_set(DEACTIVATED),
            ..SolOutput::default()
        };
        if packet.sequence == 0 {
            return output;
        }
        let had = match self.newest {
            Some((sequence, had)) if sequence == packet.sequence => had,
            Some(_) | None => 0,
        };
        // The count has eight bits; no BMC sends more at once.
        let whole = packet.data.get(..usize::from(u8::MAX)).unwrap_or(&packet.data);
        output.data = whole.get(had..).unwrap_or_default().to_vec();
        self.newest = Some((packet.sequence, whole.len().max(had)));
        let accepted = u8::try_from(whole.len()).unwrap_or(u8::MAX);
        let ack = SolPacket { sequence: 0, acked: packet.sequence, accepted, status: 0, data: vec![] };
        output.ack = Some(ack);
        output
    }
}

/// Sends input to the node, one packet at a time. Further input is queued by the caller.
#[derive(Debug, Default)]
pub struct SolSender {
    /// What goes into the next packet.
    next: Vec<u8>,
    in_flight: Option<(SolPacket, Instant)>,
    newest: u8,
}

impl SolSender {
    /// True if all input was acknowledged, so more can be taken.
    pub fn is_done(&self) -> bool {
        self.next.is_empty() && self.in_flight.is_none()
    }

    /// Takes characters for the next packet, [`TYPED_AT_ONCE_MAX`] at most.
    pub fn take(&mut self, bytes: Vec<u8>) {
        self.next = bytes;
    }

    /// The packet that is to be sent now, if one is.
    pub fn due(&mut self, now: Instant) -> Option<SolPacket> {
        let packet = match self.in_flight.take() {
            Some((packet, again)) if again > now => {
                self.in_flight = Some((packet, again));
                return None;
            }
            Some((packet, _)) => packet,
            None if self.next.is_empty() => return None,
            None => {
                let data = std::mem::take(&mut self.next);
                self.packet(data)
            }
        };
        self.in_flight = Some((packet.clone(), now + RETRANSMIT_AFTER));
        Some(packet)
    }

    /// The time of the next retransmission, unless an acknowledgement arrives first.
    pub fn retransmit_at(&self) -> Option<Instant> {
        self.in_flight.as_ref().map(|(_, again)| *again)
    }

    fn packet(&mut self, data: Vec<u8>) -> SolPacket {
        self.newest = self.newest % SEQUENCE_MAX + 1;
        SolPacket { sequence: self.newest, acked: 0, accepted: 0, status: 0, data }
    }

    /// Processes the packet's acknowledgement, if it has one. Characters that the BMC had no room for are resent after a delay, because
    /// its buffer would still be full now.
    pub fn acknowledged_by(&mut self, packet: &SolPacket, now: Instant) {
        let is_it = |(sent, _): &mut (SolPacket, Instant)| sent.sequence == packet.acked;
        let Some((sent, _)) = self.in_flight.take_if(is_it) else { return };
        let rest = sent.data.get(usize::from(packet.accepted)..).unwrap_or_default();
        if !rest.is_empty() {
            self.in_flight = Some((self.packet(rest.to_vec()), now + RETRANSMIT_AFTER));
        }
    }
}

/// Activate Payload for Serial over LAN (IPMI 2.0 §24.1): encrypted and authenticated, with alerts deferred and the terminal signalled
/// as ready.
#[derive(Clone, Copy, Debug)]
pub struct ActivateSol;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActivateSolResponse {
    /// UDP port for the payload; usually that of the session.
    pub port: u16,
}

impl ActivateSol {
    /// The error message for this completion code (IPMI 2.0 table 24-2); `None` for success.
    pub fn error_message(completion: u8) -> Option<String> {
        Some(match completion {
            0x00 => return None,
            0x80 => {
                "another session is using the console; close it, or run `ipmitool sol deactivate`".to_owned()
            }
            0x81 | 0xc1 => "Serial over LAN is disabled on the BMC".to_owned(),
            0x82 => "the BMC's limit of console sessions is reached".to_owned(),
            0xd4 => "the BMC denies the console to an OPERATOR session; run `ipmitool sol set \
                 privilege-level operator` and `ipmitool sol payload enable` for this user"
                .to_owned(),
            code => format!("Activate Payload failed with completion code {code:#04x}"),
        })
    }
}

impl From<ActivateSol> for Message {
    fn from(_: ActivateSol) -> Message {
        Message::new_request(NetFn::App, 0x48, vec![PAYLOAD, INSTANCE, 0xc4, 0, 0, 0])
    }
}

impl IpmiCommand for ActivateSol {
    type Output = ActivateSolResponse;
    type Error = NotEnoughData;

    fn parse_success_response(data: &[u8]) -> Result<ActivateSolResponse, NotEnoughData> {
        let [_aux @ .., p0, p1, _v0, _v1] = data.first_chunk::<12>().ok_or(NotEnoughData)?;
        Ok(ActivateSolResponse { port: u16::from_le_bytes([*p0, *p1]) })
    }
}

impl WriteCommand for ActivateSol {
    fn repeatable(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn packet(sequence: u8, data: &[u8]) -> SolPacket {
        SolPacket { sequence, acked: 0, accepted: 0, status: 0, data: data.to_vec() }
    }

    #[test]
    fn what_comes_twice_is_taken_once_and_acknowledged_twice() {
        let mut received = SolReceiver::default();
        let first = received.take(&packet(1, b"boot"));
        assert_eq!(first.data, b"boot");
        let ack = first.ack.unwrap();
        assert_eq!((ack.sequence, ack.acked, ack.accepted), (0, 1, 4));
        // Our acknowledgement was lost, and more output has arrived since.
        let again = received.take(&packet(1, b"booting"));
        assert_eq!((again.data.as_slice(), again.ack.unwrap().accepted), (&b"ing"[..], 7));
        assert_eq!(received.take(&packet(1, b"booting")).data, b"");
        assert_eq!(received.take(&packet(2, b"booting")).data, b"booting");
        // Sixteen packets later the numbers wrap around.
        assert_eq!(received.take(&packet(1, b"booting")).data, b"booting");
    }

    #[test]
    fn a_packet_that_needs_no_acknowledgement_carries_only_line_status() {
        let mut received = SolReceiver::default();
        let output = received.take(&SolPacket { status: DEACTIVATED | OVERRUN, ..packet(0, b"ignored") });
        assert_eq!(output, SolOutput { overrun: true, ended: true, ..SolOutput::default() });
        let broke = received.take(&SolPacket { status: BREAK, ..packet(3, b"") });
        assert!(broke.broke && broke.ack.is_some_and(|ack| ack.acked == 3));
    }

    #[test]
    fn what_is_typed_goes_one_packet_at_a_time_and_again_until_it_is_acknowledged() {
        let (mut typed, start) = (SolSender::default(), Instant::now());
        assert_eq!(typed.due(start), None);
        typed.take(b"root\r".to_vec());
        let first = typed.due(start).unwrap();
        assert_eq!((first.sequence, first.data.as_slice()), (1, &b"root\r"[..]));
        assert!(!typed.is_done());
        assert_eq!((typed.due(start), typed.retransmit_at()), (None, Some(start + RETRANSMIT_AFTER)));
        assert_eq!(typed.due(start + RETRANSMIT_AFTER), Some(first));
        // The BMC acknowledges a different packet, then all but two characters of our packet.
        typed.acknowledged_by(&SolPacket { acked: 9, accepted: 5, ..packet(0, b"") }, start);
        typed.acknowledged_by(&SolPacket { acked: 1, accepted: 3, ..packet(2, b"login:") }, start);
        assert_eq!((typed.is_done(), typed.due(start)), (false, None), "it had no room a moment ago");
        let second = typed.due(start + RETRANSMIT_AFTER).unwrap();
        assert_eq!((second.sequence, second.data.as_slice()), (2, &b"t\r"[..]));
        typed.acknowledged_by(&SolPacket { acked: 2, accepted: 2, ..packet(0, b"") }, start);
        assert_eq!((typed.due(start), typed.retransmit_at()), (None, None));
        assert!(typed.is_done());
        typed.take(b"y".to_vec());
        typed.newest = SEQUENCE_MAX;
        assert_eq!(typed.due(start).unwrap().sequence, 1);
    }

    #[test]
    fn packets_are_written_as_the_table_says() {
        let packet = SolPacket { sequence: 3, acked: 2, accepted: 7, status: 0x40, data: b"x".to_vec() };
        assert_eq!(packet.encode(), [3, 2, 7, 0x40, b'x']);
        assert!(SolPacket::decode(&[1, 2, 3]).is_err());
        let message: Message = ActivateSol.into();
        assert_eq!((message.cmd(), message.data()), (0x48, &[1, 1, 0xc4, 0, 0, 0][..]));
        let ack = [0, 0, 0, 0, 0xff, 0, 0xff, 0, 0x6f, 0x02, 0xff, 0xff];
        assert_eq!(ActivateSol::parse_success_response(&ack).unwrap(), ActivateSolResponse { port: 623 });
    }

    proptest! {
        #[test]
        fn any_payload_is_read_and_written_again(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Ok(packet) = SolPacket::decode(&bytes) {
                prop_assert_eq!(SolPacket::decode(&packet.encode()), Ok(packet.clone()));
                let output = SolReceiver::default().take(&packet);
                prop_assert!(output.data.len() <= packet.data.len());
            }
        }
    }
}
