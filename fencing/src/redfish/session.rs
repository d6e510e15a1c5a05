//! The session of the polls. Without it each poll is a login, and BMCs write those into their logs (dell/iDRAC-Redfish-Scripting, issue 344).
//!
//! Nothing depends on the session: a read that it does not get through is repeated with the password.

use super::client::{Answer, Client, Login, TOKEN_HEADER};
use super::connection::REQUEST_MAX;
use super::model::{self, Root};
use crate::power::DriverError;
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// How long polls go on before a session is opened. BMCs have few, and a member that crashes leaves its own behind until that times out.
/// Lower: a member that keeps crashing can use them all up. Higher: more logins.
const OPEN_AFTER: Duration = Duration::from_secs(60);
/// The pause after an attempt, so that a BMC which refuses or drops sessions does not get more logins than without them.
const REOPEN_AFTER: Duration = Duration::from_secs(15 * 60);

pub(super) struct PollSession {
    client: Arc<Client>,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    open: Option<Session>,
    /// `None` before the first poll.
    next_attempt: Option<Instant>,
}

struct Session {
    token: HeaderValue,
    path: Option<String>,
}

impl PollSession {
    pub(super) fn new(client: Arc<Client>) -> Arc<PollSession> {
        Arc::new(PollSession { client, state: Mutex::default() })
    }

    /// Reads the system's document, with which every reading begins. BMCs refuse an old token with all kinds of status.
    pub(super) async fn get_system(&self, path: &str, deadline: Instant) -> Result<Answer, DriverError> {
        self.get_or_repeat(path, |status| status != StatusCode::OK, deadline).await
    }

    /// Reads a document that may be missing, which must not cost a login each time.
    pub(super) async fn get(&self, path: &str, deadline: Instant) -> Result<Answer, DriverError> {
        let is_refusal = |status| matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        self.get_or_repeat(path, is_refusal, deadline).await
    }

    async fn get_or_repeat(
        &self,
        path: &str,
        may_mean_old_token: fn(StatusCode) -> bool,
        deadline: Instant,
    ) -> Result<Answer, DriverError> {
        let token = self.state.lock().open.as_ref().map(|it| it.token.clone());
        let Some(token) = token else { return self.client.get(path, Login::Password, deadline).await };

        let answer = self.client.get(path, Login::Session(&token), deadline).await?;
        if !may_mean_old_token(answer.status()) {
            return Ok(answer);
        }

        let repeated = self.client.get(path, Login::Password, deadline).await;
        let is_same_answer = repeated.as_ref().is_ok_and(|it| it.status() == answer.status());
        self.state.lock().open.take_if(|it| it.token == token && !is_same_answer);
        repeated
    }

    /// Stops using the session, and leaves it to the BMC's timeout.
    pub(super) fn abandon(&self) {
        self.state.lock().open = None;
    }

    /// Opens the session in the background, if that is due.
    pub(super) fn note_poll(self: &Arc<Self>) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let due = *state.next_attempt.get_or_insert(now + OPEN_AFTER);
        if state.open.is_some() || now < due {
            return;
        }
        state.next_attempt = Some(now + REOPEN_AFTER);

        let this = Arc::clone(self);
        tokio::spawn(async move {
            match this.open(now + REQUEST_MAX).await {
                Ok(session) => this.state.lock().open = session,
                Err(error) => tracing::debug!(%error, "cannot open a session; polls go on with the password"),
            }
        });
    }

    /// `None` if the BMC offers no sessions.
    async fn open(&self, deadline: Instant) -> Result<Option<Session>, DriverError> {
        let root: Root = self.client.read(model::ROOT, deadline).await?;
        let Some(sessions) = root.sessions else { return Ok(None) };

        let answer = self.client.open_session(&sessions, deadline).await?;
        answer.check_accepted()?;

        let path = answer.header(header::LOCATION).and_then(|it| model::location(it.to_str().ok()?));
        Ok(answer.header(TOKEN_HEADER).map(|token| Session { token: token.clone(), path }))
    }
}

impl Drop for PollSession {
    fn drop(&mut self) {
        let session = self.state.get_mut().open.take();
        let (Some(Session { token, path: Some(path) }), Ok(runtime)) = (session, Handle::try_current())
        else {
            return;
        };

        let client = Arc::clone(&self.client);
        runtime.spawn(async move {
            let closed = client.close_session(&path, &token, Instant::now() + REQUEST_MAX).await;
            if let Err(error) = closed.and_then(|it| it.check_accepted()) {
                tracing::debug!(%error, "cannot close the session; it will time out");
            }
        });
    }
}
