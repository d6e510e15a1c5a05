//! Connects this terminal to a node's serial console.
//!
//! A server that does not boot is repaired at its console. This module always restores the terminal from raw mode, never alters the
//! node's output and never sends input of its own.

use crate::session::{CliError, CliResult, Exit, segment};
use clap::Args;
use ha_api::client::Client;
use ha_api::types::{CONSOLE_STATUS, ConsoleInputRequest};
use nix::sys::termios::{self, SetArg, Termios};
use std::io::{ErrorKind, IsTerminal, Read, Write};
use std::time::Duration;
use tokio::sync::mpsc;

/// Delay before reconnecting after the stream ends, because another member must first become leader.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of bytes read from standard input at once and sent in one request.
const INPUT_CHUNK_BYTES_MAX: usize = 512;

/// A node's console. It needs `console = true` in the node's first fencing device.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hactl node console node-3\n  hactl node console node-3 --once | tail -40\n  hactl node console node-3 -i"
)]
pub(crate) struct NodeConsole {
    /// Name of the node, or of the instance in `hactl instance`.
    pub name: String,
    /// Print the buffered output and exit.
    #[arg(long)]
    pub once: bool,
    /// Attach: what you type goes to the node. `~.` at the beginning of a line detaches
    #[arg(long, short, conflicts_with = "once")]
    pub interactive: bool,
}

/// Prints the console output and, in interactive mode, forwards input. `list` is `nodes` or `instances`.
pub(crate) async fn attach(client: &Client, list: &str, args: &NodeConsole) -> CliResult {
    let console_path = format!("/v1/{list}/{}/console", segment(&args.name));
    if !args.interactive {
        return show(client, &console_path, args).await;
    }
    let stdin = std::io::stdin();
    let raw = stdin.is_terminal().then(RawModeGuard::enter).transpose();
    let _raw = raw.map_err(|error| CliError::local("set the terminal to raw mode", &error))?;
    let done = tokio::select! {
        done = show(client, &console_path, args) => done,
        done = forward_input(client, &console_path) => done,
    };
    eprint_line("\r\n[detached]\r")?;
    done
}

/// Copies console output to standard output. After a leader change, continues with the new leader's stream from its start.
async fn show(client: &Client, console_path: &str, args: &NodeConsole) -> CliResult {
    let path = format!("{console_path}{}", if args.once { "" } else { "?follow=true" });
    let failed = |error| CliError::local("write the console output", &error);
    loop {
        let mut stream = client.stream(&path).await.map_err(CliError::Cluster)?;
        let how = stream.headers().get(CONSOLE_STATUS).and_then(|how| how.to_str().ok()).unwrap_or_default();
        let escape = if args.interactive { "; `~.` at the beginning of a line detaches]\r" } else { "]" };
        eprint_line(&format!("[{}: {how}{escape}", args.name))?;
        while let Ok(Some(chunk)) = stream.chunk().await {
            let mut out = std::io::stdout().lock();
            match out.write_all(&chunk).and_then(|()| out.flush()) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Success),
                Err(error) => return Err(failed(error)),
            }
        }
        if args.once {
            return Ok(Exit::Success);
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

fn eprint_line(line: &str) -> Result<(), CliError> {
    writeln!(std::io::stderr(), "{line}").map_err(|error| CliError::local("write to standard error", &error))
}

/// Forwards input in order until the escape sequence. At end of input it waits, so that output continues.
async fn forward_input(client: &Client, console_path: &str) -> CliResult {
    let mut keyboard = keyboard();
    let (mut escape, mut text) = (EscapeFilter::default(), Utf8Decoder::default());
    while let Some(typed) = keyboard.recv().await {
        let (typed, detach) = escape.filter(&typed);
        let text = text.decode(&typed);
        if !text.is_empty() {
            let typing = ConsoleInputRequest { text };
            client
                .order_no_content(reqwest::Method::POST, console_path, &typing)
                .await
                .map_err(CliError::Cluster)?;
        }
        if detach {
            return Ok(Exit::Success);
        }
    }
    std::future::pending().await
}

/// Reads standard input on a dedicated thread, because terminal reads block. The thread ends with the process.
fn keyboard() -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut buffer = [0; INPUT_CHUNK_BYTES_MAX];
        while let Ok(length @ 1..) = std::io::stdin().read(&mut buffer) {
            let typed = buffer.get(..length).unwrap_or_default().to_vec();
            if sender.blocking_send(typed).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Finds `~.` at the beginning of a line, as ssh and ipmitool do; `~~` is one `~`.
#[derive(Debug)]
struct EscapeFilter {
    line_begins: bool,
    pending: bool,
}

impl Default for EscapeFilter {
    fn default() -> Self {
        EscapeFilter { line_begins: true, pending: false }
    }
}

impl EscapeFilter {
    /// Returns the bytes to send to the node, and whether to detach afterwards.
    fn filter(&mut self, typed: &[u8]) -> (Vec<u8>, bool) {
        let mut sent = vec![];
        for byte in typed {
            if std::mem::take(&mut self.pending) {
                match byte {
                    b'.' => return (sent, true),
                    b'~' => {}
                    _ => sent.push(b'~'),
                }
            } else if *byte == b'~' && self.line_begins {
                self.pending = true;
                continue;
            }
            sent.push(*byte);
            self.line_begins = matches!(byte, b'\r' | b'\n');
        }
        (sent, false)
    }
}

/// Incremental UTF-8 decoder: a character may be split across two reads.
#[derive(Debug, Default)]
struct Utf8Decoder(Vec<u8>);

impl Utf8Decoder {
    fn decode(&mut self, bytes: &[u8]) -> String {
        self.0.extend_from_slice(bytes);
        let whole = match std::str::from_utf8(&self.0) {
            // The input ends in the middle of a character.
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            Ok(_) | Err(_) => self.0.len(),
        };
        String::from_utf8_lossy(&self.0.drain(..whole).collect::<Vec<u8>>()).into_owned()
    }
}

/// Keeps the terminal in raw mode until dropped.
struct RawModeGuard(Termios);

impl RawModeGuard {
    fn enter() -> nix::Result<RawModeGuard> {
        let before = termios::tcgetattr(std::io::stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(RawModeGuard(before))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // Ignore errors: the terminal may be gone.
        termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.0).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_and_a_dot_at_the_beginning_of_a_line_detach() {
        let mut escape = EscapeFilter::default();
        assert_eq!(escape.filter(b"cd ~.\r"), (b"cd ~.\r".to_vec(), false));
        assert_eq!(escape.filter(b"~"), (vec![], false));
        assert_eq!(escape.filter(b"~x\r~a\r"), (b"~x\r~a\r".to_vec(), false));
        assert_eq!(escape.filter(b"ls\r~.rest"), (b"ls\r".to_vec(), true));
        assert_eq!(EscapeFilter::default().filter(b"~."), (vec![], true));
    }

    #[test]
    fn a_character_in_two_pieces_is_one() {
        let mut text = Utf8Decoder::default();
        let (first, second) = "é".as_bytes().split_at(1);
        assert_eq!((text.decode(first), text.decode(second)), (String::new(), "é".to_owned()));
        assert_eq!(text.decode(b"a\xffb"), "a\u{fffd}b");
    }
}
