//! The facts that checkers see: events at the devices and in the program.
//!
//! Why it exists: whoever judges a run, simulated or real, needs the same few facts.
//! What it never does: say whether it was right.

use super::Outage;
use core::net::IpAddr;
use policies::{
    Action, ClusterState, Epoch, InstanceId, Intent, LogIndex, MemberId, NodeId, Proposal, SnapshotName,
    View, VolumeId,
};
use provisioning::{DesiredBoot, DesiredPort, DesiredState, DesiredVolume};
use std::fmt;
use std::sync::Arc;

/// A command to a device: an [`Action`] without provider names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeviceCommand {
    PowerOff {
        node: NodeId,
    },
    /// Ask its system to shut down.
    ShutDown {
        node: NodeId,
    },
    /// Interrupt its kernel.
    Interrupt {
        node: NodeId,
    },
    PowerOn {
        node: NodeId,
    },
    Revoke {
        node: NodeId,
        volume: VolumeId,
    },
    Snapshot {
        volume: VolumeId,
        name: SnapshotName,
    },
    /// Create the volume, and attach it.
    Make {
        volume: VolumeId,
        holder: NodeId,
    },
    Restore {
        volume: VolumeId,
        name: SnapshotName,
    },
    Attach {
        node: NodeId,
        volume: VolumeId,
    },
    /// Put the node back on the storage's blocklist.
    Block {
        node: NodeId,
    },
    /// Take the node off the storage's blocklist.
    Unblock {
        node: NodeId,
    },
    /// Close the port.
    Close {
        node: NodeId,
    },
    /// Open the port.
    Open {
        node: NodeId,
        vlan: u16,
    },
    Boot {
        node: NodeId,
        instance: InstanceId,
        epoch: Epoch,
    },
}

impl DeviceCommand {
    /// A provider's wish, where initiators and ports are named after their nodes.
    pub fn of(desired: &DesiredState) -> Option<DeviceCommand> {
        let node = |name: &str| {
            let node = name.parse();
            #[expect(
                clippy::expect_used,
                reason = "whoever describes the nodes names initiators and ports so"
            )]
            node.expect("an initiator or port named after its node")
        };
        Some(match desired {
            // The simulated world has no cloud.
            DesiredState::Port(DesiredPort::VifAttached { .. }) | DesiredState::Node(_) => return None,
            DesiredState::Volume(DesiredVolume::Blocked { holder }) => {
                DeviceCommand::Block { node: node(holder) }
            }
            DesiredState::Volume(DesiredVolume::Unblocked { holder }) => {
                DeviceCommand::Unblock { node: node(holder) }
            }
            DesiredState::Volume(DesiredVolume::Revoked { volume, holder }) => {
                DeviceCommand::Revoke { node: node(holder), volume: volume.clone() }
            }
            DesiredState::Volume(DesiredVolume::Attached { volume, holder, index: _ }) => {
                DeviceCommand::Attach { node: node(holder), volume: volume.clone() }
            }
            DesiredState::Volume(DesiredVolume::Snapshot { volume, name, .. }) => {
                DeviceCommand::Snapshot { volume: volume.clone(), name: *name }
            }
            DesiredState::Volume(DesiredVolume::Created { volume, holder, .. }) => {
                DeviceCommand::Make { volume: volume.clone(), holder: node(holder) }
            }
            DesiredState::Volume(DesiredVolume::Restored { volume, name }) => {
                DeviceCommand::Restore { volume: volume.clone(), name: *name }
            }
            DesiredState::Port(DesiredPort::Closed { port, holder: _ }) => {
                DeviceCommand::Close { node: node(port) }
            }
            DesiredState::Port(DesiredPort::Open { port, vlan, .. }) => {
                DeviceCommand::Open { node: node(port), vlan: *vlan }
            }
            DesiredState::Boot(DesiredBoot { node, instance, epoch, .. }) => {
                DeviceCommand::Boot { node: node.clone(), instance: instance.clone(), epoch: *epoch }
            }
        })
    }

    /// What an action does, if it does anything.
    pub fn by(action: &Action) -> Option<DeviceCommand> {
        Some(match action.clone() {
            // A holder asks for its orders, so nothing is sent.
            Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. } => return None,
            // The simulated world has no cloud.
            Action::Diagnose { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. } => return None,
            Action::Block { node, .. } => DeviceCommand::Block { node },
            Action::Unblock { node, .. } => DeviceCommand::Unblock { node },
            Action::Interrupt { node } => DeviceCommand::Interrupt { node },
            Action::ShutDown { node } => DeviceCommand::ShutDown { node },
            Action::PowerOff { node, .. } => DeviceCommand::PowerOff { node },
            Action::PowerOn { node } => DeviceCommand::PowerOn { node },
            Action::Revoke { node, volume, .. } => DeviceCommand::Revoke { node, volume },
            Action::Snapshot { volume, name, .. } => DeviceCommand::Snapshot { volume, name },
            Action::MakeVolume { node, volume, .. } => DeviceCommand::Make { volume, holder: node },
            Action::Restore { volume, name, .. } => DeviceCommand::Restore { volume, name },
            Action::Attach { node, volume, .. } => DeviceCommand::Attach { node, volume },
            Action::ClosePort { node, .. } => DeviceCommand::Close { node },
            Action::OpenPort { node, vlan, .. } => DeviceCommand::Open { node, vlan },
            Action::SetBoot { node, instance, epoch, .. } => DeviceCommand::Boot { node, instance, epoch },
        })
    }

    pub fn is_of(&self, intent: &Intent) -> bool {
        DeviceCommand::by(&intent.action).as_ref() == Some(self)
    }

    pub fn node_mut(&mut self) -> Option<&mut NodeId> {
        match self {
            DeviceCommand::Snapshot { .. } | DeviceCommand::Restore { .. } => None,
            DeviceCommand::PowerOff { node }
            | DeviceCommand::ShutDown { node }
            | DeviceCommand::Interrupt { node }
            | DeviceCommand::PowerOn { node }
            | DeviceCommand::Make { holder: node, .. }
            | DeviceCommand::Block { node }
            | DeviceCommand::Unblock { node }
            | DeviceCommand::Revoke { node, .. }
            | DeviceCommand::Attach { node, .. }
            | DeviceCommand::Close { node }
            | DeviceCommand::Open { node, .. }
            | DeviceCommand::Boot { node, .. } => Some(node),
        }
    }

    pub fn node(&self) -> Option<&NodeId> {
        match self {
            DeviceCommand::Snapshot { .. } | DeviceCommand::Make { .. } | DeviceCommand::Restore { .. } => {
                None
            }
            DeviceCommand::PowerOff { node }
            | DeviceCommand::ShutDown { node }
            | DeviceCommand::Interrupt { node }
            | DeviceCommand::PowerOn { node }
            | DeviceCommand::Block { node }
            | DeviceCommand::Unblock { node }
            | DeviceCommand::Revoke { node, .. }
            | DeviceCommand::Attach { node, .. }
            | DeviceCommand::Close { node }
            | DeviceCommand::Open { node, .. }
            | DeviceCommand::Boot { node, .. } => Some(node),
        }
    }

    /// The thing at the device that a token is compared for.
    pub fn object(&self) -> String {
        match self {
            DeviceCommand::PowerOff { node }
            | DeviceCommand::ShutDown { node }
            | DeviceCommand::Interrupt { node }
            | DeviceCommand::PowerOn { node } => format!("power of {node}"),
            DeviceCommand::Make { volume, .. }
            | DeviceCommand::Restore { volume, .. }
            | DeviceCommand::Revoke { volume, .. }
            | DeviceCommand::Snapshot { volume, .. }
            | DeviceCommand::Attach { volume, .. } => {
                format!("volume {volume}")
            }
            DeviceCommand::Close { node } | DeviceCommand::Open { node, .. } => format!("port of {node}"),
            DeviceCommand::Block { node } | DeviceCommand::Unblock { node } => {
                format!("blocklist entry of {node}")
            }
            DeviceCommand::Boot { instance, .. } => format!("role of {instance}"),
        }
    }

    /// An unblocked node gets no more than every spare has.
    pub fn gives(&self) -> bool {
        match self {
            DeviceCommand::PowerOff { .. }
            | DeviceCommand::ShutDown { .. }
            | DeviceCommand::Interrupt { .. }
            | DeviceCommand::Revoke { .. }
            | DeviceCommand::Close { .. }
            | DeviceCommand::Make { .. }
            | DeviceCommand::Restore { .. }
            | DeviceCommand::Block { .. }
            | DeviceCommand::Unblock { .. }
            | DeviceCommand::Snapshot { .. } => false,
            DeviceCommand::PowerOn { .. }
            | DeviceCommand::Attach { .. }
            | DeviceCommand::Open { .. }
            | DeviceCommand::Boot { .. } => true,
        }
    }
}

impl fmt::Display for DeviceCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DeviceCommand::PowerOff { node } => write!(f, "power off {node}"),
            DeviceCommand::ShutDown { node } => write!(f, "ask {node} to shut down"),
            DeviceCommand::Interrupt { node } => write!(f, "interrupt {node}"),
            DeviceCommand::PowerOn { node } => write!(f, "power on {node}"),
            DeviceCommand::Revoke { node, volume } => write!(f, "revoke {volume} from {node}"),
            DeviceCommand::Snapshot { volume, name } => write!(f, "keep {volume} as snapshot {name}"),
            DeviceCommand::Make { volume, holder } => write!(f, "create {volume} for {holder}"),
            DeviceCommand::Restore { volume, name } => write!(f, "restore {volume} from {name}"),
            DeviceCommand::Attach { node, volume } => write!(f, "attach {volume} to {node}"),
            DeviceCommand::Block { node } => write!(f, "block {node} again"),
            DeviceCommand::Unblock { node } => write!(f, "unblock {node}"),
            DeviceCommand::Close { node } => write!(f, "close the port of {node}"),
            DeviceCommand::Open { node, vlan } => write!(f, "open the port of {node} into vlan {vlan}"),
            DeviceCommand::Boot { node, instance, epoch } => write!(f, "let {node} boot {instance} {epoch}"),
        }
    }
}

/// A resource of a held instance that a node can have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldResource {
    Mount(VolumeId),
    Address {
        ip: IpAddr,
        /// The network of the node's port that it is in; `None`: one that no provider controls.
        vlan: Option<u16>,
    },
    Units(InstanceId, Epoch),
}

impl fmt::Display for HeldResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HeldResource::Mount(volume) => write!(f, "a mount of {volume}"),
            HeldResource::Address { ip, .. } => write!(f, "address {ip}"),
            HeldResource::Units(instance, epoch) => write!(f, "the units of {instance} {epoch}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrayStage {
    Mounted,
    /// A leader has taken a report that rests on an inspection since.
    Knowable,
    Unmounted,
}

#[derive(Clone, Debug)]
pub enum Fact {
    Power {
        node: NodeId,
        on: bool,
    },
    /// Writes of a node to a volume arrive from now on, or do no longer.
    Session {
        node: NodeId,
        volume: VolumeId,
        open: bool,
    },
    /// A node's port leads into a network, or nowhere.
    Port {
        node: NodeId,
        vlan: Option<u16>,
    },
    /// An instance has started from its local disk or from the copy, with the data up to this write; `None`: torn data.
    Mounted {
        node: NodeId,
        instance: InstanceId,
        epoch: Epoch,
        number: Option<u64>,
    },
    /// A write to a local disk was acknowledged.
    Wrote {
        node: NodeId,
        instance: InstanceId,
        number: u64,
        /// The copy did not get it.
        is_alone: bool,
    },
    /// A node has a part from now on, or no longer. All parts go with its power.
    Has {
        node: NodeId,
        part: HeldResource,
        has: bool,
    },
    /// A holder has carried out the release with this token.
    Released {
        node: NodeId,
        token: LogIndex,
    },
    /// A node has an outage from now on, or no longer, whether or not it runs.
    Outage {
        node: NodeId,
        outage: Outage,
        has: bool,
    },
    /// A service has used up its restarts.
    GaveUp {
        node: NodeId,
        instance: InstanceId,
    },
    /// A leader has answered a holder with the order to take an instance that it has not begun to take.
    ToldToStart {
        node: NodeId,
        instance: InstanceId,
    },
    /// A volume that a person has mounted has reached this stage. The mount goes with the node's power.
    Stray {
        node: NodeId,
        volume: VolumeId,
        stage: StrayStage,
    },
    /// From now on, the node sends false reports with its own key.
    Lies {
        node: NodeId,
    },
    /// A command left a member.
    Sent {
        member: MemberId,
        command: DeviceCommand,
        /// Under which token, where the device takes one.
        token: Option<LogIndex>,
    },
    /// A command took effect.
    Struck {
        command: DeviceCommand,
    },
    /// A BMC told a member how its node's power is.
    Looked {
        member: MemberId,
        node: NodeId,
        on: bool,
    },
    Started {
        member: MemberId,
        life: u64,
    },
    Died {
        member: MemberId,
        /// How, and what it said.
        how: String,
    },
    Applied {
        member: MemberId,
        index: LogIndex,
        proposal: Arc<Proposal>,
    },
    /// A member took over a whole state.
    Installed {
        member: MemberId,
        state: Arc<ClusterState>,
    },
    Asked {
        request: u64,
        what: ClientRequest,
    },
    Answered {
        request: u64,
        answer: ClientResponse,
    },
    /// What a member that believes to lead tells operators.
    Viewed {
        view: Arc<View>,
    },
    /// A snapshot was taken of a member's disk.
    Copied {
        member: MemberId,
    },
    /// The snapshot of `member` is from now on the disk of the process `host`: the member itself, or a clone.
    PutBack {
        member: MemberId,
        host: MemberId,
        /// As a new file, which has another creation time.
        as_file: bool,
    },
    /// Two processes have run and reached each other without a break since then, in µs.
    InTouch {
        hosts: [MemberId; 2],
        since: u64,
    },
    /// A node's agent has read a mark, which the process `host` has had since `made`, in µs.
    Holds {
        node: NodeId,
        host: MemberId,
        made: u64,
    },
    /// An agent that held marks has ended.
    AgentGone {
        node: NodeId,
    },
    /// Some member has begun to tell operators this about `member`.
    Warned {
        member: MemberId,
        of: CopyWarning,
    },
    /// Somebody made trouble, or ended it.
    Trouble {
        what: String,
    },
}

impl Fact {
    /// The node of a fact of the world.
    pub fn node_mut(&mut self) -> Option<&mut NodeId> {
        match self {
            Fact::Power { node, .. }
            | Fact::Session { node, .. }
            | Fact::Port { node, .. }
            | Fact::Mounted { node, .. }
            | Fact::Wrote { node, .. }
            | Fact::Has { node, .. }
            | Fact::Released { node, .. }
            | Fact::Outage { node, .. }
            | Fact::GaveUp { node, .. }
            | Fact::ToldToStart { node, .. }
            | Fact::Stray { node, .. }
            | Fact::Lies { node }
            | Fact::Looked { node, .. }
            | Fact::Holds { node, .. }
            | Fact::AgentGone { node } => Some(node),
            Fact::Sent { command, .. } | Fact::Struck { command } => command.node_mut(),
            Fact::Started { .. }
            | Fact::Died { .. }
            | Fact::Applied { .. }
            | Fact::Installed { .. }
            | Fact::Asked { .. }
            | Fact::Answered { .. }
            | Fact::Viewed { .. }
            | Fact::Copied { .. }
            | Fact::PutBack { .. }
            | Fact::InTouch { .. }
            | Fact::Warned { .. }
            | Fact::Trouble { .. } => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyWarning {
    OldCopy,
    Clone,
    /// Confirmed changes were lost.
    Loss,
}

#[derive(Clone, Debug)]
pub enum ClientRequest {
    Propose(Arc<Proposal>),
    /// Read the newest state.
    Read,
}

#[derive(Clone, Debug)]
pub enum ClientResponse {
    /// Its entry is in the log, there.
    Committed(LogIndex),
    /// The state as of this entry.
    State(LogIndex),
    /// It was certainly not done.
    Failed,
    Unknown,
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on_off = |on: &bool| if *on { "on" } else { "off" };
        match self {
            Fact::Power { node, on } => write!(f, "world  {node} is {}", on_off(on)),
            Fact::Session { node, volume, open: true } => write!(f, "world  {node} can write {volume}"),
            Fact::Session { node, volume, open: false } => {
                write!(f, "world  {node} can no longer write {volume}")
            }
            Fact::Port { node, vlan: Some(vlan) } => write!(f, "world  {node} is in vlan {vlan}"),
            Fact::Port { node, vlan: None } => write!(f, "world  {node} is in no network"),
            Fact::Mounted { node, instance, number, .. } => {
                write!(f, "world  {node} starts {instance} from write {number:?}")
            }
            Fact::Wrote { node, number, is_alone, .. } => {
                write!(
                    f,
                    "world  {node} acknowledges write {number}{}",
                    if *is_alone { " alone" } else { "" }
                )
            }
            Fact::Has { node, part, has: true } => write!(f, "world  {node} has {part}"),
            Fact::Has { node, part, has: false } => write!(f, "world  {node} no longer has {part}"),
            Fact::Released { node, token } => write!(f, "world  {node} has carried out release {token}"),
            Fact::Outage { node, outage, has: true } => write!(f, "world  {node} has {outage}"),
            Fact::Outage { node, outage, has: false } => write!(f, "world  {node} no longer has {outage}"),
            Fact::GaveUp { node, instance } => write!(f, "world  {node} reports {instance} as failed"),
            Fact::ToldToStart { node, instance } => write!(f, "world  {node} is told to start {instance}"),
            Fact::Lies { node } => write!(f, "world  {node} begins to lie"),
            Fact::Stray { node, volume, stage } => match stage {
                StrayStage::Mounted => write!(f, "world  {node} has {volume} mounted by hand"),
                StrayStage::Knowable => {
                    write!(f, "world  the leader can know that {node} has {volume} mounted")
                }
                StrayStage::Unmounted => write!(f, "world  {node} no longer has {volume} mounted by hand"),
            },
            Fact::Sent { member, command, token: Some(token) } => {
                write!(f, "{member} do  {command} ({token})")
            }
            Fact::Sent { member, command, token: None } => write!(f, "{member} do  {command}"),
            Fact::Struck { command } => write!(f, "world  {command}: takes effect"),
            Fact::Looked { member, node, on } => write!(f, "{member} sees {node} {}", on_off(on)),
            Fact::Started { member, life } => write!(f, "{member} starts (life {life})"),
            Fact::Died { member, how } => write!(f, "{member} dies: {how}"),
            Fact::Applied { member, index, proposal } => {
                let command = &proposal.command;
                write!(f, "{member} log {index} by {} at {}: {command:?}", proposal.by, proposal.at.0)
            }
            Fact::Installed { member, state } => write!(f, "{member} has the state of {}", state.applied),
            Fact::Asked { request, what: ClientRequest::Propose(proposal) } => {
                write!(f, "client asks #{request}: {:?}", proposal.command)
            }
            Fact::Asked { request, what: ClientRequest::Read } => write!(f, "client asks #{request}: read"),
            Fact::Answered { request, answer } => write!(f, "client is told #{request}: {answer:?}"),
            Fact::Viewed { view } => {
                write!(f, "{} leads", view.member)?;
                let mut reasons =
                    view.nodes.iter().filter_map(|(name, node)| Some((name, node.waiting.first()?)));
                reasons.try_for_each(|(name, why)| write!(f, "; {name}: {why}"))
            }
            Fact::Copied { member } => write!(f, "world  the disk of {member} is copied"),
            Fact::PutBack { member, host, .. } => write!(f, "world  {host} has the copy of {member}"),
            Fact::InTouch { hosts: [one, other], .. } => write!(f, "world  {one} and {other} are in touch"),
            Fact::Holds { node, host, made } => {
                write!(f, "world  {node} holds the mark of {host} from {made} µs")
            }
            Fact::AgentGone { node } => write!(f, "world  {node} holds no marks any more"),
            Fact::Warned { member, of } => write!(f, "status warns of {member}: {of:?}"),
            Fact::Trouble { what } => write!(f, ">  {what}"),
        }
    }
}
