//! The contract's rule for every driver and provider: a command that was lost and given up never arrives later (R5).
//!
//! Each test has a network namespace of its own, whose firewall begins to drop data when the command's permit is checked.

use crate::wait::comes_true;
use std::io::Write;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use vocabulary::{LogIndex, Permit, Refusal};

const INSIDE: &str = "HA_TEST_IN_NAMESPACES";
/// Far below the minutes for which Linux retransmits by default.
const PATIENCE: Duration = Duration::from_secs(30);
/// Packets without data are shorter, and pass.
const DROP_DATA: &str =
    "table ip t { chain c { type filter hook input priority 0; ip length > 80 counter drop; }; }";

/// Starts the calling test again, as root of user, network and mount namespaces of its own.
pub fn in_namespaces(test: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return test();
    }
    let mut inside = Command::new("unshare");
    inside
        .args(["--map-root-user", "--net", "--mount"])
        .arg(std::env::current_exe().unwrap())
        .env(INSIDE, "1");
    let output = inside.args(["--exact", std::thread::current().name().unwrap()]).output().unwrap();
    std::io::stderr().write_all(&output.stderr).unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("ok. 1 passed"), "{said}");
}

pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

#[derive(Clone, Copy, Debug)]
pub enum MemberBehavior {
    /// It drops the call, as at a deadline, and that closes the socket.
    GivesUp,
    /// It stands still with the socket open.
    Freezes,
}

/// Runs the row for each kind of [`MemberBehavior`].
pub fn rows(row: impl AsyncFn(MemberBehavior)) {
    in_namespaces(|| {
        run("ip", &["link", "set", "lo", "up"]);
        for member in [MemberBehavior::GivesUp, MemberBehavior::Freezes] {
            runtime().block_on(row(member));
        }
    });
}

/// A permit whose first check makes the network fail.
#[derive(Default)]
pub struct OutagePermit(AtomicBool);

impl Permit for OutagePermit {
    fn check(&self) -> Result<(), Refusal> {
        if !self.0.swap(true, Ordering::SeqCst) {
            run("nft", &[DROP_DATA]);
        }
        Ok(())
    }

    fn token(&self) -> LogIndex {
        LogIndex(7)
    }
}

impl OutagePermit {
    /// Runs the command until it is lost, gives it up, and restores the network. At the end nothing is left to retransmit.
    pub async fn lose(&self, member: MemberBehavior, command: impl Future<Output: std::fmt::Debug>) {
        let mut command = Box::pin(command);
        let is_lost =
            || self.0.load(Ordering::SeqCst) && !run("nft", &["list ruleset"]).contains("packets 0 ");
        tokio::select! {
            biased;
            ended = &mut command => panic!("the command was not lost: {ended:?}"),
            () = until("the command is lost", is_lost) => {}
        }
        match member {
            MemberBehavior::GivesUp => {
                drop(command);
                assert!(is_nothing_queued(), "the closed socket still retransmits");
            }
            MemberBehavior::Freezes => until("the kernel gives up", is_nothing_queued).await,
        }
        run("nft", &["flush ruleset"]);
        until("all is delivered", is_nothing_queued).await;
    }
}

/// By `tx_queue` (Linux, Documentation/networking/proc_net_tcp.rst), which closed sockets have too. Only the member's count: the
/// device may be retransmitting its last answer, whose acknowledgement was lost with the command.
fn is_nothing_queued() -> bool {
    const LISTEN: &str = "0A";
    let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
    let sockets = table.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()));
    let devices = Vec::from_iter(sockets.clone().filter(|it| it[3] == LISTEN).map(|it| it[1]));
    sockets.filter(|it| devices.contains(&it[2])).all(|it| it[4].starts_with("00000000:"))
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    assert!(comes_true(PATIENCE, async || is_so()).await, "timed out waiting until {what}");
}

fn run(program: &str, arguments: &[&str]) -> String {
    let output =
        Command::new(program).args(arguments).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
