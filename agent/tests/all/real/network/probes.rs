//! The probes of links and gateways, on the active node and on a spare.

use super::{Capture, Machine, NEW_MAC, V4, V6, address, ip, lacks, lan};
use crate::real::isolation::{DEADLINE, assert_one, sh, until, wait_until};
use ha_agent::hold::network::{Network, PlacedAddress};
use ha_agent::hold::probes::{DependencyReadings, DependencyTester, GatewayCheck, ProbeContext, Prober};
use holder::{DependencyReading, LinkProbe, Probes};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use vocabulary::{Address, Dependency, DependencyResult, DependencyTest, LogIndex, Millis, Symptom};

struct Active<'a> {
    machine: &'a Machine,
    prober: Prober,
    probes: Probes,
    woken: Receiver<()>,
}

impl<'a> Active<'a> {
    fn new(machine: &'a Machine, placed: &[PlacedAddress]) -> Active<'a> {
        let (wake, woken) = mpsc::channel();
        let context = ProbeContext::new(move || wake.send(()).unwrap_or_default(), |_| None);

        let links = placed.iter().map(|it| LinkProbe {
            address: it.address.clone(),
            placed: Some(it.clone()),
            witnesses: Default::default(),
        });
        let probes = Probes { links: links.collect(), ..Probes::default() };
        Active { machine, prober: Prober::new(&context), probes, woken }
    }

    fn readings(&mut self) -> DependencyReadings {
        self.machine.run(|| {
            let network = Network::read();
            self.prober.observe_links(&self.probes, &[], || &network).dependencies
        })
    }

    fn reading(&mut self, dependency: &Dependency) -> Option<DependencyReading> {
        self.readings().remove(dependency).map(|(_, reading)| reading)
    }

    #[track_caller]
    fn wait_until_works(&mut self, dependency: &Dependency) {
        wait_until("it works", || self.reading(dependency) == Some(DependencyReading::Works));
    }

    #[track_caller]
    fn wait_for_fault(&mut self, dependency: &Dependency) -> (Symptom, String) {
        until("it fails", || match self.reading(dependency)? {
            DependencyReading::Fails { symptom, why, .. } => Some((symptom, why)),
            DependencyReading::Works
            | DependencyReading::WritesHang { .. }
            | DependencyReading::Unknown(_) => None,
        })
    }
}

struct Spare<'a> {
    machine: &'a Machine,
    context: Arc<ProbeContext>,
    tester: DependencyTester,
    token: u64,
}

impl<'a> Spare<'a> {
    fn new(machine: &'a Machine) -> Spare<'a> {
        let context = ProbeContext::new(|| (), |_| None);
        Spare { machine, tester: DependencyTester::new(&context), context, token: 0 }
    }

    /// The first result under a new token.
    fn test(&mut self, address: &Address, dependency: &Dependency) -> DependencyResult {
        self.token += 1;
        let service = serde_json::json!({ "instance": "db", "mounts": [], "addresses": [address], "units": [], "owners": {} });
        let tests = [DependencyTest {
            token: LogIndex(self.token),
            service: serde_json::from_value(service).unwrap(),
            dependencies: [dependency.clone()].into(),
            time_limit: Millis::secs(60),
        }];

        let report = until("there is a result", || self.machine.run(|| self.tester.follow(&tests).pop()));
        self.tester.follow(&[]);
        report.result
    }

    fn gateway_lack(&self, address: &Address) -> Option<String> {
        self.machine.run(|| GatewayCheck::new(&self.context).lack(&Network::read().unwrap(), address))
    }
}

fn gateway_of(address: &Address, gateway: &str) -> Dependency {
    Dependency::Gateway { address: address.address.ip, gateway: gateway.parse().unwrap() }
}

#[test]
fn a_lost_carrier_wakes_the_holder_and_keeps_its_first_time() {
    lan(|[_router, node, _client]| {
        let placed = node.take(V4, "");
        let (link, mut active) = (Dependency::Link { address: ip(&placed) }, Active::new(&node, &[placed]));
        assert_eq!(active.reading(&link), Some(DependencyReading::Works));

        active.woken.try_iter().for_each(drop);
        sh("ip link set port2 down");
        active.woken.recv_timeout(DEADLINE).unwrap();
        assert_eq!(
            active.wait_for_fault(&link),
            (Symptom::Error, "interface eth0 has no carrier".to_owned())
        );

        let (at, first) = active.readings().remove(&link).unwrap();
        let (_, later) = until("time has passed", || active.readings().remove(&link).filter(|it| it.0 > at));
        assert_eq!(later, first);

        sh("ip link set port2 up");
        active.wait_until_works(&link);
    });
}

#[test]
fn the_active_node_and_a_spare_find_the_same_faults_of_a_link() {
    lan(|[_router, node, _client]| {
        node.sh(
            "ip link add eth1 up type veth peer name far; ip link set far up; ip link add br0 type bridge",
        );
        let placed = node.take("198.51.100.50/24", "link = 'eth1'");
        let (wanted, link) = (placed.address.clone(), Dependency::Link { address: ip(&placed) });
        let (mut active, mut spare) = (Active::new(&node, &[placed]), Spare::new(&node));
        assert_eq!(spare.test(&wanted, &link), DependencyResult::Works);

        for (change, why, may_be_shared) in [
            ("set eth1 master br0", "interface eth1 is a port of a bridge", false),
            ("set far down", "interface eth1 has no carrier", true),
            ("set eth1 down", "interface eth1 is down", false),
            ("delete eth1", "there is no interface eth1", false),
        ] {
            node.sh(&format!("ip link {change}"));
            assert_eq!(active.wait_for_fault(&link), (Symptom::Error, why.to_owned()));
            assert_one(&node.run(|| lacks(&wanted)), why);

            let result = spare.test(&wanted, &link);
            assert!(result.text().is_some_and(|it| it.starts_with(why)), "{result:?}");
            assert_eq!(matches!(result, DependencyResult::Fails(_)), may_be_shared, "{result:?}");
        }
    });
}

#[test]
fn a_gateway_is_silent_until_any_machine_answers_for_it() {
    lan(|[router, node, successor]| {
        // The node has an address of its own in the networks of the first two.
        let gateways = [
            (V4, "192.0.2.254", "/24"),
            (V6, "2001:db8::fe", "/64 nodad"),
            ("198.51.100.50/24", "198.51.100.1", "/24"),
            ("2001:db8:1::50/64", "fe80::1", "/64 nodad"),
        ];
        let change = |machine: &Machine, verb: &str| {
            for (_, gateway, rest) in gateways {
                machine.sh(&format!("ip address {verb} dev eth0 {gateway}{rest}"));
            }
        };
        change(&router, "add");

        let placed = gateways
            .map(|(cidr, gateway, _)| node.take(cidr, &format!("link = 'eth0'\ngateway = '{gateway}'")));
        let probed = Vec::from_iter(
            placed.iter().zip(gateways).map(|(it, (_, gateway, _))| gateway_of(&it.address, gateway)),
        );
        let mut active = Active::new(&node, &placed);
        probed.iter().for_each(|it| active.wait_until_works(it));

        change(&router, "delete");
        for it in &probed {
            assert_eq!(
                active.wait_for_fault(it),
                (Symptom::Silence, format!("{it} does not answer on eth0"))
            );
        }

        change(&successor, "add");
        probed.iter().for_each(|it| active.wait_until_works(it));
    });
}

#[test]
fn a_known_gateway_is_asked_by_unicast() {
    lan(|[_router, node, _client]| {
        let placed = [node.take(V4, "gateway = '192.0.2.1'"), node.take(V6, "gateway = '2001:db8::1'")];
        let mut active = Active::new(&node, &placed);
        active.wait_until_works(&gateway_of(&placed[0].address, "192.0.2.1"));
        active.wait_until_works(&gateway_of(&placed[1].address, "2001:db8::1"));

        // The node's kernel has never spoken to the router, so each ARP request is a probe. It may solicit a link-local address.
        let (capture, mut frames) = (Capture::start(), Vec::new());
        let is_to_router = |it: &[u8]| it[..12] == [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2];
        let is_request = |it: &[u8]| it[12..14] == [8, 6] && it[21] == 1;
        let is_solicitation = |it: &[u8]| it[12..14] == [0x86, 0xdd] && it[54] == 135 && it[62] == 0x20;

        wait_until("both kinds have been sent to the router alone", || {
            frames.extend(capture.frames().into_iter().filter(|it| is_to_router(it)));
            frames.iter().any(|it| is_request(it)) && frames.iter().any(|it| is_solicitation(it))
        });
    });
}

#[test]
fn the_default_router_counts_only_once_it_has_answered() {
    lan(|[router, node, _client]| {
        node.sh("ip route add default via 192.0.2.254; ip -6 route add default via 2001:db8::1");
        let placed = [node.take(V4, ""), node.take(V6, ""), node.take("198.51.100.50/24", "link = 'eth0'")];
        let (absent, present) =
            (gateway_of(&placed[0].address, "192.0.2.254"), gateway_of(&placed[1].address, "2001:db8::1"));
        let mut active = Active::new(&node, &placed);

        active.wait_until_works(&present);
        router.sh("ip address delete 2001:db8::1/64 dev eth0");
        assert_eq!(active.wait_for_fault(&present).0, Symptom::Silence);

        // By now the other router's first probe has failed too. The third address is in the network of neither.
        let gateways = active.readings().into_keys().filter(|it| matches!(it, Dependency::Gateway { .. }));
        assert_eq!(Vec::from_iter(gateways), std::slice::from_ref(&present));

        node.sh("ip -6 route delete default");
        assert_eq!([active.reading(&present), active.reading(&absent)], [None, None]);
    });
}

#[test]
fn a_spare_asks_the_gateway_without_naming_the_services_address() {
    lan(|[router, node, _client]| {
        let mut spare = Spare::new(&node);
        for (cidr, gateway, rest) in
            [(V4, "192.0.2.254", "/24"), ("2001:db8:1::50/64", "2001:db8:1::1", "/64 nodad")]
        {
            let wanted = address(cidr, &format!("link = 'eth0'\ngateway = '{gateway}'"));
            let dependency = gateway_of(&wanted, gateway);
            let silent = format!("gateway {gateway} does not answer on eth0");
            wait_until("it is silent", || {
                spare.test(&wanted, &dependency) == DependencyResult::Fails(silent.clone())
            });
            assert!(spare.gateway_lack(&wanted).is_some_and(|it| it.starts_with(&silent)));

            router.sh(&format!("ip address add dev eth0 {gateway}{rest}"));
            wait_until("it answers", || spare.test(&wanted, &dependency) == DependencyResult::Works);
            wait_until("the spare lacks nothing", || spare.gateway_lack(&wanted).is_none());

            let neighbours = router.sh("ip neighbour");
            assert!(
                neighbours.contains(NEW_MAC) && !neighbours.contains(&format!("{} ", wanted.address.ip)),
                "{neighbours}"
            );
        }
    });
}

#[test]
fn silence_to_a_spare_without_an_address_counts_only_after_an_answer() {
    lan(|[router, node, _client]| {
        let wanted = address("198.51.100.50/24", "link = 'eth0'\ngateway = '198.51.100.1'");
        let (dependency, mut spare) = (gateway_of(&wanted, "198.51.100.1"), Spare::new(&node));
        assert!(matches!(spare.test(&wanted, &dependency), DependencyResult::Unknown(_)));
        assert_eq!(spare.gateway_lack(&wanted), None);

        router.sh("ip address add 198.51.100.1/24 dev eth0");
        wait_until("it answers", || spare.test(&wanted, &dependency) == DependencyResult::Works);
        assert_eq!(router.sh("ip -4 neighbour"), "");

        router.sh("ip address delete 198.51.100.1/24 dev eth0");
        assert!(matches!(spare.test(&wanted, &dependency), DependencyResult::Fails(_)));
        assert!(spare.gateway_lack(&wanted).is_some());
    });
}
