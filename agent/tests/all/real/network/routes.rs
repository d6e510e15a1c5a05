//! An address changes neither the node's routes nor the source of its connections.

use super::{Machine, V4, V6, address, ip, lan};
use crate::real::isolation::{assert_fails, assert_one};
use ha_agent::hold::network::{Network, NetworkError, ensure};
use std::net::IpAddr;

/// The node is in the lower half of 192.0.2.0/24. It has a gateway inside its network, one outside, and a route without a source.
const OWN_IPV4: &str = "ip address add 192.0.2.2/25 dev eth0
    ip route replace default via 192.0.2.1
    ip route replace 203.0.113.0/25 via 10.9.9.9 dev eth0 onlink
    ip route replace 203.0.113.128/25 dev eth0";
const OWN_IPV6: &str =
    "ip address add 2001:db8::2/64 dev eth0 nodad; ip route replace default via 2001:db8::1";

impl Machine {
    fn configure(&self) {
        self.sh(&format!("ip address flush dev eth0 scope global; {OWN_IPV4}; {OWN_IPV6}"));
    }

    /// The node's routes, and the way and the source of its packets to near and far machines.
    fn ways(&self) -> String {
        self.sh("ip -4 route; ip -6 route | sort; ip -4 route show table local type broadcast
                 for it in 192.0.2.3 192.0.2.51 192.0.2.127 192.0.2.200 192.0.2.255 198.51.100.9 203.0.113.9 203.0.113.200 \
                     2001:db8::3 2001:db8::51 2001:db8:0:1::9 2001:db8:9::9; do ip route get $it; done")
    }

    fn check_routes(&self, cidr: &str, more: &str, peer: &str) -> Result<(), NetworkError> {
        let (placed, peer) = (self.locate(cidr, more), peer.parse::<IpAddr>().unwrap());
        self.run(|| Network::read().unwrap().check_routes(&placed, &[peer]))
    }
}

#[test]
fn no_prefix_length_changes_a_route_or_a_source() {
    lan(|[_old, new, client]| {
        new.configure();
        let before = new.ways();
        let ipv4 = [16, 24, 25, 28, 32].map(|prefix| format!("192.0.2.50/{prefix}"));
        let ipv6 = [48, 64, 120, 128].map(|prefix| format!("2001:db8::50/{prefix}"));

        for cidr in ipv4.iter().chain(&ipv6) {
            let placed = new.take(cidr, "");
            assert_eq!(new.ways(), before, "{cidr}");
            assert_eq!(new.run(|| Network::read().unwrap()).find(ip(&placed)), Some("eth0"));
            client.sh("ip neighbour flush dev eth0");
            client.visit(&new, ip(&placed));

            // As a DHCP client or a network manager does. The address must not get a route in between.
            new.sh("ip address delete 192.0.2.2/25 dev eth0; ip address delete 2001:db8::2/64 dev eth0");
            assert!(new.is_complete(&placed), "{cidr}");
            new.sh(&format!("{OWN_IPV4}; {OWN_IPV6}"));
            assert_eq!(new.ways(), before, "{cidr}");

            new.give_up(&placed);
            assert_eq!(new.ways(), before, "{cidr}");
            assert_eq!(new.run(|| Network::read().unwrap()).find(ip(&placed)), None);
        }
    });
}

#[test]
fn the_address_is_answered_in_each_arp_mode() {
    lan(|[_old, new, client]| {
        for mode in 0..=3 {
            new.sh(&format!("echo {mode} > /proc/sys/net/ipv4/conf/all/arp_ignore"));
            let placed = new.take(V4, "");
            client.sh("ip neighbour flush dev eth0");
            new.sh("ip neighbour flush dev eth0");
            client.visit(&new, ip(&placed));
            new.give_up(&placed);
        }
    });
}

#[test]
fn an_address_that_came_before_the_nodes_own_gives_its_route_up() {
    lan(|[_old, new, _client]| {
        new.configure();
        let before = new.ways();
        new.sh("ip address flush dev eth0 scope global");
        let placed = [V4, "192.0.2.60/25", "2001:db8::50/48"].map(|it| new.take(it, "link = 'eth0'"));

        new.sh(&format!("{OWN_IPV4}; {OWN_IPV6}"));
        assert_ne!(new.ways(), before);
        placed.iter().for_each(|it| new.repair(it));
        assert_eq!(new.ways(), before);
    });
}

#[test]
fn addresses_in_a_network_of_their_own_each_keep_its_route() {
    lan(|[_old, new, client]| {
        client.sh("ip address add 198.51.100.3/24 dev eth0; ip address add 2001:db8:1::3/64 dev eth0 nodad");
        for (pair, neighbour) in [
            (["198.51.100.50/24", "198.51.100.51/24"], "198.51.100.3"),
            (["2001:db8:1::50/64", "2001:db8:1::51/64"], "2001:db8:1::3"),
        ] {
            let [first, second] = pair.map(|it| new.take(it, "link = 'eth0'"));
            new.give_up(&first);
            assert!(new.is_complete(&second));
            new.visit(&client, neighbour.parse().unwrap());
        }
    });
}

#[test]
fn an_address_of_release_0_3_is_left_as_it_is_and_removed_alone() {
    lan(|[_old, new, _client]| {
        new.sh("for it in all eth0; do echo 0 > /proc/sys/net/ipv4/conf/$it/promote_secondaries; done");
        let own = new.configuration();
        // The node's own address is renewed, and so becomes secondary.
        new.sh(&format!(
            "ip address delete 192.0.2.2/24 dev eth0; ip address add {V4} dev eth0; ip address add 192.0.2.2/24 dev eth0
             ip address add {V6} dev eth0 nodad preferred_lft 0"
        ));
        let (before, placed) = (new.configuration(), [V4, V6].map(|it| new.locate(it, "")));

        for it in &placed {
            assert!(new.is_complete(it));
            assert_eq!(new.run(|| ensure(it)), Ok(false));
        }
        assert_eq!(new.configuration(), before);

        placed.iter().for_each(|it| new.give_up(it));
        assert_eq!(new.configuration(), own);
    });
}

#[test]
fn an_address_that_would_cut_the_node_off_is_refused() {
    lan(|[_old, new, _client]| {
        new.configure();
        new.sh("ip link add eth1 up type veth peer name idle; ip link set idle up
                ip route add 10.1.0.0/16 nexthop via 192.0.2.8 nexthop via 192.0.2.9");
        let (member, eth1) = ("192.0.2.200", "link = 'eth1'");

        for (cidr, more, peer, why) in [
            ("192.0.2.200/24", "", member, "address of a member"),
            ("192.0.2.1/24", "", "192.0.2.3", "this node's gateway"),
            ("192.0.2.9/24", "", member, "this node's gateway"),
            ("2001:db8::1/64", "", member, "this node's gateway"),
            ("192.0.2.2/24", "", member, "this node's own address"),
            ("192.0.2.127/24", "", member, "broadcast address of 192.0.2.0/25"),
            ("192.0.2.130/25", "link = 'eth0'", member, "route to 192.0.2.200"),
            (V4, eth1, member, "route to 192.0.2.200"),
            ("192.0.2.5/28", eth1, member, "route to 192.0.2.1"),
            ("2001:db8:9::50/64", eth1, "2001:db8:9::9", "route to 2001:db8:9::9"),
        ] {
            assert_fails(new.check_routes(cidr, more, peer), why);
        }
        for (cidr, more, peer) in
            [(V4, "", member), ("198.51.100.50/24", eth1, member), (V4, eth1, "192.0.2.3")]
        {
            assert_eq!(new.check_routes(cidr, more, peer), Ok(()), "{cidr}");
        }

        let lacks =
            new.run(|| Network::read().unwrap().lacks(&address(V4, eth1), &[member.parse().unwrap()]));
        assert_one(&lacks, "would change this node's route");

        // With another prefix, the node's own address is neither adopted nor removed.
        let (before, own) = (new.ways(), new.locate("192.0.2.2/24", ""));
        assert_fails(new.run(|| ensure(&own)), "another prefix length");
        new.give_up(&own);
        assert_eq!(new.ways(), before);
    });
}

#[test]
fn the_gateway_of_a_deleted_address_does_not_keep_it_from_coming_back() {
    lan(|[_old, new, _client]| {
        new.configure();
        let (cidr, more) = ("198.51.100.50/24", "link = 'eth0'\ngateway = '198.51.100.1'");
        let placed = new.take(cidr, more);
        new.sh(&format!("ip address delete {cidr} dev eth0"));

        assert_eq!(new.check_routes(cidr, more, "192.0.2.200"), Ok(()));
        new.repair(&placed);
    });
}

#[test]
fn the_gateway_towards_a_peer_is_found_in_a_large_routing_table() {
    lan(|[_old, new, _client]| {
        new.sh("for a in $(seq 20); do for b in $(seq 250); do echo route add 10.$a.$b.0/24 via 192.0.2.1; done; done | ip -batch -
                ip route add 203.0.113.0/24 via 192.0.2.7");
        assert_fails(new.check_routes("192.0.2.7/24", "", "203.0.113.9"), "this node's gateway");
        assert_eq!(new.check_routes(V4, "", "203.0.113.9"), Ok(()));
    });
}
