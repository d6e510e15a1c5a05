//! Members' observations of nodes. This module contains no decisions.

use crate::base::primitives::*;
use crate::control::reach::{ReachTarget, Reachability, SecondSender};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;

/// The default interval between an agent's heartbeats. `suspect_after` must allow for lost heartbeats.
pub const HEARTBEAT_INTERVAL: Millis = Millis(250);
/// Maximum number of heartbeat paths per node. A member stores one bit per path; each heartbeat goes to every member on every path.
pub const HEARTBEAT_PATHS_MAX: u8 = 8;

/// Power as a BMC reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Power {
    On,
    Off,
}

/// The content of a heartbeat that has passed the ingest's key, replay and format checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Identifies the current boot of the node's operating system.
    pub boot: BootId,
    /// The epoch of the placement that the node reports running; 0 if none, [`Epoch::STANDBY`] on a hot spare.
    pub epoch: Epoch,
    /// Age of the last acknowledged disk write; `None`: no write yet or none watched.
    pub write_age: Option<Millis>,
    /// Set if the node reports that it is going down, so no timeout is needed.
    pub down_report: Option<DownReport>,
}

/// The reason that a node gives for going down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DownReport {
    /// The operating system is shutting down cleanly.
    Shutdown,
    /// The kernel panicked.
    Panic,
}

/// One member's observation of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Observation {
    /// Heartbeats arrive (or probe replies, for a node without an agent).
    Alive {
        /// The epoch of the placement that the node reports running.
        epoch: Epoch,
        /// The age of its last acknowledged write, if that is too old.
        write_stale: Option<Millis>,
        /// Set if its heartbeats arrive on too few paths.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        few_paths: Option<FewPaths>,
    },
    /// Nothing arrives.
    Silent {
        /// The duration of the silence when this was written.
        lasting: Millis,
        /// Whether nothing has been received since this member began watching the node.
        never: bool,
        /// The result of probing the node.
        #[serde(rename = "kernel")]
        probe: ProbeResult,
    },
    /// The node reported that it is going down.
    #[serde(rename = "gasped")]
    ReportedDown(DownReport),
}

/// The path counts of a node whose heartbeats arrive on too few paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FewPaths {
    /// Number of paths on which heartbeats arrive.
    pub heard: u32,
    /// Number of paths required.
    pub wanted: u32,
}

/// The result of probing a node's kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProbeResult {
    /// No result: the probe is under way, or has a [`ProbeFault`].
    #[serde(rename = "asking")]
    Pending,
    /// A probe got a reply, so the kernel is alive.
    #[serde(rename = "answers")]
    Replied,
    /// No probe got a reply.
    #[serde(rename = "mute")]
    NoReply,
    /// The inventory names no probe, or none that this member can use.
    NoProbe,
}

/// Why a probe gives no information about its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProbeFault {
    PingNotPermitted,
    /// Rejected by a firewall that is not the node's own.
    Filtered,
    Unresolved,
    NoRoute,
    /// The member ran out of something, such as file descriptors.
    Local,
}

impl ProbeFault {
    /// Whether the same fault could also block heartbeats. If so, the member does not vote; otherwise the node is judged without the
    /// probe.
    pub fn explains_silence(self) -> bool {
        match self {
            ProbeFault::NoRoute | ProbeFault::Local => true,
            ProbeFault::PingNotPermitted | ProbeFault::Filtered | ProbeFault::Unresolved => false,
        }
    }
}

impl fmt::Display for ProbeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProbeFault::PingNotPermitted => {
                "ping is not permitted (grant CAP_NET_RAW, or set sysctl net.ipv4.ping_group_range)"
            }
            ProbeFault::Filtered => {
                "a firewall on the way rejects the probe (allow it, or probe another port)"
            }
            ProbeFault::Unresolved => {
                "the probe's address does not resolve (correct it, or use an IP address)"
            }
            ProbeFault::NoRoute => "no route to the node (check the network)",
            ProbeFault::Local => "the probe cannot be sent (see the member's log)",
        })
    }
}

/// The faults that prevent one member from probing. Separate from [`Observation`], which is written to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeFaults {
    /// The member is not allowed to send pings. This is checked in advance.
    pub ping_denied: bool,
    /// Silent nodes for which no probe is usable.
    pub nodes: BTreeMap<NodeId, ProbeFault>,
}

impl ProbeFaults {
    pub fn is_empty(&self) -> bool {
        !self.ping_denied && self.nodes.is_empty()
    }
}

/// What an observation implies for the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservedHealth {
    /// The node works.
    Alive,
    /// The kernel is alive or shutting down cleanly; a longer timeout applies.
    Degraded,
    /// Undecided: a probe is pending, or the node was never seen and may never have existed.
    Unclear,
    Dead,
}

impl Observation {
    /// True if the node waits as a hot spare.
    pub fn is_hot_spare(&self) -> bool {
        matches!(self, Observation::Alive { epoch: Epoch::STANDBY, .. })
    }

    /// Classifies the observation. `known` is whether the cluster has seen the node alive with its current configuration. A node that
    /// was never seen is not dead: its agent may never have run, or its address may be wrong.
    pub fn health(&self, known: bool) -> ObservedHealth {
        match self {
            Observation::Alive { write_stale: None, few_paths: None, .. } => ObservedHealth::Alive,
            Observation::Alive { .. } => ObservedHealth::Degraded,
            // A node that was never seen stays unclear even if it replies to probes. If it were treated as degraded, a healthy server whose
            // agent is not installed yet would be fenced.
            Observation::Silent { never: true, .. } if !known => ObservedHealth::Unclear,
            Observation::Silent { probe, .. } => match probe {
                ProbeResult::Pending => ObservedHealth::Unclear,
                ProbeResult::Replied => ObservedHealth::Degraded,
                ProbeResult::NoReply | ProbeResult::NoProbe => ObservedHealth::Dead,
            },
            Observation::ReportedDown(DownReport::Panic) => ObservedHealth::Dead,
            Observation::ReportedDown(DownReport::Shutdown) => ObservedHealth::Degraded,
        }
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Observation::Alive { epoch: Epoch::STANDBY, .. } => write!(f, "waits as a hot spare"),
            Observation::Alive { write_stale, few_paths, .. } => {
                f.write_str("alive")?;
                if let Some(age) = write_stale {
                    write!(f, ", last write {} ago", age.rounded())?;
                }
                if let Some(FewPaths { heard, wanted }) = few_paths {
                    write!(f, ", heartbeats on {heard} of {wanted} paths")?;
                }
                Ok(())
            }
            Observation::Silent { lasting, never, probe } => {
                let probe = match probe {
                    ProbeResult::Pending => "probing",
                    ProbeResult::Replied => "replies to ping or TCP probe",
                    ProbeResult::NoReply => "no reply to ping or TCP probe",
                    ProbeResult::NoProbe => "no ping or TCP probe available",
                };
                write!(
                    f,
                    "silent for {}{}, {probe}",
                    lasting.rounded(),
                    if *never { " (never seen)" } else { "" }
                )
            }
            Observation::ReportedDown(DownReport::Panic) => write!(f, "reported a kernel panic"),
            Observation::ReportedDown(DownReport::Shutdown) => write!(f, "reported a shutdown"),
        }
    }
}

/// Why a member distrusts its own observations and abstains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Abstention {
    /// Most nodes fell silent for this member at once, so the fault is probably the member's.
    MostNodesSilent { silent: u32, watched: u32 },
    /// Most of the nodes were silent for this member a short while ago, and some of them are not back yet.
    NotAllBack { silent: u32, watched: u32 },
}

impl fmt::Display for Abstention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Abstention::MostNodesSilent { silent, watched } => {
                write!(
                    f,
                    "no contact with {silent} of {watched} nodes; the member's own network may be at fault"
                )
            }
            Abstention::NotAllBack { silent, watched } => {
                write!(f, "recently lost contact with most nodes; {silent} of {watched} still missing")
            }
        }
    }
}

/// A timestamp on one process's clock. Only that process can interpret it; the others echo it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub boot: BootId,
    /// Milliseconds on that process's clock.
    pub moment: u64,
}

/// One member's summary of all nodes, sent to all members when it changes and once a second.
///
/// The network may deliver a report late, and members share no clock. So the report echoes the newest timestamp received from each other
/// member. A member that sees its timestamp echoed knows that the report was written later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub member: MemberId,
    /// When it was written. Only the writer can interpret this.
    pub written: Stamp,
    /// The timestamp of the newest report that the writer has received from each other member.
    pub heard: BTreeMap<MemberId, Stamp>,
    /// The member's failure domain.
    pub domain: String,
    /// Set if the member abstains; its observations then do not count.
    #[serde(rename = "doubt")]
    pub abstention: Option<Abstention>,
    /// The observations of every node that the member watches, or only the changed observations if `series.partial` is set.
    #[serde(rename = "sights")]
    pub observations: BTreeMap<NodeId, Observation>,
    #[serde(default, skip_serializing_if = "ProbeFaults::is_empty")]
    pub probe_faults: ProbeFaults,
    #[serde(default)]
    pub series: Series,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reach: Vec<(ReachTarget, Reachability)>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub second_senders: BTreeMap<NodeId, SecondSender>,
    /// Silent nodes that have time left to return from an outage. The member casts no vote on them. Release 0.4 lists only servers of pairs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub expected_back: BTreeSet<NodeId>,
    /// The member has applied the log up to here, and grants nodes their leases by that state or a newer one. 0 before release 0.5.
    #[serde(default)]
    pub applied: LogIndex,
}

impl Report {
    pub fn empty(member: MemberId, domain: &str, written: Stamp) -> Self {
        let (heard, abstention, observations, probe_faults, series, reach, second_senders) =
            Default::default();
        Report {
            member,
            written,
            heard,
            domain: domain.to_owned(),
            abstention,
            observations,
            probe_faults,
            series,
            reach,
            second_senders,
            expected_back: BTreeSet::new(),
            applied: LogIndex::default(),
        }
    }
}

/// A report's position in a series: one full report and the partial ones after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Series {
    /// Counts the full reports of one process.
    pub number: u64,
    /// Whether this report contains only the observations that changed since the full one.
    pub partial: bool,
    /// Members whose last full report the writer has not received.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub missed: BTreeSet<MemberId>,
}

/// The outlet states that an `agent` fencing level reported while the node was known to be alive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Wiring {
    /// No recent reading.
    #[default]
    Unconfirmed,
    /// All outlets were on. Only in this state is the fencing level's "off" trusted.
    Confirmed { at: Wall },
    /// This outlet (0 is the first) is off and another is on: it is the wrong outlet, or one power supply has failed.
    OutletOff { outlet: usize },
    /// All outlets were off, so something else powers the node.
    Wrong,
}

impl Power {
    /// The power state of a machine with these outlets: it runs while any outlet is on.
    pub fn of_outlets(outlets: &[Power]) -> Power {
        if outlets.contains(&Power::On) { Power::On } else { Power::Off }
    }
}
