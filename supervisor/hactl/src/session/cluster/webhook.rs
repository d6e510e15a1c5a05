//! `hactl webhook`.

use crate::args::WebhookVerb;
use crate::render;
use crate::session::inventory::{read_secret, with_upgrade_hint};
use crate::session::{CliError, CliResult, Session};
use futures::future::join_all;
use ha_api::ErrorCode;
use ha_api::client::ClientError;
use ha_api::types::{
    Committed, MemberLine, MemberList, SetWebhookRequest, TestWebhookRequest, TestWebhookResponse,
    WebhookList,
};
use policies::causes;
use reqwest::Method;
use serde::Serialize;
use std::process::ExitCode;
use std::time::Duration;

const ROUTE: &str = "/v1/webhook";
/// Longer than a member waits for the receiver by default.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

impl Session {
    pub(crate) async fn webhook(&self, verb: WebhookVerb) -> CliResult {
        match verb {
            WebhookVerb::Set { format, token } => {
                let url = read_secret("URL: ")?;
                let token = token.then(|| read_secret("Token: ")).transpose()?;
                let new = SetWebhookRequest { url, format: format.map(Into::into), token };
                self.change_webhook(Method::PUT, &new, "Try it with `hactl webhook test`.\n").await
            }
            WebhookVerb::Remove => self.change_webhook(Method::DELETE, &(), "").await,
            WebhookVerb::Show => {
                self.print(&self.webhooks().await?, |it| render::webhooks(it, &self.printer.screen()))
            }
            WebhookVerb::Test => self.test_webhook().await,
        }
    }

    async fn webhooks(&self) -> Result<WebhookList, CliError> {
        self.client.get(ROUTE).await.map_err(with_upgrade_hint)
    }

    async fn change_webhook(&self, method: Method, body: &impl Serialize, next: &str) -> CliResult {
        let committed: Committed = self.client.order(method, ROUTE, body).await.map_err(with_upgrade_hint)?;
        self.print(&committed, |it| render::committed(it) + next)
    }

    /// Tests from every member, because any of them may become leader and each has its own firewall and CAs.
    async fn test_webhook(&self) -> CliResult {
        let WebhookList { index, cluster, .. } = self.webhooks().await?;
        let Some(webhook) = cluster else {
            let next =
                "set one with `hactl webhook set`, or test a member's own with `ha-supervisord webhook test`";
            return Err(CliError::Ended(format!("the cluster has no webhook; {next}")));
        };
        let MemberList { members, .. } = self.client.get("/v1/members").await?;
        let test = TestWebhookRequest { index: Some(index) };
        let tested = join_all(members.iter().map(|member| self.test_from(member, test))).await;
        let tested = tested.into_iter().collect::<Result<Vec<_>, _>>()?;
        self.print(&tested, |it| render::webhook_tests(it, webhook.format))?;
        Ok(if tested.iter().all(|it| it.error.is_none()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    async fn test_from(
        &self,
        member: &MemberLine,
        test: TestWebhookRequest,
    ) -> Result<TestWebhookResponse, CliError> {
        let client = self.client.at(&member.api, MEMBER_TIMEOUT)?;
        match client.order(Method::POST, "/v1/webhook/test", &test).await {
            Ok(tested) => Ok(tested),
            Err(ClientError::Refused(problem)) if problem.code == ErrorCode::NotAllowed => {
                Err(ClientError::Refused(problem).into())
            }
            Err(error) => {
                let error = Some(format!("cannot ask this member: {}", causes(&error)));
                Ok(TestWebhookResponse { member: member.id, error })
            }
        }
    }
}
