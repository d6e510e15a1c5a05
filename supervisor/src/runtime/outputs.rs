//! Carries out what the engine wants. An output has all that is needed: nothing here looks at the engine or its state.

use super::*;
use policies::{Contact, Doubt, Effect, FenceLevel, Means, Outcome, Probe, Step, Target, WatchedBy};

/// For the answer of a service whose node has an agent.
const HTTP_PROBE_MAX: Duration = Duration::from_secs(3);
/// After this long without an answer, the other members may be asked to try the device. Lower: they add to a slow device's load
/// during a failover. Higher: a leader that is cut off hands over later.
const OVERDUE_AFTER: Duration = Duration::from_secs(3);

/// Tells the engine if `work` is overdue, and goes on waiting for it.
async fn reporting_delay<T>(
    target: Option<Target>,
    results: mpsc::Sender<Finding>,
    work: impl Future<Output = T>,
) -> T {
    let mut work = std::pin::pin!(work);
    if let Ok(done) = tokio::time::timeout(OVERDUE_AFTER, &mut work).await {
        return done;
    }
    let report = deliver(async { target.map(|it| contact(it, Contact::Overdue)) }, results);
    tokio::join!(work, report).0
}

fn contact(target: Target, contact: Contact) -> Finding {
    Finding::Input(Input::Contact { target, contact })
}

/// A device that refuses has answered, so another member would fare no better. Missing programs are this member's own fault.
fn contact_of(refusal: &Refusal) -> Contact {
    match matches!(refusal, Refusal::Unreachable(_) | Refusal::NotConfigured(_)) {
        true => Contact::Failed,
        false => Contact::Answered,
    }
}

impl<O: Outside> Loop<O> {
    pub(super) fn carry_out(&mut self, output: Output) {
        match output {
            Output::Propose { ticket, command } => self.propose(ticket, command),
            Output::Execute { effect, limit, means } => self.execute(effect, limit, means),
            Output::HandOver(to) => {
                let store = self.store.clone();
                tracing::info!(%to, "handing the leadership over");
                self.store_work(async move {
                    if let Err(error) = store.transfer(to).await {
                        tracing::warn!(%to, %error, "cannot hand the leadership over yet");
                    }
                    None
                });
            }
            Output::Resign => {
                let store = self.store.clone();
                self.store_work(async move {
                    if let Err(error) = store.resign().await {
                        tracing::warn!(%error, "cannot give the leadership up yet");
                    }
                    None
                });
            }
            Output::Incapable(why) => {
                self.store.set_capable(why.is_none());
                match why {
                    Some(why) => tracing::info!(%why, "this member leaves leading to others"),
                    None => tracing::info!("this member could lead"),
                }
            }
            Output::Ask(ask) => {
                self.asks.push(ask.node.clone(), ask.urgent, (ask, clock::mono()));
                self.begin_probes();
            }
            Output::ProbeHttp { node, url } => {
                let (outside, probe) =
                    (Arc::clone(&self.outside), Probe { http: Some(url), ..Probe::default() });
                self.work(async move {
                    let answers = outside.ask(&probe, About::Work, 1, HTTP_PROBE_MAX).await.answers();
                    Some(Finding::Input(Input::HttpProbed { node, answers: answers.ok()? }))
                });
            }
            Output::ReadPower(at) => self.read_power(&at),
            Output::ReadOutlets { at, ticket } => self.read_outlets(&at, ticket),
            Output::CheckFence { node, levels, by_operator } => {
                let checks = self.executor.check_fence(&levels, by_operator);
                self.work(async { Some(Finding::Input(Input::FenceChecked { node, levels: checks.await })) });
            }
            Output::Check { check, provider, expected } => {
                let asked = self.executor.checker(check, &provider, expected);
                self.work(async move {
                    let (check, finding) = asked.await;
                    let failed = matches!(finding, policies::Finding::CannotTell(_))
                        .then(|| contact(Target::Provider(provider.name), Contact::Failed));
                    failed.into_iter().chain([Finding::Input(Input::Checked { check, finding })])
                });
            }
            Output::Broadcast(report) => {
                self.recorder.reports(clock::now(), report.doubt.is_some());
                match serde_json::to_vec(&report) {
                    Ok(bytes) if self.store.broadcast(&bytes) => {}
                    Ok(bytes) => tracing::error!(bytes = bytes.len(), "a report is too large to be sent"),
                    Err(error) => tracing::error!(%error, "cannot encode a report"),
                }
            }
            Output::Watch { node, limits, by } => self.watch(node, limits, by),
            Output::Unwatch { node } => {
                self.poll.forget(&node);
                self.unasked.remove(&node);
                self.asks.cancel(&node);
                self.recorder.unwatched(clock::now(), &node);
                self.tell_ears(ingest::Command::Forget { node });
            }
        }
    }

    pub(super) fn begin_probes(&mut self) {
        let now = clock::mono();
        while let Some((ask, queued)) = self.asks.pop(now) {
            let (outside, interval) = (Arc::clone(&self.outside), Duration::from_millis(ask.interval.0));
            let watchdog = ask.watchdog.and_then(|at| outside.power(&at).ok());
            let silent = Millis(ask.silent.0.saturating_add(now.since(queued).0));
            self.work(async move {
                let answer = outside.ask(&ask.probe, About::Kernel, ask.count, interval);
                let answer = probe::with_watchdog(answer, watchdog, silent, interval * ask.count).await;
                Some(Finding::Asked(ask.node, answer))
            });
        }
    }

    fn propose(&mut self, ticket: u64, command: Command) {
        // The entry that disarms the cluster comes first (`concerns.rs`).
        if matches!(command, Command::Lead { step: Step::Begin(_), .. })
            && (self.store.doubts() || self.store.is_copy())
        {
            return self
                .store_work(async move { Some(Finding::Input(Input::Answered { ticket, index: None })) });
        }
        let by = format!("member/{}", self.me);
        let proposal = Proposal { at: clock::wall(), by, command };
        let (store, metrics) = (self.store.clone(), self.metrics.clone());
        self.store_work(async move {
            let began = Instant::now();
            let index: Option<LogIndex> = match store.propose(proposal).await {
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
            Some(Finding::Input(Input::Answered { ticket, index }))
        });
    }

    fn execute(&mut self, effect: Effect, limit: Millis, means: Result<Means, Refusal>) {
        let target = match &means {
            Ok(Means::Power(at)) if at.level == 0 => Some(Target::FenceDevice(at.node.name.clone())),
            Ok(Means::Provider { provider, .. }) => Some(Target::Provider(provider.name.clone())),
            Ok(Means::Power(_)) | Err(_) => None,
        };
        let job = self.executor.prepare(effect.clone(), means, limit);
        let (metrics, results) = (self.metrics.clone(), self.results.clone());
        self.work(async move {
            // A long step may be normal; the engine then checks the provider. BMCs are read anyway.
            let provider = target.clone().filter(|it| matches!(it, Target::Provider(_)));
            let began = clock::mono();
            let outcome = reporting_delay(provider, results, Executor::carry_out(job)).await;
            metrics.effect(&effect.action, &outcome, clock::mono().since(began));
            let result = match &outcome {
                Outcome::Unknown(Doubt::NoAnswer { .. }) => Contact::Failed,
                Outcome::Refused(why) => contact_of(why),
                Outcome::Done(_) | Outcome::Unknown(_) => Contact::Answered,
            };
            let ended = Finding::Input(Input::Ended { token: effect.token, outcome });
            [ended].into_iter().chain(target.map(|it| contact(it, result)))
        });
    }

    fn read_power(&mut self, at: &FenceLevel) {
        let node = at.node.name.clone();
        if !self.reading_power.insert(node.clone()) {
            return;
        }
        let (reader, results) = (self.executor.power_reader(at), self.results.clone());
        self.work(async move {
            let (asked, target) = (clock::mono(), Target::FenceDevice(node.clone()));
            let power = reporting_delay(Some(target.clone()), results, async { reader?.await }).await;
            // The fence check reports why it failed. The last reading must not stand.
            let failed =
                power.as_ref().err().inspect(|why| tracing::debug!(%node, %why, "cannot read power"));
            let failed = failed.map(|why| contact(target, contact_of(why)));
            let read = Input::PowerRead { node, power: power.ok(), took: clock::mono().since(asked) };
            failed.into_iter().chain([Finding::Input(read)])
        });
    }

    fn read_outlets(&mut self, at: &FenceLevel, ticket: u64) {
        let reader = self.executor.outlet_reader(at);
        let count = at.node.fencing.get(at.level).map_or(0, |device| device.agents().len());
        let target = (at.level == 0).then(|| Target::FenceDevice(at.node.name.clone()));
        self.work(async move {
            let asked = clock::mono();
            let outlets = reader.await.inspect_err(|error| tracing::debug!(%error, "cannot read outlets"));
            // A fence needs all of them.
            let of_all = |read: &Vec<_>| if read.len() < count { Contact::Failed } else { Contact::Answered };
            let result = target.map(|it| contact(it, outlets.as_ref().map_or_else(contact_of, of_all)));
            let read = Input::OutletsRead { ticket, outlets: outlets.ok(), took: clock::mono().since(asked) };
            result.into_iter().chain([Finding::Input(read)])
        });
    }

    fn watch(&mut self, node: NodeId, limits: Limits, by: WatchedBy) {
        let (sealed, agent_name) = match by {
            WatchedBy::Heartbeats { key, agent_name } => (key, agent_name),
            WatchedBy::Probes { probe, pause } => {
                self.tell_ears(ingest::Command::Forget { node: node.clone() });
                return self.poll.enroll(node, *probe, limits, pause, clock::mono());
            }
        };
        self.poll.forget(&node);
        match self.seal.open(Secret::AgentKey(&node), &sealed) {
            Err(error) => tracing::error!(%node, %error, "unusable agent_key; set it again"),
            Ok(text) => match std::str::from_utf8(&text).unwrap_or_default().parse::<Key>() {
                Ok(key) => self.tell_ears(ingest::Command::Enroll { node, agent_name, key, limits }),
                Err(error) => tracing::error!(%node, %error, "unusable agent_key; set it again"),
            },
        }
    }

    /// Tells the ingest, in order and without waiting.
    fn tell_ears(&mut self, command: ingest::Command) {
        if self.ears.try_send(command).is_err() {
            // The queue holds every node of the largest cluster; it is full only if the ingest no longer works.
            tracing::error!("the heartbeat receiver is not accepting commands");
        }
    }
}
