//! Opens a member's directory, checks its owner, and refuses to start empty where a store used to be.
//!
//! Why it exists: a member that lost its store lost its vote. If it started empty under its old id it could vote a second time in a term, or
//! help to elect a leader that lacks committed entries. So a marker file outside the store records that a store existed, and a lock keeps a
//! second process out.
//! What it never does: delete or repair anything.

use crate::base::environment::BlockStore;
use crate::storage::disk::{DiskError, RaftDisk};
use atomic_file::Attributes;
use policies::{MemberId, causes};
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const STORE: &str = "raft.redb";
const STORE_NEW: &str = "raft.redb.new";
const MARKER: &str = "member";
const LOCK: &str = "lock";

/// Identifies a store and its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreIdentity {
    pub(crate) member: MemberId,
    pub(crate) cluster: String,
    /// Chosen at random when the store was created. Peers record it, and refuse the same member id with a different store.
    pub(crate) store: u64,
}

/// Why a member's store cannot be opened. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("invalid member configuration")]
    Config(#[from] crate::base::config::BadConfig),
    #[error("cannot {doing} {}", path.display())]
    Files {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is in use by another process; stop that one first", path.display())]
    InUse { path: PathBuf },
    #[error("the store of {me} is gone: {} is missing, but {me} has been part of a cluster. {}", path.display(), remedy(*me))]
    Missing { path: PathBuf, me: MemberId },
    #[error("the store {} of {me} cannot be used: {what}. {}", path.display(), remedy(*me))]
    Damaged {
        path: PathBuf,
        me: MemberId,
        /// What is wrong, with its causes.
        what: String,
    },
    #[error(
        "{} belongs to member {found_member} of cluster {found_cluster:?}, not to {member} of {cluster:?}; \
         give this member its own directory",
        path.display()
    )]
    NotOurs {
        path: PathBuf,
        member: MemberId,
        cluster: String,
        found_member: MemberId,
        found_cluster: String,
    },
    #[error("cannot listen for other members on {address}")]
    Listen {
        address: std::net::SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("cannot start the Raft core: {0}")]
    Core(String),
}

fn remedy(me: MemberId) -> String {
    format!(
        "It must not start empty under the same id, because it could vote twice: run `hactl member \
         remove {me}` on another member, delete the directory, and join again under a new id"
    )
}

/// Classifies an error from opening the store in `dir`. A transient error must not be reported as damage, because the remedy for damage
/// is to remove the member.
pub(crate) fn damaged(dir: &Path, me: MemberId, error: &DiskError) -> OpenError {
    let path = dir.join(STORE);
    let what = causes(error);
    if let DiskError::Engine { source, .. } = error {
        if matches!(**source, redb::Error::DatabaseAlreadyOpen) {
            return OpenError::InUse { path: dir.to_owned() };
        }
        if let redb::Error::Io(cause) = &**source
            && !is_content(cause.kind())
        {
            return OpenError::Files { doing: "read", path, source: io::Error::new(cause.kind(), what) };
        }
    }
    OpenError::Damaged { path, me, what }
}

/// Whether an I/O error concerns the file's content rather than access to the file.
fn is_content(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

/// An open store directory. Dropping it releases the lock.
#[derive(Debug)]
pub(crate) struct StoreDir {
    pub(crate) disk: RaftDisk,
    pub(crate) identity: StoreIdentity,
    /// The store has never voted or stored an entry.
    pub(crate) fresh: bool,
    /// See [`created_at`].
    pub(crate) created_at: Option<u64>,
    /// Held while the directory is open. `None` on a block store, which needs no lock.
    pub(crate) lock: Option<DirLock>,
}

/// Opens the store in `dir`, or creates it if there is no trace of an earlier one.
pub(crate) fn open(dir: &Path, member: MemberId, cluster: &str) -> Result<StoreDir, OpenError> {
    let files = |doing, path: &Path| {
        let path = path.to_owned();
        move |source| OpenError::Files { doing, path, source }
    };
    std::fs::create_dir_all(dir).map_err(files("create", dir))?;
    let lock = lock(dir)?;
    let (store, marker) = (dir.join(STORE), dir.join(MARKER));
    let exists = |path: &Path| path.try_exists().map_err(files("access", path));
    match (exists(&store)?, exists(&marker)?) {
        (false, true) => return Err(OpenError::Missing { path: store, me: member }),
        (false, false) => {
            let identity = StoreIdentity { member, cluster: cluster.to_owned(), store: rand::random() };
            create(dir, &identity)?;
        }
        (true, _) => {}
    }
    let damaged = |error: DiskError| damaged(dir, member, &error);
    let (disk, identity) = RaftDisk::open(&store).map_err(damaged)?;
    if identity.member != member || identity.cluster != cluster {
        return Err(OpenError::NotOurs {
            path: dir.to_owned(),
            member,
            cluster: cluster.to_owned(),
            found_member: identity.member,
            found_cluster: identity.cluster,
        });
    }
    // The marker is written after the store and before the first vote, so it never refers to a store that did not exist.
    if !exists(&marker)? {
        let text = format!("member {} of cluster {:?}, store {:016x}\n", member, cluster, identity.store);
        atomic_file::replace(&marker, &marker.with_extension("new"), text.as_bytes(), Attributes::DEFAULT)
            .map_err(files("write", &marker))?;
    }
    let fresh = disk.is_fresh().map_err(damaged)?;
    Ok(StoreDir { disk, identity, fresh, created_at: created_at(dir), lock: Some(lock) })
}

/// The creation time of the store file, if the file system records it. Any copy of the file has a different creation time, however it was
/// made.
pub(crate) fn created_at(dir: &Path) -> Option<u64> {
    let created = dir.join(STORE).metadata().and_then(|file| file.created()).ok()?;
    u64::try_from(created.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos()).ok()
}

/// Like [`open`], on a block store. The caller guarantees that the block store never belonged to another member and is empty only on first
/// use.
pub(crate) fn open_on(
    block_store: &Arc<dyn BlockStore>,
    member: MemberId,
    cluster: &str,
) -> Result<StoreDir, OpenError> {
    let damaged = |error: DiskError| damaged(Path::new("the medium"), member, &error);
    let unread = |error| DiskError::Inconsistent(format!("cannot access the store: {error}"));
    if block_store.is_empty().map_err(unread).map_err(damaged)? {
        let identity = StoreIdentity { member, cluster: cluster.to_owned(), store: rand::random() };
        RaftDisk::create_on(block_store, &identity).map_err(damaged)?;
    }
    let (disk, identity) = RaftDisk::open_on(block_store).map_err(damaged)?;
    let fresh = disk.is_fresh().map_err(damaged)?;
    Ok(StoreDir { disk, identity, fresh, created_at: block_store.created_at(), lock: None })
}

/// An exclusive lock on the directory, released on drop.
///
/// The file is unlocked explicitly, because closing it is not enough: a child process that another thread is starting has a copy of the
/// descriptor until its `exec`, and flock(2) holds until the last copy is closed *or* one of them is unlocked.
#[derive(Debug)]
pub(crate) struct DirLock(pub(crate) File);

impl Drop for DirLock {
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::warn!(%error, "cannot unlock the store's directory");
        }
    }
}

fn lock(dir: &Path) -> Result<DirLock, OpenError> {
    let path = dir.join(LOCK);
    let files = |source| OpenError::Files { doing: "lock", path: path.clone(), source };
    let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(files)?;
    match lock.try_lock() {
        Ok(()) => Ok(DirLock(lock)),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(source)) => Err(files(source)),
    }
}

/// Creates the store under a temporary name first, so that a crash leaves either nothing or a complete store.
fn create(dir: &Path, identity: &StoreIdentity) -> Result<(), OpenError> {
    let new = dir.join(STORE_NEW);
    let files = |doing| {
        let path = new.clone();
        move |source| OpenError::Files { doing, path, source }
    };
    match std::fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(files("remove")(error)),
        Ok(()) | Err(_) => {}
    }
    let failed = |error: DiskError| files("create")(io::Error::other(causes(&error)));
    RaftDisk::create(&new, identity).map_err(failed)?;
    std::fs::rename(&new, dir.join(STORE)).map_err(files("rename"))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(files("sync the directory of"))
}
