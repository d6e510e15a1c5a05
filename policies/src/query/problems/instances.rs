//! Problems of instances. `services.rs` has those of their services.

use super::{
    Advice, Impact, PLANNED_OUTAGE_MAX, Problem, ProblemCode, ProblemContext, ProblemSubject, Remedy,
    Severity,
};
use crate::model::disk_verification::VerificationResult;
use crate::model::{Verdict, Waiting};
use crate::state::service_health::ServiceCondition;
use crate::state::{InstanceRecord, NodeRecord, NodeState, Order};
use std::collections::BTreeSet;
use vocabulary::{Action, InstanceId, Wall};

impl ProblemContext<'_> {
    /// `all` must already contain the problems of failovers and nodes, which may explain why an instance is unprotected.
    pub(super) fn of_instances(&self, all: &mut Vec<Problem>) {
        for record in self.state.instances.values() {
            let Some(host) = self.state.nodes.get(&record.node) else { continue };
            if !self.is_in_failover(record) {
                all.extend(self.down(record, host).or_else(|| self.pause(record, host)));
                all.extend(self.service(record, host).or_else(|| self.unconfirmed_service(record, host)));
                all.extend(self.backing_up(record));
            }
            all.extend(self.state.wanted_claims(record).filter_map(|it| self.refused_claim(record, &it)));
            all.extend(disk_copy(record, host));
            all.extend(self.split_brain(record));
            all.extend(self.suspended_replica(record).or_else(|| self.own_replica(record)));
            all.extend(self.service_warnings(record));
        }
        self.of_addresses(all);
        self.of_differences(all);

        let warning = |code, name: &InstanceId, text| {
            Problem::new(code, Severity::Warning, ProblemSubject::Instance(name.clone()), text)
        };
        for (name, backup) in self.state.backups_failed() {
            let next =
                Advice::manual(format!("fix what `hactl instance show {name}` reports, then back it up"));
            all.push(
                warning(ProblemCode::BackupFailed, name, format!("its last backup {} failed", backup.id))
                    .next(next),
            );
        }
        for (name, it) in &self.coverage.last_resorts {
            all.push(
                warning(ProblemCode::LastResort, name, it.to_string()).next(super::last_resort_advice(it)),
            );
        }
        all.extend(self.coverage.power_on_only.iter().map(Problem::power_on_only));
        self.unprotected(all);
    }

    fn unprotected(&self, all: &mut Vec<Problem>) {
        let listed = all.iter().filter(|it| it.leaves_unprotected());
        let listed = BTreeSet::from_iter(listed.filter_map(|it| it.instance.clone()));

        // In an outage, thousands of instances have the same long reason. It is shortened and formatted once for each run of them.
        let uncovered = Vec::from_iter(self.coverage.uncovered().filter(|(name, _)| !listed.contains(*name)));
        for run in uncovered.chunk_by(|(_, one), (_, other)| one == other) {
            let Some(&(_, reason)) = run.first() else { continue };
            let shortened = reason.shortened();

            // A cool-down follows most failovers and power commands, and ends by itself.
            let (severity, text) = if let Waiting::Draining { .. } = reason {
                (Severity::Info, format!("a failover would be delayed: {}", self.text([reason], None)))
            } else {
                (Severity::Warning, format!("{shortened:#}"))
            };

            for record in run.iter().filter_map(|(name, _)| self.state.instances.get(name)) {
                let problem = about(record, ProblemCode::Unprotected, severity, text.clone());
                let next = self
                    .advice_for_obstacle(record, reason)
                    .unwrap_or_else(|| Advice::explain(&problem.subject));
                all.push(Problem {
                    impact: Some(Impact::Unprotected),
                    reason: Some(shortened.clone()),
                    ..problem.next(next)
                });
            }
        }
    }

    /// Why the instance is not moved: the leader's current reasons, or else the reason committed to the log.
    pub(super) fn blockers<'a>(&'a self, record: &'a InstanceRecord) -> Vec<&'a Waiting> {
        let reasons = self.instance_reasons(&record.instance.name).iter();
        let reasons = Vec::from_iter(
            reasons
                .filter(|reason| !matches!(reason, Waiting::InFlight { .. } | Waiting::ReturnsHome { .. })),
        );
        if reasons.is_empty() { Vec::from_iter(self.state.withheld(record)) } else { reasons }
    }

    fn down(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<Problem> {
        let node = &record.node;
        let mut text = match (&host.state, &host.verdict) {
            (NodeState::Quarantined { .. }, _) if !self.state.is_stopped(record) => {
                format!("its node {node} is quarantined")
            }
            (NodeState::Fencing { .. }, _) if !self.state.is_stopped(record) => {
                format!("its node {node} is being fenced")
            }
            (_, Verdict::Failed(cause))
                if !self.state.may_be_silent(host) && !self.state.is_stopped(record) =>
            {
                format!("its node {node} has failed: {cause}")
            }
            _ => return None,
        };
        let reasons = self.blockers(record);
        text.extend((!reasons.is_empty()).then(|| format!("; {}", self.text(reasons.iter().copied(), None))));
        let reason = reasons.first().copied();
        let problem =
            about(record, ProblemCode::InstanceDown, Severity::Critical, text).because(reason).explained();
        let next = reason.and_then(|reason| self.advice_for_blocked(record, reason)).or(problem.next);
        Some(Problem { impact: Some(Impact::Down), next, since: Some(host.judged), ..problem })
    }

    fn pause(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<Problem> {
        let order @ Order { by, reason, at, .. } = self.state.pause_of(record)?;
        let problem =
            |code, severity, text| Problem { since: Some(*at), ..about(record, code, severity, text) };
        if order.is_start() {
            return Some(starting(record, host, order, self.view.at));
        }

        let not_stopped = |severity, text| Problem {
            impact: Some(Impact::Unprotected),
            ..problem(ProblemCode::NotStopped, severity, text)
        };
        let health = self.state.service_health(record)?;
        let trouble = host.shutdown_for(order).filter(|_| host.is_seen_running()).and_then(|it| it.trouble());
        Some(match trouble.or(health.trouble) {
            Some(trouble) => {
                let text =
                    format!("{by} shut it down ({reason}), but it may still run, unprotected: {trouble}");
                not_stopped(Severity::Warning, text).explained()
            }
            None if health.condition == ServiceCondition::Unknown => {
                let text =
                    format!("{by} shut it down ({reason}), but {} is up again, unprotected", record.node);
                let start = Advice::when("if it should run", Remedy::Start(record.instance.name.clone()));
                not_stopped(Severity::Warning, text).next(start)
            }
            None if health.condition == ServiceCondition::Stopping => {
                let text =
                    format!("{by} shut it down ({reason}); waiting for {} to confirm that", record.node);
                not_stopped(Severity::Info, text)
            }
            None if self.state.has_expired_start(record) => {
                let text = format!("{reason}, because no failover could begin in time");
                let condition = "`hactl instance shutdown` leaves it stopped; to try again";
                let start = Advice::when(condition, Remedy::Start(record.instance.name.clone()));
                let down = problem(ProblemCode::StartExpired, Severity::Critical, text).next(start);
                Problem { impact: Some(Impact::Down), ..down }
            }
            None => problem(ProblemCode::Stopped, Severity::Info, format!("stopped by {by}: {reason}"))
                .next(Advice::new(Remedy::Start(record.instance.name.clone()))),
        })
    }

    fn split_brain(&self, record: &InstanceRecord) -> Option<Problem> {
        let (replication, peer) = self.state.split_brain(record)?;
        let (host, resource) = (&record.node, &replication.location.resource);

        let text = format!(
            "DRBD resource {resource} has a split brain: {host} and {peer} may each have writes that the other lacks"
        );
        let next = format!(
            "save what you need from the copy on {peer}; to discard it, run there `drbdadm disconnect {resource}; \
             drbdadm connect --discard-my-data {resource}`, then on {host} `drbdadm adjust {resource}`"
        );
        Some(about(record, ProblemCode::SplitBrain, Severity::Critical, text).next(Advice::manual(next)))
    }

    /// The kernel calls the handler only once. If that fails, the writes wait until the peer is back or an operator resumes them.
    fn suspended_replica(&self, record: &InstanceRecord) -> Option<Problem> {
        let replication = self.state.suspended_replica(record)?;
        let (host, resource) = (&record.node, &replication.location.resource);

        let stays_on_node = self.state.unverified().is_none() && self.state.plan_in_the_way(record).is_none();
        let next = if stays_on_node && replication.current_peer().is_none() {
            format!(
                "see `journalctl -k` on {host}; if the fence-peer handler has failed, run `drbdadm resume-io {resource}` there"
            )
        } else {
            format!(
                "see `journalctl -k` on {host}; do not resume the writes yourself, because the other node may take over"
            )
        };

        let text = format!("DRBD has suspended the writes to resource {resource} on {host}");
        Some(about(record, ProblemCode::DiskCopyFault, Severity::Critical, text).next(Advice::manual(next)))
    }

    fn own_replica(&self, record: &InstanceRecord) -> Option<Problem> {
        let (volume, why) = self.state.own_replica_trouble(record)?;

        let text = format!("its DRBD volume {volume}: {why}");
        let next = Advice::manual(format!("see `drbdadm status` on {}", record.node));
        Some(about(record, ProblemCode::DiskCopyFault, Severity::Warning, text).next(next))
    }

    fn backing_up(&self, record: &InstanceRecord) -> Option<Problem> {
        let mut reasons = self.instance_reasons(&record.instance.name).iter();
        let reason = reasons.find(|reason| matches!(reason, Waiting::InFlight { .. }))?;
        Some(about(record, ProblemCode::Busy, Severity::Info, reason.to_string()).because(Some(reason)))
    }
}

impl Problem {
    /// The problem of an instance whose spare would only be powered on, without being configured to run the instance.
    pub fn power_on_only(name: &InstanceId) -> Problem {
        let text = "nothing tells the spare what to run; a failover only powers it on";
        let next = "give it units, addresses and mounts (`hactl instance set`) or a boot source; see docs/services.md";
        Problem::new(
            ProblemCode::PowerOnOnly,
            Severity::Warning,
            ProblemSubject::Instance(name.clone()),
            text,
        )
        .next(Advice::manual(next))
    }
}

fn starting(record: &InstanceRecord, host: &NodeRecord, order: &Order, now: Wall) -> Problem {
    let Order { by, reason, at, .. } = order;
    let last = host.operations.last().map(|operation| &operation.intent);
    let power_on = last.filter(|it| matches!(it.action, Action::PowerOn { .. }) && it.at >= *at);
    let trouble = if host.is_seen_running() { None } else { power_on.and_then(|it| it.trouble()) };

    // A whole system is stopped by a power-off, so its boot is planned. The node of a service should have been up.
    let is_node_overdue =
        record.instance.is_held() && !host.is_seen_running() && now.since(*at) >= PLANNED_OUTAGE_MAX;

    let node = &record.node;
    let (impact, outlook, next) = match trouble {
        Some(trouble) => {
            let check = Advice::manual(format!("hactl node check {node}"));
            (Impact::Down, format!("its node was not seen to power on: {trouble}"), Some(check))
        }
        None if is_node_overdue => {
            let condition = format!("only if {node} is not booting (this cuts its power)");
            let evacuate = Advice::when(condition, Remedy::Evacuate(record.instance.name.clone()));
            (Impact::Down, "its node is not up yet".to_owned(), Some(evacuate))
        }
        None => (Impact::Unprotected, "it is protected again once it is up".to_owned(), None),
    };

    let severity = if impact.is_down() { Severity::Critical } else { Severity::Info };
    let text = format!("started by {by} ({reason}); {outlook}");
    Problem {
        impact: Some(impact),
        next,
        since: Some(*at),
        ..about(record, ProblemCode::Starting, severity, text)
    }
}

/// Faults of the disk copy. A copy that is only behind or being created is reported by the coverage.
fn disk_copy(record: &InstanceRecord, host: &NodeRecord) -> Option<Problem> {
    let copy = record.copy.as_ref()?;
    let unmade = || {
        let last = &host.operations.last()?.intent;
        let reason = last.trouble().filter(|_| record.instance.disk.is_none() && last.at >= copy.since)?;
        Some(format!("cannot {}: {reason}", last.action))
    };
    let name = &record.instance.name;
    let (reason, next) = match copy.trouble.clone().or_else(unmade) {
        Some(reason) => (reason, format!("hactl instance show {name}")),
        None => match copy.verified.filter(|it| !it.is_identical())? {
            it @ VerificationResult { differing: None, .. } => (
                it.to_string(),
                format!("on {}, upgrade ha-agent, run `ha-agent disk enable` and restart", record.node),
            ),
            it => (it.to_string(), format!("hactl instance verify-disk {name} --repair --reason TEXT")),
        },
    };
    let text = format!("its local disk: {reason}");
    Some(about(record, ProblemCode::DiskCopyFault, Severity::Warning, text).next(Advice::manual(next)))
}

pub(super) fn about(record: &InstanceRecord, code: ProblemCode, severity: Severity, text: String) -> Problem {
    let subject = ProblemSubject::Instance(record.instance.name.clone());
    Problem { node: Some(record.node.clone()), ..Problem::new(code, severity, subject, text) }
}
