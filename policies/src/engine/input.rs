//! What the runtime tells the engine.

use crate::detect::watch::WatchChange;
use crate::model::Proposal;
use crate::rules::holder_contacts::HeardHolder;
use crate::state::ClusterState;
use vocabulary::*;

/// An event that the runtime passes to the engine.
#[derive(Debug)]
pub enum Input {
    /// Time has passed. Sent every few tens of milliseconds; all deadlines are checked on a tick.
    Tick,
    /// An entry was committed and applied by the store.
    Applied {
        index: LogIndex,
        proposal: Proposal,
    },
    /// The store's state was replaced by a snapshot, or was loaded at startup.
    Installed(Box<ClusterState>),
    Leader {
        leader: Option<MemberId>,
    },
    /// When this member's lease ends; `None` if it has none. Deadlines against nodes count only time under the lease. An engine that never
    /// gets this input counts all time.
    Lease {
        until: Option<Mono>,
    },
    Voters(Vec<MemberId>),
    /// The members that are part of no quorum: their data is out of date, or their disk hangs.
    Unfit(Vec<MemberId>),
    /// The other voters that report that they could lead.
    Capable(Vec<MemberId>),
    /// This leader's heartbeats reach a majority, but its entries do not.
    CannotCommit,
    /// The result of an attempt to contact a device. A power reading or a check's finding also implies that the device responded.
    Contact {
        target: ReachTarget,
        contact: Contact,
    },
    /// A node's holder process has polled this member, which is not the leader.
    HolderPolled(NodeId),
    /// A second machine, with this boot id, sends heartbeats as the node.
    SecondSender {
        node: NodeId,
        boot: BootId,
        address: Option<core::net::IpAddr>,
    },
    /// The highest cluster level that every member, voter or not, is known to support.
    Supported(Level),
    /// A node's entry in the watch table has changed.
    Changed {
        node: NodeId,
        change: WatchChange,
    },
    /// A probe of the node's kernel has finished.
    ProbeDone {
        node: NodeId,
        /// True if any probe got a reply. A probe fault is no evidence that the node is dead.
        answers: Result<bool, vocabulary::ProbeFault>,
    },
    /// Whether this member is permitted to ping.
    MayPing(bool),
    /// A node's power was read.
    PowerRead {
        node: NodeId,
        /// The reading; `None` if the BMC did not respond.
        power: Option<Power>,
        /// Time since the request was sent: the reading may be that old.
        took: Millis,
    },
    /// The result of [`Output::ReadOutlets`], without the outlets that did not respond; `None` if none did.
    OutletsRead {
        ticket: u64,
        outlets: Option<Vec<Power>>,
        took: Millis,
    },
    /// An advance check of a provider has finished.
    ProviderChecked {
        check: Check,
        finding: Finding,
    },
    /// The result of [`Output::CheckBatch`]: each check with its finding, unless the provider has left it out.
    BatchChecked {
        provider: ProviderId,
        results: Vec<(Check, Option<Finding>)>,
    },
    /// An operator has requested a check of a node's fence devices.
    FenceCheckOrdered {
        node: NodeId,
    },
    /// A power reading has shown that the health of the node's hardware has changed.
    HealthChanged {
        node: NodeId,
    },
    /// A node's fence devices were checked, with one result for each fencing level.
    FenceChecked {
        node: NodeId,
        levels: Vec<DeviceCheck>,
    },
    /// A node's agent has reported its hardware.
    HardwareReported {
        node: NodeId,
        found: Box<Capabilities>,
    },
    /// A node's holder process has sent an authenticated report.
    Holder {
        node: NodeId,
        report: Box<HolderReport>,
    },
    /// Resting holder processes have sent hellos.
    HoldersHeard(Vec<HeardHolder>),
    /// The result of [`Output::ProbeHttp`]. Not sent if this member could not run the probe.
    HttpProbed {
        node: NodeId,
        answers: bool,
    },
    /// Another member's report.
    Report(Report),
    /// An effect has ended.
    Ended {
        token: LogIndex,
        outcome: Outcome,
    },
    /// A proposal has finished: it was applied, rejected or lost. The log shows which.
    ProposalDone {
        ticket: u64,
        /// Its log index, if it has one. The proposal stays pending until this member has applied that entry.
        index: Option<LogIndex>,
    },
}
