//! A TCP connection on which all calls share one deadline, so that an answer that trickles in cannot extend a check.

use super::failure::Failure;
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// How much of an answer is searched for the result.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Limits on reading the rest of an answer once the result is known. Lower: more connections end in a reset, which servers log. Higher:
/// a server that keeps the connection open delays the result for longer.
const REST_BYTES_MAX: u64 = 1 << 20;
const REST_MAX: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(Instant);

impl Deadline {
    pub(super) fn after(limit: Duration) -> Deadline {
        Deadline(Instant::now() + limit)
    }

    pub(super) fn left(self) -> io::Result<Duration> {
        let left = self.0.saturating_duration_since(Instant::now());
        // A socket takes a timeout below a microsecond for none at all.
        if left < Duration::from_micros(1) { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
    }

    /// This deadline, but at most `limit` from now.
    pub(super) fn at_most(self, limit: Duration) -> Deadline {
        Deadline(self.0.min(Instant::now() + limit))
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    deadline: Deadline,
}

impl Connection {
    pub(super) fn open(server: SocketAddr, deadline: Deadline) -> Result<Connection, Failure> {
        Connection::open_from(None, server, deadline)
    }

    /// Without a `source`, the kernel chooses one.
    pub(super) fn open_from(
        source: Option<IpAddr>,
        server: SocketAddr,
        deadline: Deadline,
    ) -> Result<Connection, Failure> {
        let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
        socket.set_tcp_nodelay(true)?;
        if let Some(source) = source {
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }

        match socket.connect_timeout(&server.into(), deadline.left()?) {
            Ok(()) => Ok(Connection { stream: socket.into(), deadline }),
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable) =>
            {
                Err(Failure::NotListening(server.ip()))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn set_deadline(&mut self, deadline: Deadline) {
        self.deadline = deadline;
    }

    /// Leaves only the time for [`discard_rest`].
    pub(super) fn shorten_deadline(&mut self) {
        self.deadline = self.deadline.at_most(REST_MAX);
    }

    /// Closes the connection after the server has.
    pub(super) fn close(mut self) {
        self.stream.shutdown(Shutdown::Write).ok();
        self.shorten_deadline();
        discard_rest(self, None);
    }

    /// Repeats a call that a signal has interrupted, or whose socket timeout has ended a little early.
    fn until_deadline<T>(
        &self,
        mut call: impl FnMut(&TcpStream, Duration) -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match call(&self.stream, self.deadline.left()?) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                result => return result,
            }
        }
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.until_deadline(|mut stream, left| {
            stream.set_read_timeout(Some(left))?;
            stream.read(buffer)
        })
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.until_deadline(|mut stream, left| {
            stream.set_write_timeout(Some(left))?;
            stream.write(bytes)
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads until `find` has a result for all that was received so far.
pub(super) fn read_until<T>(
    mut stream: impl Read,
    mut find: impl FnMut(&[u8]) -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let mut received = vec![];
    let mut buffer = [0; 4096];

    while received.len() < ANSWER_BYTES_MAX {
        let length = stream.read(&mut buffer)?;
        if length == 0 {
            return Err(Failure::Closed);
        }

        received.extend(buffer.iter().take(length));
        if let Some(found) = find(&received)? {
            return Ok(found);
        }
    }

    let kib = ANSWER_BYTES_MAX >> 10;
    Err(Failure::BadAnswer(format!(
        "no result in the answer's first {kib} KiB; check which program has the port"
    )))
}

/// Reads `length` bytes, or else to the end. Closing with unread data would reset the connection. Errors no longer matter.
pub(super) fn discard_rest(stream: impl Read, length: Option<u64>) {
    let length = length.map_or(REST_BYTES_MAX, |it| it.min(REST_BYTES_MAX));
    io::copy(&mut stream.take(length), &mut io::sink()).ok();
}

/// A server for the protocols' tests. It sends a fixed answer in pieces, and records what it is sent.
#[cfg(test)]
pub(super) struct ScriptedServer<'a> {
    answer: &'a [u8],
    piece_bytes: usize,
    pub(super) request: Vec<u8>,
}

#[cfg(test)]
impl<'a> ScriptedServer<'a> {
    pub(super) fn new(answer: &'a [u8], piece_bytes: usize) -> Self {
        ScriptedServer { answer, piece_bytes, request: vec![] }
    }
}

#[cfg(test)]
impl Read for ScriptedServer<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.answer.by_ref().take(self.piece_bytes as u64).read(buffer)
    }
}

#[cfg(test)]
impl Write for ScriptedServer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.request.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_answer_is_not_read_to_its_end() {
        let mut longest = 0;
        let result = read_until(io::repeat(b'a'), |received| {
            longest = received.len();
            Ok(None::<()>)
        });

        assert!(matches!(result, Err(Failure::BadAnswer(_))));
        assert_eq!(longest, ANSWER_BYTES_MAX);
    }
}
