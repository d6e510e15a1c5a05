//! A spare as the service's first client, and the watch for other machines with a held address.

use super::{Machine, NEW_MAC, OLD_MAC, V4, V6, address, ip, lan};
use crate::real::isolation::{sh, until, wait_until};
use ha_agent::hold::network::{self, Network};
use ha_agent::hold::probes::{ProbeContext, Prober};
use holder::{ClientProbe, ClientReading, Reply};
use std::net::{IpAddr, TcpListener};
use vocabulary::{CheckMethod, Epoch, Witnesses};

struct Spare<'a> {
    machine: &'a Machine,
    prober: Prober,
    probe: ClientProbe,
}

impl<'a> Spare<'a> {
    fn new(machine: &'a Machine, cidr: &str, port: u16, router: IpAddr) -> Spare<'a> {
        let probe = ClientProbe {
            instance: "db".parse().unwrap(),
            epoch: Epoch(1),
            address: address(cidr, "link = 'eth0'"),
            witnesses: Witnesses { router: Some(router), ..Witnesses::default() },
            check: Some(CheckMethod::Tcp(port.try_into().unwrap()).into()),
            is_urgent: false,
        };
        Spare { machine, prober: Prober::new(&ProbeContext::new(|| (), |_| None)), probe }
    }

    #[track_caller]
    fn wait_for(&mut self, what: &str, is_wanted: impl Fn(&ClientReading) -> bool) -> ClientReading {
        until(what, || {
            let readings = self.machine.run(|| {
                let network = Network::read();
                self.prober.observe_services(std::slice::from_ref(&self.probe), &[], || &network)
            });
            readings.into_values().find(&is_wanted)
        })
    }
}

fn check_reply(reading: &ClientReading) -> Option<&Reply> {
    reading.check.as_ref().map(|(_, reply)| reply)
}

#[test]
fn a_spare_tells_the_dead_port_of_the_service_from_its_own() {
    for (cidr, router) in [(V4, "192.0.2.3"), (V6, "2001:db8::3")] {
        lan(|[node, machine, _router]| {
            let (placed, router) = (node.take(cidr, ""), router.parse().unwrap());
            let listener = node.run(|| TcpListener::bind((ip(&placed), 0))).unwrap();
            let before = machine.sh("ip -brief address");

            let mut spare = Spare::new(&machine, cidr, listener.local_addr().unwrap().port(), router);
            let served =
                spare.wait_for("the service answers", |it| check_reply(it) == Some(&Reply::Answered));
            assert_eq!(
                (served.neighbour, served.sample.surroundings.witness),
                (Reply::Answered, Some(router))
            );
            assert_eq!(machine.sh("ip -brief address"), before);

            sh("ip link set port1 nomaster");
            let silent =
                spare.wait_for("the service is silent", |it| matches!(it.neighbour, Reply::Silent(_)));
            assert_eq!(silent.sample.surroundings.witness, Some(router));

            sh("ip link set port2 nomaster; ip link set port1 master switch");
            let alone = spare.wait_for("the router is silent", |it| it.sample.surroundings.witness.is_none());
            assert!(alone.misses_router && !alone.lacks_carrier);

            sh("ip link set port2 down");
            spare.wait_for("the carrier is gone", |it| it.lacks_carrier);
        });
    }
}

#[test]
fn a_spare_without_an_address_in_the_network_tests_its_port_and_runs_no_check() {
    lan(|[node, machine, _router]| {
        node.take(V4, "");
        machine.sh("ip address del 192.0.2.2/24 dev eth0");

        let mut spare = Spare::new(&machine, V4, 8080, "192.0.2.3".parse().unwrap());
        let reading = spare.wait_for("the address answers", |it| it.neighbour == Reply::Answered);
        assert!(
            matches!(check_reply(&reading), Some(Reply::NotAsked(why)) if why.contains("no address of its own"))
        );

        sh("ip link set port2 nomaster");
        spare.wait_for("the address is silent", |it| matches!(it.neighbour, Reply::Silent(_)));
    });
}

#[test]
fn a_port_that_takes_no_connection_differs_from_a_silent_address() {
    lan(|[node, machine, _router]| {
        node.take(V4, "");

        let mut spare = Spare::new(&machine, V4, 8080, "192.0.2.3".parse().unwrap());
        let reading = spare.wait_for("the check ends", |it| it.check.is_some());
        assert!(matches!(
            (&reading.neighbour, check_reply(&reading)),
            (Reply::Answered, Some(Reply::Silent(_)))
        ));
    });
}

#[test]
fn a_machine_that_claims_a_held_address_is_named_and_the_clients_are_won_back() {
    for cidr in [V4, V6] {
        lan(|[node, foreign, client]| {
            let placed = node.take(cidr, "");
            let announcer = node.announce(std::slice::from_ref(&placed));
            client.visit(&node, ip(&placed));
            assert_eq!(announcer.claimed_by(ip(&placed)), None);

            let claimed = foreign.take(cidr, "");
            let claims = foreign.announce(std::slice::from_ref(&claimed));
            let mac = until("the claim is noticed", || announcer.claimed_by(ip(&placed)));
            assert_eq!(mac.to_string(), NEW_MAC);

            drop(claims);
            foreign.give_up(&claimed);
            wait_until("the client is won back", || client.believes(&placed, OLD_MAC));
            wait_until("the claim ends", || announcer.claimed_by(ip(&placed)).is_none());
        });
    }
}

#[test]
fn only_the_mac_address_of_a_former_node_is_ignored_by_the_probe() {
    lan(|[old, new, _client]| {
        old.take(V4, "");
        let wanted = [new.locate(V4, "")];

        let probe = |mac: &str| new.run(|| network::probe(&wanted, &[mac.parse().unwrap()].into(), || ()));
        assert_eq!(probe(OLD_MAC), Ok(()));
        assert!(probe("02:00:00:00:00:09").is_err());
    });
}
