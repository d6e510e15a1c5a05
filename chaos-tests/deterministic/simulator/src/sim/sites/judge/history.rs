//! What the judge remembers of earlier observations. All times are in ms.

use super::{Defect, Observation, TICK};
use std::collections::{BTreeMap, BTreeSet};

/// A defect that returns within this time has not ended: it flaps.
const GAP_MAX: u64 = 10_000;

/// The time in which something was present, with short gaps.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) began: u64,
    pub(super) last_seen: u64,
    /// How often it has appeared.
    pub(super) onsets: u64,
    pub(super) present_for: u64,
}

impl Episode {
    /// The episode after one more observation in which it is present.
    pub(super) fn extended(earlier: Option<Episode>, at: u64) -> Episode {
        match earlier.filter(|it| at - it.last_seen <= GAP_MAX) {
            Some(it) => Episode {
                began: it.began,
                last_seen: at,
                onsets: it.onsets + u64::from(at - it.last_seen > TICK),
                present_for: it.present_for + TICK,
            },
            None => Episode { began: at, last_seen: at, onsets: 1, present_for: TICK },
        }
    }

    /// True if it is present, and began at least so long ago.
    pub(super) fn has_lasted(&self, at: u64, length: u64) -> bool {
        self.last_seen == at && at - self.began >= length
    }
}

/// An unbroken time in which a machine was silent, or the members had no quorum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Absence {
    pub(super) began: u64,
    pub(super) ended: Option<u64>,
}

fn follow(absence: &mut Option<Absence>, is_absent: bool, at: u64) {
    match absence {
        Some(Absence { ended: ended @ None, .. }) if !is_absent => *ended = Some(at),
        Some(Absence { ended: Some(_), .. }) | None if is_absent => {
            *absence = Some(Absence { began: at, ended: None });
        }
        Some(_) | None => {}
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    episodes: BTreeMap<(usize, Defect), Episode>,
    /// The newest of each machine. That of a cold spare does not count.
    pub(super) silences: Vec<Option<Absence>>,
    pub(super) lost_quorum: Option<Absence>,
    /// Since when the client is not served.
    pub(super) outage_began: Option<u64>,
    pub(super) served_since: u64,
    /// The machine that has served the client last.
    pub(super) server: usize,
    /// An operator has had the service shut down in the present outage.
    pub(super) has_shutdown: bool,
    /// The machines that were off on purpose when the client was last served.
    pub(super) cold: BTreeSet<usize>,
    /// When each machine last had an operator's mount of the service's volume, while it was the `server`.
    pub(super) mounted_by_operator: BTreeMap<usize, u64>,
}

impl History {
    pub(super) fn new(machines: usize) -> History {
        History { silences: vec![None; machines], ..History::default() }
    }

    pub(super) fn add(&mut self, now: &Observation) {
        for (number, machine) in now.machines.iter().enumerate() {
            for defect in &machine.defects {
                let is_intended = *defect == Defect::Off && machine.standing.is_cold;
                if !is_intended {
                    let earlier = self.episode(number, *defect);
                    self.episodes.insert((number, *defect), Episode::extended(earlier, now.at));
                }
            }
            follow(&mut self.silences[number], machine.is_silent() && !machine.standing.is_cold, now.at);
        }
        follow(&mut self.lost_quorum, !now.has_quorum, now.at);

        if !now.machines[self.server].operator_mounts.is_disjoint(&now.orders.parts) {
            self.mounted_by_operator.insert(self.server, now.at);
        }

        self.has_shutdown = now.answer.is_none() && (self.has_shutdown || now.orders.is_shut_down);
        match now.answer {
            Some(answer) => {
                if self.outage_began.take().is_some() {
                    self.served_since = now.at;
                }
                self.server = answer.machine;
                self.cold = (0..now.machines.len()).filter(|it| now.machines[*it].standing.is_cold).collect();
            }
            None => self.outage_began = self.outage_began.or(Some(now.at)),
        }
    }

    pub(super) fn episode(&self, machine: usize, defect: Defect) -> Option<Episode> {
        self.episodes.get(&(machine, defect)).copied()
    }

    /// The defects that were present at some time since `at`.
    pub(super) fn since(&self, at: u64) -> impl Iterator<Item = (usize, Defect, Episode)> {
        let recent = self.episodes.iter().filter(move |(_, episode)| episode.last_seen >= at);
        recent.map(|((machine, defect), episode)| (*machine, *defect, *episode))
    }

    /// Those of the present outage, and of the moments before it.
    pub(super) fn of_outage(&self) -> impl Iterator<Item = (usize, Defect, Episode)> {
        self.since(self.outage_began.map_or(u64::MAX, |began| began.saturating_sub(GAP_MAX)))
    }

    /// For how long the members have had their quorum.
    pub(super) fn quorum_age(&self, at: u64) -> u64 {
        match self.lost_quorum {
            None => u64::MAX,
            Some(Absence { ended, .. }) => ended.map_or(0, |ended| at - ended),
        }
    }
}
