//! The node's own system: systemd, mounts, packages, host names and users.

pub(crate) mod conditions;
pub(crate) mod hosts;
pub mod mounts;
pub(crate) mod owners;
pub(crate) mod packages;
pub(crate) mod space;
pub(crate) mod systemd;
pub(crate) mod unit_files;
pub(crate) mod volume_links;
pub(crate) mod volume_users;
