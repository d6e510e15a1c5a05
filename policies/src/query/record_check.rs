//! Compares the cluster's records with power readings, heartbeats, holders' reports and storage checks, after a restore or recovery.

mod holders;

use crate::query::sharing::names_of;
use crate::{Check, ClusterState, Epoch, Finding, Holding, NodeId, NodeRecord, NodeState, Power, View};

/// Something that contradicts the records, or is not known yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordDifference {
    /// `node/n1`, `failover/f12`, `volume/data`.
    pub about: String,
    pub what: String,
    pub next: String,
}

pub fn differences(state: &ClusterState, view: &View) -> Vec<RecordDifference> {
    let line = |about, (what, next)| RecordDifference { about, what, next };
    let plans = state.running().map(|plan| {
        let what = format!("is in phase {} and continues when the cluster is armed", plan.phase);
        line(format!("failover/{}", plan.id), (what, format!("hactl failover show {}", plan.id)))
    });
    let nodes = state.nodes.iter().flat_map(|(name, record)| {
        // A node that has another role than recorded differs in all its parts, too.
        let found = match node_difference(state, view, record) {
            Some(difference) => vec![difference],
            None => holders::differences(state, record, reported_epoch(view, name).is_some()),
        };
        found.into_iter().map(move |difference| line(format!("node/{name}"), difference))
    });
    let volumes = view.troubles().filter_map(|checked| {
        let (Check::Volume(volume), Finding::Absent(_) | Finding::Faulty(_)) =
            (&*checked.check, &checked.finding)
        else {
            return None;
        };
        let next = "check at the storage which server has it".to_owned();
        Some(line(format!("volume/{}", volume.volume), (checked.finding.to_string(), next)))
    });
    plans.chain(nodes).chain(volumes).collect()
}

/// Returns how a node differs from its record, and the next step.
fn node_difference(state: &ClusterState, view: &View, record: &NodeRecord) -> Option<(String, String)> {
    let name = &record.node.name;
    let (reported, power) = (reported_epoch(view, name), view.nodes.get(name).and_then(|it| it.power?.0));
    let is_watched = record.node.agent_key.is_some() || !record.node.probe.is_empty();
    let powered = match power {
        Some(Power::On) => "power is on",
        Some(Power::Off) => "power is off",
        None => "power is unknown",
    };
    if let NodeState::Active { .. } = &record.state {
        let residents = Vec::from_iter(state.residents(name));
        let (instance, epoch) = residents.first().map(|it| (&it.instance.name, it.epoch))?;
        let found = match reported {
            Some(Epoch::STANDBY) => "it waits as a hot spare".to_owned(),
            Some(seen) if seen == Epoch(0) || residents.iter().any(|it| it.epoch == seen) => return None,
            // A heartbeat has room for one epoch. The holder's report has all, and is compared instead.
            Some(_) if record.is_shared() => return None,
            Some(seen) => format!("its agent reports epoch {}, not {}", seen.0, epoch.0),
            None if !is_watched && power == Some(Power::On) => return None,
            // The holder's report is compared instead.
            None if reports_without_heartbeats(record) => return None,
            None => format!("it sends no heartbeat and its {powered}"),
        };
        let next = format!(
            "if {instance} runs elsewhere: hactl instance adopt {instance} --node NODE --reason TEXT"
        );
        return Some((format!("should run {}, but {found}", names_of(residents)), next));
    }
    let is_warm = record.holder.is_some() && !record.has_silent_holder();
    if let Some(Holding { instance, epoch, .. }) = record.holdings().next()
        && (reported.is_some() || reports_without_heartbeats(record))
    {
        let next = format!("hactl instance adopt {instance} --node {name} --reason TEXT");
        let state = record.state.name();
        return Some((format!("is recorded as {state}, but it runs {instance} in epoch {}", epoch.0), next));
    }
    let found = match (reported, power) {
        (Some(Epoch(0)), _) if is_warm => return None,
        (None, _) if reports_without_heartbeats(record) => return None,
        (Some(Epoch::STANDBY), _) | (None, Some(Power::Off)) => return None,
        (None, None) if record.node.fencing.is_empty() => return None,
        (Some(Epoch(0)), _) => "it is running".to_owned(),
        (Some(epoch), _) => format!("it runs an instance in epoch {}", epoch.0),
        (None, Some(Power::On) | None) => format!("its {powered}"),
    };
    let next = format!(
        "log in and look; if it runs an instance: hactl instance adopt NAME --node {name} --reason TEXT"
    );
    Some((format!("is recorded as {}, but {found}", record.state.name()), next))
}

/// True if the node is known to lack heartbeats, and its holder has reported since the records became unverified.
fn reports_without_heartbeats(record: &NodeRecord) -> bool {
    record.is_degraded() && record.is_reporting()
}

/// The epoch in the node's heartbeats, if it sends any.
pub fn reported_epoch(view: &View, node: &NodeId) -> Option<Epoch> {
    view.nodes.get(node)?.heartbeat_epoch()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::tests::{cluster, name};
    use crate::{HolderRecord, MemberId, Millis, NodeView, Observation, Wall};

    #[test]
    fn only_what_agrees_with_the_records_passes() {
        let state = cluster();
        let found = |is_active: bool, epoch: Option<Epoch>, power: Option<Power>| {
            let (mut view, mut record) = (View::default(), state.nodes[&name("n1")].clone());
            if !is_active {
                record.state = NodeState::Spare;
            }
            let alive =
                |epoch| (MemberId(1), Observation::Alive { epoch, write_stale: None, few_paths: None });
            let observations = epoch.map(alive).into_iter().collect();
            view.nodes.insert(
                name("n1"),
                NodeView { observations, power: Some((power, Millis(0))), ..NodeView::default() },
            );
            node_difference(&state, &view, &record)
                .map(|(what, _)| what.split(", but ").last().unwrap().to_owned())
        };
        let (on, off) = (Some(Power::On), Some(Power::Off));
        for (is_active, epoch, power, expected) in [
            (true, Some(Epoch(1)), on, None),
            (true, Some(Epoch(0)), None, None),
            (true, Some(Epoch(3)), on, Some("its agent reports epoch 3, not 1")),
            (true, Some(Epoch::STANDBY), on, Some("it waits as a hot spare")),
            (true, None, off, Some("it sends no heartbeat and its power is off")),
            (false, None, off, None),
            (false, Some(Epoch::STANDBY), on, None),
            (false, Some(Epoch(2)), off, Some("it runs an instance in epoch 2")),
            (false, None, on, Some("its power is on")),
            (false, None, None, Some("its power is unknown")),
        ] {
            assert_eq!(found(is_active, epoch, power).as_deref(), expected);
        }
    }

    #[test]
    fn a_warm_spare_passes_while_its_holder_reports_that_it_has_nothing() {
        let (state, mut view) = (cluster(), View::default());
        let alive = Observation::Alive { epoch: Epoch(0), write_stale: None, few_paths: None };
        view.nodes.insert(
            name("n1"),
            NodeView { observations: [(MemberId(1), alive)].into(), ..NodeView::default() },
        );
        for is_silent in [false, true] {
            let holder = HolderRecord {
                status: Default::default(),
                since: Wall(0),
                is_silent,
                in_maintenance: false,
                binding: None,
                is_outdated: false,
                had_inspection: false,
                is_interrupted: false,
                escalates_at: None,
                more_times: [].into(),
            };
            let record = NodeRecord {
                state: NodeState::Spare,
                holder: Some(Box::new(holder)),
                ..state.nodes[&name("n1")].clone()
            };
            assert_eq!(node_difference(&state, &view, &record).is_some(), is_silent);
        }
    }
}
