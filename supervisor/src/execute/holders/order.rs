//! The hashes by which a member tells whether a holder has its current order.

use policies::{ClusterState, HolderOrder, HolderReport, NodeId, RestDigest, WatchdogOrder};

/// The node's order and its tag. The first half of a tag covers the revision of the watch list, the replicas, and all of the order but a
/// spare's list of services. If that half matches `known`, the spare's list is taken to be unchanged, and is left out.
pub(super) fn tagged_order(
    state: &ClusterState,
    node: &NodeId,
    report: &HolderReport,
    known: Option<&str>,
) -> (HolderOrder, String) {
    if let Err(why) = state.check_holder_bound(node, report) {
        let order = HolderOrder::wait(why);
        let tag = digest(&order);
        return (order, tag);
    }

    let without_list = state.holder_order_without_list(node, &report.status);
    let revision = state.holder_watch_revision(node).map(|it| format!("{:016x}", it.0));
    let (replicas, comparisons) = (state.replica_watches(node), state.comparison_tasks(node));
    let replicas = if replicas.is_empty() { String::new() } else { digest(&replicas) };
    let comparisons = if comparisons.is_empty() { String::new() } else { digest(&comparisons) };
    let watchdog = state.watchdog_order(node).filter(|it| *it != WatchdogOrder::default());
    let watchdog = watchdog.as_ref().map(digest).unwrap_or_default();
    let first_half = format!(
        "{}{}{replicas}{comparisons}{watchdog}.",
        digest(&without_list),
        revision.unwrap_or_default()
    );
    if !state.gets_spare_list(node) {
        return (without_list, first_half);
    }
    if let Some(known) = known.filter(|known| known.starts_with(&first_half)) {
        return (without_list, known.to_owned());
    }
    let order = state.holder_order(node, &report.status);
    let tag = first_half + &digest(&order);
    (order, tag)
}

/// The digest of a holder that rests with this report and order. `None` if it must poll, because it waits for another node.
pub(super) fn rest_digest(
    state: &ClusterState,
    report: &HolderReport,
    order: &HolderOrder,
    tag: &str,
) -> Option<RestDigest> {
    // While the records are unverified, all holders wait, and for a person.
    if order.has_wait() && state.unverified().is_none() {
        return None;
    }

    let hash = hash(&(tag, report.boot, &report.machine, &report.status));
    hash.as_bytes().first_chunk().map(|bytes| RestDigest(u64::from_le_bytes(*bytes)))
}

fn digest(value: &(impl serde::Serialize + std::fmt::Debug)) -> String {
    hash(value).to_hex().chars().take(32).collect()
}

fn hash(value: &(impl serde::Serialize + std::fmt::Debug)) -> blake3::Hash {
    // JSON is several times faster to write than the debug form, which cannot fail.
    blake3::hash(&serde_json::to_vec(value).unwrap_or_else(|_| format!("{value:?}").into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{BootId, Command, HolderStatus, LeaderEpoch, LogIndex, Proposal, Step, Wall};

    fn apply(state: &mut ClusterState, command: Command) {
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).unwrap();
    }

    fn add_service(state: &mut ClusterState, name: &str) {
        let text = format!("[[node]]\nname = '{name}'\nagent_key = 'sealed:a'\n");
        let text = format!("{text}[[instance]]\nname = '{name}'\nnode = '{name}'\nunits = ['a.service']");
        apply(state, Command::ApplyInventory(toml::from_str(&text).unwrap()));
    }

    #[test]
    fn a_known_tag_skips_only_the_list_of_services() {
        let (mut state, spare) = (ClusterState::default(), "spare".parse::<NodeId>().unwrap());
        let lead = |step| Command::Lead { leader: LeaderEpoch(0), step };
        let (seen, status) = (LogIndex(0), HolderStatus::default());
        apply(&mut state, lead(Step::Raise { level: policies::Level::SERVICES }));
        apply(&mut state, Command::ApplyInventory(toml::from_str("[[node]]\nname = 'spare'").unwrap()));
        apply(
            &mut state,
            lead(Step::Holder { node: spare.clone(), seen, status: status.clone().into(), sender: None }),
        );
        let report = HolderReport { boot: BootId(1), machine: Default::default(), sequence: 1, seen, status };
        let (_, known) = tagged_order(&state, &spare, &report, None);

        add_service(&mut state, "db");
        assert_eq!(tagged_order(&state, &spare, &report, Some(&known)).1, known);
        let (order, tag) = tagged_order(&state, &spare, &report, None);
        assert!(matches!(order, HolderOrder::Release { prepare, .. } if prepare.len() == 1) && tag != known);

        apply(&mut state, Command::MarkUnverified { reason: "restored".to_owned() });
        let (order, tag) = tagged_order(&state, &spare, &report, Some(&known));
        assert!(matches!(order, HolderOrder::Wait { .. }) && tag != known);
    }

    #[test]
    fn only_the_bound_boot_gets_the_order_and_its_tag_follows_the_watch_list() {
        let (mut state, node) = (ClusterState::default(), "db".parse::<NodeId>().unwrap());
        let lead = |step| Command::Lead { leader: LeaderEpoch(0), step };
        let (seen, status) = (LogIndex(0), HolderStatus::default());
        let report = HolderReport { boot: BootId(1), machine: Default::default(), sequence: 1, seen, status };
        let sender = Some(policies::HolderIdentity::of(&report));
        apply(&mut state, lead(Step::Raise { level: policies::Level::INSPECTIONS }));
        add_service(&mut state, "db");
        apply(&mut state, lead(Step::Holder { node: node.clone(), seen, status: Box::default(), sender }));

        let (order, known) = tagged_order(&state, &node, &report, None);
        assert!(matches!(order, HolderOrder::Hold(_)));
        let copy = HolderReport { boot: BootId(2), ..report.clone() };
        assert!(matches!(tagged_order(&state, &node, &copy, None).0, HolderOrder::Wait { .. }));

        add_service(&mut state, "web");
        assert_ne!(tagged_order(&state, &node, &report, Some(&known)).1, known);
    }

    #[test]
    fn a_busy_node_s_order_fits_into_an_answer_and_its_tag_follows_the_list_of_services() {
        let (mut fixture, node) = (crate::fixture::shared(), "n1".parse::<NodeId>().unwrap());
        let tagged = |fixture: &crate::fixture::ClusterFixture| {
            let status = fixture.all_running("n1");
            let (boot, machine, seen) = (BootId(1), Default::default(), fixture.state.applied);
            tagged_order(
                &fixture.state,
                &node,
                &HolderReport { boot, machine, sequence: 1, seen, status },
                None,
            )
        };
        let add = |fixture: &mut crate::fixture::ClusterFixture,
                   node: &str,
                   numbers: std::ops::Range<u32>| {
            let service = |number| {
                let units = Vec::from_iter(
                    (0..policies::LIST_MAX).map(|it| format!("service-{number}-part-{it}.service")),
                );
                toml::from_str(&format!("name = 's{number}'\nnode = '{node}'\nunits = {units:?}")).unwrap()
            };
            let mut node = (*fixture.state.nodes[&node.parse::<NodeId>().unwrap()].node).clone();
            node.instances_max = Some(policies::INSTANCES_ON_NODE_MAX);
            let documents = policies::Documents {
                nodes: vec![node],
                instances: numbers.map(service).collect(),
                ..Default::default()
            };
            fixture.apply(9, "admin", Command::ApplyInventory(Box::new(documents)));
        };

        let (seen, status) = (fixture.state.applied, fixture.all_running("n1"));
        let report = HolderReport { boot: BootId(1), machine: Default::default(), sequence: 1, seen, status };
        let sender = Some(policies::HolderIdentity::of(&report));
        fixture
            .apply_step(8, Step::Holder { node: node.clone(), seen, status: report.status.into(), sender });

        add(&mut fixture, "n1", 0..13);
        let (_, known) = tagged(&fixture);
        add(&mut fixture, "n2", 13..28);
        let (order, tag) = tagged(&fixture);

        assert_eq!((order.duties().count(), order.prepare().len()), (15, 16));
        assert_ne!(tag, known);
        assert!(serde_json::to_vec(&order).unwrap().len() < agent_protocol::sealed::HOLDER.bytes_max / 8);
    }
}
