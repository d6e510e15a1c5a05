//! The emulated rack: machines as real processes, each with a BMC, on a shared array, switch and boot service.
//!
//! Why it exists: a newcomer with a Rust toolchain and nothing else can watch a server die and come back.
//! What it never does: it needs no root, leaves the loopback interface alone otherwise, and outlives nobody: its
//! processes end with it.
//!
//! ```text
//! control API ──┬─ array ◄─ TCP ─ workload ┐
//! (axum)        ├─ boot ── starts ──────────┤ machine (real processes, stopped and killed by signals)
//!               ├─ switch ─┬─ nic ◄── UDP ─ agent ┘
//!               │          └─ kernel (answers TCP probes)
//!               └─ chassis ◄─ bmc ◄── RMCP+ ── supervisor
//! ```
//!
//! A machine without an instance also sends heartbeats over a management network, which passes closed switch
//! ports, so that drills work. Each change carries a token, and the rack refuses one that is older than the
//! newest for that volume, port or node. `fencing/src/contract/firmware.rs` has the quirks of `bmc-mood
//! firmware=NAME`.

pub mod api;
pub mod array;
pub mod bmc;
pub mod boot;
pub mod client;
pub mod description;
pub mod device_error;
pub mod fault;
pub mod journal;
pub mod machine;
mod running;
pub mod spawner;
pub mod switch;
pub mod world;

pub use description::{BmcKind, Description, RackSpec};
pub use fault::{BehaviorChange, BmcBehavior, Fault, Path};
pub use journal::{Journal, JournalEntry, JournalEvent};
pub use machine::MachineState;
pub use running::{Binaries, Rack, RackError};
pub use world::{Report, Status};

/// Bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads hexadecimal digits into exactly `N` bytes.
fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    if text.len() != 2 * N || !text.is_ascii() {
        return None;
    }
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(text.get(2 * index..2 * index + 2)?, 16).ok()?;
    }
    Some(bytes)
}
