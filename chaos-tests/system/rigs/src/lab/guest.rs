//! What the emulated servers run: Debian's kernel, a system in memory, and the agent.
//!
//! Why it exists: the recipe is `chaos-tests/system/lab/guest/build`; here are the parts that each server has of its own, and the
//! commands that are the servers. What it never does: install anything.

use super::hardware::fabric::NicRole;
use super::hardware::storage;
use super::{Layout, MACHINES, at};
use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get};
use demo::harness::error::{HarnessError, system};
use demo::harness::guest::GuestImage;
use demo::rack::description::MachineDescription;
use policies::causes;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddrV4;
use std::path::Path;
use test_support::qemu::{Card, Machine, Network};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// Memory of a machine. Less than this and the kernel does not find room for the RAM disks.
const MEMORY_MIB: u32 = 384;

/// The machine of this number, without disks.
pub(super) fn machine(number: u8) -> Machine {
    let tap = |role: NicRole| Network::Tap { name: role.port(number) };

    // The first card starts the machine; the second has no firmware, which would only ask in vain.
    let cards = vec![
        Card { mac: at::boot_mac(number), network: tap(NicRole::Infra), has_boot_rom: true },
        Card { mac: at::spare_mac(number), network: tap(NicRole::Tenant), has_boot_rom: false },
    ];
    Machine { cpu: Some("max"), ..Machine::new(MEMORY_MIB, cards) }
}

/// Serves a file, with a mark by which a client knows whether it has it already, as any web server does.
fn file(bytes: Vec<u8>) -> MethodRouter {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    let (mark, bytes) = (format!("\"{:016x}\"", hasher.finish()), Bytes::from(bytes));
    get(async move |headers: HeaderMap| {
        let has_it =
            headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == mark.as_bytes());
        match has_it {
            true => StatusCode::NOT_MODIFIED.into_response(),
            false => ([(header::ETAG, mark)], bytes).into_response(),
        }
    })
}

/// Serves the machines' boot files until it is dropped.
pub(super) struct BootFileServer {
    task: JoinHandle<()>,
}

impl BootFileServer {
    /// The common parts, each machine's own, the agent, and `more` by name.
    pub(super) async fn serve(
        guest: &GuestImage,
        machines: &[MachineDescription],
        agent: &Path,
        dir: &Path,
        more: Vec<(String, Vec<u8>)>,
        layout: Layout,
    ) -> Result<BootFileServer, HarnessError> {
        let mut router = Router::new();
        let mut add = |name: &str, bytes: Vec<u8>| {
            router = std::mem::take(&mut router).route(&format!("/{name}"), file(bytes));
        };
        for (name, bytes) in more {
            add(&name, bytes);
        }
        for file in ["vmlinuz", "base.cpio", "lab.cpio"] {
            add(file, guest.read(file)?);
        }
        for (number, machine) in (1..=MACHINES).zip(machines) {
            let secret = format!("node-{number} {}\n", storage::chap_secret(number));
            let files =
                [("/etc/ha-agent.toml", &*agent_config(number, machine, layout)), ("/etc/chap", &*secret)];
            let disk = guest.own_disk(&dir.join(machine.name.as_str()), agent, &files)?;
            add(&format!("{}.cpio", machine.name), disk);
        }
        let stripped = dir.join("node-1/bin/ha-agent");
        add("ha-agent", fs::read(&stripped).map_err(system(format!("read {}", stripped.display())))?);
        let address = SocketAddrV4::new(at::STORAGE, at::FILES);
        let listener =
            TcpListener::bind(address).await.map_err(system(format!("serve files at {address}")))?;
        let task = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, router).await {
                tracing::error!(error = causes(&error), "the file server ended");
            }
        });
        Ok(BootFileServer { task })
    }

    /// Where a file of that name is.
    pub(super) fn url(name: &str) -> String {
        format!("http://{}:{}/{name}", at::STORAGE, at::FILES)
    }
}

impl Drop for BootFileServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn agent_config(number: u8, machine: &MachineDescription, layout: Layout) -> String {
    let members: Vec<String> = (1..=3).map(|number| (layout.heartbeats)(number).to_string()).collect();
    let disk = layout.local_disks.map(|_| {
        let (initiator, secret) = (at::initiator(number), storage::chap_secret(number));
        format!(
            "[disk]\ninitiator = {initiator:?}\nchap_user = \"node-{number}\"\nchap_secret = {secret:?}\n"
        )
    });
    format!(
        "node = \"{}\"\nkey = \"{}\"\ninventory = false\n{}\
         [write_probe]\nfile = \"/run/written\"\nmode = \"age-of-file\"\n\
         [[paths]]\nname = \"infra\"\nmembers = {members:?}\n{}",
        machine.name,
        machine.agent_key.0,
        (layout.agent_keys)(),
        disk.unwrap_or_default()
    )
}
