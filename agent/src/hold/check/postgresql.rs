//! Asks PostgreSQL whether it accepts clients, the way `pg_isready` does: by the first answer to a startup message, without a password.
//!
//! <https://www.postgresql.org/docs/15/protocol-flow.html#PROTOCOL-FLOW-START-UP>, and `internal_ping` in libpq's `fe-connect.c`.

use std::io::{self, Read, Write};

/// Its length, protocol 3.0, and the one parameter that is required.
const STARTUP: &[u8] = b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0";
/// The SQLSTATE of a server that starts, replays its log, or shuts down.
const CANNOT_CONNECT_NOW: &[u8] = b"57P03";
/// Of an error's fields. The code and the message come first.
const ERROR_BYTES_MAX: u32 = 2048;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ping {
    /// It asks for a password, or turns down this one client.
    Accepts,
    NotYet(String),
}

pub(super) fn ping(mut stream: impl Read + Write) -> io::Result<Ping> {
    stream.write_all(STARTUP)?;
    read_answer(stream).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::UnexpectedEof => io::Error::other("no answer"),
        _ => error,
    })
}

fn read_answer(mut stream: impl Read) -> io::Result<Ping> {
    let invalid = || io::Error::other("the answer is not PostgreSQL's");
    let mut header = [0; 5];
    stream.read_exact(&mut header)?;
    let [kind, length @ ..] = header;
    // The length counts itself. Text in its place makes a number far above this.
    let length = u32::from_be_bytes(length).checked_sub(4).filter(|it| *it < 1 << 16).ok_or_else(invalid)?;
    match kind {
        b'R' => return Ok(Ping::Accepts),
        b'E' => {}
        _ => return Err(invalid()),
    }
    let mut fields = vec![];
    stream.take(length.min(ERROR_BYTES_MAX).into()).read_to_end(&mut fields)?;
    let field = |code| fields.split(|byte| *byte == 0).find_map(|it| it.strip_prefix(&[code]));
    if field(b'C').ok_or_else(invalid)? != CANNOT_CONNECT_NOW {
        return Ok(Ping::Accepts);
    }
    let message = String::from_utf8_lossy(field(b'M').unwrap_or_default());
    Ok(Ping::NotYet(message.replace(char::is_control, " ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn message(kind: u8, body: &[u8]) -> Vec<u8> {
        [&[kind][..], &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
    }

    #[test]
    fn only_a_server_that_takes_no_client_at_all_is_not_ready() {
        let read = |kind, body: &[u8]| read_answer(message(kind, body).as_slice()).unwrap();
        assert_eq!(read(b'R', b"\0\0\0\x0aSCRAM-SHA-256\0\0"), Ping::Accepts);
        assert_eq!(read(b'E', b"SFATAL\0C53300\0Msorry, too many clients already\0\0"), Ping::Accepts);
        assert_eq!(read(b'E', b"SFATAL\0C57P03\0Min\x1brecovery\0\0"), Ping::NotYet("in recovery".into()));
    }

    #[test]
    fn the_answer_of_another_program_is_an_error() {
        for answer in
            [&b"HTTP/1.1 400 Bad Request\r\n"[..], b"RFB 003.008\n", b"ERROR\r\n", b"E\0\0\0\x04", b""]
        {
            assert!(read_answer(answer).is_err(), "{answer:?}");
        }
    }

    proptest! {
        #[test]
        fn an_error_without_a_code_is_never_taken_for_an_answer(body in prop::collection::vec(any::<u8>(), 0..3000)) {
            let body = Vec::from_iter(body.into_iter().filter(|byte| *byte != b'C'));
            prop_assert!(read_answer(message(b'E', &body).as_slice()).is_err());
        }
    }
}
