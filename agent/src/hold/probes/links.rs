//! Probes the active node's links, gateways and witnesses. A link is judged from the round's own reading of the network, and its changes start a round.

use super::witnesses::{self, DefaultRouter, ROUTER_EVERY, WitnessProbe};
use super::worker::{Attempt, Failure, Pace, Worker};
use super::{DependencyReadings, ProbeContext};
use crate::hold::network::{
    GatewayError, GatewayProbe, GatewayRequest, LinkEvent, LinkEvents, Network, NetworkError, NodeRole,
    PlacedAddress, Target,
};
use crate::hold::{log_line, now, spawn};
use holder::{DependencyReading, HeldReading, LinkProbe, NetworkSample, Probes};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use vocabulary::{Address, Cidr, Dependency, Millis, Surroundings, Symptom, Witnesses};

/// Minimum interval between requests to a gateway, whose processor answers them for the whole network.
const GATEWAY_EVERY: Millis = Millis::secs(1);
/// How long the thread for link events may outlive its prober.
const EVENT_WAIT: Duration = Duration::from_secs(30);

type Reading = (Millis, DependencyReading);
type InterfaceIndexes = Mutex<BTreeSet<u32>>;
type MemberWorker = Worker<Vec<GatewayRequest>, Option<IpAddr>>;

#[derive(Default)]
pub struct LinkReadings {
    pub dependencies: DependencyReadings,
    /// Without `claimed_by`, which the announcer knows.
    pub held: BTreeMap<IpAddr, HeldReading>,
}

pub(super) struct LinkProber {
    context: Arc<ProbeContext>,
    /// The interfaces whose changes wake the main loop. `None` until there is one.
    watched: Option<Arc<InterfaceIndexes>>,
    last_round: LinkRound,
}

/// What one round leaves to the next. What the next does not take over ends.
#[derive(Default)]
struct LinkRound {
    fails_since: BTreeMap<IpAddr, Millis>,
    /// For each address that has no `gateway`.
    routers: BTreeMap<IpAddr, DefaultRouter>,
    /// By interface and gateway, so that addresses in one network share a probe.
    gateways: BTreeMap<(String, IpAddr), ProbedGateway>,
    /// By address.
    members: BTreeMap<IpAddr, MemberWorker>,
    indexes: BTreeSet<u32>,
}

struct ProbedGateway {
    worker: Worker<GatewayRequest>,
    reading: Option<Reading>,
}

/// The network of an address whose link works.
struct AskedNetwork<'a> {
    network: &'a Network,
    placed: &'a PlacedAddress,
    witnesses: &'a Witnesses,
    interval: Millis,
}

impl AskedNetwork<'_> {
    fn request(&self, target: Target) -> Option<GatewayRequest> {
        GatewayRequest::new(self.network, self.placed, target, NodeRole::Active).ok()
    }
}

impl LinkProber {
    pub(super) fn new(context: Arc<ProbeContext>) -> LinkProber {
        LinkProber { context, watched: None, last_round: LinkRound::default() }
    }

    pub(super) fn observe<'a>(
        &mut self,
        probes: &Probes,
        members: &[IpAddr],
        network: impl Fn() -> &'a Result<Network, NetworkError>,
    ) -> LinkReadings {
        let (mut round, mut readings) = (LinkRound::default(), LinkReadings::default());
        for probe in &probes.links {
            let (address, at) = (probe.address.address.ip, now());
            let link = Dependency::Link { address };

            let (network, placed) = match place(probe, network()) {
                Ok(found) => found,
                Err(error) => {
                    readings.dependencies.insert(link, (at, DependencyReading::Unknown(error.to_string())));
                    continue;
                }
            };
            round.indexes.extend(network.link_indexes(&placed));

            let mut sample = NetworkSample { at, surroundings: Surroundings::default() };
            if let Err(fault) = network.expect_link(&placed) {
                let since = self.last_round.fails_since.get(&address).copied().unwrap_or(at);
                round.fails_since.insert(address, since);

                let why = fault.to_string();
                readings
                    .dependencies
                    .insert(link, (at, DependencyReading::Fails { since, symptom: Symptom::Error, why }));
            } else {
                readings.dependencies.insert(link, (at, DependencyReading::Works));

                let asked = AskedNetwork {
                    network,
                    placed: &placed,
                    witnesses: &probe.witnesses,
                    interval: probes.interval,
                };
                sample = self.observe_network(&mut round, &asked, members, &mut readings.dependencies);
            }
            readings
                .held
                .insert(address, HeldReading { sample, mac: network.mac(&placed), claimed_by: None });
        }

        self.watch(&round.indexes);
        self.last_round = round;
        readings
    }

    /// Adds the readings of the machines that the node must reach. If there is none, any member will do as a witness.
    fn observe_network(
        &mut self,
        round: &mut LinkRound,
        asked: &AskedNetwork<'_>,
        members: &[IpAddr],
        dependencies: &mut DependencyReadings,
    ) -> NetworkSample {
        let Address { address: Cidr { ip: address, .. }, gateway: named, .. } = asked.placed.address;
        let default_router = if named.is_some() { None } else { self.default_router(round, asked) };

        let gateway = named.or(default_router).or(asked.witnesses.router);
        let gateway =
            gateway.map(|gateway| (Target::Gateway(gateway), Dependency::Gateway { address, gateway }));
        let neighbour = asked.witnesses.neighbours.first().copied();
        let neighbour = neighbour
            .map(|neighbour| (Target::Neighbour(neighbour), Dependency::Neighbour { address, neighbour }));

        let mut answers = Vec::new();
        for (target, dependency) in gateway.into_iter().chain(neighbour) {
            let interval = asked.interval.max(GATEWAY_EVERY);
            let Some(request) = asked.request(target) else { continue };
            let Some((at, reading)) = self.ask(round, asked, request, interval) else { continue };

            let works = reading == DependencyReading::Works;
            if !works {
                // The router may have been replaced by another, so look again in the next round.
                round.routers.remove(&address);
            }
            answers.push((at, works.then_some(target.ip())));
            dependencies.insert(dependency, (at, reading));
        }

        let best = answers.into_iter().min_by_key(|(_, witness)| witness.is_none());
        let (at, witness) = best.or_else(|| self.ask_members(round, asked, members)).unwrap_or((now(), None));
        NetworkSample { at, surroundings: Surroundings { witness, default_router } }
    }

    /// The node's default router, once that has answered this node or another. Nobody has said that the service needs it, so one that
    /// never answers is no fault.
    fn default_router(&mut self, round: &mut LinkRound, asked: &AskedNetwork<'_>) -> Option<IpAddr> {
        let address = asked.placed.address.address.ip;
        let found =
            DefaultRouter::find(self.last_round.routers.get(&address).copied(), asked.network, asked.placed);
        round.routers.insert(address, found);

        let request = asked.request(Target::Gateway(found.router?))?;
        if found.router == asked.witnesses.router || self.context.gateways.has_answered(&request) {
            return found.router;
        }
        self.ask(round, asked, request, ROUTER_EVERY);
        None
    }

    /// `None` until the first probe has ended.
    fn ask(
        &mut self,
        round: &mut LinkRound,
        asked: &AskedNetwork<'_>,
        request: GatewayRequest,
        interval: Millis,
    ) -> Option<Reading> {
        let key = (asked.placed.interface.clone(), request.gateway());
        let probed = round.gateways.entry(key.clone()).or_insert_with(|| {
            let earlier = self.last_round.gateways.remove(&key);
            let mut worker = earlier.map_or_else(|| gateway_worker(&self.context), |it| it.worker);
            let status = worker.assign(Some(request), Pace::every(interval));
            ProbedGateway { worker, reading: status.newest.map(|it| it.reading()) }
        });
        probed.reading.clone()
    }

    /// When the newest round began, and the member that has answered in it. A member that is silent is no fault of this node.
    fn ask_members(
        &mut self,
        round: &mut LinkRound,
        asked: &AskedNetwork<'_>,
        members: &[IpAddr],
    ) -> Option<(Millis, Option<IpAddr>)> {
        let requests =
            witnesses::requests((asked.network, asked.placed), NodeRole::Active, [], members.iter().copied());
        if requests.is_empty() {
            return None;
        }

        let address = asked.placed.address.address.ip;
        let worker = self.last_round.members.remove(&address).unwrap_or_else(|| member_worker(&self.context));
        let worker = round.members.entry(address).or_insert(worker);

        let newest = worker.assign(Some(requests), Pace::every(asked.interval.max(GATEWAY_EVERY))).newest?;
        Some((newest.began, newest.result.ok()?))
    }

    fn watch(&mut self, indexes: &BTreeSet<u32>) {
        if *indexes == self.last_round.indexes {
            return;
        }

        let watched = self.watched.get_or_insert_with(|| {
            let watched = Arc::default();
            let (weak, context) = (Arc::downgrade(&watched), self.context.clone());
            match LinkEvents::open(EVENT_WAIT) {
                Ok(events) => spawn("links", move || wake_on_changes(&events, &weak, &context)),
                Err(error) => log_line(format_args!(
                    "cannot follow link events, so a lost carrier is noticed up to a second later: {error}"
                )),
            }
            watched
        });
        watched.lock().unwrap_or_else(PoisonError::into_inner).clone_from(indexes);
    }
}

fn place<'a>(
    probe: &LinkProbe,
    network: &'a Result<Network, NetworkError>,
) -> Result<(&'a Network, PlacedAddress), NetworkError> {
    let network = network.as_ref().map_err(NetworkError::clone)?;
    let placed = probe.placed.clone().map_or_else(|| network.locate(&probe.address), Ok)?;
    Ok((network, placed))
}

fn wake_on_changes(events: &LinkEvents, watched: &Weak<InterfaceIndexes>, context: &ProbeContext) {
    loop {
        let event = events.receive();
        let Some(watched) = watched.upgrade() else { return };

        let matters = match event {
            Some(LinkEvent::Changed { index, .. }) => {
                watched.lock().unwrap_or_else(PoisonError::into_inner).contains(&index)
            }
            Some(LinkEvent::Lost) => true,
            None => false,
        };
        if matters {
            (context.wake)();
        }
    }
}

fn gateway_worker(context: &Arc<ProbeContext>) -> Worker<GatewayRequest> {
    let mut probe = GatewayProbe::default();
    Worker::new(context, move |request: &GatewayRequest, attempt: &Attempt<GatewayRequest>| {
        attempt.finish(probe.run(request, &attempt.context().gateways).map_err(Failure::from));
    })
}

fn member_worker(context: &Arc<ProbeContext>) -> MemberWorker {
    let mut probe = WitnessProbe::default();
    Worker::new(context, move |requests: &Vec<GatewayRequest>, attempt: &Attempt<_, _>| {
        attempt.finish(Ok(probe.first_answering(requests, attempt.context())));
    })
}

impl From<GatewayError> for Failure {
    fn from(error: GatewayError) -> Failure {
        match error {
            GatewayError::Silent { .. } => Failure::silence(error.to_string()),
            GatewayError::NotTested { .. } => Failure::Unknown(error.to_string()),
        }
    }
}
