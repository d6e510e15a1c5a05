//! Entry points for the fuzz harness (`chaos_tests::fuzzing`): every parser of untrusted input in this crate.
//!
//! Why it exists: the types for frames, records and the store file are private, and the harness only needs to know whether an input was
//! accepted and what it was parsed as. So each function returns its input re-encoded, and parsing that again must give the same result.
//! What it never does: run in the product, or decide anything.

use crate::base::environment::{BlockStore, MemoryBlockStore, RedbBackend};
use crate::base::frame::{
    self, AppendReply, AppendRequest, BallotReply, BallotRequest, CampaignRequest, ErrorReply,
    FRAME_BYTES_MAX, Frame, FrameKind, HELLO_BYTES_MAX, Hello, Welcome,
};
use crate::base::record;
use crate::base::types::{Entry, EntryContent, LogEntry, LogId, SnapshotHead, SnapshotMeta, Vote};
use crate::storage::disk::{RaftDisk, engine_settings};
use crate::storage::identity::StoreIdentity;
use policies::{ClusterState, Proposal, causes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The maximum frame sizes: for the hello, and for all later frames.
pub const FRAME_MAX: (usize, usize) = (HELLO_BYTES_MAX, FRAME_BYTES_MAX);

/// Reads one frame from a stream, and returns its full encoding and its body.
///
/// # Errors
/// The error that would close the connection.
pub fn read_frame(stream: &mut &[u8], max: usize) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let reading = pin!(frame::read(stream, max));
    // Reading from a slice is always ready.
    let Poll::Ready(frame) = reading.poll(&mut Context::from_waker(Waker::noop())) else {
        return Err(io::Error::other("a slice that is not ready"));
    };
    let frame = frame?;
    Ok((frame.encode().map_err(io::Error::other)?, frame.body))
}

/// Parses a frame's body and re-encodes the frame; `None` if the body is invalid for its kind.
pub fn content(frame: &[u8]) -> Option<Vec<u8>> {
    let frame = Frame::decode(frame.get(4..)?).ok()?;
    let reencoded = match frame.kind {
        FrameKind::Hello => json::<Hello>(&frame)?,
        FrameKind::Welcome => json::<Welcome>(&frame)?,
        FrameKind::Refused | FrameKind::Failed => json::<ErrorReply>(&frame)?,
        FrameKind::Append => json_of(&frame, &through_openraft(frame.parse::<AppendRequest>().ok()?))?,
        FrameKind::Vote => json::<BallotRequest>(&frame)?,
        FrameKind::Snapshot => {
            let (mut chunk, data) = frame::parse_snapshot(&frame).ok()?;
            let id = std::mem::take(&mut chunk.head.id);
            chunk.head = SnapshotHead { id, ..SnapshotHead::from(&SnapshotMeta::from(chunk.head)) };
            Frame { id: frame.id, ..frame::snapshot_frame(&chunk, &data).ok()? }
        }
        FrameKind::Campaign => json::<CampaignRequest>(&frame)?,
        // Only the caller would know which reply to expect, so try all three.
        FrameKind::Reply => json::<AppendReply>(&frame)
            .or_else(|| json::<BallotReply>(&frame))
            .or_else(|| json::<Vote>(&frame))?,
        FrameKind::Message | FrameKind::Part => frame,
    };
    reencoded.encode().ok()
}

fn json<T: DeserializeOwned + Serialize>(frame: &Frame) -> Option<Frame> {
    json_of(frame, &frame.parse::<T>().ok()?)
}

fn json_of<T: Serialize>(frame: &Frame, value: &T) -> Option<Frame> {
    Frame::json(frame.kind, frame.id, value).ok()
}

/// Converts the entries to openraft's types and back, as on their way to the log.
fn through_openraft(append: AppendRequest) -> AppendRequest {
    let entries = append.entries.into_iter().map(round_trip).collect();
    AppendRequest { entries, ..append }
}

fn round_trip(entry: LogEntry) -> LogEntry {
    LogEntry::from(&Entry::from(entry))
}

/// Prepends a valid record header to `json`.
pub fn with_record_header(json: &[u8]) -> Vec<u8> {
    [&record::head(record::VERSION, json)[..], json].concat()
}

/// A frame of this kind, as it goes over the wire.
pub fn framed(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len().saturating_add(9)).unwrap_or(u32::MAX);
    [&length.to_be_bytes()[..], &[kind], &7_u64.to_be_bytes(), body].concat()
}

/// Parses a log record, and returns it re-encoded together with its proposal.
///
/// # Errors
/// If the record is invalid.
pub fn log_record(bytes: &[u8]) -> Result<(Vec<u8>, Option<Proposal>), String> {
    let entry = round_trip(record::decode(bytes).map_err(|error| causes(&error))?);
    let reencoded = record::encode(&entry).map_err(|error| causes(&error))?;
    let proposal = match entry.content {
        EntryContent::Proposal(proposal) => Some(proposal),
        EntryContent::Blank | EntryContent::Members(_) => None,
    };
    Ok((reencoded, proposal))
}

/// Parses snapshot data, and returns it re-encoded together with the state.
///
/// # Errors
/// If the data is invalid.
pub fn snapshot(bytes: &[u8]) -> Result<(Vec<u8>, ClusterState), String> {
    let state: ClusterState = record::decode(bytes).map_err(|error| causes(&error))?;
    Ok((record::encode(&state).map_err(|error| causes(&error))?, state))
}

/// Formats the relevant content of a store as text.
fn dump(disk: &RaftDisk, identity: &StoreIdentity) -> Result<String, String> {
    let describe = |error: crate::storage::disk::DiskError| causes(&error);
    let (vote, entries) =
        (disk.vote().map_err(describe)?, disk.entries(0, u64::MAX, usize::MAX).map_err(describe)?);
    let (bounds, snapshot) = (disk.bounds().map_err(describe)?, disk.snapshot().map_err(describe)?);
    let known = disk.peer_stores().map_err(describe)?;
    Ok(format!("{identity:?} {vote:?} {bounds:?} {known:?} {snapshot:?} {entries:?}"))
}

/// Reads a store's file.
///
/// # Errors
/// If the file is not a valid store.
pub fn store(file: &[u8]) -> Result<String, String> {
    if file.is_empty() {
        return Err("an empty file is never opened".to_owned());
    }
    let memory = MemoryBlockStore::of(file).map_err(|error| causes(&error))?;
    let db = engine_settings().create_with_backend(RedbBackend(Arc::new(memory)));
    let db = db.map_err(|error| causes(&error))?;
    let (disk, identity) = RaftDisk::from_database(db).map_err(|error| causes(&error))?;
    dump(&disk, &identity)
}

/// Makes several writes, and returns the store's dump and file content after each, as a crash would leave them. The last file was closed
/// cleanly.
///
/// # Errors
/// If the store cannot be created or written.
pub fn stores() -> Result<Vec<(String, Vec<u8>)>, String> {
    let describe = |error: crate::storage::disk::DiskError| causes(&error);
    let memory = Arc::new(MemoryBlockStore::default());
    let identity = StoreIdentity { member: policies::MemberId(3), cluster: "fuzz".to_owned(), store: 7 };
    let block_store: Arc<dyn BlockStore> = Arc::clone(&memory) as _;
    let open = || engine_settings().create_with_backend(RedbBackend(Arc::clone(&block_store)));
    RaftDisk::fill(&open().map_err(|error| causes(&error))?, &identity).map_err(describe)?;
    let (disk, identity) =
        RaftDisk::from_database(open().map_err(|error| causes(&error))?).map_err(describe)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|error| causes(&error))?;
    let file = || memory.bytes().map_err(|error| causes(&error));
    let mut stores = vec![(dump(&disk, &identity)?, file()?)];
    for round in 0..4_u64 {
        let id = |index| LogId { term: 1 + round, member: 3, index };
        let entries: Vec<_> =
            (0..6).map(|at| LogEntry { id: id(round * 6 + at), content: EntryContent::Blank }).collect();
        runtime.block_on(disk.append(&entries)).map_err(describe)?;
        stores.push((dump(&disk, &identity)?, file()?));
        runtime
            .block_on(disk.save_vote(Vote { term: 2 + round, member: 3, committed: false }))
            .map_err(describe)?;
        stores.push((dump(&disk, &identity)?, file()?));
    }
    let last = dump(&disk, &identity)?;
    disk.close();
    stores.push((last, file()?));
    Ok(stores)
}
