//! A member's access to external systems: name resolution, TCP, HTTP, external programs and files.
//!
//! Why it exists: it enforces two rules for every driver and provider. No external system can exhaust the member's threads, and an
//! abandoned command is not delivered later (R5).
//! What it never does: implement a device protocol.

pub mod file;
pub mod http;
pub mod program;
pub mod resolver;
pub mod tcp;
