//! A network in memory with a rate, a delay and a largest packet. All connections share its one queue, as on a congested uplink.

use parking_lot::Mutex;
use raft_store::base::environment::{BoxFuture, Dialer, IdentityCheck, Incoming, Listener, PeerStream};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// Larger than any frame, so that each write is read whole.
const BUFFER_BYTES: usize = 2 << 20;

#[derive(Clone, Copy, Default)]
pub(crate) struct Conditions {
    pub(crate) bytes_per_second: Option<u32>,
    pub(crate) round_trip: Duration,
    /// A larger write is lost, and so is all that follows on its connection.
    pub(crate) write_bytes_max: Option<usize>,
    /// No member announces that it reads parts, and none grants a long lease.
    pub(crate) is_release_0_3: bool,
}

#[derive(Default)]
struct State {
    conditions: Conditions,
    busy_until: Option<Instant>,
    carried: usize,
    listeners: BTreeMap<u64, mpsc::UnboundedSender<(u64, DuplexStream)>>,
}

#[derive(Clone, Default)]
pub(crate) struct Wire(Arc<Mutex<State>>);

impl Wire {
    pub(crate) fn set(&self, conditions: Conditions) {
        self.0.lock().conditions = conditions;
    }

    /// All bytes that were delivered or are on their way.
    pub(crate) fn carried(&self) -> usize {
        self.0.lock().carried
    }

    pub(crate) fn plug(&self, member: u64) -> (Arc<dyn Dialer>, Box<dyn Listener>) {
        let (calls, called) = mpsc::unbounded_channel();
        self.0.lock().listeners.insert(member, calls);
        (Arc::new(Plug { wire: self.clone(), member }), Box::new(Socket(Arc::new(called.into()))))
    }

    /// When `bytes` arrive, if they do.
    fn send(&self, bytes: &mut [u8]) -> Option<Instant> {
        let mut state = self.0.lock();
        let conditions = state.conditions;
        if conditions.write_bytes_max.is_some_and(|max| bytes.len() > max) {
            return None;
        }
        for key in ["reads_parts", "long_lease_ms"].map(str::as_bytes) {
            // Calls that overlap may share a write.
            while conditions.is_release_0_3
                && let Some(at) = bytes.windows(key.len()).position(|window| window == key)
            {
                bytes[at] = b'_';
            }
        }

        let size = u32::try_from(bytes.len()).unwrap();
        let takes =
            conditions.bytes_per_second.map_or(Duration::ZERO, |rate| Duration::from_secs(1) * size / rate);
        let now = Instant::now();
        let sent = state.busy_until.map_or(now, |busy| busy.max(now)) + takes;
        state.busy_until = Some(sent);
        state.carried += bytes.len();
        Some(sent + conditions.round_trip / 2)
    }

    async fn carry(self, mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>) {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let sending = async move {
            let (mut bytes, mut is_stuck) = (Vec::with_capacity(BUFFER_BYTES), false);
            while from.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
                let arrival = if is_stuck { None } else { self.send(&mut bytes) };
                is_stuck = arrival.is_none_or(|at| queue.send((at, bytes.clone())).is_err());
                bytes.clear();
            }
        };
        let delivering = async move {
            while let Some((arrival, bytes)) = queued.recv().await {
                sleep_until(arrival).await;
                to.write_all(&bytes).await?;
            }
            to.shutdown().await
        };
        // A write fails when the other end has closed, which is part of the play.
        drop(tokio::join!(sending, delivering));
    }
}

struct Plug {
    wire: Wire,
    member: u64,
}

impl Dialer for Plug {
    fn dial(&self, member: u64, _address: &str) -> BoxFuture<io::Result<Box<dyn PeerStream>>> {
        let (wire, from) = (self.wire.clone(), self.member);
        Box::pin(async move {
            // TCP and TLS take a round trip each.
            let delay = 2 * wire.0.lock().conditions.round_trip;
            sleep(delay).await;

            let ((ours, near), (theirs, far)) =
                (tokio::io::duplex(BUFFER_BYTES), tokio::io::duplex(BUFFER_BYTES));
            let is_open =
                wire.0.lock().listeners.get(&member).is_some_and(|it| it.send((from, theirs)).is_ok());
            if !is_open {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let ((from_near, to_near), (from_far, to_far)) = (tokio::io::split(near), tokio::io::split(far));
            tokio::spawn(wire.clone().carry(from_near, to_far));
            tokio::spawn(wire.carry(from_far, to_near));
            Ok(Box::new(ours) as Box<dyn PeerStream>)
        })
    }
}

struct Socket(Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<(u64, DuplexStream)>>>);

impl Listener for Socket {
    fn accept(&self) -> BoxFuture<io::Result<Incoming>> {
        let called = Arc::clone(&self.0);
        Box::pin(async move {
            let (from, stream) = called.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
            let is_member: IdentityCheck = Box::new(move |member| member == from);
            let authenticated = async move { Ok((Box::new(stream) as Box<dyn PeerStream>, is_member)) };
            Ok(Incoming { from: from.to_string(), authenticated: Box::pin(authenticated) })
        })
    }
}
