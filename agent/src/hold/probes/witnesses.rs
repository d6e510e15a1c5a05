//! Finds the machines that a node can ask in an address's network, and asks them in turn until one answers.

use super::{ProbeContext, age};
use crate::hold::network::{GatewayProbe, GatewayRequest, Network, NodeRole, PlacedAddress, Target};
use crate::hold::now;
use std::collections::BTreeMap;
use std::net::IpAddr;
use vocabulary::{Millis, WITNESSES_MAX};

/// Interval between searches for the default router.
pub(super) const ROUTER_EVERY: Millis = Millis::secs(10);

/// The node's default router for one address, as last looked up.
#[derive(Clone, Copy)]
pub(super) struct DefaultRouter {
    pub(super) router: Option<IpAddr>,
    found_at: Millis,
}

impl DefaultRouter {
    pub(super) fn find(
        earlier: Option<DefaultRouter>,
        network: &Network,
        placed: &PlacedAddress,
    ) -> DefaultRouter {
        // A router that cannot be looked up is not probed, like one that is not there.
        let look_up =
            || DefaultRouter { router: network.default_router(placed).ok().flatten(), found_at: now() };
        earlier.filter(|it| age(it.found_at, now()) < ROUTER_EVERY).unwrap_or_else(look_up)
    }
}

/// The requests to the `routers`, then to those `neighbours` that lie in the address's network.
pub(super) fn requests(
    (network, placed): (&Network, &PlacedAddress),
    role: NodeRole,
    routers: impl IntoIterator<Item = IpAddr>,
    neighbours: impl IntoIterator<Item = IpAddr>,
) -> Vec<GatewayRequest> {
    let request = |target| GatewayRequest::new(network, placed, target, role).ok();
    let routers = routers.into_iter().map(Target::Gateway).filter_map(request);

    // A server that tests its own address at boot would take an anonymous request for a conflict.
    let in_network =
        neighbours.into_iter().map(|it| it.to_canonical()).filter(|it| placed.address.address.contains(*it));
    let neighbours = in_network.map(Target::Neighbour).filter_map(request).filter(|it| !it.is_anonymous());

    let mut requests: Vec<GatewayRequest> = Vec::new();
    for request in routers.chain(neighbours) {
        if requests.len() < WITNESSES_MAX && requests.iter().all(|it| it.gateway() != request.gateway()) {
            requests.push(request);
        }
    }
    requests
}

#[derive(Default)]
pub(super) struct WitnessProbe(BTreeMap<IpAddr, GatewayProbe>);

impl WitnessProbe {
    /// Blocks for up to a second for each that does not answer.
    pub(super) fn first_answering(
        &mut self,
        requests: &[GatewayRequest],
        context: &ProbeContext,
    ) -> Option<IpAddr> {
        self.0.retain(|ip, _| requests.iter().any(|it| it.gateway() == *ip));

        let mut answers =
            |it: &GatewayRequest| self.0.entry(it.gateway()).or_default().run(it, &context.gateways).is_ok();
        requests.iter().find(|it| answers(it)).map(GatewayRequest::gateway)
    }
}
