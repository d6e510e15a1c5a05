//! TCP connections, including device connections that never deliver data late (R5).
//!
//! Why it exists: Linux retransmits for about 15 minutes, and for over a minute from a closed socket. Without a shorter limit, a lost and
//! abandoned power-off would arrive when the network recovers. What it never does: recall packets that have left this machine.

use crate::resolver;
use futures::stream::{FuturesUnordered, StreamExt};
use socket2::SockRef;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Connect timeout per address, long enough for at least two SYNs. The peer's kernel replies to them even if its server is slow.
const CONNECT_MAX: Duration = Duration::from_millis(2500);
/// If connecting takes this long, the name's next address is tried in parallel (RFC 8305, 5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// How long the kernel retransmits to a device, even if this process is frozen. That allows three retransmissions on a local network.
/// `power_effect_max` and `provider_effect_max` must cover this time.
pub const RETRANSMIT_MAX: Duration = Duration::from_secs(2);

/// Opens an ordinary connection to `host:port`.
///
/// # Errors
/// The last address's error, if all addresses fail.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_any(resolver::resolve_address(address).await?).await
}

async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let (mut untried, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
    let mut failure = io::Error::other("the name has no address");
    loop {
        attempts.extend(untried.next().map(|address| timeout(CONNECT_MAX, TcpStream::connect(address))));
        tokio::select! {
            biased;
            attempt = attempts.next() => match attempt {
                Some(Ok(Ok(stream))) => return stream.set_nodelay(true).map(|()| stream),
                Some(Ok(Err(error))) => failure = error,
                Some(Err(_)) => failure = io::Error::new(io::ErrorKind::TimedOut, "connection timed out"),
                None => return Err(failure),
            },
            () = sleep(NEXT_ADDRESS_AFTER), if untried.len() > 0 => {}
        }
    }
}

/// A connection to a device. Undelivered data is discarded on drop, on process exit, and after [`RETRANSMIT_MAX`].
#[derive(Debug)]
pub struct DeviceStream(TcpStream);

impl DeviceStream {
    /// # Errors
    /// As [`connect`].
    pub async fn connect(address: &str) -> io::Result<DeviceStream> {
        let stream = connect(address).await?;
        let socket = SockRef::from(&stream);
        socket.set_linger(Some(Duration::ZERO))?;
        socket.set_tcp_user_timeout(Some(RETRANSMIT_MAX))?;
        Ok(DeviceStream(stream))
    }
}

impl Drop for DeviceStream {
    fn drop(&mut self) {
        // Send a FIN before the reset, so that the device sees a normal close and logs no error. Fails only if already closed.
        SockRef::from(&self.0).shutdown(Shutdown::Write).unwrap_or_default();
    }
}

impl AsyncRead for DeviceStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for DeviceStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn a_silent_address_times_out_and_does_not_hide_the_next() {
        // A listener with a full backlog drops SYNs.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let _filler = TcpStream::connect(silent).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        assert_eq!(connect_any(vec![silent, open]).await.unwrap().peer_addr().unwrap(), open);
        assert_eq!(connect_any(vec![silent]).await.unwrap_err().to_string(), "connection timed out");
    }
}
