//! The holder's checks against real servers, each in a network namespace, and against servers that misbehave.

mod mariadb;
mod nginx;
mod redis;
mod scripted;
mod tls;

use super::isolation::{isolated, sh, skip};
use ha_agent::hold::check::perform;
use holder::{CheckError, CheckPace};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The instance's addresses. The first has the name `db.example`.
const V4: &str = "192.0.2.50";
const V6: &str = "2001:db8::50";

/// Runs `test` with a folder, on a node that has the instance's addresses.
fn on_a_node(programs: &[&str], test: impl FnOnce(&Path) + Send) {
    isolated(|| {
        let is_missing = |program: &&&str| sh(&format!("command -v {program} || true")).is_empty();
        if let Some(program) = programs.iter().find(is_missing) {
            return skip(&format!("{program} is not installed; run .ci/tools"));
        }

        let folder = tempfile::tempdir().unwrap();
        let hosts = folder.path().join("hosts");
        fs::write(&hosts, format!("127.0.0.1 localhost\n{V4} db.example\n")).unwrap();
        sh(&format!(
            "mount --bind {} /etc/hosts
             ip link add eth0 type veth peer name port0
             for link in lo eth0 port0; do ip link set $link up; done
             ip address add {V4}/24 dev eth0; ip address add {V6}/64 dev eth0 nodad",
            hosts.display()
        ));
        test(folder.path());
    });
}

/// `keys` is the inside of a check's table.
fn check_at(addresses: &[&str], keys: &str) -> Result<(), CheckError> {
    let check = toml::from_str(&keys.replace(", ", "\n")).unwrap();
    let addresses = Vec::from_iter(addresses.iter().map(|it| it.parse::<IpAddr>().unwrap()));
    perform(&check, &addresses, CheckPace::Once)
}

fn check(keys: &str) -> Result<(), CheckError> {
    check_at(&[V4], keys)
}

#[track_caller]
fn assert_failed(result: &Result<(), CheckError>, with: &str) {
    assert!(matches!(result, Err(CheckError::Failed(why)) if why.contains(with)), "{result:?}");
}

#[track_caller]
fn assert_not_asked(result: &Result<(), CheckError>, with: &str) {
    assert!(matches!(result, Err(CheckError::Unknown(why)) if why.contains(with)), "{result:?}");
}

#[track_caller]
fn assert_times_out(addresses: &[&str], keys: &str) {
    let start = Instant::now();
    assert_failed(&check_at(addresses, &format!("{keys}, timeout = '300ms'")), "no answer in 300ms");

    // The upper limit allows for a busy machine, and is below the default timeout.
    let took = start.elapsed();
    assert!((Duration::from_millis(290)..Duration::from_secs(8)).contains(&took), "{took:?}");
}

/// A process that ends with the test.
struct Server(Child);

impl Server {
    fn start(folder: &Path, command: &str) -> Server {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {command}")]).current_dir(folder).stdin(Stdio::null());
        Server(shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.0.id().cast_signed())
    }

    /// The kernel still accepts connections for a frozen server.
    fn while_frozen(&self, test: impl FnOnce()) {
        kill(self.pid(), Signal::SIGSTOP).unwrap();
        waitpid(self.pid(), Some(WaitPidFlag::WUNTRACED)).unwrap();
        test();
        kill(self.pid(), Signal::SIGCONT).unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn a_node_without_a_free_port_or_a_route_cannot_check() {
    on_a_node(&[], |_| {
        assert_failed(&check("tcp = 80"), "no connection to 192.0.2.50");
        assert_not_asked(&check_at(&["198.51.100.1"], "tcp = 80"), "Network is unreachable");

        let _listener = std::net::TcpListener::bind((V4, 80)).unwrap();
        sh(
            "cd /proc/sys/net/ipv4; echo 40000 40001 > ip_local_port_range; echo 40000-40001 > ip_local_reserved_ports",
        );
        for keys in ["tcp = 80", "mariadb = 80", "redis = 80", "http = 'https://shop.example:80/'"] {
            assert_not_asked(&check(keys), "Cannot assign requested address");
        }
    });
}
