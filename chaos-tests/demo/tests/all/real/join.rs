//! Adding servers: real members, `hactl` and `ha-agent` against the rack's BMCs.

use super::bmc::ipmitool_ok;
use super::{program, run};
use crate::rack::{PATIENCE, eventually, node, spec, start};
use agent_protocol::join::{Code, Ticket};
use demo::rack::Rack;
use ha_agent::cli::Invocation;
use ha_agent::join::exchange::JoinExchange;
use std::net::TcpListener;
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::block_in_place;

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// The machines node-1 and node-2 are on, node-3 is off.
struct Site {
    members: Vec<Process>,
    rack: Rack,
    probed: TcpListener,
    dir: TempDir,
}

impl Site {
    /// `ids` differ between tests, because they choose the loopback addresses.
    async fn new(ids: &[u8]) -> Site {
        let (rack, dir) = start(&spec(3, 1)).await;
        let mut site = Site { members: vec![], rack, probed: TcpListener::bind("127.0.0.1:0").unwrap(), dir };
        let [.., high, low] = std::process::id().to_be_bytes();
        for &id in ids {
            let host = format!("127.{}.{low}.{id}", 128 + high % 64);
            let this = format!("--id {id} --host {host} --heartbeat-addr {host}:730{id}");
            let said = site.ok(&match id == ids[0] {
                true => format!("ha-supervisord init --cluster test --dir m{id} {this}; ln -s m{id} first"),
                false => {
                    format!("ha-supervisord invite --dir first {this} | ha-supervisord join --dir m{id}")
                }
            });
            site.members.push(site.spawn(&format!("ha-supervisord run --dir m{id}")));
            site.ok(said
                .lines()
                .find(|line| line.contains("member add"))
                .unwrap_or("hactl node list -o json --timeout 60s"));
        }
        site
    }

    fn shell(&self, script: &str) -> Command {
        let [programs, ..] = ["hactl", "ha-agent", "ha-supervisord"].map(program);
        let mut shell = Command::new("sh");
        shell.env("PATH", format!("{}:/usr/bin:/bin", programs.parent().unwrap().display()));
        shell.current_dir(&self.dir).env("HACTL_CONFIG", "first/hactl.toml").args(["-ec", script]);
        shell
    }

    fn spawn(&self, line: &str) -> Process {
        Process(self.shell(&format!("exec {line} >> all.log 2>&1")).spawn().unwrap())
    }

    fn ok(&self, script: &str) -> String {
        block_in_place(|| run(&mut self.shell(script))).unwrap()
    }

    fn fails(&self, script: &str, text: &str) {
        let said = self.ok(&format!("! {script}"));
        assert!(said.contains(text), "{said}");
    }

    /// The command that adds this machine of the rack.
    fn add(&self, number: usize, more: &str) -> String {
        let (machine, probe) =
            (&self.rack.description().machines[number - 1], self.probed.local_addr().unwrap());
        let (password, bmc, user) = (&machine.password.0, machine.bmc, &machine.user);
        format!(
            "echo {password} | hactl node add node-{number} --bmc {bmc} --user {user} --probe-tcp {probe} {more}"
        )
    }

    /// Runs `hactl`; returns the command that it prints, kept away from this host's /etc, systemd and UUID.
    fn join(&self, script: &str) -> String {
        let said = self.ok(script);
        format!(
            "{} --dir agent --uuid none",
            said.lines().find(|line| line.contains("ha-agent join")).unwrap()
        )
    }
}

fn code(join: &str) -> &str {
    join.split(' ').skip_while(|word| *word != "--code").nth(1).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_code_works_once_whichever_member_leads() {
    let mut site = Site::new(&[1, 2, 3]).await;
    let join = site.join(&site.add(1, "--instance orders"));
    assert!([":7301,", ":7302,", ":7303 "].iter().all(|port| join.contains(port)), "{join}");
    site.fails(&site.join("hactl node join-code node-1 --ttl 1ms"), "this code expired at");
    site.fails("hactl node join-code node-1 --ttl 25h", "at most 24h");
    site.fails(&join.replace(code(&join), &code(&join)[..60]), "the code is incomplete");
    let ticket = Ticket::new(&node(1), None, policies::Wall(u64::MAX));
    let foreign = Code::new(&agent_protocol::key::Key::new([7; 32]), ticket).text();
    site.fails(&(join.replace(code(&join), &foreign) + " --timeout 300ms"), "no member replied");
    site.fails(&format!("{join} --dir all.log"), "cannot write to");
    assert_eq!(site.ok("ls -A agent"), "");

    site.ok("hactl member transfer 2 --wait");
    let said = site.ok(&format!(
        "umask 077; for n in 1 2 3; do {join} --dir race$n > said$n 2>&1 & done; wait; cat said?"
    ));
    assert_eq!(["Joined as node-1", "already used"].map(|text| said.matches(text).count()), [1, 2], "{said}");
    assert_eq!(site.ok("stat -c %a race1 race?/*"), "755\n644\n600\n");
    let agent = site.spawn("ha-agent run --config race?/agent.toml");
    eventually("it is heard", async || site.ok("hactl node list").contains("healthy")).await;

    drop(site.members.remove(1));
    site.fails(&join, "already used");
    assert!(site.ok("hactl node join-code node-1").contains("cannot get the heartbeat address of m2"));
    let events = site.ok("hactl events | tee events");
    assert!(events.contains("created a join code for node-1") && events.contains("join/127."), "{events}");
    let password = &site.rack.description().machines[0].password.0;
    for secret in [&code(&join)[24..56], &site.ok("cat race?/key"), password] {
        assert_eq!(site.ok(&format!("! grep -rlF -e {secret} all.log events said? m1 m2 m3")), "");
    }
    drop((agent, site.members));
    site.rack.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_bmc_is_refused_and_a_new_key_endangers_no_server() {
    let site = Site::new(&[4]).await;
    let [own, other] = [1, 2].map(|number| {
        let said =
            block_in_place(|| ipmitool_ok(site.rack.description(), &node(number), 17, "mc guid smbios"));
        said.lines().next().unwrap().rsplit(' ').next().unwrap().to_uppercase()
    });
    assert_eq!(own.matches('-').count(), 4, "{own}");
    site.fails(&site.add(1, "").replace(" | ", " | cut -c2- | "), "check --user and the password");
    site.fails(&site.add(1, &format!("--guid {other}")), "check --bmc and --guid");
    site.fails(&site.add(3, "--instance orders"), "powered off");
    let join = site.join(&site.add(1, "--instance orders"));
    site.fails(&site.add(2, "--instance orders"), "instance orders already exists");
    assert!(!site.ok(&site.add(2, &format!("--guid {other} --no-agent"))).contains("join"));
    site.fails(&format!("{join} --uuid {other}"), "could power off the wrong machine");
    assert!(site.ok(&format!("{join} --uuid {own}")).contains("UUID matches"));

    let second = site.join("hactl node join-code node-2");
    site.fails(&second, "names another node");
    assert!(site.ok(&format!("{second} --dir second")).contains("cannot verify that the BMC"));
    site.ok("echo '# mine' >> agent/agent.toml");
    site.ok(&(site.join("hactl node join-code node-1") + "; grep mine agent/agent.toml"));
    let start = || site.spawn("ha-agent run --config agent/agent.toml");
    let old = start();
    eventually("it is heard", async || site.ok("hactl node show node-1").contains("healthy")).await;
    assert!(site.ok("hactl arm --reason test").contains("fencing.power_alone=true"));
    let join = site.join("hactl node join-code node-1");
    site.fails(&join, "could be fenced while its key changes");
    site.ok("hactl node maintenance on node-1 --reason key");

    // What `ha-agent join` does around the restart of the service.
    let words: Vec<String> = join.split_whitespace().skip(1).map(str::to_owned).collect();
    let Ok(Invocation::Join(install)) = Invocation::parse(&words) else { panic!("{join}") };
    let mut exchange = JoinExchange::open(&install.join, None).unwrap();
    block_in_place(|| exchange.redeem()).unwrap();
    assert_eq!(
        block_in_place(|| exchange.wait_for_heartbeats(Duration::from_millis(800))).unwrap(),
        install.join.members
    );
    drop(old);
    std::fs::write(site.dir.path().join("agent/key"), exchange.key().to_hex()).unwrap();
    let new = start();
    assert_eq!(block_in_place(|| exchange.wait_for_heartbeats(PATIENCE)).unwrap(), []);
    drop((new, site.members));
    site.rack.stop().await;
}
