//! The problem of a spare whose units, packages or configuration differ from those of an instance's node.

use super::{Advice, Problem, ProblemCode, ProblemContext, ProblemSubject, Remedy, Severity};
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::{DIFFERENCES_MAX, Difference, Millis, NodeId};

/// For how long other versions of packages, and what comes with them, pass for patching that is under way.
const PATCHING_MAX: Millis = Millis(24 * 3_600_000);
/// Maximum number of differences that a problem names.
const NAMED_MAX: usize = 5;

impl ProblemContext<'_> {
    pub(super) fn of_differences(&self, all: &mut Vec<Problem>) {
        for spare in self.state.possible_spares().filter(|it| it.has_heard_holder()) {
            let compared = spare.comparisons().filter_map(|(name, _)| self.state.instances.get(name));
            let records = compared.filter(|record| spare.is_spare_for(record));
            all.extend(records.filter_map(|record| self.differing_spare(record, spare)));
        }
    }

    fn differing_spare(&self, record: &InstanceRecord, spare: &NodeRecord) -> Option<Problem> {
        let differences = Some(self.state.shown_differences(record, spare)).filter(|it| !it.is_empty())?;
        let (name, host, node) = (&record.instance.name, &record.node, &spare.node.name);

        let is_worked_on = |it: &NodeRecord| it.maintenance.is_some() || it.cordoned;
        let patching_since = record.differences.patching_since.get(node);
        let is_patching = is_worked_on(spare)
            || self.state.nodes.get(host).is_some_and(is_worked_on)
            || patching_since.is_some_and(|since| self.view.at.since(*since) < PATCHING_MAX);
        let severity = if is_patching { Severity::Info } else { Severity::Warning };

        let named = Vec::from_iter(differences.iter().take(NAMED_MAX).map(|it| describe(it, host, node)));
        let rest = match differences.len() {
            DIFFERENCES_MAX.. => ", and many more".to_owned(),
            count if count > NAMED_MAX => format!(", and {} more", count - NAMED_MAX),
            _ => String::new(),
        };
        let text = format!("for {name}, it differs from {host} in {}{rest}", named.join(", "));

        let next = Advice::when(
            "make them equal; or if that is intended",
            Remedy::AcceptSpare(name.clone(), node.clone()),
        );
        Some(
            Problem::new(ProblemCode::SpareDiffers, severity, ProblemSubject::Node(node.clone()), text)
                .next(next),
        )
    }
}

fn describe(Difference { item, active, spare }: &Difference, host: &NodeId, node: &NodeId) -> String {
    match (active, spare) {
        (Some(_), None) => format!("{item} (only on {host})"),
        (None, Some(_)) => format!("{item} (only on {node})"),
        (Some(_), Some(_)) | (None, None) => item.to_string(),
    }
}
