//! Sends one GET and judges its status. It uses no proxy and follows no redirect, since either would ask another server.

use super::connection::{ANSWER_BYTES_MAX, Connection, Deadline, discard_rest, read_until};
use super::failure::Failure;
use super::tls::TlsSession;
use crate::hold::system::hosts;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::mpsc;
use std::thread;
use vocabulary::{CheckUrl, HttpUrl};

/// Of a response with more, only the status is read.
const HEADERS_MAX: usize = 256;
/// How servers that finish the handshake turn away a client without a certificate. nginx sends 400, and calls that 496 in its settings.
const NO_CERTIFICATE_STATUSES: [u16; 4] = [400, 401, 403, 496];

#[derive(Debug, PartialEq, Eq)]
struct Response {
    status: u16,
    /// The part of the body that has not been read, if its length is known.
    unread_bytes: Option<u64>,
}

pub(super) fn get(url: &CheckUrl, addresses: &[IpAddr], deadline: Deadline) -> Result<(), Failure> {
    let parts = url.parts();
    let hosts = match fixed_hosts(parts.host(), addresses) {
        Some(hosts) => hosts,
        None => resolve(parts.host(), deadline)?,
    };
    let mut connection = connect_to_first(&hosts, parts.port(), deadline)?;

    if url.is_https() {
        return get_over_tls(connection, parts);
    }

    let response = exchange(&mut connection, parts)?;
    connection.shorten_deadline();
    discard_rest(connection, response.unread_bytes);
    judge(response.status)
}

/// A server that refuses only the checker passes: it has answered, and a restart would not change its mind.
fn get_over_tls(connection: Connection, url: &HttpUrl) -> Result<(), Failure> {
    let mut session = TlsSession::over(connection, url.host())?;
    let response = match exchange(&mut session.stream, url) {
        Ok(response) => response,
        Err(Failure::TlsRefused) => return Ok(()),
        // In TLS 1.3 the request crosses the server's alert, so a reset may come first.
        Err(Failure::Closed) if session.lacks_certificate() => return Ok(()),
        Err(failure) => return Err(failure),
    };
    let is_refused = session.lacks_certificate() && NO_CERTIFICATE_STATUSES.contains(&response.status);

    session.stream.sock.shorten_deadline();
    discard_rest(&mut session.stream, response.unread_bytes);
    session.close();

    if is_refused { Ok(()) } else { judge(response.status) }
}

fn judge(status: u16) -> Result<(), Failure> {
    match status {
        ..400 => Ok(()),
        status => Err(Failure::BadAnswer(format!("HTTP status {status}; see the service's log"))),
    }
}

/// Whether the request goes to the instance's own addresses, and to no other.
pub(super) fn asks_instance(url: &CheckUrl, addresses: &[IpAddr]) -> bool {
    fixed_hosts(url.parts().host(), addresses)
        .is_some_and(|hosts| hosts.iter().all(|it| addresses.contains(it)))
}

/// Where to connect, or `None` if `host` has to be resolved. A name may lead to a load balancer or to another site, so the instance's own
/// addresses replace it.
fn fixed_hosts(host: &str, addresses: &[IpAddr]) -> Option<Vec<IpAddr>> {
    if let Ok(literal) = host.parse() {
        Some(vec![literal])
    } else if host.eq_ignore_ascii_case("localhost") {
        Some(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()])
    } else if addresses.is_empty() {
        None
    } else {
        Some(addresses.to_vec())
    }
}

/// The system's resolver takes no deadline, so it runs in a thread. A name server's fault is not the service's.
fn resolve(name: &str, deadline: Deadline) -> Result<Vec<IpAddr>, Failure> {
    let (sender, receiver) = mpsc::channel();
    let query = name.to_owned();
    thread::Builder::new().name("resolver".to_owned()).spawn(move || {
        sender.send(hosts::resolve(&query)).ok();
    })?;

    match receiver.recv_timeout(deadline.left()?) {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(_)) | Err(_) => Err(Failure::NotAsked(format!(
            "cannot resolve {name}; check `getent hosts` on the node, or write an address in the URL"
        ))),
    }
}

/// If no host accepts, returns the first one's failure.
fn connect_to_first(hosts: &[IpAddr], port: u16, deadline: Deadline) -> Result<Connection, Failure> {
    let mut first_failure = None;

    for (tried, host) in hosts.iter().enumerate() {
        // An address that drops packets must leave time for the others.
        let share = deadline.left()? / u32::try_from(hosts.len() - tried).unwrap_or(u32::MAX);
        match Connection::open(SocketAddr::new(*host, port), deadline.at_most(share)) {
            Ok(mut connection) => {
                connection.set_deadline(deadline);
                return Ok(connection);
            }
            Err(failure) => first_failure = first_failure.or(Some(failure)),
        }
    }

    Err(first_failure.unwrap_or(Failure::TimedOut))
}

fn exchange(mut stream: impl Read + Write, url: &HttpUrl) -> Result<Response, Failure> {
    let request = format!(
        "GET {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: ha-agent\r\nAccept: */*\r\nConnection: close\r\n\r\n",
        url.target(),
        url.authority()
    );
    stream.write_all(request.as_bytes())?;
    stream.flush()?;

    read_until(stream, parse)
}

/// `None` until the final response's header is complete, or longer than the check reads.
fn parse(mut received: &[u8]) -> Result<Option<Response>, Failure> {
    let not_http = || Failure::other_protocol("HTTP");
    let is_last_piece = received.len() >= ANSWER_BYTES_MAX;
    let mut parser = httparse::ParserConfig::default();
    parser
        .ignore_invalid_headers_in_responses(true)
        .allow_multiple_spaces_in_response_status_delimiters(true);

    loop {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        let header_bytes = match parser.parse_response(&mut response, received) {
            Ok(httparse::Status::Complete(header_bytes)) => header_bytes,
            Ok(httparse::Status::Partial) if !is_last_piece => return Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                let status = response.code.filter(|it| *it >= 200);
                return Ok(status.map(|status| Response { status, unread_bytes: None }));
            }
            Err(_) => return Err(not_http()),
        };
        received = received.get(header_bytes..).unwrap_or_default();

        match response.code {
            // An interim response, such as 103 Early Hints (RFC 9110 §15.2).
            Some(100..200) => {}
            Some(status @ 200..) => {
                let length = content_length(response.headers);
                let unread_bytes = length.map(|it| it.saturating_sub(received.len() as u64));
                return Ok(Some(Response { status, unread_bytes }));
            }
            Some(..100) | None => return Err(not_http()),
        }
    }
}

fn content_length(headers: &[httparse::Header<'_>]) -> Option<u64> {
    let header = headers.iter().find(|it| it.name.eq_ignore_ascii_case("content-length"))?;
    str::from_utf8(header.value).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::connection::ScriptedServer;
    use super::*;
    use proptest::prelude::*;

    fn status_of(answer: &[u8], piece_bytes: usize) -> Result<u16, Failure> {
        let url = "http://shop.example/".parse().unwrap();
        exchange(ScriptedServer::new(answer, piece_bytes), &url).map(|it| it.status)
    }

    #[test]
    fn the_body_is_counted_from_the_end_of_the_header() {
        let response = parse(b"HTTP/1.0 200 OK\r\ncontent-LENGTH: 10\r\nnot a header\r\n\r\nabc");
        assert_eq!(response, Ok(Some(Response { status: 200, unread_bytes: Some(7) })));
    }

    #[test]
    fn a_header_beyond_the_checks_limits_does_not_hide_the_status() {
        for header in ["Set-Cookie: a\r\n".repeat(300), format!("Link: {}\r\n", "a".repeat(100_000))] {
            for status in [200, 503] {
                let answer = format!("HTTP/1.1 {status} Text\r\n{header}\r\n");
                assert_eq!(status_of(answer.as_bytes(), 4096), Ok(status));
            }
        }
    }

    #[test]
    fn an_answer_without_a_final_status_fails() {
        let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(10_000) + "HTTP/1.1 200 OK\r\n\r\n";
        for answer in
            ["SSH-2.0-OpenSSH_9.2\r\n", "HTTP/1.1 099 X\r\n\r\n", "HTTP/1.1 200 OK\r\n", "", &endless]
        {
            assert!(status_of(answer.as_bytes(), 4096).is_err(), "{answer:.40}");
        }
    }

    proptest! {
        #[test]
        fn the_final_status_is_found_however_the_answer_is_cut(
            interim in prop::collection::vec(100..200u16, 0..3),
            status in 200..600u16,
            body in prop::collection::vec(any::<u8>(), 0..99),
            piece in 1..99usize,
        ) {
            let headers = interim.iter().chain([&status]).map(|it| format!("HTTP/1.1 {it} Text\r\nA: b\r\n\r\n"));
            let answer = [String::from_iter(headers).into_bytes(), body].concat();
            prop_assert_eq!(status_of(&answer, piece), Ok(status));
        }
    }
}
