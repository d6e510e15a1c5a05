//! A real member and `hactl`, with a rack of two machines.

use super::{program, run, with_agent};
use crate::rack::{eventually, start_with};
use demo::rack::{Rack, RackSpec};
use policies::Documents;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use test_support::own_address;

pub(super) struct Member {
    process: Child,
    dir: TempDir,
}

fn daemon(verb: &str, dir: &TempDir) -> Command {
    let mut command = Command::new(program("ha-supervisord"));
    command.args([verb, "--dir"]).arg(dir.path().join("m1"));
    command
}

fn start(dir: &TempDir) -> Child {
    daemon("run", dir).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

impl Member {
    /// web-1 runs on node-1; node-2 is the spare.
    pub(super) async fn with_rack() -> (Member, Rack) {
        let [raft, api, beats] = [(); 3].map(|()| own_address().to_string());
        let spec = RackSpec::new("cautious".parse().unwrap(), vec![beats.clone()]);
        let (rack, dir) = start_with(&RackSpec { machines: 2, spares: 1, ..spec }, with_agent()).await;
        let addresses = ["--member-addr", &raft, "--api-addr", &api, "--heartbeat-addr", &beats];
        run(daemon("init", &dir).args(["--cluster", "test"]).args(addresses)).unwrap();
        let member = Member { process: start(&dir), dir };
        member.shows("status", "Nothing needs attention").await;
        member.apply(&rack.description().inventory().unwrap()).unwrap();
        eventually("web-1 is covered", async || member.says("coverage").contains("node-2")).await;
        (member, rack)
    }

    pub(super) fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    pub(super) fn start_again(&mut self) {
        self.process = start(&self.dir);
    }

    pub(super) fn hactl(&self, line: &str) -> Result<String, String> {
        let mut hactl = Command::new(program("hactl"));
        hactl.current_dir(self.dir.path()).env("HACTL_CONFIG", self.dir.path().join("m1/hactl.toml"));
        tokio::task::block_in_place(|| run(hactl.args(line.split(' '))))
    }

    pub(super) fn says(&self, line: &str) -> String {
        self.hactl(line).unwrap_or_else(|said| said)
    }

    pub(super) async fn shows(&self, line: &str, text: &str) {
        eventually(text, async || self.says(line).contains(text)).await;
    }

    pub(super) fn apply(&self, documents: &Documents) -> Result<String, String> {
        std::fs::write(self.dir.path().join("new.toml"), toml::to_string(documents).unwrap()).unwrap();
        self.hactl("apply -f new.toml")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(super) fn fails(result: Result<String, String>, text: &str) {
    let said = result.unwrap_err();
    assert!(said.contains(text), "{said}");
}
