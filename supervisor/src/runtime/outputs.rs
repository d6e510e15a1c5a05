//! Executes the engine's outputs. Each output is self-contained: nothing here reads the engine or its state.

use super::*;
use policies::{
    Actor, Check, Contact, Effect, ExecutionTarget, FenceLevel, Outcome, Probe, Provider, ReachTarget, Step,
    UnknownReason, WatchedBy,
};
use std::pin::Pin;

/// Time limit for the HTTP probe of a service whose node has an agent.
const HTTP_PROBE_MAX: Duration = Duration::from_secs(3);
/// After this long without a response, the other members may be asked to try the device. Lower: they add to a slow device's load during
/// a failover. Higher: a leader that is cut off hands over later.
const OVERDUE_AFTER: Duration = Duration::from_secs(3);

/// Awaits `work`, and notifies the engine if it becomes overdue.
async fn reporting_delay<T>(
    target: Option<ReachTarget>,
    results: mpsc::Sender<TaskResult>,
    mut work: Pin<Box<impl Future<Output = T>>>,
) -> T {
    if let Ok(done) = tokio::time::timeout(OVERDUE_AFTER, &mut work).await {
        return done;
    }
    let report = deliver(async { target.map(|it| contact(it, Contact::Overdue)) }, results);
    tokio::join!(work, report).0
}

fn contact(target: ReachTarget, contact: Contact) -> TaskResult {
    TaskResult::Input(Input::Contact { target, contact })
}

/// Classifies a refusal as a failed or an answered contact. A refusal by the device counts as answered, because another member would do no
/// better. A missing program counts as failed, because the fault is this member's.
fn contact_of(refusal: &Refusal) -> Contact {
    match matches!(refusal, Refusal::Unreachable(_) | Refusal::NotConfigured(_)) {
        true => Contact::Failed,
        false => Contact::Answered,
    }
}

impl<O: Drivers> Loop<O> {
    pub(super) fn handle_output(&mut self, output: Output) {
        match output {
            Output::Propose { ticket, command } => self.propose(ticket, command),
            Output::Execute { effect, limit, target: means } => self.execute(effect, limit, means),
            Output::HandOver(to) => {
                let store = self.store.clone();
                tracing::info!(%to, "handing the leadership over");
                self.spawn_store_task(async move {
                    if let Err(error) = store.transfer(to).await {
                        tracing::warn!(%to, %error, "cannot hand the leadership over yet");
                    }
                    None
                });
            }
            Output::Resign => {
                let store = self.store.clone();
                self.spawn_store_task(async move {
                    if let Err(error) = store.resign().await {
                        tracing::warn!(%error, "cannot give the leadership up yet");
                    }
                    None
                });
            }
            Output::Incapable(reason) => {
                self.store.set_capable(reason.is_none());
                match reason {
                    Some(reason) => tracing::info!(why = %reason, "this member will not lead"),
                    None => tracing::info!("this member could lead"),
                }
            }
            Output::Probe(request) => {
                self.probes.push(request.node.clone(), request.urgent, (request, clock::mono()));
                self.begin_probes();
            }
            Output::ProbeHttp { node, url } => {
                let (drivers, probe) =
                    (Arc::clone(&self.drivers), Probe { http: Some(url), ..Probe::default() });
                self.spawn_device_task(async move {
                    let replied =
                        drivers.probe(&probe, ProbePurpose::Service, 1, HTTP_PROBE_MAX).await.replied();
                    Some(TaskResult::Input(Input::HttpProbed { node, answers: replied.ok()? }))
                });
            }
            Output::ReadPower(at) => self.read_power(&at),
            Output::ReadOutlets { at, ticket } => self.read_outlets(&at, ticket),
            Output::CheckFence { node, levels, by_operator } => {
                let checks = self.executor.check_fence(&levels, by_operator);
                self.spawn_device_task(async {
                    Some(TaskResult::Input(Input::FenceChecked { node, levels: checks.await }))
                });
            }
            Output::Check { check, provider, expected, networks } => {
                let context = provisioning::CheckContext { initiators: expected, networks };
                let started = self.executor.checker(check, &provider, context);
                self.spawn_device_task(async move {
                    let (check, finding) = started.await;
                    let failed = matches!(finding, policies::Finding::Inconclusive(_))
                        .then(|| contact(ReachTarget::Provider(provider.name), Contact::Failed));
                    failed.into_iter().chain([TaskResult::Input(Input::ProviderChecked { check, finding })])
                });
            }
            Output::CheckBatch { provider, checks } => self.check_batch(&provider, checks),
            Output::Broadcast(report) => {
                self.recorder.set_abstains(clock::now(), report.abstention.is_some());
                match serde_json::to_vec(&report) {
                    Ok(bytes) if self.store.broadcast(&bytes) => {}
                    Ok(bytes) => tracing::error!(bytes = bytes.len(), "a report is too large to be sent"),
                    Err(error) => tracing::error!(%error, "cannot encode a report"),
                }
            }
            Output::Watch { node, limits, by } => self.watch(node, limits, by),
            Output::Unwatch { node } => {
                self.poll.forget(&node);
                self.probe_errors.remove(&node);
                self.probes.cancel(&node);
                self.recorder.unwatched(clock::now(), &node);
                self.send_to_ingest(ingest::Command::Forget { node });
            }
        }
    }

    pub(super) fn begin_probes(&mut self) {
        let now = clock::mono();
        while let Some((request, queued)) = self.probes.pop(now) {
            let (drivers, interval) = (Arc::clone(&self.drivers), Duration::from_millis(request.interval.0));
            let watchdog = request.watchdog.and_then(|at| drivers.power(&at).ok());
            let silent = Millis(request.silent.0.saturating_add(now.since(queued).0));
            self.spawn_device_task(async move {
                let response = drivers.probe(&request.probe, ProbePurpose::Kernel, request.count, interval);
                let response =
                    probe::with_watchdog(response, watchdog, silent, interval * request.count).await;
                Some(TaskResult::Probed(request.node, response))
            });
        }
    }

    fn propose(&mut self, ticket: u64, command: Command) {
        // Begin no failover while the state may be out of date: the entry that disarms the cluster must be committed first
        // (`tasks/member_issues.rs`).
        if matches!(command, Command::Lead { step: Step::Begin(_), .. })
            && (self.store.suspects_loss() || self.store.is_copy())
        {
            return self.spawn_store_task(async move {
                Some(TaskResult::Input(Input::ProposalDone { ticket, index: None }))
            });
        }
        let by = Actor::Member(self.me);
        let proposal = Proposal { at: clock::wall(), by, command };
        let (store, metrics) = (self.store.clone(), self.metrics.clone());
        self.spawn_store_task(async move {
            let began = Instant::now();
            // No time limit: the engine would propose the same again, behind the entry that is still in the log.
            let index: Option<LogIndex> = match store.propose_until_decided(proposal).await {
                Ok((index, Ok(_))) => {
                    metrics.proposed("applied", began.elapsed());
                    Some(index)
                }
                Ok((index, Err(rejected))) => {
                    metrics.proposed("rejected", began.elapsed());
                    tracing::info!(%rejected, "proposal rejected because the state has changed");
                    Some(index)
                }
                Err(error) => {
                    metrics.proposed("lost", began.elapsed());
                    tracing::info!(%error, "proposal was not confirmed");
                    None
                }
            };
            Some(TaskResult::Input(Input::ProposalDone { ticket, index }))
        });
    }

    fn execute(&mut self, effect: Effect, limit: Millis, execution_target: Result<ExecutionTarget, Refusal>) {
        let target = match &execution_target {
            Ok(ExecutionTarget::Power(at)) if at.level == 0 => {
                Some(ReachTarget::FenceDevice(at.node.name.clone()))
            }
            Ok(ExecutionTarget::Provider { provider, .. }) => {
                Some(ReachTarget::Provider(provider.name.clone()))
            }
            Ok(ExecutionTarget::Power(_)) | Err(_) => None,
        };
        let job = self.executor.prepare(effect.clone(), execution_target, limit);
        let (metrics, results) = (self.metrics.clone(), self.results.clone());
        self.spawn_device_task(async move {
            // Report only a provider's delay. A long step may be normal, so the engine reacts by checking the provider. BMCs are polled
            // anyway.
            let provider = target.clone().filter(|it| matches!(it, ReachTarget::Provider(_)));
            let began = clock::mono();
            let outcome = reporting_delay(provider, results, Box::pin(Executor::execute(job))).await;
            metrics.effect(&effect.action, &outcome, clock::mono().since(began));
            let result = match &outcome {
                Outcome::Unknown(UnknownReason::NoAnswer { .. }) => Contact::Failed,
                Outcome::Refused(reason) => contact_of(reason),
                Outcome::Done(_) | Outcome::Unknown(_) => Contact::Answered,
            };
            let ended = TaskResult::Input(Input::Ended { token: effect.token, outcome });
            [ended].into_iter().chain(target.map(|it| contact(it, result)))
        });
    }

    fn check_batch(&mut self, provider: &Provider, checks: Vec<(Check, Initiators)>) {
        let results = self.executor.check_batch(provider, checks);
        let provider = provider.name.clone();
        self.spawn_device_task(async {
            Some(TaskResult::Input(Input::BatchChecked { provider, results: results.await }))
        });
    }

    fn read_power(&mut self, at: &FenceLevel) {
        let node = at.node.name.clone();
        if !self.reading_power.insert(node.clone()) {
            return;
        }
        let (reader, results) = (self.executor.power_reader(at).map(Box::pin), self.results.clone());
        self.spawn_device_task(async move {
            let (started, target) = (clock::mono(), ReachTarget::FenceDevice(node.clone()));
            let power =
                reporting_delay(Some(target.clone()), results, Box::pin(async { reader?.await })).await;
            // Only log the cause of a failure, because the fence check reports it. Still send the engine a result, to invalidate the
            // previous power reading.
            let failed = power
                .as_ref()
                .err()
                .inspect(|reason| tracing::debug!(%node, why = %reason, "cannot read power"));
            let failed = failed.map(|reason| contact(target, contact_of(reason)));

            let has_changed = power.as_ref().is_ok_and(|it| it.has_health_changed);
            let changed = has_changed.then(|| TaskResult::Input(Input::HealthChanged { node: node.clone() }));

            let power = power.ok().map(|it| it.power);
            let read = Input::PowerRead { node, power, took: clock::mono().since(started) };
            failed.into_iter().chain(changed).chain([TaskResult::Input(read)])
        });
    }

    fn read_outlets(&mut self, at: &FenceLevel, ticket: u64) {
        let reader = self.executor.outlet_reader(at);
        let count = at.node.fencing.get(at.level).map_or(0, |device| device.agents().len());
        let target = (at.level == 0).then(|| ReachTarget::FenceDevice(at.node.name.clone()));
        self.spawn_device_task(async move {
            let started = clock::mono();
            let outlets = reader.await.inspect_err(|error| tracing::debug!(%error, "cannot read outlets"));
            // A fence needs all outlets, so a partial read counts as failed.
            let of_all = |read: &Vec<_>| if read.len() < count { Contact::Failed } else { Contact::Answered };
            let result = target.map(|it| contact(it, outlets.as_ref().map_or_else(contact_of, of_all)));
            let read =
                Input::OutletsRead { ticket, outlets: outlets.ok(), took: clock::mono().since(started) };
            result.into_iter().chain([TaskResult::Input(read)])
        });
    }

    fn watch(&mut self, node: NodeId, limits: WatchLimits, by: WatchedBy) {
        let (sealed, agent_name) = match by {
            WatchedBy::Heartbeats { key, agent_name } => (key, agent_name),
            WatchedBy::Probes { probe, pause } => {
                self.send_to_ingest(ingest::Command::Forget { node: node.clone() });
                return self.poll.enroll(node, *probe, limits, pause, clock::mono());
            }
        };
        self.poll.forget(&node);
        match self.seal.open(Secret::AgentKey(&node), &sealed) {
            Err(error) => tracing::error!(%node, %error, "unusable agent_key; set it again"),
            Ok(text) => match std::str::from_utf8(&text).unwrap_or_default().parse::<Key>() {
                Ok(key) => self.send_to_ingest(ingest::Command::Enroll { node, agent_name, key, limits }),
                Err(error) => tracing::error!(%node, %error, "unusable agent_key; set it again"),
            },
        }
    }

    /// Sends a command to the ingest, in order and without waiting.
    fn send_to_ingest(&mut self, command: ingest::Command) {
        if self.ingest.try_send(command).is_err() {
            // The queue holds every node of the largest cluster; it is full only if the ingest no longer works.
            tracing::error!("the heartbeat receiver is not accepting commands");
        }
    }
}
