//! `hactl instance cold-start`: powers on the nodes of instances that are off, group by group.
//!
//! Every step is an ordinary operator's order. An instance that waits for its turn is recorded as starting and does not fail over. That
//! state ends when the node is up or its deadline passes, even if `hactl` is interrupted. Repeating the command resumes where it stopped.

use crate::args::parse_duration;
use crate::output::print_stdout;
use crate::session::follow::wait::ProgressLog;
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliError, CliResult, Exit, Session};
use clap::Args;
use ha_api::base::time;
use ha_api::client::ClientError;
use ha_api::types::{
    Committed, ExpiringRequest, InstanceDetail, InstanceLine, InstancePower, NodeDetail, NodeLine,
    PowerRequest, ReasonRequest, VerifyResponse,
};
use policies::{Instance, InstanceId, NodeId, NodeState, Pause, Verdict, Wall};
use reqwest::Method;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ORDER_LABEL: &str = "start-order";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct PendingStart {
    instance: InstanceId,
    node: NodeId,
    needs: StartAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartAction {
    PowerOn,
    /// The instance was stopped on purpose.
    Start,
    /// The node is powered on for a neighbour, or by an earlier run.
    Wait,
}

fn rank(instance: &Instance) -> Result<i64, CliError> {
    instance.start_order().map_err(|_| {
        let text = instance.labels.get(ORDER_LABEL).map_or("", String::as_str);
        CliError::Usage(format!(
            "label {ORDER_LABEL} of {} is {text:?}; make it a whole number",
            instance.name
        ))
    })
}

/// A shared node is powered on for the first of its instances. The others start with it, whatever their group.
fn power_each_node_once(groups: &mut BTreeMap<i64, Vec<PendingStart>>) {
    let mut powered = BTreeSet::new();
    for pending in groups.values_mut().flatten() {
        let is_first = powered.insert(pending.node.clone());
        if !is_first && pending.needs == StartAction::PowerOn {
            pending.needs = StartAction::Wait;
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ColdStart {
    /// Instance names.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Vec<String>,
    /// Every instance whose node is off.
    #[arg(long)]
    pub(crate) all: bool,
    /// Also start instances that were shut down with `instance shutdown`.
    #[arg(long)]
    pub(crate) stopped: bool,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    /// Pause between two power-ons, to limit the load on the power supply and the boot service.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "2s")]
    pub(crate) pause: Duration,
    /// How long a group may take to come up. If it takes longer, later groups are not started.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "10m")]
    pub(crate) boot_time: Duration,
    /// Print the start sequence and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Session {
    pub(crate) async fn cold_start(&self, start: ColdStart) -> CliResult {
        let records: VerifyResponse = self.client.get("/v1/verify").await.map_err(with_upgrade_hint)?;
        if records.unverified.is_some() {
            let reason = "the cluster's records may be out of date, so an instance could start twice; run `hactl verify`";
            return Err(CliError::Ended(reason.to_owned()));
        }
        let (mut groups, mut skipped) = self.find_pending(&start).await?;
        if !start.stopped {
            for PendingStart { instance, .. } in
                groups.values_mut().flat_map(|it| it.extract_if(.., |it| it.needs == StartAction::Start))
            {
                skipped.push(format!(
                    "skipping {instance}: it was shut down on purpose; to start it too, add --stopped"
                ));
            }
            groups.retain(|_, group| !group.is_empty());
        }
        power_each_node_once(&mut groups);

        let is_complete = skipped.is_empty();
        ProgressLog::default().print(skipped)?;
        for (rank, group) in &groups {
            let names: Vec<String> =
                group.iter().map(|it| format!("{} on {}", it.instance, it.node)).collect();
            print_stdout(&format!("{ORDER_LABEL} {rank}: {}\n", names.join(", ")))?;
        }
        if groups.is_empty() {
            print_stdout("Nothing to start.\n")?;
        } else if !start.dry_run {
            self.mark_starting(&groups, &start).await?;
            for group in groups.values() {
                self.start_group(group, &start).await?;
            }
        }
        Ok(if is_complete { Exit::Success } else { Exit::Negative })
    }

    /// Returns the groups to start, and the reasons for skipping other instances that may be off.
    async fn find_pending(
        &self,
        start: &ColdStart,
    ) -> Result<(BTreeMap<i64, Vec<PendingStart>>, Vec<String>), CliError> {
        let names = &start.name;
        let mut instances: Vec<InstanceLine> = self.client.get("/v1/instances").await?;
        if let Some(name) = names.iter().find(|name| instances.iter().all(|it| it.name.as_str() != *name)) {
            return Err(CliError::Ended(format!("there is no instance {name}; see `hactl instance list`")));
        }
        instances.retain(|it| names.is_empty() || names.iter().any(|name| name == it.name.as_str()));
        let nodes: Vec<NodeLine> = self.client.get("/v1/nodes").await?;
        let nodes: BTreeMap<_, _> = nodes.iter().map(|node| (&node.name, node)).collect();
        let (mut groups, mut skipped) = (BTreeMap::<_, Vec<_>>::new(), vec![]);
        for instance in &instances {
            let Some(node) = nodes.get(&instance.node) else { continue };
            // Below cluster level 3, a stopped or starting instance is recorded as a maintenance of its node. Older members omit that pause
            // from the instance list, so request it separately.
            let pause = if node.maintenance { self.pause(&instance.name).await? } else { instance.pause };
            let in_maintenance =
                node.maintenance && self.node_detail(&node.name).await?.record.maintenance().is_some();
            let needs = match (pause, node.power.as_deref()) {
                (Some(Pause::ShutDown), _) => Some(StartAction::Start),
                (None, Some("on")) => continue,
                (Some(Pause::Starting), Some("on")) => Some(StartAction::Wait),
                (_, Some("off")) => Some(StartAction::PowerOn),
                (_, Some(_) | None) => None,
            };
            let reason = match needs {
                _ if instance.failover.is_some() => "is being failed over",
                _ if !matches!(node.state, NodeState::Active { .. }) => match pause {
                    Some(Pause::ShutDown) => {
                        "is quarantined; `hactl instance start` moves its instance to a spare"
                    }
                    Some(Pause::Starting) | None => "is being failed over",
                },
                _ if in_maintenance => "is in maintenance",
                Some(needs) => {
                    let pending =
                        PendingStart { instance: instance.name.clone(), node: node.name.clone(), needs };
                    let detail: InstanceDetail =
                        self.client.get(&format!("/v1/instances/{}", instance.name)).await?;
                    groups.entry(rank(&detail.record.instance)?).or_default().push(pending);
                    continue;
                }
                None => "has no power reading; repeat this command when its fence device answers",
            };
            skipped.push(format!("skipping {}: {} {reason}", instance.name, node.name));
        }
        Ok((groups, skipped))
    }

    async fn pause(&self, instance: &InstanceId) -> Result<Option<Pause>, ClientError> {
        let power: InstancePower = self.client.get(&format!("/v1/instances/{instance}/power")).await?;
        Ok(power.paused.and_then(|order| order.pause))
    }

    async fn node_detail(&self, node: &NodeId) -> Result<NodeDetail, ClientError> {
        self.client.get(&format!("/v1/nodes/{node}")).await
    }

    async fn order_node(
        &self,
        node: &NodeId,
        verb: &str,
        body: &impl serde::Serialize,
    ) -> Result<Committed, ClientError> {
        self.client.order(Method::POST, &format!("/v1/nodes/{node}/{verb}"), body).await
    }

    /// Marks the nodes as starting, which suspends failover until their group's boot deadline.
    async fn mark_starting(
        &self,
        groups: &BTreeMap<i64, Vec<PendingStart>>,
        start: &ColdStart,
    ) -> Result<(), CliError> {
        let mut lasts = self.timeout();
        for group in groups.values() {
            let turns = u32::try_from(group.len()).unwrap_or(u32::MAX);
            lasts = lasts
                .saturating_add(start.boot_time)
                .saturating_add((start.pause + POLL_INTERVAL).saturating_mul(turns));
            for PendingStart { node, .. } in group.iter().filter(|it| it.needs != StartAction::Start) {
                let until = Wall(
                    time::system_now().0.saturating_add(u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX)),
                );
                self.order_node(
                    node,
                    "starting",
                    &ExpiringRequest { reason: start.reason.clone(), until: Some(until) },
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn start_group(&self, group: &[PendingStart], start: &ColdStart) -> Result<(), CliError> {
        for PendingStart { instance, node, needs } in group.iter().filter(|it| it.needs != StartAction::Wait)
        {
            let reason = start.reason.clone();
            if *needs == StartAction::Start {
                let path = format!("/v1/instances/{instance}/start");
                self.client.order::<Committed>(Method::POST, &path, &ReasonRequest { reason }).await?;
                print_stdout(&format!("starting {instance}\n"))?;
            } else {
                self.order_node(node, "power", &PowerRequest { on: true, reason }).await?;
                print_stdout(&format!("powering on {node}\n"))?;
            }
            tokio::time::sleep(start.pause).await;
        }
        let (began, mut left) = (tokio::time::Instant::now(), Vec::from_iter(group));
        loop {
            for pending in std::mem::take(&mut left) {
                let is_starting = self.pause(&pending.instance).await?.is_some();
                let NodeDetail { record, .. } = self.node_detail(&pending.node).await?;
                // The starting state also ends when its deadline passes. The node is then judged failed, so check the verdict too.
                if !is_starting && !matches!(record.verdict, Verdict::Failed(_)) {
                    print_stdout(&format!("{} is up on {}\n", pending.instance, pending.node))?;
                } else {
                    left.push(pending);
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            if began.elapsed() >= start.boot_time {
                let nodes = policies::first_of(left.iter().map(|it| it.node.to_string()), 5).join(", ");
                let last =
                    format!("no heartbeat from {nodes}. See `hactl node show`, then repeat this command");
                return Err(CliError::TimedOut { limit: start.boot_time, last });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::name;

    #[test]
    fn a_shared_node_is_powered_on_once() {
        let off = |instance, node| PendingStart {
            instance: name(instance),
            node: name(node),
            needs: StartAction::PowerOn,
        };
        let mut groups =
            BTreeMap::from([(0, vec![off("db", "n1")]), (1, vec![off("mail", "n1"), off("web", "n2")])]);
        power_each_node_once(&mut groups);

        let needs = Vec::from_iter(groups.values().flatten().map(|it| it.needs));
        assert_eq!(needs, [StartAction::PowerOn, StartAction::Wait, StartAction::PowerOn]);
    }
}
