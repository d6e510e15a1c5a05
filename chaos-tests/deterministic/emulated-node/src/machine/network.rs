//! What an emulated node finds in the network of the services' addresses.

use super::faults::{Owner, may_be_same};
use super::{Fault, Machine};
use core::net::IpAddr;
use holder::{ClientProbe, ClientReading, HeldReading, LinkProbe, NetworkSample, Reply};
use std::collections::BTreeSet;
use vocabulary::{Mac, Millis, Surroundings};

/// The clients' network, as the world around the node keeps it up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lan {
    pub own_address: Option<IpAddr>,
    pub mac: Option<Mac>,
    /// The addresses of the other machines that answer, if this node's own port forwards.
    pub answering: BTreeSet<IpAddr>,
    /// Of those, the addresses whose service does not answer.
    pub unserved: BTreeSet<IpAddr>,
    /// The addresses that the members have in this network.
    pub members: Vec<IpAddr>,
    /// A firewall drops this node's connections to the services.
    pub has_firewall: bool,
    /// A foreign machine claims the addresses that this node holds.
    pub claimed_by: Option<Mac>,
    /// The switch answers probes from its cache, with this MAC address.
    pub cached: Option<Mac>,
}

impl Machine {
    /// The addresses that this node has, and whose service does not answer.
    pub fn unserved_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().copied().filter(|ip| !self.serves(self.owners.addresses.get(ip)))
    }

    fn serves(&self, owner: Owner<'_>) -> bool {
        let mut units = self.units.keys().filter(|it| may_be_same(owner, self.owners.units.get(it)));
        units.any(|it| self.runs(it)) && self.answer_check(owner, &None, &[]).is_ok()
    }

    /// Without a [`Lan`], every machine answers.
    pub(super) fn reaches(&self, ip: IpAddr) -> bool {
        self.reaches_for(None, ip)
    }

    /// The same through the link of the owner's addresses.
    pub(super) fn reaches_for(&self, owner: Owner<'_>, ip: IpAddr) -> bool {
        let forwards = !self.has_for(owner, Fault::SilentGateway) && !self.has_for(owner, Fault::NoCarrier);
        forwards && self.lan.as_ref().is_none_or(|it| it.answering.contains(&ip))
    }

    /// The default router, if it has answered this holder process, or is the one that the order names.
    pub(super) fn answered_router(&self, remembered: Option<IpAddr>) -> Option<IpAddr> {
        self.default_router.filter(|it| self.has_router_answered || remembered == Some(*it))
    }

    pub(super) fn gateway_of(&self, probe: &LinkProbe) -> Option<IpAddr> {
        let remembered = probe.witnesses.router;
        probe.address.gateway.or(self.answered_router(remembered)).or(remembered)
    }

    pub(super) fn read_held(&self, owner: Owner<'_>, probe: &LinkProbe, now: Millis) -> Option<HeldReading> {
        let lan = self.lan.as_ref()?;
        let needed = Vec::from_iter(
            self.gateway_of(probe).into_iter().chain(probe.witnesses.neighbours.first().copied()),
        );
        let witnesses = if needed.is_empty() { &lan.members } else { &needed };

        let surroundings = Surroundings {
            witness: witnesses.iter().copied().find(|it| self.reaches_for(owner, *it)),
            default_router: self
                .answered_router(probe.witnesses.router)
                .filter(|_| probe.address.gateway.is_none()),
        };
        Some(HeldReading {
            sample: NetworkSample { at: now, surroundings },
            mac: lan.mac,
            claimed_by: lan.claimed_by,
        })
    }

    pub(super) fn ask_service(&self, probe: &ClientProbe, now: Millis) -> Option<ClientReading> {
        let (lan, ip) = (self.lan.as_ref()?, probe.address.address.ip);
        let known_router = probe.address.gateway.or(probe.witnesses.router);

        let neighbours = probe.witnesses.neighbours.iter().chain(&lan.members).copied();
        let mut witnesses = known_router.into_iter().chain(self.default_router).chain(neighbours);
        let surroundings = Surroundings {
            witness: witnesses.find(|it| self.reaches(*it)),
            default_router: self.answered_router(known_router),
        };

        let reply =
            |is_answered, silence: String| if is_answered { Reply::Answered } else { Reply::Silent(silence) };
        let check = match &probe.check {
            Some(check) => {
                let is_served = self.reaches(ip) && !lan.has_firewall && !lan.unserved.contains(&ip);
                reply(is_served, format!("the check ({check}) gets no answer"))
            }
            None => Reply::NotAsked("no check has a port".to_owned()),
        };

        Some(ClientReading {
            sample: NetworkSample { at: now, surroundings },
            own_address: lan.own_address,
            lacks_carrier: self.has(Fault::NoCarrier),
            misses_router: probe.witnesses.router.is_some_and(|it| !self.reaches(it)),
            neighbour: reply(self.reaches(ip), format!("{ip} does not answer on eth0")),
            check: Some((now, check)),
        })
    }

    /// True if a probe for an address gets an answer that counts.
    pub(super) fn is_probe_answered(&self, owner: Owner<'_>, ignored: &BTreeSet<Mac>) -> bool {
        let cached = self.lan.as_ref().and_then(|it| it.cached);
        let is_claimed = self.lan.as_ref().is_some_and(|it| it.claimed_by.is_some());
        self.has_for(owner, Fault::AddressTaken)
            || is_claimed
            || cached.is_some_and(|it| !ignored.contains(&it))
    }
}
