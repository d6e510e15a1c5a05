//! The state of a replay run: per node, per member, and per pair of member and node.

use crate::detect::abstention::{Liveness, LivenessCounts, MassSilence};
use crate::detect::observations::LocalObservation;
use crate::rules::leader_state::LeaderState;
use crate::state::NodeRecord;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// One member's view of one node.
#[derive(Default)]
pub(super) struct Observer {
    pub(super) local: Option<LocalObservation>,
    /// When the node fell silent, and whether the member has never seen it.
    pub(super) silence: Option<(Mono, bool)>,
    pub(super) stale: Option<Mono>,
    /// Incremented on each change, to detect stale timers.
    pub(super) generation: u32,
    /// The recorded probe result in this silence, if the node was actually probed.
    pub(super) probe_result: Option<Option<bool>>,
    /// The probing period is over.
    pub(super) probes_done: bool,
    /// The node was not probed, and is assumed not to reply.
    pub(super) assumed: bool,
    /// How the node counts in this member's tally.
    pub(super) witness: Option<Liveness>,
}

impl Observer {
    pub(super) fn is_troubled(&self) -> bool {
        self.silence.is_some() || self.stale.is_some()
    }

    pub(super) fn is_silent(&self, known: bool) -> bool {
        self.local.as_ref().is_some_and(|local| local.is_silent(known))
    }
}

pub(super) struct ReplayNode {
    pub(super) record: NodeRecord,
    pub(super) leader_state: LeaderState,
    pub(super) observers: Vec<Observer>,
    pub(super) profile: Option<u32>,
    /// The node is expected to be up, so its silence counts.
    pub(super) expected: bool,
    /// The node was fenced in the recorded history, so later observations are ignored.
    pub(super) cut: bool,
    /// Fenced in this run and not back yet.
    pub(super) fenced: bool,
    /// Until this time, the node counts as recently failed.
    pub(super) recent_until: Mono,
    /// The node counts as failed for the hold, which suspends fencing when too many nodes fail.
    pub(super) failing: bool,
    pub(super) power: Option<Power>,
    pub(super) troubled: u32,
    /// The number of the node's current incident; the same in every run.
    pub(super) incident: u32,
    pub(super) incident_since: Mono,
    /// Indexes of this incident's fence and blocked fence.
    pub(super) fence: Option<usize>,
    pub(super) braked: Option<usize>,
}

#[derive(Default)]
pub(super) struct ReplayMember {
    pub(super) is_recording: bool,
    pub(super) tally: LivenessCounts,
    pub(super) mass_silence: MassSilence,
    pub(super) abstention: Option<Abstention>,
    pub(super) has_settle_timer: bool,
}

/// A stub node: a verdict needs only the name.
fn stub_node(name: NodeId) -> Node {
    Node {
        name,
        identity: Identity::default(),
        domains: BTreeMap::new(),
        labels: BTreeMap::new(),
        fencing: vec![],
        watchdog: vocabulary::WatchdogLevel::default(),
        ports: vec![],
        boot_macs: vec![],
        standby: None,
        initiator: None,
        probe: Probe::default(),
        agent_key: None,
        capabilities: vocabulary::Capabilities::default(),
        links: BTreeMap::new(),
        member: None,
        instances_max: None,
        storage_addresses: [].into(),
    }
}

impl ReplayNode {
    pub(super) fn new(
        name: &NodeId,
        members: &[MemberId],
        domains: &[String],
        voters: &BTreeSet<MemberId>,
    ) -> Self {
        let report = |member: MemberId, domain: &String| {
            Report::empty(member, domain, Stamp { boot: BootId(0), moment: 0 })
        };
        let reports =
            members.iter().zip(domains).map(|(member, domain)| (*member, (report(*member, domain), Mono(0))));
        let leader_state =
            LeaderState { voters: voters.clone(), reports: reports.collect(), ..LeaderState::default() };
        let record = NodeRecord::new(stub_node(name.clone()).into());
        ReplayNode {
            record,
            leader_state,
            observers: members.iter().map(|_| Observer::default()).collect(),
            profile: None,
            expected: false,
            cut: false,
            fenced: false,
            recent_until: Mono(0),
            failing: false,
            power: None,
            troubled: 0,
            incident: 0,
            incident_since: Mono(0),
            fence: None,
            braked: None,
        }
    }
}

impl ReplayNode {
    /// Updates each recording member's report at once. Real members report once a second and on each change.
    pub(super) fn refresh(&mut self, members: &[MemberId], replay_members: &[ReplayMember], now: Mono) {
        let name = &self.record.node.name;
        for ((member, replay_member), observer) in members.iter().zip(replay_members).zip(&self.observers) {
            let Some((report, at)) = self.leader_state.reports.get_mut(member) else { continue };
            report.abstention.clone_from(&replay_member.abstention);
            match observer.local.as_ref().filter(|_| replay_member.is_recording) {
                Some(local) => {
                    let observation = local.observation(now);
                    match report.observations.get_mut(name) {
                        Some(known) => *known = observation,
                        None => drop(report.observations.insert(name.clone(), observation)),
                    }
                }
                None => drop(report.observations.remove(name)),
            }
            *at = now;
        }
        self.leader_state.judged_at = now;
        self.leader_state.record_power(name.clone(), self.power, Millis(0), now);
    }
}
