use super::*;
use crate::model::{Cause, Command, Documents, Evidence, Proposal, Step};
use crate::policy::relaxation::format_relaxations;
use crate::preflight::readiness::lacks;
use crate::rules::placement::Choice;
use proptest::prelude::*;
use std::sync::Arc;
use vocabulary::{Finding, INCONCLUSIVE_MAX, SwitchPort};

/// A cluster whose nodes are all healthy: `n*` carry an instance each, `s*` are spares.
fn cluster(documents: &str) -> ClusterState {
    let mut state = ClusterState::default();
    let documents: Documents = toml::from_str(documents).unwrap();
    let active: Vec<NodeId> = documents.instances.iter().map(|instance| instance.node.clone()).collect();
    apply(&mut state, Command::ApplyInventory(Box::new(documents)));
    apply(&mut state, Command::TookOver { member: MemberId(1), boot: BootId(1) });
    for node in active {
        judge(&mut state, &node, Verdict::Healthy);
    }
    state
}

fn apply(state: &mut ClusterState, command: Command) {
    let proposal = Proposal { at: Wall(0), by: "test".into(), command };
    state.apply(LogIndex(state.applied.0 + 1), &proposal).unwrap();
}

fn judge(state: &mut ClusterState, node: &NodeId, verdict: Verdict) {
    let leader = state.leadership.unwrap().epoch;
    let step = Step::Judge { node: node.clone(), verdict, evidence: Evidence::default() };
    apply(state, Command::Lead { leader, step });
}

pub(crate) fn node(name: &str, rack: &str) -> String {
    format!(
        "[[node]]\nname = \"{name}\"\ndomains = {{ rack = \"{rack}\" }}\nprobe = {{ tcp = \"10.0.0.1:22\" }}\n\
         ports = [{{ provider = \"sw\", port = \"{name}\" }}]\n\
         [[node.fencing]]\ndriver = \"ipmi\"\naddress = \"{name}:623\"\nuser = \"u\"\npassword = \"sealed\"\n"
    )
}

pub(crate) fn instance(name: &str, node: &str, more: &str) -> String {
    format!("[[instance]]\nname = \"{name}\"\nnode = \"{node}\"\npolicy = \"quick\"\n{more}\n")
}

pub(crate) const PROVIDER: &str =
    "[[provider]]\nname = \"sw\"\nkind = \"rack\"\nurl = \"http://h\"\ntoken = \"sealed\"\n";

fn summary(coverage: &Coverage) -> Vec<String> {
    let cover = |cover: &Cover| match cover {
        Cover::Spare(node) => node.to_string(),
        Cover::Lesser { spare, gives_up } => format!("{spare} without {}", format_relaxations(gives_up)),
        Cover::Moving(plan) => format!("moving by {plan}"),
        Cover::Uncovered(reason) => format!("uncovered: {reason}"),
    };
    let one = coverage.instances.iter().map(|(name, covered)| format!("{name}: {}", cover(covered)));
    let loss = |(domain, loss): (&String, &Loss)| {
        let spare = |(name, spare): (&InstanceId, &Option<NodeId>)| {
            let without =
                loss.gives_up.get(name).map(|names| format!(" without {}", format_relaxations(names)));
            let spare = spare.as_ref().map_or("none", NodeId::as_str);
            format!(" {name}->{spare}{}", without.unwrap_or_default())
        };
        let spares: String = loss.spares.iter().map(spare).collect();
        let held = loss.held.as_ref().map_or(String::new(), |held| format!(" held: {held}"));
        format!("{domain}:{spares}{held}")
    };
    one.chain(coverage.losses.iter().map(loss)).collect()
}

#[test]
fn one_spare_covers_each_node_but_not_the_rack() {
    let text = [PROVIDER.to_owned(), node("n1", "r1"), node("n2", "r1"), node("s1", "r2")].concat()
        + &instance("db", "n1", "")
        + &instance("web", "n2", "");
    let coverage = Coverage::of(&cluster(&text), &View::default());
    assert_eq!(summary(&coverage), ["db: s1", "web: s1", "rack/r1: db->s1 web->none"]);
    assert!(!coverage.losses["rack/r1"].is_covered());
}

#[test]
fn what_is_uncovered_says_what_a_failover_would_say() {
    let text = [PROVIDER.to_owned(), node("n1", "r1"), node("n2", "r1"), node("s1", "r1")].concat()
        + &instance("db", "n1", "needs = { gpu = \"yes\" }")
        + &instance("web", "n2", "");
    let mut state = cluster(&text);
    let maintain = |node: &str| Command::Maintain {
        node: node.parse().unwrap(),
        reason: Some("DIMMs".into()),
        until: None,
    };
    apply(&mut state, maintain("n2"));
    let view = View::default();
    let summarize = |state: &ClusterState| summary(&Coverage::of(state, &view));
    assert_eq!(
        summarize(&state),
        [
            "db: uncovered: no spare fits; s1: label gpu=yes is missing",
            "web: uncovered: n2 is in maintenance (DIMMs); automatic failover is off",
            "rack/r1: db->none web->none"
        ]
    );
}

#[test]
fn a_loss_that_the_brakes_hold_is_not_covered_however_many_spares_there_are() {
    let mut text = PROVIDER.to_owned();
    for i in 1..=9 {
        // Rack r1 has five of the nine instances, which is most of a small cluster. Rack r2 has four, and `quick` stops fencing above
        // three.
        text += &node(&format!("n{i}"), if i <= 5 { "r1" } else { "r2" });
        text += &node(&format!("s{i}"), "r3");
        text += &instance(&format!("i{i}"), &format!("n{i}"), "");
    }
    let mut state = cluster(&text);
    let view = View::default();
    let held = |state: &ClusterState, rack: &str| Coverage::of(state, &view).losses[rack].held.clone();
    assert_eq!(held(&state, "rack/r1"), Some(HoldReason::Abstention { silent: 5, watched: 9 }));
    let key = |key: &str, failed, max| {
        let policy = "quick".parse().unwrap();
        Some(HoldReason::Brake { policy, key: format!("brakes.{key}"), failed, max })
    };
    assert_eq!(held(&state, "rack/r2"), key("hold_above_failed_per_domain", 4, 3));
    let maintain = Command::Maintain { node: "n6".parse().unwrap(), reason: Some("x".into()), until: None };
    apply(&mut state, maintain);
    assert_eq!(held(&state, "rack/r2"), None);
    judge(&mut state, &"n1".parse().unwrap(), Verdict::Failed(Cause::Silent));
    assert_eq!(held(&state, "rack/r2"), key("hold_above_failed", 4, 3));
}

/// A check result for a node's port: each kind of finding, recent and old.
fn checked(node: &str, finding: u8) -> Option<CheckResult> {
    let (provider, port) = ("sw".parse().unwrap(), node.to_owned());
    let check = Arc::new(Check::Port(SwitchPort { provider, port }));
    let names = || "it says so".to_owned();
    let (finding, lasting) = match finding {
        0 => (Finding::Absent(names()), Millis(0)),
        1 => (Finding::Faulty(names()), Millis(0)),
        2 => (Finding::Inconclusive(names()), INCONCLUSIVE_MAX),
        3 => (Finding::Inconclusive(names()), Millis(INCONCLUSIVE_MAX.0 + 1)),
        4 => (Finding::Fine, INCONCLUSIVE_MAX),
        _ => return None,
    };
    Some(CheckResult { check, finding, age: Millis(0), lasting })
}

#[test]
fn instances_that_no_spare_fits_for_the_same_reasons_share_them() {
    let nodes = ["n1", "n2", "n3", "s1"].map(|name| node(name, "r1")).concat();
    let needing = |name, node, pool| instance(name, node, &format!("needs.pool = '{pool}'"));
    let instances =
        [needing("a", "n1", "gold"), needing("b", "n2", "iron"), needing("c", "n3", "gold")].concat();
    let coverage = Coverage::of(&cluster(&format!("{PROVIDER}{nodes}{instances}")), &View::default());

    let lists = Vec::from_iter(coverage.uncovered().map(|(_, reason)| {
        let Waiting::NoFittingSpare { missing } = reason else { panic!("{reason}") };
        missing
    }));
    assert!(Arc::ptr_eq(lists[0], lists[2]));
    assert_eq!(lists[1][0].1, "label pool=iron is missing");
}

#[test]
fn a_spare_whose_port_has_a_fixed_vlan_covers_only_instances_in_that_vlan() {
    let nodes = ["n1", "n2", "s1"].map(|name| node(name, name)).concat();
    let in_vlan = |name, node, vlan| instance(name, node, &format!("networks = [{{ vlan = {vlan} }}]"));
    let mut state = cluster(&[PROVIDER, &nodes, &in_vlan("a", "n1", 10), &in_vlan("b", "n2", 20)].concat());
    let fixed = "name = 'sw'\nkind = 'agent'\nagent = 'fence_ifmib'\nparameters.ip = '192.0.2.3'\nvlan = 10";
    state.providers.insert("sw".parse().unwrap(), toml::from_str(fixed).unwrap());

    let lines = summary(&Coverage::of(&state, &View::default()));
    assert_eq!(lines[0], "a: s1");
    assert!(lines[1].contains("s1: port s1 at sw is not in vlan 20"), "{lines:?}");
}

proptest! {
    /// The forecast matches what the planner would choose.
    #[test]
    fn the_cover_is_the_planners_choice(
        nodes in proptest::collection::vec((0..4u8, 0..3u8, any::<bool>(), 0..2u8, 0..8u8), 1..24),
        (differs, pool, strikes_max) in (any::<bool>(), any::<bool>(), any::<bool>()),
        struck in proptest::collection::vec(any::<bool>(), 24),
        give_up in Just(vec![Relaxation::Strikes, Relaxation::Labels, Relaxation::DiffersIn]).prop_shuffle(),
        gives_up in 0..4usize,
    ) {
        let mut text = PROVIDER.to_owned();
        let mut view = View::default();
        for (i, (rack, label, spare, needs, port)) in nodes.iter().enumerate() {
            let name = format!("{}{i}", if *spare { "s" } else { "n" });
            let labels = format!("labels = {{ kind = \"k{label}\" }}\nports =");
            text += &node(&name, &format!("r{rack}")).replace("ports =", &labels);
            view.checks.extend(checked(&name, *port));
            if !spare {
                text += &instance(&format!("i{i}"), &name, &format!("needs = {{ kind = \"k{needs}\" }}"));
            }
        }
        let mut state = cluster(&text);
        if let Some(quick) = state.policies.get_mut(&"quick".parse().unwrap()) {
            let spares = &mut quick.policy.spares;
            spares.differs_in = if differs { vec!["rack".to_owned()] } else { vec![] };
            spares.labels = pool.then(|| ("kind".to_owned(), "k0".to_owned())).into_iter().collect();
            spares.strikes_max = strikes_max.then_some(0);
            spares.give_up = give_up.into_iter().take(gives_up).collect();
        }
        for (record, struck) in state.nodes.values_mut().zip(struck) {
            record.strikes = struck.then_some(Wall(0)).into_iter().collect();
        }
        let coverage = Coverage::of(&state, &view);
        let trouble = |check: &Check| view.troubles().find(|it| *it.check == *check).cloned();
        let all = || candidates(&state, |_| crate::rules::placement::UNSEEN, &trouble, Wall(0));
        let chosen = |record: &InstanceRecord, candidates: &[SpareCandidate]| {
            let (instance, from) = (&record.instance, &state.nodes[&record.node]);
            let spares = &state.policies[&record.policy].policy.spares;
            choose(&state, candidates, &PlacementRequest::new(instance, spares, from, false))
        };
        for record in state.instances.values() {
            let (instance, from) = (&record.instance, &state.nodes[&record.node]);
            let expected = match (lacks(instance, &from.node, &trouble), chosen(record, &all())) {
                (Some(reason), _) => Cover::Uncovered(reason),
                (None, Ok(Choice { spare, gives_up, .. })) if gives_up.is_empty() => Cover::Spare(spare),
                (None, Ok(Choice { spare, gives_up, .. })) => Cover::Lesser { spare, gives_up },
                (None, Err(missing)) => Cover::Uncovered(Waiting::NoFittingSpare { missing: missing.into() }),
            };
            prop_assert_eq!(&coverage.instances[&instance.name], &expected);
            let loss = &coverage.losses[&format!("rack/{}", from.node.domains["rack"])];
            let taken: Vec<_> = loss.spares.values().flatten().collect();
            prop_assert_eq!(taken.iter().collect::<BTreeSet<_>>().len(), taken.len(), "one each");
        }
        // When a whole rack is lost, its instances are placed in turn on the remaining spares in other racks.
        for (domain, loss) in &coverage.losses {
            let rack = domain.trim_start_matches("rack/");
            let mut left = all();
            left.retain(|spare| spare.record.node.domains["rack"] != rack);
            for (name, spare) in &loss.spares {
                let is_covered = !matches!(coverage.instances[name], Cover::Uncovered(_));
                let choice = chosen(&state.instances[name], &left).ok().filter(|_| is_covered);
                prop_assert_eq!(spare.as_ref(), choice.as_ref().map(|choice| &choice.spare));
                let gives_up = choice.map(|choice| choice.gives_up).filter(|names| !names.is_empty());
                prop_assert_eq!(loss.gives_up.get(name), gives_up.as_ref());
                left.retain(|other| Some(&other.record.node.name) != spare.as_ref());
            }
        }
    }
}
