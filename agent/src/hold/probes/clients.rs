//! Asks running services from a spare, as a client would, over the link on which the spare would hold their addresses.
//!
//! It takes no address. The only change to the node is a VLAN interface, which goes when nothing is asked through it any longer.

use super::ProbeContext;
use super::witnesses::{self, DefaultRouter, WitnessProbe};
use super::worker::{Attempt, Pace, Worker};
use crate::hold::network::{
    self, GatewayError, GatewayProbe, GatewayRequest, LinkFault, Network, NetworkError, NodeRole,
    PlacedAddress, Target,
};
use crate::hold::{check, log_line, now};
use holder::{ClientProbe, ClientReading, NetworkSample, Reply};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use vocabulary::{Epoch, InstanceId, Millis, ServiceCheck, Surroundings};

/// The pause between requests for a MAC address, after one that was answered and after one that was not.
const NEIGHBOUR_EVERY: Millis = Millis::secs(2);
const NEIGHBOUR_IN_SILENCE_EVERY: Millis = Millis::secs(1);
/// The pause between checks. Lower: more lines in the service's log, which may refuse the spare's login.
const CHECK_EVERY: Millis = Millis::secs(30);
/// The same after one that got no connection, if an earlier one has. A firewall's log gets no more lines than the service's would.
const CHECK_IN_SILENCE_EVERY: Millis = Millis::secs(2);

pub(super) struct ClientProber {
    context: Arc<ProbeContext>,
    asked: BTreeMap<(InstanceId, Epoch, IpAddr), AskedAddress>,
    /// By interface: an address for which a VLAN interface is in use.
    vlans: BTreeMap<String, PlacedAddress>,
}

struct AskedAddress {
    /// Set if the address has a `vlan`.
    vlan: Option<PlacedAddress>,
    default_router: Option<DefaultRouter>,
    neighbours: Worker<Requests, Replies>,
    /// Stands in while the first round of changed requests is under way.
    last_round: Option<(Millis, Replies)>,
    check: Worker<ServiceCheck, Reply>,
    has_check_answered: bool,
    is_check_silent: bool,
}

#[derive(Clone, PartialEq)]
struct Requests {
    service: GatewayRequest,
    witnesses: Vec<GatewayRequest>,
}

#[derive(Clone, PartialEq)]
struct Replies {
    service: Reply,
    witness: Option<IpAddr>,
    /// The routers and neighbours that were asked from an address of this node before `witness`.
    silent: Vec<IpAddr>,
}

impl ClientProber {
    pub(super) fn new(context: Arc<ProbeContext>) -> ClientProber {
        ClientProber { context, asked: BTreeMap::new(), vlans: BTreeMap::new() }
    }

    pub(super) fn observe<'a>(
        &mut self,
        probes: &[ClientProbe],
        members: &[IpAddr],
        network: impl Fn() -> &'a Result<Network, NetworkError>,
    ) -> BTreeMap<IpAddr, ClientReading> {
        let (mut earlier, mut readings) = (std::mem::take(&mut self.asked), BTreeMap::new());
        for probe in probes {
            let ip = probe.address.address.ip;
            let key = (probe.instance.clone(), probe.epoch, ip);
            let mut asked = earlier.remove(&key).unwrap_or_else(|| AskedAddress::new(&self.context, ip));

            let reading = match network() {
                Ok(network) => asked.observe(probe, members, network, &self.context),
                Err(error) => Some(asked.without_requests(Reply::NotAsked(error.to_string()))),
            };
            readings.extend(reading.map(|it| (ip, it)));
            self.asked.insert(key, asked);
        }

        self.leave_unused_vlans();
        readings
    }

    fn leave_unused_vlans(&mut self) {
        let used = self.asked.values().filter_map(|it| it.vlan.clone());
        let earlier = std::mem::replace(&mut self.vlans, used.map(|it| (it.interface.clone(), it)).collect());

        for placed in earlier.values().filter(|it| !self.vlans.contains_key(&it.interface)) {
            if let Err(error) = network::leave_vlan(placed) {
                log_line(format_args!("{} stays after its test: {error}", placed.interface));
            }
        }
    }
}

impl AskedAddress {
    fn new(context: &Arc<ProbeContext>, ip: IpAddr) -> AskedAddress {
        let (mut service, mut witnesses) = (GatewayProbe::default(), WitnessProbe::default());
        let neighbours = Worker::new(context, move |requests: &Requests, attempt: &Attempt<_, _>| {
            let service =
                service.run_for_service(&requests.service).map_or_else(Reply::from, |()| Reply::Answered);
            let witness = witnesses.first_answering(&requests.witnesses, attempt.context());

            let before = requests.witnesses.iter().take_while(|it| Some(it.gateway()) != witness);
            let silent = before.filter(|it| !it.is_anonymous()).map(GatewayRequest::gateway).collect();
            attempt.finish(Ok(Replies { service, witness, silent }));
        });

        let check = Worker::new(context, move |check: &ServiceCheck, attempt: &Attempt<_, _>| {
            attempt.finish(Ok(check::ask_as_client(check, ip)));
        });

        AskedAddress {
            vlan: None,
            default_router: None,
            neighbours,
            last_round: None,
            check,
            has_check_answered: false,
            is_check_silent: false,
        }
    }

    /// `None` until the first round of requests has ended.
    fn observe(
        &mut self,
        probe: &ClientProbe,
        members: &[IpAddr],
        network: &Network,
        context: &ProbeContext,
    ) -> Option<ClientReading> {
        let placed = match self.place(probe, network) {
            Ok(placed) => placed?,
            Err(NetworkError::Link(fault @ LinkFault::NoCarrier(_))) => {
                let reading = self.without_requests(Reply::Silent(fault.to_string()));
                return Some(ClientReading { lacks_carrier: true, ..reading });
            }
            Err(error) => return Some(self.without_requests(Reply::NotAsked(error.to_string()))),
        };

        let target = Target::Neighbour(placed.address.address.ip);
        let service = match GatewayRequest::new(network, &placed, target, NodeRole::Spare) {
            Ok(request) => request,
            Err(error) => return Some(self.without_requests(error.into())),
        };

        let known_router = probe.address.gateway.or(probe.witnesses.router);
        let own_router =
            self.default_router.insert(DefaultRouter::find(self.default_router, network, &placed)).router;
        let routers = known_router.into_iter().chain(own_router);
        let neighbours = probe.witnesses.neighbours.iter().chain(members).copied();
        let witnesses = witnesses::requests((network, &placed), NodeRole::Spare, routers, neighbours);

        let has_answered = |router: &IpAddr| {
            let mut requests = witnesses.iter().filter(|it| it.gateway() == *router);
            known_router == Some(*router) || requests.any(|it| context.gateways.has_answered(it))
        };
        let default_router = own_router.filter(has_answered);

        let own_address = network.own_address(&placed);
        let check = self.run_check(probe.check.as_ref(), own_address, &placed);
        let (at, Replies { service, witness, silent }) = self.ask(Requests { service, witnesses })?;

        Some(ClientReading {
            sample: NetworkSample { at, surroundings: Surroundings { witness, default_router } },
            own_address,
            lacks_carrier: false,
            misses_router: probe.witnesses.router.is_some_and(|it| silent.contains(&it)),
            neighbour: service,
            check,
        })
    }

    /// `None` if the VLAN interface has just been made, so that only the next reading of the network has it.
    fn place(
        &mut self,
        probe: &ClientProbe,
        network: &Network,
    ) -> Result<Option<PlacedAddress>, NetworkError> {
        let placed = network.locate(&probe.address)?;
        network.expect_link(&placed)?;
        self.vlan = placed.address.vlan.map(|_| placed.clone());

        // Network cards drop the frames of a VLAN that has no interface.
        if network.lacks_vlan(&placed) {
            return network::join_vlan(&placed).map(|_| None);
        }
        Ok(Some(placed))
    }

    fn ask(&mut self, requests: Requests) -> Option<(Millis, Replies)> {
        let is_silent = self.last_round.as_ref().is_some_and(|(_, it)| it.service != Reply::Answered);
        let pace = Pace::every(if is_silent { NEIGHBOUR_IN_SILENCE_EVERY } else { NEIGHBOUR_EVERY });

        let newest = self.neighbours.assign(Some(requests), pace).newest;
        if let Some(round) = newest.and_then(|it| Some((it.began, it.result.ok()?))) {
            self.last_round = Some(round);
        }
        self.last_round.clone()
    }

    /// From any other address, the check would take another way than the link.
    fn run_check(
        &mut self,
        check: Option<&ServiceCheck>,
        own_address: Option<IpAddr>,
        placed: &PlacedAddress,
    ) -> Option<(Millis, Reply)> {
        let is_lost = self.has_check_answered && self.is_check_silent;
        let pace = Pace::every(if is_lost { CHECK_IN_SILENCE_EVERY } else { CHECK_EVERY });
        let newest = self.check.assign(own_address.and(check.cloned()), pace).newest;

        let not_asked = |why: String| Some((now(), Reply::NotAsked(why)));
        match (check, own_address) {
            (None, _) => not_asked("no check of the instance has a port at that address".to_owned()),
            (Some(_), None) => not_asked(format!("{} has no address of its own there", placed.interface)),
            (Some(_), Some(_)) => {
                let (began, reply) = newest.and_then(|it| Some((it.began, it.result.ok()?)))?;
                self.has_check_answered |= reply == Reply::Answered;
                self.is_check_silent = reply != Reply::Answered;
                Some((began, reply))
            }
        }
    }

    /// The reading of an address that cannot be asked now.
    fn without_requests(&mut self, neighbour: Reply) -> ClientReading {
        self.neighbours.suspend();
        self.check.suspend();

        let at = now();
        self.last_round = Some((at, Replies { service: neighbour.clone(), witness: None, silent: vec![] }));
        ClientReading {
            sample: NetworkSample { at, surroundings: Surroundings::default() },
            own_address: None,
            lacks_carrier: false,
            misses_router: false,
            neighbour,
            check: None,
        }
    }
}

impl From<GatewayError> for Reply {
    fn from(error: GatewayError) -> Reply {
        match error {
            GatewayError::Silent { .. } => Reply::Silent(error.to_string()),
            GatewayError::NotTested { reason, .. } => Reply::NotAsked(reason),
        }
    }
}
