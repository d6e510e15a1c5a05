//! The types that all parts of the product share: ids, times, nodes, instances, actions and outcomes.
//!
//! Why it exists: drivers and agents need the engine's types but not its logic, which changes often and would force them to be rebuilt.
//! What it never does: decide.

#![deny(clippy::wildcard_enum_match_arm)]

mod agent;
mod assign;
mod booting;
mod capability;
mod check;
mod device;
mod disk;
mod effect;
mod fence_check;
mod holder;
mod http_url;
mod identity;
mod image;
mod initiators;
mod inventory;
mod level;
mod mac;
mod network;
mod observation;
mod plural;
mod provider;
mod reach;
mod requirement;
mod service;
mod shared_volume;
mod snapshot;
mod survey;
mod words;

pub use agent::*;
pub use booting::*;
pub use capability::*;
pub use check::*;
pub use device::*;
pub use disk::*;
pub use effect::*;
pub use fence_check::*;
pub use holder::*;
pub use http_url::*;
pub use identity::*;
pub use image::*;
pub use initiators::Initiators;
pub use inventory::*;
pub use level::*;
pub use mac::*;
pub use network::*;
pub use observation::*;
pub use plural::*;
pub use provider::*;
pub use reach::*;
pub use requirement::*;
pub use service::*;
pub use shared_volume::*;
pub use snapshot::*;
pub use survey::*;
pub use words::*;
