//! How long it takes until a change of a policy is in force on all members.
//!
//! Why it exists: an operator who changes a limit must know from when on it counts. The floor in the same run is a question
//! to each member, for that is how the answer is found.
//! What it never does: count the time of the order itself; it begins at the answer that says "committed".

use crate::harness::error::HarnessError;
use crate::harness::rig::DemoRig;
use crate::harness::table::{milliseconds, say, spread, table};
use crate::harness::work_dir::WorkDir;
use ha_api::client::{Client, ClientError};
use ha_api::types::{Committed, SetPolicyRequest};
use policies::LogIndex;
use reqwest::Method;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Two values in turn, so that each change is one.
const VALUES: [&str; 2] = ["6s", "7s"];

/// Changes a policy `runs` times on a cluster of three.
///
/// # Errors
/// [`HarnessError`], also if a member does not answer.
pub(crate) async fn bench_policy(home: &WorkDir, runs: usize) -> Result<(), HarnessError> {
    let rig = DemoRig::build(home, home.room("policy")?, |_| Ok(())).await?;
    let measured = measure(&rig, runs).await;
    rig.end().await?;
    let (floor, in_force) = measured?;
    let row = |what: &str, times: &[Duration]| {
        let spread =
            spread(times).map(|(median, least, greatest)| [median, least, greatest].map(milliseconds));
        [what.to_owned(), runs.to_string()].into_iter().chain(spread.into_iter().flatten()).collect()
    };
    let command = std::env::args().collect::<Vec<_>>().join(" ");
    say(&format!("{command}\n\nThree members on loopback, policy quick. Milliseconds.\n"))?;
    let rows: [Vec<String>; 2] = [
        row("one request to each member", &floor),
        row("policy committed -> applied by all members", &in_force),
    ];
    say(&table(&["MILLISECONDS", "RUNS", "MEDIAN", "MIN", "MAX"], &rows))
}

async fn measure(rig: &DemoRig, runs: usize) -> Result<(Vec<Duration>, Vec<Duration>), HarnessError> {
    let clients = rig.cluster.clients()?;
    let any =
        clients.first().ok_or_else(|| HarnessError::Unexpected("the cluster has no members".to_owned()))?;
    let (mut floor, mut in_force) = (vec![], vec![]);
    for value in VALUES.iter().cycle().take(runs) {
        floor.push(all_reach(&clients, LogIndex(0)).await?);
        let changes = vec![("detection.gray_after".to_owned(), (*value).to_owned())];
        let policing = SetPolicyRequest { changes, policy: None, check: None, reason: "measured".to_owned() };
        let committed: Committed = any
            .order(Method::PUT, "/v1/policies/quick", &policing)
            .await
            .map_err(|source| HarnessError::Cluster { doing: "change a policy", source })?;
        in_force.push(all_reach(&clients, committed.index).await?);
    }
    Ok((floor, in_force))
}

/// The time until every member says that it has applied this entry.
async fn all_reach(clients: &[Arc<Client>], index: LogIndex) -> Result<Duration, HarnessError> {
    let began = Instant::now();
    let mut members = JoinSet::new();
    for client in clients {
        let client = Arc::clone(client);
        members.spawn(async move {
            loop {
                let health: serde_json::Value = client.get("/healthz").await?;
                if health.get("applied").and_then(serde_json::Value::as_u64) >= Some(index.0) {
                    return Ok::<(), ClientError>(());
                }
            }
        });
    }
    while let Some(reached) = members.join_next().await {
        let reached =
            reached.map_err(|error| HarnessError::Unexpected(format!("cannot query a member: {error}")))?;
        reached.map_err(|source| HarnessError::Cluster { doing: "query a member's log index", source })?;
    }
    Ok(began.elapsed())
}
