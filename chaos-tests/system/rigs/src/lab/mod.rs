//! The lab rig: servers that run only third-party software and the product.
//!
//! What this is: four QEMU machines that start from the network (SeaBIOS, iPXE, a Debian kernel with its own iSCSI
//! initiator), each with OpenIPMI's `ipmi_sim` as its BMC; tgt as their storage, Open vSwitch as their switch; and the real
//! members, agents and `ha-storage`. Why it exists: an emulation of ours makes the mistakes that we make.
//! What it never does: leave the network namespace `ha-lab`, use this computer's disks beyond its own directory, or leave
//! anything running. What is still ours is the power plane (`demo::rack`): it starts and kills the emulators when a BMC
//! says so, and lets BMCs lie.
//!
//! ```text
//!   lo   10.77.0.0/24  out of band   members .11-.13, BMCs .101-.104, the switch's database .1
//!   inf  10.78.0.0/24  VLAN 3        members .11-.13, machines .101-.104 (eth0), storage and files .1
//!   ten  10.100.0.0/24 VLAN 100      instances from .11 (eth1), their client .1
//!
//! trial, bench, soak, inside, disks/      inside/: members in the instances
//!      └─ moves ──┬─ lab ───────┬─ hardware: fabric (namespace, Open vSwitch, DHCP), storage (tgtd, ha-storage), rack,
//!                 │             │            guest (kernel, RAM disks, their server)
//!                 │             └─ harness::observed_cluster         documents: what `hactl apply` is given (pure)
//!                 └─ client: HTTP to the instances                  ledger: what stands on a volume (pure)
//! ```
//!
//! A machine has two NICs: one for boot, heartbeats and storage, and one for the instance's network. `hang`
//! pauses all its processors from outside, which looks like a kernel that spins with interrupts off.
//! `ipmi_sim` cannot send an NMI, so `panic` uses QEMU's monitor. The guests' kernel and iSCSI initiator are
//! only unpacked, into `target/guest`.

mod bench;
mod client;
pub mod disks;
mod documents;
mod guest;
mod hardware;
pub mod inside;
#[expect(clippy::module_inception, reason = "the thing itself, beside its parts")]
mod lab;
mod ledger;
mod moves;
mod phases;
mod soak;
mod trial;

pub use bench::bench;
pub use hardware::fabric::Namespace;
pub use lab::Lab;
pub use soak::soak;
pub use trial::{Trial, demo, test};

/// What differs from one kind of lab to another, before there are members.
#[derive(Clone, Copy)]
struct Layout {
    /// How many machines carry an instance at first.
    instances: u8,
    /// Length of a volume. The ledger is at its start.
    volume_bytes: u64,
    /// The agents' keys before the first table of their configuration.
    agent_keys: fn() -> String,
    /// Where the member of a number hears heartbeats.
    heartbeats: fn(u8) -> std::net::SocketAddr,
    /// Pause between the questions of a client that waits for an answer.
    ask_every: std::time::Duration,
    /// The machines have disks, and web-1 runs from one.
    local_disks: Option<disks::LocalDisks>,
}

/// Machines, and how many of them carry an instance at first if the members are outside.
const MACHINES: u8 = 4;
const INSTANCES: u8 = 2;
/// VLANs of the machines' own network, of the instances, and of closed ports.
const VLAN_INFRA: u16 = 3;
const VLAN_TENANT: u16 = 100;
const VLAN_PARK: u16 = 4000;

/// Addresses and names, all by number.
mod at {
    use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

    pub(super) const STORAGE: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 1);
    pub(super) const SWITCH: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
    pub(super) const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 100, 0, 1);
    pub(super) const OVSDB: u16 = 6640;
    pub(super) const FILES: u16 = 7500;
    pub(super) const HA_STORAGE: u16 = 7400;
    pub(super) const BOOT: u16 = 7480;

    pub(super) fn member_oob(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, 10 + number)
    }

    pub(super) fn member_infra(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 78, 0, 10 + number)
    }

    pub(super) fn bmc(machine: u8) -> SocketAddr {
        SocketAddrV4::new(Ipv4Addr::new(10, 77, 0, 100 + machine), 623).into()
    }

    /// Its serial port, to which its BMC connects.
    pub(super) fn serial(machine: u8) -> SocketAddr {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9000 + u16::from(machine)).into()
    }

    pub(super) fn machine(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 78, 0, 100 + number)
    }

    pub(super) fn instance(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 100, 0, 10 + number)
    }

    /// Of the card that the machine starts from.
    pub(super) fn boot_mac(machine: u8) -> String {
        format!("52:54:00:b0:00:{machine:02x}")
    }

    /// Burned into the card for instances, which bring their own.
    pub(super) fn spare_mac(machine: u8) -> String {
        format!("52:54:00:a0:00:{machine:02x}")
    }

    pub(super) fn instance_mac(number: u8) -> String {
        format!("02:00:00:00:64:{number:02x}")
    }

    pub(super) fn initiator(machine: u8) -> String {
        format!("iqn.2026-01.lab:node-{machine}")
    }

    pub(super) fn target(instance: u8) -> String {
        format!("iqn.2026-01.lab:vol-{instance}")
    }
}
