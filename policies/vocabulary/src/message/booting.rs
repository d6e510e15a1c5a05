//! The boot service's response to a node: what the node may run.

use crate::base::primitives::{Epoch, InstanceId};
use crate::inventory::image::Image;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The instance that a node boots, and its boot source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootAssignment {
    pub instance: InstanceId,
    /// The epoch of the placement that this is valid for.
    pub epoch: Epoch,
    pub name: String,
    /// The image with its placeholders filled in; `None` if a cloud deploys it.
    pub image: Option<Image>,
    /// The node's initiator name at the storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<String>,
    /// Whether the instance boots from the copy of its disk. If so, `image` is the node's standby image, whose agent starts the kernel
    /// found on the copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk: bool,
}

impl fmt::Display for BootAssignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = if self.disk { "the mirror copy of its disk" } else { &self.name };
        write!(f, "{} in epoch {} from {source}", self.instance, self.epoch.0)
    }
}

/// What a node may run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "role")]
pub enum BootRole {
    /// The node boots this instance, by kexec if it was a hot spare.
    Boots(BootAssignment),
    /// The node is a hot spare: it boots a standby image and waits for an instance.
    Stands {
        /// The name of the image.
        name: String,
        /// The image with its placeholders filled in.
        image: Image,
        /// The instance to boot if the failover that reserved the node proceeds. The node loads it but does not start it yet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prepares: Option<BootAssignment>,
    },
    /// The node is quarantined, and boots its standby image only to export its old disk for reading.
    Offers { name: String, image: Image },
    /// The node boots from its firmware's default source.
    Local { why: String },
    /// No decision yet; the node retries.
    Waits { why: String },
    /// The node must not run.
    Halts { why: String },
}

impl fmt::Display for BootRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BootRole::Boots(booting) => write!(f, "boots {booting}"),
            BootRole::Stands { name, prepares: None, .. } => write!(f, "waits as a hot spare in {name}"),
            BootRole::Stands { name, prepares: Some(booting), .. } => {
                write!(f, "waits as a hot spare in {name}, prepares {booting}")
            }
            BootRole::Offers { name, .. } => write!(f, "boots {name} to offer its old disk"),
            BootRole::Local { why } => write!(f, "boots by itself: {why}"),
            BootRole::Waits { why } => write!(f, "waits: {why}"),
            BootRole::Halts { why } => write!(f, "must not run: {why}"),
        }
    }
}
