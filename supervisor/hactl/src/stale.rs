//! Reads that fall back on one member's own state when the cluster has no quorum.
//!
//! During an outage it matters most where instances run. Stale data always comes with its age and exit code 4, and
//! never as JSON or YAML that could not say so.

use crate::render::{self, Screen};
use crate::run::{Done, Failure, Session};
use crate::still::Still;
use crate::wait::{is_refused_as, may_pass};
use futures::future::join_all;
use policies::REPORT_AGE_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;
use supervisor::api::Code;
use supervisor::api::answers::Status;
use supervisor::client::{Client, ClientError};

/// Longer than an election, which takes up to a second.
const SURVEY_AFTER: Duration = Duration::from_millis(1500);
/// How long a dead member can hold up the survey of all members.
const SURVEY_TIME_MAX: Duration = Duration::from_secs(2);
/// The default of `--timeout`. Whoever gives more wants to wait for a quorum.
const USUAL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Serialize)]
#[serde(transparent)]
pub(crate) struct Reading<A> {
    pub(crate) answer: A,
    /// The status of the member that answered alone.
    #[serde(skip)]
    stale: Option<Status>,
}

impl<A> Reading<A> {
    pub(crate) fn notice(&self, screen: &Screen) -> String {
        self.stale.iter().map(|status| render::stale_notice(status, screen)).collect()
    }
}

impl<A: Still> Still for Reading<A> {
    fn still(self) -> Self {
        // Its list of problems has ages in it, and is not shown here.
        let stale = self.stale.map(|status| Status { attention: vec![], ..status.still() });
        Reading { answer: self.answer.still(), stale }
    }
}

fn is_cut_off(status: &Status) -> bool {
    status.majority_age().is_none_or(|age| age > REPORT_AGE_MAX)
}

impl Session {
    pub(crate) async fn show<A: DeserializeOwned + Serialize>(
        &self,
        path: &str,
        screen: impl Fn(&A, &Screen) -> String,
    ) -> Done {
        let reading: Reading<A> = self.read(path).await?;
        let warned = write!(std::io::stderr(), "{}", reading.notice(&self.printer.screen()));
        warned.map_err(|error| Failure::local("write to standard error", &error))?;
        let code = self.print(&reading.answer, |answer| screen(answer, &self.printer.screen()))?;
        Ok(if reading.stale.is_some() { ExitCode::from(4) } else { code })
    }

    pub(crate) async fn read<A: DeserializeOwned>(&self, path: &str) -> Result<Reading<A>, ClientError> {
        // A tenant may not read the status, from which the age comes.
        match self.printer.is_for_people() && !self.is_tenant {
            true => self.read_or_recall(path).await,
            false => Ok(Reading { answer: self.client.get(path).await?, stale: None }),
        }
    }

    /// A status says itself whether it is stale, in every output format.
    pub(crate) async fn read_status(&self) -> Result<Status, ClientError> {
        match self.read_or_recall("/v1/status").await {
            // Only members answer that have not joined yet, or that were too slow for the survey.
            Err(error) if is_refused_as(&error, Code::NoQuorum) => {
                self.client.get("/v1/status?local=true").await
            }
            reading => Ok(reading?.answer),
        }
    }

    async fn read_or_recall<A: DeserializeOwned>(&self, path: &str) -> Result<Reading<A>, ClientError> {
        let is_hurried = self.printer.is_for_people() && self.timeout() <= USUAL_TIMEOUT;
        let (member, status) = tokio::select! {
            answer = self.client.get(path) => match answer {
                Err(error) if may_pass(&error) => {
                    let lost = is_refused_as(&error, Code::NoQuorum);
                    self.freshest().await.filter(|(_, status)| lost || is_cut_off(status)).ok_or(error)?
                }
                answer => return Ok(Reading { answer: answer?, stale: None }),
            },
            found = self.until_all_are_cut_off(), if is_hurried => found,
        };
        match member.get(&format!("{path}?local=true")).await {
            // Only a quorum can say that something does not exist.
            Err(ClientError::Refused(mut problem)) if problem.code == Code::NotThere => {
                problem.code = Code::NoQuorum;
                problem.error =
                    format!("no quorum; as far as {} knows, {}", status.answered_by, problem.error);
                Err(ClientError::Refused(problem))
            }
            answer => Ok(Reading { answer: answer?, stale: Some(status) }),
        }
    }

    async fn until_all_are_cut_off(&self) -> (Client, Status) {
        loop {
            tokio::time::sleep(SURVEY_AFTER).await;
            if let Some(found) = self.freshest().await.filter(|(_, status)| is_cut_off(status)) {
                return found;
            }
        }
    }

    /// Of the members that answer, the one that heard a majority last. The caller has its own error if none answers.
    async fn freshest(&self) -> Option<(Client, Status)> {
        let ask = async |member: Client| {
            let status: Status = member.get_once("/v1/status?local=true").await.ok()?;
            (!status.members.is_empty()).then_some((member, status))
        };
        let answers =
            join_all(self.client.each(SURVEY_TIME_MAX.min(self.timeout())).into_iter().map(ask)).await;
        answers.into_iter().flatten().max_by_key(|(_, status)| {
            (status.majority_age().map(Reverse), status.overview.as_ref().and_then(|it| it.last_event_at))
        })
    }
}
