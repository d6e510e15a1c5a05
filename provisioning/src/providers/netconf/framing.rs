//! The two ways to delimit NETCONF messages (RFC 6242, 4.2 and 4.3).

const END_OF_MESSAGE: &[u8] = b"]]>]]>";
/// The status of a few thousand interfaces fits.
const MESSAGE_MAX: usize = 4 * 1024 * 1024;
/// `\n#4294967295\n`.
const CHUNK_HEADER_MAX: usize = 13;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Framing {
    #[default]
    EndOfMessage,
    Chunked,
}

impl Framing {
    pub(super) fn encode(self, message: &str) -> String {
        match self {
            Framing::EndOfMessage => format!("{message}]]>]]>"),
            Framing::Chunked => format!("\n#{}\n{message}\n##\n", message.len()),
        }
    }
}

#[derive(Default)]
pub(super) struct Decoder {
    pub(super) framing: Framing,
    input: Vec<u8>,
    /// How much of `input` was searched for the delimiter, or copied to `chunks`.
    position: usize,
    chunks: Vec<u8>,
}

impl Decoder {
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), String> {
        if self.input.len() + bytes.len() > MESSAGE_MAX {
            return Err(format!("a message is longer than {MESSAGE_MAX} bytes"));
        }
        self.input.extend_from_slice(bytes);
        Ok(())
    }

    /// The next message, if it is complete.
    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        match self.framing {
            Framing::EndOfMessage => Ok(self.next_delimited()),
            Framing::Chunked => self.next_chunked(),
        }
    }

    fn next_delimited(&mut self) -> Option<Vec<u8>> {
        let unsearched = self.input.get(self.position..)?;
        let Some(offset) = unsearched.windows(END_OF_MESSAGE.len()).position(|it| it == END_OF_MESSAGE)
        else {
            self.position = self.input.len().saturating_sub(END_OF_MESSAGE.len());
            return None;
        };
        let length = std::mem::take(&mut self.position) + offset;
        Some(self.input.drain(..length + END_OF_MESSAGE.len()).take(length).collect())
    }

    fn next_chunked(&mut self) -> Result<Option<Vec<u8>>, String> {
        let invalid = || "invalid chunk header".to_owned();
        loop {
            let rest = self.input.get(self.position..).unwrap_or_default();
            // Servers may end their hello with a line break.
            if self.chunks.is_empty() && (rest.starts_with(b"\n\n") || rest.starts_with(b"\r")) {
                self.position += 1;
                continue;
            }
            let Some(end) = rest.iter().take(CHUNK_HEADER_MAX).skip(1).position(|it| *it == b'\n') else {
                return if rest.len() < CHUNK_HEADER_MAX { Ok(None) } else { Err(invalid()) };
            };
            let (header, body) = rest.split_at_checked(end + 2).ok_or_else(invalid)?;
            let size =
                str::from_utf8(header).ok().and_then(|it| it.strip_prefix("\n#")).ok_or_else(invalid)?;
            if size == "#\n" {
                self.input.drain(..std::mem::take(&mut self.position) + header.len());
                return Ok(Some(std::mem::take(&mut self.chunks)));
            }
            let size = size.trim_end().parse::<usize>().ok().filter(|it| *it > 0).ok_or_else(invalid)?;
            let Some(chunk) = body.get(..size) else { return Ok(None) };
            self.chunks.extend_from_slice(chunk);
            self.position += header.len() + size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decode(framing: Framing, input: &[u8], step: usize) -> Result<Vec<Vec<u8>>, String> {
        let (mut decoder, mut messages) = (Decoder { framing, ..Decoder::default() }, vec![]);
        for piece in input.chunks(step) {
            decoder.push(piece)?;
            while let Some(message) = decoder.next()? {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    #[test]
    fn chunks_are_joined_and_bad_or_endless_ones_are_errors() {
        assert_eq!(decode(Framing::Chunked, b"\n\n#2\nab\n#4\n\n##\n\n##\n", 1).unwrap(), [b"ab\n##\n"]);
        for bad in ["\n#0\n", "\n#x\n", "#1\na", "\n#11111111111111"] {
            assert!(decode(Framing::Chunked, bad.as_bytes(), 1).is_err(), "{bad:?}");
        }
        assert!(decode(Framing::EndOfMessage, &vec![b' '; MESSAGE_MAX + 1], 1 << 20).is_err());
    }

    proptest! {
        #[test]
        fn messages_survive_any_split(messages in prop::collection::vec("[a\n#1\\]é]{1,30}", 1..4), step in 1..40_usize) {
            for framing in [Framing::EndOfMessage, Framing::Chunked] {
                let input = String::from_iter(messages.iter().map(|it| framing.encode(it)));
                let expected = Vec::from_iter(messages.iter().map(|it| it.clone().into_bytes()));
                prop_assert_eq!(decode(framing, input.as_bytes(), step), Ok(expected));
            }
        }

        #[test]
        fn no_input_panics(input in "(\n#|\n|#|[0-9]|\\]\\]>|\r|é){0,40}", step in 1..9_usize) {
            for framing in [Framing::EndOfMessage, Framing::Chunked] {
                let messages = decode(framing, input.as_bytes(), step).unwrap_or_default();
                prop_assert!(messages.concat().len() <= input.len());
            }
        }
    }
}
