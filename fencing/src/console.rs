//! A bounded buffer of a node's most recent console output.
//!
//! Why it exists: a crashing kernel prints the cause on its serial console, and the output is lost unless a client is connected. So the
//! console is read continuously and the tail is retained. What it never does: grow beyond its limit, or keep typed input for a later
//! session.
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use tokio::sync::{Notify, watch};

/// Bytes of console output to retain. A kernel panic is 4 to 16 KiB, a boot 50 to 100. Higher: more memory per connected node; 1,000
/// nodes use 64 MiB.
pub const BYTES_MAX: usize = 64 * 1024;
/// Maximum bytes of input waiting to be sent; more are refused. A pasted page is 2 to 4 KiB.
const TYPED_MAX: usize = 4096;
/// Bytes at the end of the buffer that are searched for the last lines.
const TAIL_MAX: usize = 8 * 1024;

/// The retained output and pending input of a node's console.
#[derive(Debug)]
pub struct Console {
    state: Mutex<ConsoleState>,
    /// Total bytes of output so far. Readers watch it to wait for more.
    output_len: watch::Sender<u64>,
    /// Signals new input.
    typing: Notify,
}

#[derive(Debug)]
struct ConsoleState {
    bytes: VecDeque<u8>,
    connection: ConsoleConnection,
    typed: Vec<u8>,
    /// The node's occupant, and the output offset at which it took over.
    occupant: Option<(String, u64)>,
}

#[derive(Debug)]
enum ConsoleConnection {
    ConnectedSince(jiff::Timestamp),
    Disconnected(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsoleInputError {
    #[error("the console is {0}")]
    NotConnected(String),
    #[error("the console's input buffer is full")]
    Full,
}

impl Default for Console {
    fn default() -> Self {
        let connection = ConsoleConnection::Disconnected("no session has been opened yet".to_owned());
        let state =
            Mutex::new(ConsoleState { bytes: VecDeque::new(), connection, typed: vec![], occupant: None });
        Console { state, output_len: watch::Sender::new(0), typing: Notify::new() }
    }
}

impl Console {
    pub fn add(&self, bytes: &[u8]) {
        let mut state = self.state.lock();
        state.bytes.extend(bytes);
        let excess = state.bytes.len().saturating_sub(BYTES_MAX);
        state.bytes.drain(..excess);
        // Update the count under the lock, so that it agrees with the buffer.
        self.output_len.send_modify(|total| *total = total.saturating_add(bytes.len() as u64));
    }

    pub fn opened(&self, now: jiff::Timestamp) {
        self.state.lock().connection = ConsoleConnection::ConnectedSince(now);
    }

    /// Marks the console as disconnected. Drops unsent input, which would be unexpected in a later session.
    pub fn closed(&self, reason: String) {
        let mut state = self.state.lock();
        state.connection = ConsoleConnection::Disconnected(reason);
        state.typed.clear();
    }

    /// Describes the connection: since when it is open, or why it is not.
    pub fn connection_status(&self) -> String {
        self.state.lock().connection.to_string()
    }

    /// Queues these bytes as input for the node.
    ///
    /// # Errors
    /// [`ConsoleInputError`]; no bytes are queued in that case.
    pub fn type_in(&self, bytes: &[u8]) -> Result<(), ConsoleInputError> {
        let mut state = self.state.lock();
        match &state.connection {
            ConsoleConnection::ConnectedSince(_) => {}
            connection @ ConsoleConnection::Disconnected(_) => {
                return Err(ConsoleInputError::NotConnected(connection.to_string()));
            }
        }
        if state.typed.len() + bytes.len() > TYPED_MAX {
            return Err(ConsoleInputError::Full);
        }
        state.typed.extend_from_slice(bytes);
        self.typing.notify_one();
        Ok(())
    }

    /// Waits for input and takes at most `bytes_max` bytes of it. Cancel safe.
    pub(crate) async fn next_input(&self, bytes_max: usize) -> Vec<u8> {
        loop {
            let typed = self.take_typed(bytes_max);
            if !typed.is_empty() {
                return typed;
            }
            self.typing.notified().await;
        }
    }

    fn take_typed(&self, bytes_max: usize) -> Vec<u8> {
        let typed = &mut self.state.lock().typed;
        let length = typed.len().min(bytes_max);
        typed.drain(..length).collect()
    }

    /// Returns the retained output after offset `from`, and the total number of bytes output so far.
    pub fn since(&self, from: u64) -> (Vec<u8>, u64) {
        let state = self.state.lock();
        let total = *self.output_len.borrow();
        let wanted = usize::try_from(total.saturating_sub(from)).unwrap_or(usize::MAX);
        let skipped = state.bytes.len().saturating_sub(wanted);
        (state.bytes.iter().skip(skipped).copied().collect(), total)
    }

    /// Like [`Self::since`], as text without control characters other than line feeds and tabs.
    pub fn text_since(&self, from: u64) -> String {
        let mut text = strip_escapes(&String::from_utf8_lossy(&self.since(from).0));
        text.retain(|letter| !letter.is_control() || matches!(letter, '\n' | '\t'));
        text
    }

    /// Records the node's occupant. A new occupant does not inherit earlier output or pending input.
    pub fn set_occupant(&self, occupant: Option<String>) {
        let mut state = self.state.lock();
        if state.occupant.as_ref().map(|(name, _)| name) != occupant.as_ref() {
            state.occupant = occupant.map(|name| (name, *self.output_len.borrow()));
            state.typed.clear();
        }
    }

    /// The output offset at which this occupant took over; `None` if it is not the current occupant.
    pub fn start_offset_for(&self, occupant: &str) -> Option<u64> {
        self.state.lock().occupant.as_ref().filter(|(name, _)| name == occupant).map(|(_, from)| *from)
    }

    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.output_len.subscribe()
    }

    /// Returns up to `lines_max` of the last non-empty lines, oldest first, without cursor and colour sequences. Output from before the
    /// current occupant is excluded.
    pub fn last_lines(&self, lines_max: usize) -> Vec<String> {
        let begins = self.state.lock().occupant.as_ref().map_or(0, |(_, from)| *from);
        let tail = self.output_len.borrow().saturating_sub(TAIL_MAX as u64);
        let (bytes, _) = self.since(tail.max(begins));
        let text = strip_escapes(&String::from_utf8_lossy(&bytes));
        let lines = text.lines().map(str::trim_end).filter(|line| !line.is_empty());
        let mut lines: Vec<String> = lines.map(ToOwned::to_owned).collect();
        lines.drain(..lines.len().saturating_sub(lines_max));
        lines
    }
}

impl fmt::Display for ConsoleConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConsoleConnection::ConnectedSince(since) => write!(f, "connected since {since:.0}"),
            ConsoleConnection::Disconnected(reason) => write!(f, "not connected: {reason}"),
        }
    }
}

/// Text without escape sequences (ECMA-48: ESC `[` parameters, one final byte; ESC and one byte) and carriage returns.
fn strip_escapes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\u{1b}' => {
                if letters.next() == Some('[') {
                    let is_final = |letter: &char| ('@'..='~').contains(letter);
                    while letters.next().is_some_and(|letter| !is_final(&letter)) {}
                }
            }
            '\r' if letters.peek() != Some(&'\n') => plain.push('\n'),
            '\r' => {}
            _ => plain.push(letter),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_occupant_reads_only_from_its_own_beginning() {
        let console = Console::default();
        console.set_occupant(Some("ann".to_owned()));
        console.add(b"secret\r\n");
        console.set_occupant(Some("bob".to_owned()));
        console.add(b"\x1b[1;32mOK\x1b[0m\x07\r\n");
        console.set_occupant(Some("bob".to_owned()));
        assert_eq!(console.start_offset_for("ann"), None);
        assert_eq!(console.text_since(console.start_offset_for("bob").unwrap()), "OK\n");
        assert!(!console.last_lines(9).concat().contains("secret"));
    }

    #[test]
    fn the_end_is_kept_and_read_on_from_any_place() {
        let console = Console::default();
        console.add(b"one\r\ntwo\r\n");
        assert_eq!(console.since(0), (b"one\r\ntwo\r\n".to_vec(), 10));
        assert_eq!(console.since(5), (b"two\r\n".to_vec(), 10));
        assert_eq!(console.since(10), (vec![], 10));
        // A client may ask for an offset beyond the end if it last read the console through another member.
        assert_eq!(console.since(99), (vec![], 10));
        console.add(&vec![b'x'; BYTES_MAX]);
        let (bytes, total) = console.since(0);
        assert_eq!((bytes.len(), total), (BYTES_MAX, BYTES_MAX as u64 + 10));
        assert_eq!(*console.subscribe().borrow(), total);
    }

    #[tokio::test]
    async fn what_is_typed_goes_to_whoever_listens_or_is_refused() {
        let console = Console::default();
        assert_eq!(
            console.type_in(b"root\r").unwrap_err().to_string(),
            "the console is not connected: no session has been opened yet"
        );
        console.opened(jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(console.connection_status(), "connected since 1970-01-01T00:00:00Z");
        console.type_in(b"ro").unwrap();
        console.type_in(b"ot\r").unwrap();
        assert_eq!(console.next_input(3).await, b"roo");
        assert_eq!(console.next_input(9).await, b"t\r");
        console.type_in(&[b'x'; TYPED_MAX]).unwrap();
        assert_eq!(console.type_in(b"y"), Err(ConsoleInputError::Full));
        console.closed("the BMC has fallen silent".to_owned());
        console.opened(jiff::Timestamp::UNIX_EPOCH);
        console.type_in(b"z").unwrap();
        assert_eq!(console.next_input(9).await, b"z");
    }

    #[test]
    fn the_last_lines_are_plain_text() {
        let console = Console::default();
        console
            .add(b"\x1b[2J\x1b[1;31mKernel panic\x1b[0m - not syncing\r\n\r\n\x1b=Call Trace:\r\n\xff end");
        let lines = console.last_lines(2);
        assert_eq!(lines, ["Call Trace:", "\u{fffd} end"]);
        assert_eq!(console.last_lines(9)[0], "Kernel panic - not syncing");
        assert_eq!(console.last_lines(9).len(), 3);
    }
}
