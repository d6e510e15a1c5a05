//! Probes the active node's links and gateways. A link is judged from the round's own reading of the network, and its changes start a round.

use super::worker::{Attempt, Failure, Pace, Worker};
use super::{DependencyReadings, ProbeContext, age};
use crate::hold::network::{
    GatewayError, GatewayProbe, GatewayRequest, LinkEvent, LinkEvents, Network, NetworkError, NodeRole,
    PlacedAddress,
};
use crate::hold::{log_line, now, spawn};
use holder::{DependencyReading, LinkProbe};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use vocabulary::{Dependency, Millis, Symptom};

/// Minimum interval between requests to a gateway, whose processor answers them for the whole network.
const GATEWAY_EVERY: Millis = Millis::secs(1);
/// Interval between searches for the default router, and between requests to one that has never answered.
const ROUTER_EVERY: Millis = Millis::secs(10);
/// How long the thread for link events may outlive its prober.
const EVENT_WAIT: Duration = Duration::from_secs(30);

type Reading = (Millis, DependencyReading);
type InterfaceIndexes = Mutex<BTreeSet<u32>>;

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
    /// The default router for each address that has no `gateway`, and when it was looked up.
    routers: BTreeMap<IpAddr, (Option<IpAddr>, Millis)>,
    /// By interface and gateway, so that addresses in one network share a probe.
    gateways: BTreeMap<(String, IpAddr), ProbedGateway>,
    indexes: BTreeSet<u32>,
}

struct ProbedGateway {
    worker: Worker<GatewayRequest>,
    reading: Option<Reading>,
}

impl LinkProber {
    pub(super) fn new(context: Arc<ProbeContext>) -> LinkProber {
        LinkProber { context, watched: None, last_round: LinkRound::default() }
    }

    pub(super) fn observe<'a>(
        &mut self,
        probes: &[LinkProbe],
        interval: Millis,
        network: impl Fn() -> &'a Result<Network, NetworkError>,
    ) -> DependencyReadings {
        let (mut round, mut readings) = (LinkRound::default(), DependencyReadings::new());
        for probe in probes {
            let (address, at) = (probe.address.address.ip, now());
            let link = Dependency::Link { address };

            let (network, placed) = match place(probe, network()) {
                Ok(found) => found,
                Err(error) => {
                    readings.insert(link, (at, DependencyReading::Unknown(error.to_string())));
                    continue;
                }
            };
            round.indexes.extend(network.link_indexes(&placed));

            if let Err(fault) = network.expect_link(&placed) {
                let since = self.last_round.fails_since.get(&address).copied().unwrap_or(at);
                round.fails_since.insert(address, since);
                let why = fault.to_string();
                readings.insert(link, (at, DependencyReading::Fails { since, symptom: Symptom::Error, why }));
                continue;
            }

            readings.insert(link, (at, DependencyReading::Works));
            if let Some((gateway, reading)) = self.observe_gateway(&mut round, network, &placed, interval) {
                readings.insert(Dependency::Gateway { address, gateway }, reading);
            }
        }

        self.watch(&round.indexes);
        self.last_round = round;
        readings
    }

    /// `None` if the address has no gateway that can be asked, or the first probe has not ended.
    fn observe_gateway(
        &mut self,
        round: &mut LinkRound,
        network: &Network,
        placed: &PlacedAddress,
        interval: Millis,
    ) -> Option<(IpAddr, Reading)> {
        let gateway = placed.address.gateway.or_else(|| self.default_router(round, network, placed))?;
        let request = GatewayRequest::new(network, placed, gateway, NodeRole::Active).ok()?;
        // Nobody has said that the service needs the default router, so one that never answers is no fault.
        let counts = placed.address.gateway.is_some() || self.context.gateways.has_answered(&request);

        let key = (placed.interface.clone(), gateway);
        let probed = round.gateways.entry(key.clone()).or_insert_with(|| {
            let earlier = self.last_round.gateways.remove(&key);
            let mut worker = earlier.map_or_else(|| gateway_worker(&self.context), |it| it.worker);
            let interval = if counts { interval.max(GATEWAY_EVERY) } else { ROUTER_EVERY };
            let status = worker.assign(Some(request), Pace::every(interval));
            ProbedGateway { worker, reading: status.newest.map(|it| it.reading()) }
        });

        if !counts {
            return None;
        }

        let reading = probed.reading.clone()?;
        if reading.1 != DependencyReading::Works {
            // The router may have been replaced by another, so look again in the next round.
            round.routers.remove(&placed.address.address.ip);
        }
        Some((gateway, reading))
    }

    fn default_router(
        &self,
        round: &mut LinkRound,
        network: &Network,
        placed: &PlacedAddress,
    ) -> Option<IpAddr> {
        let address = placed.address.address.ip;
        let recent = self.last_round.routers.get(&address).filter(|(_, at)| age(*at, now()) < ROUTER_EVERY);

        // A router that cannot be looked up is not probed, like one that is not there.
        let known = recent.copied().unwrap_or_else(|| (network.default_router(placed).ok().flatten(), now()));
        round.routers.insert(address, known);
        known.0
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

impl From<GatewayError> for Failure {
    fn from(error: GatewayError) -> Failure {
        match error {
            GatewayError::Silent { .. } => Failure::silence(error.to_string()),
            GatewayError::NotTested { .. } => Failure::Unknown(error.to_string()),
        }
    }
}
