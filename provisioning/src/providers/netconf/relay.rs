//! Carries the bytes of `ssh` over this member's own connection to the switch (R5).
//!
//! Why it exists: ssh checks no permit, and its socket would retransmit a change for minutes after it was given up.
//! What it never does: run in the background. Bytes move only while the caller waits for an answer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use transport::tcp::DeviceStream;
use vocabulary::{Permit, Refusal};

pub(super) struct Relay {
    ssh: TcpStream,
    switch: DeviceStream,
    to_switch: Vec<u8>,
    to_ssh: Vec<u8>,
    /// Bytes written to the switch so far.
    pub(super) sent: usize,
}

pub(super) enum RelayEnd {
    Closed,
    Failed(io::Error),
    NotPermitted(Refusal),
}

impl Relay {
    pub(super) fn new(ssh: TcpStream, switch: DeviceStream) -> Relay {
        Relay { ssh, switch, to_switch: vec![], to_ssh: vec![], sent: 0 }
    }

    /// Copies in both directions, and checks the permit right before each write to the switch.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, permit: Option<&dyn Permit>) -> Poll<RelayEnd> {
        while let Poll::Ready(copied) = copy(cx, &mut self.switch, &mut self.to_ssh, &mut self.ssh, None) {
            if let Err(end) = copied {
                return Poll::Ready(end);
            }
        }
        loop {
            match ready!(copy(cx, &mut self.ssh, &mut self.to_switch, &mut self.switch, permit)) {
                Ok(bytes) => self.sent += bytes,
                Err(end) => return Poll::Ready(end),
            }
        }
    }
}

/// Makes one write, and returns its length.
fn copy(
    cx: &mut Context<'_>,
    from: &mut (impl AsyncRead + Unpin),
    pending: &mut Vec<u8>,
    to: &mut (impl AsyncWrite + Unpin),
    permit: Option<&dyn Permit>,
) -> Poll<Result<usize, RelayEnd>> {
    if pending.is_empty() {
        let mut bytes = [0; 16 * 1024];
        let mut read = ReadBuf::new(&mut bytes);
        ready!(Pin::new(from).poll_read(cx, &mut read)).map_err(RelayEnd::Failed)?;
        if read.filled().is_empty() {
            return Poll::Ready(Err(RelayEnd::Closed));
        }
        pending.extend_from_slice(read.filled());
    }
    permit.map_or(Ok(()), Permit::check).map_err(RelayEnd::NotPermitted)?;
    let written = ready!(Pin::new(to).poll_write(cx, pending)).map_err(RelayEnd::Failed)?;
    pending.drain(..written);
    Poll::Ready(Ok(written))
}
