//! Posts notices in order: to the cluster's webhook, and to the URL in the member's own `webhook.url`.

use crate::api::ApiState;
use crate::base::config::Home;
use crate::webhook::endpoint::WebhookError;
use crate::webhook::formats::BATCH_MAX;
use crate::webhook::{Notice, NoticeStatus, of_cluster, own, send};
use policies::model::webhook::WebhookFormat;
use std::time::Duration;
use tokio::sync::mpsc;

/// Seconds between attempts. They total 15 minutes, because the receiver may run on the server that is failing over.
const PAUSES: [u64; 10] = [1, 4, 10, 15, 30, 60, 120, 120, 240, 300];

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
            WebhookTarget::Cluster => of_cluster(&member.store, &member.seal)?,
            WebhookTarget::Own(home) => {
                let own = own(home).await?;
                if of_cluster(&member.store, &member.seal).is_ok_and(|cluster| cluster.url == own.url) {
                    return Err(WebhookError::NotSet);
                }
                own
            }
        };
        // Send only events to Alertmanager from here; `alertmanager.rs` sends it the problems.
        batch.retain(|it| endpoint.format != WebhookFormat::Alertmanager || it.status == NoticeStatus::Event);
        if batch.is_empty() { Ok(()) } else { send(&endpoint, &member.config, batch).await }
    }
}
