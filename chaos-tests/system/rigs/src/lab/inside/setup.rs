//! A lab whose members run inside its three instances, set up as the guide says.
//!
//! Why it exists: `make test-lab-inside`. Member N runs in `web-N`, at its address, from a file system behind the ledger on its volume
//! (`chaos-tests/system/lab/guest/lab/inside`). What it never does: run a member on this computer, or ask one what a machine starts.

use super::guide::Guide;
use crate::lab::documents::KERNEL_ARGS;
use crate::lab::guest::BootFileServer;
use crate::lab::hardware::Hardware;
use crate::lab::hardware::storage::write_secret;
use crate::lab::lab::Lab;
use crate::lab::{Layout, MACHINES, at, ledger};
use crate::trials::observed_cluster::{ObservedCluster, PATIENCE};
use demo::harness::cluster::{Cluster, PollTiming};
use demo::harness::environment::MemberPlacement;
use demo::harness::error::{HarnessError, system};
use demo::harness::guest::install;
use demo::harness::process::run;
use demo::harness::wait::{WaitStatus, until_every};
use demo::harness::work_dir::WorkDir;
use policies::{MemberId, causes};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For two programs without optimisation, and a member's directory.
const FILES_BYTES: u64 = 256 << 20;
/// Each question and each heartbeat takes time from an emulated processor that also runs a member.
const INSIDE: Layout = Layout {
    instances: 3,
    volume_bytes: ledger::VOLUME_BYTES + FILES_BYTES,
    agent_keys: || "interval = \"1s\"\n".to_owned(),
    heartbeats: |number| SocketAddr::from((at::instance(number), 7301)),
    ask_every: Duration::from_secs(1),
    local_disks: None,
};
/// An emulated member takes seconds for a handshake when the computer is busy.
const EMULATED: PollTiming = PollTiming {
    look_every: Duration::from_secs(2),
    patience: Duration::from_secs(15),
    patience_with_one: Duration::from_secs(10),
};
/// An emulator translates a program anew at each new address, and indirect jumps are slow enough without retpolines.
const FASTER: &str = "norandmaps mitigations=off";
/// Only times differ from the default policy. Shorter, and a guest that waits for a processor looks dead; the last two are lower than
/// the default, for a release waits that long.
const TIMES: &str = "hactl policy set cautious detection.suspect_after=10s detection.reprobe_interval=500ms \
     fencing.level_deadline=20s fencing.power_effect_max=20s --reason 'emulated processors'";

impl Lab {
    /// As [`Lab::build`], with three instances that each run a member.
    ///
    /// # Errors
    /// [`HarnessError`] with what did not come, or the command of the guide that failed.
    pub async fn build_inside(home: &WorkDir, print: &dyn Fn(&str)) -> Result<Lab, HarnessError> {
        let guide = Guide::read()?;
        let mut hardware = Hardware::build(home, INSIDE, print).await?;
        make_file_systems(home, &hardware)?;
        print("web-1 to web-3 on node-1 to node-3: they start from the network");
        let files = hardware.start_instances(home, first_script(), None).await?;
        for number in 1..=INSIDE.instances {
            insist(home, number, "true").await?;
        }
        play(home, &guide.start, print).await?;
        let (storage, machines) = (&hardware.storage, &hardware.machines);
        let inventory = guide.inventory(machines, INSIDE.instances, &storage.ca, &storage.token);
        shell(1, "cat > inventory.toml", &inventory).await?;
        shell(1, TIMES, "").await?;
        play(home, &guide.arm, print).await?;
        let dir = home.room("members")?;
        fetch_credentials(&home.room("members/m1")?).await?;
        let seats = (1..=INSIDE.instances).map(|number| (MemberId(number.into()), seat(number))).collect();
        let members = ObservedCluster::new(Cluster::at(home, &dir, &hardware.starter, seats, EMULATED)?)?;
        write_secret(&members.log(), "The members log to their consoles: rack/machines/*/console\n")?;
        let lab = Lab::of(home, hardware, files, members);
        lab.await_health().await?;
        Ok(lab)
    }
}

/// With the ports of `--host`.
fn seat(number: u8) -> MemberPlacement {
    let address = |port| SocketAddr::from((at::instance(number), port));
    MemberPlacement::new(address(7101), address(7201), (INSIDE.heartbeats)(number))
}

/// The programs are on the volumes, where a guest reads only the pages that it needs.
fn make_file_systems(home: &WorkDir, hardware: &Hardware) -> Result<(), HarnessError> {
    let tree = home.room("programs")?;
    for name in ["ha-supervisord", "hactl"] {
        install(&tree, &home.program(name), name)?;
    }
    for number in 1..=INSIDE.instances {
        let mut make = Command::new("mke2fs");
        make.args(["-q", "-F", "-t", "ext4", "-b", "4096", "-E"]);
        make.arg(format!("offset={},lazy_itable_init=0", ledger::VOLUME_BYTES)).arg("-d").arg(&tree);
        run(make.arg(hardware.storage.file(number)).arg(format!("{}k", FILES_BYTES >> 10)), None)?;
    }
    Ok(())
}

/// The same for all machines and at all times.
fn first_script() -> String {
    let know = |number| {
        let (mac, initiator) = (at::boot_mac(number), at::initiator(number));
        format!("iseq ${{net0/mac}} {mac} && set node node-{number} && set initiator {initiator} ||\n")
    };
    let choice = |number| {
        format!(
            "web-{number},{},{},{}/24",
            at::target(number),
            at::instance_mac(number),
            at::instance(number)
        )
    };
    let disk = |name| format!("initrd {}\n", BootFileServer::url(name));
    format!(
        "#!ipxe\n{}kernel {} {KERNEL_ARGS} {FASTER} lab.initiator=${{initiator}} lab.portal={host} lab.router={host} \
         lab.files={} lab.choices={}\n{}boot\n",
        (1..=MACHINES).map(know).collect::<String>(),
        BootFileServer::url("vmlinuz"),
        ledger::VOLUME_BYTES,
        (1..=INSIDE.instances).map(choice).collect::<Vec<_>>().join("+"),
        ["base.cpio", "lab.cpio", "${node}.cpio"].map(disk).concat(),
        host = at::STORAGE
    )
}

async fn play(home: &WorkDir, commands: &[String], print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    for command in commands {
        print(&format!("web-1# {command}"));
        let said = match command.as_str() {
            // It fails until every BMC has passed its check, and a busy guest often misses the first answers.
            "hactl status" => insist(home, 1, command).await?,
            _ => shell(1, command, "").await?,
        };
        said.lines().filter(|line| !line.is_empty()).for_each(|line| print(&format!("    {line}")));
    }
    Ok(())
}

/// Copies the first operator's files out of the first instance.
async fn fetch_credentials(dir: &Path) -> Result<(), HarnessError> {
    for file in ["hactl.toml", "ca.pem", "admin.pem", "admin.key"] {
        write_secret(&dir.join(file), &shell(1, &format!("cat /var/lib/ha/{file}"), "").await?)?;
    }
    Ok(())
}

/// Repeats a command until it succeeds, in an instance that is still on its first machine.
async fn insist(home: &WorkDir, instance: u8, command: &str) -> Result<String, HarnessError> {
    let console = home.dir().join(format!("rack/machines/node-{instance}/console"));
    let what = format!("`{command}` to succeed in web-{instance}");
    until_every(EMULATED.look_every, &what, PATIENCE, &console, async || {
        Ok(match shell(instance, command, "").await {
            Ok(said) => WaitStatus::There(said),
            Err(error) => WaitStatus::NotYet(causes(&error)),
        })
    })
    .await
}

/// Runs a command in an instance, and returns what it said (`chaos-tests/system/lab/guest/inside/sshd`).
async fn shell(instance: u8, command: &str, input: &str) -> Result<String, HarnessError> {
    let talk = async {
        let (mut stream, mut said) = (TcpStream::connect((at::instance(instance), 22)).await?, String::new());
        stream.write_all(format!("{command}\n{input}").as_bytes()).await?;
        stream.shutdown().await?;
        stream.read_to_string(&mut said).await.map(|_| said)
    };
    let said = timeout(PATIENCE, talk).await.unwrap_or_else(|late| Err(late.into()));
    let said = said.map_err(system(format!("run `{command}` in web-{instance}")))?;
    match said.strip_suffix("exit 0\n") {
        Some(answer) => Ok(answer.to_owned()),
        None => Err(HarnessError::Unexpected(format!("`{command}` failed in web-{instance}:\n{said}"))),
    }
}
