//! The types that all parts of the product share: ids, times, nodes, instances, actions and outcomes.
//!
//! Why it exists: drivers and agents need the engine's types but not its logic, which changes often and would force them to be rebuilt.
//! What it never does: decide.

#![deny(clippy::wildcard_enum_match_arm)]

mod base;
mod control;
mod inventory;
mod message;

pub use base::capability::*;
pub use base::http_url::*;
pub use base::level::*;
pub use base::mac::*;
pub use base::plural::*;
pub use base::primitives::*;
pub use base::snapshot::*;
pub use control::effect::*;
pub use control::health::*;
pub use control::node_lease::*;
pub use control::observation::*;
pub use control::reach::*;
pub use inventory::agent::*;
pub use inventory::cloud_inventory::*;
pub use inventory::compared_paths::*;
pub use inventory::device::*;
pub use inventory::drbd_volume::*;
pub use inventory::identity::*;
pub use inventory::image::*;
pub use inventory::network::*;
pub use inventory::provider::*;
pub use inventory::requirement::*;
pub use inventory::service::*;
pub use inventory::service_check::*;
pub use inventory::shared_volume::*;
pub use inventory::watchdog::*;
pub use inventory::*;
pub use message::booting::*;
pub use message::check::*;
pub use message::comparison::*;
pub use message::dependency::*;
pub use message::disk::*;
pub use message::fence_check::*;
pub use message::hello::*;
pub use message::holder::*;
pub use message::holder_version::*;
pub use message::initiators::Initiators;
pub use message::reachability::*;
pub use message::replica::*;
pub use message::reservation::*;
pub use message::service_part::*;
pub use message::signed_assignment::SignedAssignment;
pub use message::used_elsewhere::UsedElsewhere;
