//! Which nodes have really lacked a link, a gateway or their storage, and when. All times are in µs.

use policies::{Dependency, NodeId};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

/// A fault of what a service needs outside its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    NoCarrier,
    SilentGateway,
    VolumeErrors,
    VolumeHangs,
}

impl Outage {
    pub(super) const ALL: &[Outage] =
        &[Outage::NoCarrier, Outage::SilentGateway, Outage::VolumeErrors, Outage::VolumeHangs];
    pub(super) const OF_STORAGE: &[Outage] = &[Outage::VolumeErrors, Outage::VolumeHangs];

    /// The outages that make the dependency fail.
    pub(super) fn affecting(dependency: &Dependency) -> &'static [Outage] {
        match dependency {
            Dependency::Link { .. } => &[Outage::NoCarrier],
            Dependency::Gateway { .. } | Dependency::Neighbour { .. } => {
                &[Outage::NoCarrier, Outage::SilentGateway]
            }
            Dependency::Portal { .. } | Dependency::Volume { .. } => Outage::OF_STORAGE,
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Outage::NoCarrier => "a link without a carrier",
            Outage::SilentGateway => "a silent gateway",
            Outage::VolumeErrors => "storage that returns errors",
            Outage::VolumeHangs => "storage that hangs",
        })
    }
}

#[derive(Debug, Default)]
pub struct OutageHistory {
    /// From the first outage on, without a gap. The last period has no end.
    periods: Vec<Period>,
}

/// A time in which no outage begins or ends.
#[derive(Debug)]
pub(super) struct Period {
    pub(super) time: Range<u64>,
    outages: BTreeSet<(NodeId, Outage)>,
}

impl Period {
    /// True if the node has one of the outages.
    pub(super) fn has(&self, node: &NodeId, outages: &[Outage]) -> bool {
        self.outages.iter().any(|(it, outage)| it == node && outages.contains(outage))
    }
}

impl OutageHistory {
    pub(super) fn record(&mut self, now: u64, node: &NodeId, outage: Outage, has: bool) {
        let mut outages = self.periods.last().map(|it| it.outages.clone()).unwrap_or_default();
        if has {
            outages.insert((node.clone(), outage));
        } else {
            outages.remove(&(node.clone(), outage));
        }

        // An outage of all nodes is recorded node by node, but no node has had it alone.
        self.periods.pop_if(|last| last.time.start == now);
        if let Some(last) = self.periods.last_mut() {
            last.time.end = now;
        }
        self.periods.push(Period { time: now..u64::MAX, outages });
    }

    /// The outages that the node has now.
    pub fn of<'a>(&'a self, node: &'a NodeId) -> impl Iterator<Item = Outage> + 'a {
        let present = self.periods.last().into_iter().flat_map(|it| &it.outages);
        present.filter(move |(it, _)| it == node).map(|(_, outage)| *outage)
    }

    /// The periods that overlap this time, oldest first.
    pub(super) fn between(&self, from: u64, to: u64) -> impl DoubleEndedIterator<Item = &Period> {
        self.periods.iter().filter(move |it| it.time.start <= to && it.time.end > from)
    }

    /// The newest time up to `at` in which the node has had one of the outages without a break.
    pub(super) fn last_span(&self, node: &NodeId, outages: &[Outage], at: u64) -> Option<Range<u64>> {
        let has_outage = |period: &&Period| period.has(node, outages);
        let mut periods = self.between(0, at).rev().skip_while(|it| !has_outage(it)).take_while(has_outage);

        let newest = periods.next()?;
        let oldest = periods.last().unwrap_or(newest);
        Some(oldest.time.start..newest.time.end.min(at))
    }
}
