//! The handshake and the framing of D-Bus (D-Bus Specification, "Authentication Protocol" and "Message Format").
//!
//! zbus encodes and decodes the messages, without its `Connection`, which needs an async runtime. The header is read here: on the private
//! socket systemd signs its messages with a well-known name, where zbus expects a unique one.

use super::SystemdError;
use serde::de::DeserializeOwned;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use zbus::wire::serialized::{Context, Data};
use zbus::wire::{Endian, Type, Variant};

pub(super) const MANAGER_PATH: &str = "/org/freedesktop/systemd1";

/// The part of a header that holds the lengths of the rest.
const FIXED_HEADER: usize = 16;
/// The specification's limit.
const MESSAGE_MAX: usize = 1 << 27;

const FIELD_PATH: u8 = 1;
const FIELD_MEMBER: u8 = 3;
const FIELD_REPLY_SERIAL: u8 = 5;
const TYPE_REPLY: u8 = 2;
const TYPE_ERROR: u8 = 3;
const TYPE_SIGNAL: u8 = 4;

pub(super) enum Incoming {
    Reply { serial: u32, body: Body },
    Error { serial: u32, body: Body },
    Signal { name: String, path: String, body: Body },
    Other,
}

pub(super) struct Body(Data<'static, 'static>);

impl Body {
    pub(super) fn decode<T: DeserializeOwned + Type>(&self, what: &'static str) -> Result<T, SystemdError> {
        self.0.deserialize().map(|(value, _)| value).map_err(|error| SystemdError::malformed(what, &error))
    }
}

/// Authenticates as the user of this process.
pub(super) fn handshake(stream: &mut BufReader<UnixStream>) -> io::Result<()> {
    let user = nix::unistd::geteuid().to_string();
    let user = String::from_iter(user.bytes().map(|digit| format!("{digit:02x}")));
    // BEGIN goes out with the rest. If systemd read it together with the first request, it would overlook that request.
    stream.get_mut().write_all(format!("\0AUTH EXTERNAL {user}\r\nBEGIN\r\n").as_bytes())?;

    let mut answer = String::new();
    stream.read_line(&mut answer)?;
    if answer.starts_with("OK ") { Ok(()) } else { Err(io::Error::other("the handshake has failed")) }
}

/// Waits for the next message.
pub(super) fn receive(stream: &mut impl Read) -> io::Result<Incoming> {
    let mut bytes = vec![0; FIXED_HEADER];
    stream.read_exact(&mut bytes)?;
    let endian = if bytes.starts_with(b"B") { Endian::Big } else { Endian::Little };
    let context = Context::new(endian, 0);

    let length_at = |at| bytes.get(at..).map_or(0, |it| endian.read_u32(it) as usize);
    let (body_length, fields_length) = (length_at(4), length_at(12));
    if body_length.saturating_add(fields_length) > MESSAGE_MAX {
        return Err(io::Error::other("a message is too long"));
    }
    bytes.resize((FIXED_HEADER + fields_length).next_multiple_of(8), 0);
    stream.read_exact(bytes.split_at_mut(FIXED_HEADER).1)?;
    let mut body = vec![0; body_length];
    stream.read_exact(&mut body)?;

    type Header<'a> = (u8, u8, u8, u8, u32, u32, Vec<(u8, Variant<'a>)>);
    let header = Data::new(bytes, context);
    let ((_, kind, .., fields), _) = header.deserialize::<Header<'_>>().map_err(io::Error::other)?;
    let field = |code| fields.iter().find(|(other, _)| *other == code).map(|(_, value)| value);
    let body = Body(Data::new(body, context));
    Ok(match (kind, field(FIELD_REPLY_SERIAL), field(FIELD_MEMBER), field(FIELD_PATH)) {
        (TYPE_REPLY, Some(Variant::U32(serial)), _, _) => Incoming::Reply { serial: *serial, body },
        (TYPE_ERROR, Some(Variant::U32(serial)), _, _) => Incoming::Error { serial: *serial, body },
        (TYPE_SIGNAL, _, Some(Variant::Str(name)), Some(Variant::ObjectPath(path))) => {
            Incoming::Signal { name: name.to_string(), path: path.to_string(), body }
        }
        (_, _, _, _) => Incoming::Other,
    })
}

/// The path of the unit's object. The name is escaped as sd_bus_path_encode(3) does.
pub(super) fn unit_path(unit: &str) -> String {
    let mut path = format!("{MANAGER_PATH}/unit/");
    for (at, byte) in unit.bytes().enumerate() {
        if byte.is_ascii_alphabetic() || (at > 0 && byte.is_ascii_digit()) {
            path.push(byte.into());
        } else {
            path += &format!("_{byte:02x}");
        }
    }
    path
}
