//! The releases and set-ups that the scripted cloud plays. API versions are from ironic/common/release_mappings.py.

/// The members' project, and another one.
pub(crate) const OURS: &str = "service";
const THEIRS: &str = "shop";
/// The back end that the provider is told to trust.
pub(crate) const LIO: &str = "storage@lio";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloudVariant {
    /// 2025.2, set up for isolation: `neutron`, LIO, nodes of our own project.
    Flamingo,
    /// 2025.1 with its defaults: `flat`, LVM with tgtadm; nodes of another project.
    Epoxy,
    /// 2024.1 under Nova: `neutron` with bonds, LIO, leased nodes, volumes attached for a server.
    Caracal,
    /// The oldest: nodes without an owner, and a Cinder that hides its back ends and wants `force`.
    Victoria,
}

impl CloudVariant {
    pub(crate) const ALL: [CloudVariant; 4] =
        [CloudVariant::Flamingo, CloudVariant::Epoxy, CloudVariant::Caracal, CloudVariant::Victoria];

    /// The newest API versions of Ironic and Cinder.
    pub(super) fn versions(self) -> (&'static str, &'static str) {
        match self {
            CloudVariant::Flamingo => ("1.101", "3.71"),
            CloudVariant::Epoxy => ("1.96", "3.71"),
            CloudVariant::Caracal => ("1.90", "3.71"),
            CloudVariant::Victoria => ("1.68", "3.62"),
        }
    }

    /// Whether a node that has lost its attachments and bindings is really cut off.
    pub(crate) fn isolates(self) -> bool {
        matches!(self, CloudVariant::Flamingo | CloudVariant::Caracal)
    }

    pub(super) fn network_interface(self) -> &'static str {
        if self.isolates() { "neutron" } else { "flat" }
    }

    pub(super) fn volume_host(self) -> Option<String> {
        match self {
            CloudVariant::Flamingo | CloudVariant::Caracal => Some(format!("{LIO}#pool")),
            CloudVariant::Epoxy => Some("storage@lvm#lvm".to_owned()),
            CloudVariant::Victoria => None,
        }
    }

    /// Owner and lessee of the nodes.
    pub(super) fn projects(self) -> [Option<&'static str>; 2] {
        match self {
            CloudVariant::Flamingo => [Some(OURS), None],
            CloudVariant::Epoxy => [Some(THEIRS), None],
            CloudVariant::Caracal => [None, Some(THEIRS)],
            CloudVariant::Victoria => [None, None],
        }
    }

    /// Whether an allocation that names this owner finds the node (ironic/api/controllers/v1/allocation.py).
    pub(super) fn allocates_for(self, owner: Option<&str>) -> bool {
        let owner = owner.or((self != CloudVariant::Victoria).then_some(OURS));
        owner.is_none() || self.projects().contains(&owner)
    }

    pub(super) fn binds_before_deployment(self) -> bool {
        self == CloudVariant::Flamingo
    }

    pub(super) fn has_nova(self) -> bool {
        self == CloudVariant::Caracal
    }

    pub(super) fn has_bonds(self) -> bool {
        self == CloudVariant::Caracal
    }
}
