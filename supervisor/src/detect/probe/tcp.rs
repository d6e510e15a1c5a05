//! One TCP connection attempt, on a socket whose error queue can be read after a failure.

use super::reply::{self, PacketReply};
use policies::ProbeFault;
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Returns the reply, and the connection if there is one. An error means a local failure.
pub(super) async fn connect(to: SocketAddr) -> io::Result<(PacketReply, Option<TcpStream>)> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    reply::prepare(&socket, to.ip())?;
    if let Err(error) = socket.connect(&to.into())
        && error.raw_os_error() != Some(nix::libc::EINPROGRESS)
    {
        return Err(error);
    }
    let stream = TcpStream::from_std(socket.into())?;
    let outcome = || {
        // Take the socket error before reading the error queue: the kernel queues the ICMP message before it sets the error, and reading the
        // queue clears the error.
        let error = stream.take_error()?;
        match reply::queued(&stream, to.ip())?.or(error.as_ref().map(without_sender)) {
            Some(reply) => Ok((reply, false)),
            None if stream.peer_addr().is_ok() => Ok((PacketReply::Alive, true)),
            None => Err(io::Error::from(ErrorKind::WouldBlock)),
        }
    };
    let (reply, connected) = stream.async_io(Interest::WRITABLE | Interest::ERROR, outcome).await?;
    Ok((reply, connected.then_some(stream)))
}

fn without_sender(error: &io::Error) -> PacketReply {
    match error.kind() {
        // A reset comes from the node's kernel (RFC 9293 §3.5.2).
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            PacketReply::Alive
        }
        ErrorKind::TimedOut => PacketReply::Nothing,
        ErrorKind::NetworkUnreachable => PacketReply::Returned(ProbeFault::NoRoute, error.to_string()),
        // An old kernel queues no ICMP errors for TCP, so the sender is unknown. It may be the node's own firewall, so the error does not
        // count as silence.
        _ => PacketReply::Returned(ProbeFault::Filtered, error.to_string()),
    }
}
