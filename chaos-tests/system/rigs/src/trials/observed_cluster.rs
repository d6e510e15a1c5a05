//! A cluster with its event history: queries, wait conditions and orders.
//!
//! Why it exists: laboratories of different hardware look at the same members. What it never does: judge, or wait for a fixed time
//! without looking.

use demo::harness::cluster::Cluster;
use demo::harness::error::{HarnessError, system};
use demo::harness::history::History;
use demo::harness::moment::Moment;
use demo::harness::process::Process;
use demo::harness::wait::{WaitStatus, until_every};
use ha_api::types::{ClusterStatus, FailoverDetail, FailoverLine, InstanceDetail, NodeLine};
use policies::{Epoch, Event, MemberId, NodeId, Plan, causes};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long anything is waited for. Far more than it takes: everything runs on one busy computer, machines included.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);

pub(crate) struct ObservedCluster {
    pub(crate) cluster: Cluster,
    history: History,
}

impl ObservedCluster {
    /// Follows what happens from now on.
    pub(crate) fn new(cluster: Cluster) -> Result<ObservedCluster, HarnessError> {
        let history = History::follow(cluster.clients()?);
        Ok(ObservedCluster { cluster, history })
    }

    // --- what is asked ---

    pub(crate) async fn nodes(&self) -> Result<Vec<NodeLine>, HarnessError> {
        self.cluster.get("list the nodes", "/v1/nodes").await
    }

    pub(crate) async fn placed(&self, instance: &str) -> Result<(NodeId, Epoch), HarnessError> {
        let path = format!("/v1/instances/{instance}");
        let detail: InstanceDetail = self.cluster.get("query the instance", &path).await?;
        Ok((detail.record.node, detail.record.epoch))
    }

    pub(crate) async fn failovers(&self) -> Result<Vec<FailoverLine>, HarnessError> {
        self.cluster.get("list the failovers", "/v1/failovers").await
    }

    /// What was committed about the newest failover of an instance.
    pub(crate) async fn newest_failover(&self, instance: &str) -> Result<Plan, HarnessError> {
        let is_its = |line: &&FailoverLine| line.instance.as_ref().is_some_and(|it| it.as_str() == instance);
        let newest = self.failovers().await?.iter().filter(is_its).map(|line| line.id).max();
        let newest =
            newest.ok_or_else(|| HarnessError::Unexpected(format!("{instance} never failed over")))?;
        let path = format!("/v1/failovers/{newest}");
        self.cluster.get::<FailoverDetail>("query a failover", &path).await.map(|detail| detail.plan)
    }

    /// What is under way, for messages.
    pub(crate) async fn under_way(&self) -> String {
        match self.failovers().await {
            Ok(lines) => under_way(&lines),
            Err(error) => causes(&error),
        }
    }

    pub(crate) fn events(&self) -> usize {
        self.history.subscribe().borrow().len()
    }

    /// What has happened since `after` events.
    pub(crate) fn since(&self, after: usize) -> Vec<Event> {
        self.history.subscribe().borrow().iter().skip(after).cloned().collect()
    }

    /// The log that knows most.
    pub(crate) fn log(&self) -> PathBuf {
        self.cluster.newest_log(MemberId(1))
    }

    // --- what is waited for ---

    pub(crate) async fn look<T>(
        &self,
        what: &str,
        look: impl AsyncFnMut() -> Result<WaitStatus<T>, HarnessError>,
    ) -> Result<T, HarnessError> {
        until_every(self.cluster.pace.look_every, what, PATIENCE, &self.log(), look).await
    }

    pub(crate) async fn leader(&self) -> Result<MemberId, HarnessError> {
        self.look("a leader", async || {
            let status = self.cluster.get::<ClusterStatus>("query the status", "/v1/status").await;
            Ok(match status {
                Ok(status) => WaitStatus::There(status.answered_by),
                Err(error) => WaitStatus::NotYet(causes(&error)),
            })
        })
        .await
    }

    /// Waits until a member that stood still hears a leader again, and has told it what it sees.
    pub(crate) async fn follows(&self, member: MemberId) -> Result<(), HarnessError> {
        self.look(&format!("{member} to follow"), async || {
            let status = match self.cluster.get::<ClusterStatus>("query the status", "/v1/status").await {
                Ok(status) => status,
                Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
            };
            let line = status.members.iter().find(|line| line.id == member);
            Ok(match line.is_some_and(|line| line.report_age_ms.is_some_and(|age| age < 1000)) {
                true => WaitStatus::There(()),
                false => WaitStatus::NotYet(format!("{line:?}")),
            })
        })
        .await
    }

    /// Waits for the event of this moment, skipping the first `after` events.
    pub(crate) async fn wait_for_event(&self, after: usize, moment: &Moment) -> Result<(), HarnessError> {
        let events = self.history.subscribe();
        self.look(&format!("the event {moment:?}"), async || {
            match events.borrow().iter().skip(after).any(|event| moment.is_at(event)) {
                true => Ok(WaitStatus::There(())),
                false => Ok(WaitStatus::NotYet("no such event".to_owned())),
            }
        })
        .await
    }

    /// Waits until no failover is under way.
    pub(crate) async fn calm(&self) -> Result<(), HarnessError> {
        self.look("every failover to finish", async || {
            let lines = match self.failovers().await {
                Ok(lines) => lines,
                Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
            };
            Ok(match lines.iter().all(|line| line.phase.is_over()) {
                true => WaitStatus::There(()),
                false => WaitStatus::NotYet(under_way(&lines)),
            })
        })
        .await
    }

    // --- what is done ---

    /// Tells the members what there is.
    pub(crate) async fn apply(&self, file: &Path, inventory: &str) -> Result<(), HarnessError> {
        std::fs::write(file, inventory).map_err(system(format!("write {}", file.display())))?;
        self.cluster.hactl(["apply", "-f", &file.to_string_lossy()]).await.map(drop)
    }

    /// Changes the policy of all instances.
    pub(crate) async fn set_policy(&self, changes: &[&str], reason: &str) -> Result<(), HarnessError> {
        let words = [&["policy", "set", "quick"], changes, &["--reason", reason]].concat();
        self.cluster.hactl(words).await.map(drop)
    }

    /// Kills the leader at the first such moment since `after` events, and starts it again once another leads.
    pub(crate) async fn leader_dies(
        &mut self,
        leader: MemberId,
        after: usize,
        moment: &Moment,
    ) -> Result<(), HarnessError> {
        self.wait_for_event(after, moment).await?;
        self.cluster.kill(leader).await?;
        let next = self.leader().await?;
        if next == leader {
            return Err(HarnessError::Unexpected(format!(
                "{leader} was killed but is still shown as the leader"
            )));
        }
        self.cluster.run(leader).await
    }

    pub(crate) fn into_processes(self) -> impl Iterator<Item = Process> {
        self.cluster.into_processes()
    }
}

/// What is under way and what it waits for, for messages.
pub(crate) fn under_way(lines: &[FailoverLine]) -> String {
    let running = lines.iter().filter(|line| !line.phase.is_over());
    let line = |line: &FailoverLine| {
        let why: Vec<String> = line.stuck.iter().chain(&line.waiting).cloned().collect();
        format!("failover {} is {}: {}", line.id, line.phase, why.join("; "))
    };
    running.map(line).collect::<Vec<_>>().join(", ")
}

/// Formats the nodes' states for the message of a wait.
pub(crate) fn format_nodes(nodes: &[NodeLine]) -> String {
    let line = |line: &NodeLine| format!("{} {} {}", line.name, line.state, line.verdict);
    nodes.iter().map(line).collect::<Vec<_>>().join(", ")
}
