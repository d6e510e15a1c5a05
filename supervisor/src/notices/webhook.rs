//! Posts notices as JSON to the URL in the member's `webhook.url`.
//!
//! The URL of a chat service's webhook is its password, so it has a private file and appears in no message. The key
//! `text` is what such services display (Mattermost's developer documentation, "Incoming webhooks").

use super::Notice;
use crate::config::{Config, Home};
use crate::files::{self, Access, FileError};
use crate::metrics::Metrics;
use reqwest::{Client, StatusCode, Url};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::sync::mpsc;

pub const URL_BYTES_MAX: u64 = 4096;
/// Notices in one request: a screenful in a chat.
const BATCH_MAX: usize = 20;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// Seconds between attempts. A quarter of an hour in all, as the receiver may run on the server that is failing over.
const PAUSES: [u64; 10] = [1, 4, 10, 15, 30, 60, 120, 120, 240, 300];

#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("no webhook is set; run `ha-supervisord webhook set`")]
    NotSet,
    #[error("the webhook must be one http:// or https:// URL; give it to `ha-supervisord webhook set`")]
    Url,
    #[error("cannot access the webhook's URL")]
    File(#[source] FileError),
    #[error("cannot reach the webhook; check its URL, the firewall and its certificate")]
    Send(#[source] reqwest::Error),
    #[error("the webhook answered {0}; check its URL and the receiver's log")]
    Status(StatusCode),
    #[error("cannot set up the webhook's client")]
    Task(#[source] tokio::task::JoinError),
}

impl WebhookError {
    fn is_temporary(&self) -> bool {
        match self {
            Self::Send(_) => true,
            Self::Status(status) => status.is_server_error() || matches!(status.as_u16(), 408 | 429),
            Self::NotSet | Self::Url | Self::File(_) | Self::Task(_) => false,
        }
    }
}

pub fn set(home: &Home, text: &str) -> Result<(), WebhookError> {
    let line = format!("{}\n", parse(text)?);
    files::replace(&home.webhook(), line.as_bytes(), Access::Member).map_err(WebhookError::File)
}

pub fn url(home: &Home) -> Result<Url, WebhookError> {
    match files::read_text_of(&home.webhook(), URL_BYTES_MAX) {
        Ok(text) => parse(&text),
        Err(FileError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
            Err(WebhookError::NotSet)
        }
        Err(error) => Err(WebhookError::File(error)),
    }
}

fn parse(text: &str) -> Result<Url, WebhookError> {
    let url = Url::parse(text.trim()).map_err(|_| WebhookError::Url)?;
    let fits = matches!(url.scheme(), "http" | "https")
        && !text.trim().contains(char::is_whitespace)
        && (url.as_str().len() as u64) < URL_BYTES_MAX;
    if fits { Ok(url) } else { Err(WebhookError::Url) }
}

/// One attempt. It reads the URL again, so a change needs no restart.
pub async fn send(home: &Home, config: &Config, notices: &[Notice]) -> Result<(), WebhookError> {
    let (home, cluster) = (home.clone(), &config.cluster.name);
    let request = tokio::task::spawn_blocking(move || request(&home)).await.map_err(WebhookError::Task)??;
    let lines: Vec<String> = notices.iter().map(|notice| format!("{cluster}: {}", notice.text)).collect();
    let body = serde_json::json!({
        "text": lines.join("\n"), "cluster": cluster, "member": config.member.id, "notices": notices,
    });
    let status = request.json(&body).send().await.map_err(unsent)?.status();
    if status.is_success() { Ok(()) } else { Err(WebhookError::Status(status)) }
}

/// Blocks: it reads the URL and the machine's certificate authorities.
fn request(home: &Home) -> Result<reqwest::RequestBuilder, WebhookError> {
    let url = url(home)?;
    // Fails only if it is installed already.
    drop(rustls::crypto::ring::default_provider().install_default());
    let client = Client::builder().timeout(REQUEST_TIME_MAX).redirect(reqwest::redirect::Policy::none());
    // Plain HTTP is for receivers on site: no proxy gets to read the URL, and the machine needs no authorities.
    let client = if url.scheme() == "http" { client.no_proxy().tls_certs_only([]) } else { client };
    Ok(client.user_agent("ha-supervisord").build().map_err(unsent)?.post(url))
}

fn unsent(error: reqwest::Error) -> WebhookError {
    WebhookError::Send(error.without_url())
}

/// Sends what arrives, in order, until the queue is closed.
pub(super) async fn deliver(
    home: &Home,
    config: &Config,
    metrics: &Metrics,
    mut queue: mpsc::Receiver<Notice>,
) {
    let mut batch = vec![];
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        match send_with_retries(home, config, &batch).await {
            Ok(()) => metrics.health.notices("sent", batch.len()),
            Err(WebhookError::NotSet) => {}
            Err(error) => {
                tracing::error!(lost = batch.len(), "{}", policies::causes(&error));
                metrics.health.notices("lost", batch.len());
            }
        }
        batch.clear();
    }
}

async fn send_with_retries(home: &Home, config: &Config, notices: &[Notice]) -> Result<(), WebhookError> {
    for seconds in PAUSES {
        match send(home, config, notices).await {
            Err(error) if error.is_temporary() => {
                tracing::warn!(retry_in_s = seconds, "{}", policies::causes(&error));
            }
            ended => return ended,
        }
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
    send(home, config, notices).await
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_url_that_is_accepted_can_be_read_back(text in "(https?://|file:)?[a-z]{0,3}/?\\PC{0,20}") {
            if let Ok(url) = parse(&text) {
                assert!(url.has_host());
                assert_eq!(parse(&format!("{url}\n")).unwrap(), url);
            }
        }
    }
}
