//! The queries' answers for nodes with several instances.

use super::{apply, name};
use crate::model::{Command, Evidence, Proposal, Step, Verdict, Waiting};
use crate::query::coverage::{Cover, Coverage, FailedChecks};
use crate::query::coverage_loss::coverage_losses;
use crate::query::instance_power::{InstanceAction, PowerOrder, PowerRefusal, commands};
use crate::query::order_status::{OrderStatus, OrderTracker};
use crate::query::problems::{Impact, MemberFacts, Problem, ProblemCode, Severity, problems};
use crate::query::spares::{fence_warning, spare_uses};
use crate::rules::placement::{PlacementRequest, choose};
use crate::{ClusterState, Event, NodeView, View};
use proptest::prelude::*;
use vocabulary::*;

fn node(name: &str, room: u32) -> String {
    let room = if room > 1 { format!("instances_max = {room}\n") } else { String::new() };
    format!(
        "[[node]]\nname = '{name}'\nagent_key = 'sealed:v1:00'\ndomains.rack = '{name}'\n{room}\
         [[node.fencing]]\ndriver = 'ipmi'\naddress = '{name}:623'\nuser = 'ha'\npassword = 'sealed:v1:00'\n"
    )
}

fn service(name: &str, node: &str, more: &str) -> String {
    format!(
        "[[instance]]\nname = '{name}'\nnode = '{node}'\npolicy = 'quick'\nunits = ['{name}.service']\n{more}\n"
    )
}

fn describe(documents: &[String]) -> Command {
    Command::ApplyInventory(Box::new(toml::from_str(&documents.concat()).unwrap()))
}

/// All nodes are healthy, and their holders have found nothing missing for any instance.
struct Site {
    state: ClusterState,
    view: View,
}

impl Site {
    fn new(documents: &[String]) -> Site {
        let mut state = ClusterState { level: Level::APPROVALS, ..ClusterState::default() };
        apply(&mut state, describe(documents));
        apply(&mut state, Command::Arm { reason: "go".into() });
        apply(&mut state, Command::TookOver { member: MemberId(1), boot: BootId(1) });
        state.policies.values_mut().for_each(|it| it.policy.fencing.power_alone = true);

        let mut site = Site { state, view: View::default() };
        for node in Vec::from_iter(site.state.nodes.keys().cloned()) {
            site.bring_up(node);
        }
        site.state.instances.values_mut().for_each(|it| it.is_new = false);
        site.state.settle();
        site
    }

    fn bring_up(&mut self, node: NodeId) {
        let prepared =
            self.state.instances.keys().map(|it| (it.clone(), SpareReadiness::default())).collect();
        let status = HolderStatus { version: Some(HolderVersion::CURRENT), prepared, ..Default::default() };
        let seen = self.state.applied;
        self.lead(Step::Holder { node: node.clone(), seen, status: status.into(), sender: None });
        self.judge(&node, Verdict::Healthy);

        let alive = Observation::Alive { epoch: Epoch(1), write_stale: None, few_paths: None };
        self.view
            .nodes
            .insert(node, NodeView { observations: [(MemberId(1), alive)].into(), ..NodeView::default() });
    }

    fn judge(&mut self, node: &NodeId, verdict: Verdict) {
        self.lead(Step::Judge { node: node.clone(), verdict, evidence: Evidence::default() });
    }

    fn lead(&mut self, step: Step) {
        let leader = self.state.leadership.unwrap().epoch;
        apply(&mut self.state, Command::Lead { leader, step });
    }

    fn covers(&self) -> Vec<String> {
        let line = |(name, cover)| match cover {
            Cover::Spare(spare) | Cover::Lesser { spare, .. } => format!("{name}: {spare}"),
            Cover::Moving(plan) => format!("{name}: {plan}"),
            Cover::Uncovered(why) => format!("{name}: {why}"),
        };
        Coverage::of(&self.state, &self.view).instances.into_iter().map(line).collect()
    }

    fn losses(&self, command: Command) -> Vec<String> {
        let proposal = Proposal { at: Wall(0), by: "ann".into(), command };
        coverage_losses(&self.state, &self.view, &proposal).iter().map(ToString::to_string).collect()
    }

    fn problems(&self, code: ProblemCode) -> Vec<Problem> {
        let coverage = Coverage::of(&self.state, &self.view);
        let all = problems(&self.state, &self.view, &coverage, &MemberFacts::default());
        all.into_iter().filter(|it| it.code == code).collect()
    }
}

/// n1 has `db` and `web`, and n2 has `mail` and room for one more. `web` is `more` than usual.
fn short_of_room(more: &str) -> Site {
    let services = [service("db", "n1", ""), service("web", "n1", more), service("mail", "n2", "")];
    Site::new(&[node("n1", 3), node("n2", 2), services.concat()])
}

fn drain(node: &str) -> Command {
    Command::Drain { node: name(node), reason: "DIMMs".into(), shutdown: Millis(1000), ends_users: false }
}

#[test]
fn a_mutual_pair_is_fully_protected() {
    let site = Site::new(&[node("n1", 2), node("n2", 2), service("db", "n1", ""), service("web", "n2", "")]);
    assert_eq!(site.covers(), ["db: n2", "web: n1"]);

    let uses = spare_uses(&site.state, &site.view);
    let of_n1 = &uses[&name::<NodeId>("n1")];
    assert_eq!((of_n1.covers.as_slice(), of_n1.fits, of_n1.misses.len()), (&[name("web")][..], 1, 0));
}

#[test]
fn the_last_place_goes_to_one_instance_by_start_order_and_name() {
    let left_out =
        |name, first| format!("{name}: no spare fits; n2: it would get {first} first, and then be full");

    assert_eq!(short_of_room("").covers(), ["db: n2", "mail: n1", &left_out("web", "db")]);
    assert_eq!(
        short_of_room("labels.start-order = '-1'").covers(),
        [&left_out("db", "web"), "mail: n1", "web: n2"]
    );

    let unprotected = short_of_room("").problems(ProblemCode::Unprotected);
    assert_eq!(unprotected[0].next.as_ref().unwrap().to_string(), "hactl node share n2 --max 3");
}

#[test]
fn instances_that_are_kept_apart_are_not_promised_one_node_when_their_rack_is_lost() {
    let in_one_rack = |name| node(name, 1).replace(&format!("rack = '{name}'"), "rack = 'r1'");
    let services = [service("a", "n1", ""), service("b", "n2", "apart_from = ['a']")].concat();
    let site = Site::new(&[in_one_rack("n1"), in_one_rack("n2"), node("s1", 4), services]);

    let coverage = Coverage::of(&site.state, &site.view);
    assert_eq!(site.covers(), ["a: s1", "b: s1"]);
    assert_eq!(Vec::from_iter(coverage.losses["rack/r1"].spares.values().cloned()), [Some(name("s1")), None]);
}

#[test]
fn a_pair_that_is_not_shared_is_told_the_one_command() {
    let why =
        "no spare fits; n2: it has an instance, and is not shared; `hactl node share n1 n2` allows a second";
    let pair = |room| [node("n1", room), node("n2", room), service("db", "n1", "")].concat();
    let add_web = || describe(&[service("web", "n2", "")]);

    assert_eq!(Site::new(&[pair(1)]).losses(add_web()), [format!("instance/db: {why}")]);
    assert_eq!(Site::new(&[pair(2)]).losses(add_web()), [""; 0]);

    let forced = Site::new(&[pair(1), service("web", "n2", "")]);
    let advice = forced.problems(ProblemCode::Unprotected).into_iter().map(|it| it.next.unwrap().to_string());
    assert_eq!(Vec::from_iter(advice), ["hactl node share n1 n2"; 2]);
}

#[test]
fn sharing_is_not_advised_where_it_would_not_help() {
    let apart = service("web", "n2", "apart_from = ['db']");
    let site = Site::new(&[node("n1", 1), node("n2", 1), service("db", "n1", ""), apart]);
    assert_eq!(site.covers(), ["db: no spare left", "web: no spare left"]);
}

#[test]
fn a_drain_and_a_fence_say_who_has_no_place() {
    let site = short_of_room("");
    let why = "no spare fits; n2: it would get db first, and then be full";

    let losses = site.losses(drain("n1"));
    assert_eq!(
        losses[0],
        format!("instance/web: the drain has no place for it, so it stays where it is ({why})")
    );

    let warning = fence_warning(&site.state, &site.view, &name("n1")).unwrap();
    let expected = format!("this stops all instances on n1: db, web; web has nowhere to go ({why})");
    assert!(warning.starts_with(&expected), "{warning}");
}

#[test]
fn each_instance_of_a_node_in_maintenance_is_reported_without_an_alarm() {
    let mut site = short_of_room("");
    apply(&mut site.state, Command::Maintain { node: name("n1"), reason: Some("DIMMs".into()), until: None });

    let found = site.problems(ProblemCode::Maintenance);
    let summary = Vec::from_iter(found.iter().map(|it| (it.subject.to_string(), it.severity, it.impact)));
    let unprotected = |name: &str| (format!("instance/{name}"), Severity::Info, Some(Impact::Unprotected));
    assert_eq!(
        summary,
        [("node/n1".to_owned(), Severity::Info, None), unprotected("db"), unprotected("web")]
    );
}

#[test]
fn an_evacuation_behind_a_neighbour_is_critical_only_if_that_cannot_leave() {
    let mut site = short_of_room("");
    apply(&mut site.state, Command::Evacuate { instance: name("db"), reason: "hangs".into() });
    let waits = Waiting::Neighbours { node: name("n1"), instances: vec![name("web")] };
    site.view.instances.insert(name("db"), vec![waits]);
    assert_eq!(site.problems(ProblemCode::OrderWaiting)[0].severity, Severity::Info);

    site.view.instances.insert(name("web"), vec![Waiting::NoFittingSpare { missing: [].into() }]);
    let problem = site.problems(ProblemCode::OrderWaiting).remove(0);
    assert_eq!(problem.severity, Severity::Critical);
    assert!(problem.text.ends_with("web cannot leave (no spare left)"), "{}", problem.text);
    assert!(problem.next.unwrap().to_string().ends_with("hactl fence n1 --reason TEXT"));
}

#[test]
fn an_nmi_for_one_instance_does_not_crash_its_neighbours() {
    let Site { state, .. } = short_of_room("");
    let interrupt = |instance| {
        let record = &state.instances[&name::<InstanceId>(instance)];
        let order = PowerOrder { action: InstanceAction::Interrupt, reason: "hangs", by_owner: false };
        commands(&state, record, &state.nodes[&record.node], order, Wall(0)).map(drop)
    };
    assert_eq!((interrupt("db"), interrupt("mail")), (Err(PowerRefusal::SharesNode), Ok(())));
}

fn events_of(state: &mut ClusterState, command: Command) -> Vec<Event> {
    let proposal = Proposal { at: Wall(0), by: "ann".into(), command };
    state.apply(LogIndex(state.applied.0 + 1), &proposal).unwrap().events
}

#[test]
fn a_start_does_not_end_with_the_shutdown_of_a_neighbour() {
    let Site { mut state, .. } = short_of_room("");
    let stop = |instance| Command::Stop { instance: name(instance), reason: "idle".into() };
    apply(&mut state, stop("db"));

    let events = events_of(&mut state, Command::Start { instance: name("db"), reason: "busy".into() });
    let mut tracker = OrderTracker::new(state.applied, &events);
    events_of(&mut state, stop("web")).iter().for_each(|event| tracker.observe(event));
    assert_eq!(tracker.status(&state), OrderStatus::Running);
}

#[test]
fn a_drain_has_a_part_for_each_instance() {
    let Site { mut state, .. } = short_of_room("");
    let events = events_of(&mut state, drain("n1"));
    let mut tracker = OrderTracker::new(state.applied, &events);

    let instances = Vec::from_iter(tracker.parts().map(|it| it.instance().unwrap().to_string()));
    assert_eq!(instances, ["db", "web"]);
    assert_eq!(tracker.status(&state), OrderStatus::Waiting);

    let cancel = Command::Withdraw { request: tracker.request().unwrap(), reason: "oops".into() };
    events_of(&mut state, cancel).iter().for_each(|event| tracker.observe(event));
    assert!(tracker.parts().all(|it| matches!(it.status(&state), OrderStatus::Ended(_))));
}

proptest! {
    /// The forecast matches what the planner would choose, with each choice counted before the next.
    #[test]
    fn the_residents_get_the_planners_choices(
        nodes in proptest::collection::vec((1..5u32, 0..5u32), 2..5),
        traits in proptest::collection::vec((0..3i8, 0..8usize, 0..8usize), 16),
    ) {
        let (mut documents, mut traits) = (vec![], traits.into_iter());
        for (i, (room, count)) in nodes.iter().enumerate() {
            documents.push(node(&format!("n{i}"), *room));

            for (j, (order, home, rival)) in (0..*room.min(count)).zip(&mut traits) {
                let mut more = format!("labels.start-order = '{order}'\n");
                more.extend((home < nodes.len()).then(|| format!("home = 'n{home}'\n")));
                let has_rival = rival != i && nodes.get(rival).is_some_and(|(_, count)| *count > 0);
                more.extend(has_rival.then(|| format!("apart_from = ['i{rival}-0']\n")));
                documents.push(service(&format!("i{i}-{j}"), &format!("n{i}"), &more));
            }
        }
        let Site { state, view } = Site::new(&documents);
        let coverage = Coverage::of(&state, &view);

        for from in state.nodes.values() {
            let mut residents = Vec::from_iter(state.residents(&from.node.name));
            residents.sort_by_key(|it| it.instance.start_order().unwrap_or_default());

            let mut moved = state.clone();
            for record in residents {
                let (instance, spares) = (&record.instance, &state.policies[&record.policy].policy.spares);
                let candidates = FailedChecks::of(&view).candidates(&moved, &view);
                let request = PlacementRequest::new(instance, spares, from, false);
                let chosen = choose(&moved, &candidates, &request).ok().map(|it| it.spare);

                match &coverage.instances[&instance.name] {
                    Cover::Spare(spare) | Cover::Lesser { spare, .. } => prop_assert_eq!(Some(spare), chosen.as_ref()),
                    other @ (Cover::Moving(_) | Cover::Uncovered(_)) => prop_assert!(chosen.is_none(), "{other:?}, not {chosen:?}"),
                }
                if let Some(spare) = chosen {
                    crate::query::coverage_loss::assume_moved(&mut moved, &instance.name, spare);
                }
            }
        }
    }
}
