//! Small worlds for a node that holds its service under a lease.
//!
//! The decisions are the product's: the node's `Feeder` and `Requester`, the log's `NodeLease`, and the leader's `LeaseRefusals`.
//! The network, the members, the clocks and the watchdog are models.

mod handshake;
mod wait;

pub use handshake::{HandshakeShortcut, HandshakeWorld};
pub use wait::{LeaseTrouble, WaitShortcut, WaitWorld};

use policies::{LeaseTerms, MemberId, Millis, WatchdogDevice};

fn terms(voters: &[u64]) -> LeaseTerms {
    let device = WatchdogDevice { path: String::new(), driver: String::new(), timeout: Millis::secs(1) };
    let voters = voters.iter().copied().map(MemberId).collect();
    LeaseTerms { voters, device, lease: Millis::secs(2), release: Millis::secs(1) }
}
