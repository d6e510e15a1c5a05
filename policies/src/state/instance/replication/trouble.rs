//! Says what keeps a failover from the other copy of a DRBD volume, from the log and from the two nodes' readings.

use super::{PeerCopy, PeerState, Replication};
use crate::model::Waiting;
use crate::state::DataLoss;
use vocabulary::*;

/// All that is known of one volume. A reading is absent if its node has reported none.
pub(super) struct Replicas<'a> {
    pub(super) instance: &'a InstanceId,
    pub(super) volume: &'a VolumeId,
    pub(super) replication: &'a Replication,
    pub(super) host: &'a NodeId,
    pub(super) is_split: bool,
    pub(super) own: Option<&'a ReplicaReading>,
    pub(super) peer: Option<&'a ReplicaReading>,
}

impl Replicas<'_> {
    pub(super) fn obstacle(&self) -> Option<Waiting> {
        let unusable = |why| Some(Waiting::NoReplica { volume: self.volume.clone(), why });
        let Some(PeerCopy { node, state }) = &self.replication.peer else {
            return unusable(format!("its copies were not yet seen in sync: {}", self.state_of_link()));
        };
        let disk = match self.usable_disk(node) {
            Ok(disk) => disk,
            Err(why) => return unusable(why),
        };

        let (as_of, why) = match state {
            PeerState::Current if disk == ReplicaDisk::UpToDate => return None,
            PeerState::Current => (None, format!("it is {disk} until it connects to {}", self.host)),
            PeerState::BehindSince(since) => (Some(*since), self.state_of_link()),
            PeerState::Unknown => (None, self.state_of_link()),
        };
        let (instance, volume, node) = (self.instance.clone(), self.volume.clone(), node.clone());
        Some(Waiting::ReplicaBehind { instance, volume, node, as_of, why })
    }

    /// The writes that the peer's copy may lack. What the log says of them also holds while the copy cannot be read.
    pub(super) fn loss(&self) -> Option<DataLoss> {
        let PeerCopy { node, state } = self.replication.peer.as_ref()?;
        let as_of = match state {
            PeerState::Current if self.usable_disk(node).ok()? == ReplicaDisk::UpToDate => return None,
            PeerState::Current | PeerState::Unknown => None,
            PeerState::BehindSince(since) => Some(*since),
        };
        Some(DataLoss::ReplicaWrites { volume: self.volume.clone(), node: node.clone(), as_of })
    }

    pub(super) fn own_trouble(&self) -> Option<String> {
        let own = self.own?;
        let has_failed =
            |it: &Replica| it.disk == ReplicaDisk::Diskless || it.symptom == Some(ReplicaSymptom::DiskFailed);
        let lacks_disk = own.replica().is_some_and(has_failed);

        let why = own.trouble().or(lacks_disk.then_some("its disk has failed, or is detached"))?;
        Some(format!("on {}, {why}", self.host))
    }

    /// The state of the peer's disk, if its data could be used at all.
    fn usable_disk(&self, node: &NodeId) -> Result<ReplicaDisk, String> {
        let replica = match self.peer {
            None => return Err(format!("{node} does not report its copy, and {}", self.state_of_link())),
            Some(ReplicaReading::Unavailable(why) | ReplicaReading::Up(Replica { fault: Some(why), .. })) => {
                return Err(format!("on {node}, {why}"));
            }
            Some(ReplicaReading::Up(replica)) => replica,
        };

        match (replica.disk, replica.link) {
            (ReplicaDisk::Diskless, _) => Err(format!("its disk on {node} has failed, or is detached")),
            (ReplicaDisk::Inconsistent, ReplicaLink::Connected { percent: Some(percent), .. }) => {
                Err(format!("its copy on {node} is resynchronizing, {percent} %"))
            }
            (ReplicaDisk::Inconsistent, _) => {
                Err(format!("its copy on {node} is incomplete until {} has resynchronized it", self.host))
            }
            (disk @ (ReplicaDisk::Outdated | ReplicaDisk::Consistent | ReplicaDisk::UpToDate), _) => Ok(disk),
        }
    }

    /// A node that has stopped trying to connect.
    fn standalone_node(&self) -> Option<&NodeId> {
        let is_standalone = |reading: Option<&ReplicaReading>| {
            reading.and_then(ReplicaReading::replica).is_some_and(|it| it.link == ReplicaLink::StandAlone)
        };
        if is_standalone(self.own) {
            return Some(self.host);
        }

        let peer = self.replication.peer.as_ref()?;
        is_standalone(self.peer).then_some(&peer.node)
    }

    /// What the instance's node sees.
    fn state_of_link(&self) -> String {
        let (host, resource) = (self.host, &self.replication.location.resource);
        let own = match self.own {
            None => return format!("{host} does not report resource {resource}"),
            Some(ReplicaReading::Unavailable(why) | ReplicaReading::Up(Replica { fault: Some(why), .. })) => {
                return format!("on {host}, {why}");
            }
            Some(ReplicaReading::Up(replica)) => replica,
        };

        match own.link {
            _ if self.is_split => format!("resource {resource} has a split brain"),
            ReplicaLink::Connecting | ReplicaLink::StandAlone => match self.standalone_node() {
                Some(node) => format!(
                    "resource {resource} is disconnected until `drbdadm connect {resource}` is run on {node}"
                ),
                None => format!("resource {resource} is disconnected"),
            },
            ReplicaLink::Connected { percent: Some(percent), .. } => {
                format!("resource {resource} is resynchronizing, {percent} %")
            }
            ReplicaLink::Connected { peer: ReplicaDisk::UpToDate, .. } => {
                format!("no spare has confirmed that it is the peer of {host} in resource {resource}")
            }
            ReplicaLink::Connected { peer, .. } => {
                format!("the peer of {host} in resource {resource} is {peer}")
            }
        }
    }
}
