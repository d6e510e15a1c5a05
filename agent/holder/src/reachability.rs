//! Turns what the probes find in the networks of addresses into reports: of the node's own addresses, and of the services that a spare asks.
//!
//! A lost request changes no report. Whose fault a silence is, only the leader can tell.

use crate::history::FaultClock;
use crate::inspection::{ClientProbe, ClientReading, Inspection, NetworkSample, Reply};
use core::net::IpAddr;
use std::collections::BTreeMap;
use vocabulary::{
    ASKED_ADDRESSES_MAX, AddressReport, AddressRole, Answer, Epoch, InstanceId, Millis, Service,
    Surroundings, URGENT_CHECK_MAX,
};

/// The limits of the clocks. A silence is reported at half of each. Lower: a lost frame, or a restart of the service, raises an alarm.
const NEIGHBOUR_LIMIT: Millis = Millis::secs(6);
const CHECK_LIMIT: Millis = Millis::secs(30);
const URGENT_CHECK_LIMIT: Millis = Millis(2 * URGENT_CHECK_MAX.0);

/// The witness of one address.
#[derive(Clone, Debug, Default)]
pub(crate) struct WitnessWatch {
    last_answered: Option<IpAddr>,
    silence: FaultClock,
}

impl WitnessWatch {
    pub(crate) fn observe(&mut self, sample: &NetworkSample, now: Millis) -> Surroundings {
        let witness = sample.surroundings.witness;
        self.last_answered = witness.or(self.last_answered);
        self.silence.observe(witness.is_none().then_some(sample.at), NEIGHBOUR_LIMIT, now);

        let witness = if self.silence.is_reported() { None } else { self.last_answered };
        Surroundings { witness, ..sample.surroundings }
    }
}

/// The addresses that the order has a spare ask.
pub(crate) fn client_probes<'a>(prepared: impl Iterator<Item = &'a Service>) -> Vec<ClientProbe> {
    prepared.flat_map(probes_of).take(ASKED_ADDRESSES_MAX).collect()
}

fn probes_of(service: &Service) -> Vec<ClientProbe> {
    let Some(test) = &service.client_test else { return vec![] };
    let all = Vec::from_iter(service.addresses.iter().map(|it| it.address.ip));

    let mut probes = Vec::new();
    for address in &service.addresses {
        let ip = address.address.ip;
        let Some(witnesses) = test.addresses.get(&ip) else { continue };

        let mut checks = service.checks.iter().map(|(_, check)| check);
        let mut check = checks.find(|it| it.asked_address(&all) == Some(ip)).cloned();
        if let Some(check) = check.as_mut().filter(|_| test.is_urgent) {
            check.timing.timeout = Some(URGENT_CHECK_MAX);
        }

        probes.push(ClientProbe {
            instance: service.instance.clone(),
            epoch: test.epoch,
            address: address.clone(),
            witnesses: witnesses.clone(),
            check,
            is_urgent: test.is_urgent,
        });
    }
    probes
}

/// The services that a spare asks.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientWatch(BTreeMap<(InstanceId, Epoch, IpAddr), AskedAddress>);

#[derive(Clone, Debug, Default)]
struct AskedAddress {
    witness: WitnessWatch,
    carrier: FaultClock,
    router: FaultClock,
    neighbour: ReplyWatch,
    check: ReplyWatch,
}

#[derive(Clone, Debug, Default)]
struct ReplyWatch {
    silence: FaultClock,
    has_answered: bool,
    /// The text of a silence stays while that is reported, because each change of it is a log entry.
    why_silent: String,
}

impl ClientWatch {
    pub(crate) fn observe(
        &mut self,
        probes: &[ClientProbe],
        inspection: &Inspection,
        now: Millis,
    ) -> Vec<AddressReport> {
        let (mut earlier, mut reports) = (std::mem::take(&mut self.0), Vec::new());
        for ClientProbe { instance, epoch, address, is_urgent, .. } in probes {
            let address = address.address.ip;
            let key = (instance.clone(), *epoch, address);
            let mut asked = earlier.remove(&key).unwrap_or_default();

            let check_limit = if *is_urgent { URGENT_CHECK_LIMIT } else { CHECK_LIMIT };
            let found = asked.observe(inspection.clients.get(&address), check_limit, now);
            reports.extend(found.map(|(surroundings, role)| AddressReport {
                instance: instance.clone(),
                epoch: *epoch,
                address,
                surroundings,
                role,
            }));
            self.0.insert(key, asked);
        }
        reports
    }
}

impl AskedAddress {
    /// `None` until the address has answered, or has been silent for long enough.
    fn observe(
        &mut self,
        reading: Option<&ClientReading>,
        check_limit: Millis,
        now: Millis,
    ) -> Option<(Surroundings, AddressRole)> {
        let ClientReading { sample, own_address, lacks_carrier, misses_router, neighbour, check } = reading?;
        let surroundings = self.witness.observe(sample, now);
        self.carrier.observe(lacks_carrier.then_some(sample.at), NEIGHBOUR_LIMIT, now);
        self.router.observe(misses_router.then_some(sample.at), NEIGHBOUR_LIMIT, now);

        let neighbour = self.neighbour.observe(neighbour, sample.at, NEIGHBOUR_LIMIT, now);
        let check = check.as_ref().and_then(|(at, reply)| self.check.observe(reply, *at, check_limit, now));
        let (answer, why) = match (neighbour?, check) {
            (Reply::NotAsked(why), _) => (Answer::Untested, Some(why)),
            (Reply::Silent(why), _) if self.carrier.is_reported() => (Answer::NoCarrier, Some(why)),
            (Reply::Silent(why), _) => (Answer::Silence, Some(why)),
            (Reply::Answered, Some(Reply::Silent(why))) => (Answer::NoConnection, Some(why)),
            (Reply::Answered, Some(Reply::NotAsked(why))) => (Answer::Neighbour, Some(why)),
            (Reply::Answered, None) => (Answer::Neighbour, None),
            (Reply::Answered, Some(Reply::Answered)) => (Answer::Service, None),
        };

        let (misses_router, own_address) = (self.router.is_reported(), *own_address);
        Some((surroundings, AddressRole::Client { answer, why, misses_router, own_address }))
    }
}

impl ReplyWatch {
    /// The reply to report. `None` if there has only been a short silence so far.
    fn observe(&mut self, reply: &Reply, asked_at: Millis, limit: Millis, now: Millis) -> Option<Reply> {
        let silent_since = matches!(reply, Reply::Silent(_)).then_some(asked_at);
        match reply {
            Reply::Answered => self.has_answered = true,
            Reply::Silent(why) if !self.silence.is_reported() => self.why_silent.clone_from(why),
            Reply::Silent(_) | Reply::NotAsked(_) => {}
        }
        self.silence.observe(silent_since, limit, now);

        match reply {
            Reply::NotAsked(_) => Some(reply.clone()),
            Reply::Answered | Reply::Silent(_) if self.silence.is_reported() => {
                Some(Reply::Silent(self.why_silent.clone()))
            }
            Reply::Answered | Reply::Silent(_) => self.has_answered.then_some(Reply::Answered),
        }
    }
}
