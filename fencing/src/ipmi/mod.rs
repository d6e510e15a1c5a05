//! IPMI 2.0 over LAN (RMCP+).
//!
//! Why it exists: nearly every server of the last fifteen years can be powered off this way.
//! What it never does: use cipher suite 0 or any other suite that lacks encryption, authentication or integrity; change the configured
//! suite; or accept a late or forged packet as a response.

mod bmc;
pub mod codec;
pub mod commands;
pub mod crypto;
pub mod diagnosis;
mod firmware;
mod fru;
mod listen;
mod live;
mod open;
mod port;
pub mod rakp;
pub mod sensors;
mod session;
pub mod sol;
pub mod window;

pub use bmc::{BadSettings, Bmc, Settings};
pub use firmware::Firmware;
pub use port::Port;

/// Only for the fuzz harness (`chaos_tests::fuzzing`): the code that matches datagrams to requests.
#[doc(hidden)]
pub mod parse {
    pub use super::session::{DiscardReason, IpmiResponse, IpmiSession, SequenceError};
}
