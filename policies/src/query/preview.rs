//! What a policy would change at this moment, before it is set.
//!
//! Policy values decide which nodes are fenced, so operators should see the effect first. The preview runs the same functions with both
//! policies, on copies of the engine. It covers only the present; a replay covers the past.

use crate::engine::Engine;
use crate::model::{Command, Rejected, Step, Subject, Verdict, Waiting};
use crate::policy::{Detection, Policy, PolicyChange};
use crate::preflight::lint::LintFinding;
use crate::query::coverage::{Cover, Coverage, HoldReason, Loss};
use crate::state::{ClusterState, InstanceRecord, Order, PolicyRecord};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use vocabulary::*;

/// A value that the new policy would change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeforeAfter<T> {
    /// With the policy as it is.
    pub before: T,
    /// With the policy as it would be.
    pub after: T,
}

/// What would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Preview {
    /// The policy version that would be replaced; 0 if there is none, or if the policy is an unchanged preset.
    pub version: LogIndex,
    /// True if there is no policy of this name yet.
    pub new: bool,
    pub changes: Vec<PolicyChange>,
    /// Number of instances that the policy protects.
    pub instances: u64,
    /// Instances whose policy would change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub protected: BTreeMap<InstanceId, BeforeAfter<PolicyId>>,
    /// Nodes whose verdict would change.
    pub verdicts: BTreeMap<NodeId, BeforeAfter<Verdict>>,
    /// Nodes for which the fencing decision would change.
    pub fences: BTreeMap<NodeId, BeforeAfter<FenceDecision>>,
    /// Instances that would have another spare, or none.
    pub covers: BTreeMap<InstanceId, BeforeAfter<Cover>>,
    /// Failure domains whose loss coverage would change.
    pub losses: BTreeMap<String, BeforeAfter<LossSummary>>,
    /// New requirements of the policy that the storage is known not to meet. Features that no policy uses yet have not been checked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unable: Vec<LintFinding>,
}

/// The fencing decision for a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FenceDecision {
    /// Nothing is to be done.
    LeftAlone,
    /// The node is fenced, and its instance moves to this spare.
    Fenced {
        /// The spare; absent where nothing moves.
        spare: Option<NodeId>,
    },
    /// The node should be fenced, but the fence is withheld.
    Withheld(Waiting),
}

/// Whether the loss of a failure domain is covered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossSummary {
    /// Instances that would have a spare.
    pub covered: u64,
    pub of: u64,
    /// Why no failover would begin at all.
    pub held: Option<HoldReason>,
}

/// Verdicts, fencing decisions and coverage under one set of policies.
struct Projection {
    verdicts: BTreeMap<NodeId, Verdict>,
    fences: BTreeMap<NodeId, FenceDecision>,
    coverage: Coverage,
}

impl Preview {
    /// True if setting the policy would change nothing.
    pub fn is_noop(&self) -> bool {
        !self.new && self.changes.is_empty()
    }
}

/// Computes what would change now if `name` were set to `policy`. Costs two copies of the engine and two passes over all nodes, so
/// call it on request and outside the main loop.
///
/// # Errors
/// [`Rejected::Ambiguous`] if the policy would apply to an instance as specifically as another policy does.
pub fn preview(engine: &Engine, now: Now, name: &PolicyId, policy: &Policy) -> Result<Preview, Rejected> {
    let before = project(engine.clone(), now);
    let old = engine.state().policies.get(name);
    let version = old.map_or(LogIndex(0), |record| record.version);
    let record = PolicyRecord { policy: policy.clone(), version, order: Order::default() };
    let mut tried = engine.clone().assuming(with_policy(engine.state().clone(), name, record)?);
    let protected = changed(&protection(engine.state()), &protection(tried.state()), &PolicyId::default());
    let checks = engine.view(now).checks;
    let known = LintFinding::all(engine.state(), &checks);
    let lint_findings =
        LintFinding::all(tried.state(), &checks).into_iter().filter(|it| !known.contains(it)).collect();
    adjust_observations(&mut tried, engine.state());
    let after = project(tried, now);
    let protects = |record: &&InstanceRecord| record.policy == *name;
    Ok(Preview {
        version,
        new: old.is_none(),
        changes: old.map(|old| policy.changes_since(&old.policy)).unwrap_or_default(),
        instances: engine.state().instances.values().filter(protects).count() as u64,
        protected,
        verdicts: changed(&before.verdicts, &after.verdicts, &Verdict::Unknown),
        fences: changed(&before.fences, &after.fences, &FenceDecision::LeftAlone),
        covers: changed(&before.coverage.instances, &after.coverage.instances, &no_cover()),
        losses: changed(&loss_summaries(&before.coverage), &loss_summaries(&after.coverage), &no_loss()),
        unable: lint_findings,
    })
}

fn with_policy(
    mut state: ClusterState,
    name: &PolicyId,
    record: PolicyRecord,
) -> Result<ClusterState, Rejected> {
    state.policies.insert(name.clone(), record);
    for (instance, policy) in state.outdated_selections()? {
        if let Some(record) = state.instances.get_mut(&instance) {
            record.policy = policy;
        }
    }
    Ok(state)
}

/// Judges and plans as a leader would, as if its verdicts were committed.
fn project(mut engine: Engine, now: Now) -> Projection {
    let mut judged = engine.state().clone();
    for command in engine.judge_now(now) {
        let Command::Lead { step: Step::Judge { node, verdict, evidence }, .. } = command else {
            continue;
        };
        let Some(record) = judged.nodes.get_mut(&node) else { continue };
        (record.verdict, record.evidence) = (verdict, evidence);
        (record.withheld, record.approved) = (None, None);

        for name in judged.resident_names(&node) {
            if let Some(record) = judged.instances.get_mut(&name) {
                (record.withheld, record.approval) = (None, None);
            }
        }
    }

    let engine = engine.assuming(judged);
    let output = engine.plan_now(now);
    let mut fences = BTreeMap::new();
    for (subject, reasons) in &output.waiting {
        let Subject::Instance(instance) = subject else { continue };
        let (Some(record), Some(reason)) = (engine.state().instances.get(instance), reasons.last()) else {
            continue;
        };
        if !matches!(reason, Waiting::ReturnsHome { .. }) {
            fences.insert(record.node.clone(), FenceDecision::Withheld(reason.clone()));
        }
    }

    // One failover is enough to fence a node. If it has several, the first names the spare.
    for command in output.commands.into_iter().rev() {
        if let Command::Lead { step: Step::Begin(decision), .. } = command {
            fences.insert(decision.from, FenceDecision::Fenced { spare: decision.spare });
        }
    }
    let coverage = Coverage::of(engine.state(), &engine.view(now));
    let verdicts = engine.state().nodes.iter().map(|(node, record)| (node.clone(), record.verdict.clone()));
    Projection { verdicts: verdicts.collect(), fences, coverage }
}

/// Rewrites the members' reports for nodes whose detection limits differ from `before`. Only longer limits have an effect, because
/// silence shorter than the current limits was never reported.
fn adjust_observations(engine: &mut Engine, before: &ClusterState) {
    fn rules<'a>(state: &'a ClusterState, node: &NodeId) -> Option<&'a Detection> {
        state.policy_of_node(node).map(|(_, record)| &record.policy.detection)
    }
    let state = engine.state();
    let others = state.nodes.keys().filter_map(|node| {
        let now = rules(state, node)?;
        (rules(before, node) != Some(now)).then(|| (node.clone(), now.clone()))
    });
    let others: BTreeMap<NodeId, Detection> = others.collect();
    for report in engine.reports_mut() {
        for (node, observation) in &mut report.observations {
            let Some(rules) = others.get(node) else { continue };
            match observation {
                Observation::Silent { lasting, never: false, .. } if *lasting < rules.suspect_after => {
                    let epoch = Epoch(0);
                    *observation = Observation::Alive { epoch, write_stale: None, few_paths: None };
                }
                Observation::Alive { write_stale, few_paths, .. } => {
                    *write_stale = write_stale.filter(|age| *age >= rules.write_stale_after);
                    let wanted = u32::from(rules.paths_min.unwrap_or(1));
                    *few_paths = few_paths.filter(|few| few.heard < wanted);
                }
                Observation::Silent { .. } | Observation::ReportedDown(_) => {}
            }
        }
    }
}

fn protection(state: &ClusterState) -> BTreeMap<InstanceId, PolicyId> {
    state.instances.iter().map(|(name, record)| (name.clone(), record.policy.clone())).collect()
}

fn no_cover() -> Cover {
    Cover::Uncovered(Waiting::NoFittingSpare { missing: [].into() })
}

fn no_loss() -> LossSummary {
    LossSummary { covered: 0, of: 0, held: None }
}

impl LossSummary {
    pub fn of(loss: &Loss) -> Self {
        let covered = loss.spares.values().flatten().count() as u64;
        LossSummary { covered, of: loss.spares.len() as u64, held: loss.held.clone() }
    }
}

fn loss_summaries(coverage: &Coverage) -> BTreeMap<String, LossSummary> {
    coverage.losses.iter().map(|(domain, loss)| (domain.clone(), LossSummary::of(loss))).collect()
}

/// The entries that differ. A missing entry counts as `absent`.
fn changed<K: Ord + Clone, T: Clone + PartialEq>(
    before: &BTreeMap<K, T>,
    after: &BTreeMap<K, T>,
    absent: &T,
) -> BTreeMap<K, BeforeAfter<T>> {
    let keys: BTreeSet<&K> = before.keys().chain(after.keys()).collect();
    let pair = |key: &K| {
        let value = |of: &BTreeMap<K, T>| of.get(key).unwrap_or(absent).clone();
        BeforeAfter { before: value(before), after: value(after) }
    };
    let pairs = keys.into_iter().map(|key| (key.clone(), pair(key)));
    pairs.filter(|(_, pair)| pair.before != pair.after).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::engine::Input;
    use crate::model::{Cause, Decision, Documents, Gate, GateLabel, Proposal};
    use crate::query::coverage::tests::{PROVIDER, instance, node};
    use vocabulary::{ProbeResult, Report, Stamp};

    const ME: MemberId = MemberId(1);
    const NOW: Now = Now { mono: Mono(100_000), wall: Wall(100_000) };
    pub(crate) const LATER: Now = Now { mono: Mono(101_000), wall: Wall(101_000) };

    pub(crate) fn commit(engine: &mut Engine, command: Command) {
        let index = LogIndex(engine.state().applied.0 + 1);
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        engine.handle(NOW, Input::Applied { index, proposal });
    }

    fn observe(engine: &mut Engine, now: Now, member: u64, node: &str, observation: Observation) {
        let stamp = Stamp { boot: BootId(1), moment: now.mono.0 };
        let observations = BTreeMap::from([(node.parse().unwrap(), observation)]);
        let report = Report {
            heard: BTreeMap::from([(ME, stamp)]),
            observations,
            ..Report::empty(MemberId(member), "room", stamp)
        };
        engine.handle(now, Input::Report(report));
    }

    /// The leader of three members. `web` runs on n1 under the policy `quick`, and n1 was healthy.
    fn leader() -> Engine {
        let mut engine = Engine::new(ME, BootId(1), "room");
        let text =
            [PROVIDER.to_owned(), node("n1", "r1"), node("s1", "r1"), instance("web", "n1", "")].concat();
        let documents: Documents = toml::from_str(&text).unwrap();
        engine.handle(NOW, Input::Voters(vec![ME, MemberId(2), MemberId(3)]));
        commit(&mut engine, Command::ApplyInventory(Box::new(documents)));
        commit(&mut engine, Command::Arm { reason: "go".to_owned() });
        engine.handle(NOW, Input::Leader { leader: Some(ME) });
        commit(&mut engine, Command::TookOver { member: ME, boot: BootId(1) });
        let alive = Observation::Alive { epoch: Epoch(1), write_stale: None, few_paths: None };
        observe(&mut engine, NOW, 2, "n1", alive);
        let leader = engine.leads().unwrap();
        let (node, evidence) = ("n1".parse().unwrap(), crate::model::Evidence::default());
        let step = Step::Judge { node, verdict: Verdict::Healthy, evidence };
        commit(&mut engine, Command::Lead { leader, step });
        engine
    }

    /// Like `leader`, with `quick` changed and n1 judged failed.
    pub(crate) fn with_failed_node(changes: &[(&str, &str)]) -> Engine {
        let mut engine = leader();
        let name: PolicyId = "quick".parse().unwrap();
        let policy = Box::new(engine.state().policies[&name].policy.with(changes.iter().copied()).unwrap());
        commit(&mut engine, Command::SetPolicy { name, policy, check: None, reason: "why not".to_owned() });

        let silent = Observation::Silent { lasting: Millis(700), never: false, probe: ProbeResult::NoReply };
        for member in [2, 3] {
            observe(&mut engine, NOW, member, "n1", silent.clone());
        }

        let leader = engine.leads().unwrap();
        let verdict = Verdict::Failed(Cause::Silent);
        let evidence = crate::model::Evidence::default();
        let step = Step::Judge { node: "n1".parse().unwrap(), verdict, evidence };
        commit(&mut engine, Command::Lead { leader, step });
        engine
    }

    pub(crate) fn decided(engine: &Engine, now: Now) -> Option<Decision> {
        engine.plan_now(now).commands.into_iter().find_map(|command| {
            let Command::Lead { step: Step::Begin(decision), .. } = command else { return None };
            Some(*decision)
        })
    }

    /// The decision's gates other than the fencing limits, or why nothing is decided.
    pub(crate) fn gates(engine: &Engine, now: Now) -> Vec<String> {
        let of_the_policy = |gate: &Gate| {
            matches!(gate.name, GateLabel::Preferences | GateLabel::Window | GateLabel::Approval)
        };
        match decided(engine, now) {
            Some(decision) => {
                let gates = decision.gates.into_iter().filter(of_the_policy);
                gates
                    .map(|gate| format!("{}: {}", serde_json::json!(gate.name).as_str().unwrap(), gate.found))
                    .collect()
            }
            None => engine
                .plan_now(now)
                .waiting
                .into_values()
                .flatten()
                .map(|reason| reason.to_string())
                .collect(),
        }
    }

    fn preview(engine: &Engine, changes: &[(&str, &str)]) -> Preview {
        let name: PolicyId = "quick".parse().unwrap();
        let policy = engine.state().policies[&name].policy.with(changes.iter().copied()).unwrap();
        super::preview(engine, LATER, &name, &policy).unwrap()
    }

    #[test]
    fn fewer_members_would_fence_a_node_that_one_of_them_sees_dead() {
        let mut engine = leader();
        let dead = Observation::Silent { lasting: Millis(900), never: false, probe: ProbeResult::NoReply };
        observe(&mut engine, LATER, 3, "n1", dead);
        assert!(preview(&engine, &[]).is_noop());
        let previewed = preview(&engine, &[("detection.members_min", "1")]);
        let (n1, s1): (NodeId, NodeId) = ("n1".parse().unwrap(), "s1".parse().unwrap());
        let failed = Verdict::Failed(Cause::Silent);
        assert_eq!(previewed.verdicts[&n1], BeforeAfter { before: Verdict::Healthy, after: failed });
        let fenced = FenceDecision::Fenced { spare: Some(s1) };
        assert_eq!(previewed.fences[&n1], BeforeAfter { before: FenceDecision::LeftAlone, after: fenced });
        // The silence is shorter than this limit, so it would not be reported.
        let previewed =
            preview(&engine, &[("detection.members_min", "1"), ("detection.suspect_after", "1s")]);
        assert_eq!((previewed.verdicts.len(), previewed.fences.len(), previewed.changes.len()), (0, 0, 2));
        assert_eq!(engine.state().nodes[&n1].verdict, Verdict::Healthy, "the engine itself is as it was");
    }

    #[test]
    fn a_policy_that_wants_another_rack_takes_the_spare_away() {
        let previewed = preview(&leader(), &[("spares.differs_in", "rack")]);
        let missing = vec![("s1".parse().unwrap(), "in the same rack as the failed node (r1)".to_owned())];
        let after = Cover::Uncovered(Waiting::NoFittingSpare { missing: missing.into() });
        let before = Cover::Spare("s1".parse().unwrap());
        assert_eq!(previewed.covers[&"web".parse().unwrap()], BeforeAfter { before, after });
        assert_eq!(previewed.instances, 1);
    }

    #[test]
    fn a_policy_that_would_apply_takes_instances_over_with_their_nodes_and_says_so() {
        let mut engine = leader();
        let text = "[[instance]]\nname = \"web\"\nnode = \"n1\"\nlabels = { tier = \"gold\" }\n";
        commit(&mut engine, Command::ApplyInventory(Box::new(toml::from_str(text).unwrap())));
        let dead = Observation::Silent { lasting: Millis(900), never: false, probe: ProbeResult::NoReply };
        observe(&mut engine, LATER, 3, "n1", dead);
        let gold: PolicyId = "gold".parse().unwrap();
        let quick = &engine.state().policies[&"quick".parse().unwrap()].policy;
        let previewed = |changes: &[(&str, &str)]| {
            let changes = changes.iter().copied().chain([("applies.labels", "tier=gold")]);
            super::preview(&engine, LATER, &gold, &quick.with(changes).unwrap()).unwrap()
        };
        let preview = previewed(&[("detection.members_min", "1")]);
        let web: InstanceId = "web".parse().unwrap();
        assert_eq!(preview.protected[&web], BeforeAfter { before: PolicyId::default(), after: gold.clone() });
        assert_eq!(preview.verdicts[&"n1".parse().unwrap()].after, Verdict::Failed(Cause::Silent));
        // Under the policy that would take the instance over, this silence would not be reported.
        let preview = previewed(&[("detection.members_min", "1"), ("detection.suspect_after", "1s")]);
        assert_eq!((preview.protected.len(), preview.verdicts.len()), (1, 0));
        let silver: PolicyId = "silver".parse().unwrap();
        let policy = quick.with([("applies.labels", "tier=gold")]).unwrap();
        let set = Command::SetPolicy {
            name: silver.clone(),
            policy: Box::new(policy.clone()),
            check: None,
            reason: String::new(),
        };
        commit(&mut engine, set);
        let refused = super::preview(&engine, LATER, &gold, &policy).unwrap_err();
        assert_eq!(refused, Rejected::Ambiguous { instance: web, first: gold, second: silver });
    }
}
