//! A member's access to external systems: name resolution, TCP, HTTP and external programs.
//!
//! Why it exists: it enforces two rules for every driver and provider. No external system can exhaust the member's threads, and an
//! abandoned command is not delivered later (R5).
//! What it never does: implement a device protocol.

pub mod http;
pub mod program;
pub mod resolver;
pub mod tcp;
pub mod tls;
