//! Posts notices in order: to the cluster's webhook, and to the URL in the member's own `webhook.url`.

use super::endpoint::Endpoint;
use super::formats::{BATCH_MAX, body};
use super::{Notice, NoticeStatus};
use crate::api::ApiState;
use crate::base::config::{Config, Home};
use ha_api::base::files::{self, Access, FileError};
use policies::model::webhook::WebhookFormat;
use reqwest::Url;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::sync::mpsc;

pub use super::endpoint::{URL_BYTES_MAX, WebhookError};

/// Seconds between attempts. They total 15 minutes, because the receiver may run on the server that is failing over.
const PAUSES: [u64; 10] = [1, 4, 10, 15, 30, 60, 120, 120, 240, 300];

/// Sets the member's own webhook.
pub fn set(home: &Home, text: &str) -> Result<(), WebhookError> {
    let line = format!("{}\n", Endpoint::new(text, Some(WebhookFormat::Json), None)?.url);
    files::replace(&home.webhook(), line.as_bytes(), Access::Member).map_err(WebhookError::File)
}

/// Returns the URL of the member's own webhook.
pub fn url(home: &Home) -> Result<Url, WebhookError> {
    read(home).map(|endpoint| endpoint.url)
}

fn read(home: &Home) -> Result<Endpoint, WebhookError> {
    match files::read_text_of(&home.webhook(), URL_BYTES_MAX) {
        Ok(text) => Endpoint::new(&text, Some(WebhookFormat::Json), None),
        Err(FileError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
            Err(WebhookError::NotSet)
        }
        Err(error) => Err(WebhookError::File(error)),
    }
}

pub(super) async fn own(home: &Home) -> Result<Endpoint, WebhookError> {
    let home = home.clone();
    tokio::task::spawn_blocking(move || read(&home)).await.map_err(WebhookError::Task)?
}

pub(crate) fn of_cluster(member: &ApiState) -> Result<Endpoint, WebhookError> {
    let webhook = member.store.read(|state| state.webhook.clone()).ok_or(WebhookError::NotSet)?;
    Endpoint::open(&webhook.endpoint, &member.seal)
}

/// Sends a test notice to the member's own webhook, without retries.
pub async fn test_own(home: &Home, config: &Config) -> Result<(), WebhookError> {
    send(&own(home).await?, config, &[Notice::test(config.me())]).await
}

pub(crate) async fn send(to: &Endpoint, config: &Config, notices: &[Notice]) -> Result<(), WebhookError> {
    to.post(&[body(to.format, &config.cluster.name, config.me(), notices)]).await
}

/// A webhook to deliver to. Each has its own queue, so that one that is down does not delay the other.
#[derive(Clone, Copy)]
pub(super) enum WebhookTarget<'a> {
    Cluster,
    Own(&'a Home),
}

impl WebhookTarget<'_> {
    /// Sends what arrives, in order, until the queue is closed.
    pub(super) async fn deliver(self, member: &ApiState, mut queue: mpsc::Receiver<Notice>) {
        let mut batch = vec![];
        while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
            match self.send_with_retries(member, &mut batch).await {
                Ok(()) => member.metrics.health.notices("sent", batch.len()),
                Err(WebhookError::NotSet) => {}
                Err(error) => {
                    tracing::error!(
                        webhook = self.name(),
                        lost = batch.len(),
                        "{}",
                        policies::causes(&error)
                    );
                    member.metrics.health.notices("lost", batch.len());
                }
            }
            batch.clear();
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            WebhookTarget::Cluster => "cluster",
            WebhookTarget::Own(_) => "member",
        }
    }

    async fn send_with_retries(self, member: &ApiState, batch: &mut Vec<Notice>) -> Result<(), WebhookError> {
        for seconds in PAUSES {
            match self.attempt(member, batch).await {
                Err(error) if error.is_temporary() => {
                    tracing::warn!(
                        webhook = self.name(),
                        retry_in_s = seconds,
                        "{}",
                        policies::causes(&error)
                    );
                }
                ended => return ended,
            }
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
        self.attempt(member, batch).await
    }

    /// Reads the setting on each attempt, so a change needs no restart.
    async fn attempt(self, member: &ApiState, batch: &mut Vec<Notice>) -> Result<(), WebhookError> {
        let endpoint = match self {
            WebhookTarget::Cluster => of_cluster(member)?,
            WebhookTarget::Own(home) => {
                let own = own(home).await?;
                if of_cluster(member).is_ok_and(|cluster| cluster.url == own.url) {
                    return Err(WebhookError::NotSet);
                }
                own
            }
        };
        // `alertmanager.rs` sends the problems.
        batch.retain(|it| endpoint.format != WebhookFormat::Alertmanager || it.status == NoticeStatus::Event);
        if batch.is_empty() { Ok(()) } else { send(&endpoint, &member.config, batch).await }
    }
}
