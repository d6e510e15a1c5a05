//! The holder's addresses against the real kernel: two nodes and a client on a bridge, each in a network namespace.

mod clients;
mod gateways;
mod prefixes;
mod probes;
mod routes;

use super::isolation::{DEADLINE, assert_fails, assert_one, isolated, leave_to_test_volumes, sh, wait_until};
use ha_agent::hold::network::{
    self, Announcer, Network, NetworkError, PlacedAddress, ProbeError, ensure, remove,
};
use nix::sched::{CloneFlags, setns, unshare};
use socket2::{Domain, Socket, Type};
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Instant;
use vocabulary::Address;

const V4: &str = "192.0.2.50/24";
const V6: &str = "2001:db8::50/64";
const OLD_MAC: &str = "02:00:00:00:00:01";
const NEW_MAC: &str = "02:00:00:00:00:02";

struct Machine(File);

impl Machine {
    fn current() -> Machine {
        Machine(File::open("/proc/thread-self/ns/net").unwrap())
    }

    /// Number `n` has 192.0.2.n and 2001:db8::n on eth0, which is plugged into the switch's `portN`.
    fn plug(n: u8) -> Machine {
        let switch = Machine::current();
        let machine = switch.run(|| unshare(CloneFlags::CLONE_NEWNET).map(|()| Machine::current()).unwrap());
        let path = format!("/proc/{}/fd/{}", std::process::id(), machine.0.as_raw_fd());
        sh(&format!(
            "ip link add port{n} index 1{n} type veth peer name eth0 address 02:00:00:00:00:0{n} netns {path}
             ip link set port{n} master switch up"
        ));
        machine.sh(&format!(
            "ip link set lo up; ip link set eth0 up
             ip address add 192.0.2.{n}/24 dev eth0; ip address add 2001:db8::{n}/64 dev eth0 nodad"
        ));
        wait_until("the port forwards", || {
            sh(&format!("bridge link show dev port{n}")).contains("forwarding")
        });
        wait_until("the link is up", || machine.sh("ip address show eth0").contains("fe80::"));
        machine
    }

    fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let home = Machine::current();
        setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
        let result = work();
        setns(&home.0, CloneFlags::CLONE_NEWNET).unwrap();
        result
    }

    fn sh(&self, script: &str) -> String {
        self.run(|| sh(script))
    }

    fn locate(&self, cidr: &str, more: &str) -> PlacedAddress {
        self.run(|| locate(&address(cidr, more))).unwrap()
    }

    fn take(&self, cidr: &str, more: &str) -> PlacedAddress {
        let placed = self.locate(cidr, more);
        self.repair(&placed);
        placed
    }

    /// Expects that the address is incomplete, and that `ensure` completes it.
    #[track_caller]
    fn repair(&self, placed: &PlacedAddress) {
        assert!(!self.is_complete(placed));
        assert_eq!(self.run(|| [ensure(placed), ensure(placed)]), [Ok(true), Ok(false)]);
        assert!(self.is_complete(placed));
    }

    fn is_complete(&self, placed: &PlacedAddress) -> bool {
        self.run(|| Network::read().unwrap().is_complete(placed))
    }

    fn give_up(&self, placed: &PlacedAddress) {
        assert_eq!(self.run(|| [remove(placed), remove(placed)]), [Ok(()), Ok(())]);
    }

    fn announce(&self, placed: &[PlacedAddress]) -> Announcer {
        self.run(|| {
            let announcer = Announcer::start().unwrap();
            announcer.set(placed.to_vec());
            announcer
        })
    }

    /// Connects to `server` at this address.
    fn visit(&self, server: &Machine, ip: IpAddr) {
        let listener = server.run(|| TcpListener::bind((ip, 0))).unwrap();
        self.run(|| TcpStream::connect_timeout(&listener.local_addr().unwrap(), DEADLINE)).unwrap();
    }

    /// True if its ARP or neighbour cache has `mac` for the address.
    fn believes(&self, placed: &PlacedAddress, mac: &str) -> bool {
        self.sh(&format!("ip neighbour show {}", ip(placed))).contains(mac)
    }

    /// Addresses, routes and rules, without the flags that change by themselves.
    fn configuration(&self) -> String {
        self.sh("ip -brief address; for v in -4 -6; do ip $v rule; ip $v route show table all | grep -v fe80; done")
    }
}

fn address(cidr: &str, more: &str) -> Address {
    toml::from_str(&format!("address = '{cidr}'\n{more}")).unwrap()
}

fn locate(address: &Address) -> Result<PlacedAddress, NetworkError> {
    Network::read()?.locate(address)
}

fn lacks(address: &Address) -> Vec<String> {
    Network::read().unwrap().lacks(address, &[])
}

fn probe(all: &[PlacedAddress]) -> Result<(), ProbeError> {
    network::probe(all, &[].into(), || ())
}

fn ip(placed: &PlacedAddress) -> IpAddr {
    placed.address.address.ip
}

/// The test's own thread is the switch.
fn lan(test: impl FnOnce([Machine; 3]) + Send) {
    isolated(|| {
        sh("ip link add switch type bridge mcast_snooping 0; ip link set switch up");
        test([1, 2, 3].map(Machine::plug));
    });
}

/// The frames on all ports of the switch. One that is forwarded is seen more than once.
struct Capture(Socket);

impl Capture {
    fn start() -> Capture {
        let all = i32::from(3u16.to_be());
        Capture(Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(all.into())).unwrap())
    }

    /// The frames since the last call.
    fn frames(&self) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        let mut frame = [0; 200];
        loop {
            match (&self.0).read(&mut frame) {
                Ok(length) => frames.push(frame[..length].to_vec()),
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::WouldBlock);
                    return frames;
                }
            }
        }
    }

    /// The IPv4 addresses that were announced since the last call.
    fn announced(&self) -> Vec<IpAddr> {
        let gratuitous = |it: &Vec<u8>| it[12..14] == [8, 6] && it[28..32] == it[38..42];
        let sender = |it: Vec<u8>| Ipv4Addr::new(it[28], it[29], it[30], it[31]).into();
        self.frames().into_iter().filter(gratuitous).map(sender).collect()
    }
}

#[test]
fn an_announcement_moves_the_entry_of_a_client() {
    lan(|[old, new, client]| {
        let placed = [V4, V6].map(|it| old.take(it, ""));
        placed.iter().for_each(|it| client.visit(&old, ip(it)));
        // As after a failover: the client has just heard from the old node.
        for it in &placed {
            client.sh(&format!("ip neighbour change {} dev eth0 lladdr {OLD_MAC} nud stale", ip(it)));
        }
        sh("ip link set port1 down");
        let placed = [V4, V6].map(|it| new.take(it, ""));
        assert!(placed.iter().all(|it| client.believes(it, OLD_MAC)));
        let announcer = new.announce(&placed);
        wait_until("the client has moved", || placed.iter().all(|it| client.believes(it, NEW_MAC)));
        placed.iter().for_each(|it| client.visit(&new, ip(it)));
        assert_eq!(placed.each_ref().map(|it| announcer.failure(ip(it))), [None, None]);
    });
}

#[test]
fn an_advertisement_has_hop_limit_255_and_the_override_flag() {
    lan(|[_old, new, _client]| {
        let (placed, capture) = (new.take(V6, ""), Capture::start());
        let _announcer = new.announce(&[placed]);
        let mut found = None;
        wait_until("it is advertised", || {
            found = capture.frames().into_iter().find(|it| it[12..14] == [0x86, 0xdd] && it[54] == 136);
            found.is_some()
        });
        assert_eq!(found.map(|it| (it[21], it[58])), Some((255, 0x20)));
    });
}

#[test]
fn a_port_that_forwards_late_still_gets_an_announcement() {
    lan(|[_old, new, client]| {
        sh("ip link set port2 nomaster");
        let (placed, capture) = (new.take(V4, ""), Capture::start());
        client.sh(&format!("ip neighbour add {} dev eth0 lladdr {OLD_MAC} nud stale", ip(&placed)));
        let _announcer = new.announce(std::slice::from_ref(&placed));
        let mut lost = 0;
        wait_until("more announcements are lost than IPaddr2 sends", || {
            lost += capture.announced().len();
            lost > 5
        });
        assert!(client.believes(&placed, OLD_MAC));
        sh("ip link set port2 master switch");
        wait_until("the client has moved", || client.believes(&placed, NEW_MAC));
    });
}

#[test]
fn a_carrier_or_a_request_is_announced_beyond_the_schedule() {
    lan(|[_old, new, _client]| {
        sh("ip link set port2 nomaster");
        let placed = new.take(V4, "");
        let announcer = new.announce(std::slice::from_ref(&placed));
        let flap = || drop(sh("ip link set port2 down; ip link set port2 up"));
        for cause in [&flap as &dyn Fn(), &|| new.run(|| announcer.again(&placed))] {
            let (began, capture, mut count) = (Instant::now(), Capture::start(), 0);
            wait_until("there was more than one announcement a second", || {
                cause();
                count += capture.announced().len() as u64;
                count > began.elapsed().as_secs() + 2
            });
        }
    });
}

#[test]
fn a_dropped_address_is_announced_no_more() {
    lan(|[_old, new, _client]| {
        sh("ip link set port2 nomaster");
        let [dropped, kept] = [V4, "192.0.2.51/24"].map(|it| new.take(it, ""));
        let announcer = new.announce(&[dropped, kept.clone()]);
        new.run(|| announcer.set(vec![kept.clone()]));
        let (capture, mut announced) = (Capture::start(), Vec::new());
        wait_until("two more rounds have passed", || {
            announced.extend(capture.announced());
            announced.len() >= 2
        });
        assert!(announced.iter().all(|it| *it == ip(&kept)), "{announced:?}");
        new.sh("ip link set eth0 down");
        new.run(|| announcer.again(&kept));
        assert_one(announcer.failure(ip(&kept)).as_slice(), "cannot announce 192.0.2.51");
    });
}

#[test]
fn a_probe_names_the_machine_that_has_the_address() {
    lan(|[old, new, client]| {
        for cidr in [V4, V6] {
            let both = [new.locate("192.0.2.60/24", ""), new.locate(cidr, "")];
            assert_eq!(new.run(|| probe(&both)), Ok(()));
            let held = old.take(cidr, "");
            client.visit(&old, ip(&held));
            // On a busy host the answer may come too late.
            wait_until("the probe is answered", || {
                new.run(|| probe(&both)).is_err_and(|why| {
                    why.to_string().contains(&format!("{} is in use by {OLD_MAC}", ip(&held)))
                })
            });
            assert!(client.believes(&held, OLD_MAC));
            assert_eq!(old.run(|| probe(&[held])), Ok(()));
        }
    });
}

#[test]
fn a_probe_calls_back_only_after_a_round_without_a_reply() {
    lan(|[old, new, _client]| {
        let wanted = [new.locate(V4, "")];
        let (capture, mut probes) = (Capture::start(), None);
        let is_probe = |it: &Vec<u8>| it[12..14] == [8, 6] && it[28..32] == [0; 4];
        let count = || capture.frames().into_iter().filter(is_probe).count();
        assert_eq!(new.run(|| network::probe(&wanted, &[].into(), || probes = Some(count()))), Ok(()));
        assert!(probes > Some(0), "it called back before its first probe");
        wait_until("the other rounds follow", || count() > 0);

        old.take(V4, "");
        // On a busy host the answer may come after the first round.
        wait_until("a reply prevents the call", || {
            let mut has_called = false;
            new.run(|| network::probe(&wanted, &[].into(), || has_called = true)).is_err() && !has_called
        });
    });
}

#[test]
fn an_ipv6_address_can_be_bound_at_once_and_is_not_the_source_of_the_node() {
    lan(|[_old, new, _client]| {
        // Duplicate detection would now take an hour.
        new.sh("echo 3600 > /proc/sys/net/ipv6/conf/eth0/dad_transmits");
        let placed = new.take(V6, "");
        new.run(|| TcpListener::bind((ip(&placed), 0))).unwrap();
        let source = || {
            let socket = new.run(|| UdpSocket::bind("[::]:0")).unwrap();
            socket.connect("[2001:db8::51]:9").unwrap();
            socket.local_addr().unwrap().ip().to_string()
        };
        assert_eq!(source(), "2001:db8::2");
        new.sh(&format!("ip address replace {}/128 dev eth0 nodad", ip(&placed)));
        assert_eq!(source(), "2001:db8::50");
        new.repair(&placed);
        assert_eq!(source(), "2001:db8::2");
    });
}

#[test]
fn an_address_that_failed_duplicate_detection_is_made_usable() {
    lan(|[old, new, _client]| {
        old.take(V6, "");
        new.sh(&format!("ip address add {V6} dev eth0"));
        wait_until("detection has failed", || new.sh("ip address show eth0").contains("dadfailed"));
        let placed = new.take(V6, "");
        new.run(|| TcpListener::bind((ip(&placed), 0))).unwrap();
    });
}

#[test]
fn a_deleted_address_is_put_back() {
    lan(|[_old, new, client]| {
        for cidr in [V4, V6] {
            let placed = new.take(cidr, "");
            new.sh(&format!("ip address flush dev eth0 to {}", ip(&placed)));
            new.repair(&placed);
            client.visit(&new, ip(&placed));
        }
    });
}

#[test]
fn removing_the_first_address_of_a_network_leaves_the_others() {
    lan(|[_old, new, _client]| {
        new.sh("for it in all eth0; do echo 0 > /proc/sys/net/ipv4/conf/$it/promote_secondaries; done");
        let [first, _second] =
            ["198.51.100.50/24", "198.51.100.51/24"].map(|it| new.take(it, "link = 'eth0'"));
        new.sh("ip address add 198.51.100.2/24 dev eth0");
        new.give_up(&first);
        let left = new.sh("ip -4 -brief address show eth0");
        assert!(left.ends_with(" 192.0.2.2/24 198.51.100.51/24 metric 26721 198.51.100.2/24"), "{left}");
    });
}

/// The trap is a MAC address that moves: the parent's answer then ties a client to one node. Ours stay, so either answer leads
/// to the node that has the address, and the next announcement replaces either.
#[test]
fn the_parent_of_a_macvlan_is_no_duplicate_and_keeps_no_client() {
    lan(|[old, new, client]| {
        old.sh("ip link add service link eth0 address 02:00:00:00:01:01 up type macvlan mode bridge");
        new.sh("ip link add service link eth0 address 02:00:00:00:01:02 up type macvlan mode bridge");
        // The switch sends the probe back, so the parent answers it.
        sh("bridge link set dev port1 hairpin on");
        old.sh("for it in all eth0 service; do echo 0 > /proc/sys/net/ipv4/conf/$it/rp_filter; done");
        let held = old.take(V4, "link = 'service'");
        assert_eq!(old.run(|| probe(std::slice::from_ref(&held))), Ok(()));
        client.sh(&format!("ip neighbour replace {} dev eth0 lladdr {OLD_MAC} nud stale", ip(&held)));
        client.visit(&old, ip(&held));
        old.give_up(&held);
        let placed = new.take(V4, "link = 'service'");
        let _announcer = new.announce(std::slice::from_ref(&placed));
        wait_until("the client has moved", || client.believes(&placed, "02:00:00:00:01:02"));
        client.visit(&new, ip(&placed));
    });
}

#[test]
fn only_packets_from_the_address_use_its_gateway() {
    lan(|[router, new, _client]| {
        for (cidr, gateway, neighbour, far) in [
            ("198.51.100.50/24", "198.51.100.1/24", "198.51.100.7", "203.0.113.9"),
            ("2001:db8:1::50/64", "2001:db8:1::1/64", "2001:db8:1::7", "2001:db8:9::9"),
            ("2001:db8:2::50/64", "fe80::1/64", "2001:db8:2::7", "2001:db8:9::10"),
        ] {
            let nodad = if cidr.contains(':') { "nodad" } else { "" };
            router.sh(&format!(
                "ip address add {gateway} dev eth0 {nodad}; ip address add {far} dev lo {nodad}"
            ));
            router.sh(&format!("ip route replace {} dev eth0", cidr.split_once('/').unwrap().0));
            let (before, gateway) = (new.configuration(), gateway.split_once('/').unwrap().0);
            let placed = new.take(cidr, &format!("link = 'eth0'\ngateway = '{gateway}'"));
            let is_answered = || {
                let listener = new.run(|| TcpListener::bind((ip(&placed), 0))).unwrap();
                let to = listener.local_addr().unwrap();
                let socket = router.run(|| Socket::new(Domain::for_address(to), Type::STREAM, None)).unwrap();
                socket.bind(&std::net::SocketAddr::new(far.parse().unwrap(), 0).into()).unwrap();
                socket.connect_timeout(&to.into(), DEADLINE).unwrap();
            };
            is_answered();
            assert!(!new.sh(&format!("ip route get {neighbour} from {}", ip(&placed))).contains("via"));
            assert!(new.sh(&format!("ip route get {far} 2>&1 || true")).contains("unreachable"));
            let family = if nodad.is_empty() { "-4" } else { "-6" };
            for damage in ["rule delete priority 32000", "route flush table all exact default"] {
                new.sh(&format!("ip {family} {damage}"));
                new.repair(&placed);
                is_answered();
            }
            new.give_up(&placed);
            assert_eq!(new.configuration(), before);
        }
    });
}

#[test]
fn a_vlan_interface_is_made_and_goes_with_its_last_address() {
    lan(|[old, new, client]| {
        let add = "ip link add tagged link eth0 up type vlan id 100";
        if old.sh(&format!("{add} 2>&1 || true")).contains("Unknown device type") {
            assert_one(&new.run(|| lacks(&address(V4, "link = 'eth0'\nvlan = 100"))), "lacks 8021q");
            return leave_to_test_volumes("this kernel has no VLANs");
        }
        client.sh(&format!("{add}; ip address add 198.51.100.3/24 dev tagged"));
        let (cidr, vlan) = ("198.51.100.50/24", "link = 'eth0'\nvlan = 100\ngateway = '198.51.100.3'");
        let (before, held) = (new.configuration(), old.take(cidr, vlan));
        let wanted = [new.locate(cidr, vlan)];
        assert_eq!([&held.interface, &wanted[0].interface], ["tagged", "eth0.100"]);
        assert_eq!(new.run(|| lacks(&wanted[0].address)), [""; 0]);
        client.visit(&old, ip(&held));
        wait_until("the probe is answered", || {
            new.run(|| probe(&wanted)).is_err_and(|why| why.to_string().contains(OLD_MAC))
        });
        // The same address in another VLAN is no duplicate.
        assert_eq!(new.run(|| probe(&[new.locate(cidr, "link = 'eth0'\nvlan = 200")])), Ok(()));
        assert_eq!(new.configuration(), before);
        old.give_up(&held);
        old.sh("ip link show tagged");

        let both = [new.take(cidr, vlan), new.take("2001:db8:1::50/64", "link = 'eth0'\nvlan = 100")];
        let announcer = new.announce(&both);
        wait_until("the client has moved", || client.believes(&held, NEW_MAC));
        client.visit(&new, ip(&held));
        drop(announcer);
        new.give_up(&both[0]);
        assert_eq!(new.run(|| ensure(&both[1])), Ok(false));
        new.give_up(&both[1]);
        assert_eq!(new.configuration(), before);

        // It stays while another instance probes there.
        let (leaving, arriving) = (new.take(cidr, vlan), new.locate("198.51.100.51/24", vlan));
        let give_up = || remove(&leaving).unwrap();
        assert_eq!(new.run(|| network::probe(std::slice::from_ref(&arriving), &[].into(), give_up)), Ok(()));
        new.sh("ip link show eth0.100");
        new.give_up(&arriving);
        assert_eq!(new.configuration(), before);

        new.sh("ip link set eth0 down; ip link set eth0 name enp129s0f0np0x up");
        let long = new.take(cidr, "link = 'enp129s0f0np0x'\nvlan = 100");
        assert!(long.interface.starts_with("ha"), "{long:?}");
    });
}

#[test]
fn the_interface_is_found_by_address_or_route_or_named_as_missing() {
    lan(|[_old, new, _client]| {
        new.sh("ip link add eth1 up type veth peer name idle; ip route add 198.51.100.0/24 dev eth1
                ip route add default via 192.0.2.1; ip route add 203.0.113.0/24 via 192.0.2.1");
        for (cidr, interface) in
            [(V4, "eth0"), (V6, "eth0"), ("192.0.2.50/32", "eth0"), ("198.51.100.5/24", "eth1")]
        {
            assert_eq!(new.locate(cidr, "").interface, interface);
        }
        assert_fails(new.run(|| locate(&address("203.0.113.5/24", ""))), "give the address a `link`");
        let lacks = |cidr, more| new.run(|| lacks(&address(cidr, more)));
        assert_eq!([lacks(V4, "gateway = '192.0.2.1'"), lacks(V6, "")], [[""; 0]; 2]);
        assert_one(&lacks(V4, "link = 'bond0'"), "there is no interface bond0");
        assert_one(&lacks(V4, "link = 'eth1'"), "eth1 has no carrier");
        assert_one(&lacks(V4, "link = 'idle'"), "idle is down");
        assert_fails(new.run(|| ensure(&new.locate(V4, "link = 'idle'"))), "idle is down");
        new.sh("echo 1 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6");
        assert_one(&lacks(V6, "link = 'eth0'"), "IPv6 is disabled on eth0");
    });
}
