//! The store's environment: block storage, connections to other members, and workers for slow tasks.
//!
//! Why it exists: the simulation must run exactly the production code, so the environment is injected. [`crate::Store::open`] supplies
//! a real machine; a simulation supplies one with faults.
//! What it never does: distinguish a real machine from a simulated one.

use redb::backends::InMemoryBackend;
use redb::{BackendError, StorageBackend};
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Byte storage for a store. Writes are durable only after a sync.
pub trait BlockStore: Debug + Send + Sync + 'static {
    /// Length in bytes.
    ///
    /// # Errors
    /// The device failed.
    fn len(&self) -> io::Result<u64>;
    /// Whether nothing was ever written.
    ///
    /// # Errors
    /// The device failed.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `out` with the bytes from `offset` on; past the end is an error.
    ///
    /// # Errors
    /// The device failed, or there are fewer bytes.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Writes `data` at `offset`.
    ///
    /// # Errors
    /// The device failed; the stored bytes are then undefined.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Truncates, or extends with zeros.
    ///
    /// # Errors
    /// The device failed.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Returns when all writes are durable.
    ///
    /// # Errors
    /// The device failed; what was written since the last sync may be lost.
    fn sync(&self) -> io::Result<()>;
    /// How long the next transaction will take.
    fn latency(&self) -> Duration;
    /// The creation time, if known. A copy of the store has a different creation time.
    fn created_at(&self) -> Option<u64> {
        None
    }
}

/// A byte stream to or from another member.
pub trait PeerStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> PeerStream for S {}

/// Returns whether the peer is authenticated as the member with this number.
pub type IdentityCheck = Box<dyn Fn(u64) -> bool + Send + Sync>;

/// An incoming connection that is not authenticated yet.
pub struct Incoming {
    /// The remote address, for the log.
    pub from: String,
    /// Resolves to the stream once the peer is authenticated.
    pub authenticated: BoxFuture<io::Result<(Box<dyn PeerStream>, IdentityCheck)>>,
}

/// Opens authenticated connections to other members.
pub trait Dialer: Send + Sync + 'static {
    fn dial(&self, member: u64, address: &str) -> BoxFuture<io::Result<Box<dyn PeerStream>>>;
}

/// Accepts connections from other members. Closed on drop.
pub trait Listener: Send + Sync + 'static {
    fn accept(&self) -> BoxFuture<io::Result<Incoming>>;
}

pub struct Environment {
    pub block_store: Arc<dyn BlockStore>,
    pub dialer: Arc<dyn Dialer>,
    pub listener: Box<dyn Listener>,
}

/// Where blocking work, such as writing to disk, runs.
#[derive(Clone, Debug)]
pub(crate) enum Workers {
    /// Dedicated threads.
    Threads,
    /// Runtime tasks; a transaction takes the block store's `latency`.
    Tasks(Arc<dyn BlockStore>),
}

impl Workers {
    /// Runs work that would block the runtime.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, tokio::task::JoinError> {
        match self {
            Workers::Threads => tokio::task::spawn_blocking(work).await,
            Workers::Tasks(_) => Ok(work()),
        }
    }
}

/// Adapts a [`BlockStore`] to redb's backend trait.
#[derive(Debug)]
pub(crate) struct RedbBackend(pub(crate) Arc<dyn BlockStore>);

impl StorageBackend for RedbBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync()?)
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}

/// An in-memory block store, for copies of a file.
#[derive(Debug, Default)]
pub struct MemoryBlockStore(InMemoryBackend);

impl MemoryBlockStore {
    /// Creates a block store with this content.
    ///
    /// # Errors
    /// If the content is too large.
    pub fn of(bytes: &[u8]) -> io::Result<Self> {
        let memory = MemoryBlockStore::default();
        memory.0.set_len(bytes.len() as u64)?;
        memory.0.write(0, bytes)?;
        Ok(memory)
    }

    /// Returns the content.
    ///
    /// # Errors
    /// If the content is too large.
    pub fn bytes(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.0.len()?).map_err(io::Error::other)?];
        self.0.read(0, &mut bytes)?;
        Ok(bytes)
    }
}

impl BlockStore for MemoryBlockStore {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len()?)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        // redb's in-memory backend panics on an out-of-range read.
        let end = offset.checked_add(out.len() as u64);
        if end.is_none_or(|end| self.0.len().is_ok_and(|length| end > length)) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(self.0.read(offset, out)?)
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        Ok(self.0.write(offset, data)?)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        Ok(self.0.set_len(len)?)
    }
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}
