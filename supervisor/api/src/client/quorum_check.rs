//! Queries each member for its own status, to distinguish a lost quorum from an election that will soon be over.

use crate::client::{Client, ClientError};
use crate::types::ClusterStatus;
use crate::{ErrorCode, Problem};
use futures::future::join_all;
use std::cmp::Reverse;
use std::time::Duration;

/// How long the client retries before it checks the quorum. Longer than an election, which takes up to a second.
pub const QUORUM_CHECK_AFTER: Duration = Duration::from_millis(1500);
/// How long a dead member can delay the check.
const QUORUM_CHECK_TIME_MAX: Duration = Duration::from_secs(2);

impl Client {
    /// With `true`, requests fail before the timeout once every reachable member is cut off from the majority.
    pub fn fail_fast(self, fails_fast: bool) -> Client {
        Client { fails_fast, ..self }
    }

    pub fn fails_fast(&self) -> bool {
        self.fails_fast
    }

    /// Returns the reachable member that most recently received reports from a majority of members. Returns `None` if no member responds;
    /// the caller then reports its own error.
    pub async fn freshest(&self) -> Option<(Client, ClusterStatus)> {
        let statuses =
            join_all(self.each(QUORUM_CHECK_TIME_MAX.min(self.timeout)).into_iter().map(own_status)).await;
        statuses.into_iter().flatten().max_by_key(|(_, status)| {
            (status.majority_age().map(Reverse), status.overview.as_ref().and_then(|it| it.last_event_at))
        })
    }

    /// Fails, naming the missing voters, if every reachable member is cut off.
    pub(super) async fn check_quorum(&self) -> Result<(), ClientError> {
        let Some((_, status)) = self.freshest().await.filter(|(_, status)| status.is_cut_off()) else {
            return Ok(());
        };
        let missing =
            status.members.iter().filter(|it| it.voter && !it.is_reachable_from(status.answered_by));
        let missing = missing.map(|it| it.id.to_string()).collect::<Vec<_>>().join(", ");
        Err(ClientError::Refused(Problem::new(
            ErrorCode::NoQuorum,
            format!("no quorum: {} cannot reach {missing}; nothing was changed", status.answered_by),
            format!("check ha-supervisord and the network on {missing}, or wait with --timeout 1m"),
        )))
    }
}

async fn own_status(member: Client) -> Option<(Client, ClusterStatus)> {
    let status: ClusterStatus = member.get_once("/v1/status?local=true&limit=1").await.ok()?;
    (!status.members.is_empty()).then_some((member, status))
}
