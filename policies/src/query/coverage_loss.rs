//! Predicts the coverage that an operator's order would remove.
//!
//! A cordon, maintenance, drain or deletion takes a spare away, and the operator may not think of the instances that it protects.
//! The order is applied to a copy of the state, and the coverage is compared. This module never rejects an order: the operator
//! may still force it, and routine work needs no force.

use crate::engine::view::View;
use crate::model::{Command, Proposal, Rejected, Verdict, Waiting};
use crate::query::coverage::{Cover, Coverage, Loss, spares_for_order};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;
use vocabulary::{InstanceId, NodeId};

/// An instance or failure domain that is covered now, but would not be after the order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoverageLoss {
    /// `instance/web`, or a failure domain as named in the coverage, such as `rack/r1`.
    pub about: String,
    /// Why it would not be covered.
    pub why: String,
}

impl fmt::Display for CoverageLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.about, self.why)
    }
}

/// Whether an order that removes coverage is one that operators give every month.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// A drain or maintenance of one node. With a single spare, no node can be patched without it.
    Routine,
    /// A drain or maintenance while this other node is still out of service. The operator may be counting on that node.
    Overlapping(NodeId),
    /// Nothing suggests that the coverage will return.
    Lasting,
}

impl LossKind {
    pub fn of(state: &ClusterState, command: &Command) -> LossKind {
        let (Command::Drain { node, .. } | Command::Maintain { node, .. }) = command else {
            return LossKind::Lasting;
        };

        let mut others = state.nodes.values().filter(|it| it.node.name != *node);
        match others.find(|it| is_out_of_service(state, it)) {
            Some(other) => LossKind::Overlapping(other.node.name.clone()),
            None => LossKind::Routine,
        }
    }
}

/// True for a spare that an operator has taken out of use, and for a node that is being drained.
fn is_out_of_service(state: &ClusterState, record: &NodeRecord) -> bool {
    let is_unusable = record.cordoned || record.maintenance.is_some();
    let mut orders = state.residents(&record.node.name).filter_map(|it| it.evacuate.as_ref());

    (record.may_take_instances() && is_unusable) || orders.any(|it| it.is_drain())
}

/// The coverage that this command would remove. The result omits anything already uncovered, new nodes that have not been seen yet, and
/// nodes in maintenance, which are unprotected on purpose.
///
/// An order that would be refused removes no coverage.
pub fn coverage_losses(state: &ClusterState, view: &View, proposal: &Proposal) -> Vec<CoverageLoss> {
    coverage_losses_from(state, view, None, proposal)
}

/// Like [`coverage_losses`]. `known` is the coverage of this state and view, if the caller has it already.
pub fn coverage_losses_from(
    state: &ClusterState,
    view: &View,
    known: Option<&Coverage>,
    proposal: &Proposal,
) -> Vec<CoverageLoss> {
    if state.instances.is_empty() {
        return vec![];
    }
    let mut before = state.clone();
    assume_seen(&mut before, state);
    let mut after = before.clone();
    let applied: Result<_, Rejected> =
        after.apply(crate::LogIndex(state.applied.0.saturating_add(1)), proposal);
    if applied.is_err() {
        return vec![];
    }

    // Computed only if something is uncovered afterwards. If every instance is covered, no limit, delay or unseen node had a part in it.
    let covered = LazyCell::new(|| match known.filter(|it| it.uncovered().next().is_none()) {
        Some(known) => Cow::Borrowed(known),
        None => Cow::Owned(Coverage::without_limits(&before, view)),
    });
    let mut left_behind = BTreeMap::new();
    if let Command::Drain { node, .. } = proposal.command.unforced() {
        left_behind = simulate_drain(&mut after, view, node, &covered);
    }
    assume_seen(&mut after, &before);
    let after = Coverage::without_limits(&after, view);

    let mut gaps = vec![];
    for (name, why) in &left_behind {
        let why = format!("the drain has no place for it, so it stays where it is ({:#})", why.shortened());
        gaps.push(CoverageLoss { about: format!("instance/{name}"), why });
    }
    for (name, cover) in &after.instances {
        if let Cover::Uncovered(why) = cover
            && !is_intended(cover)
            && !left_behind.contains_key(name)
            && covered.instances.get(name).is_some_and(is_covered)
        {
            gaps.push(CoverageLoss { about: format!("instance/{name}"), why: why.to_string() });
        }
    }
    let losses = after.losses.iter().filter(|(_, loss)| !loss.is_covered()).filter_map(|(domain, loss)| {
        let why = newly_uncovered(covered.losses.get(domain)?, loss, &after.instances)?;
        Some(CoverageLoss { about: domain.clone(), why })
    });
    gaps.extend(losses);
    gaps
}

fn is_covered(cover: &Cover) -> bool {
    match cover {
        Cover::Spare(_) | Cover::Lesser { .. } | Cover::Moving(_) => true,
        Cover::Uncovered(_) => false,
    }
}

fn is_intended(cover: &Cover) -> bool {
    matches!(cover, Cover::Uncovered(Waiting::Maintenance { .. } | Waiting::NoDiskCopy { .. }))
}

/// Why the loss of a domain would no longer be covered; `None` if it stays covered or was not covered before. An instance that is uncovered
/// even when only its own node fails is reported separately.
fn newly_uncovered(before: &Loss, after: &Loss, covers: &BTreeMap<InstanceId, Cover>) -> Option<String> {
    if let (None, Some(held)) = (&before.held, &after.held) {
        return Some(held.to_string());
    }
    let had_one = |name| before.spares.get(name).is_some_and(Option::is_some);
    let alone = |name| covers.get(name).is_some_and(is_covered);
    let mut left = after
        .spares
        .iter()
        .filter(|(name, spare)| spare.is_none() && alone(*name) && (had_one(*name) || before.is_covered()));
    let (first, _) = left.next()?;
    Some(match left.count() {
        0 => format!("losing it would leave no spare for {first}"),
        more => format!("losing it would leave no spare for {first} and {more} more"),
    })
}

/// Simulates the completed drain: the instances run on their spares, and their old node is cordoned. Evacuations and fences are not
/// simulated, because they are too urgent for a confirmation.
///
/// Returns the instances of a shared node that find no place. Their neighbours' moves would make the drain look like a success.
fn simulate_drain(
    state: &mut ClusterState,
    view: &View,
    drained: &NodeId,
    before: &Coverage,
) -> BTreeMap<InstanceId, Waiting> {
    let mut left_behind = BTreeMap::new();
    for (name, spare) in drain_spares(state, view, drained, before) {
        match spare {
            Ok(spare) => assume_moved(state, &name, spare),
            Err(why) => drop(left_behind.insert(name, why)),
        }
    }
    left_behind
}

fn drain_spares(
    state: &ClusterState,
    view: &View,
    drained: &NodeId,
    before: &Coverage,
) -> Vec<(InstanceId, Result<NodeId, Waiting>)> {
    let Some(from) = state.nodes.get(drained).filter(|it| matches!(it.state, NodeState::Active { .. }))
    else {
        return vec![];
    };
    let is_to_move = |it: &&InstanceRecord| state.plan_of_instance(&it.instance.name).is_none();
    let residents = state.residents(drained).filter(is_to_move);

    // Stopped instances move too. They are not in the coverage, and take places from their neighbours.
    if from.is_shared() {
        let spares = spares_for_order(state, view, from, residents).into_iter();
        return spares.map(|(record, spare)| (record.instance.name.clone(), spare)).collect();
    }

    let with_spare = |record: &InstanceRecord| match before.instances.get(&record.instance.name)? {
        Cover::Spare(spare) | Cover::Lesser { spare, .. } => {
            Some((record.instance.name.clone(), Ok(spare.clone())))
        }
        Cover::Moving(_) | Cover::Uncovered(_) => None,
    };
    residents.filter_map(with_spare).collect()
}

pub(super) fn assume_moved(state: &mut ClusterState, name: &InstanceId, spare: NodeId) {
    let Some(record) = state.instances.get_mut(name) else { return };
    let from = std::mem::replace(&mut record.node, spare.clone());
    record.evacuate = None;

    for node in [from, spare] {
        let derived = state.nodes.get(&node).map(|it| state.state_in_service(it));
        if let Some((record, derived)) = state.nodes.get_mut(&node).zip(derived) {
            record.state = derived;
        }
    }
}

/// A newly configured node has not been seen yet, which is temporary: assume its previous verdict, or healthy.
fn assume_seen(state: &mut ClusterState, before: &ClusterState) {
    // A record that is written to is copied, so the others are only read.
    let is_unseen =
        |it: &&NodeRecord| it.verdict == Verdict::Unknown && matches!(it.state, NodeState::Active { .. });
    for name in Vec::from_iter(state.nodes.values().filter(is_unseen).map(|it| it.node.name.clone())) {
        let known = before.nodes.get(&name).map(|it| &it.verdict).filter(|it| **it != Verdict::Unknown);
        if let Some(record) = state.nodes.get_mut(&name) {
            record.verdict = known.cloned().unwrap_or(Verdict::Healthy);
        }
    }

    let new = state.instances.values().filter(|it| it.is_new);
    for name in Vec::from_iter(new.map(|it| it.instance.name.clone())) {
        if let Some(record) = state.instances.get_mut(&name) {
            record.is_new = false;
        }
    }

    state.settle();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Documents, Object};
    use crate::query::coverage::tests::{PROVIDER, instance, node};
    use vocabulary::{Millis, Wall};

    fn proposal(command: Command) -> Proposal {
        Proposal { at: Wall(0), by: "test".into(), command }
    }

    fn described(parts: &[String]) -> Command {
        let documents: Documents = toml::from_str(&parts.concat()).unwrap();
        Command::ApplyInventory(Box::new(documents))
    }

    /// `web` and `db` in rack r1, `s1` and `s2` in r2; no node has been seen yet.
    fn cluster() -> ClusterState {
        let mut state = ClusterState::default();
        let nodes = [node("n1", "r1"), node("n2", "r1"), node("s1", "r2"), node("s2", "r2")].concat();
        let instances = [instance("web", "n1", ""), instance("db", "n2", "")].concat();
        let command = described(&[PROVIDER.to_owned(), nodes, instances]);
        state.apply(crate::LogIndex(1), &proposal(command)).unwrap();
        state
    }

    fn loss_messages(state: &ClusterState, command: Command) -> Vec<String> {
        let (view, proposal) = (View::default(), proposal(command));
        let losses = coverage_losses(state, &view, &proposal);

        let mut seen = state.clone();
        assume_seen(&mut seen, state);
        for state in [state, &seen] {
            let known = Coverage::of(state, &view);
            assert_eq!(coverage_losses_from(state, &view, Some(&known), &proposal), losses);
        }
        losses.iter().map(ToString::to_string).collect()
    }

    fn cordon(node: &str) -> Command {
        Command::Cordon { node: node.parse().unwrap(), on: true, reason: None }
    }

    fn apply(state: &mut ClusterState, command: Command) {
        state.apply(crate::LogIndex(state.applied.0 + 1), &proposal(command)).unwrap();
    }

    #[test]
    fn only_what_was_covered_is_a_gap() {
        let mut state = cluster();
        let domain = "rack/r1: losing it would leave no spare for web";
        assert_eq!(loss_messages(&state, cordon("s1")), [domain]);
        let delete = |name: &str| Command::Delete {
            what: Object::Node(name.parse().unwrap()),
            reason: "scrapped".to_owned(),
        };
        assert_eq!(loss_messages(&state, delete("s1")), [domain]);
        assert_eq!(loss_messages(&state, delete("n1")), [""; 0], "refused, for it carries web");
        apply(&mut state, cordon("s1"));
        let missing = "no spare fits; s1: cordoned; s2: cordoned";
        assert_eq!(
            loss_messages(&state, cordon("s2")),
            [format!("instance/db: {missing}"), format!("instance/web: {missing}")]
        );
        apply(&mut state, cordon("s2"));
        assert_eq!(loss_messages(&state, delete("s2")), [""; 0], "nothing was covered any more");
    }

    #[test]
    fn a_drain_takes_the_spare_that_the_instance_moves_to() {
        let mut state = cluster();
        let drain = |node: &str| Command::Drain {
            node: node.parse().unwrap(),
            reason: "new DIMMs".to_owned(),
            shutdown: Millis(1000),
            ends_users: false,
        };
        assert_eq!(loss_messages(&state, drain("n1")), [""; 0], "s2 is left for both");
        apply(&mut state, cordon("s2"));
        let missing = "no spare fits; n1: cordoned; s2: cordoned";
        assert_eq!(
            loss_messages(&state, drain("n1")),
            [format!("instance/db: {missing}"), format!("instance/web: {missing}")]
        );
        assert_eq!(
            loss_messages(&state, drain("s1")).len(),
            2,
            "a spare that is drained is one that is cordoned"
        );
    }

    #[test]
    fn work_on_one_node_at_a_time_is_routine() {
        let drain = |node: &str| Command::Drain {
            node: node.parse().unwrap(),
            reason: "patches".to_owned(),
            shutdown: Millis(1000),
            ends_users: false,
        };
        let maintain = |node: &str| Command::Maintain {
            node: node.parse().unwrap(),
            reason: Some("patches".to_owned()),
            until: None,
        };
        let delete = Command::Delete { what: Object::Node("s1".parse().unwrap()), reason: "sold".to_owned() };

        let state = cluster();
        assert_eq!(
            [drain("n1"), maintain("s1")].map(|it| LossKind::of(&state, &it)),
            [const { LossKind::Routine }; 2]
        );
        assert_eq!(
            [cordon("s1"), delete].map(|it| LossKind::of(&state, &it)),
            [const { LossKind::Lasting }; 2]
        );

        for (earlier, node) in [(maintain("s1"), "s1"), (cordon("s1"), "s1"), (drain("n1"), "n1")] {
            let mut state = cluster();
            apply(&mut state, earlier);
            assert_eq!(LossKind::of(&state, &maintain(node)), LossKind::Routine, "the same node");
            for next in [maintain("s2"), drain("n2")] {
                assert_eq!(LossKind::of(&state, &next), LossKind::Overlapping(node.parse().unwrap()));
            }
        }
    }

    #[test]
    fn what_is_new_or_meant_is_no_gap() {
        let state = cluster();
        let maintain = |node: &str| Command::Maintain {
            node: node.parse().unwrap(),
            reason: Some("new DIMMs".to_owned()),
            until: None,
        };
        assert_eq!(
            loss_messages(&state, maintain("n1")),
            [""; 0],
            "that web is left alone is the order itself"
        );
        assert_eq!(loss_messages(&state, maintain("s1")).len(), 1);
        // After it is reconfigured, n1 has no verdict yet.
        let moved = node("n1", "r1").replace("10.0.0.1", "10.0.0.9");
        assert_eq!(loss_messages(&state, described(&[moved])), [""; 0]);
        let elsewhere = [node("n3", "r3"), instance("app", "n3", "")];
        assert_eq!(loss_messages(&state, described(&elsewhere)), [""; 0]);
        // A new instance in the same rack takes the spare that another instance relied on.
        let mut state = ClusterState::default();
        let nodes = [node("n1", "r1"), node("s1", "r2")].concat();
        apply(&mut state, described(&[PROVIDER.to_owned(), nodes, instance("web", "n1", "")]));
        let second = [node("n3", "r1"), instance("app", "n3", "")];
        let domain = "rack/r1: losing it would leave no spare for web";
        assert_eq!(loss_messages(&state, described(&second)), [domain]);
    }

    #[test]
    fn only_what_may_take_cover_away_can_be_forced_and_once() {
        let mut state = cluster();
        let forced =
            |order: Command| Command::Forced { order: Box::new(order), gaps: vec!["web: x".to_owned()] };
        for order in [Command::Arm { reason: "x".to_owned() }, forced(cordon("s1"))] {
            let (before, index) = (state.clone(), crate::LogIndex(state.applied.0 + 1));
            let refused = state.apply(index, &proposal(forced(order))).unwrap_err();
            assert!(matches!(refused, Rejected::BadValue { .. }), "{refused}");
            state.applied = before.applied;
            assert_eq!(state, before);
        }
        let applied = state.apply(crate::LogIndex(9), &proposal(forced(cordon("s1")))).unwrap();
        let messages: Vec<&str> = applied.events.iter().map(|event| event.text.as_str()).collect();
        assert_eq!(
            messages,
            ["test cordoned s1", "test forced this change, although it reduces coverage: web: x"]
        );
        assert!(applied.events.iter().all(|event| event.about == ["node/s1".into()]));
    }

    #[test]
    fn a_policy_that_only_watches_covers_nothing() {
        let state = cluster();
        let name: crate::PolicyId = "quick".parse().unwrap();
        let policy = state.policies[&name].policy.with([("acting.mode", "shadow")]).unwrap();
        let set = Command::SetPolicy { name, policy: Box::new(policy), check: None, reason: String::new() };
        let messages = loss_messages(&state, set);
        assert!(
            messages.len() == 2 && messages.iter().all(|gap| gap.contains("shadow mode")),
            "{messages:?}"
        );
    }
}
