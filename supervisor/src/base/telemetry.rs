//! Structured logging to standard error, as text or JSON.
//!
//! This module sets the level and format; the journal or the container runtime stores the lines. It writes no files and prints no
//! secrets (types that hold one have a redacted `Debug`).

use crate::base::config::{Log, LogFormat};
use std::io::IsTerminal;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    #[error(
        "{from}: {filter:?} is not a log filter; write a level (error, warn, info, debug, trace) or module=level, separated by commas"
    )]
    Filter { from: &'static str, filter: String, source: tracing_subscriber::filter::ParseError },
    #[error("cannot set up logging")]
    Twice(#[source] TryInitError),
}

/// Maximum length of a line's message and fields, before control characters are escaped.
const LINE_BYTES_MAX: usize = 8192;

/// Environment variable that overrides the configured filter.
pub const FILTER_VARIABLE: &str = "HA_LOG";

/// Starts writing log lines of this process to standard error.
pub fn start(log: &Log) -> Result<(), TelemetryError> {
    let (from, text) = match std::env::var(FILTER_VARIABLE) {
        Ok(text) => (FILTER_VARIABLE, text),
        Err(_) => ("log.filter", log.filter.clone()),
    };
    let filter = filter(from, &text)?;
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match log.format {
        LogFormat::Text if is_journal() => {
            lines.fmt_fields(Printable).with_ansi(false).event_format(Journal).finish().try_init()
        }
        LogFormat::Text => {
            lines.fmt_fields(Printable).with_ansi(std::io::stderr().is_terminal()).finish().try_init()
        }
        LogFormat::Json => lines.json().flatten_event(true).finish().try_init(),
    }
    .map_err(TelemetryError::Twice)
}

/// Whether standard error goes to the journal. `JOURNAL_STREAM` is inherited, so it counts only if it names our standard error
/// (systemd.exec(5)).
fn is_journal() -> bool {
    let stream = nix::sys::stat::fstat(std::io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
    stream.is_ok_and(|stream| std::env::var("JOURNAL_STREAM") == Ok(stream))
}

/// Escapes messages and fields, so that text from a device or client cannot forge a log line or control a terminal.
struct Printable;

impl<'w> FormatFields<'w> for Printable {
    fn format_fields<R: RecordFields>(&self, mut line: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        line.write_str(&policies::util::text::printable(&policies::util::text::shortened(
            &text,
            LINE_BYTES_MAX,
        )))
    }
}

/// Formats lines for the journal: without a time, which the journal adds, and with the priority prefix of sd-daemon(3), which `journalctl
/// -p` uses.
struct Journal;

impl<S, N> FormatEvent<S, N> for Journal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        line.write_str(match *event.metadata().level() {
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        })?;
        tracing_subscriber::fmt::format().without_time().format_event(context, line, event)
    }
}

/// Parses a filter. Also used by `check`.
pub fn filter(from: &'static str, text: &str) -> Result<EnvFilter, TelemetryError> {
    let bad = |source| TelemetryError::Filter { from, filter: text.to_owned(), source };
    EnvFilter::builder().parse(text).map_err(bad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_whatever_it_quotes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).with_ansi(false);
        let theirs = "x\n<3>forged\x1b[2J";
        tracing::subscriber::with_default(
            lines.fmt_fields(Printable).finish(),
            || tracing::warn!(long = "x".repeat(100_000), %theirs, "{theirs}"),
        );
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert!(log.matches("forged").count() == 2 && !log.trim_end().contains(char::is_control), "{log:?}");
        assert!(log.len() < 2 * LINE_BYTES_MAX);
    }

    #[test]
    fn filters_are_checked_and_the_error_says_where_they_came_from() {
        assert!(filter("log.filter", "warn,supervisor=debug").is_ok());
        let error_text = filter("log.filter", "supervisor=loud").unwrap_err().to_string();
        assert!(
            error_text.starts_with("log.filter: \"supervisor=loud\" is not a log filter"),
            "{error_text}"
        );
    }
}
