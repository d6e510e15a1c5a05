use super::*;
use crate::apply::inventory::services::tests::{apply, describe, site};
use crate::model::{Command, Proposal, Step};
use serde_json::json;

/// `db` of the project `shop` on n1, `blog` of the project `other` on n2, and the spare s1.
const SITE: &str = r#"
[[provider]]
name = "nas"
kind = "shared"
volumes = { db.url = "nfs://nas/db", blog.url = "nfs://nas/blog" }
[[node]]
name = "n1"
agent_key = "sealed:a"
[[node]]
name = "n2"
agent_key = "sealed:b"
[[node]]
name = "s1"
agent_key = "sealed:c"
[[instance]]
name = "db"
node = "n1"
tenant = "shop"
volumes = [{ provider = "nas", volume = "db" }]
mounts = [{ volume = "db", path = "/srv/db" }]
[[instance]]
name = "blog"
node = "n2"
tenant = "other"
volumes = [{ provider = "nas", volume = "blog" }]
mounts = [{ volume = "blog", path = "/srv/blog" }]
addresses = [{ address = "192.0.2.60/24" }]
"#;

fn cluster() -> ClusterState {
    let mut state = site(SITE).unwrap();
    let step = Step::Raise { level: Level::INSPECTIONS };
    apply(&mut state, Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
    state
}

fn node<'a>(state: &'a ClusterState, name: &str) -> &'a NodeRecord {
    &state.nodes[&name.parse::<NodeId>().unwrap()]
}

fn volume(name: &str) -> Volume {
    Volume { provider: "nas".parse().unwrap(), volume: name.parse().unwrap() }
}

fn holds(instance: &str, epoch: u64, volumes: &[&str]) -> HolderStatus {
    let volumes = Vec::from_iter(volumes.iter().map(|it| volume(it)));
    let holding = json!({
        "instance": instance, "epoch": epoch, "volumes": volumes, "addresses": [], "state": { "state": "running" },
    });
    serde_json::from_value(json!({ "holding": holding })).unwrap()
}

fn signed(mut status: HolderStatus) -> HolderStatus {
    let Holding { instance, epoch, volumes, addresses, .. } = status.holding.clone().unwrap();
    let (verified, signature) = (LogIndex(0), String::new());
    status.signed = Some(SignedAssignment { instance, epoch, volumes, addresses, verified, signature });
    status
}

fn confined(state: &ClusterState, name: &str, mut status: HolderStatus) -> HolderStatus {
    state.confine_report(node(state, name), &mut status);
    status
}

fn is_believed(state: &ClusterState, name: &str, status: &HolderStatus) -> bool {
    confined(state, name, status.clone()) == *status
}

/// Returns what the report's events are about.
fn commit(state: &mut ClusterState, name: &str, status: HolderStatus) -> BTreeSet<String> {
    let (status, seen) = (Box::new(confined(state, name, status)), state.applied);
    let step = Step::Holder { node: name.parse().unwrap(), seen, status, sender: None };
    let command = Command::Lead { leader: LeaderEpoch(0), step };

    let proposal = Proposal { at: Wall(0), by: "test".into(), command };
    let applied = state.apply(LogIndex(seen.0 + 1), &proposal).unwrap();
    applied.events.into_iter().flat_map(|it| it.about).map(String::from).collect()
}

fn distrust(state: &mut ClusterState) {
    apply(state, Command::MarkUnverified { reason: "restored".to_owned() }).unwrap();
}

fn arm_and_elect(state: &mut ClusterState) {
    apply(state, Command::Arm { reason: "verified".to_owned() }).unwrap();
    apply(state, Command::TookOver { member: MemberId(2), boot: BootId(1) }).unwrap();
}

#[test]
fn a_holding_counts_only_within_an_assignment() {
    let verified = cluster();
    let mut unverified = verified.clone();
    distrust(&mut unverified);

    // The node, its report, and whether verified and unverified records believe it.
    for (name, status, expected) in [
        ("n2", holds("blog", 1, &["blog"]), (true, true)),
        ("n2", holds("blog", 999, &["blog"]), (false, true)),
        ("n2", signed(holds("blog", 999, &["blog"])), (true, true)),
        ("n2", holds("db", 1, &[]), (false, false)),
        ("n2", holds("blog", 1, &["blog", "db"]), (false, false)),
        ("n2", holds("unused", 1, &[]), (false, false)),
        ("n2", signed(holds("unused", 1, &[])), (true, true)),
        ("n2", holds("blog", 1, &["unused"]), (false, false)),
        ("n2", signed(holds("blog", 1, &["unused"])), (true, true)),
        ("n2", signed(holds("blog", 1, &["db"])), (false, true)),
        (
            "n2",
            HolderStatus { holding: holds("blog", 7, &[]).holding, ..signed(holds("blog", 1, &[])) },
            (false, true),
        ),
        ("s1", holds("db", 2, &["db"]), (true, true)),
        ("s1", holds("unused", 1, &["unused"]), (true, true)),
        ("s1", signed(holds("db", 2, &["db"])), (true, true)),
        ("s1", signed(holds("deleted", 1, &["db"])), (true, true)),
    ] {
        let found = [&verified, &unverified].map(|state| is_believed(state, name, &status));
        assert_eq!(found, <[bool; 2]>::from(expected), "{name}: {status:?}");
    }
}

#[test]
fn only_a_signed_epoch_shows_that_the_records_are_behind() {
    let state = cluster();
    assert!(!state.is_behind(&holds("blog", 999, &[])));
    assert!(!state.is_behind(&signed(holds("blog", 1, &[]))));
    assert!(state.is_behind(&signed(holds("blog", 2, &[]))));
}

#[test]
fn an_assignment_from_before_the_last_verification_disarms_no_more() {
    let (mut state, forgotten) = (cluster(), signed(holds("blog", 2, &["blog"])));
    distrust(&mut state);
    assert!(!state.is_behind(&forgotten));

    arm_and_elect(&mut state);
    assert!(!state.is_behind(&forgotten));
    assert!(is_believed(&state, "n2", &forgotten));
}

#[test]
fn an_assignment_from_after_the_last_verification_exposes_any_older_state() {
    let never_verified = cluster();
    let mut verified = never_verified.clone();
    distrust(&mut verified);
    arm_and_elect(&mut verified);

    let HolderOrder::Hold(assignment) = verified.intended_order(node(&verified, "n2")) else {
        panic!("n2 has an instance");
    };
    let next = SignedAssignment { epoch: Epoch(2), ..assignment.signed.unwrap() };
    let forgotten = HolderStatus { signed: Some(next), ..holds("blog", 2, &["blog"]) };
    assert!(verified.is_behind(&forgotten));
    assert!(never_verified.is_behind(&forgotten));
}

#[test]
fn unverified_records_let_no_project_keep_an_unused_volume_from_others() {
    let mut state = cluster();
    distrust(&mut state);

    commit(&mut state, "n2", holds("blog", 1, &["blog", "unused"]));
    assert!(node(&state, "n2").leftovers.is_none());
    assert_eq!(node(&state, "n2").stale_reason(), Some(NOT_ASSIGNED));
}

#[test]
fn a_made_up_epoch_is_not_adopted() {
    let mut state = cluster();
    distrust(&mut state);
    let adopt = |epoch| Command::Adopt {
        instance: "blog".parse().unwrap(),
        node: "s1".parse().unwrap(),
        epoch: Epoch(epoch),
        reason: "it runs there".to_owned(),
    };

    assert!(apply(&mut state, adopt(u64::MAX)).is_err());
    apply(&mut state, adopt(7)).unwrap();
}

#[test]
fn a_report_that_is_not_believed_frees_nothing() {
    let mut state = cluster();
    commit(&mut state, "n2", HolderStatus::default());
    let without_address = SITE.replace("addresses = [{ address = \"192.0.2.60/24\" }]", "");
    apply(&mut state, describe(&without_address)).unwrap();
    assert!(node(&state, "n2").leftovers.is_some());

    let lie = HolderStatus { released: Some(LogIndex(1)), ..holds("db", 1, &["db"]) };
    commit(&mut state, "n2", lie);
    let record = node(&state, "n2");
    assert_eq!(record.stale_reason(), Some(NOT_ASSIGNED));
    assert_eq!(record.holder.as_ref().unwrap().status.released, None);
    assert!(record.leftovers.as_ref().unwrap().volumes.is_empty());

    commit(&mut state, "n2", holds("blog", 1, &["blog"]));
    assert!(node(&state, "n2").leftovers.is_none());
}

#[test]
fn a_node_is_not_believed_about_a_name_that_has_gone_to_another_project() {
    let mut state = cluster();
    commit(&mut state, "n2", signed(holds("old", 1, &[])));
    assert!(is_believed(&state, "n2", &holds("old", 1, &[])));

    let reused = "[[instance]]\nname = 'old'\nnode = 's1'\ntenant = 'shop'\nunits = ['a.service']";
    apply(&mut state, describe(reused)).unwrap();
    assert!(!is_believed(&state, "n2", &holds("old", 1, &[])));
    assert!(!commit(&mut state, "n2", HolderStatus::default()).contains("instance/old"));
}

#[test]
fn reported_strays_end_when_the_name_goes_to_another_project() {
    let mut state = cluster();
    let is_held_back = |state: &ClusterState| {
        let blog = state.instances.get(&"blog".parse::<InstanceId>().unwrap()).unwrap();
        state.held_elsewhere(blog).is_some()
    };
    let spare = state.nodes.get_mut(&"s1".parse::<NodeId>().unwrap()).unwrap();
    spare.key_known_to.insert("other".parse().unwrap());

    let strays: HolderStatus = serde_json::from_value(json!({ "strays": { "blog": {} } })).unwrap();
    assert!(commit(&mut state, "s1", strays).contains("instance/blog"));
    assert!(is_held_back(&state));

    apply(&mut state, describe(&SITE.replace("\"other\"", "\"shop\""))).unwrap();
    assert!(!is_held_back(&state));
    assert!(!commit(&mut state, "s1", HolderStatus::default()).contains("instance/blog"));
}

#[test]
fn a_node_hears_and_speaks_of_no_other_project() {
    let state = cluster();
    let watched = |name: &str| {
        let list = state.holder_watch(&name.parse().unwrap()).unwrap();
        Vec::from_iter(list.services.iter().map(|it| it.instance.to_string()))
    };
    assert_eq!(watched("n2"), ["blog"]);
    assert_eq!(watched("s1"), ["blog", "db"]);

    let about_db = json!({ "strays": { "db": {}, "future": {} }, "prepared": { "db": {} } });
    let about_db: HolderStatus = serde_json::from_value(about_db).unwrap();
    assert_eq!(confined(&state, "n2", about_db.clone()), HolderStatus::default());
    assert!(is_believed(&state, "s1", &about_db));
}

#[test]
fn a_login_goes_to_the_instances_node_and_to_spares_that_may_take_it() {
    let mut state = cluster();
    let logins = |state: &ClusterState, name: &str| {
        ["db", "blog", "unused"].map(|it| state.may_get_login(&name.parse().unwrap(), &volume(it)))
    };
    assert_eq!(logins(&state, "n1"), [true, false, false]);
    assert_eq!(logins(&state, "s1"), [true, true, false]);

    // A node that was the project `other`'s keeps its key.
    let spare = state.nodes.get_mut(&"s1".parse::<NodeId>().unwrap()).unwrap();
    spare.key_known_to.insert("other".parse().unwrap());
    assert_eq!(logins(&state, "s1"), [false, true, false]);
}
