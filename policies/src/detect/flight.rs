//! The flight record: a member's stored observations, and their binary encoding.
//!
//! Replaying another policy against real events needs a record of them, including short silences that the active policy ignored
//! (docs/policies.md). The flight record never feeds back into the engine.
//!
//! Durations are measured on the member's monotonic clock and stored as durations. Timestamps use its wall clock, so that the records
//! of several members can be aligned.
//!
//! Single heartbeats are not recorded: 10,000 nodes would produce 3 GB an hour.

use crate::model::Verdict;
use crate::state::{ClusterState, NodeRecord, NodeState};
use std::collections::BTreeMap;
use vocabulary::*;

/// How often a recording member writes a keepalive mark. A period of more than twice this interval without a record counts as unobserved.
/// Lower: more bytes. Higher: more of a member's last moments are uncertain.
pub const MARK_EVERY: Millis = Millis(10_000);
/// Longest encoded record in bytes: the profile of a node with [`DOMAINS_MAX`] failure domains whose names have the maximum length.
pub const RECORD_BYTES_MAX: usize = 4096;
/// Maximum number of failure domains recorded per node; further ones are left out.
pub const DOMAINS_MAX: usize = 8;
/// Longest text in a record, in bytes. A longer domain is cut.
const TEXT_BYTES_MAX: usize = 200;

/// One entry of a member's flight record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlightEntry {
    /// When, by the member's wall clock.
    pub at: Wall,
    pub fact: Fact,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The full state is recorded again from here on: the member started, a new partition began, or records were lost.
    Began {
        /// Identifies this run of the member's process.
        boot: BootId,
        /// The number of records lost since the last stored one.
        lost: u64,
        /// The member's failure domain.
        domain: String,
    },
    /// A keepalive: the member is recording, and nothing has changed.
    Mark,
    /// The member started or stopped abstaining.
    Abstains(bool),
    /// An event about a node.
    Node(NodeId, NodeFact),
}

/// An observation of a node, or a committed change to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeFact {
    /// The node is seen alive: for the first time, after a silence, in a new boot or in a new epoch.
    Alive {
        /// The epoch that the node reports.
        epoch: Epoch,
    },
    /// The node was silent for this long and is back. The silence was too short for the active policy to report.
    Gap { lasting: Millis },
    /// The node counts as silent under the active policy.
    Silent {
        /// Time since the node was last seen.
        lasting: Millis,
    },
    /// The node has not been seen since the watch began.
    NeverSeen {
        /// For how long it has been watched.
        lasting: Millis,
    },
    /// The node sent a down report.
    ReportedDown(DownReport),
    /// The node's last acknowledged disk write is too old.
    WriteStale { age: Millis },
    /// The node's disk writes are acknowledged again.
    WriteFresh,
    /// Whether its kernel replied to a probe; `None` if the probe could not be sent.
    Probed(Option<bool>),
    /// The power state read from its BMC; `None` if the BMC did not respond.
    Power(Option<Power>),
    /// The node's committed profile.
    Profile(NodeProfile),
    /// The node is no longer watched.
    Unwatched,
}

/// A node's role, and how it can be observed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeProfile {
    pub role: NodeRole,
    /// Whether its kernel can be probed.
    pub has_probe: bool,
    /// Whether the node has an agent. Without an agent, its kernel is probed at the active policy's interval.
    pub has_agent: bool,
    /// The kind and name of each failure domain, sorted by kind. A map would take 500 bytes more for each node.
    pub domains: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeRole {
    /// The node carries an instance that the given policy protects.
    Protected(PolicyId),
    /// The node carries no instance and has been seen alive.
    Spare,
    /// It is fenced, or is being fenced.
    Fenced,
    /// It is not expected to be alive: in maintenance, reserved, cleaning or never seen.
    Inactive,
}

impl NodeProfile {
    /// The node's profile in the committed state.
    pub fn of(state: &ClusterState, record: &NodeRecord) -> Self {
        let node = &record.node;
        let role = match &record.state {
            NodeState::Fencing { .. } | NodeState::Quarantined { .. } => NodeRole::Fenced,
            NodeState::Active { .. } | NodeState::Spare if state.may_be_silent(record) => NodeRole::Inactive,
            NodeState::Active { instance } => match state.instances.get(instance) {
                Some(record) => NodeRole::Protected(record.policy.clone()),
                None => NodeRole::Inactive,
            },
            NodeState::Spare if record.verdict != Verdict::Unknown => NodeRole::Spare,
            NodeState::Spare | NodeState::Reserved { .. } | NodeState::Cleaning { .. } => NodeRole::Inactive,
        };
        let (has_probe, has_agent) = (!node.probe.is_empty(), node.agent_key.is_some());
        let domains = node
            .domains
            .iter()
            .take(DOMAINS_MAX)
            .map(|(kind, name)| (truncate(kind), truncate(name)))
            .collect();
        NodeProfile { role, has_probe, has_agent, domains }
    }
}

/// Truncates a text to [`TEXT_BYTES_MAX`] bytes, at a character boundary.
fn truncate(text: &str) -> String {
    text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= TEXT_BYTES_MAX).map(|(_, c)| c).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFlightEntry {
    /// The input is truncated.
    #[error("a flight record is truncated")]
    Short,
    /// A number, text or kind is invalid.
    #[error("a flight record contains {0} that is invalid")]
    Value(&'static str),
}

impl FlightEntry {
    /// Appends the encoding: kind, timestamp, fields. Numbers are LEB128; texts are length-prefixed.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (kind, node) = match &self.fact {
            Fact::Began { .. } => (0, None),
            Fact::Mark => (1, None),
            Fact::Abstains(false) => (2, None),
            Fact::Abstains(true) => (3, None),
            Fact::Node(node, node_fact) => (kind_of(node_fact), Some((node, node_fact))),
        };
        out.push(kind);
        put_number(self.at.0, out);
        if let Fact::Began { boot, lost, domain } = &self.fact {
            put_number(boot.0, out);
            put_number(*lost, out);
            put_text(&truncate(domain), out);
        }
        let Some((node, node_fact)) = node else { return };
        put_text(node.as_str(), out);
        match node_fact {
            NodeFact::Alive { epoch } => put_number(epoch.0, out),
            NodeFact::Gap { lasting: length }
            | NodeFact::Silent { lasting: length }
            | NodeFact::NeverSeen { lasting: length }
            | NodeFact::WriteStale { age: length } => put_number(length.0, out),
            NodeFact::ReportedDown(_)
            | NodeFact::WriteFresh
            | NodeFact::Probed(_)
            | NodeFact::Power(_)
            | NodeFact::Unwatched => {}
            NodeFact::Profile(profile) => profile.encode(out),
        }
    }

    /// Decodes one record and advances `bytes`; `None` at the end of the input.
    ///
    /// # Errors
    /// [`BadFlightEntry`]; the rest of the input cannot be decoded either.
    pub fn decode(bytes: &mut &[u8]) -> Result<Option<FlightEntry>, BadFlightEntry> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let kind = take(bytes)?;
        let at = Wall(take_number(bytes)?);
        let fact = match kind {
            0 => {
                let (boot, lost) = (BootId(take_number(bytes)?), take_number(bytes)?);
                Fact::Began { boot, lost, domain: take_text(bytes)? }
            }
            1 => Fact::Mark,
            2 => Fact::Abstains(false),
            3 => Fact::Abstains(true),
            kind => {
                let node = take_text(bytes)?.parse().map_err(|_| BadFlightEntry::Value("a name"))?;
                Fact::Node(node, take_node_fact(kind, bytes)?)
            }
        };
        Ok(Some(FlightEntry { at, fact }))
    }
}

fn kind_of(node_fact: &NodeFact) -> u8 {
    match node_fact {
        NodeFact::Alive { .. } => 8,
        NodeFact::Gap { .. } => 9,
        NodeFact::Silent { .. } => 10,
        NodeFact::NeverSeen { .. } => 11,
        NodeFact::ReportedDown(DownReport::Shutdown) => 12,
        NodeFact::ReportedDown(DownReport::Panic) => 13,
        NodeFact::WriteStale { .. } => 14,
        NodeFact::WriteFresh => 15,
        NodeFact::Probed(None) => 16,
        NodeFact::Probed(Some(false)) => 17,
        NodeFact::Probed(Some(true)) => 18,
        NodeFact::Power(None) => 19,
        NodeFact::Power(Some(Power::Off)) => 20,
        NodeFact::Power(Some(Power::On)) => 21,
        NodeFact::Profile(_) => 22,
        NodeFact::Unwatched => 23,
    }
}

fn take_node_fact(kind: u8, bytes: &mut &[u8]) -> Result<NodeFact, BadFlightEntry> {
    Ok(match kind {
        8 => NodeFact::Alive { epoch: Epoch(take_number(bytes)?) },
        9 => NodeFact::Gap { lasting: Millis(take_number(bytes)?) },
        10 => NodeFact::Silent { lasting: Millis(take_number(bytes)?) },
        11 => NodeFact::NeverSeen { lasting: Millis(take_number(bytes)?) },
        12 => NodeFact::ReportedDown(DownReport::Shutdown),
        13 => NodeFact::ReportedDown(DownReport::Panic),
        14 => NodeFact::WriteStale { age: Millis(take_number(bytes)?) },
        15 => NodeFact::WriteFresh,
        16 => NodeFact::Probed(None),
        17 => NodeFact::Probed(Some(false)),
        18 => NodeFact::Probed(Some(true)),
        19 => NodeFact::Power(None),
        20 => NodeFact::Power(Some(Power::Off)),
        21 => NodeFact::Power(Some(Power::On)),
        22 => NodeFact::Profile(NodeProfile::decode(bytes)?),
        23 => NodeFact::Unwatched,
        _ => return Err(BadFlightEntry::Value("a kind")),
    })
}

impl NodeProfile {
    fn encode(&self, out: &mut Vec<u8>) {
        let role = match &self.role {
            NodeRole::Protected(_) => 0,
            NodeRole::Spare => 1,
            NodeRole::Fenced => 2,
            NodeRole::Inactive => 3,
        };
        out.push(role | u8::from(self.has_probe) << 2 | u8::from(self.has_agent) << 3);
        if let NodeRole::Protected(policy) = &self.role {
            put_text(policy.as_str(), out);
        }
        out.push(u8::try_from(self.domains.len().min(DOMAINS_MAX)).unwrap_or(0));
        for (kind, name) in self.domains.iter().take(DOMAINS_MAX) {
            put_text(&truncate(kind), out);
            put_text(&truncate(name), out);
        }
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, BadFlightEntry> {
        let bits = take(bytes)?;
        if bits > 15 {
            return Err(BadFlightEntry::Value("a duty"));
        }
        let role = match bits & 3 {
            0 => {
                NodeRole::Protected(take_text(bytes)?.parse().map_err(|_| BadFlightEntry::Value("a policy"))?)
            }
            1 => NodeRole::Spare,
            2 => NodeRole::Fenced,
            _ => NodeRole::Inactive,
        };
        let count = usize::from(take(bytes)?);
        if count > DOMAINS_MAX {
            return Err(BadFlightEntry::Value("a number of domains"));
        }
        let pairs = (0..count).map(|_| Ok((take_text(bytes)?, take_text(bytes)?)));
        // Two long kinds may have been cut to the same text, which counts once.
        let domains = Vec::from_iter(pairs.collect::<Result<BTreeMap<_, _>, BadFlightEntry>>()?);
        Ok(NodeProfile { role, has_probe: bits & 4 != 0, has_agent: bits & 8 != 0, domains })
    }
}

fn put_number(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push((value & 0x7f) as u8);
}

/// Writes a text of at most [`TEXT_BYTES_MAX`] bytes; names of nodes and policies have at most 63.
fn put_text(text: &str, out: &mut Vec<u8>) {
    put_number(text.len() as u64, out);
    out.extend_from_slice(text.as_bytes());
}

fn take(bytes: &mut &[u8]) -> Result<u8, BadFlightEntry> {
    let (first, rest) = bytes.split_first().ok_or(BadFlightEntry::Short)?;
    *bytes = rest;
    Ok(*first)
}

fn take_number(bytes: &mut &[u8]) -> Result<u64, BadFlightEntry> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes)?;
        let bits = u64::from(byte & 0x7f);
        if shift == 63 && bits > 1 {
            break;
        }
        value |= bits << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(BadFlightEntry::Value("a number"))
}

fn take_text(bytes: &mut &[u8]) -> Result<String, BadFlightEntry> {
    let length = usize::try_from(take_number(bytes)?).unwrap_or(usize::MAX);
    if length > TEXT_BYTES_MAX {
        return Err(BadFlightEntry::Value("a length"));
    }
    let (text, rest) = bytes.split_at_checked(length).ok_or(BadFlightEntry::Short)?;
    *bytes = rest;
    std::str::from_utf8(text).map(str::to_owned).map_err(|_| BadFlightEntry::Value("a text"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sign() -> impl Strategy<Value = NodeFact> {
        let profile = ("[a-z]{1,8}", any::<bool>(), any::<bool>(), 0..4_u8).prop_map(
            |(name, has_probe, has_agent, role)| {
                let role = match role {
                    0 => NodeRole::Protected(name.parse().unwrap()),
                    1 => NodeRole::Spare,
                    2 => NodeRole::Fenced,
                    _ => NodeRole::Inactive,
                };
                let domains = [("rack".to_owned(), name)].into();
                NodeFact::Profile(NodeProfile { role, has_probe, has_agent, domains })
            },
        );
        prop_oneof![
            any::<u64>().prop_map(|epoch| NodeFact::Alive { epoch: Epoch(epoch) }),
            any::<u64>().prop_map(|length| NodeFact::Gap { lasting: Millis(length) }),
            any::<u64>().prop_map(|length| NodeFact::Silent { lasting: Millis(length) }),
            any::<u64>().prop_map(|length| NodeFact::NeverSeen { lasting: Millis(length) }),
            any::<u64>().prop_map(|length| NodeFact::WriteStale { age: Millis(length) }),
            Just(NodeFact::ReportedDown(DownReport::Panic)),
            Just(NodeFact::ReportedDown(DownReport::Shutdown)),
            Just(NodeFact::WriteFresh),
            Just(NodeFact::Unwatched),
            any::<Option<bool>>().prop_map(NodeFact::Probed),
            Just(NodeFact::Power(None)),
            Just(NodeFact::Power(Some(Power::On))),
            Just(NodeFact::Power(Some(Power::Off))),
            profile,
        ]
    }

    fn fact() -> impl Strategy<Value = Fact> {
        let began = (any::<u64>(), any::<u64>(), "\\PC{0,20}");
        prop_oneof![
            began.prop_map(|(boot, lost, domain)| Fact::Began { boot: BootId(boot), lost, domain }),
            Just(Fact::Mark),
            any::<bool>().prop_map(Fact::Abstains),
            ("[a-z][a-z0-9-]{0,40}", sign())
                .prop_map(|(node, node_fact)| Fact::Node(node.parse().unwrap(), node_fact)),
        ]
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(facts in proptest::collection::vec((any::<u64>(), fact()), 0..20)) {
            let records: Vec<FlightEntry> = facts.into_iter().map(|(at, fact)| FlightEntry { at: Wall(at), fact }).collect();
            let mut bytes = vec![];
            for record in &records {
                let before = bytes.len();
                record.encode(&mut bytes);
                prop_assert!(bytes.len() - before <= RECORD_BYTES_MAX);
            }
            let mut rest = bytes.as_slice();
            let mut read = vec![];
            while let Some(record) = FlightEntry::decode(&mut rest).unwrap() {
                read.push(record);
            }
            prop_assert_eq!(read, records);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut rest = bytes.as_slice();
            let mut before = rest.len() + 1;
            while let Ok(Some(_)) = FlightEntry::decode(&mut rest) {
                prop_assert!(rest.len() < before);
                before = rest.len();
            }
        }
    }

    #[test]
    fn a_record_takes_a_few_ten_bytes() {
        let mut bytes = vec![];
        let node_fact = NodeFact::Gap { lasting: Millis(700) };
        FlightEntry {
            at: Wall(1_795_411_200_000),
            fact: Fact::Node("node-1234".parse().unwrap(), node_fact),
        }
        .encode(&mut bytes);
        assert_eq!(bytes.len(), 19);
    }
}
