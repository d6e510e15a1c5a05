//! Distance between members: a relay in this program that delays TCP connections.
//!
//! Why it exists: many kernels are built without netem.
//! What it never does: delay anything but the members' own protocol, or limit the rate.

use super::net::Host;
use demo::harness::error::{HarnessError, system};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const READ_BYTES: usize = 64 << 10;

/// Passes connections on to one address. Dropping it closes them.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    _task: JoinSet<()>,
}

impl Relay {
    pub(crate) async fn to(target: SocketAddr, round_trip: Duration) -> Result<Relay, HarnessError> {
        let listener = TcpListener::bind((Host::Operator.address(), 0)).await;
        let listener = listener.map_err(system("open the relay's port".to_owned()))?;
        let address = listener.local_addr().map_err(system("read the relay's port".to_owned()))?;

        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((caller, _)) = listener.accept().await {
                // A connection that breaks is closed, which is all that its two ends need to know.
                while connections.try_join_next().is_some() {}
                connections.spawn(relay(caller, target, round_trip));
            }
        });
        Ok(Relay { address, _task: task })
    }
}

async fn relay(caller: TcpStream, target: SocketAddr, round_trip: Duration) -> io::Result<()> {
    // TCP's own handshake.
    sleep(round_trip).await;
    let called = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    called.set_nodelay(true)?;

    let ((from_caller, to_caller), (from_called, to_called)) = (caller.into_split(), called.into_split());
    let one_way = round_trip / 2;
    tokio::try_join!(delay(from_caller, to_called, one_way), delay(from_called, to_caller, one_way))?;
    Ok(())
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, by: Duration) -> io::Result<()> {
    let (queue, mut queued) = mpsc::unbounded_channel();
    let reading = async move {
        loop {
            let mut bytes = Vec::with_capacity(READ_BYTES);
            if from.read_buf(&mut bytes).await? == 0 || queue.send((Instant::now() + by, bytes)).is_err() {
                return io::Result::Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((due, bytes)) = queued.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(drop)
}
