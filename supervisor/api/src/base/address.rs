//! Parses network addresses.

/// Splits `host:port`, with an IPv6 address in brackets. `None` if `addr` is malformed.
pub fn host_port(addr: &str) -> Option<(&str, u16)> {
    let (host, port) = addr.rsplit_once(':')?;
    let port: u16 = port.parse().ok().filter(|port| *port != 0)?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let fits = !host.is_empty()
        && host.len() <= 253
        && addr.len() <= 253 + "[]:65535".len()
        && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-:".contains(&b));
    fits.then_some((host, port))
}
