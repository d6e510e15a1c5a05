//! The releases and set-ups that the scripted cloud plays. API versions are from ironic/common/release_mappings.py.

/// The members' project, and another one.
pub(crate) const OURS: &str = "service";
const THEIRS: &str = "shop";
/// The back end that the provider is told to trust.
pub(crate) const LIO: &str = "storage@lio";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mood {
    /// 2025.2, set up for isolation: `neutron`, LIO, nodes of our own project.
    Flamingo,
    /// 2025.1 with its defaults: `flat`, LVM with tgtadm; nodes of another project.
    Epoxy,
    /// 2024.1 under Nova: `neutron` with bonds, LIO, leased nodes, volumes attached for a server.
    Caracal,
    /// The oldest: nodes without an owner, and a Cinder that hides its back ends and wants `force`.
    Victoria,
}

impl Mood {
    pub(crate) const ALL: [Mood; 4] = [Mood::Flamingo, Mood::Epoxy, Mood::Caracal, Mood::Victoria];

    /// The newest API versions of Ironic and Cinder.
    pub(super) fn versions(self) -> (&'static str, &'static str) {
        match self {
            Mood::Flamingo => ("1.101", "3.71"),
            Mood::Epoxy => ("1.96", "3.71"),
            Mood::Caracal => ("1.90", "3.71"),
            Mood::Victoria => ("1.68", "3.62"),
        }
    }

    /// Whether a node that has lost its attachments and bindings is really cut off.
    pub(crate) fn isolates(self) -> bool {
        matches!(self, Mood::Flamingo | Mood::Caracal)
    }

    pub(super) fn network_interface(self) -> &'static str {
        if self.isolates() { "neutron" } else { "flat" }
    }

    pub(super) fn volume_host(self) -> Option<String> {
        match self {
            Mood::Flamingo | Mood::Caracal => Some(format!("{LIO}#pool")),
            Mood::Epoxy => Some("storage@lvm#lvm".to_owned()),
            Mood::Victoria => None,
        }
    }

    /// Owner and lessee of the nodes.
    pub(super) fn projects(self) -> [Option<&'static str>; 2] {
        match self {
            Mood::Flamingo => [Some(OURS), None],
            Mood::Epoxy => [Some(THEIRS), None],
            Mood::Caracal => [None, Some(THEIRS)],
            Mood::Victoria => [None, None],
        }
    }

    /// Whether an allocation that names this owner finds the node (ironic/api/controllers/v1/allocation.py).
    pub(super) fn allocates_for(self, owner: Option<&str>) -> bool {
        let owner = owner.or((self != Mood::Victoria).then_some(OURS));
        owner.is_none() || self.projects().contains(&owner)
    }

    pub(super) fn binds_before_deployment(self) -> bool {
        self == Mood::Flamingo
    }

    pub(super) fn has_nova(self) -> bool {
        self == Mood::Caracal
    }

    pub(super) fn has_bonds(self) -> bool {
        self == Mood::Caracal
    }
}
