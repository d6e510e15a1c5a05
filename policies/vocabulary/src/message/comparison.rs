//! How a spare's units, packages and configuration are compared with those of an instance's node (`docs/differences.md`).
//!
//! The instance's node reports a [`Manifest`]. The leader passes it on to the spares, which report what differs. No content leaves a
//! node, and the digests have a key that is not in the log, so its readers cannot guess a password in a file.

use crate::base::primitives::InstanceId;
use crate::inventory::compared_paths::{COMPARED_PATH_MAX, ComparedPaths};
use crate::inventory::service::{MountPath, UnitName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;

/// Maximum number of instances that one spare compares.
pub const COMPARED_MAX: usize = 16;
/// Maximum number of differences that a spare reports for one instance.
pub const DIFFERENCES_MAX: usize = 16;
/// Maximum [size](Manifest::size) of a manifest. Lower: more files are named only by their folder. Higher: each node's record grows.
pub const MANIFEST_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonTask {
    pub instance: InstanceId,
    /// For the digests. Each instance has its own, which the answering member fills in.
    pub key: String,
    pub units: Vec<UnitName>,
    /// What lies on the volumes moves with the instance.
    pub mounts: Vec<MountPath>,
    pub paths: ComparedPaths,
    /// That of the instance's node. `None` for that node itself.
    pub reference: Option<Manifest>,
    /// A spare does not report these.
    pub accepted: Vec<Difference>,
}

impl fmt::Debug for ComparisonTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComparisonTask").field("instance", &self.instance).finish_non_exhaustive()
    }
}

/// The first bytes of a keyed hash, in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Digest(pub String);

impl Digest {
    pub const LENGTH: usize = 16;

    fn fits(&self) -> bool {
        self.0.len() <= Digest::LENGTH
    }
}

/// A file's path, a folder's path that ends in `/` and stands for all its files, or a package's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct ComparedItem(pub String);

impl ComparedItem {
    pub fn is_package(&self) -> bool {
        !self.0.starts_with('/')
    }

    pub fn is_folder(&self) -> bool {
        !self.is_package() && self.0.ends_with('/')
    }

    fn fits(&self) -> bool {
        self.0.len() <= COMPARED_PATH_MAX && !self.0.contains(char::is_control)
    }
}

impl fmt::Display for ComparedItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if self.is_package() => write!(f, "package {}", self.0),
            _ if self.is_folder() => write!(f, "a file in {}", self.0),
            _ => f.write_str(&self.0),
        }
    }
}

/// What an instance's node has for its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Manifest {
    /// Of all the rest.
    pub digest: Digest,
    /// The files and folders that were searched. Some need not exist.
    pub roots: BTreeSet<String>,
    #[schema(value_type = BTreeMap<String, String>)]
    pub items: BTreeMap<ComparedItem, Digest>,
}

impl Manifest {
    /// About its length in JSON.
    pub fn size(&self) -> usize {
        let of_roots = self.roots.iter().map(|it| it.len() + 3);
        of_roots.chain(self.items.keys().map(|it| it.0.len() + Digest::LENGTH + 6)).sum()
    }
}

/// A digest is `None` if that node lacks the item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Difference {
    pub item: ComparedItem,
    pub active: Option<Digest>,
    pub spare: Option<Digest>,
}

impl Difference {
    /// Also true once the two nodes have changed places.
    pub fn is_among(&self, others: &[Difference]) -> bool {
        let (own, swapped) = ((&self.active, &self.spare), (&self.spare, &self.active));
        others.iter().any(|it| it.item == self.item && [own, swapped].contains(&(&it.active, &it.spare)))
    }

    fn fits(&self) -> bool {
        self.item.fits() && self.active.iter().chain(&self.spare).all(Digest::fits)
    }
}

/// The result of a [`ComparisonTask`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonResult {
    Manifest(Manifest),
    Differences {
        /// That of the manifest which was compared.
        reference: Digest,
        /// Packages come first.
        first: Vec<Difference>,
    },
}

impl ComparisonResult {
    /// True if it is small enough for the log.
    pub fn fits(&self) -> bool {
        match self {
            ComparisonResult::Manifest(manifest) => {
                let has_plain_items =
                    manifest.items.iter().all(|(item, digest)| item.fits() && digest.fits());
                has_plain_items && manifest.digest.fits() && manifest.size() <= MANIFEST_BYTES_MAX
            }
            ComparisonResult::Differences { reference, first } => {
                reference.fits() && first.len() <= DIFFERENCES_MAX && first.iter().all(Difference::fits)
            }
        }
    }
}
