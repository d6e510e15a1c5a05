//! Debian's `fence_virsh` with libvirt and QEMU. Only the ssh login is a stand-in, so that no account of this machine is touched.

use super::agents::{switch_off, switch_on};
use crate::agent::agent;
use fence_agents::InstalledAgents;
use fencing::agent::Outlets;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use tempfile::TempDir;

const LOGIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/agent/hypervisor");
const DOMAIN: &str =
    "<domain type='qemu'><name>n1</name><memory>16384</memory><os><type>hvm</type></os></domain>";

struct Hypervisor(TempDir);

impl Hypervisor {
    fn virsh(&self, words: [&str; 2]) -> Output {
        let mut login = Command::new(LOGIN);
        login.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", self.0.path());
        login.arg("virsh").args(words).output().unwrap()
    }

    fn says(&self, words: [&str; 2], wanted: &str) {
        let output = self.virsh(words);
        assert!(String::from_utf8_lossy(&output.stdout).contains(wanted), "{output:?}");
    }
}

impl Drop for Hypervisor {
    fn drop(&mut self) {
        self.virsh(["destroy", "n1"]);
    }
}

#[tokio::test]
async fn a_virtual_machine_is_started_and_fenced() {
    let (host, programs) = (Hypervisor(TempDir::new().unwrap()), TempDir::new().unwrap());
    let home = host.0.path();
    // No document may set `ssh_path`.
    let wrapper = format!("#!/bin/sh\n(cat; echo ssh_path={LOGIN}) | HOME={home:?} /usr/sbin/fence_virsh\n");
    for (path, text) in [(programs.path().join("fence_virsh"), &*wrapper), (home.join("n1.xml"), DOMAIN)] {
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    }
    host.says(["define", "n1.xml"], "defined");
    let parameters =
        "ip = '127.0.0.1', username = 'ha', plug = 'n1', shell_timeout = '30', login_timeout = '30'";
    let agent =
        agent(&InstalledAgents::at(programs.path().into()), "fence_virsh", parameters, "password = 'unused'");
    let driver = Outlets::new(vec![agent.unwrap()]).unwrap();
    switch_on(&driver).await;
    host.says(["domstate", "n1"], "running");
    switch_off(&driver).await;
    host.says(["domstate", "n1"], "shut off");
}
