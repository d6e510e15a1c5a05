//! An address's gateway replaces the node's default routes and no others, wherever in the LAN it is.

use super::{Machine, V4, V6, ip, lan};
use crate::real::isolation::DEADLINE;
use socket2::{Domain, Socket, Type};
use std::net::{IpAddr, SocketAddr, TcpListener};

/// A bridge of containers, a static route, and default routes as a VPN sets them.
const OTHER_NETWORKS: &str = "ip link add apps up type veth peer name app; ip link set app up
    ip address add 172.17.0.1/16 dev apps; ip address add fd00:17::1/64 dev apps nodad
    for it in 10.0.0.0/8 default 128.0.0.0/1; do ip route add $it via 172.17.0.9; done
    for it in fc00::/7 default 2000::/4; do ip -6 route add $it via fd00:17::9; done";

impl Machine {
    fn way(&self, from: IpAddr, to: &str) -> String {
        self.sh(&format!("ip route get {to} from {from}"))
    }

    fn rules(&self) -> String {
        self.sh("ip -4 rule; ip -6 rule")
    }
}

#[test]
fn the_nodes_other_networks_are_reached_as_without_a_gateway() {
    lan(|[_router, new, _client]| {
        new.sh(OTHER_NETWORKS);
        for (cidr, gateway, near, far) in [
            (V4, "192.0.2.1", ["172.17.0.2", "10.1.2.3"], "203.0.113.9"),
            (V6, "2001:db8::1", ["fd00:17::2", "fd99::3"], "2001:db8:9::9"),
        ] {
            let source = ip(&new.take(cidr, &format!("gateway = '{gateway}'")));

            for to in near {
                assert!(new.way(source, to).contains("dev apps"), "{}", new.way(source, to));
            }
            assert!(new.way(source, far).contains(&format!("via {gateway} dev eth0")));
        }
    });
}

#[test]
fn the_single_rule_of_an_earlier_release_is_completed_or_removed() {
    lan(|[_router, new, _client]| {
        let before = new.rules();
        for (cidr, gateway, family) in [(V4, "192.0.2.1", "-4"), (V6, "2001:db8::1", "-6")] {
            let as_in_release_0_4 = || new.sh(&format!("ip {family} rule delete priority 31999"));
            let placed = new.take(cidr, &format!("gateway = '{gateway}'"));
            let complete = new.rules();

            as_in_release_0_4();
            new.repair(&placed);
            assert_eq!(new.rules(), complete);

            as_in_release_0_4();
            new.give_up(&placed);
            assert_eq!(new.rules(), before);
        }
    });
}

#[test]
fn a_gateway_may_be_outside_the_addresses_network() {
    lan(|[router, new, _client]| {
        for (cidr, gateway, far) in [
            ("198.51.100.50/32", "100.64.0.1", "203.0.113.9"),
            ("198.51.100.66/29", "192.0.2.1", "203.0.113.10"),
            ("2001:db8:1::50/128", "2001:db8:7::1", "2001:db8:9::9"),
            ("2001:db8:2::50/64", "2001:db8::1", "2001:db8:9::10"),
        ] {
            let (nodad, host) =
                (if cidr.contains(':') { "nodad" } else { "" }, cidr.split_once('/').unwrap().0);
            router.sh(&format!(
                "ip address replace {gateway} dev eth0 {nodad}; ip address add {far} dev lo {nodad}; ip route add {host} dev eth0"
            ));
            let before = new.configuration();
            let placed = new.take(cidr, &format!("link = 'eth0'\ngateway = '{gateway}'"));

            let listener = new.run(|| TcpListener::bind((ip(&placed), 0))).unwrap();
            let to = listener.local_addr().unwrap();
            let socket = router.run(|| Socket::new(Domain::for_address(to), Type::STREAM, None)).unwrap();
            socket.bind(&SocketAddr::new(far.parse().unwrap(), 0).into()).unwrap();
            socket.connect_timeout(&to.into(), DEADLINE).unwrap();

            new.give_up(&placed);
            assert_eq!(new.configuration(), before, "{cidr}");
        }
    });
}
