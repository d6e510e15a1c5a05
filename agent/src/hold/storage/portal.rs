//! The TCP address of a storage server.

use std::fmt;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The connect timeout. It allows for one lost SYN, which is repeated after a second.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(3);
/// Maximum number of addresses tried for one host name.
const ADDRESSES_MAX: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Portal<'a> {
    pub(super) host: &'a str,
    pub(super) port: u16,
}

impl Portal<'_> {
    pub(super) fn resolve(self) -> Result<Vec<SocketAddr>, String> {
        let found = (self.host, self.port).to_socket_addrs().map(Vec::from_iter);
        found.map_err(|error| format!("cannot resolve {}: {error}; check DNS, or use its address", self.host))
    }

    /// Returns the portal's first address that accepts a connection.
    pub(super) fn reach(self) -> Result<SocketAddr, String> {
        let mut reason = "it has no address".to_owned();
        for address in self.resolve()?.into_iter().take(ADDRESSES_MAX) {
            match TcpStream::connect_timeout(&address, CONNECT_MAX) {
                Ok(_) => return Ok(address),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(format!("cannot reach {self}: {reason}; check the storage and the network to it"))
    }

    /// Whether `host` and `port`, as the kernel reports them, refer to this portal.
    pub(super) fn is(self, host: &str, port: &str) -> Result<bool, String> {
        if port.parse() != Ok(self.port) {
            return Ok(false);
        }
        match host.parse::<IpAddr>() {
            Ok(ip) => Ok(self.resolve()?.iter().any(|it| it.ip() == ip)),
            Err(_) => Ok(host.eq_ignore_ascii_case(self.host)),
        }
    }

    /// The host, in brackets if it is an IPv6 address.
    pub(super) fn bracketed(self) -> String {
        if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.to_owned() }
    }
}

impl fmt::Display for Portal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.bracketed(), self.port)
    }
}
