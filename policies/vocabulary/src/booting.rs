//! What a node that asks may run.

use crate::image::Image;
use crate::words::{Epoch, InstanceId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// An instance as a node boots it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Booting {
    pub instance: InstanceId,
    /// The placement for which it is valid.
    pub epoch: Epoch,
    /// The name of the image.
    pub name: String,
    /// The image, with its gaps filled; `None` if a cloud deploys it.
    pub image: Option<Image>,
    /// The name by which storage knows the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<String>,
    /// True if it starts from the copy of its disk. Then `image` is the node's standby image, whose agent starts the kernel that it
    /// finds on the copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk: bool,
}

impl fmt::Display for Booting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = if self.disk { "the copy of its disk" } else { &self.name };
        write!(f, "{} in {} from {source}", self.instance, self.epoch)
    }
}

/// What a node may run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "role")]
pub enum BootRole {
    /// It boots this, or starts it by kexec if it waited.
    Boots(Booting),
    /// It boots a system in which it waits for an instance: it is a hot spare.
    Stands {
        /// The name of the image.
        name: String,
        /// The image, with its gaps filled.
        image: Image,
        /// What it will be told to boot if the failover that has reserved it goes on: to be loaded, and not yet started.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prepares: Option<Booting>,
    },
    /// It is quarantined, and boots its standby image only to let its old disk be read.
    Offers { name: String, image: Image },
    /// It boots what its firmware finds by itself.
    Local { why: String },
    /// Nothing can be said yet; it asks again.
    Waits { why: String },
    /// It must not run.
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
