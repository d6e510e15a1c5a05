//! Notifies systemd that the daemon is ready or stopping (sd_notify(3): one datagram to `$NOTIFY_SOCKET`).
//!
//! With `Type=notify`, a dependent unit starts when the supervisor serves requests, not when it is forked. A failure here never stops
//! the daemon, which also runs without systemd.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Sends `READY=1`. Does nothing without systemd.
///
/// # Errors
/// If systemd gave a socket and it cannot be written.
pub fn ready() -> io::Result<()> {
    send("READY=1")
}

/// Sends `STOPPING=1`. Does nothing without systemd.
///
/// # Errors
/// If systemd gave a socket and it cannot be written.
pub fn stopping() -> io::Result<()> {
    send("STOPPING=1")
}

fn send(state: &str) -> io::Result<()> {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    // A name that begins with '@' lives in the abstract namespace of unix(7).
    let address = match path.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&path)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}
