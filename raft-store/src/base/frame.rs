//! The wire format between members: frames and handshake messages.
//!
//! Why it exists: this is the only place where bytes from the network become values. Everything is bounded before it
//! is allocated, and no input panics (see the property tests).
//! What it never does: I/O, except for the two generic functions that move one frame.
//!
//! ```text
//! frame = length: u32 big endian, of all that follows | kind: u8 | id: u64 big endian | body
//! ```
//! The first frame of a connection is a hello; the accepting side responds with a welcome or a refusal. Requests and replies follow,
//! matched by id. There is no checksum, because TLS has one.
//!
//! A large frame may come as the bodies of several `Part` frames, if the welcome allows it. Each part gets an empty reply.

use crate::base::types::{LogEntry, LogId, SnapshotHead, Vote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The protocol version. A hello with a different version is refused with an error that names both versions.
pub(crate) const PROTOCOL: u32 = 1;
/// Size of a frame's kind and id.
const HEAD_BYTES: usize = 9;
/// Maximum size of a hello. The limit is low because a hello is small, and at that point the peer is known only by its certificate.
pub(crate) const HELLO_BYTES_MAX: usize = 4 << 10;
/// Largest frame. Append calls hold at most 1 MiB of log (`log.rs`) plus one proposal; snapshots come in chunks.
pub(crate) const FRAME_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a snapshot chunk in one frame.
pub(crate) const SNAPSHOT_CHUNK_BYTES: u64 = 1 << 20;
/// Largest snapshot that is taken from a peer. 10,000 nodes with their history of failovers are a few tens of MiB.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Hello,
    Welcome,
    Refused,
    Append,
    Vote,
    Snapshot,
    Campaign,
    Reply,
    Failed,
    Message,
    Part,
}

const KINDS: [FrameKind; 11] = [
    FrameKind::Hello,
    FrameKind::Welcome,
    FrameKind::Refused,
    FrameKind::Append,
    FrameKind::Vote,
    FrameKind::Snapshot,
    FrameKind::Campaign,
    FrameKind::Reply,
    FrameKind::Failed,
    FrameKind::Message,
    FrameKind::Part,
];

impl FrameKind {
    fn number(self) -> u8 {
        match self {
            FrameKind::Hello => 1,
            FrameKind::Welcome => 2,
            FrameKind::Refused => 3,
            FrameKind::Append => 4,
            FrameKind::Vote => 5,
            FrameKind::Snapshot => 6,
            FrameKind::Campaign => 7,
            FrameKind::Reply => 8,
            FrameKind::Failed => 9,
            FrameKind::Message => 10,
            FrameKind::Part => 11,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    /// Chosen by the caller and repeated in the reply.
    pub(crate) id: u64,
    pub(crate) body: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BadFrame {
    #[error("a frame of {found} bytes exceeds the limit of {max}")]
    TooLarge { found: usize, max: usize },
    #[error("a frame of {0} bytes is too short")]
    TooShort(usize),
    #[error("unknown frame kind {0}")]
    Kind(u8),
    #[error("cannot parse a {kind:?} frame")]
    Content {
        kind: FrameKind,
        #[source]
        source: serde_json::Error,
    },
    #[error("a snapshot frame is truncated")]
    Snapshot,
    #[error("a part goes beyond the end of its frame")]
    Part,
}

impl Frame {
    pub(crate) fn json<T: Serialize>(kind: FrameKind, id: u64, body: &T) -> Result<Frame, BadFrame> {
        let body = serde_json::to_vec(body).map_err(|source| BadFrame::Content { kind, source })?;
        Ok(Frame { kind, id, body })
    }

    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, BadFrame> {
        serde_json::from_slice(&self.body).map_err(|source| BadFrame::Content { kind: self.kind, source })
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, BadFrame> {
        let length = HEAD_BYTES + self.body.len();
        let too_large = BadFrame::TooLarge { found: length, max: FRAME_BYTES_MAX };
        if length > FRAME_BYTES_MAX {
            return Err(too_large);
        }
        let announced = u32::try_from(length).map_err(|_too_large| too_large)?;
        let mut bytes = Vec::with_capacity(4 + length);
        bytes.extend_from_slice(&announced.to_be_bytes());
        bytes.push(self.kind.number());
        bytes.extend_from_slice(&self.id.to_be_bytes());
        bytes.extend_from_slice(&self.body);
        Ok(bytes)
    }

    /// Decodes a frame from the bytes that follow its length prefix.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Frame, BadFrame> {
        let (&[kind, id @ ..], body) =
            bytes.split_first_chunk::<HEAD_BYTES>().ok_or(BadFrame::TooShort(bytes.len()))?;
        let known = KINDS.into_iter().find(|known| known.number() == kind);
        Ok(Frame {
            kind: known.ok_or(BadFrame::Kind(kind))?,
            id: u64::from_be_bytes(id),
            body: body.to_vec(),
        })
    }
}

/// Decodes a frame's length prefix. Fails if the frame is too short, or too large to allocate.
pub(crate) fn length(announced: [u8; 4], max: usize) -> Result<usize, BadFrame> {
    let found = usize::try_from(u32::from_be_bytes(announced)).unwrap_or(usize::MAX);
    match found {
        too_large if too_large > max => Err(BadFrame::TooLarge { found, max }),
        too_short if too_short < HEAD_BYTES => Err(BadFrame::TooShort(found)),
        _ => Ok(found),
    }
}

/// The parts of a frame that have arrived on a connection.
#[derive(Debug, Default)]
pub(crate) struct Parts(Vec<u8>);

impl Parts {
    /// Adds a part, and returns the frame if that completes it.
    pub(crate) fn add(&mut self, part: &[u8]) -> Result<Option<Frame>, BadFrame> {
        self.0.extend_from_slice(part);
        let Some((&announced, rest)) = self.0.split_first_chunk::<4>() else { return Ok(None) };
        let frame = match rest.len().cmp(&length(announced, FRAME_BYTES_MAX)?) {
            Ordering::Less => return Ok(None),
            Ordering::Equal => Frame::decode(rest)?,
            Ordering::Greater => return Err(BadFrame::Part),
        };
        self.0 = Vec::new();
        Ok(Some(frame))
    }
}

/// Reads one frame of at most `max` bytes. Not cancel safe: a cancelled read leaves the stream in mid-frame.
pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin), max: usize) -> io::Result<Frame> {
    let mut announced = [0; 4];
    from.read_exact(&mut announced).await?;
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut bytes = vec![0; length(announced, max).map_err(invalid)?];
    from.read_exact(&mut bytes).await?;
    Frame::decode(&bytes).map_err(invalid)
}

pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    let bytes = frame.encode().map_err(io::Error::other)?;
    to.write_all(&bytes).await?;
    to.flush().await
}

/// What a connection is for. Each purpose has its own connection, so that a large append or snapshot never delays a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Purpose {
    /// Heartbeats, votes and other calls that must not wait.
    Heartbeat,
    Append,
    Snapshot,
    /// Messages of the supervisor.
    Message,
}

/// The first frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The highest cluster level that the sender supports; 0 from releases without levels.
    #[serde(default)]
    pub(crate) level: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) provider_kinds: BTreeSet<String>,
    /// The lease that the sender takes as a leader, unless it is granted a longer one; absent if its software is too old to announce it.
    #[serde(default)]
    pub(crate) lease_ms: Option<u64>,
    pub(crate) protocol: u32,
    pub(crate) cluster: String,
    /// The sender's id; must match its certificate.
    pub(crate) member: u64,
    /// The sender's store id (see `identity.rs`).
    pub(crate) store: u64,
    pub(crate) purpose: Purpose,
    #[serde(rename = "card", default, skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<crate::base::peer_status::PeerStatus>,
}

/// The response to an accepted hello.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// The highest cluster level that the sender supports; 0 from releases without levels.
    #[serde(default)]
    pub(crate) level: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) provider_kinds: BTreeSet<String>,
    pub(crate) store: u64,
    /// The sender reads [`FrameKind::Part`]. Releases up to 0.3 do not.
    #[serde(default)]
    pub(crate) reads_parts: bool,
    #[serde(rename = "card", default, skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<crate::base::peer_status::PeerStatus>,
}

/// The response to a rejected hello or request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ErrorReply {
    pub(crate) why: String,
}

/// An append call or heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    pub(crate) vote: Vote,
    pub(crate) previous: Option<LogId>,
    pub(crate) entries: Vec<LogEntry>,
    pub(crate) committed: Option<LogId>,
    /// Asks the receiver to help elect nobody for this long. Releases up to 0.3 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) long_lease_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AppendReply {
    All,
    /// Like `All`, and grants the request's `long_lease_ms`.
    LongLease,
    Upto(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BallotRequest {
    pub(crate) vote: Vote,
    pub(crate) last: Option<LogId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BallotReply {
    pub(crate) vote: Vote,
    pub(crate) granted: bool,
    pub(crate) last: Option<LogId>,
}

/// A chunk of a snapshot; the raw bytes follow the JSON in the frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) head: SnapshotHead,
    /// The chunk's offset. Chunks arrive in order on one connection.
    pub(crate) offset: u64,
    pub(crate) done: bool,
}

/// Puts `data` behind the chunk's JSON: `length of JSON: u32 big endian | JSON | data`.
pub(crate) fn snapshot_frame(chunk: &SnapshotChunk, data: &[u8]) -> Result<Frame, BadFrame> {
    let json = Frame::json(FrameKind::Snapshot, 0, chunk)?.body;
    let length = u32::try_from(json.len()).map_err(|_too_large| BadFrame::Snapshot)?;
    Ok(Frame {
        kind: FrameKind::Snapshot,
        id: 0,
        body: [&length.to_be_bytes(), json.as_slice(), data].concat(),
    })
}

pub(crate) fn parse_snapshot(frame: &Frame) -> Result<(SnapshotChunk, Vec<u8>), BadFrame> {
    let (&length, rest) = frame.body.split_first_chunk::<4>().ok_or(BadFrame::Snapshot)?;
    let length = usize::try_from(u32::from_be_bytes(length)).map_err(|_too_large| BadFrame::Snapshot)?;
    let (json, data) = rest.split_at_checked(length).ok_or(BadFrame::Snapshot)?;
    let chunk: SnapshotChunk =
        serde_json::from_slice(json).map_err(|source| BadFrame::Content { kind: frame.kind, source })?;
    Ok((chunk, data.to_vec()))
}

/// A leader's request that tells a caught-up voter to start an election now (see `members.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CampaignRequest {
    /// The leadership that is being handed over. The request is void if a newer leadership exists.
    pub(crate) vote: Vote,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn every_kind_survives_the_wire() {
        for kind in KINDS {
            let frame = Frame { kind, id: u64::MAX - 3, body: b"body".to_vec() };
            let bytes = frame.encode().unwrap();
            let (announced, rest) = bytes.split_first_chunk::<4>().unwrap();
            assert_eq!(length(*announced, FRAME_BYTES_MAX).unwrap(), rest.len());
            assert_eq!(Frame::decode(rest).unwrap(), frame);
        }
    }

    #[tokio::test]
    async fn a_frame_that_is_too_large_is_refused_before_it_is_read() {
        let mut wire = u32::MAX.to_be_bytes().to_vec();
        wire.push(1);
        let error = read(&mut wire.as_slice(), HELLO_BYTES_MAX).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains("4294967295 bytes exceeds the limit of 4096"), "{error}");
        let huge = Frame { kind: FrameKind::Append, id: 1, body: vec![0; FRAME_BYTES_MAX] };
        assert!(matches!(huge.encode(), Err(BadFrame::TooLarge { .. })));
    }

    #[test]
    fn a_snapshot_chunk_survives_the_wire() {
        let vote = Vote { term: 2, member: 1, committed: true };
        let last = Some(LogId { term: 2, member: 1, index: 9 });
        let head = SnapshotHead { last, members_at: None, members: Default::default(), id: "x".into() };
        let chunk = SnapshotChunk { vote, head, offset: 3, done: false };
        let frame = snapshot_frame(&chunk, b"\x00raw\xff").unwrap();
        assert_eq!(parse_snapshot(&frame).unwrap(), (chunk, b"\x00raw\xff".to_vec()));
    }

    #[test]
    fn a_frame_survives_any_size_of_parts_and_no_part_may_exceed_it() {
        let frame = Frame { kind: FrameKind::Append, id: 7, body: b"entries".to_vec() };
        let (bytes, mut parts) = (frame.encode().unwrap(), Parts::default());
        for size in 1..=bytes.len() {
            let whole = Vec::from_iter(bytes.chunks(size).filter_map(|part| parts.add(part).unwrap()));
            assert_eq!(whole, std::slice::from_ref(&frame));
        }
        assert!(matches!(parts.add(&[bytes, vec![0]].concat()), Err(BadFrame::Part)));
        assert!(matches!(Parts::default().add(&[0xff; 4]), Err(BadFrame::TooLarge { .. })));
    }

    fn parse_everything(frame: &Frame) {
        drop(Parts::default().add(&frame.body));
        drop(frame.parse::<Hello>());
        drop(frame.parse::<Welcome>());
        drop(frame.parse::<ErrorReply>());
        drop(frame.parse::<AppendRequest>());
        drop(frame.parse::<AppendReply>());
        drop(frame.parse::<BallotRequest>());
        drop(frame.parse::<BallotReply>());
        drop(frame.parse::<CampaignRequest>());
        drop(parse_snapshot(frame));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(
            announced in any::<[u8; 4]>(),
            bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            if let Ok(length) = length(announced, HELLO_BYTES_MAX) {
                prop_assert!((HEAD_BYTES..=HELLO_BYTES_MAX).contains(&length));
            }
            if let Ok(frame) = Frame::decode(&bytes) {
                parse_everything(&frame);
                prop_assert_eq!(&frame.encode().unwrap()[4..], bytes.as_slice());
            }
            parse_everything(&Frame { kind: FrameKind::Snapshot, id: 0, body: bytes });
        }

        #[test]
        fn a_damaged_hello_never_panics(at in 0_usize..100, to in any::<u8>(), cluster in ".{0,40}") {
            let hello = Hello { level: 2, provider_kinds: BTreeSet::new(), lease_ms: Some(250), protocol: PROTOCOL, cluster, member: 3, store: 7, purpose: Purpose::Append, status: None };
            let mut frame = Frame::json(FrameKind::Hello, 0, &hello).unwrap();
            prop_assert_eq!(&frame.parse::<Hello>().unwrap(), &hello);
            if let Some(byte) = frame.body.get_mut(at) {
                *byte = to;
            }
            parse_everything(&frame);
        }
    }
}
