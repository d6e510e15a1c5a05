//! Puts text into the name of a systemd unit.

/// As `systemd-escape`; see systemd.unit(5).
pub(crate) fn escape(text: &str) -> String {
    let escape_byte = |(at, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if at > 0 => ".".to_owned(),
        _ if b":_".contains(&byte) || byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    text.bytes().enumerate().map(escape_byte).collect()
}
