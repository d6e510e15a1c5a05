//! OpenIPMI's `ipmi_sim` in place of our BMCs.
//!
//! What this is: one `ipmi_sim` process a machine, whose chassis program calls the rack's control API back.
//! Why it exists: a BMC that somebody else wrote is the better witness that we speak IPMI.
//! What it never does: cipher suite 17; ipmi_sim has none as of 2.0.37.

use crate::rack::description::{Description, MachineDescription};
use crate::rack::spawner::ChildSpawner;
use fencing::ipmi::codec::{self, LanMessage};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use policies::NodeId;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use test_support::ipmi_sim::{self, IpmiSim};
use tokio::net::UdpSocket;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

/// How long ipmi_sim may take to start; it reads files and opens a socket.
const START_MAX: Duration = Duration::from_secs(10);
/// When a BMC that does not listen yet is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(50);
const WATCHDOG_SENSOR: &str = "sensor_add 0x20 0 0 35 0x6f event-only\n";

#[derive(Debug, Default)]
pub struct Simulators {
    running: Mutex<BTreeMap<NodeId, Child>>,
}

impl Simulators {
    /// Starts one for each machine; their files go below `dir`.
    ///
    /// # Errors
    /// If a file cannot be written, or an `ipmi_sim` does not answer, as when it is not installed.
    pub async fn start(
        description: &Description,
        dir: &Path,
        rack: &Path,
        offspring: &ChildSpawner,
    ) -> io::Result<Self> {
        let mut running = BTreeMap::new();
        for machine in &description.machines {
            let files = std::path::absolute(dir.join("machines").join(machine.name.as_str()))?;
            write_files(machine, &files, &std::path::absolute(dir)?, &std::path::absolute(rack)?)?;
            let command = Command::from(ipmi_sim::command(&files));
            running.insert(machine.name.clone(), offspring.spawn(command).await?);
        }
        for machine in &description.machines {
            answers(machine.bmc).await?;
        }
        Ok(Simulators { running: Mutex::new(running) })
    }

    /// Stops a machine's simulator or lets it go on: a BMC without supply, or dead, answers nothing.
    pub fn silence(&self, node: &NodeId, silent: bool) {
        let running = self.running.lock();
        let pid = running.get(node).and_then(Child::id).and_then(|pid| i32::try_from(pid).ok());
        let signal = if silent { Signal::SIGSTOP } else { Signal::SIGCONT };
        if let Some(pid) = pid
            && let Err(error) = kill(Pid::from_raw(pid), signal)
        {
            warn!(%node, %error, "cannot control ipmi_sim");
        }
    }

    /// Kills all: ipmi_sim is slow to end when asked to.
    pub async fn stop(&self) {
        let running = std::mem::take(&mut *self.running.lock());
        for (node, mut child) in running {
            if let Err(error) = child.kill().await {
                warn!(%node, %error, "cannot end ipmi_sim");
            }
        }
    }
}

/// Waits until a BMC answers the question that needs no session: what it can authenticate (IPMI 2.0 §22.13).
async fn answers(bmc: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    socket.connect(bmc).await?;
    let request = LanMessage::request(0x06, 0x38, 1, vec![0x8e, 4]);
    let datagram = codec::v15(&request).unwrap_or_default();
    let deadline = Instant::now() + START_MAX;
    let mut answer = [0; codec::DATAGRAM_MAX];
    while Instant::now() < deadline {
        // Before it listens, sending and receiving may be refused by the kernel; then the pause is all that happens.
        let exchange = async {
            socket.send(&datagram).await?;
            socket.recv(&mut answer).await
        };
        match timeout(ASK_AGAIN, exchange).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(_)) => sleep(ASK_AGAIN).await,
            Err(_) => {}
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("nothing answers at {bmc}")))
}

fn write_files(machine: &MachineDescription, files: &Path, dir: &Path, rack: &Path) -> io::Result<()> {
    let chassis_script = format!(
        "#!/bin/sh\nexec '{}' chassis --dir '{}' '{}' \"$@\"\n",
        rack.display(),
        dir.display(),
        machine.name
    );
    let bmc = IpmiSim {
        name: machine.name.as_str(),
        address: machine.bmc,
        guid: &machine.guid,
        user: &machine.user,
        password: &machine.password.0,
        user_sessions_max: 15,
        serial: machine.serial,
        chassis_script: &chassis_script,
        sensors: WATCHDOG_SENSOR,
        has_data_records: false,
    };
    bmc.write_files(files)
}
