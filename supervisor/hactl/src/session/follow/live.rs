//! `hactl watch`: a full-screen view that runs until `q` is pressed.
//!
//! During an outage, operators want to see everything at once, live. The terminal is always restored on exit, and key handling never
//! waits for a member.

use crate::output::Printer;
use crate::render::{self, Escaped, LiveView, Response};
use crate::session::follow::feed::EventFeed;
use crate::session::follow::wait::{POLL_INTERVAL, is_transient};
use crate::session::{CliError, CliResult, Exit, Session};
use crossterm::event::{Event, EventStream, KeyCode, KeyEventKind, KeyModifiers};
use futures::StreamExt;
use ha_api::client::ClientError;
use ha_api::types::{EventList, NodeLine};
use policies::util::text::printable;
use ratatui::DefaultTerminal;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

/// Redraw interval without new data. The clock and the ages show seconds.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// Number of events requested; more than a tall screen can show.
const EVENTS_MAX: usize = 100;

impl Session {
    pub(crate) async fn watch_all(&self) -> CliResult {
        if !std::io::stdout().is_terminal() {
            let message = "watch needs a terminal; use `hactl status --watch` in a pipe";
            return Err(CliError::Usage(message.to_owned()));
        }
        let (view, to_draw) = watch::channel(None);
        let mut terminal = FullScreen::enter()?;
        let ended = tokio::select! {
            ended = self.refresh_loop(&view) => ended,
            ended = draw(&mut terminal, to_draw, &self.printer) => ended,
        };
        drop(terminal);
        ended
    }

    /// Refreshes the view after each event and periodically.
    async fn refresh_loop(&self, view: &watch::Sender<Option<LiveView>>) -> CliResult {
        let mut feed = EventFeed::from_now(&self.client);
        loop {
            let fetched = match feed.listen().await {
                Ok(()) => self.fetch_view().await,
                Err(error) => Err(error),
            };
            match fetched {
                Ok(live) => drop(view.send_replace(Some(live))),
                Err(error) if is_transient(&error) && view.borrow().is_some() => view.send_modify(|view| {
                    if let Some(live) = view {
                        live.refresh_error = Some(printable(&policies::causes(&error)));
                    }
                }),
                Err(error) => return Err(error.into()),
            }
            feed.wait_for_event(Instant::now() + POLL_INTERVAL).await?;
        }
    }

    async fn fetch_view(&self) -> Result<LiveView, ClientError> {
        let status = self.read_status().await?;
        let nodes = if status.local { "/v1/nodes?local=true" } else { "/v1/nodes" };
        let nodes: Vec<NodeLine> = self.client.get(nodes).await?;
        let events: EventList = self.client.get(&format!("/v1/events?limit={EVENTS_MAX}")).await?;
        let view = LiveView { status, nodes, events: events.events, refresh_error: None };
        Ok(match view.escaped() {
            Escaped::Copy(copy) => copy,
            // The terminal's buffer drops control characters.
            Escaped::NotNeeded | Escaped::Impossible => view,
        })
    }
}

/// Draws the latest view until the user quits.
async fn draw(
    terminal: &mut FullScreen,
    mut view: watch::Receiver<Option<LiveView>>,
    printer: &Printer,
) -> CliResult {
    let signals = |kind| signal(kind).map_err(|error| CliError::local("install signal handlers", &error));
    let (mut terminate, mut hangup) = (signals(SignalKind::terminate())?, signals(SignalKind::hangup())?);
    let mut interrupt = signals(SignalKind::interrupt())?;
    let mut keys = EventStream::new();
    loop {
        terminal.draw(view.borrow_and_update().as_ref(), printer)?;
        tokio::select! {
            key = keys.next() => match key {
                Some(Ok(key)) if is_quit_key(&key) => return Ok(Exit::Success),
                // Any other event, including a resize, only triggers a redraw.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(CliError::local("read the keyboard", &error)),
                None => return Ok(Exit::Success),
            },
            changed = view.changed() => if changed.is_err() {
                return Ok(Exit::Success);
            },
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
            _ = interrupt.recv() => return Ok(Exit::Success),
            _ = terminate.recv() => return Ok(Exit::Success),
            _ = hangup.recv() => return Ok(Exit::Success),
        }
    }
}

/// In raw mode, Ctrl-C arrives as an ordinary key.
fn is_quit_key(event: &Event) -> bool {
    let Event::Key(key) = event else { return false };
    let is_ctrl_c = key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
    key.kind == KeyEventKind::Press && (is_ctrl_c || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc))
}

/// Owns the terminal and restores it on drop. After a panic, ratatui's hook restores it before the message is printed.
struct FullScreen {
    terminal: Option<DefaultTerminal>,
}

impl FullScreen {
    fn enter() -> Result<FullScreen, CliError> {
        // Create the guard first, so that a partly initialized terminal is restored too.
        let mut guard = FullScreen { terminal: None };
        let taken = ratatui::try_init();
        guard.terminal = Some(taken.map_err(|error| CliError::local("set up the terminal", &error))?);
        Ok(guard)
    }

    fn draw(&mut self, view: Option<&LiveView>, printer: &Printer) -> Result<(), CliError> {
        let Some(terminal) = &mut self.terminal else { return Ok(()) };
        let screen = printer.screen();
        let drawn = terminal.draw(|frame| render::live(view, &screen, frame.area(), frame.buffer_mut()));
        drawn.map(drop).map_err(|error| CliError::local("draw the screen", &error))
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // Dropping the terminal shows the cursor again.
        drop(self.terminal.take());
        ratatui::restore();
    }
}
