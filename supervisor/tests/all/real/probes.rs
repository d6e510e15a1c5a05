//! Probes against real kernels, routes and firewalls. Each test has three network namespaces of its own, with no way out:
//! member (10.1.0.2, fd01::2), router, node (10.2.0.2, fd02::2). Like Debian, a new namespace allows no datagram pings.

use crate::daemon::{PATIENCE, addresses};
use ha_api::client::Client;
use policies::{MemberId, Probe, ProbeFault};
use std::process::Command;
use std::time::{Duration, Instant};
use supervisor::base::config::{Config, Home};
use supervisor::detect::probe::{ProbePurpose, Prober, may_ping};
use test_support::wait::until_every;

/// Set in the process that runs in the member's namespace.
const INSIDE: &str = "HA_TEST_INSIDE";
/// How long silence is waited for. Across veth, a reply is there when the call that sends returns.
const SILENCE: Duration = Duration::from_millis(100);
const WITHOUT_RAW_SOCKETS: &str = "setpriv --bounding-set=-net_raw --inh-caps=-net_raw";

const NETWORK: &str = "
    mount -t tmpfs none /run
    ip netns add router; ip netns add node
    ip netns exec router sh -c 'cd /proc/sys/net; echo 1 > ipv4/ip_forward; echo 1 > ipv6/conf/all/forwarding'
    ip link add eth0 type veth peer eth1 netns router
    ip -n node link add eth0 type veth peer eth2 netns router
    up() {
        ip $1 link set lo up; ip $1 link set $2 address 02:00:00:00:0$3:0$4 up
        ip $1 addr add 10.$3.0.$4/24 dev $2; ip $1 addr add fd0$3::$4/64 dev $2 nodad
    }
    peer() { for ip in 10.$3.0.$4 fd0$3::$4; do ip $1 neigh replace $ip lladdr 02:00:00:00:0$3:0$4 dev $2; done; }
    up '' eth0 1 2; up '-n router' eth1 1 1; up '-n router' eth2 2 1; up '-n node' eth0 2 2
    # Reading a link's state makes the kernel finish bringing it up.
    ip link show eth0; ip -n router link show eth1; ip -n router link show eth2; ip -n node link show eth0
    peer '' eth0 1 1; peer '-n router' eth1 1 2; peer '-n router' eth2 2 2; peer '-n node' eth0 2 1
    ip route add default via 10.1.0.1; ip route add default via fd01::1
    ip -n node route add default via 10.2.0.1; ip -n node route add default via fd02::1";

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{said}");
    said
}

fn sh(script: &str) {
    run(Command::new("sh").args(["-ec", script]));
}

/// Starts the calling test again inside the network, through `wrapper`.
fn in_network(wrapper: &str, test: impl Future<Output = ()>) {
    if std::env::var_os(INSIDE).is_some() {
        return tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
    }
    let script = format!("{NETWORK}\nexec {wrapper} \"$0\" --exact \"$1\"");
    let mut inside = Command::new("unshare");
    inside.args(["--map-root-user", "--net", "--mount", "sh", "-ec", &script]).env(INSIDE, "1");
    let said = run(inside.arg(std::env::current_exe().unwrap()).arg(std::thread::current().name().unwrap()));
    assert!(said.contains("1 passed"), "{said}");
}

fn firewall(namespace: &str, hook: &str, rule: &str) {
    let table = format!("table inet t {{ chain c {{ type filter hook {hook} priority 0; {rule}; }}; }}");
    sh(&format!("ip netns exec {namespace} nft 'flush ruleset; {table}'"));
}

fn probe(keys: &str) -> Probe {
    toml::from_str(keys).unwrap()
}

async fn ask(keys: &str) -> Result<bool, ProbeFault> {
    Prober::default().probe(&probe(keys), ProbePurpose::Kernel, 1, SILENCE).await.replied()
}

async fn every_probe_finds(expected: Result<bool, ProbeFault>) {
    for keys in ["tcp = '10.2.0.2:22'", "tcp = '[fd02::2]:22'", "icmp = '10.2.0.2'", "icmp = 'fd02::2'"] {
        assert_eq!(ask(keys).await, expected, "{keys}");
    }
}

#[test]
fn a_raw_socket_tells_a_live_kernel_from_a_dead_one() {
    in_network("", async {
        assert!(may_ping());
        every_probe_finds(Ok(true)).await;
        sh("ip -n node addr flush eth0");
        every_probe_finds(Ok(false)).await;
    });
}

#[test]
fn the_ssh_port_is_tried_only_if_the_ping_gets_no_answer() {
    in_network("", async {
        let ssh = std::net::TcpListener::bind("10.1.0.2:22").unwrap();
        ssh.set_nonblocking(true).unwrap();
        let (prober, probe) = (Prober::default(), probe("tcp = '10.1.0.2:22'\nicmp = '10.2.0.2'"));
        let ask = async || prober.probe(&probe, ProbePurpose::Kernel, 1, 20 * SILENCE).await.replied();

        assert_eq!(ask().await, Ok(true));
        assert!(ssh.accept().is_err());

        firewall("node", "input", "drop");
        assert_eq!(ask().await, Ok(true));
        assert!(ssh.accept().is_ok());
    });
}

#[test]
fn the_nodes_own_firewall_proves_its_kernel_also_between_two_rate_limited_errors() {
    in_network("", async {
        // The last rule of firewalld's input chain.
        firewall("node", "input", "reject with icmpx admin-prohibited");
        every_probe_finds(Ok(true)).await;
        let (prober, probe) = (Prober::default(), probe("http = 'http://10.2.0.2/'"));
        for _ in 0..4 {
            assert_eq!(prober.probe(&probe, ProbePurpose::Service, 1, SILENCE).await.replied(), Ok(false));
            assert_eq!(prober.probe(&probe, ProbePurpose::Kernel, 1, SILENCE).await.replied(), Ok(true));
        }
    });
}

#[test]
fn a_firewall_on_the_way_proves_nothing() {
    in_network("", async {
        // To connect(), the second is "connection refused", as from a live kernel.
        for kind in ["admin-prohibited", "port-unreachable"] {
            firewall("router", "forward", &format!("reject with icmpx {kind}"));
            every_probe_finds(Err(ProbeFault::Filtered)).await;
        }
    });
}

#[test]
fn a_lost_route_is_no_death() {
    in_network("", async {
        sh("ip -n router addr flush eth2");
        every_probe_finds(Err(ProbeFault::NoRoute)).await;
        sh("ip route add unreachable 10.2.0.2; ip route add unreachable fd02::2");
        every_probe_finds(Err(ProbeFault::NoRoute)).await;
        assert_eq!(ask("tcp = '10.2.0.2:22'\nicmp = '10.1.0.9'").await, Err(ProbeFault::NoRoute));
    });
}

#[test]
fn a_neighbour_that_the_last_hop_cannot_find_is_dead() {
    in_network("", async {
        sh(
            "ip ntable change name arp_cache dev eth0 retrans 10; ip -n router ntable change name arp_cache dev eth2 retrans 10",
        );
        let began = Instant::now();
        for keys in ["tcp = '10.1.0.9:22'", "icmp = '10.1.0.9'", "tcp = '10.2.0.9:22'", "icmp = '10.2.0.9'"] {
            let found = Prober::default().probe(&probe(keys), ProbePurpose::Kernel, 1, PATIENCE).await;
            assert_eq!(found.replied(), Ok(false), "{keys}");
        }
        assert!(began.elapsed() < PATIENCE, "a time-out, not an ICMP error");
    });
}

#[test]
fn a_ping_that_is_not_permitted_is_left_out_until_it_is() {
    in_network(WITHOUT_RAW_SOCKETS, async {
        assert_eq!(ask("icmp = '10.2.0.2'").await, Err(ProbeFault::PingNotPermitted));
        assert_eq!(ask("tcp = '10.2.0.2:22'\nicmp = '10.2.0.2'").await, Ok(true));
        assert_eq!(ask("tcp = '10.2.0.9:22'\nicmp = '10.2.0.9'").await, Ok(false));
        sh("echo 0 0 > /proc/sys/net/ipv4/ping_group_range");
        assert!(may_ping());
        every_probe_finds(Ok(true)).await;
        firewall("router", "forward", "reject");
        every_probe_finds(Err(ProbeFault::Filtered)).await;
    });
}

async fn until_it_says(client: &Client, path: &str, words: &str) {
    let look = async || match client.get_text(path).await {
        Ok(said) if said.contains(words) => Ok(()),
        said => Err(format!("{path} does not say {words:?}: {said:?}")),
    };
    until_every(SILENCE, PATIENCE, look).await.unwrap();
}

#[test]
fn a_member_that_may_not_ping_says_so_beforehand_and_judges_a_dead_node() {
    in_network(WITHOUT_RAW_SOCKETS, async {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::new(dir.path().join("m1"));
        supervisor::setup::init::init(&home, MemberId(1), "test", addresses(), jiff::Timestamp::now())
            .unwrap();
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let operator = async {
            let client = Client::open(&home.hactl(), PATIENCE).unwrap();
            until_it_says(&client, "/metrics", "\nha_raft_is_leader 1").await;
            let inventory = serde_json::json!({
                "node": [{ "name": "n1", "probe": { "tcp": "10.2.0.2:22", "icmp": "10.2.0.2" } }],
                "instance": [{ "name": "web", "node": "n1", "policy": "quick" }],
            });
            client.order_no_content(reqwest::Method::POST, "/v1/apply", &inventory).await.unwrap();
            until_it_says(&client, "/v1/explain/n1", "health: healthy").await;
            for path in ["/v1/status", "/v1/explain/n1"] {
                until_it_says(&client, path, "probe from m1: ping is not permitted").await;
            }
            until_it_says(
                &client,
                "/metrics",
                r#"ha_node_probe_fault{node="n1",reason="ping_not_permitted"} 1"#,
            )
            .await;
            sh("ip -n node addr flush eth0");
            until_it_says(&client, "/v1/explain/n1", "health: failed").await;
            stop.send_replace(true);
        };
        let (ended, ()) =
            tokio::join!(supervisor::daemon::run(&home, Config::load(&home).unwrap(), stopped), operator);
        ended.unwrap();
    });
}
