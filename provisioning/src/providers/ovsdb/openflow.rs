//! The subset of OpenFlow 1.3 needed to block a port and read that back.
//!
//! Why it exists: a VLAN only restricts normally switched frames, and the database shows no flows. The port flags `NO_RECV` and
//! `NO_FWD` apply regardless of flows (`may_receive` and `check_output_prerequisites` in Open vSwitch's ofproto/ofproto-dpif-xlate.c).
//! What it never does: read or change a flow.

use super::wire::Stream;
use std::io::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const VERSION: u8 = 4;
const HEADER: usize = 8;
// Message types.
const HELLO: u8 = 0;
const ERROR: u8 = 1;
const FEATURES_REQUEST: u8 = 5;
const FEATURES_REPLY: u8 = 6;
const PORT_MOD: u8 = 16;
const MULTIPART_REQUEST: u8 = 18;
const MULTIPART_REPLY: u8 = 19;
const BARRIER_REQUEST: u8 = 20;
const BARRIER_REPLY: u8 = 21;
/// `OFPMP_PORT_DESC`, without flags.
const PORT_DESC: [u8; 8] = [0, 13, 0, 0, 0, 0, 0, 0];
/// `OFPPC_NO_RECV | OFPPC_NO_FWD`.
const BLOCKED: u32 = (1 << 2) | (1 << 5);
/// Maximum number of messages read on one connection. The largest possible bridge lists its ports in 64 messages.
const MESSAGES_MAX: usize = 256;

/// A connection to a bridge, for managing the links of one port.
pub(super) struct OpenFlowChannel {
    stream: Box<dyn Stream>,
    links: Vec<OpenFlowPort>,
    messages: usize,
}

struct OpenFlowPort {
    /// Number and hardware address: the common prefix of `ofp_port` and `ofp_port_mod`.
    name: [u8; 16],
    config: u32,
}

impl OpenFlowChannel {
    /// Reads the links with these OpenFlow port numbers, if the bridge at the other end has this datapath id.
    pub(super) async fn open(stream: Box<dyn Stream>, datapath: u64, numbers: &[u32]) -> Result<Self, Error> {
        let mut channel = OpenFlowChannel { stream, links: vec![], messages: 0 };
        channel.send(HELLO, &[]).await?;
        channel.receive(HELLO).await?;
        channel.send(FEATURES_REQUEST, &[]).await?;
        if !channel.receive(FEATURES_REPLY).await?.starts_with(&datapath.to_be_bytes()) {
            return Err(Error::other("a different bridge listens at that address"));
        }
        channel.send(MULTIPART_REQUEST, &PORT_DESC).await?;
        loop {
            let reply = channel.receive(MULTIPART_REPLY).await?;
            let [0, 13, _, flags, _, _, _, _, ports @ ..] = reply.as_slice() else {
                return Err(Error::other("the response is not a list of ports"));
            };
            let is_ours = |port: &&[u8; 64]| numbers.iter().any(|it| port.starts_with(&it.to_be_bytes()));
            channel.links.extend(ports.as_chunks().0.iter().filter(is_ours).filter_map(OpenFlowPort::of));
            // OFPMPF_REPLY_MORE
            if flags & 1 == 0 {
                break;
            }
        }
        match channel.links.len() == numbers.len() {
            true => Ok(channel),
            false => Err(Error::other("it does not list every link of the port")),
        }
    }

    /// Whether every link was fully blocked (if `blocked`) or fully unblocked (otherwise) when the channel was opened. Both directions
    /// count.
    pub(super) fn is(&self, blocked: bool) -> bool {
        self.links.iter().all(|link| link.config & BLOCKED == flags(blocked))
    }

    pub(super) async fn set(mut self, blocked: bool) -> Result<(), Error> {
        // Config, mask, advertised features (0: unchanged), padding.
        let change = [flags(blocked), BLOCKED, 0, 0].map(u32::to_be_bytes);
        for link in std::mem::take(&mut self.links) {
            self.send(PORT_MOD, &[&link.name, change.as_flattened()].concat()).await?;
        }
        self.send(BARRIER_REQUEST, &[]).await?;
        self.receive(BARRIER_REPLY).await.map(drop)
    }

    async fn send(&mut self, kind: u8, body: &[u8]) -> Result<(), Error> {
        let [high, low] = u16::try_from(HEADER + body.len()).map_err(Error::other)?.to_be_bytes();
        self.stream.write_all(&[&[VERSION, kind, high, low, 0, 0, 0, 1], body].concat()).await?;
        self.stream.flush().await
    }

    /// The body of the next message of this type. Echo requests are not answered, because connections are short-lived.
    async fn receive(&mut self, wanted: u8) -> Result<Vec<u8>, Error> {
        while self.messages < MESSAGES_MAX {
            self.messages += 1;
            let mut header = [0; HEADER];
            self.stream.read_exact(&mut header).await?;
            let [version, kind, high, low, ..] = header;
            if version < VERSION || (version > VERSION && kind != HELLO) {
                return Err(Error::other("it does not support OpenFlow 1.3"));
            }
            let length = usize::from(u16::from_be_bytes([high, low])).checked_sub(HEADER);
            let mut body = vec![0; length.ok_or_else(|| Error::other("a message is too short"))?];
            self.stream.read_exact(&mut body).await?;
            if kind == ERROR {
                body.truncate(4);
                return Err(Error::other(format!("OpenFlow error, type and code {body:02x?}")));
            }
            if kind == wanted {
                return Ok(body);
            }
        }
        Err(Error::other(format!("no answer within {MESSAGES_MAX} messages")))
    }
}

impl OpenFlowPort {
    fn of(port: &[u8; 64]) -> Option<OpenFlowPort> {
        Some(OpenFlowPort {
            name: *port.first_chunk()?,
            config: u32::from_be_bytes(*port.get(32..)?.first_chunk()?),
        })
    }
}

fn flags(blocked: bool) -> u32 {
    if blocked { BLOCKED } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u8, body: &[u8]) -> Vec<u8> {
        [&[VERSION, kind, 0, u8::try_from(HEADER + body.len()).unwrap(), 0, 0, 0, 1], body].concat()
    }

    /// The responses of a bridge with datapath id 9, which lists links 1 and 2 in one message each.
    fn bridge(configs: [u8; 2]) -> Vec<u8> {
        let part = |number: u8, config: u8| {
            let mut body = [0; 72];
            (body[1], body[3], body[11], body[43]) = (13, number % 2, number, config);
            message(MULTIPART_REPLY, &body)
        };
        let features = message(FEATURES_REPLY, &9_u64.to_be_bytes());
        [message(HELLO, &[]), features, part(1, configs[0]), part(2, configs[1])].concat()
    }

    async fn is_blocked(input: &[u8], datapath: u64, numbers: &[u32]) -> Result<bool, String> {
        let stream = tokio::io::join(std::io::Cursor::new(input.to_vec()), tokio::io::sink());
        let channel = OpenFlowChannel::open(Box::new(stream), datapath, numbers).await;
        channel.map(|channel| channel.is(true)).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn only_a_whole_answer_of_the_right_bridge_reads_as_blocked() {
        let whole = bridge([0x24, 0x25]);
        assert_eq!(is_blocked(&whole, 9, &[1, 2]).await, Ok(true));
        assert_eq!(is_blocked(&bridge([0x24, 0x20]), 9, &[1, 2]).await, Ok(false));
        assert!(is_blocked(&whole, 8, &[1]).await.unwrap_err().contains("a different bridge"));
        assert!(is_blocked(&whole, 9, &[1, 3]).await.unwrap_err().contains("every link"));
        for cut in 0..whole.len() {
            assert!(is_blocked(&whole[..cut], 9, &[1, 2]).await.is_err(), "{cut}");
        }
        for (input, why) in [
            (message(2, &[]).repeat(MESSAGES_MAX), "no answer within"),
            (message(ERROR, &[]), "OpenFlow error"),
            (vec![VERSION, 0, 0, 7, 0, 0, 0, 0], "too short"),
            (b"HTTP/1.1 400".to_vec(), "does not support"),
        ] {
            assert!(is_blocked(&input, 9, &[1]).await.unwrap_err().contains(why), "{why}");
        }
    }
}
