//! Pairs: two servers that stand in for each other, and for nobody else. Nodes form a pair by having the same value of the label `pair`.
//!
//! The label only restricts the choice of a spare, and makes a pair that is down count once for the brakes.

use crate::state::NodeRecord;
use std::collections::BTreeMap;

const LABEL: &str = "pair";

pub(crate) fn label_of(record: &NodeRecord) -> Option<&str> {
    record.node.labels.get(LABEL).map(String::as_str)
}

pub(crate) fn may_stand_in(from: &NodeRecord, spare: &NodeRecord) -> bool {
    label_of(from) == label_of(spare)
}

/// Why the spare may not stand in for the node. A node of a pair and a node without one do not stand in for each other either.
pub(crate) fn misfit(from: &NodeRecord, spare: &NodeRecord) -> Option<String> {
    match (label_of(from), label_of(spare)) {
        (ours, theirs) if ours == theirs => None,
        (_, Some(theirs)) => Some(format!("it serves only pair {theirs}")),
        (ours, None) => ours.map(|ours| format!("label {LABEL}={ours} is missing")),
    }
}

/// True if the spare belongs to another pair than the node, so that nobody expects it to stand in.
pub(crate) fn is_of_other_pair(from: &NodeRecord, spare: &NodeRecord) -> bool {
    label_of(from).zip(label_of(spare)).is_some_and(|(ours, theirs)| ours != theirs)
}

/// Counts failed nodes towards the cluster-wide hold. A pair that is down counts once: otherwise it would use up the default limit alone,
/// and leave all other pairs unprotected. If more than two nodes share the label, the others count as usual.
#[derive(Clone, Default)]
pub(crate) struct FailedNodes<'a> {
    count: u32,
    in_pair: BTreeMap<&'a str, u32>,
}

impl<'a> FailedNodes<'a> {
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// The count if this node failed too.
    pub(crate) fn count_with(&self, record: &NodeRecord) -> u32 {
        let is_second_of_pair = label_of(record).and_then(|pair| self.in_pair.get(pair)) == Some(&1);
        if is_second_of_pair { self.count } else { self.count + 1 }
    }

    pub(crate) fn add(&mut self, record: &'a NodeRecord) {
        self.count = self.count_with(record);
        if let Some(pair) = label_of(record) {
            *self.in_pair.entry(pair).or_default() += 1;
        }
    }
}
