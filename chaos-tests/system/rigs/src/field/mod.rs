//! The field rig: the real programs in network namespaces, with disks that lose writes or fail, and clocks that jump.
//!
//! What this is: a score of scenarios. Each builds a cluster and a rack, breaks something, waits until the cluster has
//! dealt with it, and asks the audit trail what became of the promises.
//! Why it exists: the simulator knows every interleaving and no kernel; here are the kernel's sockets, files, signals
//! and limits.
//! What it never does: leave a namespace, mount, process or group behind (all are named `vf-...`; what a killed run left
//! is swept by the next), touch this computer's own network, or end a process that it did not start.
//!
//! ```text
//! run ─┬─ scenario/ ── rig ─┬─ harness::rig: members and rack
//!      │                    └─ inject/: net, distance, control, clock, faultfs ── disk_model (pure)
//!      └─ gather ─┬─ facts (plain data) ─┬─ checks/ (pure)
//!                 └─ logs                └─ audit_trail ── sim_checkers (pure)
//! ```
//!
//! It needs root, and `iproute2`, `nftables` and `faketime`, which `chaos-tests/system/field/install` installs. Disk faults
//! need `/dev/fuse`; `all-frozen`, `no-memory`, `no-processor` and `short-of-processor` need cgroup v1.
//! `/run/lock/vf-field` prevents two runs at once. Instances use the policy `cautious`, because the machine
//! may be busy. Each function in `scenario/` says what it expects.

mod audit_trail;
mod background_operator;
mod checks;
mod facts;
#[cfg(test)]
mod fixture;
mod gather;
pub(crate) mod inject;
mod logs;
mod rig;
mod run;
mod scenario;
mod sim_checkers;

pub use run::ScenarioRunner;
pub use scenario::Scenario;
