//! The orders of operators and owners.
//!
//! An order is accepted at once, or rejected with a reason; the leader decides what follows from it. Nothing here touches a device, or
//! undoes anything past the point of no return (R6).

mod abort;
mod approval;
mod arming;
mod backup;
mod clean;
mod desired;
mod drill;
mod fence;
mod maintenance;
mod moves;
mod old_disk;
mod restart;
mod verify;
mod withdraw;
