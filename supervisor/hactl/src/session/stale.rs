//! Reads that fall back on one member's own state when the cluster has no quorum.
//!
//! Knowing where instances run matters most during an outage. Stale data always comes with its age and exit code 4. It is printed as JSON or
//! YAML only if the response has a field that marks it as stale.

use crate::output::eprint_screen;
use crate::render::{self, Escaped, Response, Screen};
use crate::session::follow::timeless::Timeless;
use crate::session::follow::wait::{is_refused_as, is_transient};
use crate::session::{CliResult, Exit, Session};
use ha_api::ErrorCode;
use ha_api::client::{Client, ClientError, QUORUM_CHECK_AFTER};
use ha_api::types::{ClusterStatus, Omitted};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The default of `--timeout`. A longer one means that the user wants to wait for a quorum.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// How many problems of each kind a screen asks for. The loss of a rack fits, and the answer stays near 100 kB.
const PROBLEMS_PER_KIND_MAX: usize = 50;

#[derive(Clone, PartialEq, Serialize)]
#[serde(transparent)]
pub(crate) struct MaybeStale<A> {
    pub(crate) answer: A,
    /// The status of the member that responded without a quorum.
    #[serde(skip)]
    stale: Option<ClusterStatus>,
}

impl<A> MaybeStale<A> {
    pub(crate) fn notice(&self, screen: &Screen) -> String {
        self.stale.iter().map(|status| status.shown(|it| render::stale_notice(it, screen))).collect()
    }
}

impl<A: Response> Response for MaybeStale<A> {
    fn escaped(&self) -> Escaped<Self> {
        match self.answer.escaped() {
            Escaped::NotNeeded => Escaped::NotNeeded,
            Escaped::Copy(answer) => Escaped::Copy(MaybeStale { answer, stale: self.stale.clone() }),
            Escaped::Impossible => Escaped::Impossible,
        }
    }
}

impl<A: Timeless> Timeless for MaybeStale<A> {
    fn without_times(self) -> Self {
        // Drop the problem lists before comparing: they contain ages, and are not shown here.
        let stale = self.stale.map(|status| ClusterStatus {
            attention: vec![],
            problems: None,
            omitted: Omitted::default(),
            ..status.without_times()
        });
        MaybeStale { answer: self.answer.without_times(), stale }
    }
}

impl Session {
    pub(crate) async fn show<A: DeserializeOwned + Serialize>(
        &self,
        path: &str,
        screen: impl Fn(&A, &Screen) -> String,
    ) -> CliResult {
        let reading: MaybeStale<A> = self.read(path).await?;
        eprint_screen(&reading.notice(&self.printer.screen()))?;
        let code = self.print(&reading.answer, |response| screen(response, &self.printer.screen()))?;
        Ok(if reading.stale.is_some() { Exit::Stale } else { code })
    }

    pub(crate) async fn read<A: DeserializeOwned>(&self, path: &str) -> Result<MaybeStale<A>, ClientError> {
        // Tenants get no stale fallback: the age of the data comes from the cluster status, which they may not read.
        match self.printer.is_human_readable() && !self.is_tenant {
            true => self.read_with_fallback(path).await,
            false => Ok(MaybeStale { answer: self.client.get(path).await?, stale: None }),
        }
    }

    /// Reads as much of the status as the output shows. An older member ignores the limit, and sends everything.
    pub(crate) async fn read_status(&self) -> Result<ClusterStatus, ClientError> {
        if self.printer.is_human_readable() && !self.printer.screen().wide {
            self.read_status_at(&format!("/v1/status?limit={PROBLEMS_PER_KIND_MAX}")).await
        } else {
            self.read_whole_status().await
        }
    }

    pub(crate) async fn read_whole_status(&self) -> Result<ClusterStatus, ClientError> {
        self.read_status_at("/v1/status").await
    }

    /// The status carries its own stale flag, so the fallback applies to every output format.
    async fn read_status_at(&self, path: &str) -> Result<ClusterStatus, ClientError> {
        match self.read_with_fallback(path).await {
            // Ask for a member's local status instead. This case arises if the only members that respond have not joined yet, or were too
            // slow when all members were queried.
            Err(error) if is_refused_as(&error, ErrorCode::NoQuorum) => self.client.get(&local(path)).await,
            reading => Ok(reading?.answer),
        }
    }

    async fn read_with_fallback<A: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<MaybeStale<A>, ClientError> {
        let (member, status) = tokio::select! {
            response = self.client.get(path) => match response {
                Err(error) if is_transient(&error) => {
                    let lost = is_refused_as(&error, ErrorCode::NoQuorum);
                    self.client.freshest().await.filter(|(_, status)| lost || status.is_cut_off()).ok_or(error)?
                }
                response => return Ok(MaybeStale { answer: response?, stale: None }),
            },
            found = self.until_all_are_cut_off(), if self.client.fails_fast() => found,
        };
        match member.get(&local(path)).await {
            // Report "no quorum" instead of "not found": only a quorum can say that something does not exist.
            Err(ClientError::Refused(mut problem)) if problem.code == ErrorCode::NotThere => {
                problem.code = ErrorCode::NoQuorum;
                problem.error =
                    format!("no quorum; as far as {} knows, {}", status.answered_by, problem.error);
                Err(ClientError::Refused(problem))
            }
            response => Ok(MaybeStale { answer: response?, stale: Some(status) }),
        }
    }

    async fn until_all_are_cut_off(&self) -> (Client, ClusterStatus) {
        loop {
            tokio::time::sleep(QUORUM_CHECK_AFTER).await;
            if let Some(found) = self.client.freshest().await.filter(|(_, status)| status.is_cut_off()) {
                return found;
            }
        }
    }
}

/// The same request, to be answered from the member's own state.
fn local(path: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}local=true")
}
