//! Counts which pairs of fault kinds have overlapped on which kinds of site.

use super::draw::{Draw, Site, SiteFault};
use super::kind::{KINDS, Kind};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The cluster deals with a fault for at least this long, in ms, even if it is over at once.
const AFTERMATH: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SiteKind {
    /// 4 stands for four and more.
    nodes: usize,
    has_members_on_nodes: bool,
}

impl SiteKind {
    fn of(site: &Site) -> SiteKind {
        let has_members_on_nodes = site.machines[..site.nodes()].iter().any(|it| it.member.is_some());
        SiteKind { nodes: site.nodes().min(4), has_members_on_nodes }
    }
}

impl fmt::Display for SiteKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.nodes == 4 { " to 6" } else { "" };
        let members = if self.has_members_on_nodes { "on nodes" } else { "apart" };
        write!(f, "{}{more} nodes, members {members}", self.nodes)
    }
}

#[derive(Debug, Default)]
pub struct Overlaps(BTreeMap<SiteKind, BTreeMap<(Kind, Kind), u64>>);

impl Overlaps {
    pub fn add(&mut self, draw: &Draw) {
        let counts = self.0.entry(SiteKind::of(&draw.site)).or_default();
        for (number, first) in draw.faults.iter().enumerate() {
            for later in draw.faults[number + 1..].iter().filter(|later| lasts_until(first, later)) {
                *counts.entry((first.kind.min(later.kind), first.kind.max(later.kind))).or_default() += 1;
            }
        }
    }

    /// How many of the pairs have overlapped: a line for each kind of site, and one for all.
    pub fn summary(&self) -> String {
        let all = KINDS.len() * (KINDS.len() + 1) / 2;
        let line = |pairs: usize, place: &dyn fmt::Display| {
            format!("{pairs:>9}  of {all} pairs of fault kinds have overlapped: {place}\n")
        };

        let anywhere = BTreeSet::from_iter(self.0.values().flat_map(BTreeMap::keys));
        let by_site = self.0.iter().map(|(site, counts)| line(counts.len(), site));
        by_site.chain([line(anywhere.len(), &"any site")]).collect()
    }

    /// A line for each pair and kind of site, also for those that never met.
    pub fn table(&self) -> String {
        let mut table = String::new();
        for (site, counts) in &self.0 {
            for (number, first) in KINDS.iter().enumerate() {
                for second in &KINDS[number..] {
                    let pair = (first.kind.min(second.kind), first.kind.max(second.kind));
                    let count = counts.get(&pair).copied().unwrap_or(0);
                    table.push_str(&format!("{count:>6}  {} and {}: {site}\n", pair.0, pair.1));
                }
            }
        }
        table
    }
}

fn lasts_until(first: &SiteFault, later: &SiteFault) -> bool {
    first.ends_ms().is_none_or(|end| later.begins_ms < end.max(first.begins_ms + AFTERMATH))
}
