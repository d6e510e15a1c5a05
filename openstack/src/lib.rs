//! The calls of OpenStack that a failover needs: Keystone, Ironic, Neutron, Cinder.
//!
//! A typed client of a few dozen calls, each with a deadline, and errors that say whether a failed change may have happened anyway. It
//! is a separate crate because fencing (power through Ironic) and provisioning (ports, volumes) both need it and do not depend on each
//! other (docs/development/decisions.md).
//!
//! What the client never does: make decisions, repeat a change whose outcome is unknown, send a change without a permit (R5), follow a
//! redirect or a URL in a response, or reveal a secret.
//!
//! Facts about the services were observed on Ironic 39.0, Neutron 29.0, Cinder 29.0 and Keystone 30.0; recorded requests and responses
//! are in `testdata/`.

mod auth;
mod baremetal;
mod catalog;
mod error;
mod exchange;
mod ids;
mod network;
mod session;
mod version;
mod volume;

pub use auth::{Credentials, Domain, Reference, TokenScope};
pub use baremetal::{
    Allocation, AllocationSpec, AllocationState, Baremetal, BaremetalInventory, ConfigDrive, InstanceInfo,
    LinkConnection, Nic, Node, NodeFilter, NodePort, PortGroup, PowerState, PowerTarget, ProvisionState,
    ProvisionTarget, UnparsedEntry, Validation, VolumeConnector, VolumeTarget, VolumeTargetSpec,
};
pub use catalog::Service;
pub use error::{BoxError, CallError, RefusalKind};
pub use exchange::pause;
pub use ids::{
    AllocationName, AllocationUuid, AttachmentId, BadId, ConnectorUuid, NetworkId, NodeUuid, PortId,
    PortUuid, ProjectId, SnapshotId, SubnetId, TargetUuid, VolumeId,
};
pub use network::{FixedIp, Network, Port, PortChange, Revision, Route, SubPort, Subnet, Trunk};
pub use session::identity::TokenSubject;
pub use session::{Cloud, Settings, TokenGrant};
pub use version::Microversion;
pub use volume::{
    Attachment, AttachmentState, Connector, IronicConnector, IscsiTarget, Snapshot, SnapshotState, Volume,
    VolumeState, Volumes,
};

/// Prefix of the maintenance reason that our fences set. The fencing token follows the prefix.
pub const FENCED_BY: &str = "fenced by ha-supervisord";
